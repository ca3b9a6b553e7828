"""Checks what a node's storage tells its Raft core against the simulated disk, at the moment when it says so.

A node starts with exactly what its files hold. A batch or a snapshot that is reported as durable would survive a power
loss, with its name. Entries that are read back are those that were written. Files are closed, and a hang is noticed.
"""

from pathlib import Path

from telegraft.harness.simulation.checks.node.watch import Watch
from telegraft.harness.simulation.checks.stored_log import LogState, Record, read_segments, state_of
from telegraft.harness.simulation.cluster.machines import DATA_DIR, NodeProcess, SimulatedCluster
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.cluster.supervisor import Supervisor
from telegraft.impl.node.alarms import DISK_HUNG
from telegraft.impl.node.disk.disk_watchdog import HANG_CHECKS, check_interval_s
from telegraft.impl.raft import Core
from telegraft.impl.raft.events import ChunkStored, Compact, Effects, Event, Loaded, Persisted, Tick
from telegraft.impl.raft.leader import STALLED_ELECTION_TIMEOUTS
from telegraft.impl.raft.messages import Base, HardState
from telegraft.impl.storage.initialization import SNAPSHOTS_FOLDER
from telegraft.impl.storage.snapshots import snapshot_name

SYNCS_PER_COMPARISON = 16
"""The whole log is read after this many plain appends, and after every other kind of write."""

MAX_OPEN_FILES = 5
"""A segment, the sync marker, the lock file, a snapshot's draft, and one to spare."""

MAX_UNNOTICED_CHECKS = 2 * (HANG_CHECKS + 2)
"""The watchdog starts over once if the hanging call removes a segment."""

STEPPED_DOWN = "leader stepped down on a hung disk"
HANG_NOTICED = "hung disk noticed"
COVERAGE = (STEPPED_DOWN, HANG_NOTICED)


def check_storage(cluster: SimulatedCluster, supervisor: Supervisor, journal: Journal) -> None:
    """Observe every process that starts from now on."""
    journal.observe(cluster.on_start, lambda process: _NodeStorage(process, supervisor, journal).observe())


