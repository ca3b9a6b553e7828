"""Measures the space that files take in a node's log and newest snapshot, and how much of it is no longer needed.

All figures come from the stored data. So they cover every way in which a file can go away, and outlast a restart.
"""

from collections.abc import Iterable
from typing import Final, NamedTuple

from telegraft.impl.chat.node.log_sizes import LogSize
from telegraft.impl.chat.node.startup_check import abridged_bytes
from telegraft.impl.chat.store.logical_state import ADDED_TABLES
from telegraft.impl.chat.store.snapshots import SnapshotUnusable, read_rows
from telegraft.impl.node.node import Node
from telegraft.impl.raft.messages import Entry
from telegraft.impl.storage.errors import StorageError
from telegraft.impl.storage.snapshots import Snapshot, SnapshotStore
lazy from telegraft.impl.chat.out_of_process.proxy import AnyMachine

FILES: Final = next(table for table in ADDED_TABLES if table.name == "files")


class FileSpace(NamedTuple):
    """The result of one measurement."""

    applied_index: int
    snapshot_index: int
    removed_bytes: int  # of files that are gone, in the snapshot and the log after it
    covered_bytes: int  # of chunks in the log before the snapshot, which ``keep_entries`` has kept


class FileSpaceMeter:
    """Measures one node. It reads each snapshot once, and stops before its chunks."""

    def __init__(self, node: Node[AnyMachine], store: SnapshotStore) -> None:
        self._node = node
        self._store = store
        self._covered = LogSize(node.log_reader, _chunk_bytes)
        self._uncovered = LogSize(node.log_reader, _chunk_bytes)
        self._snapshot: Snapshot | None = None
        self._snapshot_file_bytes = 0

    def upper_bound_bytes(self) -> int:
        """Return a bound on the removed and covered bytes together, without reading anything."""
        node = self._node
        log_bytes = node.persistence.statistics().log.bytes
        totals = node.machine.progress.file_totals
        sent_bytes = totals.used_bytes - totals.upload_bytes
        return node.snapshotter.statistics().newest_bytes + log_bytes - sent_bytes

    async def measure(self) -> FileSpace | None:
        """Return None if the state, the snapshot and the log do not line up now. Raises ``StorageError``."""
        node = self._node
        snapshot = node.snapshots.newest
        snapshot_index = node.snapshots.newest_index
        base_index = node.driver.core.log.base.index
        progress = node.machine.progress
        if not base_index <= snapshot_index <= progress.applied_index:
            return None

        if snapshot != self._snapshot:
            self._snapshot_file_bytes = await node.run_blocking(self._file_bytes_in, snapshot) if snapshot else 0
            self._snapshot = snapshot

        self._covered.begin_after(base_index)
        self._uncovered.begin_after(snapshot_index)
        await self._covered.extend(snapshot_index)
        await self._uncovered.extend(progress.applied_index)
        if node.snapshots.newest != snapshot or self._uncovered.last_index != progress.applied_index:
            return None

        # An upload counts in full before its chunks arrive. That can delay a snapshot, but never repeats one.
        held_bytes = self._snapshot_file_bytes + self._uncovered.total_bytes
        removed_bytes = max(held_bytes - progress.file_totals.used_bytes, 0)
        return FileSpace(progress.applied_index, snapshot_index, removed_bytes, self._covered.total_bytes)

    def _file_bytes_in(self, snapshot: Snapshot) -> int:
        try:
            return min(_used_bytes(self._store.open(snapshot.base)), snapshot.size_bytes)
        except StorageError, SnapshotUnusable, FileNotFoundError:
            return snapshot.size_bytes  # it has been replaced, or is worth replacing


def _used_bytes(blocks: Iterable[bytes]) -> int:
    """Return ``FileTotals.used_bytes`` of the state in a snapshot."""
    files = (dict(zip(FILES.columns, row, strict=True)) for _, row in read_rows(blocks, (FILES.name,)))
    return sum(file["size"] for file in files if not file["is_removed"])


def _chunk_bytes(entry: Entry) -> int:
    return 0 if abridged_bytes(entry) else len(entry.payload)
