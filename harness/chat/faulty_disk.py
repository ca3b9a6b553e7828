"""A real disk that becomes full, slow or hung as its control file says (``telegraft.harness.cluster.disk_control``).

- full: creating a file or directory, or growing a file, fails with ENOSPC. Overwriting, removing and truncating work.
- slow: each sync takes ``slow_ms`` longer.
- hung: a sync blocks until the fault heals, for at most ``HANG_MAX_S``.

This covers the log and the snapshots. SQLite writes the state machine's database itself, so only *full* affects it
(``FaultyConnection``).
"""

import errno
import os
import sqlite3
import threading
import time
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Any

from telegraft.harness.cluster.disk_control import HEALTHY_DISK, DiskState, read_state
from telegraft.impl.storage.disk import RealDisk, RealFile

POLL_INTERVAL_S = 0.01
"""The maximum delay before a fault takes effect: one node tick."""

HANG_MAX_S = 60.0
"""Longer than any scheduled fault; unblocks a node whose harness has died."""

SPILL_RATE = 0.1
"""The share of a transaction's statements that need the disk."""


class Faults:
    """Reads the current disk faults from the control file. Thread-safe."""

    def __init__(
        self,
        path: Path,
        *,
        clock_s: Callable[[], float] = time.monotonic,
        sleep: Callable[[float], None] = time.sleep,
    ) -> None:
        self._path = path
        self._clock_s = clock_s
        self._sleep = sleep
        self._reload_at_s = float("-inf")
        self._version: tuple[int, int] | None = None
        self._state = HEALTHY_DISK
        self._lock = threading.Lock()

    def state(self) -> DiskState:
        """Return the control file's state, cached for ``POLL_INTERVAL_S``. Raises if the file is unreadable."""
        with self._lock:
            now_s = self._clock_s()
            if now_s >= self._reload_at_s:
                self._reload_at_s = now_s + POLL_INTERVAL_S
                self._reload()
            return self._state

    def _reload(self) -> None:
        try:
            stat = os.stat(self._path)
        except FileNotFoundError:
            self._version = None
            self._state = HEALTHY_DISK
            return
        version = (stat.st_ino, stat.st_mtime_ns)
        if version != self._version:
            self._state = read_state(self._path)
            self._version = version

    def raise_if_full(self, path: str) -> None:
        """Raise ``OSError`` (ENOSPC) if the disk is full."""
        if self.state().full:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), path)

    def before_sync(self) -> None:
        """Wait as long as the disk is slow or hung."""
        self._sleep(self.state().slow_ms / 1000)
        give_up_s = self._clock_s() + HANG_MAX_S
        while self.state().hung and self._clock_s() < give_up_s:
            self._sleep(POLL_INTERVAL_S)


class FaultyConnection(sqlite3.Connection):
    """A connection whose transactions cannot write while ``is_full()``: their commits fail with ``SQLITE_FULL``.

    With ``random``, so do some statements before the commit, as when SQLite spills its cache. SQLite then undoes either
    the statement or the whole transaction.
    """

    def __init__(self, is_full: Callable[[], bool], random: Random | None, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._is_full = is_full
        self._random = random
        self._changes_before = 0  # the current transaction

    def execute(self, sql: str, parameters: Any = (), /) -> sqlite3.Cursor:
        self._before_statement(sql)
        return super().execute(sql, parameters)

    def executemany(self, sql: str, parameters: Any, /) -> sqlite3.Cursor:
        self._before_statement(sql)
        return super().executemany(sql, parameters)

    def _before_statement(self, sql: str) -> None:
        """Raise the error with which a statement fails, if any."""
        if not self.in_transaction:
            self._changes_before = self.total_changes
            return
        has_changes = self.total_changes > self._changes_before
        if not has_changes or not self._is_full() or sql.startswith("ROLLBACK"):
            return

        if sql == "COMMIT":
            self.rollback()
            raise sqlite_error("SQLITE_FULL")
        if self._random is None:
            return

        draw = self._random.random()
        if draw < SPILL_RATE / 2:
            self.rollback()
        if draw < SPILL_RATE:
            raise sqlite_error("SQLITE_FULL")


def sqlite_error(name: str) -> Exception:
    """Return the exception that Python raises for one of SQLite's result codes."""
    if name == "SQLITE_NOMEM":
        return MemoryError()
    kind = sqlite3.DatabaseError if name == "SQLITE_CORRUPT" else sqlite3.OperationalError
    error = kind("database or disk is full" if name == "SQLITE_FULL" else name)
    error.sqlite_errorcode = getattr(sqlite3, name)
    return error


class FaultyFile(RealFile):
    """A file on a ``FaultyDisk``."""

    def __init__(self, file: RealFile, name: str, faults: Faults) -> None:
        """Take over the descriptor of ``file``, which must not be used afterward."""
        super().__init__(file._descriptor)
        self._name = name
        self._faults = faults

    def write(self, offset: int, data: bytes) -> None:
        if offset + len(data) > os.fstat(self._descriptor).st_size:
            self._faults.raise_if_full(self._name)
        super().write(offset, data)

    def allocate(self, size_bytes: int) -> None:
        self._faults.raise_if_full(self._name)
        super().allocate(size_bytes)

    def sync(self) -> None:
        self._faults.before_sync()
        super().sync()


class FaultyDisk(RealDisk):
    """The operating system's files, on a disk that a control file makes full, slow or hung."""

    def __init__(self, faults: Faults) -> None:
        super().__init__()
        self._faults = faults

    def make_directory(self, path: Path) -> None:
        self._faults.raise_if_full(str(path))
        super().make_directory(path)

    def open_file(self, path: Path, *, create: bool = False) -> FaultyFile:
        if create:
            self._faults.raise_if_full(str(path))
        return FaultyFile(super().open_file(path, create=create), str(path), self._faults)

    def sync_directory(self, path: Path) -> None:
        self._faults.before_sync()
        super().sync_directory(path)
