"""Reserve disk space so that a node can still record a vote or compact its log on a full disk.

Segments are preallocated, but with copy-on-write (btrfs, ZFS, file system snapshots, reflinks) every write still needs
new blocks. If a frame without entries, a frame with a base or a rewrite during recovery fails for lack of space, one
reserve file is truncated and the write is retried.

Files are released one at a time, because other files may take the freed space. They hold random bytes to defeat
compression and deduplication. Once one is used, the log accepts no entries until all are restored. A truncated file is
kept, so that the next process knows the reserve was used.
"""

import os
from contextlib import closing
from pathlib import Path

from telegraft.impl.storage.disk import Disk
from telegraft.impl.storage.errors import disk_operation
from telegraft.impl.storage.segments import remove_draft, write_draft

FILE_BYTES = 1024 * 1024
"""Enough for 250 votes in 4 KiB blocks, or for several of a copy-on-write file system's largest records."""

SEGMENT_PART = 4
"""The reserve is at most a quarter of the segment size: 4 files for 16 MiB segments, none for very small ones."""


def reserve_file_count(segment_bytes: int) -> int:
    """Return how many placeholder files reserve emergency disk space for a log with this segment size."""
    return segment_bytes // SEGMENT_PART // FILE_BYTES


class Reserve:
    """Placeholder files that hold disk space for the log to use when the disk is full. Not thread-safe."""

    def __init__(self, disk: Disk, directory: Path, segment_bytes: int) -> None:
        self._disk = disk
        self._missing = [directory / f"log.reserve-{number + 1}" for number in range(reserve_file_count(segment_bytes))]
        self._kept: list[Path] = []
        self.is_spent = False
        """Whether a write has used the reserve, and not all files are complete again."""

    def check_invariants(self) -> None:
        assert self._missing or not self.is_spent, "a spent reserve has a file to restore"
        for path in self._missing:
            assert path not in self._kept, "a file is either complete or missing"

    def open(self) -> None:
        """Find existing space-reserving files, and note if one was already emptied. Raises ``StorageFailed``."""
        for path in list(self._missing):
            with disk_operation("read", path):
                try:
                    size_bytes = self._disk.file_size(path)
                except FileNotFoundError:
                    continue
            if size_bytes == FILE_BYTES:
                self._missing.remove(path)
                self._kept.append(path)
            else:
                self.is_spent = True

    def make(self) -> None:
        """Create the space-reserving files that are missing or were emptied. Raises ``DiskFull``, ``StorageFailed``."""
        while self._missing:
            path = self._missing[-1]
            remove_draft(self._disk, path)
            write_draft(self._disk, path, os.urandom(FILE_BYTES), FILE_BYTES)
            self._kept.append(self._missing.pop())
        self.is_spent = False

    def release(self) -> bool:
        """Free space by truncating one reserve file. Return False if none is left. Raises ``StorageFailed``."""
        if not self._kept:
            return False
        self.is_spent = True
        path = self._kept.pop()
        self._missing.append(path)
        with disk_operation("truncate", path), closing(self._disk.open_file(path)) as file:
            file.truncate(0)  # on some full file systems, removing a nonempty file fails
        return True
