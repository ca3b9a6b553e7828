"""Keeps imports off the event loop, for libraries that would slow down a node's start and that few requests need."""

from collections.abc import Callable

import trio

from telegraft.impl.node.threads.disk_io import RunBlocking


class Preloader:
    """Calls functions that import modules in a worker thread, each before the first request that needs them.

    Without a thread it does nothing, and a module is imported at its first use.
    """

    def __init__(self, thread: RunBlocking | None = None) -> None:
        self._thread = thread
        self._lock = trio.Lock()
        self._loaded: set[Callable[[], object]] = set()

    async def load(self, function: Callable[[], object]) -> None:
        """Return once the function has been called. After that, this is no checkpoint."""
        if self._thread is None or function in self._loaded:
            return
        async with self._lock:
            if function not in self._loaded:
                await self._thread(function)
                self._loaded.add(function)
