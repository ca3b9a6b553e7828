"""Drives group commit, the disk watchdog and their threads, while the disk fills up, hangs and loses files.

A batch is acknowledged promptly, in order, only once it is durable, and never during an alarm. Each alarm and each
report of a full disk has its cause, begins on time, and ends with that cause.
"""

from __future__ import annotations

import math
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import trio

from harness.simulation.checks.stored_log import LogState, Record, read_segments, state_of
from harness.simulation.workloads.storage.promises import require, require_equal, require_within
from harness.simulation.workloads.storage.records import KINDS, base_at, draw_record
from harness.simulation.workloads.storage.rig import DIRECTORY, HOST, Rig, check_named_error
from harness.simulation.workloads.storage.threads import LATENCY_S, Threads
from impl.node.alarms import Alarms
from impl.node.disk_io import HANGS_AFTER_S, RETRY_S, DiskMonitor
from impl.node.disk_watchdog import CHECKS_PER_PROBE, HANG_CHECKS, DiskWatchdog
from impl.node.environment import Environment
from impl.node.group_commit import SYNC_BUCKETS_S, LogWriter
from impl.raft.events import DiskSpace, Event, Persist, Persisted
from impl.raft.messages import Base
from impl.runtime import log_events
from impl.runtime.limits import Limits
from impl.runtime.output import leaf_exceptions
from impl.storage.errors import StorageFailed
from impl.storage.identity import Identity
from impl.storage.snapshots import Snapshot
from impl.storage.wal import Wal

IDENTITY = Identity("writer", 1)
SNAPSHOT = Snapshot(Base(1, 1), 0, DIRECTORY / "snapshot")
EPISODES = 9
CLOSE_TIMEOUT_S = 1.0
MAX_GROUP_BYTES = 300
SYNC_S = 0.003
"""What each sync adds to the writer's timer."""

PROMPT_S = 40 * LATENCY_S
"""Enough to write the largest burst, one batch at a time."""

HANG_ALARMS = {"log": "disk-hung", "disk watchdog": "disk-hung", "state machine": "state-machine-hung"}


async def run_round(rig: Rig) -> None:
    threads = Threads(rig)
    with threads.installed():
        await _WriterRound(rig, threads).run()


def _payload_bytes(records: list[Record]) -> int:
    return sum(len(entry.payload) for record in records for entry in record.entries)