class _NodeStorage:
    def __init__(self, process: NodeProcess, supervisor: Supervisor, journal: Journal) -> None:
        self._supervisor = supervisor
        self._process = process
        self._disk = process.machine.disk
        self._raft = process.node.raft
        self._journal = journal
        self._latest = self._durable_log()
        self._unconfirmed: dict[int, LogState] = {}  # the log after each batch, by its sequence number
        self._syncs_to_comparison = 0

        self._was_leader = False
        self._stalled_ticks = 0
        self._stalled_checks = 0
        self._next_check_s = 0.0

    def observe(self) -> None:
        core = self._raft.driver.core
        log = core.log
        stored = self._latest
        recovered = LogState(HardState(core.term, core.voted_for), log.base, log.slice(log.evicted + 1, log.last_index))
        in_memory = stored._replace(entries=stored.between(log.evicted + 1, stored.last.index))
        if recovered != in_memory or any(log.term_at(entry.index) != entry.term for entry in stored.entries):
            detail = f"starts with {recovered}, but its disk durably holds {stored}"
            self._fail_durability(recovered, stored, detail)
        self._journal.observe(self._raft.driver.on_step, self._step)
        self._journal.observe(self._process.disk.on_failed_read, self._check_failed_read)

    def _fail(self, name: str, detail: str) -> None:
        self._journal.fail(name, f"node {self._process.node_id} {detail}")

    def _fail_durability(self, claimed: LogState, durable: LogState, detail: str) -> None:
        """Record a false claim, and let the run go on to show its harm. A missing sync counts against the whole log."""
        is_synced = self._disk.is_durable(self._raft.log_reader.wal.path)
        name = "vote-durability" if is_synced and claimed.hard_state != durable.hard_state else "log-durability"
        node_id = self._process.node_id
        self._journal.fail_internally(name, f"node {node_id} {detail}", node_id)

    def _durable_log(self) -> LogState:
        segments = read_segments(self._disk.files(DATA_DIR, durable=True))
        return state_of(segments) if segments else LogState()

    def _step(self, core: Core, event: Event, effects: Effects) -> None:
        if self._process.has_ended:
            return
        if type(event) is Tick:
            self._check_hang(core, event)
        elif type(event) is Persisted:
            self._check_persisted(event.sequence)
        elif type(event) is Compact:
            self._check_snapshot(event.snapshot)
        elif type(event) is ChunkStored and event.complete:
            self._check_snapshot(event.base)
        elif type(event) is Loaded:
            self._check_loaded(event)
        self._was_leader = core.role == "leader"

        batch = effects.persist
        if batch is not None:
            if batch.base or batch.hard_state or batch.entries[0].index <= self._latest.last.index:
                self._syncs_to_comparison = 0
            self._latest = self._latest.after(Record(batch.hard_state, batch.entries, batch.base))
            self._unconfirmed[batch.sequence] = self._latest

    def _check_persisted(self, sequence: int) -> None:
        self._stalled_ticks = 0
        self._stalled_checks = 0
        permitted = [state for number, state in self._unconfirmed.items() if number >= sequence]
        is_group = len(self._unconfirmed) > 1
        self._unconfirmed = {number: state for number, state in self._unconfirmed.items() if number > sequence}

        self._syncs_to_comparison -= SYNCS_PER_COMPARISON // 4 if is_group else 1
        is_due = self._syncs_to_comparison < 0 or not self._disk.is_durable(self._raft.log_reader.wal.path)
        if is_due and permitted:
            self._syncs_to_comparison = SYNCS_PER_COMPARISON
            durable = self._durable_log()
            if durable not in permitted:
                detail = f"reports {permitted[0]} as durable, but a power loss leaves {durable}"
                self._fail_durability(permitted[0], durable, detail)

        open_files = self._process.disk.open_files
        if len(open_files) > MAX_OPEN_FILES:
            self._fail("leak", f"keeps these files open: {', '.join(file.path.name for file in open_files)}")

    def _check_snapshot(self, base: Base) -> None:
        path = DATA_DIR / SNAPSHOTS_FOLDER / snapshot_name(base)
        # A newer snapshot or a fault may have removed it meanwhile.
        if self._disk.exists(path) and not self._disk.is_durable(path):
            self._fail("snapshot-durability", f"relies on its snapshot at entry {base.index}, which is not durable")

    def _check_failed_read(self, path: Path, offset: int) -> None:
        """Require that a failed read of the log is not ignored, unless its entries are compacted when it returns."""
        segments = [segment for segment in read_segments(self._disk.files(path.parent)) if segment.name == path.name]
        frames = [frame for segment in segments for frame in segment.frames if frame.offset == offset]
        if not frames or not frames[0].record.entries:
            return
        first = frames[0].record.entries[0].index
        process = self._process
        machine = process.machine
        failed_s = process.clock.now

        def check() -> None:
            if first > self._latest.base.index:
                self._supervisor.expect_failed_read(process, failed_s, f"a failed read of entry {first}")

        latency_s = machine.cluster.disk_latency_s + machine.extra_disk_latency_s
        returned_s = max(process.clock.now, machine.disk_hangs_until_s) + latency_s
        Watch(f"node {process.node_id}", process, self._journal).after(returned_s, check)

    def _check_loaded(self, event: Loaded) -> None:
        needed = tuple(entry for entry in event.entries if entry.index > self._latest.base.index)
        if needed and needed != self._latest.between(needed[0].index, needed[-1].index):
            self._fail("log-read", f"reads entries from {needed[0].index} on that differ from those that it wrote")

    def _check_hang(self, core: Core, tick: Tick) -> None:
        """Check that a write that never ends costs a node its leadership, and later takes it out of service."""
        if not self._unconfirmed or core.durability.disk_full:
            self._stalled_ticks = 0
            self._stalled_checks = 0
            return

        config = self._raft.config
        self._stalled_ticks += tick.count
        if self._was_leader and self._stalled_ticks >= STALLED_ELECTION_TIMEOUTS * config.election_ticks:
            self._journal.coverage[STEPPED_DOWN] += 1
            if core.role == "leader":
                self._fail("unnoticed-hang", f"still leads after waiting {self._stalled_ticks} ticks for its disk")

        now_s = self._process.clock.now
        if now_s >= self._next_check_s:
            self._next_check_s = now_s + check_interval_s(config, self._raft.limits)
            self._stalled_checks += 1
            self._journal.cover_if(HANG_NOTICED, DISK_HUNG in self._raft.alarms)
            if self._raft.alarms.blocking is not None:
                self._stalled_checks = 0  # when the write ends, a tick may come between the alarm's end and its report
            elif self._stalled_checks > MAX_UNNOTICED_CHECKS:
                self._fail("unnoticed-hang", f"is in service after {self._stalled_checks} checks of a hanging write")
