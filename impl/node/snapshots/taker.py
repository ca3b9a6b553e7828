"""Takes a snapshot when one is due, or when a member, a backup or erasure needs one.

A node with peers asks for a comparison, in which ``confirmed_writer`` writes the snapshot. Any other node uses
``lone_writer``. A snapshot that is merely due waits for the end of a transfer, and pauses after a long capture.
"""

from dataclasses import dataclass
from typing import Any

import msgspec
import trio

from telegraft.impl.node.alarms import SNAPSHOT_LOST, SNAPSHOT_UNVERIFIED, Alarms
from telegraft.impl.node.comparison.rounds import ASK_S, Comparisons
from telegraft.impl.node.comparison.suspicion import Suspicion
from telegraft.impl.node.replication.applier import Applier
from telegraft.impl.node.replication.captures import Captures
from telegraft.impl.node.replication.driver import Driver
from telegraft.impl.node.snapshots.attempts import Attempts
from telegraft.impl.node.snapshots.compaction import Compactor
from telegraft.impl.node.snapshots.confirmed_writer import ConfirmedWriter
from telegraft.impl.node.snapshots.lone_writer import LoneWriter
from telegraft.impl.node.snapshots.retention import RetainedSnapshots
from telegraft.impl.node.snapshots.schedule import SnapshotSchedule
from telegraft.impl.node.snapshots.transfer_progress import TransferProgress
from telegraft.impl.raft.quorum import has_quorum
from telegraft.impl.runtime.limits import Limits
from telegraft.impl.storage.snapshots import Snapshot

DISPUTED_REPLAY_PAUSE_S = 300.0
"""The pause after a disputed replay. Another one costs as much, and is unlikely to end differently."""


class SnapshotStatistics(msgspec.Struct):
    """Counters of taken, failed and lost snapshots since process start, and figures about the newest one."""

    newest_index: int = 0  # 0: there is none
    newest_bytes: int = 0
    taken: int = 0
    failed: int = 0  # abandoned attempts
    lost: int = 0  # times the newest was found damaged or missing
    last_seconds: float = 0.0  # duration of the last snapshot
    entries_since: int = 0  # applied since the newest
    held: int = 0  # snapshots that are being read (gauge)


