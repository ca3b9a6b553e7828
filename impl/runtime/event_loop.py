"""An event loop inside trio's, for the tasks that handle messages.

Theory of operation
-------------------
A message takes several steps on each node: a socket becomes readable, the log's thread reports, a request has its
outcome. For each, trio asks the kernel twice, looks at all deadlines and runs the task in the next turn of its loop:
some 50 us, where this loop takes 9. With it, a client that sends one message after the other waits a sixth less, and
the leader needs a fifth less processor time for it; 16 clients get a tenth more answers.

Whenever trio is about to wait for the kernel it calls ``before_io_wait``. The quick loop then waits in its place, and
resumes tasks as trio does: those whose file has become readable (``Readable``), those that others have woken
(``Waiter``), and one whose time has come (``Alarm``). It returns when trio itself has something to do: an event, a
deadline, or a task. So trio costs nothing while messages come and go, and nothing waits for longer than it would
without this loop.

The tasks are ordinary ones. They may use all of trio at any time, and be cancelled: ``_run_on`` does with them what
``trio._core._run.unrolled_run`` does. None of this is public, so the loop is used only with the releases of trio for
which it was checked and tested. With any other release, without epoll and in simulations, the functions of this module
do what trio's do.

*Batches.* A client gets its answer at once. Tasks that work for many clients wait for a ``Bell``, and resume once all
data that has arrived is read. So the requests that have arrived meanwhile go to the log as one batch.
"""

from __future__ import annotations

import math
import select
import threading
import time
import types
from collections import deque
from collections.abc import Awaitable, Generator
from contextlib import suppress
from typing import Any, Generic, TypeVar

import structlog
import trio
from outcome import Error, Value

TRIO_RELEASES = ("0.35.",)
"""Beginnings of the versions of trio whose internals this module knows."""

READ_TURN_S = 0.02
"""The time for reading data that has arrived before other tasks run: a small part of an election timeout, and enough
for the short requests of 256 clients."""

AT_ONCE = 16
"""The greatest number of files that the kernel reports at once. It first reports those that it left out the last
time."""

T = TypeVar("T")

_WAIT = object()
"""Yielded by a task that this loop runs, to wait for this loop."""

_wait_for_trio = trio.lowlevel.wait_task_rescheduled

IS_KNOWN = hasattr(select, "epoll") and trio.__version__.startswith(TRIO_RELEASES)
"""Whether there can be quick loops here."""

_run: Any = threading.local()
"""The present run of trio, if its release is known. Its attributes last as long as the run: ``quick_loop``, and
``clock_offset_s`` if its time is that of the machine."""

current_time = trio.current_time
"""The time of the present run. Each request asks for it several times, and ``trio.current_time`` takes four calls."""

if IS_KNOWN:
    from trio._core._run import GLOBAL_RUN_CONTEXT as _run  # not public: see above
    from trio._core._run import SystemClock

    def current_time() -> float:
        offset_s: float | None = getattr(_run, "clock_offset_s", None)
        return trio.current_time() if offset_s is None else offset_s + time.perf_counter()


def install() -> bool:
    """Install a quick loop in this run of trio, if it is supported. It runs the tasks that wait with a ``Waiter``.
    Returns whether there is one."""
    if not trio.__version__.startswith(TRIO_RELEASES):
        structlog.get_logger().warning(
            "inner event loop disabled: it does not support the installed trio; throughput may be 15-30% lower",
            trio=trio.__version__,
            supported=[f"{release}*" for release in TRIO_RELEASES],
        )
    elif IS_KNOWN and _present() is None:
        _run.quick_loop = QuickLoop()
        if isinstance(_run.runner.clock, SystemClock):
            _run.clock_offset_s = _run.runner.clock.offset
        trio.lowlevel.add_instrument(_run.quick_loop)
    return IS_KNOWN


def _present() -> QuickLoop | None:
    loop: QuickLoop | None = getattr(_run, "quick_loop", None)
    return loop


