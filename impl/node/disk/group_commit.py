"""Group commit: writes and syncs the core's batches to the log, one frame at a time.

An idle log thread gets a batch immediately. Batches that arrive while it is busy are merged into one frame with one
fsync, and ``Persisted`` for the last batch confirms them all. A batch with a base may replace earlier entries, so it
always starts a new frame.

A failed write or sync stops the node. On a full disk the log is unchanged, and batches are retried singly and in order:
the first may fit the log's reserve for votes and bases, and a base even frees space. A vote queued behind entries waits
with them.
"""

import math
import time
from bisect import bisect_left
from collections.abc import Callable, Sequence
from contextlib import suppress

import msgspec
import structlog
import trio

from telegraft.impl.node.replication.admission_control import count_within_bytes
from telegraft.impl.node.threads.disk_io import RETRY_S, DiskMonitor
from telegraft.impl.node.threads.worker_thread import Worker
from telegraft.impl.raft.events import Event, Persist, Persisted
from telegraft.impl.raft.messages import Base, Entry, HardState
from telegraft.impl.runtime.event_loop import current_time
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits
from telegraft.impl.storage.errors import DiskFull
from telegraft.impl.storage.wal import Wal, WalStatistics

SYNC_BUCKETS_S = (0.0005, 0.001, 0.002, 0.004, 0.008, 0.016, 0.032, 0.064, 0.128, 0.256, 0.512, 1.024, 2.048, 4.096)
"""Upper bounds of the sync latency histogram."""

log = structlog.get_logger()


class LogWriterStatistics(msgspec.Struct, frozen=True):
    """Counters of log syncs, their duration and the bytes written since process start."""

    syncs: int  # frames made durable
    written_bytes: int  # payload of entries in them
    sync_seconds: float  # total time spent writing and syncing
    sync_counts: tuple[int, ...]  # per bucket of ``SYNC_BUCKETS_S``, plus overflow
    waiting_batches: int  # gauge; includes batches being written
    log: WalStatistics


