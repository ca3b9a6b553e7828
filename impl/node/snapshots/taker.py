"""Takes snapshots, compacts the log, and serves snapshots for backups.

The state is captured between two batches, in about a millisecond, and another thread writes it while entries continue
to be applied. Each snapshot holds the whole state, so a large one is taken only once the log has grown in proportion to
it, which keeps the cost per message constant, or when a member, a backup or erasure needs one. Once it is durable the
log is compacted, except for the last ``keep_entries`` and the entries that a slightly lagging member needs; otherwise
that member could need one snapshot after another.

A snapshot is written during a comparison (``impl.node.comparison.rounds``), and stays a draft until a majority has
confirmed its bytes. So a damaged state replaces neither this node's log nor a peer's state, and sending a snapshot
needs no further confirmation. A node without peers to compare with verifies the snapshot with its own data
(``impl.node.snapshots.verifier``). It rebuilds a state that differs, or raises an alarm if the replay may be
at fault. The backup of a member without a majority is verified in the same way, but kept apart, and only while it is
read.

A state with much ``Bulk`` goes long without a snapshot. So that a node without peers finds damage no later for that,
it *audits* its abridged state against a replay when a snapshot of that alone would be due, and then whenever the log
has doubled. If they differ, it takes the snapshot.

A snapshot that is due waits for the end of a transfer. One that cannot wait, as for a backup, is taken, but the core
learns of it only then: the receiver still needs the older snapshot and the log after it. Stalled transfers do not
count, so a member's full disk cannot make the leader's log grow. If the newest snapshot is found damaged or missing,
another is taken immediately, since lagging members depend on it.

Older snapshots are removed once the log starts at the newest. One that was taken while a newer one was received is
removed with the next. A snapshot that does not fit on the disk is dropped and retried later.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, closing, contextmanager, suppress
from functools import partial
from typing import Any

import msgspec
import structlog
import trio

from impl.node import reasons
from impl.node.alarms import DISPUTED, DIVERGED, REBUILDING, SNAPSHOT_LOST, SNAPSHOT_UNVERIFIED
from impl.node.comparison.rounds import ASK_S, Comparisons, Participation
from impl.node.disk.log_reader import LogReader
from impl.node.replication.applier import Applier
from impl.node.replication.driver import Driver
from impl.node.service import BackupReader, BackupView, NotDone
from impl.node.snapshots.transfer import SnapshotTransfers
from impl.node.snapshots.verifier import SnapshotVerifier, Written
from impl.node.state_machine import CannotReplay, NotVerified, ReplayDisputed, SnapshotAbandoned, SnapshotSource
from impl.node.threads.disk_io import RunBlocking, run_once_space_allows
from impl.raft.events import Compact
from impl.raft.log import ENTRY_OVERHEAD_BYTES
from impl.raft.messages import Base, Entry
from impl.raft.quorum import has_quorum
from impl.runtime import log_events
from impl.runtime.config import NodeConfig
from impl.runtime.limits import DEFAULT_LIMITS, Limits
from impl.runtime.stall import run_until_stalled
from impl.storage.errors import DiskFull, SnapshotDamaged, SnapshotMissing, StorageFailed
from impl.storage.snapshots import Snapshot, SnapshotStore, SnapshotWriter

LOG_TO_SNAPSHOT_RATIO = 2
"""The log grows to this multiple of a large snapshot before the next is taken. The state then grows geometrically
between snapshots, so all of them together cost a small multiple of the last."""

RENEWAL_RATIO = 0.25
"""From this multiple on, replaying the log takes a member longer than waiting for a new snapshot."""

SHARED_EXPORT_BYTES = 1024 * 1024
"""A snapshot of this size is taken in a peer's comparison once it is half due. The members then stay in step, and none
exports its state only for the others' snapshots."""

BACKUP_ATTEMPTS = 8
"""How many abandoned snapshots fail a backup. The chat's state machine tolerates twice as many concurrent writes after
each, so only a nearly full disk exhausts them."""

DISPUTED_REPLAY_PAUSE_S = 300.0
"""The pause after a disputed replay. Another one costs as much, and is unlikely to end differently."""


log = structlog.get_logger()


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


