"""Reads the snapshot and the log of a stopped node, without changing its data directory."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path

from impl.node.data_directory import log_contains
from impl.raft.log import RaftLog
from impl.raft.messages import Base, Entry
from impl.storage.codec import frame_seed
from impl.storage.disk import Disk, find_file
from impl.storage.errors import SnapshotNeeded
from impl.storage.identity import Identity
from impl.storage.initialization import SNAPSHOTS_FOLDER, check_formatted
from impl.storage.recovery import Recovery, read_extent
from impl.storage.snapshot_file import payload, read_header


class StoredLog:
    """The log and snapshots in a data directory. The caller must hold its lock. Methods raise ``StorageError``."""

    def __init__(self, disk: Disk, directory: Path, identity: Identity) -> None:
        self._disk = disk
        self._directory = directory
        self._seed = frame_seed(identity)
        self._log = Recovery(directory, check_formatted(disk, directory), disk.read_file, identity, max_memory_bytes=0)
        self._log.run()
        self._log.check_tail(disk)
        self.base_index = self._log.end.base_index
        folder = directory / SNAPSHOTS_FOLDER
        names = sorted(disk.list_directory(folder), reverse=True) if find_file(disk, folder) is not None else []
        self._snapshots = [folder / name for name in names if "." not in name]

    def end(self) -> Base:
        """Return the last entry that the node has, whether or not it is committed."""
        log = RaftLog(self._log.entries, self._log.base)
        newest = read_header(self._disk, self._snapshots[0])[0].base if self._snapshots else Base()
        # A node that stopped just after receiving a snapshot has not reset its log yet.
        return log.base_at(log.last_index) if log_contains(newest, self._log.base, self._log.entries) else newest

    def up_to(self, index: int) -> tuple[Iterable[bytes] | None, Iterator[Entry]]:
        """Return the newest snapshot at or before ``index`` (None if there is none), and the entries that follow it."""
        bases = ((read_header(self._disk, path)[0].base.index, path) for path in self._snapshots)
        after, snapshot = next(((base, path) for base, path in bases if base <= index), (0, None))
        if after < self.base_index:
            raise SnapshotNeeded(self._directory, self.base_index)
        extents = self._log.segments.extents(after + 1, index) if after < index else ()
        entries = (entry for one in extents for entry in read_extent(self._disk, self._directory, self._seed, one))
        return None if snapshot is None else payload(self._disk, snapshot), entries
