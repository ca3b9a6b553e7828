"""Keeps a history readable if the disk fills up: it then ends with its last whole record."""

import io
from collections.abc import Callable
from pathlib import Path
from typing import Any


class HistoryFile(io.FileIO):
    """Takes one record for each write. After the first that fails, it calls ``on_failure`` and drops all others.

    A violation in the beginning of a history is one of the whole, whereas a gap could make up one.
    """

    def __init__(self, path: Path, on_failure: Callable[[OSError], None]) -> None:
        super().__init__(path, "wb")
        self._on_failure = on_failure
        self._whole_bytes = 0
        self._has_failed = False

    def write(self, record: Any, /) -> int:
        if not self._has_failed:
            try:
                self._append(record)
            except OSError as error:
                self._has_failed = True
                self._on_failure(error)
                self.truncate(self._whole_bytes)
        return len(record)

    def _append(self, record: bytes) -> None:
        written = 0
        while written < len(record):  # a disk with room for a part takes that, and fails only the next write
            written += super().write(record[written:])
        self._whole_bytes += written
