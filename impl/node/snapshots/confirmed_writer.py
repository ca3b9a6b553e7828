"""Writes a snapshot from the export of a comparison, and keeps it only if a majority confirms its digest.

So a damaged state replaces neither this node's log nor a peer's state, and sending a snapshot needs no further
confirmation.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial

import trio

from telegraft.impl.node.comparison.rounds import Participation, ReadState
from telegraft.impl.node.snapshots.attempts import Attempts
from telegraft.impl.node.snapshots.retention import RetainedSnapshots
from telegraft.impl.node.snapshots.schedule import SnapshotSchedule
from telegraft.impl.node.snapshots.transfer_progress import TransferProgress
from telegraft.impl.node.threads.disk_io import RunBlocking
from telegraft.impl.raft.messages import Base
from telegraft.impl.storage.errors import DiskFull
from telegraft.impl.storage.snapshots import Snapshot, SnapshotStore, SnapshotWriter


class _Draft:
    """A snapshot that awaits its confirmation. A full disk does not end the export, whose digest the peers need."""

    def __init__(self, store: SnapshotStore, base: Base) -> None:
        self._create = partial(store.create, base)
        self._writer: SnapshotWriter | None = None
        self._error: Exception | None = None

    def write(self, block: bytes) -> None:
        """Append a block to the draft. If the disk is full or the draft is gone, keep the error for ``finish``."""
        if self._error is not None:
            return
        try:
            self._writer = self._writer or self._create()
            self._writer.write(block)
        except (DiskFull, FileNotFoundError) as error:
            self._error = error
            self.abort()

    def finish(self) -> Snapshot:
        if self._error is not None:
            raise self._error
        self._writer = self._writer or self._create()
        return self._writer.finish()

    def abort(self) -> None:
        if self._writer is not None:
            self._writer.abort()


@dataclass(eq=False, repr=False, kw_only=True)
class ConfirmedWriter:
    """Decides in each comparison whether its export becomes a snapshot."""

    schedule: SnapshotSchedule
    transfers: TransferProgress
    snapshots: RetainedSnapshots
    attempts: Attempts
    run_blocking: RunBlocking

    def __post_init__(self) -> None:
        self._requests = 0

    @contextmanager
    def requested(self) -> Iterator[None]:
        """Have the comparisons in this block write a snapshot even if none is due."""
        self._requests += 1
        try:
            yield
        finally:
            self._requests -= 1

    def _wants_snapshot(self) -> bool:
        if self.attempts.lock.locked():
            return False
        if self._requests or self.schedule.is_lost:
            return True
        return not self.transfers.receivers() and self.schedule.is_due_in_comparison()

    async def export(self, part: Participation, read: ReadState) -> None:
        """Export the state for a comparison round, and also write it as a snapshot if one is wanted.

        The snapshot is kept only if the round confirms the state.
        """
        base = self.attempts.base_at(part.round.index) if self._wants_snapshot() else None
        if base is None or self.snapshots.has_confirmed(base.index):
            await read(None)
            return

        async with self.attempts.lock:
            started_s = trio.current_time()
            draft = _Draft(self.snapshots.store, base)
            snapshot = None
            try:
                await read(draft.write)
                if part.result == "confirmed":
                    snapshot = await self.run_blocking(draft.finish)
                elif not part.was_read:
                    self.attempts.note_failure("the state machine abandoned the export")
            except (DiskFull, FileNotFoundError) as error:  # a draft can be removed meanwhile
                self.attempts.note_failure(str(error))
            finally:
                if snapshot is None:
                    with trio.CancelScope(shield=True):
                        await self.run_blocking(draft.abort)
            if snapshot is not None:
                await self.attempts.keep(snapshot, started_s, is_confirmed=True)
