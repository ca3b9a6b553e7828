"""Group commit: the batches that the core wants durable are written and synced, one frame after the other.

Theory of operation
-------------------
A batch goes to an idle disk at once: the log's thread has it before the task that takes the thread's reports would have
been woken up.

Batches that pile up while the disk is busy are merged and written as one frame with one sync. The core is told the
number of the last batch, which confirms all before it. A batch with a base replaces the entries before it if the log
does not hold the base's entry. So it is never merged with batches before it: it begins a frame of its own.

A failed write or sync raises and ends the node. A *full* disk does not: the log is unchanged, and the batches are kept
and tried again until there is room. On a full disk batches are written one by one: the first may still fit into the
reserve that the log keeps for votes and bases, where the merged frame would not, and a base even makes room. Their
order stays: ``Persisted`` confirms all batches before it, so a vote after entries that wait for room waits with them.
"""

from __future__ import annotations

import math
import time
from bisect import bisect_left
from collections.abc import Callable, Sequence
from contextlib import suppress

import msgspec
import structlog

from impl.node.admission_control import MAX_GROUP_BYTES, within_bytes
from impl.node.disk_io import DiskRoom
from impl.node.worker_thread import Worker
from impl.raft.events import Event, Persist, Persisted
from impl.raft.messages import Base, Entry, HardState
from impl.runtime.event_loop import current_time
from impl.storage.errors import DiskFull
from impl.storage.wal import Wal, WalStatistics

SYNC_BUCKETS_S = (0.0005, 0.001, 0.002, 0.004, 0.008, 0.016, 0.032, 0.064, 0.128, 0.256, 0.512, 1.024, 2.048, 4.096)
"""Upper bounds of the histogram of durations: from a fast disk with a cache of its own to one that hangs."""

log = structlog.get_logger()


class PersistenceStatistics(msgspec.Struct, frozen=True):
    """Counters since the start of the process."""

    syncs: int  # frames made durable
    written_bytes: int  # payload of entries in them
    sync_seconds: float  # spent on writing and syncing, in all
    sync_counts: tuple[int, ...]  # by ``SYNC_BUCKETS_S``; the last: above all of them
    waiting_batches: int  # now, those being written included
    log: WalStatistics


class Persistence:
    """The log and the batches that wait for it."""

    def __init__(
        self,
        wal: Wal,
        disk: Worker,
        room: DiskRoom,
        post: Callable[[Event], None],
        clock_s: Callable[[], float] = time.monotonic,
    ) -> None:
        self._wal = wal
        self._disk = disk
        self._disk_room = room
        self._post = post
        self._clock_s = clock_s
        self._waiting: list[Persist] = []
        self._begun: Sequence[Persist] = ()  # of those: in the frame that is being written
        self._is_idle = False  # while ``run`` awaits a result, and nothing is being written
        self._begins_file = False  # after what is being written now
        self._is_writing = False  # perhaps in a thread that was given up, because the disk hangs
        self._syncs = self._written_bytes = 0
        self._seconds = 0.0
        self._counts = [0] * (len(SYNC_BUCKETS_S) + 1)

    def take(self, batch: Persist) -> None:
        """Make a batch durable, after all before it, and then tell the core."""
        self._waiting.append(batch)
        if self._is_idle:
            self._go_on()

    def begin_file(self) -> None:
        """As ``Wal.begin_file``, soon. Without room for another file nothing happens."""
        self._begins_file = True
        if self._is_idle:
            self._is_idle = False
            self._begin(())

    async def run(self) -> None:
        """Write the batches that arrive, for ever. Raises ``StorageError``."""
        self._go_on()
        try:
            while True:
                try:
                    taken_s, written_bytes = await self._disk.result()
                except DiskFull as error:
                    if len(self._begun) == 1:
                        await self._disk_room.wait_for("log", error)
                    self._begin(self._begun[:1])
                else:
                    done = self._begun
                    del self._waiting[: len(done)]
                    if done:
                        self._disk_room.found("log")
                    self._go_on()
                    if done:
                        self._post(Persisted(done[-1].sequence))
                        self._count(taken_s, written_bytes)
        finally:
            self._is_idle = False

    def _go_on(self) -> None:
        """Begin to write the batches that wait, if there are any. Called when the disk has finished the last ones."""
        self._is_idle = not self._waiting
        if self._is_idle:
            self._disk_room.log_writes_since_s = math.inf
        else:
            self._begin(self._next_batches())

    def _begin(self, batches: Sequence[Persist]) -> None:
        """Have these made durable as one frame."""
        self._begun = batches
        self._disk_room.log_writes_since_s = current_time()
        self._disk.begin(self._write, *merged(batches))

    def _next_batches(self) -> Sequence[Persist]:
        """The oldest batches, as many as fit into one frame."""
        if len(self._waiting) == 1:
            return self._waiting[:]
        count = within_bytes((_payload_bytes(batch.entries) for batch in self._waiting), MAX_GROUP_BYTES)
        count = next((n for n in range(1, count) if self._waiting[n].base is not None), count)
        return self._waiting[:count]

    def _write(self, hard_state: HardState | None, entries: Sequence[Entry], base: Base | None) -> tuple[float, int]:
        """Write one frame, and make it durable. Returns the seconds that this took, and the payload in bytes."""
        started = self._clock_s()
        self._is_writing = True
        try:
            self._wal.append(hard_state, entries, base)
            self._wal.sync()
            if self._begins_file:
                self._begins_file = False
                with suppress(DiskFull):
                    self._wal.begin_file()
        finally:
            self._is_writing = False
        return self._clock_s() - started, _payload_bytes(entries)

    def _count(self, taken_s: float, written_bytes: int) -> None:
        self._syncs += 1
        self._written_bytes += written_bytes
        self._seconds += taken_s
        self._counts[bisect_left(SYNC_BUCKETS_S, taken_s)] += 1

    def close(self) -> None:
        """Close the log, unless a write still hangs. Everything written is synced."""
        if self._is_writing:
            log.error("the disk hangs: the log is left as it is, as in a power cut")
        else:
            self._wal.close()

    def statistics(self) -> PersistenceStatistics:
        return PersistenceStatistics(
            syncs=self._syncs,
            written_bytes=self._written_bytes,
            sync_seconds=self._seconds,
            sync_counts=tuple(self._counts),
            waiting_batches=len(self._waiting),
            log=self._wal.statistics(),
        )


def merged(batches: Sequence[Persist]) -> tuple[HardState | None, Sequence[Entry], Base | None]:
    """The contents of one frame that replaces these batches; only the first may have a base."""
    if not batches:
        return None, (), None
    if len(batches) == 1:
        return batches[0].hard_state, batches[0].entries, batches[0].base
    hard_state = None
    entries: list[Entry] = []
    for batch in batches:
        hard_state = batch.hard_state or hard_state
        if batch.entries:
            while entries and entries[-1].index >= batch.entries[0].index:
                entries.pop()  # replaced before it ever reached the disk
            entries.extend(batch.entries)
    return hard_state, entries, batches[0].base


def _payload_bytes(entries: Sequence[Entry]) -> int:
    return sum([len(entry.payload) for entry in entries])
