"""Requests the snapshots that files would postpone for too long.

Files make a snapshot large, and a large snapshot is replaced only after a log of twice its size. Two things cannot wait
for that.

*The check at startup* (``telegraft.impl.chat.node.startup_check``). A node whose abridged state fits the limit of that
check also takes a snapshot when its log, without the chunks, exceeds the limit. That is rare: new messages enlarge the
state faster than the log, so it takes many other writes, such as read markers.

*A low disk.* Removed files stay in the log and the snapshot, and a log that gets no new files hardly grows. So a node
whose disk lowers its quota (``telegraft.impl.chat.node.file_quota``) takes a snapshot once they hold enough space, and
discards the whole log before it. They then hold none, so only further removals cause another.
"""

import sqlite3
from contextlib import closing, suppress
from typing import Final

import structlog
import trio

from telegraft.impl.chat.node.file_quota import FileQuota
from telegraft.impl.chat.node.file_space import FileSpaceMeter
from telegraft.impl.chat.node.log_sizes import LogSize
from telegraft.impl.chat.node.startup_check import abridged_bytes, export_fits
from telegraft.impl.node.node import Node
from telegraft.impl.node.state_machine import SnapshotAbandoned, SnapshotSource
from telegraft.impl.runtime.event_loop import Wakeup
from telegraft.impl.storage.codec import FRAME_HEADER_BYTES
lazy from telegraft.impl.chat.out_of_process.proxy import AnyMachine

LARGE_STATE_PAUSE_S: Final = 600.0
"""A state that was too large is measured again after this time. Deletions and expiry can shrink it."""

MIN_FREED_BYTES: Final = 4 * 1024 * 1024
MIN_FREED_SHARE: Final = 1 / 8
"""Space is worth freeing from that size on, and from this share of the disk's spare space."""

REST_RATIO: Final = 4
"""After such a snapshot, a node rests this multiple of its duration, which bounds the cost of constant removals."""

MAX_RETRY_S: Final = 600.0
"""The pause after a failure to free space doubles up to this."""

log = structlog.get_logger()


