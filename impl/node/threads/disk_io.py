"""Runs blocking disk work on threads, and tracks whether the disk is full or hanging.

When the log or the state machine finds the disk full, it keeps its data and retries; reads of applied entries continue.
The core is notified when the first writer runs out of space and when all have recovered. Code that reads files on the
event loop must check ``DiskMonitor.may_hang`` first, or a hanging disk would stall the whole node.
"""

import math
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Protocol

import structlog
import trio

from telegraft.impl.node.threads.thread_start import run_once_started
from telegraft.impl.raft.events import DiskSpace, Event
from telegraft.impl.runtime import log_events
from telegraft.impl.runtime.event_loop import current_time
from telegraft.impl.storage.errors import DiskFull

RETRY_S = 0.5
"""Retry interval on a full disk."""

HANGS_AFTER_S = 0.1
"""The longest time that a write of the log takes on a disk that is merely busy."""

log = structlog.get_logger()


class RunBlocking(Protocol):
    """A callable that runs a blocking function and waits for it to finish, even if the caller is cancelled."""

    async def __call__[T](self, function: Callable[..., T], /, *arguments: Any) -> T: ...


class ThreadPool:
    """A thread pool for the node's file I/O. Trio's shared pool could be exhausted by hanging DNS lookups, say."""

    def __init__(self, threads: int) -> None:
        self._limiter = trio.CapacityLimiter(threads)

    async def __call__[T](self, function: Callable[..., T], /, *arguments: Any) -> T:
        return await run_once_started(partial(trio.to_thread.run_sync, limiter=self._limiter), function, *arguments)


async def run_detached[T](function: Callable[..., T], /, *arguments: Any) -> T:
    """Call a function on a thread that is abandoned if the caller is canceled."""
    return await run_once_started(partial(trio.to_thread.run_sync, abandon_on_cancel=True), function, *arguments)


async def run_once_space_allows[T](run_blocking: RunBlocking, function: Callable[..., T], /, *arguments: Any) -> T:
    """Repeat a blocking call for as long as it raises ``DiskFull``. With copy-on-write, even a removal can."""
    while True:
        with suppress(DiskFull):
            return await run_blocking(function, *arguments)
        await trio.sleep(RETRY_S)


class DiskMonitor:
    """Tracks which writers wait for disk space, and whether the disk is responsive."""

    def __init__(self, post: Callable[[Event], None]) -> None:
        self._post = post
        self._waiting: set[str] = set()
        self.log_writes_since_s = math.inf
        """Start time of the current log write, which may be waiting for space; infinity if idle."""

    @property
    def may_hang(self) -> bool:
        """Whether the disk may be hanging: the current log write has taken longer than ``HANGS_AFTER_S``."""
        return self.log_writes_since_s < math.inf and current_time() > self.log_writes_since_s + HANGS_AFTER_S

    @property
    def is_full(self) -> bool:
        return bool(self._waiting)

    def is_full_for(self, writer: str) -> bool:
        """Return whether a writer is waiting for disk space."""
        return writer in self._waiting

    def report_full(self, writer: str, error: Exception) -> None:
        """Record that a writer found the disk full. The caller waits ``RETRY_S`` before retrying."""
        if not self._waiting:
            self._post(DiskSpace(True))
        if writer not in self._waiting:
            log.warning(log_events.DISK_FULL, writer=writer, error=str(error))
        self._waiting.add(writer)

    def report_success(self, writer: str) -> None:
        """Record a successful write, clearing the writer's disk-full state."""
        if writer in self._waiting:
            self._waiting.remove(writer)
            log.info("disk space is available again", writer=writer)
            if not self._waiting:
                self._post(DiskSpace(False))
