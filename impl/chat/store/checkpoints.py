"""Runs SQLite checkpoints, which copy committed pages from the -wal file into the database, while commits continue.

A checkpoint blocks its connection for 50 to 150 ms, or several hundred on a busy disk, so it uses a separate connection
and thread. SQLite restarts the -wal file at the first commit after a checkpoint that copied everything. Under load,
checkpoints therefore repeat until one finishes before the next commit.

*The WAL-reset bug.* SQLite 3.7.0 to 3.51.2 can corrupt the database if a checkpoint begins with nothing to copy while
another connection's commit restarts the -wal file. No commit restarts the file while something is left to copy, so a
checkpoint runs only after a commit that began after the previous checkpoint ended.
"""

from __future__ import annotations

import threading
from pathlib import Path
from typing import Final

from impl.chat.store.database import open_reader

CHECKPOINT_BYTES: Final = 4 * 1024 * 1024
"""The -wal size that triggers a checkpoint: SQLite's default of 1000 pages."""

MAX_WAL_BYTES: Final = 128 * 1024 * 1024
"""The -wal size at which the state machine blocks until a checkpoint has copied everything."""


class Checkpoints:
    """Schedules and runs the checkpoints of one database; ``path`` is None in memory, where none are needed. Call
    ``commit_begins`` and ``committed`` from the state machine's thread."""

    def __init__(self, path: Path | None) -> None:
        self._path = path
        self._one_at_a_time = threading.Lock()
        self._is_closed = False
        self._begun = self._committed = 0  # numbers of commits
        self._begun_before = 0  # the commits that had begun by the end of the last checkpoint

    def commit_begins(self) -> None:
        self._begun += 1

    def committed(self) -> None:
        self._committed = self._begun

    def is_due(self, wal_bytes: int) -> bool:
        return wal_bytes >= CHECKPOINT_BYTES and self._committed > self._begun_before

    def make(self) -> None:
        """Run a checkpoint if there is something to copy. Thread-safe. Raises ``sqlite3.Error``."""
        with self._one_at_a_time:
            if self._path is None or self._is_closed or self._committed <= self._begun_before:
                return
            connection = open_reader(self._path)
            try:
                connection.execute("COMMIT")
                connection.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchone()
            finally:
                connection.close()
                self._begun_before = self._begun

    def close(self) -> None:
        """Wait for a running checkpoint and prevent further ones."""
        with self._one_at_a_time:
            self._is_closed = True