class LogShortener:
    """Measures one node's log since its newest snapshot, and requests the next snapshot."""

    def __init__(self, node: Node[AnyMachine], quota: FileQuota, meter: FileSpaceMeter) -> None:
        self._node = node
        self._quota = quota
        self._meter = meter
        self._limit_bytes = node.limits.startup_check_bytes
        self._wakeup = Wakeup()
        self._abridged = LogSize(node.log_reader, abridged_bytes)
        self._may_have_older_snapshot = False
        self._nursery: trio.Nursery | None = None
        self._is_watching_disk = False

    async def run(self) -> None:
        """Background task: request both kinds of snapshots. Raises ``StorageError``."""
        try:
            async with trio.open_nursery() as self._nursery:
                self._watch_disk_if_needed()
                await self._keep_checkable()
                await trio.sleep_forever()
        finally:
            self._nursery = None

    def notify(self) -> None:
        """Record that entries were applied."""
        self._watch_disk_if_needed()

        node = self._node
        newest = node.snapshots.newest
        has_large_snapshot = newest is not None and newest.size_bytes > node.config.snapshot_bytes
        if node.application.has_bulk or has_large_snapshot:  # a snapshot outlasts the files that made it large
            self._wakeup.notify()

    # --- the check at startup -----------------------------------------------------------------------------------------

    async def _keep_checkable(self) -> None:
        """Take a snapshot whenever only the log is too large. Raises ``StorageError``."""
        node = self._node
        if not self._limit_bytes or node.config.state_machine is not None:
            return  # this node has no such check

        while True:
            await self._wakeup.wait()
            if not await self._is_log_too_long():
                continue
            if not await self._is_state_small():
                await trio.sleep(LARGE_STATE_PAUSE_S)
            elif await node.snapshotter.cover(self._abridged.last_index) is None:
                await trio.sleep(max(node.limits.snapshot_pause_s, node.comparisons.min_pause_s))

    async def _is_log_too_long(self) -> bool:
        """Return whether the log exceeds the limit without its chunks. Reads entries only if it does with them."""
        node = self._node
        measured = self._abridged
        measured.begin_after(node.snapshots.newest_index)

        last = node.applier.applied_index
        unmeasured_bytes = node.log_reader.bytes_between(measured.last_index + 1, last)
        unmeasured_bytes += (last - measured.last_index) * FRAME_HEADER_BYTES
        if measured.total_bytes + unmeasured_bytes <= self._limit_bytes:
            return False

        is_current = await measured.extend(last, self._limit_bytes)
        return is_current and measured.total_bytes > self._limit_bytes

    async def _is_state_small(self) -> bool:
        """Return whether the abridged state is shown to fit the limit. Damage is left to the comparisons."""

        def capture(machine: AnyMachine) -> SnapshotSource | None:
            with suppress(sqlite3.Error):  # raising it in the applier would stop the node
                return machine.open_snapshot(sample=0)
            return None

        def release(unread: SnapshotSource | None) -> None:
            if unread is not None:
                unread.close()

        state = await self._node.applier.between_batches(capture, release)
        if state is not None:
            with closing(state), suppress(SnapshotAbandoned, sqlite3.Error):
                return await self._node.run_blocking(export_fits, state, self._limit_bytes)
        return False

    # --- a low disk ---------------------------------------------------------------------------------------------------

    def _watch_disk_if_needed(self) -> None:
        """Begin the periodic checks once the node stores enough for any space to be worth freeing."""
        if self._nursery is None or self._is_watching_disk:
            return
        if self._meter.upper_bound_bytes() >= MIN_FREED_BYTES:
            self._is_watching_disk = True
            self._nursery.start_soon(self._watch_disk)

    async def _watch_disk(self) -> None:
        """On a low disk, free the space that removed files hold. Raises ``StorageError``."""
        node = self._node
        retry_s = node.limits.snapshot_pause_s
        while True:
            await trio.sleep(node.limits.disk_check_s)  # the disk can also become low without a write
            if self._may_have_older_snapshot and not node.snapshotter.statistics().held:
                self._may_have_older_snapshot = False
                await node.snapshots.remove_older()

            if await self._free_if_due():
                retry_s = node.limits.snapshot_pause_s
            else:
                await trio.sleep(retry_s)
                retry_s = min(2 * retry_s, MAX_RETRY_S)

    async def _free_if_due(self) -> bool:
        """Free space if that is needed and worth its cost. Return False if it is, but is not possible now."""
        node = self._node
        if self._meter.upper_bound_bytes() < MIN_FREED_BYTES:
            return True
        free_bytes = await node.run_blocking(self._quota.measure_disk)
        if node.snapshotter.attempts.lock.locked():
            return True  # that snapshot may free the space, and its temporary files make the disk look lower
        if free_bytes is None or self._quota.allowed_bytes(free_bytes) >= node.config.file_quota_bytes:
            return True

        min_bytes = max(MIN_FREED_BYTES, MIN_FREED_SHARE * self._quota.spare_bytes(free_bytes))
        if self._meter.upper_bound_bytes() < min_bytes:
            return True
        space = await self._meter.measure()
        if space is None:
            return True

        if space.covered_bytes >= min_bytes:  # this needs no new snapshot, and makes room for one
            return await self._discard_log(space.snapshot_index)
        if space.removed_bytes < min_bytes:
            return True
        remaining_bytes = node.snapshotter.statistics().newest_bytes - space.removed_bytes  # includes the messages
        needed_bytes = max(self._quota.next_snapshot_bytes(), remaining_bytes)
        if free_bytes < needed_bytes:  # an attempt would fill the disk, and stop messages
            if node.machine.needs_purge:
                return True  # the estimate may be too high until that is done
            log.warning("the disk is too low to free the space of removed files", do="enlarge the disk")
            return False
        log.info("freeing the space of removed files", bytes=space.removed_bytes, free_bytes=free_bytes)
        if not await self._discard_log(space.applied_index):
            return False
        await trio.sleep(REST_RATIO * node.snapshotter.statistics().last_seconds)
        return True

    async def _discard_log(self, index: int) -> bool:
        """Replace the log up to at least ``index`` with a snapshot, and return whether that was possible."""
        snapshot = await self._node.snapshotter.cover(index)
        if snapshot is None:
            return False
        self._node.compactor.shorten_log(snapshot, snapshot.base.index)
        self._may_have_older_snapshot = True  # a backup may be reading it
        return True
