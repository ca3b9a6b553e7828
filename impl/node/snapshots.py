"""Takes snapshots, compacts the log, and serves snapshots for backups.

The state is captured between two batches, in about a millisecond, and another thread writes it while entries continue
to be applied. Each snapshot holds the whole state, so a large one is taken only once the log has grown in proportion to
it, which keeps the cost per message constant, or when a member, a backup or erasure needs one. Once it is durable the
log is compacted, except for the last ``keep_entries`` and the entries that a slightly lagging member needs; otherwise
that member could need one snapshot after another.

No snapshot is taken during a transfer, because only the newest can be sent. Stalled transfers do not count, so a
member's full disk cannot make the leader's log grow. If the newest snapshot is found damaged or missing, another is
taken immediately, since lagging members depend on it.

Older snapshots are removed once the log starts at the newest. One that was taken while a newer one was received is
removed with the next. A snapshot that does not fit on the disk is dropped and retried later.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Any

import msgspec
import structlog
import trio

from impl.node.applier import Applier
from impl.node.disk_io import RunBlocking
from impl.node.driver import Driver
from impl.node.log_reader import LogReader
from impl.node.service import NotDone
from impl.node.snapshot_transfer import SnapshotTransfers
from impl.node.state_machine import SnapshotAbandoned, SnapshotSource
from impl.raft.events import Compact
from impl.raft.log import ENTRY_OVERHEAD_BYTES
from impl.raft.messages import Base, Entry
from impl.runtime.config import NodeConfig
from impl.runtime.limits import DEFAULT_LIMITS, Limits
from impl.storage.errors import DiskFull, SnapshotMissing, StorageFailed
from impl.storage.snapshots import Snapshot, SnapshotStore

LOG_TO_SNAPSHOT_RATIO = 2
"""The log grows to this multiple of a large snapshot before the next is taken. The state then grows geometrically
between snapshots, so all of them together cost a small multiple of the last."""

RENEWAL_RATIO = 0.25
"""From this multiple on, replaying the log takes a member longer than waiting for a new snapshot."""

BACKUP_ATTEMPTS = 8
"""How many abandoned snapshots fail a backup. The chat's state machine tolerates twice as many concurrent writes after
each, so only a nearly full disk exhausts them."""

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


@dataclass(eq=False, repr=False)
class Snapshotter:
    """Takes, retains and reads the snapshots of one node."""

    _store: SnapshotStore
    _config: NodeConfig
    _driver: Driver
    _applier: Applier[Any]
    _log_reader: LogReader
    _run_blocking: RunBlocking
    _transfers: SnapshotTransfers
    newest: Snapshot | None
    """The newest snapshot that is complete on this node."""
    _limits: Limits = DEFAULT_LIMITS

    def __post_init__(self) -> None:
        self._counted_index = self._applier.applied_index  # the applier's index is ahead while a batch is on the worker
        self._entries_since = self._counted_index - self._newest_index
        self._bytes_since = self._log_reader.bytes_between(self._newest_index + 1, self._counted_index)
        self._due = trio.Event()
        self._taking = trio.Lock()
        self._is_lost = False  # the newest snapshot is lost, and not replaced yet
        self._readers: Counter[int] = Counter()  # active backup readers, by snapshot index
        self._reading = trio.Lock()  # held by one backup at a time, which leaves threads for other work
        self._counters = SnapshotStatistics()
        self._backup_failure: Exception | None = None
        self._has_backup_failed = trio.Event()

    @property
    def _newest_index(self) -> int:
        return self.newest.base.index if self.newest is not None else 0

    @property
    def progress_bytes(self) -> int:
        """A count that grows while a snapshot is written, received, verified or imported."""
        return self._store.progress_bytes

    # --- taking ------------------------------------------------------------------------------------------------------

    def applied(self, entries: Sequence[Entry]) -> None:
        """Add newly applied entries to the totals since the last snapshot, and trigger a snapshot if one is due."""
        self._counted_index = entries[-1].index
        self._entries_since += len(entries)
        self._bytes_since += sum([len(entry.payload) for entry in entries])
        if self._is_due():
            self._due.set()

    def _is_due(self) -> bool:
        config, newest_bytes = self._config, self.newest.size_bytes if self.newest else 0
        if self._entries_since < config.snapshot_entries and self._bytes_since < config.snapshot_bytes:
            return self._is_lost
        return newest_bytes <= config.snapshot_bytes or self._log_bytes >= newest_bytes * LOG_TO_SNAPSHOT_RATIO

    @property
    def _log_bytes(self) -> int:
        """The size of the entries since the newest snapshot. Their overhead counts, as small ones replay slower."""
        return self._bytes_since + self._entries_since * ENTRY_OVERHEAD_BYTES

    async def renew(self) -> bool:
        """Take a snapshot for a member that needs one, if a long log follows the newest. Return whether it was."""
        before = self.newest
        if before is None or self._driver.core.durability.disk_full:
            return False
        is_long = self._log_bytes >= max(before.size_bytes * RENEWAL_RATIO, self._limits.max_log_memory_bytes)
        return is_long and await self.take() not in (None, before)

    async def take_when_due(self) -> None:
        """Background task: take snapshots as the configured limits require. Raises ``StorageError``."""
        while True:
            await self._due.wait()
            self._due = trio.Event()
            await self._wait_for_transfers()
            taken = self._counters.taken
            if self._is_due():
                await self.take()
                if self._counters.taken == taken:
                    await trio.sleep(self._limits.snapshot_pause_s)
            if self._is_due():
                self._due.set()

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
        for _ in range(attempts):
            try:
                return await self._try_to_take()
            except (DiskFull, FileNotFoundError, SnapshotAbandoned) as error:  # a draft can be removed meanwhile
                self._counters.failed += 1
                log.warning("snapshot failed; will retry", error=str(error))
                if not isinstance(error, SnapshotAbandoned):
                    break
        return None

    async def _try_to_take(self) -> Snapshot | None:
        async with self._taking:
            started = trio.current_time()
            state = await self._applier.between_batches(
                lambda machine: machine.open_snapshot(), lambda unread: unread.close()
            )
            try:
                base = self._base_at(state.applied_index)
                if base is None:
                    return self.newest
                snapshot = await self._run_blocking(self._write, base, state)
            finally:
                state.close()
            self._counters.taken += 1
            seconds = self._counters.last_seconds = trio.current_time() - started
            self._set_newest(snapshot)
            self._driver.post(Compact(base, self._compaction_limit(self._before_kept(base.index))))
            await self.remove_older()
            log.info("snapshot taken", index=base.index, bytes=snapshot.size_bytes, seconds=seconds)
            return self.newest

    async def cover(self, index: int) -> Snapshot | None:
        """Return a snapshot that includes ``index``, taking one if needed, or None if that is not possible now."""
        if trio.current_time() < self._transfers.sends_until_s():
            return None  # only the newest can be sent
        if self.newest is None or self.newest.base.index < index:
            await self.take()
        reached = self._applier.applied_index  # after a restart, the newest may be ahead of the state
        return self.newest if index <= self._newest_index <= reached else None

    def shorten_log(self, snapshot: Snapshot, index: int) -> None:
        """Discard the log up to ``index``, which ``snapshot`` must cover, regardless of the ``keep_entries`` option."""
        self._driver.post(Compact(snapshot.base, self._compaction_limit(index)))

    def _before_kept(self, last: int) -> int:
        """Return the index before the entries up to ``last`` that fit both ``keep_entries`` and ``snapshot_bytes``."""
        lowest, size_of = max(last - self._config.keep_entries, 0), self._log_reader.bytes_between
        return bisect_left(
            range(last), True, lowest, key=lambda at: size_of(at + 1, last) <= self._config.snapshot_bytes
        )

    def _compaction_limit(self, end: int) -> int:
        """Return the highest index up to ``end`` that can be compacted. Entries are kept for lagging members, but no
        more than would trigger a snapshot."""
        core, max_entries, max_bytes = self._driver.core, self._config.snapshot_entries, self._config.snapshot_bytes
        served = [progress.match for progress in core.progress.values() if progress.replicating]
        return min(
            match
            for match in (end, *served)
            if end - match <= max_entries and self._log_reader.bytes_between(match + 1, end) <= max_bytes
        )

    def _base_at(self, index: int) -> Base | None:
        """Return the metadata (``Base``) for a new snapshot at log index ``index``. Return None if an existing snapshot
        already covers that index, or if this node has not joined a cluster yet."""
        core = self._driver.core
        if index <= self._newest_index or index < core.log.base.index:
            return None
        base = core.base_at(index)
        return base if base.configuration.voters else None

    def _write(self, base: Base, state: SnapshotSource) -> Snapshot:
        return self._store.save(base, state.write_to)

    def _set_newest(self, snapshot: Snapshot) -> None:
        """Make a complete snapshot the newest, unless a newer one was received while it was taken."""
        if snapshot.base.index < self._newest_index:
            return
        self.newest = snapshot
        self._is_lost = False
        self._transfers.reverify_all()
        self._entries_since = max(self._counted_index - snapshot.base.index, 0)
        self._bytes_since = 0

    async def remove_older(self) -> None:
        """Remove the snapshots that are older than both the newest snapshot and every snapshot that is being read."""
        if self.newest is not None:
            oldest = min([self.newest.base.index, *self._readers])
            await self._run_blocking(self._store.retain, oldest)

    async def verified(self, *, fresh: bool) -> Snapshot | None:
        """Return the newest snapshot; take a new one if ``fresh`` is set or there is no intact one. None on failure."""
        snapshot = None if fresh else self.newest
        if snapshot is None:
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
        """Pass a storage failure to ``raise_backup_failure``, and raise ``NotDone`` instead. A backup runs in the task
        of its request, where an exception would end only that request."""
        fatal: tuple[type[Exception], ...] = (StorageFailed, *self._applier.storage_errors)
        try:
            yield
        except fatal as error:
            self._backup_failure = self._backup_failure or error
            self._has_backup_failed.set()
            raise NotDone("snapshot-gone", str(error)) from error

    async def raise_backup_failure(self) -> None:
        """Background task: stop the node with the error of a disk or a state that fails during a backup."""
        await self._has_backup_failed.wait()
        assert self._backup_failure is not None
        raise self._backup_failure

    async def _verify(self, snapshot: Snapshot) -> bool:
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
            self._readers += Counter()  # drops zero counts

    async def read(self, snapshot: Snapshot, offset: int, limit_bytes: int, *, reverify: bool = False) -> bytes:
        """Return a chunk of a snapshot file. Raises ``NotDone`` if the snapshot is gone."""
        try:
            async with self._reading:
                with self._stopping_node_on_failure():
                    data, _ = await self._run_blocking(self._store.read, snapshot.base, offset, limit_bytes, reverify)
        except SnapshotMissing as error:
            self.missing(snapshot.base, error)
            raise NotDone("snapshot-gone", str(error)) from error
        return data

    def missing(self, base: Base, error: SnapshotMissing) -> None:
        """Handle an unreadable snapshot: if it is the newest, schedule a replacement."""
        if self.newest is not None and self.newest.base == base:
            self.newest = None
            self._counters.lost += 1
            self._is_lost = True
            self._due.set()
            log.error("the newest snapshot is lost; taking another one", index=base.index, error=str(error))

    async def keep_only_newest(self) -> None:
        """Make the snapshot that was just received and restored the newest one, and remove older ones."""
        newest = await self._run_blocking(self._store.newest)
        if newest is not None:
            self._set_newest(newest)
            await self.remove_older()

    def statistics(self) -> SnapshotStatistics:
        return msgspec.structs.replace(
            self._counters,
            newest_index=self._newest_index,
            newest_bytes=self.newest.size_bytes if self.newest else 0,
            entries_since=self._entries_since,
        )