class Waiter(Generic[T]):
    """Lets one task at a time wait for a value, which another task brings."""

    __slots__ = ("task", "value")

    def __init__(self) -> None:
        self.task: Any = None
        """The task that waits, until it is woken."""
        self.value: T | None = None

    @types.coroutine
    def outcome(self) -> Generator[Any, Any, T]:
        """Wait for the value, and return it. One that is there already costs no turn of the scheduler."""
        if self.value is None:
            loop = getattr(_run, "quick_loop", None)
            if loop is not None and loop.is_running:
                self.task = task = _run.task
                task._abort_func, task.custom_sleep_data = self._abort, _WAIT
                if (cancellation := (yield _WAIT)) is not None:  # trio has resumed the task
                    cancellation.unwrap()
            else:
                self.task = trio.lowlevel.current_task()
                yield from _wait_for_trio(self._abort).__await__()
        assert self.value is not None
        return self.value

    def wake(self, value: T, *, last: bool = False) -> None:
        """Set the value, and resume the task that waits for it soon; ``last``: once all data that has arrived is
        read."""
        self.value = value
        if (task := self.task) is not None:
            self.task = None
            loop = getattr(_run, "quick_loop", None)
            if loop is None:
                trio.lowlevel.reschedule(task)
            else:
                task._abort_func = None
                (loop.woken_last if last else loop.woken).append(task)

    def _abort(self, _: object) -> trio.lowlevel.Abort:
        self.task = None  # cancelled: a value must not wake it a second time
        return trio.lowlevel.Abort.SUCCEEDED


class Bell(Waiter[bool]):
    """Wakes the one task that waits for it, or will wait, once all data that has arrived is read. All calls of ``ring``
    until then wake it once."""

    __slots__ = ()

    @property
    def is_awaited(self) -> bool:
        """Whether the task waits, and has not been woken yet."""
        return self.task is not None

    def ring(self) -> None:
        if not self.value:
            self.wake(True, last=True)

    async def wait(self) -> None:
        if self.value:
            await trio.lowlevel.checkpoint()
        else:
            await self.outcome()
        self.value = None


class Readable(Waiter[bool]):
    """Lets one task at a time wait until a file is readable."""

    __slots__ = ("_loop", "file", "is_watched")

    def __init__(self, file: int) -> None:
        super().__init__()
        self.file = file
        self.is_watched = False
        """Whether the loop's epoll watches the file."""
        self._loop = _present()

    def wait(self) -> Awaitable[bool]:
        """Wait until the file is readable; to be awaited at once. Returns False if ``end_wait`` was called before."""
        if not self.is_watched:
            if self._loop is None:
                return self._wait_in_trio()
            self._loop.watch(self)
        self.value = None
        return self.outcome()

    async def _wait_in_trio(self) -> bool:
        try:
            await trio.lowlevel.wait_readable(self.file)
        except trio.ClosedResourceError:
            return False
        return True

    def end_wait(self) -> None:
        """Wake the task that waits, if there is one. To be called before the file is closed."""
        if self._loop is None:
            trio.lowlevel.notify_closing(self.file)
        else:
            self.wake(False)


class Alarm(Waiter[bool]):
    """Lets one task at a time wait for a point in time, which others may move. A deadline of trio costs a turn of its
    loop, and moving it takes as long as a message does."""

    __slots__ = ("_scope", "at_s")

    def __init__(self) -> None:
        super().__init__()
        self.at_s = math.inf
        """When it rings, in the time of trio."""
        self._scope: trio.CancelScope | None = None  # while a task waits without a quick loop

    def set(self, at_s: float) -> None:
        if self._scope is not None and at_s != self.at_s:
            self._scope.deadline = at_s
        self.at_s = at_s

    async def wait(self) -> None:
        """Wait until the time that is set, by then, has come."""
        loop = _present()
        if loop is None or loop.alarm is not None or not hasattr(_run, "clock_offset_s"):
            try:
                with trio.CancelScope(deadline=self.at_s) as self._scope:
                    await trio.sleep_forever()
            finally:
                self._scope = None
            return
        loop.alarm, self.value = self, None
        try:
            await self.outcome()
        finally:
            loop.alarm = None


