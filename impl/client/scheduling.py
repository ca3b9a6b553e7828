"""Defines how a client waits: in an event loop, or by blocking its thread.

Retries, coalescing, subscriptions and paging are written once, as coroutines that wait only through a ``Scheduler`` and
an ``telegraft.impl.client.http.exchange.Http``. With their blocking variants, such a coroutine never suspends, so
``run_blocking`` can run it on the caller's stack like an ordinary function.
"""

import threading
import time
from collections.abc import Coroutine, Hashable
from contextlib import AbstractContextManager, nullcontext
from typing import Any, Protocol
lazy import asyncio

lazy import anyio
lazy import anyio.lowlevel

MAX_BLOCKING_S = 1e6
"""Replaces a longer timeout, such as infinity, which locks and sockets do not accept."""


class Latch(Protocol):
    """An event that is set once."""

    def set(self) -> None: ...

    async def wait_until(self, deadline: float) -> None: ...


class Scheduler(Protocol):
    def now(self) -> float:
        """Return the time in seconds on the clock to which deadlines refer."""

    async def sleep(self, seconds: float) -> None: ...

    async def checkpoint(self) -> None:
        """Let other tasks run."""

    def new_latch(self) -> Latch: ...

    def shielded(self) -> AbstractContextManager[object]:
        """Return a context in which a cancelled task can still wait."""

    def event_loop(self) -> Hashable:
        """Identify the only event loop that may use a new latch. Return None if any thread may."""

    def blocked_thread(self) -> int | None:
        """Return the id of the thread that a wait would block, or None if it would only suspend a task."""


class AsyncScheduler:
    """Waits under asyncio or trio."""

    def now(self) -> float:
        return anyio.current_time()

    async def sleep(self, seconds: float) -> None:
        await anyio.sleep(seconds)

    async def checkpoint(self) -> None:
        await anyio.lowlevel.checkpoint()

    def new_latch(self) -> Latch:
        return _AsyncLatch()

    def shielded(self) -> AbstractContextManager[object]:
        return anyio.CancelScope(shield=True)

    def event_loop(self) -> Hashable:
        return asyncio_loop() or threading.get_ident()  # only asyncio can stop a loop that still has tasks

    def blocked_thread(self) -> None:
        return None


def asyncio_loop() -> asyncio.AbstractEventLoop | None:
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


class _AsyncLatch:
    def __init__(self) -> None:
        self._event = anyio.Event()

    def set(self) -> None:
        self._event.set()

    async def wait_until(self, deadline: float) -> None:
        with anyio.CancelScope(deadline=deadline):
            await self._event.wait()


class BlockingScheduler:
    """Waits by blocking the calling thread."""

    def now(self) -> float:
        return time.monotonic()

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251

    async def checkpoint(self) -> None:
        """Do nothing, because threads are preempted."""

    def new_latch(self) -> Latch:
        return _BlockingLatch()

    def shielded(self) -> AbstractContextManager[object]:
        return nullcontext()

    def event_loop(self) -> None:
        return None

    def blocked_thread(self) -> int:
        return threading.get_ident()


class _BlockingLatch:
    """Not a ``threading.Event``, whose ``set`` can hang after a ``KeyboardInterrupt`` in a waiting thread."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._lock.acquire()

    def set(self) -> None:
        self._lock.release()

    async def wait_until(self, deadline: float) -> None:
        if self._lock.acquire(timeout=seconds_until(deadline)):
            self._lock.release()


def seconds_until(deadline: float) -> float:
    """Return the timeout for a blocking call that must end by a deadline of the ``BlockingScheduler``."""
    return min(max(deadline - time.monotonic(), 0.0), MAX_BLOCKING_S)


def run_blocking[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine that never suspends, and return its result."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        result: T = stop.value
        return result
    finally:
        coroutine.close()
    raise TypeError("a SyncClient cannot await anything: pass it ordinary functions as callbacks, or use Client")
