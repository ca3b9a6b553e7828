"""Operator tasks of the scripted day: adding, removing, replacing and restarting members, and injecting disk faults.

The tasks use only what an operator has: processes, config files and the admin API. They have no timeouts; the caller
sets a deadline and reads the most recent error from ``last_error``.
"""

import contextlib
import tomllib
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx2
import tomli_w
import trio

from telegraft.harness.chat.cluster import Cluster, Node, prepare_direct
from telegraft.harness.chat.day.bulk_writer import BulkWriter
from telegraft.harness.chat.day.params import DayParams
from telegraft.harness.cluster.disk_control import DiskState
from telegraft.harness.cluster.log_reading import contains
from telegraft.impl.cli.cluster.members import ClusterAdmin, member_of
from telegraft.impl.client.operator import NodeApi, OperatorError
from telegraft.impl.runtime import log_events
from telegraft.impl.storage.initialization import SNAPSHOTS_FOLDER

INITIAL_MEMBERS = (1, 2, 3)
SPARES = (4, 5)

OPTIONS: dict[str, Any] = {"keep_entries": 200}
"""A short log, so that a joining node needs a snapshot."""

PAUSE_S = 0.2


POLL_S = 0.1

LAG_ENTRIES = 200
"""The maximum replication lag in a healthy cluster; it is rarely zero under constant load."""

DISK_FILL_BYTES = 40_000_000
"""More than two log segments, so that writing this much forces an allocation on the full disk."""

FULL_MAX_S = 10.0
"""How long the disk stays full: less than the timeout for one bulk message."""


class DayCluster(Cluster):
    """A cluster with changing membership. Nodes outside ``members`` have not joined yet or have been removed."""

    def __init__(self, nodes: dict[int, Node]) -> None:
        super().__init__(nodes)
        self.members = set(INITIAL_MEMBERS)
        self._incarnations = dict.fromkeys(nodes, 1)

    async def start(self, node_ids: Iterable[int] | None = None) -> None:
        await super().start(sorted(self.members) if node_ids is None else node_ids)

    def running_urls(self) -> list[str]:
        """Return the client URLs of the running members."""
        urls = self.client_urls()
        return [urls[node] for node in sorted(self.members) if self.nodes[node].state == "up"]

    def reset_data_dir(self, node: int) -> None:
        """Give a stopped node a new data directory, so that it joins as a new node at its next start."""
        self._incarnations[node] += 1
        process = self.nodes[node]
        process.data_dir = process.data_dir.with_name(f"{node}.data-{self._incarnations[node]}")
        process.joins = True
        self.set_option(node, "data_dir", str(process.data_dir.resolve()))

    def set_option(self, node: int, key: str, value: Any) -> None:
        """Set a key in a node's config file; it takes effect at the next start."""
        path = self.nodes[node].config_path
        path.write_text(tomli_w.dumps({**tomllib.loads(path.read_text()), key: value}))


def prepare_day(directory: Path, name: str, options: dict[str, Any] | None = None) -> DayCluster:
    """Choose ports and write all config files, with the extra keys in ``options``, without starting the nodes."""
    options = OPTIONS | (options or {})
    cluster = prepare_direct(directory, nodes=len(INITIAL_MEMBERS), spares=len(SPARES), name=name, options=options)
    return DayCluster(cluster.nodes)


