"""Records outside the log which frame was synced last, so that a log whose end is zeroed or deleted reads as damaged.

The marker is written after the frame is durable, and so never names a frame that a crash could tear. It is not synced
itself, because a second sync per write would double the latency. After a power loss it may therefore name an earlier
frame, or be unreadable, which raises no false alarm.
"""

from __future__ import annotations

import struct
from contextlib import suppress
from pathlib import Path

from impl.runtime.checksum import extend_crc32c
from impl.storage.checksummed_file import read_if_exists
from impl.storage.codec import frame_seed
from impl.storage.disk import Disk, DiskFile
from impl.storage.errors import disk_operation, is_out_of_space
from impl.storage.identity import Identity

SYNC_MARKER_FILE = "log.synced"

_SEQUENCE = struct.Struct("<Q")
_MARKER = struct.Struct("<QI")  # the frame's sequence number, and the CRC of that number


def _encode(seed: int, sequence: int) -> bytes:
    return _MARKER.pack(sequence, extend_crc32c(seed, _SEQUENCE.pack(sequence)))


def read_synced_sequence(disk: Disk, directory: Path, identity: Identity) -> int:
    """Return the sequence number of a frame that is known to have been durable, or 0. Raises ``StorageFailed``."""
    content = read_if_exists(disk, directory / SYNC_MARKER_FILE) or b""
    if len(content) < _MARKER.size:
        return 0
    sequence: int = _SEQUENCE.unpack_from(content)[0]
    return sequence if content.startswith(_encode(frame_seed(identity), sequence)) else 0


def remove_sync_marker(disk: Disk, directory: Path) -> None:
    """Remove the marker of a log that is replaced. The caller syncs the directory. Raises ``StorageFailed``."""
    with disk_operation("remove", directory / SYNC_MARKER_FILE), suppress(FileNotFoundError):
        disk.remove(directory / SYNC_MARKER_FILE)


class SyncMarker:
    """Writes the marker of an open log. Methods raise ``OSError``, except that a full disk only leaves it behind."""

    def __init__(self, disk: Disk, directory: Path, identity: Identity) -> None:
        self.path = directory / SYNC_MARKER_FILE
        self._disk = disk
        self._seed = frame_seed(identity)
        self._file: DiskFile | None = None

    def write(self, sequence: int) -> None:
        try:
            (self._file or self._open()).write(0, _encode(self._seed, sequence))
        except OSError as error:
            if not is_out_of_space(error):
                raise

    def _open(self) -> DiskFile:
        try:
            self._file = self._disk.open_file(self.path)
        except FileNotFoundError:
            self._file = self._disk.open_file(self.path, create=True)
        return self._file

    def close(self) -> None:
        if self._file is not None:
            self._file.close()
