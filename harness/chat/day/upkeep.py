"""The operations on the cluster in a day: members come and go, are replaced and restarted, and their disks fail.

Everything is done with the means that an operator has: the processes, the configuration files, the HTTP API for
operators. Nothing here has a time limit of its own: the caller sets a deadline, and ``last_words`` is the last error
that the operator got."""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, TypeVar

import httpx2
import trio

from harness.chat.day.cluster import FOUNDERS, DayCluster
from harness.chat.day.filling import Filling
from harness.chat.day.params import DayParams
from harness.cluster.disk_control import DiskState
from impl.cli.members import Group, member_of
from impl.client.operator import NodeApi, OperatorError
from impl.storage.initialization import SNAPSHOTS_FOLDER

PAUSE_S = 0.2

Result = TypeVar("Result")


POLL_S = 0.1

LAG_ENTRIES = 200
"""The most entries that a member of a whole cluster may be behind: clients never rest."""

ROOM_BYTES = 40_000_000
"""More than two segments of the log hold: writing this much on a full disk needs room that is not there."""

FULL_MAX_S = 10.0
"""Shorter than the filling's timeout for one message."""


class Operator:
    """Runs ``telegraft member`` and ``telegraft transfer`` on any node in ``urls()``, retrying until cancelled."""

    def __init__(self, http: httpx2.AsyncClient, urls: Callable[[], Sequence[str]]) -> None:
        self._http = http
        self._urls = urls
        self.last_words = "no node was up"
        """The error of the last command that failed."""

    async def group(self) -> dict[str, Any]:
        """The group as its leader sees it."""
        return await self._persist(lambda group: group.look())

    async def add(self, url: str) -> None:
        """Make the node at this address a voter, once it has caught up."""
        await self._persist(lambda group: group.add(url, learner=False))

    async def remove(self, node: int) -> None:
        """Take a node out of the group."""

        async def remove(group: Group) -> None:
            if member_of(await group.look(), node) is not None:  # an earlier attempt may have removed it
                await group.remove(node)

        await self._persist(remove)

    async def transfer(self, target: int) -> None:
        """Hand leadership over until the target leads."""
        while (await self.group())["leader_id"] != target:
            await self._persist(lambda group: group.transfer(target))

    async def _persist(self, command: Callable[[Group], Awaitable[Result]]) -> Result:
        while True:
            for url in self._urls():
                try:
                    return await command(Group(NodeApi(url, self._http), lambda words: None))
                except OperatorError as error:
                    self.last_words = str(error)
            await trio.sleep(PAUSE_S)


class Upkeep:
    """One cluster, its operator, and the data that fills its chats."""

    def __init__(self, cluster: DayCluster, operator: Operator, filling: Filling, params: DayParams) -> None:
        self.filling = filling
        self._cluster = cluster
        self._operator = operator
        self._params = params

    @property
    def last_words(self) -> str:
        """The last error that the operator got."""
        return self._operator.last_words

    async def fill(self) -> None:
        """Write the day's amount of data into the chats."""
        await self.filling.fill(self._params.fill_bytes)

    async def pause(self) -> None:
        await trio.sleep(self._params.pause_s)

    async def group(self) -> dict[str, Any]:
        """The group as its leader sees it, as soon as one can tell."""
        return await self._operator.group()

    async def members(self) -> list[int]:
        return sorted(member["node_id"] for member in (await self.group())["members"])

    async def leader(self) -> int:
        return int((await self.group())["leader_id"])

    async def follower(self) -> int:
        leader = await self.leader()
        return next(node for node in reversed(FOUNDERS) if node != leader)

    async def whole(self) -> None:
        """Wait until the group has the intended voters, no change is in progress, and all members follow closely."""
        while True:
            group = await self.group()
            voters = {member["node_id"] for member in group["members"] if member["role"] == "voter"}
            behind = max(member["behind"] for member in group["members"])
            if voters == self._cluster.members and not group["changing"] and behind <= LAG_ENTRIES:
                return
            await trio.sleep(POLL_S)

    async def add(self, node: int) -> dict[str, Any]:
        """Start a fresh node, add it as a learner, wait until it has caught up, and let it vote."""
        process = self._cluster.nodes[node]
        process.joins = True
        await process.start()
        await self._operator.add(self._cluster.client_urls()[node])
        self._cluster.members.add(node)
        snapshots = [path.stat().st_size for path in (process.data_dir / SNAPSHOTS_FOLDER).glob("*") if path.is_file()]
        return {"snapshot_bytes": max(snapshots, default=0)}

    async def remove(self, node: int) -> None:
        """Take a member out of the group, and end its process."""
        self._cluster.members.discard(node)
        await self._operator.remove(node)
        await self._cluster.nodes[node].stop()

    async def transfer(self, node: int) -> None:
        await self._operator.transfer(node)

    async def replace(self, node: int) -> dict[str, Any]:
        """Lose a node and its disk, and put a fresh one with a new directory in its place."""
        await self._cluster.nodes[node].kill()
        self._cluster.members.discard(node)
        await self._operator.remove(node)
        self._cluster.renew(node)
        facts = await self.add(node)
        await self.whole()
        return facts

    async def restart(self, node: int) -> None:
        """End a node in order, start it again, and wait until the cluster is whole."""
        await self._cluster.nodes[node].stop()
        await self._cluster.nodes[node].start()
        await self.whole()

    def set_option(self, node: int, key: str, value: Any) -> None:
        """Change an option of a node, from its next start on."""
        self._cluster.set_option(node, key, value)

    @contextlib.contextmanager
    def disk(self, node: int, state: DiskState) -> Iterator[None]:
        """Keep the disk of a node in this state until the end of the block."""
        control = self._cluster.nodes[node].disk
        control.hold("day", state)
        try:
            yield
        finally:
            control.release("day")

    async def meet_full_disk(self, node: int) -> None:
        """Write until the node says that its disk is full, and then for a while longer. Messages that cannot be written
        now are written later."""
        log = self._cluster.nodes[node].log_path
        before = log.stat().st_size
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.filling.fill, self.filling.bytes + ROOM_BYTES)
            while not says_full(log, before):  # noqa: ASYNC110 - a log file has no event
                await trio.sleep(POLL_S)
            await trio.sleep(min(self._params.pause_s, FULL_MAX_S))
            nursery.cancel_scope.cancel()


def says_full(log: Path, offset: int) -> bool:
    """Whether a node has said in its log, from this byte on, that its disk is full."""
    with log.open("rb") as file:
        file.seek(offset)
        return b"disk full" in file.read()
