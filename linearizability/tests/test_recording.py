"""Tests recording and checking concurrent calls from threads and tasks."""

import asyncio
import queue
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import trio

from linearizability import UNKNOWN, HistoryError, Operation, Outcome
from linearizability.recording import Recording

AT_ONCE = 5.0
"""Seconds after which a thread that does not come back is a fault of the test."""


class Register:
    """A register; with a gate a write waits between its call and its effect, and again before its return."""

    def __init__(self) -> None:
        self.value: Any = None

    def read(self) -> Any:
        return self.value

    def write(self, value: Any) -> None:
        self.value = value

    def fail(self) -> None:
        raise ConnectionRefusedError("nobody there")


def shape(operations: list[Operation]) -> list[tuple[Any, ...]]:
    return [(op.index, op.process, op.call, op.ret, op.input, op.output, op.outcome) for op in operations]


def in_threads(*calls: Callable[[], object]) -> None:
    threads = [threading.Thread(target=call) for call in calls]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(AT_ONCE)
        assert not thread.is_alive()


def test_sequential_calls_are_recorded_in_order() -> None:
    recording = Recording("register", raised={ConnectionRefusedError: Outcome.FAIL, ValueError: "refused"})
    register = recording.of(Register())
    register.write([1, 2])
    register.read().append(3)  # what was recorded does not change with it
    with pytest.raises(ConnectionRefusedError):
        register.fail()
    register.value = 7
    assert register.value == 7
    with pytest.raises(TypeError):
        register.write()  # type: ignore[call-arg]
    assert shape(recording.operations()) == [
        (0, 0, 1, 2, ("write", [1, 2]), None, Outcome.OK),
        (1, 0, 3, 4, ("read", None), [1, 2], Outcome.OK),
        (2, 0, 5, 6, ("fail", None), UNKNOWN, Outcome.FAIL),
        (3, 0, 7, None, ("write", None), UNKNOWN, Outcome.UNKNOWN),
    ]
    assert recording.failure() is None


def test_an_argument_by_name_is_the_same_argument() -> None:
    class Store:
        def put(self, key: str, value: int = 0, *, hint: str = "") -> None: ...

    recording = Recording("register")
    store = recording.of(Store())
    store.put("x", 1)
    store.put(value=1, key="x")
    store.put("x", value=1)
    store.put(key="x")
    store.put("x", 1, hint="new")
    with pytest.raises(TypeError):
        store.put(name="x")  # type: ignore[call-arg]
    reported = [op.input[1] for op in recording.operations()]
    assert reported == [("x", 1), ("x", 1), ("x", 1), "x", ("x", 1, {"hint": "new"}), {"name": "x"}]

    recording = Recording("register")
    register = recording.of(Register())
    register.write(value=1)
    register.read()
    assert recording.failure() is None


def test_a_proxy_forwards_len_and_bool() -> None:
    recording = Recording("stack", names={"append": "push", "pop": "pop"})
    stack = recording.of([1])
    assert (len(stack), bool(stack), list(stack)) == (1, True, [1])
    while stack:
        stack.pop()
    assert (len(stack), list(recording.of({"x": 1}))) == (0, ["x"])


def test_calls_are_recorded_with_their_names_and_arguments() -> None:
    class Anything:
        def f(self, *args: object, **named: object) -> None: ...

    recording = Recording("register", names={"f": "g", "__getitem__": "get", "__call__": "call"})

    class Everything(Anything):
        def __getitem__(self, key: object) -> object:
            return key

        def __setitem__(self, key: object, value: object) -> None: ...

        def __contains__(self, key: object) -> bool:
            return True

        def __call__(self) -> str:
            return "called"

        def h(self) -> str:
            return "not recorded"

    thing = recording.of(Everything())
    thing.f()
    thing.f(1)
    thing.f(1, 2)
    thing.f(a=1)
    thing.f(1, a=2)
    thing[5] = 6
    assert (thing[5], 5 in thing, thing(), thing.h()) == (5, True, "called", "not recorded")
    reported = [op.input for op in recording.operations()]
    values = [None, 1, (1, 2), {"a": 1}, (1, {"a": 2})]
    assert reported == [*(("g", value) for value in values), ("get", 5), ("call", None)]


