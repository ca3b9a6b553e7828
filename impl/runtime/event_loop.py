"""Runs the tasks that handle messages in a faster event loop nested inside trio's.

Theory of operation
-------------------
A message takes several steps on each node: a socket becomes readable, the log's thread reports, a request completes.
For each step trio polls the kernel twice, checks all deadlines and runs the task in its next iteration: about 50 us,
against 9 us in this loop. The inner loop cuts a sequential client's latency by a sixth and the leader's CPU time by a
fifth, and raises the throughput of 16 clients by a tenth.

Trio calls ``before_io_wait`` whenever it is about to block. The inner loop blocks in its place and resumes tasks as
trio would: when a file becomes readable (``Readable``), another task wakes them (``Waiter``) or a timer expires
(``Alarm``). It returns as soon as trio has an event, a deadline or a runnable task. So trio costs nothing while
messages flow, and nothing waits longer than it would without this loop. Each return costs as much as a request, so
frequent waits should use ``sleep``, ``next_turn`` and ``Wakeup`` instead of trio's timers, checkpoints and events.

The tasks are ordinary trio tasks, which may use all of trio and be cancelled: ``_step_task`` mirrors
``trio._core._run.unrolled_run``. These are private APIs, so the loop is enabled only for the trio releases it was
tested with. With any other release, without epoll, and in simulations, this module falls back to trio's own primitives.

*Batching.* Responses to clients are sent immediately. Tasks that serve many clients wait for a ``Wakeup`` and resume
only after all pending input is read, so the requests that arrived in the meantime enter the log as one batch.

*Priority.* Hundreds of clients may be ready at once, and a heartbeat must not wait for them all. Whenever the loop or
trio has been busy for ``URGENT_INTERVAL_S``, the node's own work runs before the next task: urgent files (peers and
worker threads) first, then the alarms and the tasks that wait for a ``Wakeup``.

*Errors.* A task's error goes to its nursery. An error in the loop's own code may have lost a task, which no
cancellation would reach. So it ends the run at once, like one in trio's loop: ``trio.run`` raises
``TrioInternalError``.
"""

import math
import select
import threading
import time
import types
from collections import deque
from collections.abc import Awaitable, Generator
from contextlib import suppress
from typing import Any

import trio
from outcome import Error, Value
lazy import structlog  # slow to import, and the harness needs it for nothing else
lazy from trio._core import _traps  # private API, see the module docstring

TRIO_RELEASES = ("0.35.",)
"""Version prefixes of the trio releases whose internals this module supports. pyproject.toml allows no others."""

READ_TURN_S = 0.02
"""Time limit for reading pending input, or for resuming woken tasks, before trio runs: a small fraction of an election
timeout, and enough for short requests from 256 clients."""

URGENT_INTERVAL_S = 0.01
"""How long other tasks may run before the node's own work gets a turn: one tick, by default."""

BUSY_TURN_S = 0.001
"""The duration of a turn from which bulk work pauses. An otherwise idle node does such work at full speed."""

SKIPPED_TURNS = 8
"""The length of that pause, in such turns."""

MAX_BULK_PAUSE_S = 0.04
"""The longest pause, so that bulk work advances under any load."""

BULK_PATIENCE_S = 0.3
"""How long one phase of a request pauses like that. A large page has three, and clients give up after 2 s."""

MAX_EVENTS_PER_POLL = 16
"""The maximum number of events per epoll call. The kernel reports the remaining ones first in the next call."""


_WAIT = sentinel("_WAIT")
"""Yielded by a task to suspend itself in the inner loop."""

_wait_for_trio = trio.lowlevel.wait_task_rescheduled

IS_SUPPORTED = hasattr(select, "epoll") and trio.__version__.startswith(TRIO_RELEASES)
"""Whether this platform and trio release support the inner loop."""

_run: Any = threading.local()
"""Trio's run context, if the release is supported. This module adds the attribute ``inner_loop``."""

_only_loop: InnerLoop | None = None
"""The inner loop of a process with no other trio run. It saves each request several lookups in thread-local storage."""

current_time = trio.current_time
"""A faster ``trio.current_time``, which takes four function calls and is needed several times per request."""

