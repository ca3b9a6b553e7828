"""Dedicated worker threads for sequential blocking calls.

``trio.to_thread.run_sync`` was measured at about 300 us of CPU time per call, a permanent thread with a pipe at about
80 us; every log batch makes one call. Any task can start work without awaiting, which saves a scheduling round. A
single task awaits the results.

A cancelled call still waits for its work, but at most ``cancel_timeout_s``, so that a hanging disk cannot block
shutdown. The thread is then abandoned and may still run, so nothing that it uses may be touched.
"""

import math
import os
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from queue import SimpleQueue
from typing import Any, Protocol, cast

import trio

from telegraft.impl.node.threads.thread_start import pause_at_early_end
from telegraft.impl.runtime.event_loop import Readable


class Worker(Protocol):
    """Runs one blocking call at a time."""

    def begin(self, function: Callable[..., object], /, *arguments: Any) -> None:
        """Start a blocking call without waiting for it. The previous call's result must have been collected."""
        ...

    async def result(self) -> Any:
        """Wait until a call has begun and finished, and return its result or raise its exception."""
        ...

    async def __call__[T](self, function: Callable[..., T], /, *arguments: Any) -> T:
        """Run a blocking call and return its result."""
        self.begin(function, *arguments)
        return cast("T", await self.result())

    def close(self) -> None:
        """End the worker once it has finished its work. Nothing may be called afterwards."""
        ...


class WorkerThread(Worker):
    """Runs blocking calls one at a time on a dedicated thread, which starts on first use."""

    def __init__(self, name: str, cancel_timeout_s: float = math.inf) -> None:
        self._name = name
        self._cancel_timeout_s = cancel_timeout_s
        self._work: SimpleQueue[Callable[[], Any] | None] = SimpleQueue()
        self._is_busy = False
        self._result: Any = None
        self._error: BaseException | None = None
        self._failure: BaseException | None = None  # of the thread itself, outside any call
        self._done = -1  # the read end of the pipe
        self._signal_done = -1  # its write end
        self._is_done: Readable | None = None

    def begin(self, function: Callable[..., object], /, *arguments: Any) -> None:
        if self._is_done is None:
            with suppress(OSError, RuntimeError):  # ``result`` tries again
                self._start()
        self._is_busy = True
        self._work.put(partial(function, *arguments))

    async def result(self) -> Any:
        """Wait for the call started by ``begin`` to finish, and return its result or raise its exception."""
        try:
            done = self._is_done or await self._wait_for_start()
            await done.wait()
        except trio.Cancelled:
            # The caller may go on to close what the running call uses, so give the call time to finish.
            if self._is_busy and self._is_done is not None:
                with trio.move_on_after(self._cancel_timeout_s, shield=True):
                    await self._is_done.wait()
                    self._consume_signal()
            raise
        self._consume_signal()

        error = self._error
        self._error = None
        if error is not None:
            raise error
        result = self._result
        self._result = None
        return result

    def _consume_signal(self) -> None:
        if not os.read(self._done, 1):
            raise RuntimeError(f"the worker thread {self._name!r} has failed") from self._failure
        self._is_busy = False

    async def _wait_for_start(self) -> Readable:
        """Return the pipe that becomes readable when a call has finished, once the thread runs."""
        is_first = True
        while self._is_done is None:
            try:
                self._start()
            except (OSError, RuntimeError) as error:
                await pause_at_early_end(error, is_first=is_first)
                is_first = False
        return self._is_done

    def _start(self) -> None:
        self._done, self._signal_done = os.pipe()
        try:
            threading.Thread(target=self._run, name=self._name, daemon=True).start()
        except RuntimeError:
            self._close_pipe()
            raise
        self._is_done = Readable(self._done, is_urgent=True)

    def _run(self) -> None:
        try:
            self._run_calls()
        except BaseException as error:  # the caller raises it when it finds the end of the pipe
            self._failure = error
            os.close(self._signal_done)
        else:
            self._close_pipe()

    def _run_calls(self) -> None:
        """Run queued calls on the thread until ``close``, writing one byte to the pipe as each call finishes."""
        while (work := self._work.get()) is not None:
            try:
                self._result = work()
            except BaseException as error:  # re-raised in the caller
                self._error = error
            os.write(self._signal_done, b".")

    def _close_pipe(self) -> None:
        os.close(self._done)
        os.close(self._signal_done)

    def close(self) -> None:
        if self._is_done is None:
            return
        if self._failure is None:
            self._work.put(None)
        else:
            self._is_done = None
            os.close(self._done)
