"""Runs the production ``WorkerThread`` in virtual time, on stand-ins for its thread, its queue and its pipe.

A thread's function is called anew whenever its queue may have work, and is left by an exception where it would block.
"""

from __future__ import annotations

import errno
from collections import defaultdict, deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import copy_context
from itertools import count
from types import SimpleNamespace
from unittest.mock import patch

import trio

from harness.simulation.workloads.storage.promises import require
from harness.simulation.workloads.storage.rig import Rig, substituted
from impl.node import worker_thread

LATENCY_S = 0.0005
"""The longest time until a call begins, and again until its end is noticed."""


class _WouldBlock(BaseException):
    """Passes through the worker, whose handlers ``installed`` narrows to ordinary exceptions."""


class Threads:
    """The threads and pipes of one process."""

    def __init__(self, rig: Rig) -> None:
        self._rig = rig
        self._context = copy_context()
        self.hangs_until_s: dict[str, float] = defaultdict(float)
        """By the name of a thread."""
        self.running: dict[str, Callable[[], None]] = {}
        self.descriptors: set[int] = set()
        self._current = ""
        self._read_ends = count(10, 2)  # each write end is the next number
        self._unread: dict[int, int] = defaultdict(int)
        self._readers: dict[int, trio.lowlevel.ParkingLot] = defaultdict(trio.lowlevel.ParkingLot)

    @contextmanager
    def installed(self) -> Iterator[None]:
        """Simulated nodes have workers of another class, so the block may await."""
        with (
            patch.dict(vars(worker_thread), BaseException=Exception),
            substituted(
                worker_thread,
                os=SimpleNamespace(pipe=self._pipe, read=self._read, write=self._write, close=self.descriptors.remove),
                threading=SimpleNamespace(Thread=self._new_thread),
                SimpleQueue=self._new_queue,
                Readable=lambda descriptor, **_: SimpleNamespace(wait=lambda: self._wait_readable(descriptor)),
            ),
        ):
            try:
                yield
            finally:
                self.running.clear()

    def _later_s(self) -> float:
        return self._rig.clock.now + self._rig.random.uniform(0, LATENCY_S)

    def _run_at(self, time_s: float) -> None:
        self._rig.clock.call_at(time_s, self._context.run, self._run_all)

    def _run_all(self) -> None:
        for name, function in list(self.running.items()):
            self._current = name
            with suppress(_WouldBlock):
                function()
                del self.running[name]

    def _new_thread(self, *, target: Callable[[], None], name: str, daemon: bool = False) -> SimpleNamespace:
        require(daemon, "a hanging thread would keep the process from exiting")

        def start() -> None:
            if self._rig.call_sites.draw("thread.start", ("EAGAIN",)):
                raise RuntimeError("can't start new thread")
            require(name not in self.running, f"a second thread {name!r} starts")
            self.running[name] = target
            self._run_at(self._later_s())

        return SimpleNamespace(start=start)

    def _new_queue(self) -> SimpleNamespace:
        items: deque[object] = deque()

        def put(item: object) -> None:
            items.append(item)
            self._run_at(self._later_s())

        def get() -> object:
            if not items or self._rig.clock.now < self.hangs_until_s[self._current]:
                raise _WouldBlock
            return items.popleft()

        return SimpleNamespace(put=put, get=get)

    def hang(self, name: str, duration_s: float) -> None:
        self.hangs_until_s[name] = self._rig.clock.now + duration_s
        self._run_at(self.hangs_until_s[name])

    def _pipe(self) -> tuple[int, int]:
        if self._rig.call_sites.draw("thread.pipe", ("EMFILE",)):
            raise OSError(errno.EMFILE, "Too many open files")
        read_end = next(self._read_ends)
        self.descriptors.update((read_end, read_end + 1))
        return read_end, read_end + 1

    def _write(self, descriptor: int, data: bytes) -> None:
        def deliver() -> None:
            self._unread[descriptor - 1] += len(data)
            self._readers[descriptor - 1].unpark_all()

        self._rig.clock.call_at(self._later_s(), deliver)

    def _read(self, descriptor: int, size_bytes: int) -> bytes:
        require(self._unread[descriptor], "the event loop blocks on an empty pipe")
        self._unread[descriptor] = max(self._unread[descriptor] - size_bytes, 0)
        return b"."

    async def _wait_readable(self, descriptor: int) -> None:
        if self._unread[descriptor]:
            await trio.lowlevel.checkpoint()
        else:
            await self._readers[descriptor].park()
