"""Runs trio deterministically in virtual time, with tasks grouped into processes that can be paused and killed.

The clock owns a queue of events, such as the arrival of a TCP segment or the end of a disk write. When no task can run,
it executes events in order of time until one wakes a task or trio's next deadline is reached, so waiting costs nothing.
Computation takes no virtual time.

This is the only module of the simulation that uses trio's private names: the run queue, the order of its tasks, and
its idle threads.
"""

import gc
import math
from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar, copy_context
from heapq import heappop, heappush
from itertools import count
from typing import Any

import outcome
import trio
from trio._core import _run as trio_internals
from trio._core._thread_cache import THREAD_CACHE

CURRENT_PROCESS: ContextVar[Process] = ContextVar("process")
"""The process of the running task or blocking call. Child tasks inherit it."""

POLL_S = 0.05


class VirtualClock(trio.abc.Clock):
    """A clock that jumps from event to event. Events of the same time run in the order in which they were added."""

    def __init__(self) -> None:
        self.now = 0.0
        self._events: list[tuple[float, int, Callable[..., object], tuple[Any, ...]]] = []
        self._numbers = count()
        self.on_error: Callable[[Exception], None] | None = None
        """Takes the exception of a scheduled call. Otherwise it crashes trio, which abandons all tasks."""

    def start_clock(self) -> None:
        pass

    def current_time(self) -> float:
        return self.now

    def call_at(self, time_s: float, function: Callable[..., object], *arguments: Any) -> None:
        """Schedule a call. It runs outside of any task."""
        heappush(self._events, (time_s, next(self._numbers), function, arguments))

    def call_later(self, delay_s: float, function: Callable[..., object], *arguments: Any) -> None:
        heappush(self._events, (self.now + delay_s, next(self._numbers), function, arguments))

    def deadline_to_sleep_time(self, deadline: float) -> float:
        """Run scheduled events, advancing virtual time, until a task becomes runnable or ``deadline`` is reached.

        Trio calls this when all tasks are blocked. The result is the real time for which trio should sleep: 0 if there
        is now work to do, and infinity otherwise.
        """
        runner = _runner()
        events = self._events
        if runner.waiting_for_idle:  # a task in ``wait_all_tasks_blocked`` must wake before time advances
            return math.inf

        while events and events[0][0] <= deadline:
            time_s, _, function, arguments = heappop(events)
            if time_s > self.now:
                self.now = time_s
            try:
                function(*arguments)
            except Exception as error:
                if self.on_error is None:
                    raise
                self.on_error(error)
            if runner.runq:
                return 0.0

        if deadline == math.inf:
            return math.inf
        self.now = max(self.now, deadline)
        return 0.0


def _runner() -> Any:
    return trio_internals.GLOBAL_RUN_CONTEXT.runner


class _PausingQueue(deque[trio.lowlevel.Task]):
    """A run queue that holds back the tasks of paused processes. It is slower, so it is used only during a pause."""

    paused = 0

    def append(self, task: trio.lowlevel.Task) -> None:
        process = task.context.get(CURRENT_PROCESS)
        if process is not None and process.is_paused:
            process.when_running(lambda: _runner().runq.append(task))
        else:
            super().append(task)


