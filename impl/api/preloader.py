"""Keeps imports off the event loop, for libraries that would slow down a node's start and that few requests need."""

from collections.abc import Callable

import trio

from telegraft.impl.node.threads.disk_io import RunBlocking

MAX_WAIT_S = 5.0
"""A process at its limit on threads starts none, and its operator then needs the metrics most."""


class Preloader:
    """Calls functions that import modules in a worker thread, each before the first request that needs them.

    Without a thread, or if that takes over ``MAX_WAIT_S``, a module is imported at its first use.
    """

    def __init__(self, thread: RunBlocking | None = None) -> None:
        self._thread = thread
        self._lock = trio.Lock()
        self._loaded: set[Callable[[], object]] = set()

    async def load(self, function: Callable[[], object]) -> None:
        """Wait for the function's first call. After that, this is no checkpoint."""
        if self._thread is None or function in self._loaded:
            return
        async with self._lock:
            if function not in self._loaded:
                with trio.move_on_after(MAX_WAIT_S):
                    await self._thread(function)
                self._loaded.add(function)
