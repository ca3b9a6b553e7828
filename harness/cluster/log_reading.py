"""Reads a node's log in bounded memory. A log, and even one line of it, may have hundreds of megabytes."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

CHUNK_BYTES = 1 << 20

MAX_LINE_CHARS = 4000
"""A longer line is quoted without its middle."""


def last_lines(log: Path, count: int, start: int = 0) -> list[str]:
    """Return at most ``count`` lines from the log's last chunk, and none from before the offset ``start``."""
    with log.open("rb") as file:
        size = file.seek(0, os.SEEK_END)
        file.seek(max(start, size - CHUNK_BYTES))
        lines = file.read(CHUNK_BYTES).decode(errors="replace").splitlines()
    return [_shortened(line) for line in lines[-count:]]


def _shortened(line: str) -> str:
    half = MAX_LINE_CHARS // 2
    return line if len(line) <= MAX_LINE_CHARS else f"{line[:half]} [...] {line[-half:]}"


def contains(log: Path, text: bytes, start: int = 0) -> bool:
    """Return whether the log has this text after the offset ``start``."""
    overlap = b""  # the text may span two chunks
    with log.open("rb") as file:
        file.seek(start)
        while chunk := file.read(CHUNK_BYTES):
            window = overlap + chunk
            if text in window:
                return True
            overlap = window[-len(text) :]
    return False


class LineSearch:
    """Looks for a line in a growing log, from the offset ``start``. It skips lines that are longer than a chunk."""

    def __init__(self, log: Path, is_wanted: Callable[[bytes], bool], start: int) -> None:
        self._log = log
        self._is_wanted = is_wanted
        self._offset = start  # nothing before it is read again
        self._is_in_long_line = False

    def is_found(self) -> bool:
        with self._log.open("rb") as file:
            file.seek(self._offset)
            while line := file.readline(CHUNK_BYTES):
                is_complete = line.endswith(b"\n")
                if is_complete and not self._is_in_long_line and self._is_wanted(line):
                    return True
                if not is_complete and len(line) < CHUNK_BYTES:  # its writer has not finished it
                    break
                self._is_in_long_line = not is_complete
                self._offset += len(line)
        return False
