"""Records outside the log which frame was synced last, so that a log whose end is zeroed or deleted reads as damaged.

The marker is written after the frame is durable, and so never names a frame that a crash could tear. It is not synced
itself, because a second sync per write would double the latency. After a power loss it may therefore name an earlier
frame, or be unreadable, which raises no false alarm.

A second part, which version 0.5.0 did not write, names the log's last entry. It tells how much a damaged log has lost.
"""

import struct
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from telegraft.impl.runtime.checksum import extend_crc32c
from telegraft.impl.storage.checksummed_file import read_if_exists
from telegraft.impl.storage.codec import frame_seed
from telegraft.impl.storage.disk import Disk, DiskFile
from telegraft.impl.storage.errors import disk_operation, is_out_of_space
from telegraft.impl.storage.identity import Identity
from telegraft.impl.storage.spans import Position

SYNC_MARKER_FILE = "log.synced"

_SEQUENCE = struct.Struct("<Q")
_END = struct.Struct("<QQ")  # term and index
_CRC = struct.Struct("<I")  # follows each part, and covers the parts so far
_END_OFFSET = _SEQUENCE.size + _CRC.size


class Synced(NamedTuple):
    """A frame that is known to have been durable, and the log's last entry at that time. Zeros mean unknown."""

    sequence: int = 0
    end: Position = Position()


def _encode(seed: int, sequence: int, end: Position) -> bytes:
    first = _SEQUENCE.pack(sequence)
    second = _END.pack(*end)
    first_crc = extend_crc32c(seed, first)
    return first + _CRC.pack(first_crc) + second + _CRC.pack(extend_crc32c(first_crc, second))


def read_sync_marker(disk: Disk, directory: Path, identity: Identity) -> Synced:
    """Return the intact parts of the marker. Raises ``StorageFailed``."""
    content = read_if_exists(disk, directory / SYNC_MARKER_FILE) or b""
    padded = content.ljust(_END_OFFSET + _END.size, b"\0")
    (sequence,) = _SEQUENCE.unpack_from(padded)
    end = Position(*_END.unpack_from(padded, _END_OFFSET))

    intact = _encode(frame_seed(identity), sequence, end)
    if content.startswith(intact):
        return Synced(sequence, end)
    return Synced(sequence) if content.startswith(intact[:_END_OFFSET]) else Synced()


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

    def write(self, sequence: int, end: Position) -> None:
        try:
            (self._file or self._open()).write(0, _encode(self._seed, sequence, end))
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
