"""Checkpoints: committed pages are copied from the -wal file into the database, while further commits go on.

Theory of operation
-------------------
A checkpoint waits for the disk: 50 to 150 ms, several hundred on a busy one. The connection that makes it can do
nothing else meanwhile, so another connection makes the checkpoints, in another thread. SQLite restarts the -wal file
with the first commit after a checkpoint that has copied everything. Under load, commits go on during a checkpoint, so
another one follows, until one finishes before the next commit.

*Only if there is something to copy.* SQLite 3.7.0 to 3.51.2 may damage the database if a checkpoint begins with nothing
left to copy, while a commit of another connection restarts the -wal file (the WAL-reset bug). No commit restarts the
file while something is left to copy. So a checkpoint begins only after a commit that began after the end of the last
checkpoint.
"""

from __future__ import annotations

import threading
from pathlib import Path
from typing import Final

from impl.chat.store.database import open_reader

CHECKPOINT_BYTES: Final = 4 * 1024 * 1024
"""The length of a -wal file that is worth copying: SQLite's own default of 1000 pages."""

MAX_WAL_BYTES: Final = 128 * 1024 * 1024
"""The greatest length of the -wal file under constant load. Then the state machine waits until all of it is copied."""


class Checkpoints:
    """The checkpoints of one database. A database in memory has no ``path``, and needs none. ``commit_begins`` and
    ``committed`` are for the thread of the state machine."""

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
        """Copy the committed pages into the database; for any thread. Raises ``sqlite3.Error``."""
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
        """Wait for the checkpoint that is being made, and make no more: the state machine closes the database."""
        with self._one_at_a_time:
            self._is_closed = True
