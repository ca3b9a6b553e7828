"""The log writer, including full-disk cases that tests of complete nodes do not reach."""

from __future__ import annotations

import threading
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Any, TypeVar

import pytest
import structlog.testing
import trio
import trio.testing

from harness.simulation.disk import SimulatedDisk
from impl.node.disk_io import RETRY_S, DiskMonitor
from impl.node.group_commit import SYNC_BUCKETS_S, LogWriter, merged
from impl.node.tests.inline_workers import InlineWorker
from impl.node.worker_thread import WorkerThread
from impl.raft.events import DiskSpace, Event, Persist, Persisted
from impl.raft.messages import Base, Configuration, Entry, HardState
from impl.runtime.limits import Limits
from impl.storage.identity import Identity
from impl.storage.wal import Wal

T = TypeVar("T")

DIRECTORY = Path("log")
IDENTITY = Identity("test", 1)
SEGMENT_BYTES = 16 * 1024


async def at_once(function: Callable[..., T], /, *arguments: Any) -> T:
    await trio.lowlevel.checkpoint()
    return function(*arguments)


def entries(first, count: int, size_bytes: int) -> tuple[Entry, ...]:
    return tuple(Entry(index, 1, bytes(size_bytes)) for index in range(first, first + count))


class FullDisk:
    """A log whose newest segment is full up to its reserve, on a disk without space for another one."""

    def __init__(self):
        self.disk = SimulatedDisk()
        self.wal, _ = Wal.open(self.disk, DIRECTORY, IDENTITY, segment_bytes=SEGMENT_BYTES, format_new=True)
        self.wal.append(HardState(1, 1), entries(1, 10, 1200))
        self.wal.sync()
        self.disk.capacity_bytes = 0
        self.posted: list[Event] = []
        self.persistence = LogWriter(
            self.wal, InlineWorker(at_once), DiskMonitor(self.posted.append), self.posted.append
        )

    def recovered(self) -> tuple[HardState, Base | None, int]:
        self.disk.kill()
        _, found = Wal.open(self.disk, DIRECTORY, IDENTITY, segment_bytes=SEGMENT_BYTES)
        return found.hard_state, found.base, len(found.entries)


VOTE, ENTRIES, BASE = HardState(2, 3), entries(11, 4, 1200), Base(10, 1, Configuration(), 0)


@pytest.mark.parametrize(
    ("first", "second", "at_once", "recovered"),
    [
        pytest.param((VOTE, ()), (None, ENTRIES), True, (VOTE, None, 14), id="a vote before entries"),
        pytest.param((None, ENTRIES), (VOTE, ()), False, (VOTE, None, 14), id="a vote behind entries"),
        pytest.param(
            (None, (), BASE), (None, ENTRIES), True, (HardState(1, 1), BASE, 4), id="a base, which makes room"
        ),
    ],
)
async def test_on_a_full_disk_a_batch_waits_for_those_before_it_alone(
    first, second, at_once, recovered, autojump_clock
):
    """Reported earlier, it would confirm those before it."""
    full = FullDisk()
    full.persistence.take(Persist(1, *first))
    full.persistence.take(Persist(2, *second))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(full.persistence.run)
        await trio.sleep(1.5 * RETRY_S)
        before = [Persisted(1)] if at_once else []
        assert full.posted == [*before, DiskSpace(True)]
        assert full.persistence.statistics().waiting_batches == 2 - at_once
        full.disk.capacity_bytes = None
        await trio.sleep(RETRY_S)
        await trio.testing.wait_all_tasks_blocked()
        after = [Persisted(2)] if at_once else [Persisted(1), Persisted(2)]
        assert full.posted == [*before, DiskSpace(True), DiskSpace(False), *after]
        nursery.cancel_scope.cancel()
    assert full.recovered() == recovered


