"""Disk space that the log keeps free for the frames that a node must write on a full disk: votes and bases.

Theory of operation
-------------------
A segment is allocated in full before it is used. On most file systems a write into it then needs no more room. Others
never overwrite (btrfs, ZFS), or share blocks with a copy (snapshots, reflinks): there each write takes new blocks and
fails on a full disk like any other. So the log keeps a few reserve files beside its segments. If there is no room for a
frame without entries (a vote) or with a base, one reserve file is emptied and the frame is written again. The same
holds for writes that an opening must repeat.

There are several files, emptied one at a time, because other files of the node may take the room that becomes free.
They hold random bytes: the file system could compress other content, or share it between nodes. Once a file was needed,
all have to be complete again before the log takes entries. An emptied file stays, so that the next process knows that
the reserve was used.
"""

from __future__ import annotations

import os
from pathlib import Path

from impl.storage.disk import Disk
from impl.storage.errors import disk_operation
from impl.storage.segments import make_draft, remove_draft

FILE_BYTES = 1024 * 1024
"""The size of one file: a block of 4 KiB for each of 250 votes, or several of the largest records of a copy-on-write
file system."""

SEGMENT_PART = 4
"""The reserve is at most a quarter of a segment's size: 4 files beside segments of 16 MiB, none beside very small
ones."""


def files_beside(segment_bytes: int) -> int:
    """The number of reserve files beside segments of this size."""
    return segment_bytes // SEGMENT_PART // FILE_BYTES


class Reserve:
    """The reserve files of one log. For one thread at a time."""

    def __init__(self, disk: Disk, directory: Path, segment_bytes: int) -> None:
        self._disk = disk
        self._missing = [directory / f"log.reserve-{number + 1}" for number in range(files_beside(segment_bytes))]
        self._kept: list[Path] = []
        self.is_spent = False
        """Whether a write has used the reserve, and not all files are complete again."""

    def open(self) -> None:
        """Find the files of an earlier process. Raises ``StorageFailed``."""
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
        """Make the files that are missing. Raises ``DiskFull`` and ``StorageFailed``."""
        while self._missing:
            path = self._missing[-1]
            remove_draft(self._disk, path)
            make_draft(self._disk, path, os.urandom(FILE_BYTES), FILE_BYTES).close()
            self._kept.append(self._missing.pop())
        self.is_spent = False

    def release(self) -> bool:
        """Free the room of one file; False if none is left. Raises ``StorageFailed``."""
        if not self._kept:
            return False
        self.is_spent = True
        path = self._kept.pop()
        self._missing.append(path)
        with disk_operation("truncate", path):
            file = self._disk.open_file(path)
            try:
                file.truncate(0)  # some file systems have no room to remove a file, unless it is empty
            finally:
                file.close()
        return True