def test_overlapping_threads_are_recorded_as_concurrent() -> None:
    """A write waits in the middle while another thread reads: both orders are possible, and one was seen."""
    began, go_on = threading.Event(), threading.Event()

    class Slow(Register):
        def write(self, value: Any) -> None:
            began.set()
            assert go_on.wait(AT_ONCE)
            super().write(value)

    recording = Recording("register")
    register = recording.of(Slow())

    def read() -> None:
        assert began.wait(AT_ONCE)
        register.read()
        assert [op.outcome for op in recording.operations()] == [Outcome.PENDING, Outcome.OK]
        assert recording.failure() is None
        go_on.set()

    in_threads(lambda: register.write(1), read)
    assert shape(recording.operations()) == [
        (0, 0, 1, 4, ("write", 1), None, Outcome.OK),
        (1, 1, 2, 3, ("read", None), None, Outcome.OK),
    ]
    assert recording.failure() is None


class LosesUpdates:
    """A counter with an unsynchronized read-modify-write."""

    def __init__(self, meeting: threading.Barrier) -> None:
        self.value = 0
        self._meeting = meeting

    def add(self, amount: int) -> None:
        before = self.value
        self._meeting.wait(AT_ONCE)
        self.value = before + amount

    def read(self) -> int:
        return self.value


FAILURE = """\
not linearizable (3 operations, model counter)
"""


def test_a_lost_update_is_found_and_drawn() -> None:
    recording = Recording("counter")
    counter = recording.of(LosesUpdates(threading.Barrier(2)))
    in_threads(lambda: counter.add(1), lambda: counter.add(1))
    counter.read()
    failure = recording.failure()
    assert failure is not None
    assert failure.startswith(FAILURE)
    drawn = failure.splitlines()
    assert sum(line.startswith("operation ") for line in drawn) == 3
    assert drawn[-1].endswith("read 1")


def test_standard_library_objects_can_be_recorded() -> None:
    recording = Recording("queue", names={"put_nowait": "enqueue", "get_nowait": "dequeue"}, raised={queue.Empty: None})
    shared: queue.Queue[tuple[int, int]] = recording.of(queue.Queue())

    def work() -> None:
        me = threading.get_ident()
        for number in range(20):
            shared.put_nowait((me, number))
            shared.get_nowait()

    in_threads(*[work] * 4)
    with pytest.raises(queue.Empty):
        shared.get_nowait()
    assert len(recording.operations()) == 161
    assert shared.empty()
    assert recording.failure() is None


class BrokenLock:
    """A lock that does not exclude other clients."""

    def acquire(self) -> bool:
        return True

    def release(self) -> None:
        pass

    def __enter__(self) -> bool:
        return True

    def __exit__(self, *raised: object) -> None:
        pass


def test_a_with_statement_over_a_lock_acquires_and_releases_it() -> None:
    recording = Recording("mutex")
    lock: threading.Lock = recording.of(threading.Lock())

    def work() -> None:
        for _ in range(20):
            with lock:
                pass

    in_threads(*[work] * 4)
    with pytest.raises(LookupError), lock:
        raise LookupError
    assert [op.input for op in recording.operations()[-2:]] == [("acquire", None), ("release", None)]
    assert len(recording.operations()) == 162
    assert recording.failure() is None

    broken = Recording("mutex")
    recorded_lock = broken.of(BrokenLock())
    with recorded_lock, recorded_lock:
        pass
    assert "not linearizable" in (broken.failure() or "")