class Operator:
    """Runs ``telegraft member`` and ``telegraft transfer`` on any node in ``urls()``, retrying until canceled."""

    def __init__(self, http: httpx2.AsyncClient, urls: Callable[[], Sequence[str]]) -> None:
        self._http = http
        self._urls = urls
        self.last_error = "no node was up"
        """The error of the last command that failed."""

    async def status(self) -> dict[str, Any]:
        """Return the leader's view of the cluster."""
        return await self._retry(lambda group: group.look())

    async def add(self, url: str) -> None:
        """Add the node at ``url`` and promote it to voter once it has caught up."""
        await self._retry(lambda group: group.add(url, learner=False))

    async def remove(self, node: int) -> None:
        """Remove a node from the cluster."""

        async def remove(group: ClusterAdmin) -> None:
            if member_of(await group.look(), node) is not None:  # an earlier attempt may have removed it
                await group.remove(node)

        await self._retry(remove)

    async def transfer(self, target: int) -> None:
        """Transfer leadership, retrying until ``target`` is the leader."""
        while (await self.status())["leader_id"] != target:
            await self._retry(lambda group: group.transfer(target))

    async def _retry[Result](self, command: Callable[[ClusterAdmin], Awaitable[Result]]) -> Result:
        while True:
            for url in self._urls():
                try:
                    return await command(ClusterAdmin(NodeApi(url, self._http), lambda message: None))
                except OperatorError as error:
                    self.last_error = str(error)
            await trio.sleep(PAUSE_S)


@dataclass
class Maintenance:
    """Performs maintenance tasks on one cluster."""

    cluster: DayCluster
    operator: Operator
    bulk_writer: BulkWriter
    params: DayParams

    async def pause(self) -> None:
        await trio.sleep(self.params.pause_s)

    async def members(self) -> list[int]:
        return sorted(member["node_id"] for member in (await self.operator.status())["members"])

    async def leader(self) -> int:
        return int((await self.operator.status())["leader_id"])

    async def follower(self) -> int:
        leader = await self.leader()
        return next(node for node in reversed(INITIAL_MEMBERS) if node != leader)

    async def wait_until_healthy(self) -> None:
        """Wait until the cluster has the intended voters, no change is in progress, and no member lags."""
        while True:
            status = await self.operator.status()
            voters = {member["node_id"] for member in status["members"] if member["role"] == "voter"}
            behind = max(member["behind"] for member in status["members"])
            if voters == self.cluster.members and not status["changing"] and behind <= LAG_ENTRIES:
                return
            await trio.sleep(POLL_S)

    async def add(self, node: int) -> dict[str, Any]:
        """Start a new node, add it as a learner, and promote it once it has caught up."""
        process = self.cluster.nodes[node]
        process.joins = True
        await process.start()
        await self.operator.add(self.cluster.client_urls()[node])
        self.cluster.members.add(node)
        snapshots = [path.stat().st_size for path in (process.data_dir / SNAPSHOTS_FOLDER).glob("*") if path.is_file()]
        return {"snapshot_bytes": max(snapshots, default=0)}

    async def remove(self, node: int) -> None:
        """Remove a member and stop its process."""
        self.cluster.members.discard(node)
        await self.operator.remove(node)
        await self.cluster.nodes[node].stop()

    async def replace(self, node: int) -> dict[str, Any]:
        """Kill a node, discard its data, and add it again with an empty directory."""
        await self.cluster.nodes[node].kill()
        self.cluster.members.discard(node)
        await self.operator.remove(node)
        self.cluster.reset_data_dir(node)
        facts = await self.add(node)
        await self.wait_until_healthy()
        return facts

    async def restart(self, node: int) -> None:
        """Restart a node gracefully and wait until the cluster is healthy."""
        await self.cluster.nodes[node].stop()
        await self.cluster.nodes[node].start()
        await self.wait_until_healthy()

    @contextlib.contextmanager
    def disk(self, node: int, state: DiskState) -> Iterator[None]:
        """Apply the disk faults in ``state`` to a node until the end of the block."""
        control = self.cluster.nodes[node].disk
        control.hold("day", state)
        try:
            yield
        finally:
            control.release("day")

    async def write_until_disk_full(self, node: int) -> None:
        """Write until the node reports a full disk, and a little longer. Failed messages are resent later."""
        log = self.cluster.nodes[node].log_path
        before = log.stat().st_size
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.bulk_writer.fill, self.bulk_writer.bytes + DISK_FILL_BYTES)
            while not contains(log, log_events.DISK_FULL.encode(), before):  # noqa: ASYNC110 - a file has no event
                await trio.sleep(POLL_S)
            await trio.sleep(min(self.params.pause_s, FULL_MAX_S))
            nursery.cancel_scope.cancel()
