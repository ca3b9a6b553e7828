"""Operator tasks of the scripted day: adding, removing, replacing and restarting members, and injecting disk faults.

The tasks use only what an operator has: processes, config files and the admin API. They have no timeouts; the caller
sets a deadline and reads the most recent error from ``last_error``.
"""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, TypeVar

import httpx2
import trio

from harness.chat.day.cluster import INITIAL_MEMBERS, DayCluster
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
"""The maximum replication lag in a healthy cluster; it is rarely zero under constant load."""

ROOM_BYTES = 40_000_000
"""More than two log segments, so that writing this much forces an allocation on the full disk."""

FULL_MAX_S = 10.0
"""Shorter than the filling's timeout for one message."""


class Operator:
    """Runs ``telegraft member`` and ``telegraft transfer`` on any node in ``urls()``, retrying until cancelled."""

    def __init__(self, http: httpx2.AsyncClient, urls: Callable[[], Sequence[str]]) -> None:
        self._http = http
        self._urls = urls
        self.last_error = "no node was up"
        """The error of the last command that failed."""

    async def group(self) -> dict[str, Any]:
        """Return the leader's view of the cluster."""
        return await self._retry(lambda group: group.look())

    async def add(self, url: str) -> None:
        """Add the node at ``url`` and promote it to voter once it has caught up."""
        await self._retry(lambda group: group.add(url, learner=False))

    async def remove(self, node: int) -> None:
        """Remove a node from the cluster."""

        async def remove(group: Group) -> None:
            if member_of(await group.look(), node) is not None:  # an earlier attempt may have removed it
                await group.remove(node)

        await self._retry(remove)

    async def transfer(self, target: int) -> None:
        """Transfer leadership, retrying until ``target`` is the leader."""
        while (await self.group())["leader_id"] != target:
            await self._retry(lambda group: group.transfer(target))

    async def _retry(self, command: Callable[[Group], Awaitable[Result]]) -> Result:
        while True:
            for url in self._urls():
                try:
                    return await command(Group(NodeApi(url, self._http), lambda words: None))
                except OperatorError as error:
                    self.last_error = str(error)
            await trio.sleep(PAUSE_S)


class Maintenance:
    """Performs maintenance tasks on one cluster."""

    def __init__(self, cluster: DayCluster, operator: Operator, filling: Filling, params: DayParams) -> None:
        self.filling = filling
        self._cluster = cluster
        self._operator = operator
        self._params = params

    @property
    def last_error(self) -> str:
        """The most recent operator error."""
        return self._operator.last_error

    async def fill(self) -> None:
        """Write the day's amount of data into the chats."""
        await self.filling.fill(self._params.fill_bytes)

    async def pause(self) -> None:
        await trio.sleep(self._params.pause_s)

    async def group(self) -> dict[str, Any]:
        """Return the leader's view of the cluster, waiting for a leader if needed."""
        return await self._operator.group()

    async def members(self) -> list[int]:
        return sorted(member["node_id"] for member in (await self.group())["members"])

    async def leader(self) -> int:
        return int((await self.group())["leader_id"])

    async def follower(self) -> int:
        leader = await self.leader()
        return next(node for node in reversed(INITIAL_MEMBERS) if node != leader)

    async def whole(self) -> None:
        """Wait until the cluster has the intended voters, no change is in progress, and no member lags."""
        while True:
            group = await self.group()
            voters = {member["node_id"] for member in group["members"] if member["role"] == "voter"}
            behind = max(member["behind"] for member in group["members"])
            if voters == self._cluster.members and not group["changing"] and behind <= LAG_ENTRIES:
                return
            await trio.sleep(POLL_S)

    async def add(self, node: int) -> dict[str, Any]:
        """Start a new node, add it as a learner, and promote it once it has caught up."""
        process = self._cluster.nodes[node]
        process.joins = True
        await process.start()
        await self._operator.add(self._cluster.client_urls()[node])
        self._cluster.members.add(node)
        snapshots = [path.stat().st_size for path in (process.data_dir / SNAPSHOTS_FOLDER).glob("*") if path.is_file()]
        return {"snapshot_bytes": max(snapshots, default=0)}

    async def remove(self, node: int) -> None:
        """Remove a member and stop its process."""
        self._cluster.members.discard(node)
        await self._operator.remove(node)
        await self._cluster.nodes[node].stop()

    async def transfer(self, node: int) -> None:
        await self._operator.transfer(node)

    async def replace(self, node: int) -> dict[str, Any]:
        """Kill a node, discard its data, and add it again with an empty directory."""
        await self._cluster.nodes[node].kill()
        self._cluster.members.discard(node)
        await self._operator.remove(node)
        self._cluster.renew(node)
        facts = await self.add(node)
        await self.whole()
        return facts

    async def restart(self, node: int) -> None:
        """Restart a node gracefully and wait until the cluster is healthy."""
        await self._cluster.nodes[node].stop()
        await self._cluster.nodes[node].start()
        await self.whole()

    def set_option(self, node: int, key: str, value: Any) -> None:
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

    async def write_until_disk_full(self, node: int) -> None:
        """Write until the node reports a full disk, and a little longer. Failed messages are resent later."""
        log = self._cluster.nodes[node].log_path
        before = log.stat().st_size
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.filling.fill, self.filling.bytes + ROOM_BYTES)
            while not reports_disk_full(log, before):  # noqa: ASYNC110 - a log file has no event
                await trio.sleep(POLL_S)
            await trio.sleep(min(self._params.pause_s, FULL_MAX_S))
            nursery.cancel_scope.cancel()


def reports_disk_full(log: Path, offset: int) -> bool:
    """Return whether the node's log reports a full disk after ``offset``."""
    with log.open("rb") as file:
        file.seek(offset)
        return b"disk full" in file.read()
