"""Snapshots of the state: taken while writes go on, kept while they are read, backed up.

Theory of operation
-------------------
*Taking.* When enough has been applied since the last snapshot, the state of that moment is opened between two batches,
which takes a millisecond, and another thread writes it out while entries go on being applied. The larger the snapshots,
the more must have been applied, because each snapshot writes the whole state: otherwise the cost of a message would
grow with the number of messages. Once the snapshot is durable the core may forget the log before it (``Compact``), with
two exceptions. The last ``keep_entries`` stay, so that members that are a little behind are served from the log.
Entries that such a member still lacks stay, too: otherwise a member that has just received a snapshot would need the
next one before it has caught up, and so on.

No snapshot is taken while one is being sent to a member (``transfers``): only the newest can be sent. A transfer that
gets no further, because the member has no room, say, does not count: otherwise the disk of that member would decide how
long the log of the leader becomes.

*Losing.* If the newest snapshot turns out to be damaged or gone, when it is to be sent or backed up, a member
that needs entries from before the log cannot be served. So another one is taken at once from the state of this node,
whatever is due or under way.

*Removing.* Older snapshots are removed once the log begins at the newest: until then they may still be needed. A
snapshot that was taken while a newer one was received is older, and is removed with the next.

A disk without room costs snapshots, never the node: a snapshot that does not fit is dropped, and tried again later.
"""

from __future__ import annotations

import sqlite3
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

import msgspec
import structlog
import trio

from impl.node.applier import Applying
from impl.node.disk_io import RunBlocking
from impl.node.driver import Driver
from impl.node.service import NotDone
from impl.node.snapshot_transfer import Transfers
from impl.node.state_machine import SnapshotAbandoned, SnapshotSource
from impl.raft.events import Compact
from impl.raft.messages import Base, Entry
from impl.storage.errors import DiskFull, SnapshotMissing
from impl.storage.snapshots import Snapshot, SnapshotStore

PAUSE_S = 10.0
"""Time before the next attempt after a snapshot could not be taken."""

MAX_REWRITTEN = 4
"""Bytes of a large snapshot that are written for each byte of entries, at most. ``SnapshotPolicy.bytes`` bounds the log
all the same."""

log = structlog.get_logger()


class SnapshotPolicy(msgspec.Struct, frozen=True):
    """The conditions for taking a snapshot, and the number of entries before it that stay in the log."""

    entries: int  # applied since the last one
    bytes: int  # of their payload
    keep_entries: int


class SnapshotStatistics(msgspec.Struct, frozen=True):
    """Counters since the start of the process."""

    newest_index: int  # 0: there is none
    newest_bytes: int
    taken: int
    failed: int  # attempts that were given up
    lost: int  # times that the newest was damaged, or gone, when it was to be read
    last_seconds: float  # that the last one took
    entries_since: int  # applied since the newest


