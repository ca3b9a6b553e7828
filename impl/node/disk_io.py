"""Waiting for disks: work that blocks runs in threads, and work that finds a disk full waits for room.

Theory of operation
-------------------
Two parts of a node must be able to write, the log and the state machine, and either may find the disk full. Both keep
their data, wait for room and try again; nothing is lost, and reads of applied entries go on. The core is told once when
the first writer runs out of room, and once when all have it again.

A disk may also hang. Code that reads a file in the node's own thread would then stop the whole node, so it checks
``DiskRoom.may_hang`` before.

SQLite tells a full file system from a broken one. But it reports an exhausted quota, or a file at the limit of its
size, as a failed write. Then the node tests whether a file as long as the database can grow.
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
"""Between attempts to write to a full disk: soon after an operator has made room, rare enough to cost nothing."""

HANGS_AFTER_S = 0.1
"""The longest time that a write of the log takes on a disk that is merely busy."""

FULL_CODES = frozenset({sqlite3.SQLITE_FULL, sqlite3.SQLITE_IOERR_SHMSIZE})
"""SQLite's codes for a lack of room for the database or its -wal file. The transaction is rolled back, and succeeds
once there is room."""

UNCLEAR_CODES = frozenset({sqlite3.SQLITE_IOERR_WRITE, sqlite3.SQLITE_CANTOPEN})
"""SQLite's codes for a failed write, or a file that could not be made, for want of room or for another reason."""

PROBE_BYTES = 64 * 1024
"""More than a page with its header: where SQLite could not write one, this does not fit either."""

T = TypeVar("T")
log = structlog.get_logger()


class RunBlocking(Protocol):
    """Runs a function that may block, and waits for its end whatever is cancelled meanwhile."""

    async def __call__(self, function: Callable[..., T], /, *arguments: Any) -> T: ...


class InThread:
    """Worker threads for the node's files alone: in trio's common pool, other work may hang, name resolution say."""

    def __init__(self, threads: int) -> None:
        self._limiter = trio.CapacityLimiter(threads)

    async def __call__(self, function: Callable[..., T], /, *arguments: Any) -> T:
        return await trio.to_thread.run_sync(function, *arguments, limiter=self._limiter)


def is_full(error: sqlite3.OperationalError | OSError, database: Path | None = None) -> bool:
    """Whether a write failed for want of room alone. Where the error leaves that open, a file beside the ``database``
    is written to find out, and removed."""
    if isinstance(error, OSError):
        return lacks_room(error)
    code = getattr(error, "sqlite_errorcode", None)
    return code in FULL_CODES or (code in UNCLEAR_CODES and database is not None and not _can_grow(database))


def _can_grow(database: Path) -> bool:
    """Whether a file that is as long as the database or its journal, whichever is longer, could be longer still."""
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
    """The writers that wait for room, and whether the disk still does its work."""

    def __init__(self, post: Callable[[Event], None]) -> None:
        self._post = post
        self._waiting: set[str] = set()
        self.log_writes_since_s = math.inf
        """When the present write of the log began, which may wait for room; infinity if there is none."""

    @property
    def may_hang(self) -> bool:
        """Whether the log has waited for the disk for longer than usual."""
        return current_time() > self.log_writes_since_s + HANGS_AFTER_S

    @property
    def is_full(self) -> bool:
        return bool(self._waiting)

    def is_lacked_by(self, writer: str) -> bool:
        """Whether this writer waits for room."""
        return writer in self._waiting

    async def wait_for(self, writer: str, error: Exception) -> None:
        """This writer found the disk full: wait before it tries again."""
        self.lacks(writer, error)
        await trio.sleep(RETRY_S)

    def lacks(self, writer: str, error: Exception) -> None:
        """This writer found the disk full. It waits ``RETRY_S`` in its own way before it tries again."""
        if not self._waiting:
            self._post(DiskSpace(True))
        if writer not in self._waiting:
            log.warning("disk full: writes wait for room, reads go on", writer=writer, error=str(error))
        self._waiting.add(writer)

    def found(self, writer: str) -> None:
        """This writer has written."""
        if writer in self._waiting:
            self._waiting.remove(writer)
            log.info("the disk has room again", writer=writer)
            if not self._waiting:
                self._post(DiskSpace(False))
