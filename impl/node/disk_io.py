"""Runs blocking disk work on threads, and tracks whether the disk is full or hanging.

When the log or the state machine finds the disk full, it keeps its data and retries; reads of applied entries continue.
The core is notified when the first writer runs out of space and when all have recovered. Code that reads files on the
event loop must check ``DiskRoom.may_hang`` first, or a hanging disk would stall the whole node.

SQLite reports an exhausted quota or a file size limit as a generic write error, so ``is_full`` probes for those.
"""

from __future__ import annotations

import math
import os
import sqlite3
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Protocol, TypeVar

import structlog
import trio

from impl.raft.events import DiskSpace, Event
from impl.runtime.event_loop import current_time
from impl.storage.disk import FILE_MODE
from impl.storage.errors import lacks_room

RETRY_S = 0.5
"""Retry interval on a full disk."""

HANGS_AFTER_S = 0.1
"""The longest time that a write of the log takes on a disk that is merely busy."""

FULL_CODES = frozenset({sqlite3.SQLITE_FULL, sqlite3.SQLITE_IOERR_SHMSIZE})
"""SQLite's out-of-space codes for the database or its -wal file. The transaction rolls back and can be retried."""

UNCLEAR_CODES = frozenset({sqlite3.SQLITE_IOERR_WRITE, sqlite3.SQLITE_CANTOPEN})
"""SQLite's codes for a failed write or open, which may or may not mean that the disk is full."""

PROBE_BYTES = 64 * 1024
"""Larger than a page with its header, so the probe fails wherever SQLite's write did."""

T = TypeVar("T")
log = structlog.get_logger()


class RunBlocking(Protocol):
    """Runs a blocking function and waits for it to finish, even if cancelled."""

    async def __call__(self, function: Callable[..., T], /, *arguments: Any) -> T: ...


class InThread:
    """A thread pool for the node's files. In trio's shared pool, other work such as DNS lookups may hang."""

    def __init__(self, threads: int) -> None:
        self._limiter = trio.CapacityLimiter(threads)

    async def __call__(self, function: Callable[..., T], /, *arguments: Any) -> T:
        return await trio.to_thread.run_sync(function, *arguments, limiter=self._limiter)


def is_full(error: sqlite3.OperationalError | OSError, database: Path | None = None) -> bool:
    """Return whether a write failed for lack of space. Ambiguous errors are resolved with a temporary probe file next
    to ``database``."""
    if isinstance(error, OSError):
        return lacks_room(error)
    code = getattr(error, "sqlite_errorcode", None)
    return code in FULL_CODES or (code in UNCLEAR_CODES and database is not None and not _can_grow(database))


def _can_grow(database: Path) -> bool:
    """Return whether a file can grow beyond the size of both the database and its journal."""
    probe = database.with_name(database.name + ".probe")
    length = 0
    for file in (database, database.with_name(database.name + "-wal")):
        with suppress(OSError):
            length = max(length, file.stat().st_size)
    try:
        descriptor = os.open(probe, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, FILE_MODE)
        try:
            data = os.urandom(PROBE_BYTES)
            while data:
                written = os.pwrite(descriptor, data, length)
                data, length = data[written:], length + written
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
            os.unlink(probe)
    except OSError as error:
        return not lacks_room(error)
    return True


class DiskRoom:
    """Tracks which writers wait for disk space, and whether the disk is responsive."""

    def __init__(self, post: Callable[[Event], None]) -> None:
        self._post = post
        self._waiting: set[str] = set()
        self.log_writes_since_s = math.inf
        """Start time of the current log write, which may be waiting for space; infinity if idle."""

    @property
    def may_hang(self) -> bool:
        """Whether the log has waited for the disk for longer than usual."""
        return current_time() > self.log_writes_since_s + HANGS_AFTER_S

    @property
    def is_full(self) -> bool:
        return bool(self._waiting)

    def is_full_for(self, writer: str) -> bool:
        """Return whether a writer is waiting for disk space."""
        return writer in self._waiting

    async def wait_for(self, writer: str, error: Exception) -> None:
        """Record that a writer found the disk full, and sleep until its next retry."""
        self.lacks(writer, error)
        await trio.sleep(RETRY_S)

    def lacks(self, writer: str, error: Exception) -> None:
        """Record that a writer found the disk full. The caller waits ``RETRY_S`` before retrying."""
        if not self._waiting:
            self._post(DiskSpace(True))
        if writer not in self._waiting:
            log.warning("disk full: writes wait for free space, reads continue", writer=writer, error=str(error))
        self._waiting.add(writer)

    def found(self, writer: str) -> None:
        """Record a successful write, clearing the writer's disk-full state."""
        if writer in self._waiting:
            self._waiting.remove(writer)
            log.info("disk space is available again", writer=writer)
            if not self._waiting:
                self._post(DiskSpace(False))
