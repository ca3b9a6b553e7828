"""The log writer acknowledges batches in order, once they are durable, with as few syncs as its limit allows."""

import threading

import pytest
import structlog.testing
import trio
import trio.testing
from hypothesis import given, settings
from hypothesis import strategies as st

from telegraft.harness.simulation.checks.stored_log import read_segments
from telegraft.harness.simulation.runtime.scheduler import VirtualClock, run_deterministically
from telegraft.impl.node.disk.group_commit import SYNC_BUCKETS_S, LogWriter
from telegraft.impl.node.tests.watched_log import CALL_S, PROMPT_S, WatchedLog
from telegraft.impl.node.threads.disk_io import RETRY_S, DiskMonitor
from telegraft.impl.node.threads.worker_thread import WorkerThread
from telegraft.impl.raft.events import DiskSpace, Persist
from telegraft.impl.raft.messages import HardState
from telegraft.impl.storage.errors import StorageFailed
from telegraft.impl.storage.tests.log_changes import Change, changes
from telegraft.impl.tests.budget import examples

LARGE = Change(entries=("sectors",))
LONG = Change(entries=("long",))


async def burst(log, batches, pause_s):
    log.take(*batches)
    await trio.sleep(pause_s)
    assert not log.monitor.may_hang


async def erase(log, pause_s):
    """Compact everything, and ask for a new file before, during or after that write."""
    await trio.sleep(PROMPT_S)
    await log.write(Change())
    log.take(Change("compact"))
    await trio.sleep(pause_s)
    log.writer.begin_file()
    await trio.sleep(PROMPT_S)
    assert not any(frame.record.entries for segment in read_segments(log.host.files()) for frame in segment.frames)


async def fill_disk(log, batches, room_bytes, copies_on_write):
    disk = log.host.disk
    disk.capacity_bytes = disk.used_bytes + room_bytes
    disk.copies_on_write = copies_on_write
    log.writer.begin_file()
    await log.write(*batches)
    assert log.is_reported_full == log.monitor.is_full_for("log") == bool(log.waiting)

    disk.capacity_bytes = None
    await trio.sleep(RETRY_S + PROMPT_S)
    assert not log.waiting
    log.host.view.failed_calls.clear()


batches = st.lists(changes, min_size=1, max_size=6)
pauses = st.sampled_from((0, 0.7 * CALL_S, 1.2 * CALL_S, PROMPT_S))
steps = st.one_of(
    st.tuples(st.just(burst), batches, pauses),
    st.tuples(st.just(erase), pauses),
    st.tuples(st.just(fill_disk), batches, st.sampled_from((0, 200)), st.booleans()),
)


@pytest.mark.long
@settings(max_examples=examples(50))
@given(st.lists(steps, min_size=2, max_size=6))
def test_batches_are_acknowledged_once_durable_after_any_steps(steps):
    async def main():
        async with WatchedLog().running() as log:
            for step, *arguments in steps:
                await step(log, *arguments)
        assert not log.raised

    run_deterministically(main, VirtualClock(), 0)


@pytest.mark.parametrize(
    ("first", "second", "passing"),
    [("vote", "append", 1), ("append", "vote", 0), ("compact", "append", 1)],
)
async def test_batch_on_a_full_disk_waits_only_for_earlier_ones(first, second, passing, autojump_clock):
    async with WatchedLog().running() as log:
        await log.write(*[Change(entries=("long",) * 3)] * 2, Change(entries=("medium",)))
        log.host.disk.capacity_bytes = 0
        log.take(Change("vote"))  # keeps the disk busy, so that the next two are merged
        await log.write(*(LARGE._replace(kind=kind) for kind in (first, second)))
        assert log.posted[-1] == DiskSpace(True)
        assert log.writer.statistics().waiting_batches == log.waiting == 2 - passing

        failures = log.host.disk.failures
        await trio.sleep(2 * RETRY_S)
        assert 1 <= log.host.disk.failures - failures <= 4
        log.host.disk.capacity_bytes = None
        await trio.sleep(RETRY_S)


async def test_request_for_a_new_file_on_a_full_disk_delays_no_batch(autojump_clock):
    async with WatchedLog().running() as log:
        await log.write(Change(), Change("compact"))
        await fill_disk(log, [Change()], 0, copies_on_write=False)
        assert DiskSpace(True) not in log.posted


