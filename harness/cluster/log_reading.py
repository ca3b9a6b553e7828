"""Reads a log in bounded memory, even while it grows or loses its middle (``telegraft.harness.cluster.reaper``).

An offset counts all bytes that were ever written to the log. After a cut, it is no position in the file.
"""

import fcntl
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from telegraft.harness.cluster import reaper
from telegraft.harness.cluster.log_entries import ANSI_COLOR
from telegraft.harness.message import quotable

CHUNK_BYTES = 1 << 20

MAX_LINE_COLUMNS = 4000


class Piece(NamedTuple):
    """Bytes that were written in a row, from the offset ``start``."""

    start: int
    data: bytes

    @property
    def end(self) -> int:
        return self.start + len(self.data)


class _Log:
    """An open log, which nobody cuts meanwhile."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._omitted = reaper.omitted_bytes(descriptor)
        self._shift = self._omitted - reaper.CUT_NOTE_BYTES if self._omitted else 0  # of all that follows the cut
        self.written_bytes = os.fstat(descriptor).st_size + self._shift

    def read(self, start: int, max_bytes: int) -> Piece:
        if self._omitted and start < reaper.KEPT_BYTES:
            return Piece(start, os.pread(self._descriptor, min(max_bytes, reaper.KEPT_BYTES - start), start))
        if self._omitted:
            start = max(start, reaper.KEPT_BYTES + self._omitted)
        return Piece(start, os.pread(self._descriptor, max_bytes, start - self._shift))


@contextmanager
def _opened(log: Path) -> Iterator[_Log]:
    with log.open("rb", buffering=0) as file, reaper.locked(file.fileno(), fcntl.LOCK_SH):
        yield _Log(file.fileno())


def written_bytes(log: Path) -> int:
    """Return the offset of the log's end."""
    with _opened(log) as opened:
        return opened.written_bytes


def read_from(log: Path, start: int, max_bytes: int) -> Piece:
    """Return the first bytes that the log still has from the offset ``start``. They end where it was cut."""
    with _opened(log) as opened:
        return opened.read(start, max_bytes)


def read_end(log: Path, start: int, max_bytes: int) -> Piece:
    """Return the last bytes of the log, and none from before the offset ``start``."""
    with _opened(log) as opened:
        return opened.read(max(start, opened.written_bytes - max_bytes), max_bytes)


def last_lines(log: Path, count: int, start: int = 0) -> list[str]:
    """Quote at most ``count`` lines from the log's last chunk, and none from before the offset ``start``."""
    text = ANSI_COLOR.sub("", read_end(log, start, CHUNK_BYTES).data.decode(errors="replace"))
    return [quotable(line.expandtabs(4), MAX_LINE_COLUMNS) for line in text.splitlines()[-count:]]


def contains(log: Path, text: bytes, start: int = 0) -> bool:
    """Return whether the log has this text after the offset ``start``."""
    overlap = b""  # the text may span two chunks
    while (piece := read_from(log, start, CHUNK_BYTES)).data:
        window = overlap + piece.data
        if text in window:
            return True
        overlap = window[-len(text) :]
        start = piece.end
    return False


class LineSearch:
    """Looks for a line in a growing log, from the offset ``start``. It skips lines that are longer than a chunk."""

    def __init__(self, log: Path, is_wanted: Callable[[bytes], bool], start: int) -> None:
        self._log = log
        self._is_wanted = is_wanted
        self._offset = start  # nothing before it is read again
        self._unfinished = b""  # the line at that offset, up to the size of a chunk
        self._is_found = False

    def is_found(self) -> bool:
        while not self._is_found and (piece := read_from(self._log, self._offset, CHUNK_BYTES)).data:
            *lines, rest = (self._unfinished + piece.data).split(b"\n")
            self._is_found = any(self._is_wanted(line + b"\n") for line in lines if len(line) < CHUNK_BYTES)
            self._unfinished = rest[:CHUNK_BYTES]
            self._offset = piece.end
        return self._is_found