class LogWriter:
    """Queues the Raft core's ``Persist`` batches and writes them to the write-ahead log."""

    def __init__(
        self,
        wal: Wal,
        disk: Worker,
        disk_monitor: DiskMonitor,
        post: Callable[[Event], None],
        clock_s: Callable[[], float] = time.monotonic,
        limits: Limits = DEFAULT_LIMITS,
    ) -> None:
        self._wal = wal
        self._disk = disk
        self._disk_monitor = disk_monitor
        self._post = post
        self._clock_s = clock_s
        self._limits = limits

        self._waiting: list[Persist] = []
        self._in_flight: Sequence[Persist] = ()  # the waiting batches that are being written
        self._is_idle = False  # while ``run`` awaits a result, and nothing is being written
        self._wants_new_file = False  # start a new log file after the current write
        self._is_writing = False  # may stay set in an abandoned thread if the disk hangs

        self._syncs = 0
        self._written_bytes = 0
        self._seconds = 0.0
        self._syncs_by_bucket = [0] * (len(SYNC_BUCKETS_S) + 1)

    def take(self, batch: Persist) -> None:
        """Queue a batch of Raft state changes for writing to the log. The Raft core is notified once it is durable."""
        assert not self._waiting or self._waiting[-1].sequence < batch.sequence, "batches arrive in order"
        self._waiting.append(batch)
        if self._is_idle:
            self._write_next()

    def begin_file(self) -> None:
        """Have the log start a new file after the current write. Has no effect if the disk is full."""
        self._wants_new_file = True
        if self._is_idle:
            self._write_next()

    async def run(self) -> None:
        """Background task: write queued batches, and tell the Raft core when they are durable.

        Waits for space if the disk is full. Raises ``StorageError`` if a write fails for another reason.
        """
        self._write_next()
        try:
            while True:
                try:
                    duration_s, written_bytes = await self._disk.result()
                except DiskFull as error:
                    await self._retry_first_batch(error)
                    continue

                written = self._in_flight  # empty if only a file was begun or removed
                del self._waiting[: len(written)]
                if written:
                    self._disk_monitor.report_success("log")

                self._write_next()  # first, so that the disk works while the core handles the result
                if written:
                    self._post(Persisted(written[-1].sequence))
                    self._count(duration_s, written_bytes)
        finally:
            self._is_idle = False

    async def _retry_first_batch(self, error: DiskFull) -> None:
        """Retry a write that found the disk full, with only its first batch, which may still fit.

        If the failed write was a single batch already, report the full disk and pause before the retry.
        """
        if len(self._in_flight) == 1:
            self._disk_monitor.report_full("log", error)
            await trio.sleep(RETRY_S)
        self._begin(self._in_flight[:1])

    def _write_next(self) -> None:
        """Start writing the next queued batches to the log, or go idle. The previous write must have finished."""
        self._is_idle = not self._waiting and not self._wants_new_file and not self._wal.has_more_to_remove
        if self._is_idle:
            self._disk_monitor.log_writes_since_s = math.inf
        elif len(self._waiting) <= 1:
            self._begin(self._waiting[:])
        else:
            self._begin(self._next_batches())

    def _begin(self, batches: Sequence[Persist]) -> None:
        """Start writing these batches to the log as a single record (frame)."""
        assert not self._is_writing, "one frame is written at a time"
        self._in_flight = batches
        self._disk_monitor.log_writes_since_s = current_time()
        self._disk.begin(self._write, *merged(batches))

    def _next_batches(self) -> Sequence[Persist]:
        """Return the oldest queued batches that can be merged into a single log record (frame)."""
        sizes_bytes = (_payload_bytes(batch.entries) for batch in self._waiting)
        count = count_within_bytes(sizes_bytes, self._limits.max_group_bytes)
        for position in range(1, count):
            if self._waiting[position].base is not None:  # a new log base may replace the earlier entries
                return self._waiting[:position]
        return self._waiting[:count]

    def _write(self, hard_state: HardState | None, entries: Sequence[Entry], base: Base | None) -> tuple[float, int]:
        """Append one record to the log and sync it. Return the duration in seconds and the payload size in bytes."""
        started = self._clock_s()
        self._is_writing = True
        try:
            self._wal.append(hard_state, entries, base)
            self._wal.sync()
            if self._wants_new_file:
                self._wants_new_file = False
                with suppress(DiskFull):
                    self._wal.begin_file()
        except DiskFull:
            if self._wal.has_more_to_remove:
                self._wal.sync()  # makes room for the retry
            raise
        finally:
            self._is_writing = False
        return self._clock_s() - started, _payload_bytes(entries)

    def _count(self, duration_s: float, written_bytes: int) -> None:
        """Add one completed log write to the statistics."""
        self._syncs += 1
        self._written_bytes += written_bytes
        self._seconds += duration_s
        self._syncs_by_bucket[bisect_left(SYNC_BUCKETS_S, duration_s)] += 1

    def close(self) -> None:
        """Close the log, unless a write is still hanging. All completed writes have already been synced."""
        if self._is_writing:
            log.error("the disk is unresponsive: exiting without closing the log")
        else:
            self._wal.close()

    def check_invariants(self) -> None:
        is_timed = self._disk_monitor.log_writes_since_s < math.inf
        if self._is_idle:
            assert not self._waiting, "no batch waits for an idle disk"
            assert not self._wants_new_file, "no request for a new file waits for an idle disk"
            assert not is_timed, "an idle disk cannot seem to hang"
            assert not self._disk_monitor.is_full_for("log"), "an idle log waits for no space"
            self._wal.check_invariants()  # only now, because its thread is at rest
        elif is_timed:
            assert self._in_flight == self._waiting[: len(self._in_flight)], "the oldest batches are written first"

    def statistics(self) -> LogWriterStatistics:
        return LogWriterStatistics(
            syncs=self._syncs,
            written_bytes=self._written_bytes,
            sync_seconds=self._seconds,
            sync_counts=tuple(self._syncs_by_bucket),
            waiting_batches=len(self._waiting),
            log=self._wal.statistics(),
        )


def merged(batches: Sequence[Persist]) -> tuple[HardState | None, Sequence[Entry], Base | None]:
    """Merge batches of log writes into one record, and return its (term and vote, entries, base).

    The base is the snapshot position at which the log now starts. Only the first batch may set it.
    """
    if not batches:
        return None, (), None
    if len(batches) == 1:
        return batches[0].hard_state, batches[0].entries, batches[0].base

    hard_state = None
    entries: list[Entry] = []
    for batch in batches:
        assert batch.base is None or batch is batches[0], "a base begins its frame"
        hard_state = batch.hard_state or hard_state
        if batch.entries:
            # A later batch overwrites the entries of earlier batches from its first index on.
            while entries and entries[-1].index >= batch.entries[0].index:
                entries.pop()
            entries.extend(batch.entries)
    return hard_state, entries, batches[0].base


def _payload_bytes(entries: Sequence[Entry]) -> int:
    return sum([len(entry.payload) for entry in entries])