@dataclass(eq=False, repr=False, kw_only=True)
class Snapshotter:
    """Begins and repeats the attempts to take a snapshot."""

    driver: Driver
    applier: Applier[Any]
    captures: Captures
    schedule: SnapshotSchedule
    transfers: TransferProgress
    compactor: Compactor
    snapshots: RetainedSnapshots
    attempts: Attempts
    with_peers: ConfirmedWriter
    alone: LoneWriter
    comparisons: Comparisons
    suspicion: Suspicion
    alarms: Alarms
    limits: Limits

    # --- when due ----------------------------------------------------------------------------------------------------

    async def take_when_due(self) -> None:
        """Background task: take snapshots as the configured limits require. Raises ``StorageError``."""
        base_index = self.driver.core.log.base.index
        if self.snapshots.newest is None and base_index > 0 and self.attempts.has_state:
            self.snapshots.replace_lost(
                base_index, "the node started without a snapshot that covers the start of its log"
            )

        while True:
            await self.schedule.wait()
            await self._wait_for_turn()
            await self.snapshots.compact_if_postponed()

            if self.schedule.is_due():  # another task may have taken one meanwhile
                await self._take_due()
            elif self.schedule.is_audit_due():
                await self._audit()
            if self.schedule.is_due():  # the attempt failed, or the log has grown again
                self.schedule.wake()

    async def _wait_for_turn(self) -> None:
        """Wait for the pause after the last capture, and until no snapshot is being sent to a peer. A snapshot that is
        found damaged or missing ends the wait."""
        pause_end_s = self.captures.pause_end_s  # later captures must not put the snapshot off for ever
        while not self.schedule.is_lost:
            until_s = max(pause_end_s, self.transfers.sends_until_s())
            if trio.current_time() >= until_s:
                return
            with trio.move_on_at(until_s):
                await self.schedule.wait()

    async def _audit(self) -> None:
        """Unless other voters confirm the state, check it against a replay. In any doubt, a snapshot decides."""
        self.schedule.audited()
        core = self.driver.core
        if self.comparisons.needs_peers and not has_quorum(core.configuration, [core.node_id]):
            return

        matches = await self.alone.matches_replay()
        if matches is False:
            self.schedule.audit_failed()
        elif matches is None and not self.comparisons.needs_peers:
            await self.alone.take(self.snapshots.store)  # only once, because a replay may be what fills the disk

    async def _take_due(self) -> None:
        """Make one attempt at the snapshot that is due, and pause if it fails."""
        taken_before = self.attempts.taken
        failed_before = self.attempts.failed
        pause_s = self.limits.snapshot_pause_s
        if not self.comparisons.needs_peers:
            await self.alone.take(self.snapshots.store)
        else:
            part = await self.comparisons.compare(
                is_full=False, unless=lambda: self.suspicion.is_in_doubt or not self.schedule.is_due()
            )
            if part is not None and part.result == "alone":
                await self.alone.take(self.snapshots.store)
            if self.schedule.is_lost and self._is_needed_for_quorum():
                self.alarms.activate(
                    SNAPSHOT_LOST,
                    "its snapshot is damaged or missing, and too few voters are up to date to confirm another",
                )
            if self.attempts.failed == failed_before:  # the peers may just not have been ready
                pause_s = ASK_S
            if part is not None:
                pause_s = max(pause_s, self.comparisons.min_pause_s)

        if SNAPSHOT_UNVERIFIED in self.alarms:
            pause_s = max(pause_s, DISPUTED_REPLAY_PAUSE_S)
        if self.attempts.taken == taken_before and self.schedule.is_due():
            await trio.sleep(pause_s)

    def _is_needed_for_quorum(self) -> bool:
        """Return whether this leader has a quorum only if it counts members that are waiting for a snapshot.

        Those members cannot take part in a comparison, so no new snapshot can be confirmed.
        """
        core = self.driver.core
        timeout_ticks = core.settings.election_ticks
        responsive = {
            peer: progress
            for peer, progress in core.progress.items()
            if progress.silent_ticks is not None and progress.silent_ticks < timeout_ticks
        }
        up_to_date = [peer for peer, progress in responsive.items() if progress.match >= core.log.base.index]
        has_quorum_with_all = has_quorum(core.configuration, [core.node_id, *responsive])
        return has_quorum_with_all and not has_quorum(core.configuration, [core.node_id, *up_to_date])

    # --- on request --------------------------------------------------------------------------------------------------

    async def take(self, attempts: int = 1) -> Snapshot | None:
        """Take a snapshot and compact the log. Return the newest snapshot, or None on failure. If the state machine
        abandons the snapshot, start again, up to ``attempts`` times in all."""
        if self.comparisons.needs_peers:
            return await self._take_with_peers(self.applier.applied_index, attempts)
        return await self.alone.take(self.snapshots.store, attempts)

    async def cover(self, index: int) -> Snapshot | None:
        """Return a snapshot that includes ``index``, taking one if needed, or None if that is not possible now."""
        if self.transfers.receivers():
            return None  # a new snapshot would interrupt the transfer that is in progress
        if self.snapshots.newest is None or self.snapshots.newest.base.index < index:
            await self.take()
        if self.compactor.is_postponed:
            return None
        reached = self.applier.applied_index  # after a restart, the newest may be ahead of the state
        return self.snapshots.newest if index <= self.snapshots.newest_index <= reached else None

    async def renew(self) -> bool:
        """Take a new snapshot if a long log follows the newest one, and return whether one was taken.

        Called before a snapshot is sent, to save the receiving member from replaying that log.
        """
        before = self.snapshots.newest
        if before is None or self.driver.core.durability.disk_full:
            return False
        if not self.schedule.is_due_before_transfer():
            return False

        after = await self.take()
        return after is not None and after != before

    async def confirmed(self, index: int) -> Snapshot | None:
        """Return a confirmed snapshot that includes ``index``, taking one if needed, or None if that fails."""
        await self._take_with_peers(index, attempts=1)
        return self.snapshots.newest if self.snapshots.has_confirmed(index) else None

    async def _take_with_peers(self, index: int, attempts: int) -> Snapshot | None:
        """Take a snapshot that includes log entry ``index``, while comparing the state with the peers' states.

        Return the snapshot, or None if up to ``attempts`` comparison rounds did not produce one.
        """
        taken_before = self.attempts.taken

        def is_done() -> bool:
            has_new_snapshot = self.attempts.taken > taken_before and self.snapshots.newest_index >= index
            return has_new_snapshot or self.snapshots.has_confirmed(index)

        with self.with_peers.requested():
            for _ in range(attempts):
                failed_before = self.attempts.failed
                part = await self.comparisons.compare(is_full=False, unless=is_done)
                if part is None:
                    break
                if part.result == "alone":
                    return await self.alone.take(self.snapshots.store, attempts)
                # Another attempt helps only if this node missed the round or abandoned its export.
                has_failed = part.result != "confirmed" or self.attempts.failed > failed_before
                if part.was_read and has_failed:
                    break
        return self.snapshots.newest if is_done() else None

    # --- status ------------------------------------------------------------------------------------------------------

    @property
    def progress_bytes(self) -> int:
        """A count that grows while a snapshot is written, received, verified or imported."""
        stored_bytes = self.snapshots.store.progress_bytes + self.snapshots.unconfirmed.progress_bytes
        return stored_bytes + self.comparisons.progress_bytes + self.alone.verifier.progress

    def statistics(self) -> SnapshotStatistics:
        newest = self.snapshots.newest
        return SnapshotStatistics(
            newest_index=self.snapshots.newest_index,
            newest_bytes=newest.size_bytes if newest is not None else 0,
            taken=self.attempts.taken,
            failed=self.attempts.failed,
            lost=self.snapshots.losses,
            last_seconds=self.attempts.last_seconds,
            entries_since=self.schedule.entries_since,
            held=len(self.snapshots.readers),
        )
