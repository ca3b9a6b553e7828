"""Keeps the log short enough for ``impl.chat.node.startup_check``, for as long as the state is small enough.

Files make a snapshot large, and a large snapshot is replaced only after a log of twice its size. So a node whose
abridged state fits the limit of that check also takes a snapshot when its log, without the chunks, exceeds the limit.
That is rare: new messages enlarge the state faster than the log, so it takes many other writes, such as read markers.
"""

from __future__ import annotations

import sqlite3
from contextlib import closing, suppress
from typing import TYPE_CHECKING, Final

import trio

from impl.chat.node.startup_check import abridged_bytes, export_fits
from impl.node.node import Node
from impl.node.state_machine import SnapshotAbandoned, SnapshotSource
from impl.runtime.event_loop import Wakeup
from impl.storage.codec import FRAME_HEADER_BYTES

if TYPE_CHECKING:
    from impl.chat.out_of_process.proxy import AnyMachine

STEP_ENTRIES: Final = 512
"""The entries that are measured in one turn of the event loop."""

LARGE_STATE_PAUSE_S: Final = 600.0
"""A state that was too large is measured again after this time. Deletions and expiry can shrink it."""


class LogShortener:
    """Measures one node's log since its newest snapshot, and requests the next snapshot."""

    def __init__(self, node: Node[AnyMachine]) -> None:
        self._node = node
        self._limit_bytes = node.limits.startup_check_bytes
        self._wakeup = Wakeup()
        self._snapshot_index = 0
        self._measured_index = 0
        self._measured_bytes = 0  # of the entries between these two indexes

    def notify(self) -> None:
        """Record that entries were applied."""
        node = self._node
        newest = node.snapshots.newest
        has_large_snapshot = newest is not None and newest.size_bytes > node.config.snapshot_bytes
        if node.application.has_bulk or has_large_snapshot:  # a snapshot outlasts the files that made it large
            self._wakeup.notify()

    async def run(self) -> None:
        """Background task: take a snapshot whenever only the log is too large. Raises ``StorageError``."""
        node = self._node
        if not self._limit_bytes or node.config.state_machine is not None:
            return  # this node has no such check

        while True:
            await self._wakeup.wait()
            if not await self._is_log_too_long():
                continue
            if not await self._is_state_small():
                await trio.sleep(LARGE_STATE_PAUSE_S)
            elif await node.snapshotter.cover(self._measured_index) is None:
                await trio.sleep(max(node.limits.snapshot_pause_s, node.comparisons.min_pause_s))

    async def _is_log_too_long(self) -> bool:
        """Return whether the log exceeds the limit without its chunks. Reads entries only if it does with them."""
        node = self._node
        snapshot_index = node.snapshotter.statistics().newest_index
        if snapshot_index != self._snapshot_index:
            self._snapshot_index = snapshot_index
            self._measured_index = snapshot_index
            self._measured_bytes = 0

        last = node.applier.applied_index
        unmeasured_bytes = node.log_reader.bytes_between(self._measured_index + 1, last)
        unmeasured_bytes += (last - self._measured_index) * FRAME_HEADER_BYTES
        if self._measured_bytes + unmeasured_bytes <= self._limit_bytes:
            return False

        while self._measured_index < last and self._measured_bytes <= self._limit_bytes:
            step_end = min(self._measured_index + STEP_ENTRIES, last)
            entries = await node.log_reader.read(self._measured_index + 1, step_end)
            if not entries:
                return False  # compacted meanwhile
            self._measured_bytes += sum(map(abridged_bytes, entries))
            self._measured_index = entries[-1].index
            await trio.lowlevel.checkpoint()
        return self._measured_bytes > self._limit_bytes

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