async def test_a_base_begins_a_frame_of_its_own(autojump_clock):
    """It replaces what came before it: merged into one frame with entries in front of it, it would come before them."""
    disk = SimulatedDisk()
    wal, _ = Wal.open(disk, DIRECTORY, IDENTITY, segment_bytes=SEGMENT_BYTES, format_new=True)
    posted: list[Event] = []
    persistence = LogWriter(wal, InlineWorker(at_once), DiskMonitor(posted.append), posted.append)
    base = Base(20, 1, Configuration(), 0)
    persistence.take(Persist(1, HardState(1, 1), entries(1, 3, 10)))
    persistence.take(Persist(2, None, (), base))
    persistence.take(Persist(3, None, entries(21, 2, 10)))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(persistence.run)
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    assert posted == [Persisted(1), Persisted(3)]
    disk.kill()
    _, found = Wal.open(disk, DIRECTORY, IDENTITY, segment_bytes=SEGMENT_BYTES)
    assert (found.base, [entry.index for entry in found.entries]) == (base, [21, 22])


async def test_batches_that_pile_up_are_one_frame_without_what_later_ones_replace(autojump_clock):
    """A new leader replaces entries that were waiting for the disk. The vote of the first batch stays."""
    disk = SimulatedDisk()
    wal, _ = Wal.open(disk, DIRECTORY, IDENTITY, segment_bytes=SEGMENT_BYTES, format_new=True)
    posted = []
    persistence = LogWriter(wal, InlineWorker(at_once), DiskMonitor(posted.append), posted.append)
    replacing = (Entry(2, 2, b"new"), Entry(3, 2, b"new"))
    persistence.take(Persist(1, HardState(2, 3), entries(1, 4, 10)))
    persistence.take(Persist(2, None, replacing))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(persistence.run)
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    assert (posted, persistence.statistics().syncs) == ([Persisted(2)], 1)
    disk.kill()
    _, found = Wal.open(disk, DIRECTORY, IDENTITY, segment_bytes=SEGMENT_BYTES)
    assert (found.hard_state, found.entries) == (HardState(2, 3), [*entries(1, 1, 10), *replacing])


def test_a_merged_frame_leaves_the_log_that_its_batches_would_have_left():
    def after(log, written):
        return log[: written[0].index - 1] + list(written) if written else log

    random = Random(1)
    for _ in range(200):
        log = before = list(entries(1, 5, 1))
        promised, batches = None, []
        for term in range(2, 2 + random.randint(1, 6)):
            first = random.randint(1, len(log) + 1)
            written = tuple(Entry(index, term, b"") for index in range(first, first + random.randint(0, 3)))
            promise = random.choice((None, HardState(term, 1)))
            batches.append(Persist(term, promise, written))
            log, promised = after(log, written), promise or promised
        hard_state, written, base = merged(batches)
        assert (hard_state, after(before, written), base) == (promised, log, None)


async def test_a_frame_holds_what_fits_and_at_least_one_batch(autojump_clock):
    """And each write is counted with its size and duration."""
    limits = Limits(max_group_bytes=30)
    wal, _ = Wal.open(SimulatedDisk(), DIRECTORY, IDENTITY, segment_bytes=SEGMENT_BYTES, format_new=True)
    clock_s = iter((0.0, 0.003, 10.0, 10.003, 20.0, 30.0)).__next__
    posted = []
    persistence = LogWriter(wal, InlineWorker(at_once), DiskMonitor(posted.append), posted.append, clock_s, limits)
    for number, size_bytes in enumerate((10, 10, 10, 40, 10), 1):
        persistence.take(Persist(number, None, entries(number, 1, size_bytes)))
    assert persistence.statistics().waiting_batches == 5
    async with trio.open_nursery() as nursery:
        nursery.start_soon(persistence.run)
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    assert posted == [Persisted(3), Persisted(4), Persisted(5)]
    now = persistence.statistics()
    assert (now.syncs, now.written_bytes, now.waiting_batches) == (3, 80, 0)
    assert now.sync_seconds == pytest.approx(10.006)
    assert [(place, count) for place, count in enumerate(now.sync_counts) if count] == [(3, 2), (14, 1)]
    assert SYNC_BUCKETS_S[3] == 0.004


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


