"""A log writer and its disk watchdog in virtual time. Every acknowledgment is checked against the log's model."""

from contextlib import asynccontextmanager
from types import SimpleNamespace

import trio

from telegraft.harness.simulation.checks.stored_log import LogState, read_segments, state_of
from telegraft.impl.node.alarms import Alarms
from telegraft.impl.node.disk.disk_watchdog import DiskWatchdog
from telegraft.impl.node.disk.group_commit import LogWriter
from telegraft.impl.node.environment import Environment
from telegraft.impl.node.tests.inline_workers import InlineWorker
from telegraft.impl.node.threads.disk_io import DiskMonitor
from telegraft.impl.raft.events import DiskSpace, Persist
from telegraft.impl.runtime.limits import Limits
from telegraft.impl.storage.identity import Identity
from telegraft.impl.storage.tests.faulty_host import CONFIG, DIRECTORY, Host
from telegraft.impl.storage.wal import Wal

LIMITS = Limits(disk_check_s=1.0, max_group_bytes=300)
CALL_S = 0.001
PROMPT_S = 0.05
"""Enough to write all queued batches, one at a time."""


class HangingWorker(InlineWorker):
    def __init__(self):
        super().__init__(self._run)
        self.hangs_until_s = 0.0
        self.is_closed = False

    async def _run(self, function):
        await trio.sleep_until(max(trio.current_time() + CALL_S / 2, self.hangs_until_s))
        result = function()
        await trio.sleep(CALL_S / 2)
        return result

    def close(self):
        self.is_closed = True


def payload_bytes(entries):
    return sum(len(entry.payload) for entry in entries)


class WatchedLog:
    def __init__(self, election_s=0.5, is_state_on_disk=True, lock_content=b"", clock_s=trio.current_time):
        self.host = Host()
        self.wal, _ = Wal.open(self.host.view, DIRECTORY, Identity("town", 1), segment_bytes=1000, format_new=True)
        self.host.put("lock", lock_content)
        self.host.put("state", b"")
        self.batches = []
        self.states = [LogState()]  # after each batch
        self.posted = []
        self.acknowledged = 0
        self.syncs = 0
        self.written_bytes = 0
        self.is_reported_full = False
        self.is_paused = False
        self.snapshot = None
        self.lost_snapshots = []
        self.last_loss = ""
        self.raised = set()
        self._queued_at_last_sync = 0

        self.alarms = Alarms(1)
        self.alarms.on_change.append(lambda: self.raised.update(self.alarms.details()))
        self.threads = {name: HangingWorker() for name in ("log", "state", "watchdog")}
        self.watchdog = DiskWatchdog(
            Environment(disk=self.host.view, limits=LIMITS, worker=lambda *_: self.threads["watchdog"]),
            CONFIG.model_copy(update={"tick_ms": 100, "election_ticks": int(election_s * 10)}),
            self.wal,
            self.alarms,
            log_thread=self.threads["log"],
            state_thread=self.threads["state"],
            application=SimpleNamespace(
                storage_errors=(OSError,) if is_state_on_disk else (),
                missing_file=lambda: "" if self.host.disk.exists(DIRECTORY / "state") else "state",
            ),
        )
        self.monitor = DiskMonitor(self._post)
        self.writer = LogWriter(self.wal, self.watchdog.log_thread, self.monitor, self._post, clock_s, LIMITS)

    @asynccontextmanager
    async def running(self):
        """Run the tasks during the block, by whose end every fault must be over."""
        async with trio.open_nursery() as self.nursery:
            self.nursery.start_soon(self.writer.run)
            self.nursery.start_soon(self.watchdog.run, self._on_snapshot_lost)
            self.nursery.start_soon(self._tick)
            await trio.sleep(PROMPT_S)
            yield self
            self.is_paused = True
            await trio.sleep(PROMPT_S)
            self._check_at_rest()
            self.nursery.cancel_scope.cancel()

        for part in (self.writer, self.watchdog.log_thread, self.watchdog.state_thread, self.watchdog, self.watchdog):
            part.close()
        self.host.check_released()
        assert all(thread.is_closed for thread in self.threads.values())

    @property
    def waiting(self):
        return len(self.batches) - self.acknowledged

    def take(self, *changes):
        for change in changes:
            record = change.record(self.states[-1])
            self.batches.append(Persist(len(self.states), *record))
            self.states.append(self.states[-1].after(record))
            self.writer.take(self.batches[-1])
            self.writer.check_invariants()

    async def write(self, *changes):
        self.take(*changes)
        await trio.sleep(PROMPT_S)

    def _on_snapshot_lost(self, base, error):
        self.lost_snapshots.append(base)
        self.last_loss = str(error)

    async def _tick(self):
        while True:
            if not self.is_paused:
                self.watchdog.check_if_due(self.snapshot)
            self.watchdog.check_invariants()
            self.writer.check_invariants()
            await trio.sleep(0.45)  # so that checks come late, and must not drift

    def _post(self, event):
        self.posted.append(event)
        if isinstance(event, DiskSpace):
            assert event.full != self.is_reported_full
            assert self.host.view.failed_calls
            self.is_reported_full = event.full
            return

        assert not self.alarms.details()
        assert event.sequence > self.acknowledged
        state = self.states[event.sequence]
        assert state_of(read_segments(self.host.disk.files(DIRECTORY, durable=True))) == state

        group = self.batches[self.acknowledged : event.sequence]
        entries = [entry for batch in group for entry in batch.entries]
        assert len(group) == 1 or payload_bytes(entries) <= LIMITS.max_group_bytes
        if event.sequence < self._queued_at_last_sync and not self.host.view.failed_calls:
            following = self.batches[event.sequence]
            assert following.base or payload_bytes([*entries, *following.entries]) > LIMITS.max_group_bytes

        self.written_bytes += payload_bytes(set(entries) & set(state.entries))
        self.syncs += 1
        self.acknowledged = event.sequence
        self._queued_at_last_sync = len(self.batches)

    def _check_at_rest(self):
        self.writer.check_invariants()
        assert not self.waiting
        assert not self.alarms.details()
        assert not self.is_reported_full
        assert not self.monitor.may_hang

        reported = self.writer.statistics()
        assert reported.syncs == sum(reported.sync_counts) == self.syncs
        assert (reported.written_bytes, reported.waiting_batches) == (self.written_bytes, 0)