if IS_SUPPORTED:
    from trio._core._instrumentation import Instruments  # private API, see the module docstring
    from trio._core._run import GLOBAL_RUN_CONTEXT as _run
    from trio._core._run import SystemClock

    class _StrictInstruments(Instruments):
        """Propagates the errors of instruments. Trio would disable the inner loop, and leave its tasks waiting."""

        def call(self, hookname: str, *args: object) -> None:
            for instrument in list(self.data[hookname]):
                getattr(instrument, hookname)(*args)

    def current_time() -> float:
        loop: InnerLoop | None = _only_loop or getattr(_run, "inner_loop", None)
        if loop is None or loop.clock_offset_s is None:
            return trio.current_time()
        return loop.clock_offset_s + time.perf_counter()


def install(*, is_only_run: bool = False) -> bool:
    """Install the inner loop in the current trio run, and return whether it is supported. Log an error if the reason
    that it is unsupported is the installed trio release.

    ``is_only_run`` promises that no other thread runs trio until this run ends.
    """
    global _only_loop
    if not trio.__version__.startswith(TRIO_RELEASES):
        structlog.get_logger().error(
            "inner event loop disabled: it does not support the installed trio. Heartbeats no longer have priority "
            "over clients, and throughput under load may be up to 40% lower",
            trio=trio.__version__,
            supported=[f"{release}*" for release in TRIO_RELEASES],
            do=f"pip install 'trio=={TRIO_RELEASES[-1]}*'",
        )
    elif IS_SUPPORTED and _current_loop() is None:
        _run.inner_loop = InnerLoop()
        if isinstance(_run.runner.clock, SystemClock):
            _run.inner_loop.clock_offset_s = _run.runner.clock.offset
        _run.runner.instruments = _StrictInstruments([*_run.runner.instruments["_all"], _run.inner_loop])
        if is_only_run:
            _only_loop = _run.inner_loop
    return IS_SUPPORTED


def is_installed() -> bool:
    """Return whether the current run has the inner loop, as that of a real node does."""
    return _current_loop() is not None


def _current_loop() -> InnerLoop | None:
    loop: InnerLoop | None = _only_loop or getattr(_run, "inner_loop", None)
    return loop


async def next_turn(*, last: bool = False) -> None:
    """Let other tasks run. Unlike after a trio checkpoint, hundreds of tasks that do this resume in bounded turns.

    With ``last``, the task has the priority of one that waits for a ``Wakeup``.
    """
    loop = _current_loop()
    if loop is None or _run.task._cancel_status.effectively_cancelled:
        await trio.lowlevel.checkpoint()
    else:
        (loop.yielded_last if last else loop.yielded).append(_run.task)
        await _wait_for_trio(lambda _: trio.lowlevel.Abort.FAILED)


async def give_way(began_s: float = math.inf) -> None:
    """Let other tasks run between two steps of bulk work, and pause if they keep the inner loop busy.

    A short request needs several turns. If bulk work took a step in each, it would wait for all of those steps. Work
    that is lost if its client times out passes the time at which it began, and stops pausing after ``BULK_PATIENCE_S``.
    """
    yielded_s = current_time()
    await next_turn()
    turn_s = current_time() - yielded_s
    if turn_s > BUSY_TURN_S and yielded_s < began_s + BULK_PATIENCE_S and is_installed():
        await trio.sleep(min(SKIPPED_TURNS * turn_s, MAX_BULK_PAUSE_S))


async def sleep(duration_s: float) -> None:
    """A cheaper ``trio.sleep`` for the node's few background tasks. Its cost grows with the number of sleepers."""
    alarm = Alarm()
    alarm.set(current_time() + duration_s)
    await alarm.wait()