@pytest.mark.parametrize(
    ("queued", "acknowledged"),
    [
        pytest.param([Change(), Change("install"), Change()], [1, 3], id="a base begins a frame"),
        pytest.param([Change(), LONG, Change(), Change("replace", depth=1), Change()], [5], id="replaced entries"),
        pytest.param([LONG, LONG, LONG, LARGE, LONG], [3, 4, 5], id="the limit"),
    ],
)
async def test_queued_batches_share_a_sync_where_they_can(queued, acknowledged, autojump_clock):
    log = WatchedLog()
    log.take(*queued)
    async with log.running():
        assert [event.sequence for event in log.posted] == acknowledged


async def test_each_sync_is_counted_with_its_duration(autojump_clock):
    async with WatchedLog(clock_s=iter((0.0, 0.003, 10.0, 10.003, 20.0, 30.0)).__next__).running() as log:
        await log.write(LARGE, LARGE, LARGE)
    reported = log.writer.statistics()
    assert reported.sync_seconds == pytest.approx(10.006)
    assert (reported.sync_counts[SYNC_BUCKETS_S.index(0.004)], reported.sync_counts[len(SYNC_BUCKETS_S)]) == (2, 1)


async def test_failed_sync_stops_the_writer_without_an_acknowledgment(autojump_clock):
    log = WatchedLog()
    log.host.disk.fail_nth_sync(1)
    log.take(Change())
    with trio.fail_after(1), pytest.raises(StorageFailed):
        await log.writer.run()
    log.writer.close()
    assert not log.posted
    assert not log.host.disk.is_locked


async def test_writer_that_has_stopped_begins_no_write(autojump_clock):
    async with WatchedLog().running() as log:
        pass
    log.take(Change())
    assert not log.watchdog.log_thread.is_busy


async def test_hanging_write_begins_at_once_and_blocks_neither_the_event_loop_nor_shutdown(autojump_clock):
    log = WatchedLog()
    has_begun = threading.Event()
    may_end = threading.Event()

    def hang(*_):
        has_begun.set()
        may_end.wait()

    log.host.disk.observe = hang
    thread = WorkerThread("log", 5.0)
    writer = LogWriter(log.wal, thread, log.monitor, log.posted.append)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(writer.run)
        await trio.testing.wait_all_tasks_blocked()
        writer.take(Persist(1, HardState(1, 1), ()))
        assert has_begun.wait(60)
        assert not log.monitor.may_hang
        await trio.sleep(1.0)
        assert log.monitor.may_hang
        nursery.cancel_scope.cancel()

    assert trio.current_time() == pytest.approx(6.0)
    writer.close()
    thread.close()
    assert not log.posted
    assert log.host.disk.is_locked, "the log stays open while a thread writes to it"
    may_end.set()


def test_a_disk_is_full_until_every_writer_has_found_space():
    posted = []
    room = DiskMonitor(posted.append)
    full = OSError("No space left on device")
    with structlog.testing.capture_logs() as logged:
        for writer in ("log", "state machine", "log"):
            room.report_full(writer, full)
        room.report_success("log")
        assert (room.is_full, room.is_full_for("log"), room.is_full_for("state machine")) == (True, False, True)
        assert posted == [DiskSpace(True)]
        room.report_success("state machine")
        room.report_success("log")
    assert posted == [DiskSpace(True), DiskSpace(False)]
    assert [(line["log_level"], line["writer"]) for line in logged] == [
        ("warning", "log"),
        ("warning", "state machine"),
        ("info", "log"),
        ("info", "state machine"),
    ]


async def test_long_log_is_removed_in_steps_between_writes_and_then_without_any(autojump_clock, monkeypatch):
    monkeypatch.setattr("telegraft.impl.storage.wal.FREE_STEP_BYTES", 1)
    async with WatchedLog().running() as log:
        await log.write(*[LARGE] * 12)
        log.take(Change("compact"), Change())
        await trio.sleep(2.5 * CALL_S)
        assert not log.waiting
        assert log.wal.statistics().segments > 3

        await trio.sleep(PROMPT_S)
        assert log.wal.statistics().segments == 1


async def test_removal_in_steps_goes_on_while_a_write_waits_for_space(autojump_clock, monkeypatch):
    monkeypatch.setattr("telegraft.impl.storage.wal.FREE_STEP_BYTES", 1)
    async with WatchedLog().running() as log:
        await log.write(*[LARGE] * 12)
        log.host.disk.capacity_bytes = log.host.disk.used_bytes // 2
        log.take(Change("compact"), LARGE, LARGE)
        await trio.sleep(12 * RETRY_S)
        assert not log.waiting