class Snapshotting:
    """The snapshots of one node."""

    def __init__(
        self,
        store: SnapshotStore,
        policy: SnapshotPolicy,
        driver: Driver,
        applying: Applying[Any],
        run_blocking: RunBlocking,
        transfers: Transfers,
        newest: Snapshot | None,
    ) -> None:
        self._store = store
        self._policy = policy
        self._driver = driver
        self._applying = applying
        self._run_blocking = run_blocking
        self._transfers = transfers
        self.newest = newest
        """The newest snapshot that is complete on this node."""
        self._entries_since = applying.applied_index - (newest.base.index if newest is not None else 0)
        self._bytes_since = 0
        self._due = trio.Event()
        self._taking = trio.Lock()
        self._is_lost = False  # the newest snapshot is lost, and not replaced yet
        self._readers: Counter[int] = Counter()  # backups that are read now, by the index of the snapshot
        self._reading = trio.Lock()  # held by one backup at a time, which leaves threads for other work
        self._taken = self._failed = self._lost = 0
        self._last_seconds = 0.0

    # --- taking ------------------------------------------------------------------------------------------------------

    def applied(self, entries: Sequence[Entry]) -> None:
        """Count applied entries: a snapshot may be due."""
        self._entries_since += len(entries)
        self._bytes_since += sum([len(entry.payload) for entry in entries])
        if self._is_due():
            self._due.set()

    def _is_due(self) -> bool:
        policy, newest_bytes = self._policy, self.newest.size_bytes if self.newest is not None else 0
        is_worth_it = newest_bytes <= policy.bytes or self._bytes_since * MAX_REWRITTEN >= newest_bytes
        return (
            self._is_lost
            or self._bytes_since >= policy.bytes
            or (self._entries_since >= policy.entries and is_worth_it)
        )

    async def take_when_due(self) -> None:
        """Take snapshots, for ever. Raises ``StorageError``."""
        while True:
            await self._due.wait()
            self._due = trio.Event()
            await self._sent_or_lost()
            taken = self._taken
            if self._is_due():
                await self.take()
                if self._taken == taken:
                    await trio.sleep(PAUSE_S)
            if self._is_due():
                self._due.set()

    async def _sent_or_lost(self) -> None:
        """Wait until the snapshot that is being sent has arrived, or is of no more use."""
        while not self._is_lost:
            until_s = self._transfers.sends_until_s()
            if trio.current_time() >= until_s:
                return
            with trio.move_on_at(until_s):
                await self._due.wait()
                self._due = trio.Event()

    async def take(self) -> Snapshot | None:
        """Take a snapshot of the present state, and shorten the log. Returns it, or one that is as new; None if that
        could not be done now."""
        async with self._taking:
            started = trio.current_time()
            state = await self._applying.between_batches(
                lambda machine: machine.open_snapshot(), lambda unread: unread.close()
            )
            try:
                base = self._base_at(state.applied_index)
                if base is None:
                    return self.newest
                snapshot = await self._run_blocking(self._write, base, state)
            except (DiskFull, SnapshotAbandoned) as error:
                self._failed += 1
                log.warning("snapshot given up, to be tried again", error=str(error))
                return None
            finally:
                state.close()
            self._taken += 1
            self._last_seconds = trio.current_time() - started
            self._has_newest(snapshot)
            self._driver.post(Compact(base, self._end_of_use(base.index - self._policy.keep_entries)))
            await self.remove_older()
            log.info("snapshot taken", index=base.index, bytes=snapshot.size_bytes, seconds=self._last_seconds)
            return self.newest

    async def cover(self, index: int) -> Snapshot | None:
        """A snapshot that is at least as new as this entry: the newest, or another one. None if there is none now."""
        if trio.current_time() < self._transfers.sends_until_s():
            return None  # only the newest can be sent
        if self.newest is None or self.newest.base.index < index:
            await self.take()
        return self.newest if self.newest is not None and self.newest.base.index >= index else None

    def shorten_log(self, snapshot: Snapshot, index: int) -> None:
        """Forget the log up to this entry, which the snapshot has, whatever else would stay."""
        self._driver.post(Compact(snapshot.base, self._end_of_use(index)))

    def _end_of_use(self, end: int) -> int:
        """The last entry up to ``end`` that no member needs if there is a snapshot with it. For a member that lags
        behind, no more entries are kept than make a snapshot due."""
        core, policy = self._driver.core, self._policy
        end = max(end, 0)
        served = [progress.match for progress in core.progress.values() if progress.replicating]
        return min(
            match
            for match in (end, *served)
            if end - match <= policy.entries and core.log.bytes_between(match + 1, end) <= policy.bytes
        )

    def _base_at(self, index: int) -> Base | None:
        """The base of a snapshot at this index; None if one that is as new exists, or this node is in no group yet."""
        core = self._driver.core
        if index <= (self.newest.base.index if self.newest is not None else 0) or index < core.log.base.index:
            return None
        base = core.base_at(index)
        return base if base.configuration.voters else None  # it is not part of a group yet

    def _write(self, base: Base, state: SnapshotSource) -> Snapshot:
        writer = self._store.create(base)
        try:
            state.write_to(writer.write)
            return writer.finish()
        except FileNotFoundError as error:
            writer.abort()
            raise SnapshotAbandoned(f"the snapshot of entry {base.index} was removed while it was taken") from error
        except BaseException:
            writer.abort()
            raise

    def _has_newest(self, snapshot: Snapshot) -> None:
        """Make a complete snapshot the newest, unless a newer one was received while it was taken."""
        if self.newest is not None and snapshot.base.index < self.newest.base.index:
            return
        self.newest = snapshot
        self._is_lost = False
        self._transfers.start_over()
        self._entries_since = max(self._applying.applied_index - snapshot.base.index, 0)
        self._bytes_since = 0

    async def remove_older(self) -> None:
        """Remove the snapshots that are older than the newest one and than those being read."""
        if self.newest is not None:
            oldest = min([self.newest.base.index, *self._readers])
            await self._run_blocking(self._store.retain, oldest)

    async def whole(self, *, fresh: bool) -> Snapshot | None:
        """The newest snapshot, or a fresh one, after reading it through. None if that could not be done now."""
        snapshot = None if fresh else self.newest
        if snapshot is None:
            snapshot = await self._take_for_others()
        if snapshot is not None and not await self._is_whole(snapshot):
            snapshot = await self._take_for_others()  # the one that was there is lost
        return snapshot

    async def _take_for_others(self) -> Snapshot | None:
        """Take a snapshot for a backup. If the state cannot be read that must end the node, not the backup alone: so
        the node's own task takes another one at once, and meets the same error."""
        try:
            return await self.take()
        except sqlite3.Error:
            self._take_at_once()
            return None

    def _take_at_once(self) -> None:
        self._is_lost = True
        self._due.set()

    async def _is_whole(self, snapshot: Snapshot) -> bool:
        with self.held(snapshot):
            try:
                async with self._reading:
                    await self._run_blocking(self._store.read, snapshot.base, 0, 1, True)
            except SnapshotMissing as error:
                self.missing(snapshot.base, error)
                return False
            return True

    @contextmanager
    def held(self, snapshot: Snapshot) -> Iterator[None]:
        """Keep a snapshot while it is read from outside."""
        index = snapshot.base.index
        self._readers[index] += 1
        try:
            yield
        finally:
            self._readers[index] -= 1
            self._readers += Counter()  # drops what has come to zero

    async def read(self, snapshot: Snapshot, offset: int, limit_bytes: int) -> bytes:
        """A piece of a snapshot's file. Raises ``NotDone`` if the snapshot is gone."""
        try:
            async with self._reading:
                data, _ = await self._run_blocking(self._store.read, snapshot.base, offset, limit_bytes)
        except SnapshotMissing as error:
            self.missing(snapshot.base, error)
            raise NotDone("snapshot-gone", str(error)) from error
        return data

    def missing(self, base: Base, error: SnapshotMissing) -> None:
        """A snapshot could not be read. If it is the newest, another one has to take its place."""
        if self.newest is not None and self.newest.base == base:
            self.newest = None
            self._lost += 1
            self._take_at_once()
            log.error("the newest snapshot is lost: taking another one", index=base.index, error=str(error))

    async def keep_only_newest(self) -> None:
        """After a received snapshot was restored: make it the newest, and remove older ones."""
        newest = await self._run_blocking(self._store.newest)
        if newest is not None:
            self._has_newest(newest)
            await self.remove_older()

    def statistics(self) -> SnapshotStatistics:
        newest = self.newest
        return SnapshotStatistics(
            newest_index=newest.base.index if newest is not None else 0,
            newest_bytes=newest.size_bytes if newest is not None else 0,
            taken=self._taken,
            failed=self._failed,
            lost=self._lost,
            last_seconds=self._last_seconds,
            entries_since=self._entries_since,
        )