class Waiter[T]:
    """Lets one task at a time wait for a value that another task supplies."""

    __slots__ = ("task", "value")

    def __init__(self) -> None:
        self.task: Any = None
        """The waiting task, if any."""
        self.value: T | None = None

    @types.coroutine
    def outcome(self) -> Generator[Any, Any, T]:
        """Wait for the value and return it, without yielding to the scheduler if it is already set."""
        if self.value is None:
            loop = _only_loop or getattr(_run, "inner_loop", None)
            if loop is not None and (task := loop.task) is not None:
                self.task = task
                task._abort_func = self._abort
                task.custom_sleep_data = _WAIT
                if (cancellation := (yield _WAIT)) is not None:  # trio has resumed the task
                    try:
                        cancellation.unwrap()
                    finally:
                        del cancellation  # or a cycle through the traceback keeps the task's frames in memory
            else:
                self.task = trio.lowlevel.current_task()
                yield from _wait_for_trio(self._abort).__await__()
        assert self.value is not None
        return self.value

    def wake(self, value: T, *, last: bool = False) -> None:
        """Set the value and wake the waiting task. With ``last``, it resumes only after all pending input is read."""
        self.value = value
        if (task := self.task) is not None:
            self.task = None
            loop = _only_loop or getattr(_run, "inner_loop", None)
            if loop is None:
                trio.lowlevel.reschedule(task)
            else:
                (loop.woken_last if last else loop.woken).append(task)
                task._abort_func = None  # only now, so that the task stays cancellable if that fails

    def _abort(self, _: object) -> trio.lowlevel.Abort:
        self.task = None  # cancelled: a value must not wake it a second time
        return trio.lowlevel.Abort.SUCCEEDED


class Wakeup(Waiter[bool]):
    """An auto-resetting event for one task, which resumes after all pending input is read. Calls of ``notify`` until
    then coalesce into one wakeup."""

    __slots__ = ()

    @property
    def is_awaited(self) -> bool:
        """Whether a task is waiting and has not been woken yet."""
        return self.task is not None

    def notify(self) -> None:
        if not self.value:
            self.wake(True, last=True)

    async def wait(self) -> None:
        if self.value:
            await next_turn(last=True)
        else:
            await self.outcome()
        self.value = None


class Readable(Waiter[bool]):
    """Lets one task at a time wait until a file is readable."""

    __slots__ = ("_loop", "file", "is_urgent", "is_watched")

    def __init__(self, file: int, *, is_urgent: bool = False) -> None:
        super().__init__()
        self.file = file
        self.is_urgent = is_urgent
        """Whether the file is served ahead of clients when the node is busy. Set it before the first wait."""
        self.is_watched = False
        """Whether the loop's epoll watches the file."""
        self._loop = _current_loop()

    def wait(self) -> Awaitable[bool]:
        """Wait until the file is readable. Await the result immediately; it is False if ``end_wait`` interrupted the
        wait."""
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
        """Wake the waiting task, if any. Call this before closing the file."""
        if self._loop is None:
            trio.lowlevel.notify_closing(self.file)
        else:
            self.wake(False)


class Alarm(Waiter[bool]):
    """A timer for one task, whose deadline other tasks may move. It avoids trio's deadlines, which cost a loop
    iteration to expire and as much time to move as handling a message."""

    __slots__ = ("_loop", "_scope", "at_s")

    def __init__(self) -> None:
        super().__init__()
        self.at_s = math.inf
        """The deadline, on trio's clock."""
        self._loop: InnerLoop | None = None  # while a task waits in it
        self._scope: trio.CancelScope | None = None  # while a task waits without an inner loop

    def set(self, at_s: float) -> None:
        if at_s == self.at_s:
            return
        self.at_s = at_s
        if self._loop is not None:
            self._loop.update_alarms()
        elif self._scope is not None:
            self._scope.deadline = at_s

    async def wait(self) -> None:
        """Wait until the deadline, following any changes to it."""
        loop = _current_loop()
        if loop is None or loop.clock_offset_s is None:
            try:
                with trio.CancelScope(deadline=self.at_s) as self._scope:
                    await trio.sleep_forever()
            finally:
                self._scope = None
            return

        self._loop = loop
        loop.alarms.append(self)
        loop.update_alarms()
        self.value = None
        try:
            await self.outcome()
        finally:
            self._loop = None
            loop.alarms.remove(self)
            loop.update_alarms()


