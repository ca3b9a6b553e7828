"""Keeps a node's newest snapshot, reads it for backups and peers, and removes the older ones.

Older snapshots are removed once the log starts at the newest and nobody reads them. One that was taken while a newer
one was received is removed with the next.
"""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass

import structlog
import trio

from telegraft.impl.node import reasons
from telegraft.impl.node.alarms import DIVERGED, SNAPSHOT_LOST, SNAPSHOT_UNVERIFIED, Alarms
from telegraft.impl.node.disk.fatal_errors import FatalErrors
from telegraft.impl.node.service import NotDone
from telegraft.impl.node.snapshots.compaction import Compactor
from telegraft.impl.node.snapshots.schedule import SnapshotSchedule
from telegraft.impl.node.snapshots.transfer_progress import TransferProgress
from telegraft.impl.node.threads.disk_io import RunBlocking, run_once_space_allows
from telegraft.impl.raft.messages import Base
from telegraft.impl.runtime import log_events
from telegraft.impl.storage.errors import SnapshotMissing
from telegraft.impl.storage.snapshots import Snapshot, SnapshotStore

log = structlog.get_logger()


@dataclass(eq=False, repr=False, kw_only=True)
class RetainedSnapshots:
    """The complete snapshots of one node."""

    store: SnapshotStore
    newest: Snapshot | None
    schedule: SnapshotSchedule
    compactor: Compactor
    transfers: TransferProgress
    alarms: Alarms
    fatal_errors: FatalErrors
    run_blocking: RunBlocking

    def __post_init__(self) -> None:
        self._confirmed: Base | None = None  # of the last snapshot that this process knows a majority to agree with
        self.losses = 0  # times the newest was found damaged or missing
        self.dispute = ""  # what the last replay from the newest has found, if it was disputed

        self.unconfirmed = self.store.sibling("unconfirmed")
        """Holds a backup that no majority has confirmed, only while it is read."""
        self.unconfirmed_lock = trio.Lock()  # held while a backup uses that store
        self._may_have_leftovers = True  # in that store, from before a crash

        self.readers: Counter[int] = Counter()  # by snapshot index
        self._reading = trio.Lock()  # held by one reader at a time, which leaves threads for other work

    def check_invariants(self) -> None:
        assert self.newest is None or not self.schedule.is_lost, "a lost snapshot is not offered"
        assert self.schedule.is_lost or SNAPSHOT_LOST not in self.alarms, "the alarm ends with the loss"
        assert all(count > 0 for count in self.readers.values()), "only a snapshot with readers is held"

    @property
    def newest_index(self) -> int:
        return self.newest.base.index if self.newest is not None else 0

    def is_confirmed(self, snapshot: Snapshot) -> bool:
        return snapshot.base == self._confirmed and self.store.owns(snapshot)

    def has_confirmed(self, index: int) -> bool:
        return self.newest is not None and self.newest.base == self._confirmed and self.newest_index >= index

    def may_send(self, base: Base) -> bool:
        """Return whether the snapshot at ``base`` may be sent to a peer.

        If this node's state has diverged, its snapshot may be the cause, so it is sent only if a majority confirmed it.
        """
        return base == self._confirmed or DIVERGED not in self.alarms

    # --- replacing ---------------------------------------------------------------------------------------------------

    def adopt(self, snapshot: Snapshot, *, is_confirmed: bool, may_postpone: bool = False) -> None:
        """Make a stored snapshot of an applied entry the newest, and compact the log. With ``may_postpone``, the
        compaction waits for running transfers."""
        assert self.store.owns(snapshot), "an unconfirmed backup never replaces the log"
        base = snapshot.base
        self._confirmed = base if is_confirmed else None
        self._set_newest(snapshot)
        if may_postpone and self.transfers.partly_sent():
            self.compactor.is_postponed = True
            self.schedule.wake()
        else:
            self.compactor.compact(base)

    async def keep_only_newest(self) -> None:
        """Make the snapshot that was just received and restored the newest one, and remove older ones."""
        newest = await self.run_blocking(self.store.newest)
        if newest is not None:
            # The core knows a snapshot that it has received, and may not have released its entries yet.
            self.compactor.is_postponed &= newest == self.newest
            self._set_newest(newest)
            await self.remove_older()

    def _set_newest(self, snapshot: Snapshot) -> None:
        """Make a complete snapshot the newest, unless a newer one was received while it was taken."""
        if snapshot.base.index < self.newest_index:
            return
        self.newest = snapshot
        self.dispute = ""
        self.schedule.replaced(snapshot)
        self.transfers.reverify_all()
        self.alarms.clear(SNAPSHOT_LOST)
        self.alarms.clear(SNAPSHOT_UNVERIFIED)

    async def compact_if_postponed(self) -> None:
        if self.compactor.is_postponed and self.newest is not None:
            self.compactor.compact(self.newest.base)
            await self.remove_older()

    async def remove_older(self) -> None:
        """Remove the snapshots that are older than both the newest snapshot and every snapshot that is being read."""
        if self.newest is not None:
            oldest = min([self.newest.base.index, *self.readers])
            kept = self.compactor.kept_for_transfers()
            await run_once_space_allows(self.run_blocking, self.store.retain, oldest, kept)
        if self._may_have_leftovers and not self.unconfirmed_lock.locked():
            async with self.unconfirmed_lock:
                await run_once_space_allows(self.run_blocking, self.unconfirmed.clear)
                self._may_have_leftovers = False

    # --- reading -----------------------------------------------------------------------------------------------------

    @contextmanager
    def held(self, snapshot: Snapshot) -> Iterator[None]:
        """Protect a snapshot from removal while it is read."""
        index = snapshot.base.index
        self.readers[index] += 1
        try:
            yield
        finally:
            self.readers[index] -= 1
            if not self.readers[index]:
                del self.readers[index]

    async def read(self, snapshot: Snapshot, offset: int, limit_bytes: int, *, reverify: bool = False) -> bytes:
        """Return a chunk of a snapshot file. Raises ``NotDone`` if the snapshot is gone."""
        store = self.store if self.store.owns(snapshot) else self.unconfirmed
        try:
            async with self._reading:
                with self.fatal_errors.stopping_node():
                    data, _ = await run_once_space_allows(
                        self.run_blocking, store.read, snapshot.base, offset, limit_bytes, reverify
                    )
        except SnapshotMissing as error:
            self.missing(snapshot.base, error)
            raise NotDone(reasons.SNAPSHOT_GONE, str(error)) from error
        return data

    async def is_intact(self, snapshot: Snapshot) -> bool:
        """Return whether a snapshot's file exists and has valid checksums."""
        with self.held(snapshot), suppress(NotDone):
            await self.read(snapshot, 0, 1, reverify=True)
            return True
        return False

    def missing(self, base: Base, error: SnapshotMissing) -> None:
        """Handle an unreadable snapshot: if it is the newest, schedule a replacement."""
        if self.newest is not None and self.newest.base == base:
            self.newest = None
            self.replace_lost(base.index, str(error))
        elif self.compactor.is_postponed:
            self.schedule.wake()  # the transfer has ended

    def replace_lost(self, index: int, problem: str) -> None:
        assert self.newest is None, "a lost snapshot is not offered"
        self.losses += 1
        self.schedule.lost()
        log.error(log_events.SNAPSHOT_LOST, index=index, error=problem)