class _WriterRound:
    def __init__(self, rig: Rig, threads: Threads) -> None:
        self._rig = rig
        self._threads = threads
        self._states = [LogState()]  # after each batch
        self._records: list[Record] = []
        self._acknowledged = 0
        self._queued_at_last_sync = 0
        self._syncs = 0
        self._written_bytes = 0
        self._is_reported_full = False
        self._hidden: Path | None = None
        self._lost_snapshots: list[Base] = []
        self._permitted_alarm = ""
        self._is_paused = False
        self._timer_s = 100.0
        self._probes = 0
        self._closes_during_write = False

        election_s = rig.deal("election timeout", (0.5, 1.5))
        limits = Limits(disk_check_s=0.1, max_group_bytes=MAX_GROUP_BYTES)
        self._interval_s = limits.disk_check_s * max(election_s, 1)
        self._is_state_on_disk = rig.deal("state on disk", (True, True, True, False))
        self._wal, _ = Wal.open(rig.view, DIRECTORY, IDENTITY, segment_bytes=1000, format_new=True)
        self._lock_content = rig.random.choice((b"", b"pid 7"))
        rig.disk.put(DIRECTORY / "lock", self._lock_content)
        rig.disk.observe = self._before_change

        environment = Environment(disk=rig.view, limits=limits)
        application: Any = SimpleNamespace(
            storage_errors=(OSError,) if self._is_state_on_disk else (),
            missing_file=lambda: "state" if self._hidden == DIRECTORY / "state" else "",
        )
        self._alarms = Alarms(1)
        self._alarms.on_change.append(self._check_alarms)
        self._watchdog = DiskWatchdog(
            environment,
            rig.config(IDENTITY, tick_ms=100, election_ticks=int(election_s * 10)),
            self._wal,
            self._alarms,
            log_thread=environment.worker("log", CLOSE_TIMEOUT_S),
            state_thread=environment.worker("state machine", math.inf),
            application=application,
        )
        self._monitor = DiskMonitor(self._post)
        log_thread = self._watchdog.log_thread
        self._writer = LogWriter(self._wal, log_thread, self._monitor, self._post, lambda: self._timer_s, limits)

    async def run(self) -> None:
        rig = self._rig
        episodes = (*[self._burst, self._hang, self._hide_file] * 2, self._fill_disk, self._begin_file, self._idle)
        ending = rig.deal("ending", ("clean", "short hang", "long hang", "failed write", "failed probe"))
        try:
            async with trio.open_nursery() as nursery:
                await self._start(nursery)
                for _ in range(EPISODES):
                    await rig.deal("episode", episodes)()
                    self._check_at_rest()
                expected_s = await self._prepare_ending(ending)
                canceled_s = rig.clock.now
                nursery.cancel_scope.cancel()
            require_within("the time to stop", rig.clock.now - canceled_s, expected_s - PROMPT_S, expected_s + PROMPT_S)
        except* StorageFailed as errors:
            error = leaf_exceptions(errors)[0]
            assert isinstance(error, StorageFailed)
            check_named_error(error, rig.view.failed_calls, waits_for_space=True)
        await self._close(is_hanging=ending == "long hang")

    async def _start(self, nursery: trio.Nursery) -> None:
        """Start the tasks while threads and pipes are scarce."""
        self._take()
        nursery.start_soon(self._writer.run)
        nursery.start_soon(self._watchdog.run, lambda base, _: self._lost_snapshots.append(base))
        self._rig.logged = []
        with self._rig.call_sites.arming(HOST, "thread", self._rig.random, limit=4, repeats=20):
            require_equal("a worker's result", await self._watchdog.state_thread(divmod, 7, 2), (3, 1))
            await trio.sleep(0.5)
        require_within("the number of warnings", len(self._rig.logged), 0, len(HANG_ALARMS))
        nursery.start_soon(self._tick)

    async def _tick(self) -> None:
        while True:
            if not self._is_paused:
                has_snapshot = self._hidden == SNAPSHOT.path or self._rig.disk.exists(SNAPSHOT.path)
                self._watchdog.check_if_due(SNAPSHOT if has_snapshot else None)
            await trio.sleep(self._interval_s * 0.45)

    async def _wait_checks(self, checks: float) -> None:
        await trio.sleep(checks * self._interval_s)

    # --- observers ---------------------------------------------------------------------------------------------------

    def _before_change(self, _: int, call: str, path: Path) -> None:
        if path.name == "lock":
            if call == "write":
                self._probes += 1
        elif call == "sync":
            self._timer_s += SYNC_S
            if self._closes_during_write:
                self._closes_during_write = False
                self._writer.close()

    def _check_alarms(self) -> None:
        for name in self._alarms.details():
            require(name == self._permitted_alarm, f"the alarm {name} has no cause, or comes too early")

    def _post(self, event: Event) -> None:
        if isinstance(event, DiskSpace):
            require(event.full != self._is_reported_full, f"the core gets {event} twice")
            require(not event.full or self._rig.view.failed_calls, "a disk with space is reported as full")
            self._is_reported_full = event.full
            return

        assert isinstance(event, Persisted)
        require(not self._alarms.details(), "a write is acknowledged during an alarm")
        require(self._hidden != self._wal.path, "a write is acknowledged although its file is gone")
        require_within("the acknowledged batch", event.sequence, self._acknowledged + 1, len(self._records))
        segments = read_segments(self._rig.disk.files(DIRECTORY, durable=True))
        require_equal("the durable log", state_of(segments), self._states[event.sequence])

        group = self._records[self._acknowledged : event.sequence]
        require(len(group) == 1 or _payload_bytes(group) <= MAX_GROUP_BYTES, "a group exceeds its limit")
        if event.sequence < self._queued_at_last_sync and not self._rig.view.failed_calls:
            following = self._records[event.sequence]
            could_join = following.base is None and _payload_bytes([*group, following]) <= MAX_GROUP_BYTES
            require(not could_join, "a waiting batch does not share the next sync")

        written = {entry for record in group for entry in record.entries} & set(self._states[event.sequence].entries)
        self._written_bytes += sum(len(entry.payload) for entry in written)
        self._syncs += 1
        self._acknowledged = event.sequence
        self._queued_at_last_sync = len(self._records)

    def _check_at_rest(self) -> None:
        require_equal("the last acknowledged batch", self._acknowledged, len(self._records))
        require_equal("the set of alarms", self._alarms.details(), {})
        require(not (self._is_reported_full or self._monitor.is_full), "a disk with space still counts as full")
        require(not self._monitor.may_hang, "an idle disk counts as hanging")
        require_equal("the list of lost snapshots", self._lost_snapshots, [])
        self._permitted_alarm = ""
        self._rig.view.failed_calls = []

        reported = self._writer.statistics()
        counts = (reported.syncs, sum(reported.sync_counts), reported.written_bytes, reported.waiting_batches)
        require_equal("the statistics", counts, (self._syncs, self._syncs, self._written_bytes, 0))
        # A write syncs its frame, and up to two new segments.
        require_within("the time for syncs", reported.sync_seconds / SYNC_S, self._syncs - 0.1, 3 * self._syncs + 0.1)
        for bound_s, count in zip((*SYNC_BUCKETS_S, math.inf), reported.sync_counts, strict=True):
            require(not count or SYNC_S <= bound_s < 6 * SYNC_S, "a sync is counted in the wrong bucket")

    # --- episodes ----------------------------------------------------------------------------------------------------

    def _take(self, kinds: tuple[str, ...] = KINDS, record: Record | None = None) -> None:
        record = record or draw_record(self._rig.random, self._states[-1], kinds)
        self._records.append(record)
        self._states.append(self._states[-1].after(record))
        self._writer.take(Persist(len(self._records), *record))

    async def _burst(self) -> None:
        self._rig.note("a burst of batches")
        for _ in range(self._rig.random.randint(3, 14)):
            self._take((*KINDS, "replace", "replace"))
            if self._rig.chance(0.2):
                await trio.sleep(LATENCY_S)
                require(not self._monitor.may_hang or self._is_reported_full, "a fast disk counts as hanging")
        await trio.sleep(PROMPT_S)

    async def _begin_file(self) -> None:
        self._rig.note("a compaction of everything, and a request for a new file")
        for _ in range(4):
            self._take(("entries",))
            state = self._states[-1]
            self._take(record=Record(base=base_at(state, state.last.index)))
            while self._wal.statistics().base_index < state.last.index:  # noqa: ASYNC110 - aims at the end of a write
                await trio.sleep(LATENCY_S / 2)
            self._writer.begin_file()
            await trio.sleep(PROMPT_S)
            frames = [frame for segment in read_segments(self._rig.files()) for frame in segment.frames]
            require(not any(frame.record.entries for frame in frames), "compacted entries remain in the files")

    async def _fill_disk(self) -> None:
        rig = self._rig
        rig.note("the disk is full")
        rig.logged = []
        rig.disk.capacity_bytes = rig.disk.used_bytes + rig.random.choice((0, 200))
        rig.disk.copies_on_write = rig.chance(0.5)
        self._writer.begin_file()
        await self._burst()
        is_waiting = self._acknowledged < len(self._records)
        require_equal("whether the disk is reported as full", self._is_reported_full, is_waiting)
        require_equal("whether the log waits for space", self._monitor.is_full_for("log"), is_waiting)

        if is_waiting:
            failures = len(rig.view.failed_calls)
            acknowledged = self._acknowledged
            await trio.sleep(2 * RETRY_S)
            if acknowledged == self._acknowledged:
                require_within("the number of failed retries", len(rig.view.failed_calls) - failures, 1, 12)
                require_equal("the number of warnings", rig.logged.count(log_events.DISK_FULL), 1)
            self._monitor.report_full("state", OSError())
        rig.disk.capacity_bytes = None
        await trio.sleep(RETRY_S + PROMPT_S)
        require_equal("whether another writer keeps the disk full", self._is_reported_full, is_waiting)
        self._monitor.report_success("state")

    async def _idle(self) -> None:
        self._rig.note("steady writes, and then none")
        self._take()
        await trio.sleep(PROMPT_S)
        self._probes = 0
        for _ in range(CHECKS_PER_PROBE + 1):
            await self._wait_checks(1)
            self._take()
        require_equal("the number of probes of a busy disk", self._probes, 0)
        await self._wait_checks(2 * CHECKS_PER_PROBE + 1)
        require_equal("the number of probes of an idle disk", self._probes, 2)
        stored = self._rig.disk.files(DIRECTORY, durable=True)["lock"]
        require_equal("the synced lock file", stored, self._lock_content or b"\n")

    async def _hang(self) -> None:
        """Hang one thread for a little less or a little more than the watchdog allows."""
        rig = self._rig
        cases = [(name, manner) for name in HANG_ALARMS for manner in ("short", "long", "long")]
        name, manner = rig.deal("hang", (*cases, ("log", "paused"), ("state machine", "excused")))
        rig.note(f"a {manner} hang of the thread {name!r}")
        worker = self._watchdog.state_thread
        harmless_checks = HANG_CHECKS - 0.6
        self._threads.hang(name, (harmless_checks + (0 if manner == "short" else 4)) * self._interval_s)

        async def call_state_machine() -> None:
            worker.begin(divmod, 1, rig.random.randrange(2))
            if manner == "excused":
                worker.is_excused = True
            with suppress(ZeroDivisionError):
                await worker.result()

        async with trio.open_nursery() as nursery:
            if name == "log":
                self._take()
            elif name == "state machine":
                nursery.start_soon(call_state_machine)
            self._is_paused = manner == "paused"
            await trio.sleep(2 * HANGS_AFTER_S)
            require_equal("whether the log's write may hang", self._monitor.may_hang, name == "log")
            await trio.sleep(harmless_checks * self._interval_s - 2 * HANGS_AFTER_S)
            self._is_paused = False

            if manner == "long" and (name != "state machine" or self._is_state_on_disk):
                self._permitted_alarm = HANG_ALARMS[name]
                await self._wait_checks(3.3)
                detail = self._alarms.details().get(self._permitted_alarm, "")
                require(f"{HANG_CHECKS * self._interval_s:g} s" in detail, "no alarm says how long the call has hung")
                require(self._alarms.blocking, "the node stays in service")
                self._take()
        await trio.sleep_until(self._threads.hangs_until_s[name] + PROMPT_S)

    async def _hide_file(self) -> None:
        """Move a file away or replace it, and put it back."""
        rig = self._rig
        names = ("newest", "newest", "oldest", "lock", "identity", "pins", "log.integrity", "state", "snapshot")
        name = rig.deal("file", names)
        is_open = name in ("newest", "lock")
        if name in ("newest", "oldest"):
            name = self._wal.path.name if is_open else read_segments(rig.files())[0].name
        path = DIRECTORY / name
        if not rig.disk.exists(path):
            rig.disk.put(path, b"")
            await self._wait_checks(1.5)

        rig.note(f"{name} is moved away")
        for checks in (0.8, 2.6):  # one lookup proves nothing
            rig.disk.rename(path, DIRECTORY / "hidden")
            if is_open and rig.chance(0.5):
                rig.disk.open_file(path, create=True)
            self._hidden = path
            await self._check_missing(path, checks)
            rig.disk.rename(DIRECTORY / "hidden", path)
            rig.disk.sync_directory(DIRECTORY)
            self._hidden = None
            await self._wait_checks(1.6)

    async def _check_missing(self, path: Path, checks: float) -> None:
        if checks < 1:
            await self._wait_checks(checks)
            return
        if path == SNAPSHOT.path:
            require_equal("the list of lost snapshots", self._lost_snapshots, [])
            await self._wait_checks(checks)
            require(SNAPSHOT.base in self._lost_snapshots, "a missing snapshot is not reported")
            self._is_paused = True
            await trio.sleep(PROMPT_S)
            self._is_paused = False
            self._lost_snapshots = []
            return

        self._permitted_alarm = "files-missing"
        has_room = len(self._rig.files()["hidden"].rstrip(b"\0")) < 700
        if path == self._wal.path and has_room and self._rig.chance(0.7):
            self._take(("vote",))
            await trio.sleep(PROMPT_S)
        else:
            await self._wait_checks(checks)
        require(path.name in self._alarms.details().get("files-missing", ""), "no alarm names the missing file")
        require(self._alarms.blocking, "the node stays in service")
        if path != self._wal.path:
            self._take(("vote",))
            await trio.sleep(PROMPT_S)

    # --- stopping ----------------------------------------------------------------------------------------------------

    async def _prepare_ending(self, ending: str) -> float:
        """Bring an ending about, and return how long it may delay a cancellation."""
        rig = self._rig
        rig.note(f"the process ends: {ending}")
        if ending.startswith("failed"):
            with rig.call_sites.arming(HOST, ("disk.write", "disk.sync"), rig.random, repeats=50) as arming:
                while not arming.errors:
                    if ending == "failed write":
                        self._take()
                    await self._wait_checks(1)
            await trio.sleep(PROMPT_S)
            require(False, "it goes on after a failed write")

        self._is_paused = True
        await trio.sleep(PROMPT_S)
        if ending == "clean":
            return 0.0
        hang_s = CLOSE_TIMEOUT_S + (-0.5 if ending == "short hang" else 0.5)
        self._threads.hang("log", hang_s)
        self._take()
        return min(hang_s, CLOSE_TIMEOUT_S)

    async def _close(self, *, is_hanging: bool) -> None:
        rig = self._rig
        if is_hanging:
            self._closes_during_write = True
            await trio.sleep(1)
            require(rig.disk.is_locked, "the log is closed while a thread still writes to it")
        timer_s = self._timer_s
        self._take()
        await trio.sleep(PROMPT_S)
        require(self._timer_s == timer_s, "a writer that has stopped still writes")

        self._writer.close()
        self._watchdog.log_thread.close()
        self._watchdog.state_thread.close()
        self._watchdog.close()
        self._watchdog.close()
        await trio.sleep(PROMPT_S)
        if rig.view.failed_calls:  # the watchdog may have been busy, and then leaves its file open
            rig.view.open_files = [file for file in rig.view.open_files if file.path.name != "lock"]
        rig.require_released()
        require_equal("the list of threads and pipes", [*self._threads.running, *self._threads.descriptors], [])