class Process:
    """A group of tasks and blocking calls on one host, from its start until it ends."""

    def __init__(self, clock: VirtualClock, host: str) -> None:
        self.clock = clock
        self.host = host
        """The IP address of its machine."""
        self.is_paused = False
        self.resumed_s = -math.inf
        """When its last pause ended."""
        self.has_ended = False
        """Whether it was killed. Its tasks may still be unwinding, but nothing that they do has an effect."""
        self.cancel_scope = trio.CancelScope()
        self._held: list[Callable[[], object]] = []

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Make the current task, and the tasks that it starts, part of this process during the block."""
        token = CURRENT_PROCESS.set(self)
        try:
            yield
        finally:
            CURRENT_PROCESS.reset(token)

    def when_running(self, function: Callable[[], object]) -> None:
        """Call ``function`` now or, if the process is paused, when it resumes."""
        if self.is_paused:
            self._held.append(function)
        else:
            function()

    def pause(self) -> None:
        """Stop running the tasks and blocking calls, like SIGSTOP. Time passes and data still arrives."""
        if self.is_paused or self.has_ended:
            return
        self.is_paused = True
        runner = _runner()
        if not isinstance(runner.runq, _PausingQueue):
            runner.runq = _PausingQueue(runner.runq)
        runner.runq.paused += 1

    def resume(self) -> None:
        """Continue a paused process, like SIGCONT, and run the tasks and calls that were held back."""
        if not self.is_paused:
            return
        self.is_paused = False
        self.resumed_s = self.clock.now
        runner = _runner()
        runner.runq.paused -= 1
        if not runner.runq.paused:
            runner.runq = deque(runner.runq)  # no process is paused any more, and a plain queue is faster

        held = self._held
        self._held = []
        for function in held:
            self.when_running(function)

    def end(self) -> None:
        """Mark the process as ended and cancel ``cancel_scope``, in which its main task should run."""
        self.has_ended = True
        self.cancel_scope.cancel()
        self.resume()


class BlockingCall[T]:
    """Stands in for a call on a thread: it runs in one step after ``before_s``, and reports ``after_s`` later."""

    def __init__(self, process: Process, function: Callable[[], T], before_s: float, after_s: float) -> None:
        self._process = process
        self._function = function
        self._after_s = after_s
        self._context = copy_context()
        self._result: outcome.Outcome[T] | None = None
        self._waiter: trio.lowlevel.Task | None = None
        process.clock.call_later(before_s, process.when_running, self._run)

    def _run(self) -> None:
        result: outcome.Outcome[T] = outcome.Error(ProcessEnded())
        if not self._process.has_ended:
            self._context.run(CURRENT_PROCESS.set, self._process)
            result = outcome.capture(self._context.run, self._function)
        self._process.clock.call_later(self._after_s, self._finish, result)

    def _finish(self, result: outcome.Outcome[T]) -> None:
        self._result = result
        if self._waiter is not None:
            trio.lowlevel.reschedule(self._waiter)

    async def result(self) -> T:
        """Wait for the call and return its result. As with a thread, cancellation does not interrupt the wait."""
        if self._result is None:
            self._waiter = trio.lowlevel.current_task()
            await trio.lowlevel.wait_task_rescheduled(lambda _: trio.lowlevel.Abort.FAILED)
        assert self._result is not None
        return self._result.unwrap()


class ProcessEnded(Exception):
    """A blocking call did not run because its process was killed first."""


@contextmanager
def observing_threads(observe: Callable[[], object]) -> Iterator[None]:
    """Call ``observe`` whenever trio is about to give work to a thread during the block."""

    # Trio has no hook for this, but it always looks for an idle thread first.
    class IdleThreads(dict[Any, None]):
        def popitem(self) -> tuple[Any, None]:
            observe()
            return super().popitem()

    THREAD_CACHE._idle_workers = IdleThreads(THREAD_CACHE._idle_workers)
    try:
        yield
    finally:
        THREAD_CACHE._idle_workers = dict(THREAD_CACHE._idle_workers)


async def wait_out[T](problem: Callable[[], T], timeout_s: float) -> T:
    """Poll ``problem`` until its result is false or ``timeout_s`` has passed, and return the last result."""
    deadline_s = trio.current_time() + timeout_s
    while True:  # there is no single event to wait for
        result = problem()
        if not result or trio.current_time() >= deadline_s:
            return result
        await trio.sleep(POLL_S)


def run_deterministically[T](main: Callable[[], Awaitable[T]], clock: VirtualClock, seed: int) -> T:
    """Run ``main`` in virtual time. ``seed`` determines the order of the tasks that are runnable at the same time.

    The garbage collector is off meanwhile: its timing depends on earlier runs, and finalizers can start tasks."""
    ended_s = clock.now

    async def timed_main() -> T:
        nonlocal ended_s
        try:
            return await main()
        finally:
            ended_s = clock.now

    was_deterministic = trio_internals._ALLOW_DETERMINISTIC_SCHEDULING
    was_collecting = gc.isenabled()
    gc.disable()
    trio_internals._ALLOW_DETERMINISTIC_SCHEDULING = True  # type: ignore[misc]
    trio_internals._r.seed(seed)
    try:
        return trio.run(timed_main, clock=clock)
    finally:
        clock.now = ended_s  # while trio shuts down, the clock runs through the timers that are left
        trio_internals._ALLOW_DETERMINISTIC_SCHEDULING = was_deterministic  # type: ignore[misc]
        trio_internals._r.seed()
        if was_collecting:
            gc.enable()