async def test_async_with_over_a_lock_acquires_and_releases_it() -> None:
    recording = Recording("mutex")
    lock = recording.of(trio.Lock())

    async def work() -> None:
        async with lock:
            await trio.lowlevel.checkpoint()

    async with trio.open_nursery() as nursery:
        for _ in range(3):
            nursery.start_soon(work)
    assert sorted(op.input[0] for op in recording.operations()) == ["acquire"] * 3 + ["release"] * 3
    assert recording.failure() is None


def test_a_with_statement_over_anything_else_is_passed_on(tmp_path: Path) -> None:
    recording = Recording("register")
    with recording.of((tmp_path / "file").open("w")) as file:
        file.write("text")
    assert file.closed
    assert recording.operations() == []


class AsyncRegister(Register):
    def __init__(self, pause: Callable[[], Any]) -> None:
        super().__init__()
        self.pause = pause

    async def write(self, value: Any) -> None:  # type: ignore[override]
        await self.pause()
        self.value = value
        await self.pause()


async def test_calls_of_trio_tasks_are_recorded() -> None:
    recording = Recording("register")
    register = recording.of(AsyncRegister(trio.lowlevel.checkpoint))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(register.write, 1)
        nursery.start_soon(register.write, 2)
    register.read()
    with trio.CancelScope() as scope:
        scope.cancel()
        await register.write(3)
    assert scope.cancelled_caught
    operations = recording.operations()
    assert len({op.process for op in operations}) == 3
    one, other, read, cancelled = operations
    assert one.call < other.call < min(one.ret or 0, other.ret or 0)
    assert read.output in (1, 2)
    assert (cancelled.outcome, cancelled.ret) == (Outcome.UNKNOWN, None)
    assert recording.failure() is None


def test_calls_of_asyncio_tasks_are_recorded() -> None:
    recording = Recording("register")
    register = recording.of(AsyncRegister(lambda: asyncio.sleep(0)))

    async def main() -> None:
        await asyncio.gather(register.write(1), register.write(2))
        await asyncio.gather(asyncio.create_task(register.write(3)), asyncio.create_task(register.write(4)))

    asyncio.run(main())
    assert len({op.process for op in recording.operations()}) == 4
    assert recording.failure() is None


def test_an_empty_recording_is_a_failure() -> None:
    recording = Recording("register")
    assert "nothing to check" in (recording.failure() or "")
    recording.of(Register()).write(1)
    assert "the deadline of 0 s" in (recording.failure(deadline_s=0) or "")
    unknown = Recording("register")
    with pytest.raises(ConnectionRefusedError):
        unknown.of(Register()).fail()
    with pytest.raises(HistoryError, match="'fail' is not supported by this model"):
        unknown.failure()


class Fluent(threading.Condition):
    """Returns itself where it can."""

    def __enter__(self):
        super().__enter__()
        return self

    def __exit__(self, *raised):
        super().__exit__(*raised)
        return False

    def write(self, value):
        return self


def test_the_value_of_a_with_statement_is_not_recorded_as_a_reply():
    recording = Recording("mutex", names={"acquire": "acquire", "release": "release"})
    lock = recording.of(Fluent())
    with lock:
        pass
    with lock:
        pass
    assert [(op.input[0], op.output) for op in recording.operations()] == [("acquire", None), ("release", None)] * 2
    assert recording.failure() is None


def test_returning_self_is_recorded_as_none():
    recording = Recording("register", names={"write": "write"})
    recording.of(Fluent()).write(1).write(2)
    assert recording.failure() is None


def test_an_annotation_that_only_a_type_checker_can_resolve_is_left_alone():
    source = "class Cell:\n    def write(self, value: Imported) -> Imported: ..."
    names = {}
    exec(compile(source, "cell.py", "exec", dont_inherit=True), names)
    recording = Recording("register")
    recording.of(names["Cell"]()).write(value=1)
    assert [operation.input for operation in recording.operations()] == [("write", 1)]
