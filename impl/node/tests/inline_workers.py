"""Threadless workers for tests of single components, on any clock."""

from functools import partial

import trio

from telegraft.impl.node.threads.worker_thread import Worker


class InlineRunner:
    """Runs a blocking function without a thread, and simulates disk latency by sleeping before and after the call."""

    def __init__(self, delay_s=0.0):
        self.delay_s = delay_s

    async def __call__(self, function, /, *arguments):
        delay_s = self.delay_s
        await trio.sleep(delay_s / 2)
        result = function(*arguments)
        await trio.sleep(delay_s / 2)
        return result


class InlineWorker(Worker):
    """A ``Worker`` whose call runs, via ``run_blocking``, only when its result is awaited."""

    def __init__(self, run_blocking):
        self._run_blocking = run_blocking
        self._work = None
        self._begun = trio.Event()

    def begin(self, function, /, *arguments):
        self._work = partial(function, *arguments)
        self._begun.set()

    async def result(self):
        await self._begun.wait()
        self._begun = trio.Event()
        return await self._run_blocking(self._work)

    def close(self):
        pass