def test_a_log_that_was_never_written_is_closed_like_any_other():
    disk = SimulatedDisk()
    for _ in range(2):
        wal, _ = Wal.open(disk, DIRECTORY, IDENTITY, segment_bytes=SEGMENT_BYTES, format_new=True)
        LogWriter(wal, InlineWorker(at_once), DiskMonitor(lambda _: None), lambda _: None).close()


class HangingFile:
    """Whose sync begins, and returns when it is told to."""

    def __init__(self, file):
        self._file = file
        self.begun, self.go_on = threading.Event(), threading.Event()

    def __getattr__(self, name):
        return getattr(self._file, name)

    def sync(self):
        self.begun.set()
        self.go_on.wait()
        self._file.sync()


async def test_a_batch_reaches_an_idle_disk_before_any_task_has_its_turn():
    wal, _ = Wal.open(SimulatedDisk(), DIRECTORY, IDENTITY, segment_bytes=SEGMENT_BYTES, format_new=True)
    hanging = wal._file = HangingFile(wal._file)
    thread = WorkerThread("log", 5.0)
    posted = []
    persistence = LogWriter(wal, thread, DiskMonitor(posted.append), posted.append)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(persistence.run)
        await trio.testing.wait_all_tasks_blocked()
        persistence.take(Persist(1, HardState(1, 1), entries(1, 3, 10)))
        assert hanging.begun.wait(60)
        persistence.take(Persist(2, None, entries(4, 1, 10)))
        hanging.go_on.set()
        while Persisted(2) not in posted:
            await trio.lowlevel.checkpoint()
        nursery.cancel_scope.cancel()
    persistence.close()
    thread.close()
    assert (posted, persistence.statistics().written_bytes) == ([Persisted(1), Persisted(2)], 40)


async def test_a_hung_disk_blocks_neither_the_event_loop_nor_shutdown(autojump_clock):
    wal, _ = Wal.open(SimulatedDisk(), DIRECTORY, IDENTITY, segment_bytes=SEGMENT_BYTES, format_new=True)
    hanging = wal._file = HangingFile(wal._file)
    thread = WorkerThread("log", 5.0)
    posted = []
    room = DiskMonitor(posted.append)
    persistence = LogWriter(wal, thread, room, posted.append)
    persistence.take(Persist(1, HardState(1, 1), entries(1, 3, 10)))
    assert not room.may_hang
    async with trio.open_nursery() as nursery:
        nursery.start_soon(persistence.run)
        await trio.sleep(1.0)
        hanging.begun.wait()
        assert room.may_hang
        nursery.cancel_scope.cancel()
    assert trio.current_time() == pytest.approx(6.0)
    persistence.close()
    thread.close()
    assert posted == []
    hanging.go_on.set()


async def test_a_worker_thread_passes_on_results_and_errors_and_ends_when_closed():
    thread = WorkerThread("arithmetic")
    assert await thread(divmod, 7, 2) == (3, 1)
    with pytest.raises(ZeroDivisionError):
        await thread(divmod, 7, 0)
    worker = await thread(threading.current_thread)
    assert worker is not threading.current_thread()
    assert (worker.name, worker.daemon) == ("arithmetic", True), "it keeps no process from ending"
    with trio.CancelScope() as scope:
        scope.cancel()
        done = []
        await thread(done.append, 1)
    assert done == [1]
    thread.close()
    worker.join()


async def test_a_thread_without_work_lets_its_caller_end_at_once(autojump_clock):
    thread = WorkerThread("idle", cancel_timeout_s=5.0)
    await thread(divmod, 7, 2)
    with trio.move_on_after(1.0):
        await thread.result()
    assert trio.current_time() == pytest.approx(1.0)
    thread.close()
