"""Controls a cluster of three in which nothing else happens, so that every snapshot and chunk has a known cause.

Throughout, a snapshot is durable before the log is compacted, is taken only when it is due or needed, and leaves
``keep_entries`` in the log. After each step, no snapshot is overdue and no draft is left.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

import trio

from harness.simulation.checks.liveness import unsettled
from harness.simulation.cluster.machines import DATA_DIR, Machine, NodeProcess
from harness.simulation.faults.file_damage import snapshots_of
from harness.simulation.workloads.workload import Workload
from impl.chat.commands import UseSession
from impl.chat.store.logical_state import NEVER_AN_ID
from impl.node.service import NotDone, OutcomeUnknown
from impl.node.snapshots import SNAPSHOT_LOST
from impl.raft import Core
from impl.raft.events import Compact, Effects, Event, StoreChunk
from impl.storage.initialization import SNAPSHOTS_FOLDER
from impl.storage.snapshots import DRAFT_SUFFIX, snapshot_name

FOLDER = DATA_DIR / SNAPSHOTS_FOLDER

PATIENCE_S = 10.0
"""For what may take an election, a reconnect and a few failed comparisons."""

PROMPT_S = 0.1
"""For work that waits for no timer."""


def running(machine: Machine) -> NodeProcess:
    assert machine.process is not None
    return machine.process


def newest_file(machine: Machine) -> Path:
    return snapshots_of(machine.disk)[-1]


def newest_index(machine: Machine) -> int:
    return max((int(path.name.split("-")[1]) for path in snapshots_of(machine.disk)), default=0)


class QuietCluster:
    """The cluster of a workload. ``settle`` assigns the roles for the next step."""

    leader: Machine
    follower: Machine
    bystander: Machine

    def __init__(self, workload: Workload) -> None:
        self.workload = workload
        self.cluster = workload.cluster
        self.random = workload.random
        self.config = self.cluster.machines[1].config()
        self.chunks: list[tuple[float, StoreChunk]] = []
        """Those that have arrived in this step, with their times."""
        self.needs_snapshot = set(self.cluster.machines.values())
        """The machines that have a reason in this step to take a snapshot before it is due."""
        self.may_lack_quorum = False

        self._bases: dict[NodeProcess, int] = {}  # the index of the last snapshot
        self._progress_bytes: Counter[NodeProcess] = Counter()
        for process in self.cluster.processes():
            self.observe(process)

    def observe(self, process: NodeProcess) -> None:
        self._bases[process] = newest_index(process.machine)
        process.node.raft.driver.on_step.append(partial(self._check_step, process))

    def require(self, condition: object, name: str, machine: Machine, detail: str) -> None:
        if not condition:
            self.workload.journal.fail(name, f"node {machine.node_id} {detail}")

    def note(self, machine: Machine, text: str) -> None:
        self.workload.journal.note("fault", f"node {machine.node_id} {text}", machine.node_id)

    def _check_step(self, process: NodeProcess, core: Core, event: Event, effects: Effects) -> None:
        if process.has_ended:
            return
        machine = process.machine
        self.chunks += [(process.clock.now, chunk) for chunk in effects.store]
        if effects.restore is not None:
            self._bases[process] = effects.restore.index
        progress_bytes = process.node.raft.snapshotter.progress_bytes
        self.require(progress_bytes >= self._progress_bytes[process], "backup", machine, "reports shrinking progress")
        self._progress_bytes[process] = progress_bytes
        if SNAPSHOT_LOST in process.node.raft.alarms:
            self.require(self.may_lack_quorum, "snapshot-alarm", machine, "says that it cannot replace its snapshot")
        if type(event) is not Compact:
            return

        index = event.snapshot.index
        is_durable = machine.disk.is_durable(FOLDER / snapshot_name(event.snapshot))
        self.require(is_durable, "snapshot-durability", machine, f"compacts its log before snapshot {index} is durable")

        # A comparison that began just before the snapshot became due gives one of an earlier entry.
        entries = process.node.raft.applier.applied_index - self._bases[process]
        has_cause = entries >= self.config.snapshot_entries or machine in self.needs_snapshot
        self.require(has_cause, "needless-snapshot", machine, f"takes a snapshot only {entries} entries after the last")
        self._bases[process] = index

        kept = index - event.up_to
        for_followers = self.config.snapshot_entries if core.leader else 0
        is_right = 0 <= kept - min(self.config.keep_entries, index) <= for_followers
        self.require(is_right, "compaction", machine, f"keeps {kept} entries before snapshot {index}")

    async def wait_for(
        self, condition: Callable[[], object], machine: Machine, goal: str, limit_s: float = PATIENCE_S
    ) -> None:
        deadline_s = trio.current_time() + limit_s
        while not condition():
            self.require(
                trio.current_time() < deadline_s, "snapshot-delay", machine, f"does not {goal} in {limit_s:g} s"
            )
            await trio.sleep(0.025)

    async def wait_for_chunks(self, count: int) -> None:
        """Return as soon as this many chunks have arrived, before the last of them is stored."""
        arrived = trio.Event()

        def check(*_: object) -> None:
            if len(self.chunks) >= count:
                arrived.set()

        running(self.follower).node.raft.driver.on_step.append(check)
        with trio.move_on_after(PATIENCE_S):
            await arrived.wait()
        await self.wait_for(arrived.is_set, self.follower, f"get {count} chunks of the snapshot that it needs", 0)

    async def write(self, entries: int) -> None:
        """Commit entries that change nothing, all at once."""
        process = running(self.leader)

        async def write_one() -> None:
            with process.entered(), suppress(NotDone, OutcomeUnknown):
                await process.node.execute(UseSession(NEVER_AN_ID), timeout_s=1.0)

        async with trio.open_nursery() as nursery:
            for _ in range(entries):
                nursery.start_soon(write_one)

    def backlog(self, machine: Machine) -> int:
        """Return the number of committed entries after a machine's snapshot."""
        return self.workload.log.last_index - newest_index(machine)

    async def write_until_snapshot(self, machine: Machine, limit_s: float = PATIENCE_S) -> None:
        index = newest_index(machine)
        await self.write(self.config.snapshot_entries - self.backlog(machine))
        await self.wait_for(lambda: newest_index(machine) > index, machine, "take the snapshot that is due", limit_s)

    @contextmanager
    def severed(self, machine: Machine) -> Iterator[None]:
        others = [other.host for other in self.cluster.machines.values() if other is not machine]
        routes = [route for host in others for route in ((machine.host, host), (host, machine.host))]
        self.note(machine, "is cut off from the other nodes")
        self.cluster.network.cut(routes)
        try:
            yield
        finally:
            self.reset_connections(machine)  # so that nothing arrives late
            self.cluster.network.heal(routes)

    def reset_connections(self, machine: Machine) -> None:
        for sock in self.cluster.network.connections_of(machine.host):
            sock.reset()

    @contextmanager
    def without_space(self, machine: Machine) -> Iterator[None]:
        self.note(machine, "has no space for a snapshot")
        machine.disk.capacity_bytes = machine.disk.used_bytes + self.random.choice((0, 200))
        try:
            yield
        finally:
            machine.disk.capacity_bytes = None

    def spoil_snapshot(self, machine: Machine, *, removes: bool) -> None:
        """Remove a running node's snapshot, or flip a bit near its end."""
        path = newest_file(machine)
        self.note(machine, f"{'loses' if removes else 'gets a flipped bit in'} snapshot {newest_index(machine)}")
        machine.may_have_forgotten = True
        self.needs_snapshot.add(machine)
        if removes:
            machine.disk.put(path, None)
        else:
            machine.disk.flip_bit(path, machine.disk.file_size(path) - self.random.randint(1, 100), 0)

    def _is_tidy(self, machine: Machine) -> bool:
        has_draft = any(name.endswith(DRAFT_SUFFIX) for name in machine.disk.list_directory(FOLDER))
        reported = running(machine).node.raft.snapshotter.statistics()
        is_counted = (reported.newest_index, reported.entries_since) == (newest_index(machine), self.backlog(machine))
        return not has_draft and is_counted and self.backlog(machine) < self.config.snapshot_entries

    async def catch_up(self) -> None:
        machines = self.cluster.machines
        await self.wait_for(lambda: not unsettled(self.cluster, [*machines], {}), machines[1], "settle with its peers")
        self.leader = machines[self.cluster.leader_id()]

    async def settle(self) -> None:
        await self.catch_up()
        for machine in self.cluster.machines.values():
            await self.wait_for(partial(self._is_tidy, machine), machine, "have and report a current snapshot")

        followers = [machine for machine in self.cluster.machines.values() if machine is not self.leader]
        self.follower, self.bystander = self.random.sample(followers, 2)
        self.chunks.clear()
        self.needs_snapshot.clear()
        self.may_lack_quorum = False