class Snapshotter:
    """Takes, retains and reads the snapshots of one node."""

    def __init__(
        self,
        store: SnapshotStore,
        config: NodeConfig,
        driver: Driver,
        applier: Applier[Any],
        log_reader: LogReader,
        run_blocking: RunBlocking,
        transfers: SnapshotTransfers,
        comparisons: Comparisons,
        verifier: SnapshotVerifier,
        newest: Snapshot | None,
        limits: Limits = DEFAULT_LIMITS,
    ) -> None:
        self._store = store
        self._config = config
        self._driver = driver
        self._applier = applier
        self._log_reader = log_reader
        self._run_blocking = run_blocking
        self._transfers = transfers
        self._comparisons = comparisons
        self._verifier = verifier
        self.newest = newest
        """The newest snapshot that is complete on this node."""
        self._limits = limits

        self._counted_index = self._applier.applied_index  # the applier's index is ahead while a batch is on the worker
        self._entries_since = self._counted_index - self._newest_index
        self._bytes_since = self._log_reader.bytes_between(self._newest_index + 1, self._counted_index)
        self._schedule_audit(0, 0)
        self._due = trio.Event()
        self._taking = trio.Lock()
        self._requests = 0  # tasks that wait for the next comparison to write a snapshot

        self._confirmed: Base | None = None  # of the last snapshot that this process knows a majority to agree with
        self._unconfirmed = self._store.sibling("unconfirmed")
        self._unconfirmed_lock = trio.Lock()  # held while a backup uses that store
        self._may_have_leftovers = True  # in that store, from before a crash
        self._is_lost = False  # the newest snapshot is lost, and not replaced yet
        self._is_compaction_postponed = False  # until transfers end

        self._readers: Counter[int] = Counter()  # active backup readers, by snapshot index
        self._reading = trio.Lock()  # held by one backup at a time, which leaves threads for other work
        self._counters = SnapshotStatistics()
        self._dispute = ""  # what the last replay has found, if it was disputed
        self._backup_failure: Exception | None = None
        self._has_backup_failed = trio.Event()

    @property
    def _has_state(self) -> bool:
        """Whether the log continues the state. If not, the node is waiting for a peer's snapshot."""
        return self._counted_index >= self._driver.core.log.base.index

    @property
    def _newest_index(self) -> int:
        return self.newest.base.index if self.newest is not None else 0

    @property
    def _newest_bytes(self) -> int:
        return self.newest.size_bytes if self.newest is not None else 0

    @property
    def progress_bytes(self) -> int:
        """A count that grows while a snapshot is written, received, verified or imported."""
        stored_bytes = self._store.progress_bytes + self._unconfirmed.progress_bytes
        return stored_bytes + self._comparisons.progress_bytes + self._verifier.progress

    @property
    def _needs_confirmation(self) -> bool:
        return self._comparisons.is_possible and bool(self._driver.core.peers)

    @property
    def _is_suspect(self) -> bool:
        return DIVERGED in self._comparisons.alarms or DISPUTED in self._comparisons.alarms

    def may_send(self, base: Base) -> bool:
        """Return whether the snapshot at ``base`` may be sent to a peer.

        If this node's state has diverged, its snapshot may be the cause, so it is sent only if a majority confirmed it.
        """
        return base == self._confirmed or DIVERGED not in self._comparisons.alarms

    def check_invariants(self) -> None:
        assert self.newest is None or not self._is_lost, "a lost snapshot is not offered"
        assert self._is_lost or SNAPSHOT_LOST not in self._comparisons.alarms, "the alarm ends with the loss"
        assert self._requests >= 0, "a request for a snapshot ends once"
        assert all(count > 0 for count in self._readers.values()), "only a snapshot with readers is held"
        assert self._has_backup_failed.is_set() == (self._backup_failure is not None), "a failure stops the node"

    # --- taking ------------------------------------------------------------------------------------------------------

    def applied(self, entries: Sequence[Entry]) -> None:
        """Add newly applied entries to the totals since the last snapshot, and trigger a snapshot if one is due."""
        self._counted_index = entries[-1].index
        self._entries_since += len(entries)
        self._bytes_since += sum([len(entry.payload) for entry in entries])
        if self._is_due() or self._is_audit_due():
            self._due.set()

    def _schedule_audit(self, audited_entries: int, audited_bytes: int) -> None:
        """Set when to audit next. Each audit replays the whole log, so doubling keeps the cost per entry constant."""
        self._audit_entries = audited_entries + max(audited_entries, self._config.snapshot_entries)
        self._audit_bytes = audited_bytes + max(audited_bytes, self._config.snapshot_bytes)

    def _is_audit_due(self) -> bool:
        has_grown = self._entries_since >= self._audit_entries or self._bytes_since >= self._audit_bytes
        return has_grown and self._verifier.application.has_bulk

    def _is_due(self, share: float = 1.0) -> bool:
        """Return whether a snapshot is due. A ``share`` below 1 lowers all thresholds to that fraction."""
        config = self._config
        if self._entries_since < share * config.snapshot_entries and self._bytes_since < share * config.snapshot_bytes:
            return self._is_lost  # a lost snapshot is replaced however short the log is
        if self._newest_bytes <= config.snapshot_bytes:
            return True
        # A large snapshot waits until the log has grown in proportion to it.
        return self._log_bytes >= share * self._newest_bytes * LOG_TO_SNAPSHOT_RATIO

    @property
    def _log_bytes(self) -> int:
        """The size of the log since the newest snapshot, plus an overhead per entry for the cost of replaying it."""
        return self._bytes_since + self._entries_since * ENTRY_OVERHEAD_BYTES

    async def renew(self) -> bool:
        """Take a new snapshot if a long log follows the newest one, and return whether one was taken.

        Called before a snapshot is sent, to save the receiving member from replaying that log.
        """
        before = self.newest
        if before is None or self._driver.core.durability.disk_full:
            return False
        is_long = self._log_bytes >= max(before.size_bytes * RENEWAL_RATIO, self._limits.max_log_memory_bytes)
        if not is_long:
            return False

        after = await self.take()
        return after is not None and after != before

    async def take_when_due(self) -> None:
        """Background task: take snapshots as the configured limits require. Raises ``StorageError``."""
        base_index = self._driver.core.log.base.index
        if self.newest is None and base_index > 0 and self._has_state:
            self._replace_lost(base_index, "the node started without a snapshot that covers the start of its log")

        while True:
            await self._due.wait()
            self._due = trio.Event()
            await self._wait_for_transfers()
            await self._compact_if_postponed()

            if self._is_due():  # another task may have taken one meanwhile
                await self._take_due()
            elif self._is_audit_due():
                await self._audit()
            if self._is_due():  # the attempt failed, or the log has grown again
                self._due.set()

    async def _compact_if_postponed(self) -> None:
        if self._is_compaction_postponed and self.newest is not None:
            self._compact(self.newest.base)
            await self.remove_older()

    async def _audit(self) -> None:
        """Unless peers confirm the state, check it against a replay. In any doubt, a snapshot decides and repairs."""
        self._schedule_audit(self._entries_since, self._bytes_since)
        if not self._needs_confirmation and not await self._matches_replay():
            await self._take_alone(self._store)

    async def _matches_replay(self) -> bool:
        """Return whether the abridged state is shown to match the newest snapshot and the log."""
        bulk = self._verifier.application.bulk
        assert bulk is not None
        async with self._taking:
            state = await self._applier.between_batches(
                lambda machine: bulk.open_abridged(machine, 0), lambda unread: unread.close()
            )
            with closing(state), suppress(NotVerified, SnapshotAbandoned):
                if state.applied_index < self._newest_index:
                    return True  # a restarted node has yet to reach its snapshot
                return await self._verifier.matches_replay(state, self.newest)
        return False

    async def _take_due(self) -> None:
        """Make one attempt at the snapshot that is due, and pause if it fails."""
        taken_before = self._counters.taken
        failed_before = self._counters.failed
        pause_s = self._limits.snapshot_pause_s
        if not self._needs_confirmation:
            await self._take_alone(self._store)
        else:
            part = await self._comparisons.compare(is_full=False, unless=lambda: self._is_suspect or not self._is_due())
            if part is not None and part.result == "alone":
                await self._take_alone(self._store)
            if self._is_lost and self._is_needed_for_quorum():
                self._comparisons.alarms.activate(
                    SNAPSHOT_LOST,
                    "its snapshot is damaged or missing, and too few voters are up to date to confirm another: start "
                    "the missing voters, or see 'When a majority is lost' in `telegraft manual operations/recovery`",
                )
            if self._counters.failed == failed_before:  # the peers may just not have been ready
                pause_s = ASK_S
            if part is not None:
                pause_s = max(pause_s, self._comparisons.min_pause_s)

        if SNAPSHOT_UNVERIFIED in self._comparisons.alarms:
            pause_s = max(pause_s, DISPUTED_REPLAY_PAUSE_S)
        if self._counters.taken == taken_before and self._is_due():
            await trio.sleep(pause_s)

    def _is_needed_for_quorum(self) -> bool:
        """Return whether this leader has a quorum only if it counts members that are waiting for a snapshot.

        Those members cannot take part in a comparison, so no new snapshot can be confirmed.
        """
        core = self._driver.core
        timeout_ticks = self._config.election_ticks
        responsive = {
            peer: progress
            for peer, progress in core.progress.items()
            if progress.silent_ticks is not None and progress.silent_ticks < timeout_ticks
        }
        up_to_date = [peer for peer, progress in responsive.items() if progress.match >= core.log.base.index]
        has_quorum_with_all = has_quorum(core.configuration, [core.node_id, *responsive])
        return has_quorum_with_all and not has_quorum(core.configuration, [core.node_id, *up_to_date])

    async def _wait_for_transfers(self) -> None:
        """Wait until no snapshot is being sent to a peer, or the newest snapshot is found damaged or missing."""
        while not self._is_lost:
            until_s = self._transfers.sends_until_s()
            if trio.current_time() >= until_s:
                return
            with trio.move_on_at(until_s):
                await self._due.wait()
                self._due = trio.Event()

    async def take(self, attempts: int = 1) -> Snapshot | None:
        """Take a snapshot and compact the log. Return the newest snapshot, or None on failure. If the state machine
        abandons the snapshot, start again, up to ``attempts`` times in all."""
        if self._needs_confirmation:
            return await self._take_with_peers(self._applier.applied_index, attempts)
        return await self._take_alone(self._store, attempts)

    async def confirmed(self, index: int) -> Snapshot | None:
        """Return a confirmed snapshot that includes ``index``, taking one if needed, or None if that fails."""
        await self._take_with_peers(index, attempts=1)
        return self.newest if self._has_confirmed(index) else None

    def _has_confirmed(self, index: int) -> bool:
        return self.newest is not None and self.newest.base == self._confirmed and self._newest_index >= index

    async def _take_with_peers(self, index: int, attempts: int) -> Snapshot | None:
        """Take a snapshot that includes log entry ``index``, while comparing the state with the peers' states.

        Return the snapshot, or None if up to ``attempts`` comparison rounds did not produce one.
        """
        taken_before = self._counters.taken

        def is_done() -> bool:
            has_new_snapshot = self._counters.taken > taken_before and self._newest_index >= index
            return has_new_snapshot or self._has_confirmed(index)

        self._requests += 1
        try:
            for _ in range(attempts):
                failed_before = self._counters.failed
                part = await self._comparisons.compare(is_full=False, unless=is_done)
                if part is None:
                    break
                if part.result == "alone":
                    return await self._take_alone(self._store, attempts)
                # Another attempt helps only if this node missed the round or abandoned its export.
                has_failed = part.result != "confirmed" or self._counters.failed > failed_before
                if part.was_read and has_failed:
                    break
        finally:
            self._requests -= 1
        return self.newest if is_done() else None

    def _wants_snapshot(self) -> bool:
        """Return whether the export for a comparison should also be written as a snapshot."""
        if self._taking.locked() or not self._needs_confirmation:
            return False
        if self._requests or self._is_lost:
            return True
        if trio.current_time() < self._transfers.sends_until_s():
            return False
        is_large = max(self._newest_bytes, self._bytes_since) >= SHARED_EXPORT_BYTES
        share = 0.5 if is_large else 1.0
        return self._is_due(share)

    async def export(self, part: Participation, on_outvoted: Callable[[Participation], None]) -> None:
        """Export the state for a comparison round, and also write it as a snapshot if one is wanted.

        The snapshot is kept only if the round confirms the state. If a majority has the same digest but exported
        different bytes, ``on_outvoted`` is called to fetch the majority's snapshot instead.
        """
        base = self._base_at(part.round.index) if self._wants_snapshot() else None
        if base is None or self._has_confirmed(base.index):
            await self._comparisons.read(part)
            return

        async with self._taking:
            started_s = trio.current_time()
            draft = _Draft(self._store, base)
            snapshot = None
            try:
                await self._comparisons.read(part, draft.write)
                if part.tally.has_odd_hint(self._config.node_id) and part.tally.identical():
                    on_outvoted(part)
                elif part.result == "confirmed":
                    snapshot = await self._run_blocking(draft.finish)
                elif not part.was_read:
                    self._note_failure("the state machine abandoned the export")
            except (DiskFull, FileNotFoundError) as error:  # a draft can be removed meanwhile
                self._note_failure(str(error))
            finally:
                if snapshot is None:
                    with trio.CancelScope(shield=True):
                        await self._run_blocking(draft.abort)
            if snapshot is not None:
                await self._keep(snapshot, started_s, is_confirmed=True)

    async def _take_alone(self, store: SnapshotStore, attempts: int = 1) -> Snapshot | None:
        """Take and verify a snapshot without asking the peers to confirm it, and return it.

        Return None on failure, or if an earlier comparison has cast doubt on the state. Only an export that the state
        machine abandoned is retried.
        """
        if self._is_suspect or not self._has_state:
            return None
        self._dispute = ""
        for _ in range(attempts):
            try:
                return await self._try_to_take(store)
            except ReplayDisputed as error:
                self._note_dispute(error, store)
                break
            except (DiskFull, FileNotFoundError, SnapshotDamaged, SnapshotAbandoned, NotVerified) as error:
                self._note_failure(str(error))
                if not isinstance(error, SnapshotAbandoned):
                    break
        return None

    def _note_failure(self, problem: str) -> None:
        self._counters.failed += 1
        log.warning("snapshot failed; will retry", error=problem)

    def _note_dispute(self, error: ReplayDisputed, store: SnapshotStore) -> None:
        self._note_failure(f"{error}: {error.__cause__}" if error.__cause__ else str(error))
        self._dispute = f"{error}. See 'A snapshot that cannot be verified' in `telegraft manual operations/recovery`"
        if store is self._store:
            self._comparisons.alarms.activate(SNAPSHOT_UNVERIFIED, f"it keeps its log, because {self._dispute}")

    async def _try_to_take(self, store: SnapshotStore) -> Snapshot | None:
        """Write the current state to ``store``. If no newer snapshot is possible, return the newest instead."""
        async with self._taking:
            if REBUILDING in self._comparisons.alarms:
                return None
            started_s = trio.current_time()
            try:
                written = await self._write(store, by_replay=self._verifier.can_verify)
            except CannotReplay as error:
                log.info("the log cannot be replayed, so the snapshot is taken from the state", reason=str(error))
                written = await self._write(store, by_replay=False)
            if written is None:
                return self.newest

            snapshot = written.snapshot
            if written.state_differs:
                log.warning("the state differs from the snapshot and the log", index=snapshot.base.index)
            if store is self._unconfirmed:  # it serves one backup, and must replace neither the log nor the state
                return snapshot
            if written.state_differs:
                problem = "its state differs from its own snapshot and log, and is being rebuilt from them"
                self._comparisons.alarms.activate(REBUILDING, problem)
                self._comparisons.start_task(self._rebuild_state, snapshot)  # this task may be a canceled request
            await self._keep(snapshot, started_s, is_confirmed=False)
            return self.newest

    async def _write(self, store: SnapshotStore, *, by_replay: bool) -> Written | None:
        """Write a snapshot of the last applied entry. Return None if no newer snapshot is possible."""
        assert store is self._store or self._unconfirmed_lock.locked(), "no cleanup removes a backup as it is written"
        needs_check = self._verifier.can_verify and not by_replay

        def capture(machine: Any) -> tuple[SnapshotSource, frozenset[object]]:
            effects = self._verifier.application.effects(machine) if by_replay else frozenset()
            return machine.open_snapshot(verify=needs_check), effects

        state, effects = await self._applier.between_batches(capture, lambda unread: unread[0].close())
        with closing(state):
            base = self._base_at(state.applied_index)
            if base is None or base.index == self._newest_index:
                return None
            if by_replay:
                return await self._verifier.write_replayed(store, base, state, effects, self.newest)
            return await self._verifier.write_live(store, base, state)

    async def _rebuild_state(self, snapshot: Snapshot) -> None:
        """Replace the state with a snapshot that was written from a replay, and return to service."""
        core = self._driver.core
        has_received_later = core.snapshot is not None and core.snapshot.index > snapshot.base.index
        if not has_received_later and DIVERGED not in self._comparisons.alarms:  # or a peer's snapshot replaces it
            reached = core.released_index
            with self.held(snapshot):
                await self._applier.rebuild(snapshot.base)
            # Reads must not go back in time. An empty job waits until the later entries are applied again.
            wait_until_applied = self._applier.schedule(lambda _: None, lambda _: None, reached)
            await wait_until_applied()
            log.warning(log_events.STATE_REBUILT_FROM_LOG, reason=f"it differed at entry {snapshot.base.index}")
        self._comparisons.alarms.clear(REBUILDING)

    async def _keep(self, snapshot: Snapshot, started_s: float, *, is_confirmed: bool) -> None:
        """Make a finished snapshot the newest one, compact the log, and remove the older snapshots."""
        assert self._taking.locked(), "one snapshot is taken at a time"
        self._counters.taken += 1
        seconds = trio.current_time() - started_s
        self._counters.last_seconds = seconds

        self.adopt(snapshot, is_confirmed=is_confirmed, may_postpone=True)
        await self.remove_older()
        index = snapshot.base.index
        log.info("snapshot taken", index=index, bytes=snapshot.size_bytes, seconds=seconds, confirmed=is_confirmed)

    async def copy_from(self, other: SnapshotStore, base: Base) -> Snapshot:
        """Copy the snapshot at ``base`` from ``other`` into this node's store, and return it. Raises ``DiskFull``."""
        async with self._taking:
            # The lock keeps this node from writing a snapshot with the same file name at the same time.
            return await self._run_blocking(self._store.copy_from, other, base)

    def adopt(self, snapshot: Snapshot, *, is_confirmed: bool, may_postpone: bool = False) -> None:
        """Make a stored snapshot of an applied entry the newest, and compact the log. With ``may_postpone``, the
        compaction waits for running transfers."""
        assert self._store.owns(snapshot), "an unconfirmed backup never replaces the log"
        base = snapshot.base
        self._confirmed = base if is_confirmed else None
        self._set_newest(snapshot)
        if may_postpone and self._transfers.partly_sent():
            self._is_compaction_postponed = True
            self._due.set()
        else:
            self._compact(base)

    def _compact(self, base: Base) -> None:
        self._is_compaction_postponed = False
        self._driver.post(Compact(base, self._compaction_limit(self._last_discardable(base.index))))

    def restored(self, base: Base) -> None:
        """Record that the snapshot at ``base`` has replaced the state, which may move the applied index back."""
        self._counted_index = base.index

    async def cover(self, index: int) -> Snapshot | None:
        """Return a snapshot that includes ``index``, taking one if needed, or None if that is not possible now."""
        if trio.current_time() < self._transfers.sends_until_s():
            return None  # a new snapshot would interrupt the transfer that is in progress
        if self.newest is None or self.newest.base.index < index:
            await self.take()
        if self._is_compaction_postponed:
            return None
        reached = self._applier.applied_index  # after a restart, the newest may be ahead of the state
        return self.newest if index <= self._newest_index <= reached else None

    def shorten_log(self, snapshot: Snapshot, index: int) -> None:
        """Discard the log up to ``index``, which ``snapshot`` must cover, regardless of the ``keep_entries`` option."""
        assert index <= snapshot.base.index, "only entries that a snapshot covers are discarded"
        self._driver.post(Compact(snapshot.base, self._compaction_limit(index)))

    def _last_discardable(self, last: int) -> int:
        """Return where to cut the log, so that the rest up to ``last`` fits ``keep_entries`` and ``snapshot_bytes``."""

        def fits(index: int) -> bool:
            return self._log_reader.bytes_between(index + 1, last) <= self._config.snapshot_bytes

        lowest = max(last - self._config.keep_entries, 0)
        return bisect_left(range(last), True, lo=lowest, key=fits)  # the first index that fits

    def _compaction_limit(self, end: int) -> int:
        """Return the highest index up to ``end`` that can be compacted. Entries are kept for lagging members, but no
        more than would trigger a snapshot."""
        limit = end
        for progress in self._driver.core.progress.values():
            if not progress.replicating or end - progress.match > self._config.snapshot_entries:
                continue
            if self._log_reader.bytes_between(progress.match + 1, end) <= self._config.snapshot_bytes:
                limit = min(limit, progress.match)
        return limit

    def _base_at(self, index: int) -> Base | None:
        """Return the metadata (``Base``) for a new snapshot at log index ``index``. Return None if an existing snapshot
        is later, or if this node has not joined a cluster yet."""
        core = self._driver.core
        if index < max(self._newest_index, 1) or index < core.log.base.index:
            return None
        base = core.base_at(index)
        return base if base.configuration.voters else None

    def _set_newest(self, snapshot: Snapshot) -> None:
        """Make a complete snapshot the newest, unless a newer one was received while it was taken."""
        if snapshot.base.index < self._newest_index:
            return
        self.newest = snapshot
        self._is_lost = False
        self._dispute = ""
        self._comparisons.alarms.clear(SNAPSHOT_LOST)
        self._comparisons.alarms.clear(SNAPSHOT_UNVERIFIED)
        self._transfers.reverify_all()
        self._entries_since = max(self._counted_index - snapshot.base.index, 0)
        self._bytes_since = 0
        self._schedule_audit(0, 0)

    async def remove_older(self) -> None:
        """Remove the snapshots that are older than both the newest snapshot and every snapshot that is being read."""
        if self.newest is not None:
            oldest = min([self.newest.base.index, *self._readers])
            await run_once_space_allows(self._run_blocking, self._store.retain, oldest, self._kept_for_transfers())
        if self._may_have_leftovers and not self._unconfirmed_lock.locked():
            async with self._unconfirmed_lock:
                await run_once_space_allows(self._run_blocking, self._unconfirmed.clear)
                self._may_have_leftovers = False

    def _kept_for_transfers(self) -> set[int]:
        if not self._is_compaction_postponed:
            return set()
        offered = self._driver.core.snapshot
        return self._transfers.partly_sent() | {offered.index if offered else 0}

    # --- backups -----------------------------------------------------------------------------------------------------

    @asynccontextmanager
    async def backup(self, *, fresh: bool, timeout_s: float) -> AsyncIterator[BackupReader]:
        """Open a snapshot for reading as a backup; see ``impl.node.service.ClusterService``."""

        async def progress() -> int:
            return self.progress_bytes

        async def prepare() -> Snapshot | None:
            failed_before = self._counters.failed
            snapshot = await self.verified(fresh=fresh)
            if snapshot is None and self._needs_confirmation and self._counters.failed == failed_before:
                # No majority confirms the state now, which is when an operator needs a backup most.
                await stack.enter_async_context(self._unconfirmed_lock)
                stack.push_async_callback(self._remove_unconfirmed)
                self._unconfirmed.has_accounts = self._store.has_accounts
                with suppress(NotDone), self._stopping_node_on_failure():
                    return await self._take_alone(self._unconfirmed, BACKUP_ATTEMPTS)
            return snapshot

        async with AsyncExitStack() as stack:
            snapshot = await run_until_stalled(prepare, progress, timeout_s)
            if snapshot is None or not self.may_send(snapshot.base):
                raise NotDone(reasons.NO_SNAPSHOT, self._why_no_backup(timeout_s))
            is_confirmed = snapshot.base == self._confirmed and self._store.owns(snapshot)
            view = BackupView(self._config.cluster, snapshot.base.index, snapshot.size_bytes, is_confirmed)
            with self.held(snapshot):
                yield BackupReader(view, partial(self.read, snapshot))

    def _why_no_backup(self, timeout_s: float) -> str:
        """Return the error message for a backup request that found no usable snapshot."""
        if self._is_suspect:
            return (
                f"the state of node {self._config.node_id} differs from that of its peers: ask another node, or stop "
                "this one and back up its snapshot and log with --config"
            )
        if self._dispute:
            return f"node {self._config.node_id} cannot verify a snapshot, because {self._dispute}"
        return (
            f"node {self._config.node_id} could not take a snapshot in time: it failed, or made no progress for "
            f"{timeout_s:g} s. See the node's log, or ask another node"
        )

    async def _remove_unconfirmed(self) -> None:
        with trio.CancelScope(shield=True), suppress(NotDone, DiskFull), self._stopping_node_on_failure():
            await self._run_blocking(self._unconfirmed.clear)

    async def verified(self, *, fresh: bool) -> Snapshot | None:
        """Return the newest snapshot; take a new one if ``fresh`` is set or there is no intact one. None on failure."""
        snapshot = self.newest
        if fresh or snapshot is None:
            snapshot = await self._take_for_backup()
        if snapshot is not None and not await self._verify(snapshot):
            snapshot = await self._take_for_backup()  # the previous one is damaged or missing
        return snapshot

    async def _take_for_backup(self) -> Snapshot | None:
        """Take a snapshot for a backup, or return None."""
        with suppress(NotDone), self._stopping_node_on_failure():
            return await self.take(BACKUP_ATTEMPTS)
        return None

    @contextmanager
    def _stopping_node_on_failure(self) -> Iterator[None]:
        """Stop the node if the block raises a storage failure, and raise ``NotDone`` to the caller.

        A backup runs in the task of its request, where an exception would end only that request. The failure is
        therefore handed to the background task ``raise_backup_failure``.
        """
        fatal: tuple[type[Exception], ...] = (StorageFailed, *self._applier.storage_errors)
        try:
            yield
        except fatal as error:
            self._backup_failure = self._backup_failure or error
            self._has_backup_failed.set()
            raise NotDone(reasons.SNAPSHOT_GONE, str(error)) from error

    async def raise_backup_failure(self) -> None:
        """Background task: stop the node with the error of a disk or a state that fails during a backup."""
        await self._has_backup_failed.wait()
        assert self._backup_failure is not None
        raise self._backup_failure

    async def _verify(self, snapshot: Snapshot) -> bool:
        """Return whether a snapshot's file exists and has valid checksums."""
        with self.held(snapshot), suppress(NotDone):
            await self.read(snapshot, 0, 1, reverify=True)
            return True
        return False

    @contextmanager
    def held(self, snapshot: Snapshot) -> Iterator[None]:
        """Protect a snapshot from removal while it is read."""
        index = snapshot.base.index
        self._readers[index] += 1
        try:
            yield
        finally:
            self._readers[index] -= 1
            if not self._readers[index]:
                del self._readers[index]

    async def read(self, snapshot: Snapshot, offset: int, limit_bytes: int, *, reverify: bool = False) -> bytes:
        """Return a chunk of a snapshot file. Raises ``NotDone`` if the snapshot is gone."""
        store = self._store if self._store.owns(snapshot) else self._unconfirmed
        try:
            async with self._reading:
                with self._stopping_node_on_failure():
                    data, _ = await run_once_space_allows(
                        self._run_blocking, store.read, snapshot.base, offset, limit_bytes, reverify
                    )
        except SnapshotMissing as error:
            self.missing(snapshot.base, error)
            raise NotDone(reasons.SNAPSHOT_GONE, str(error)) from error
        return data

    def missing(self, base: Base, error: SnapshotMissing) -> None:
        """Handle an unreadable snapshot: if it is the newest, schedule a replacement."""
        if self.newest is not None and self.newest.base == base:
            self.newest = None
            self._replace_lost(base.index, str(error))
        elif self._is_compaction_postponed:
            self._due.set()  # the transfer has ended

    def _replace_lost(self, index: int, problem: str) -> None:
        assert self.newest is None, "a lost snapshot is not offered"
        self._counters.lost += 1
        self._is_lost = True
        self._due.set()
        log.error(log_events.SNAPSHOT_LOST, index=index, error=problem)

    async def keep_only_newest(self) -> None:
        """Make the snapshot that was just received and restored the newest one, and remove older ones."""
        newest = await self._run_blocking(self._store.newest)
        if newest is not None:
            # The core knows a snapshot that it has received, and may not have released its entries yet.
            self._is_compaction_postponed &= newest == self.newest
            self._set_newest(newest)
            await self.remove_older()

    def statistics(self) -> SnapshotStatistics:
        return msgspec.structs.replace(
            self._counters,
            newest_index=self._newest_index,
            newest_bytes=self._newest_bytes,
            entries_since=self._entries_since,
            held=len(self._readers),
        )