class InnerLoop(trio.abc.Instrument):
    """The fast event loop that runs ready tasks directly whenever trio would block. Each trio run has one."""

    def __init__(self) -> None:
        self._context: dict[str, Any] = vars(_run)  # this thread's attributes
        self._runner: Any = _run.runner
        self._checkpoint = _traps.CancelShieldedCheckpoint
        self._trap = _traps.WaitTaskRescheduled
        self._epoll = select.epoll()
        self._trio_epoll = self._runner.io_manager._epoll.fileno()
        self._epoll.register(self._trio_epoll, select.EPOLLIN)
        self._urgent_epoll = select.epoll()  # the urgent files, which ``_epoll`` has too
        self._urgent_at_s = 0.0  # when the node's own work is next due, on ``perf_counter``
        self._urgent_turns = 0
        self._watched: dict[int, Readable] = {}  # the latest for each file descriptor
        self.woken: deque[Any] = deque()
        """The tasks to be resumed soon."""
        self.woken_last: deque[Any] = deque()
        """The tasks to resume after all pending input is read."""
        self.yielded: list[Any] = []
        """The tasks that join ``woken`` after the next poll."""
        self.yielded_last: list[Any] = []
        """The tasks that join ``woken_last`` after the next poll."""
        self.alarms: list[Alarm] = []
        """The alarms that a task waits for."""
        self._alarm_at_s = math.inf  # the earliest of them, on ``perf_counter``
        self.clock_offset_s: float | None = None
        """Trio's time minus ``perf_counter``. None if the run has another clock; trio then handles the alarms."""
        self.task: Any = None
        """The current task, if this loop runs it and not trio."""

    # --- for tasks ---------------------------------------------------------------------------------------------------

    def update_alarms(self) -> None:
        """Find the earliest alarm, after one was added, moved or removed."""
        assert self.clock_offset_s is not None
        earliest_s = math.inf
        for alarm in self.alarms:
            if alarm.at_s < earliest_s:
                earliest_s = alarm.at_s
        self._alarm_at_s = earliest_s - self.clock_offset_s

    def watch(self, readable: Readable) -> None:
        """Register a file with epoll. It is unregistered when it becomes readable with no task waiting."""
        with suppress(FileExistsError):
            self._epoll.register(readable.file, select.EPOLLIN)
        if readable.is_urgent:
            with suppress(FileExistsError):
                self._urgent_epoll.register(readable.file, select.EPOLLIN)
        self._watched[readable.file] = readable
        readable.is_watched = True

    # --- in place of trio --------------------------------------------------------------------------------------------

    def before_io_wait(self, timeout: float) -> None:
        """Run tasks until trio has something to do."""
        trio_will_not_block = bool(self._runner.runq)
        if self._run(timeout) and not trio_will_not_block:
            self._runner.io_manager.force_wakeup()
        self.task = None
        self._context.pop("task", None)

    def after_run(self) -> None:
        global _only_loop
        _only_loop = None

    def after_task_step(self, task: trio.lowlevel.Task) -> None:
        """Run the node's own work between two of trio's tasks, if it is due."""
        if time.perf_counter() > self._urgent_at_s:
            self._run_urgent()
            self.task = None
            self._context["task"] = task

    def _run(self, timeout_s: float) -> bool:
        """Run tasks until trio has work. Return whether trio must poll for events immediately instead of blocking."""
        runner = self._runner
        woken = self.woken
        woken_last = self.woken_last
        ready = self._epoll.poll(0, MAX_EVENTS_PER_POLL)
        has_run = False
        while True:
            now_s = time.perf_counter()
            if len(ready) < MAX_EVENTS_PER_POLL and not woken and not runner.runq:  # there is no backlog
                self._urgent_at_s = now_s + URGENT_INTERVAL_S
            if self._alarm_at_s <= now_s or self.yielded_last:
                self._wake_own_tasks()

            # Read all input, and then run the tasks that it has woken.
            is_due = False
            if ready:
                has_run = True
                is_due = self._read(ready, now_s + READ_TURN_S)
            if self.yielded:
                woken.extend(self.yielded)
                self.yielded.clear()
            now_s = time.perf_counter()
            end_s = now_s + READ_TURN_S
            while woken or woken_last:
                has_run = True
                self._step_task((woken or woken_last).popleft())
                now_s = time.perf_counter()
                if now_s > end_s:
                    return True

            # Block in trio's place, unless it has work.
            if is_due or not timeout_s or runner.runq:
                return has_run
            deadline = runner.deadlines.next_deadline()
            if self.clock_offset_s is None:
                wait_s = runner.clock.deadline_to_sleep_time(deadline)
            else:
                wait_s = deadline - self.clock_offset_s - now_s
            if wait_s <= 0:
                return True

            own_s = self._alarm_at_s - now_s
            if own_s < 0 or self.yielded or self.yielded_last:
                own_s = 0
            if own_s <= wait_s and own_s <= timeout_s:
                ready = self._epoll.poll(own_s, MAX_EVENTS_PER_POLL)
            else:
                ready = self._epoll.poll(min(wait_s, timeout_s), MAX_EVENTS_PER_POLL)
                if not ready:
                    return has_run or wait_s <= timeout_s

    def _wake_own_tasks(self) -> None:
        """Add to ``woken_last`` the tasks that have yielded with that priority, and those whose alarm is due."""
        self.woken_last.extend(self.yielded_last)
        self.yielded_last.clear()
        now_s = current_time()
        for alarm in self.alarms:
            if alarm.at_s <= now_s:
                alarm.wake(True, last=True)

    def _read(self, ready: list[tuple[int, int]], end_s: float) -> bool:
        """Resume the tasks whose files are readable. Keep polling for more input while other tasks are waiting to run,
        so that they handle it as one batch, until ``end_s``. Return whether trio must run now."""
        woken = self.woken
        is_due = False
        while ready:
            urgent_turns = self._urgent_turns
            for file, _ in ready:
                if file == self._trio_epoll:
                    is_due = True
                    continue
                readable = self._watched[file]
                if readable.is_urgent and urgent_turns != self._urgent_turns:
                    continue  # it may have been read since the poll
                if (task := readable.task) is not None:
                    readable.task = task._abort_func = None
                    readable.value = True
                    self._step_task(task)
                else:  # the client disconnected, or pipelined its next request
                    readable.is_watched = False
                    with suppress(OSError):
                        self._epoll.unregister(file)

            while woken and time.perf_counter() <= end_s:
                self._step_task(woken.popleft())
            if is_due or time.perf_counter() > end_s:
                return True
            if not self.woken_last and not self._runner.runq:
                break
            ready = self._epoll.poll(0, MAX_EVENTS_PER_POLL)
        return False

    def _run_urgent(self) -> None:
        """Resume the tasks of urgent files, and then the others of the node. Thus a node that was stalled reads its
        peers' messages before its alarm counts the time."""
        self._urgent_at_s = math.inf
        self._urgent_turns += 1
        for file, _ in self._urgent_epoll.poll(0):
            if (readable := self._watched[file]).task is not None:
                task = readable.task
                readable.task = None
                task._abort_func = None
                readable.value = True
                self._step_task(task)
        self._wake_own_tasks()
        for _ in range(len(self.woken_last)):
            self._step_task(self.woken_last.popleft())
        self._urgent_at_s = time.perf_counter() + URGENT_INTERVAL_S

    def _step_task(self, task: Any) -> None:
        """Run a task until it suspends or exits, after the node's own work if that is due."""
        if time.perf_counter() > self._urgent_at_s:
            self._run_urgent()
        self.task = self._context["task"] = task
        waited_in_inner_loop = task.custom_sleep_data is _WAIT
        task.custom_sleep_data = None
        try:
            trap = task.context.run(task.coro.send, None if waited_in_inner_loop else Value(None))
        except StopIteration as end:
            self._runner.task_exited(task, Value(end.value))
        except BaseException as error:  # it belongs to the task's nursery
            self._runner.task_exited(task, Error(error))
        else:
            if trap is _WAIT:
                pass
            elif trap is self._checkpoint:
                self._runner.reschedule(task)
                return
            elif isinstance(trap, self._trap):
                task._abort_func = trap.abort_func
            else:
                self._runner.task_exited(task, Error(TypeError(f"{trap!r} is not a trio awaitable")))
                return
            if task._cancel_status.effectively_cancelled:
                task._attempt_delivery_of_any_pending_cancel()