class QuickLoop(trio.abc.Instrument):
    """The loop of one run of trio."""

    def __init__(self) -> None:
        from trio._core import _traps  # not public: see above

        self._context = _run
        self._runner: Any = self._context.runner
        self._checkpoint, self._trap = _traps.CancelShieldedCheckpoint, _traps.WaitTaskRescheduled
        self._epoll = select.epoll()
        self._of_trio = self._runner.io_manager._epoll.fileno()
        self._epoll.register(self._of_trio, select.EPOLLIN)
        self._watched: dict[int, Readable] = {}  # the last one of each file
        self.woken: deque[Any] = deque()
        """The tasks to be resumed soon."""
        self.woken_last: deque[Any] = deque()
        """Those to be resumed once all data that has arrived is read."""
        self.alarm: Alarm | None = None
        """The one for which a task waits in this loop: a process has one node. Others are left to trio."""
        self.is_running = False
        """Whether the present task is run by this loop, not by trio."""

    # --- for tasks ---------------------------------------------------------------------------------------------------

    def watch(self, readable: Readable) -> None:
        """Have the kernel report a file, until nobody waits for it."""
        with suppress(FileExistsError):
            self._epoll.register(readable.file, select.EPOLLIN)
        self._watched[readable.file] = readable
        readable.is_watched = True

    # --- in place of trio --------------------------------------------------------------------------------------------

    def before_io_wait(self, timeout: float) -> None:
        """Run tasks until trio has something to do."""
        self.is_running = True
        if self._run(timeout):
            self._runner.io_manager.force_wakeup()
        self.is_running = False
        self._context.__dict__.pop("task", None)

    def _run(self, timeout_s: float) -> bool:
        """Run tasks until trio has to run. Returns whether trio has to look for events now, and not after its wait."""
        runner, woken, woken_last = self._runner, self.woken, self.woken_last
        ready = self._epoll.poll(0, AT_ONCE)
        has_run = False
        while True:
            if (alarm := self.alarm) is not None and alarm.at_s <= current_time():
                alarm.wake(True, last=True)
            has_run = has_run or bool(ready or woken or woken_last)
            is_due = self._read(ready) if ready else False
            while woken or woken_last:
                self._run_on((woken or woken_last).popleft())
            if is_due or not timeout_s or runner.runq:
                return has_run
            wait_s = runner.clock.deadline_to_sleep_time(runner.deadlines.next_deadline())
            if wait_s <= 0:
                return True
            trio_s = min(wait_s, timeout_s)
            alarm_s = math.inf if self.alarm is None else max(self.alarm.at_s - current_time(), 0)
            ready = self._epoll.poll(min(trio_s, alarm_s), AT_ONCE)
            if not ready and trio_s < alarm_s:
                return has_run or wait_s <= timeout_s

    def _read(self, ready: list[tuple[int, int]]) -> bool:
        """Resume the tasks whose files are readable. While other tasks wait for all data to be read, go on until there
        is no more. Returns whether trio has to run now."""
        woken, end_s = self.woken, time.perf_counter() + READ_TURN_S
        is_due = False
        while ready:
            for file, _ in ready:
                if file == self._of_trio:
                    is_due = True
                    continue
                readable = self._watched[file]
                if (task := readable.task) is not None:
                    readable.task = task._abort_func = None
                    readable.value = True
                    self._run_on(task)
                else:  # the client has left, or has sent its next request before it has the answer to the last
                    readable.is_watched = False
                    with suppress(OSError):
                        self._epoll.unregister(file)
            while woken:
                self._run_on(woken.popleft())
            if is_due or time.perf_counter() > end_s:
                return True
            if not self.woken_last and not self._runner.runq:
                break
            ready = self._epoll.poll(0, AT_ONCE)
        return False

    def _run_on(self, task: Any) -> None:
        """Run a task to its next wait."""
        self._context.task = task
        was_ours = task.custom_sleep_data is _WAIT
        task.custom_sleep_data = None
        try:
            wants = task.context.run(task.coro.send, None if was_ours else Value(None))
        except StopIteration as end:
            self._runner.task_exited(task, Value(end.value))
        except BaseException as error:  # it belongs to the task's nursery
            self._runner.task_exited(task, Error(error))
        else:
            if wants is _WAIT:
                pass
            elif wants is self._checkpoint:
                self._runner.reschedule(task)
                return
            elif isinstance(wants, self._trap):
                task._abort_func = wants.abort_func
            else:
                self._runner.task_exited(task, Error(TypeError(f"{wants!r} is nothing of trio to wait for")))
                return
            if task._cancel_status.effectively_cancelled:
                task._attempt_delivery_of_any_pending_cancel()
