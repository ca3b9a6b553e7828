"""The simulated parts of a node's ``Environment``: threads whose calls take virtual time, and signals."""

import math
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

import trio

from telegraft.harness.simulation.call_sites import CallSites
from telegraft.harness.simulation.runtime.network import Socket
from telegraft.harness.simulation.runtime.scheduler import BlockingCall, Process
from telegraft.impl.node.threads.thread_start import run_once_started
from telegraft.impl.node.threads.worker_thread import Worker
from telegraft.impl.runtime.sockets.direct_socket import DirectSocket, direct_socket


@direct_socket.register
def _simulated_direct_socket(sock: Socket) -> DirectSocket:
    return sock


class ThreadLimitReached(RuntimeError):
    """An injected failure to start a thread."""


class SimulatedThreads:
    """Runs a process's blocking calls without threads. Each takes ``latency_s()`` and runs in the middle of it."""

    def __init__(self, process: Process, latency_s: Callable[[], float], call_sites: CallSites | None = None) -> None:
        self._call_sites = call_sites or CallSites()
        self._process = process
        self._latency_s = latency_s

    def begin[T](self, function: Callable[..., T], *arguments: Any) -> BlockingCall[T]:
        half_s = self._latency_s() / 2
        return BlockingCall(self._process, partial(function, *arguments), half_s, half_s)

    async def __call__[T](self, function: Callable[..., T], /, *arguments: Any) -> T:
        return await run_once_started(self._run_on_new_thread, function, *arguments)

    async def _run_on_new_thread[T](self, function: Callable[[], T]) -> T:
        await trio.lowlevel.checkpoint_if_cancelled()
        if self._call_sites.draw("thread.start", ("EAGAIN",)):
            raise ThreadLimitReached("can't start new thread")
        return await self.begin(function).result()


class SimulatedWorker(Worker):
    """The simulated counterpart of ``WorkerThread``."""

    def __init__(self, threads: SimulatedThreads) -> None:
        self._threads = threads
        self._call: BlockingCall[Any] | None = None
        self._begun = trio.lowlevel.ParkingLot()

    def begin(self, function: Callable[..., object], /, *arguments: Any) -> None:
        self._call = self._threads.begin(function, *arguments)
        self._begun.unpark()

    async def result(self) -> Any:
        """Wait until a call has been started and has finished, and return its result."""
        if self._call is None:
            await self._begun.park()
        assert self._call is not None
        try:
            return await self._call.result()
        finally:
            self._call = None
            await trio.lowlevel.checkpoint_if_cancelled()

    def close(self) -> None:
        pass


class SimulatedSignals:
    """Delivers signals to the ``with`` blocks of one process that listen for them."""

    def __init__(self) -> None:
        self._receivers: dict[int, trio.MemorySendChannel[int]] = {}
        self.has_delivered = False

    @contextmanager
    def receiver(self, *numbers: int) -> Iterator[AsyncIterator[int]]:
        """Handle the given signals during the block, as ``trio.open_signal_receiver`` does."""
        send, receive = trio.open_memory_channel[int](math.inf)
        self._receivers |= dict.fromkeys(numbers, send)
        try:
            yield receive
        finally:
            for number in numbers:
                del self._receivers[number]

    def send(self, number: int) -> bool:
        """Deliver a signal. Return False if the process has no handler for it."""
        if number not in self._receivers:
            return False
        self._receivers[number].send_nowait(number)
        self.has_delivered = True
        return True
