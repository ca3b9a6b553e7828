"""Runs real ``ChatNode`` objects in one process, in virtual time, over ``memory_network`` and simulated disks.

Time is trio's mock clock, so an election takes milliseconds. Disk work runs inline, because threads do not follow
virtual time.

``stop`` shuts a node down gracefully. ``crash`` simulates power loss: the disk keeps what was synced and a random part
of the rest, and the database may lose the tail of its journal. Both cancel the node's requests.

All randomness comes from the seed. Under ``run_in_virtual_time``, which also seeds trio's scheduler, a seed reproduces
the same messages at the same times.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, TypeVar

import trio
import trio._core._run as scheduler
import trio.testing

from harness.simulation.disk import SimulatedDisk
from harness.simulation.memory_network import FAST_LINKS, MAX_NODES, LinkConditions, MemoryNetwork
from impl.chat.commands import Command, Reply
from impl.chat.node.node import ChatNode
from impl.node.disk_io import RunBlocking
from impl.node.environment import Environment
from impl.node.service import OutcomeUnknown
from impl.node.worker_thread import Worker
from impl.raft.configuration import initial_configuration
from impl.raft.messages import Base, Member
from impl.runtime.config import NodeConfig
from impl.runtime.limits import DEFAULT_LIMITS, Limits
from impl.storage.identity import Identity
from impl.storage.initialization import format_directory

SETTINGS: dict[str, Any] = {"check_invariants": True, "tick_ms": 20, "heartbeat_ticks": 3, "election_ticks": 15}
"""Default node settings: the production timeouts with half as many ticks."""

SEGMENT_BYTES = 64 * 1024
"""The size of the first segment; small, because simulated disks copy what is written."""

TEARABLE_JOURNAL_BYTES = 4_000_000
"""SQLite checkpoints its journal at 1000 pages of 4 KiB. A shorter journal was never checkpointed, so a power loss may
truncate it anywhere."""

T = TypeVar("T")


class InlineRunner:
    """Runs a blocking function without a thread, and simulates disk latency by sleeping before and after the call."""

    def __init__(self, delay_s: float = 0.0) -> None:
        self.delay_s = delay_s

    async def __call__(self, function: Callable[..., T], /, *arguments: Any) -> T:
        delay_s = self.delay_s
        await trio.sleep(delay_s / 2)
        result = function(*arguments)
        await trio.sleep(delay_s / 2)
        return result


class InlineWorker(Worker):
    """A threadless ``Worker`` for simulations: a call runs, via ``run_blocking``, only when its result is awaited."""

    def __init__(self, run_blocking: RunBlocking) -> None:
        self._run_blocking = run_blocking
        self._work: Callable[[], object] | None = None
        self._begun = trio.Event()

    def begin(self, function: Callable[..., object], /, *arguments: Any) -> None:
        self._work = partial(function, *arguments)
        self._begun.set()

    async def result(self) -> Any:
        await self._begun.wait()
        self._begun = trio.Event()
        assert self._work is not None
        return await self._run_blocking(self._work)

    def close(self) -> None:
        pass


class MemoryCluster(MemoryNetwork):
    """An in-process cluster of chat nodes with ``count`` initial members. ``settings`` go into every node's config."""

    def __init__(
        self,
        folder: Path,
        count: int,
        seed: int,
        conditions: LinkConditions = FAST_LINKS,
        limits: Limits = DEFAULT_LIMITS,
        **settings: Any,
    ) -> None:
        super().__init__(seed, conditions)
        self.limits = limits
        self.settings = settings
        self.folder = folder
        self.count = count
        self.random = Random(seed)
        self.disks = {node_id: SimulatedDisk(node_id) for node_id in range(1, MAX_NODES + 1)}
        self.disk_speeds = {node_id: InlineRunner() for node_id in range(1, MAX_NODES + 1)}
        self.joiners_know_peers = False
        """Whether joining nodes are configured with the initial members' addresses."""
        self.has_accounts = True
        """Whether the cluster appears bootstrapped by a release that has accounts."""
        self._directory_ids = Random(f"{seed} directories")
        self.observe_timestamp: Callable[[int], None] | None = None
        """Called with the node's id when it timestamps a write, before proposing it."""
        self.clocks_ahead_ms: dict[int, int] = {}
        """Clock offset by node; the default is 0."""
        self._scopes: dict[int, trio.CancelScope] = {}
        self._ended: dict[int, trio.Event] = {}
        self._requests: dict[int, set[trio.CancelScope]] = {}

    def config(self, node_id: int) -> NodeConfig:
        members = range(1, self.count + 1)
        return NodeConfig(
            cluster="memory",
            node_id=node_id,
            data_dir=Path(f"/node-{node_id}"),
            http="127.0.0.1:1",
            peer="127.0.0.1:2",
            peers=dict.fromkeys(members, "127.0.0.1:2") if node_id <= self.count or self.joiners_know_peers else {},
            advertise_url=f"http://node-{node_id}",
            peer_urls={member: f"http://node-{member}" for member in members},
            **{**SETTINGS, **self.settings},
        )

    def format(self, node_id: int) -> None:
        """Initialize the data directory on a node's simulated disk, for an initial member or a joining node."""
        founding_base = Base(configuration=initial_configuration(tuple(range(1, self.count + 1))))
        joins = node_id > self.count
        incarnation = self.random.getrandbits(62) + 2 if joins else 1
        identity = Identity("memory", node_id, incarnation=incarnation)
        format_directory(
            self.disks[node_id],
            self.config(node_id).data_dir,
            identity,
            Base() if joins else founding_base,
            segment_bytes=SEGMENT_BYTES,
            directory_id=f"{self._directory_ids.getrandbits(128):032x}",
            has_accounts=self.has_accounts and not joins,
        )

    def wipe(self, node_id: int) -> None:
        """Erase the disk of a stopped node."""
        self.disks[node_id] = SimulatedDisk(self.random.getrandbits(32))
        for file in self.folder.glob(f"node-{node_id}/*"):
            file.unlink()

    def member(self, node_id: int) -> Member:
        """Return the ``Member`` record (id, incarnation and addresses) that adds a running node to a configuration."""
        status = self.nodes[node_id].status()
        return Member(node_id, status.incarnation, "127.0.0.1:2", status.url)

    async def start(self, node_id: int) -> ChatNode:
        def clock_ms() -> int:
            if self.observe_timestamp is not None:
                self.observe_timestamp(node_id)
            return 1_800_000_000_000 + int(trio.current_time() * 1000) + self.clocks_ahead_ms.get(node_id, 0)

        speed = self.disk_speeds[node_id]
        self._database(node_id).parent.mkdir(parents=True, exist_ok=True)
        environment = Environment(
            disk=self.disks[node_id],
            database_dir=self._database(node_id).parent,
            clock_ms=clock_ms,
            monotonic_ms=lambda: int(trio.current_time() * 1000),
            entropy=Random(self.random.getrandbits(32)),
            worker=lambda *_: InlineWorker(speed),
            thread_pool=lambda _: speed,
            limits=self.limits,
        )
        node = ChatNode(self.config(node_id), environment)
        scope = trio.CancelScope()
        ended = trio.Event()

        async def run(task_status: trio.TaskStatus[None]) -> None:
            try:
                with scope:
                    await node.run(port, task_status=task_status)
            finally:
                ended.set()

        port = self.new_port(node_id)
        await self.nursery.start(run)
        self.nodes[node_id], self._scopes[node_id], self._ended[node_id] = node, scope, ended
        self._requests[node_id] = set()
        self.connect(node_id)
        return node

    async def stop(self, node_id: int) -> None:
        """Shut a node down gracefully, syncing and closing its files."""
        self.nodes.pop(node_id)
        for request in self._requests.pop(node_id):
            request.cancel()
        self.disconnect(node_id)
        self._scopes[node_id].cancel()
        await self._ended[node_id].wait()
        for other in list(self.nodes.values()):
            other.raft.on_loss(node_id)

    async def crash(self, node_id: int) -> None:
        """Simulate power loss on a node; unsynced data may be lost."""
        disk = self.disks[node_id].crash(self.random)
        database, journal = self._database(node_id), self._database(node_id).with_suffix(".db-wal")
        pages = database.read_bytes()
        changes = self._torn(journal.read_bytes()) if journal.exists() else b""
        await self.stop(node_id)
        self.disks[node_id] = disk
        database.write_bytes(pages)
        journal.write_bytes(changes)

    def _torn(self, journal: bytes) -> bytes:
        if len(journal) >= TEARABLE_JOURNAL_BYTES or self.random.random() < 0.5:
            return journal
        return journal[: self.random.randrange(len(journal) + 1)]

    def _database(self, node_id: int) -> Path:
        return self.folder / f"node-{node_id}" / "chat.db"

    async def request(self, node_id: int, command: Command, timeout_s: float) -> Reply:
        """Execute a command on a node. Raises ``OutcomeUnknown`` if the node stops meanwhile."""
        return await self.while_up(node_id, lambda: self.nodes[node_id].execute(command, timeout_s=timeout_s))

    async def while_up(self, node_id: int, work: Callable[[], Awaitable[T]]) -> T:
        """Run ``work`` as a request to a node. Raises ``OutcomeUnknown`` if the node stops meanwhile."""
        scope = trio.CancelScope()
        requests = self._requests[node_id]
        requests.add(scope)
        try:
            with scope:
                return await work()
        finally:
            requests.discard(scope)
        raise OutcomeUnknown("the node has ended")

    async def change(
        self,
        *,
        add: Collection[int] = (),
        remove: Collection[int] = (),
        promote: Collection[int] = (),
        demote: Collection[int] = (),
        through: ChatNode | None = None,
        timeout_s: float = 5.0,
    ) -> int:
        """Change the membership through any node, as an operator would, and return the new configuration's index. Nodes
        are added as learners."""
        node = through or await self.leader()
        view = await node.cluster(timeout_s=timeout_s)
        members = {one.node_id: Member(one.node_id, one.incarnation, one.peer, one.url) for one in view.members}
        members |= {node_id: self.member(node_id) for node_id in add}
        voters = {one.node_id for one in view.members if one.role == "voter"}.union(promote).difference(remove, demote)
        return await node.reconfigure(
            view.configuration_index,
            view.configuration_term,
            tuple(member for node_id, member in sorted(members.items()) if node_id not in remove),
            tuple(sorted(voters)),
            timeout_s=timeout_s,
        )

    async def join(self, node_id: int, *, votes: bool = True) -> ChatNode:
        """Format and start a node and add it to the cluster; with ``votes``, promote it once it has caught up."""
        self.format(node_id)
        node = await self.start(node_id)
        await self.change(add=[node_id])
        if votes:
            with trio.fail_after(20):
                while await self._is_behind(node_id):  # noqa: ASYNC110 - only the leader knows
                    await trio.sleep(0.05)
            await self.change(promote=[node_id])
        return node

    async def _is_behind(self, node_id: int) -> bool:
        members = (await (await self.leader()).cluster(timeout_s=2.0)).members
        return any(not one.match_index or one.behind > 5 for one in members if one.node_id == node_id)

    async def leader(self, *, among: set[int] | None = None, within_s: float = 5.0) -> ChatNode:
        """Wait for a node (of those in ``among``, if given) that considers itself the leader, and return it."""
        with trio.fail_after(within_s):
            while True:
                for node_id, node in self.nodes.items():
                    if node.status().role == "leader" and (among is None or node_id in among):
                        return node
                await trio.sleep(0.01)

    async def settled(self, within_s: float = 10.0) -> None:
        """Wait until there is one leader and all nodes have applied its whole log. Raises ``trio.TooSlowError``."""
        with trio.fail_after(within_s):
            while True:
                status = [node.status() for node in self.nodes.values()]
                leads = [one for one in status if one.role == "leader" and one.commit_index == one.last_index]
                if len(leads) == 1 and {one.applied_index for one in status} == {leads[0].last_index}:
                    return
                await trio.sleep(0.02)

    def digests(self) -> dict[int, str]:
        """Return each node's state machine digest, as 64 hex digits."""
        return {node_id: node.raft.machine.digest() for node_id, node in sorted(self.nodes.items())}

    @asynccontextmanager
    async def running(self) -> AsyncIterator[MemoryCluster]:
        async with trio.open_nursery() as nursery:
            self.nursery = nursery
            for link in self.links.values():
                nursery.start_soon(link.run)
            for node_id in range(1, self.count + 1):
                self.format(node_id)
                await self.start(node_id)
            yield self
            nursery.cancel_scope.cancel()


async def ask(node: ChatNode, command: Command, timeout_s: float = 3.0) -> Reply:
    return await node.execute(command, timeout_s=timeout_s)


def run_in_virtual_time(scene: Callable[[trio.testing.MockClock], Awaitable[T]], seed: int = 0) -> T:
    """Run ``scene`` in virtual time, with trio's scheduler seeded by ``seed``."""
    clock = trio.testing.MockClock(autojump_threshold=0)
    was_deterministic = scheduler._ALLOW_DETERMINISTIC_SCHEDULING
    scheduler._ALLOW_DETERMINISTIC_SCHEDULING = True  # type: ignore[misc]
    scheduler._r.seed(seed)
    try:
        return trio.run(scene, clock, clock=clock)
    finally:
        scheduler._ALLOW_DETERMINISTIC_SCHEDULING = was_deterministic  # type: ignore[misc]
        scheduler._r.seed()
