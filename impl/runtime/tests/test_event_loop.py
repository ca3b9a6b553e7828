"""The inner event loop runs ordinary trio tasks and starves neither its own nor trio's."""

import os
import socket
import tomllib
from collections import Counter
from importlib.util import find_spec, module_from_spec
from pathlib import Path

import pytest
import trio
from packaging.requirements import Requirement
from structlog.testing import capture_logs
from trio.testing import wait_all_tasks_blocked

from telegraft.impl.node.replication.futures import Futures, Tokens
from telegraft.impl.runtime import event_loop
from telegraft.impl.runtime.event_loop import MAX_EVENTS_PER_POLL, Alarm, Readable, Wakeup
from telegraft.impl.runtime.tests.garbage import leaving_no_cycles


class Steps(trio.abc.Instrument):
    """How often trio ran a task, or had all of them run."""

    def __init__(self):
        self.tasks = self.turns = 0

    def before_task_step(self, task):
        self.tasks += 1

    def after_io_wait(self, timeout):
        self.turns += 1


@pytest.fixture(params=["quick", "trio"])
async def either_loop(request):
    """What a task may do is the same with the inner loop and without it."""
    if request.param == "quick":
        assert event_loop.install()


@pytest.fixture
async def quick():
    assert event_loop.install(), "see how this release of trio runs a task, and add it to TRIO_RELEASES"


@pytest.fixture
def pipe():
    ends = os.pipe()
    yield ends
    for end in ends:
        os.close(end)


class Echo:
    """A task that waits for a file again and again, and does something after each wait."""

    def __init__(self, pipe, then):
        self._file, self._into = pipe
        self._then = then
        self.seen = []

    async def run(self):
        readable = Readable(self._file)
        while True:
            await readable.wait()
            self.seen.append(os.read(self._file, 1))
            await self._then()

    async def send(self, data):
        os.write(self._into, data)
        await wait_all_tasks_blocked()


async def test_trio_runs_no_task_while_messages_come_and_go(quick, nursery, pipe):
    """One task answers what another one sends; a third has the outcome."""
    back = os.pipe()
    slots, steps, wakeup = Futures(Tokens()), Steps(), Wakeup()
    slot, answers = slots.open(), []

    async def there():
        readable = Readable(pipe[0])
        while True:
            await readable.wait()
            os.write(back[1], os.read(pipe[0], 1))

    async def here():
        readable = Readable(back[0])
        for _ in range(20):
            os.write(pipe[1], b".")
            await readable.wait()
            answers.append(os.read(back[0], 1))
        slot.put("done")
        await wakeup.wait()

    async def client():
        answers.append(await slot.outcome())
        wakeup.notify()

    for task in (there, client, here):
        nursery.start_soon(task)
    trio.lowlevel.add_instrument(steps)
    await wait_all_tasks_blocked()
    trio.lowlevel.remove_instrument(steps)
    for end in back:
        os.close(end)
    assert answers == [b"."] * 20 + ["done"]
    assert steps.tasks <= 8  # each task begins, and this one looks whether all are blocked


async def test_a_task_may_use_all_of_trio_between_its_waits(either_loop, nursery, pipe):
    out, into = trio.open_memory_channel(0)
    done = []

    async def much():
        await trio.lowlevel.checkpoint()
        with trio.move_on_after(0.001):
            await trio.sleep_forever()
        async with trio.open_nursery() as inner:
            inner.start_soon(into.receive)
            await out.send("x")
        await trio.to_thread.run_sync(done.append, "in a thread")

    echo = Echo(pipe, much)
    nursery.start_soon(echo.run)
    for number in range(3):
        os.write(pipe[1], b".")
        while len(done) <= number:
            await trio.sleep(0.001)
    assert echo.seen == [b"."] * 3


@pytest.mark.parametrize("when", ["first wait", "second wait", "woken", "running", "in trio's hands"])
async def test_a_task_is_cancelled_whatever_it_does(when, either_loop, nursery, pipe):
    scope, seen = trio.CancelScope(), []

    async def then():
        if when == "running":
            scope.cancel()
        if when == "in trio's hands":
            await trio.sleep_forever()

    echo = Echo(pipe, then)

    async def client():
        with scope:
            try:
                await echo.run()
            except trio.Cancelled:
                seen.append("cancelled")
                raise
        await trio.lowlevel.checkpoint()
        seen.append("the end")

    nursery.start_soon(client)
    await wait_all_tasks_blocked()
    if when == "woken":
        os.write(pipe[1], b".")
    elif when != "first wait":
        await echo.send(b".")
    scope.cancel()
    await wait_all_tasks_blocked()
    assert seen == ["cancelled", "the end"]


async def test_the_end_of_a_task_reaches_its_nursery(either_loop, pipe):
    async def fail():
        raise ValueError("on purpose")

    async def end():
        await Readable(pipe[0]).wait()

    os.write(pipe[1], b".")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(end)
    with pytest.RaisesGroup(ValueError):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(Echo(pipe, fail).run)


async def test_a_task_that_waits_for_something_of_another_library_ends_with_an_error(quick, pipe):
    class Foreign:
        def __await__(self):
            yield "of asyncio, say"

    async def wait():
        await Foreign()

    os.write(pipe[1], b".")
    with pytest.RaisesGroup(pytest.RaisesExc(TypeError, match="asyncio")):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(Echo(pipe, wait).run)


async def test_a_canceled_wait_leaves_no_cycle(quick, pipe):
    async def time_out():
        with leaving_no_cycles():
            with trio.move_on_after(0.001):
                await Wakeup().wait()
            await trio.lowlevel.checkpoint()  # trio holds the cancellation until the task's next step
        scope.cancel()

    os.write(pipe[1], b".")
    with trio.CancelScope() as scope:
        await Echo(pipe, time_out).run()


async def test_a_timeout_of_trio_ends_in_time(quick, pipe):
    """Also while nothing else happens, and in a task that the inner loop has run."""
    begin = trio.current_time()
    os.write(pipe[1], b".")
    with trio.move_on_after(0.01) as scope:
        await Echo(pipe, trio.lowlevel.checkpoint).run()
    assert scope.cancelled_caught
    assert trio.current_time() - begin >= 0.01


async def test_no_task_starves_under_many_messages(quick, nursery, monkeypatch):
    monkeypatch.setattr(event_loop, "READ_TURN_S", 0.0)
    steps, served = Steps(), {}

    async def client(number, ours):
        await Readable(ours.fileno()).wait()
        served[number] = steps.turns

    pairs = [socket.socketpair() for _ in range(3 * MAX_EVENTS_PER_POLL)]
    for number, (ours, _) in enumerate(pairs):
        nursery.start_soon(client, number, ours)
    await wait_all_tasks_blocked()
    trio.lowlevel.add_instrument(steps)
    for _, theirs in pairs:
        theirs.send(b"GET")
    await wait_all_tasks_blocked()
    trio.lowlevel.remove_instrument(steps)
    for pair in pairs:
        for end in pair:
            end.close()
    assert sorted(served) == list(range(len(pairs)))
    assert set(Counter(served.values()).values()) == {MAX_EVENTS_PER_POLL}


async def test_a_file_that_is_closed_wakes_its_task_and_its_number_serves_the_next_one(either_loop, nursery):
    woken = []

    async def wait(readable, name):
        woken.append((name, await readable.wait()))

    first, into_first = os.pipe()
    readable = Readable(first)
    nursery.start_soon(wait, readable, "first")
    await wait_all_tasks_blocked()
    readable.end_wait()
    os.close(first)
    await wait_all_tasks_blocked()
    second, into_second = os.pipe()
    assert second == first
    nursery.start_soon(wait, Readable(second), "second")
    await wait_all_tasks_blocked()
    assert woken == [("first", False)]
    os.write(into_second, b".")
    await wait_all_tasks_blocked()
    for end in (into_first, second, into_second):
        os.close(end)
    assert woken == [("first", False), ("second", True)]


async def test_input_without_a_waiter_is_seen_by_the_next_wait(either_loop, nursery, pipe):
    go_on = trio.Event()
    echo = Echo(pipe, go_on.wait)
    nursery.start_soon(echo.run)
    await wait_all_tasks_blocked()
    await echo.send(b"1")
    await echo.send(b"2")
    assert echo.seen == [b"1"]
    go_on.set()
    await wait_all_tasks_blocked()
    assert echo.seen == [b"1", b"2"]


async def test_a_wakeup_merges_notifications_before_its_task_runs(either_loop, nursery):
    wakeup, rounds = Wakeup(), []

    async def listen():
        while True:
            await wakeup.wait()
            rounds.append("round")

    wakeup.notify()
    nursery.start_soon(listen)
    await wait_all_tasks_blocked()
    assert rounds == ["round"]
    assert wakeup.is_awaited
    wakeup.notify()
    assert not wakeup.is_awaited
    wakeup.notify()
    await wait_all_tasks_blocked()
    assert rounds == ["round"] * 2


async def test_an_answer_is_not_held_up_by_requests_that_are_read_together(quick, nursery, monkeypatch):
    """More than the kernel reports together: the answer goes out before the rest is read, and the wakeup rings last."""
    for name in ("READ_TURN_S", "URGENT_INTERVAL_S"):  # a busy machine must not end the turn early
        monkeypatch.setattr(f"telegraft.impl.runtime.event_loop.{name}", 60.0)
    wakeup, slots, seen = Wakeup(), Futures(Tokens()), []
    pipes = [os.pipe() for _ in range(MAX_EVENTS_PER_POLL + 1)]

    async def request(number, file):
        await Readable(file).wait()
        seen.append(number)
        wakeup.notify()
        for slot in slots.values():
            slot.put("answer")

    async def client():
        with slots.open() as slot:
            seen.append(await slot.outcome())

    async def driver():
        await wakeup.wait()
        seen.append("batch")

    nursery.start_soon(client)
    nursery.start_soon(driver)
    for number, (file, _) in enumerate(pipes):
        nursery.start_soon(request, number, file)
    await wait_all_tasks_blocked()
    for _, into in pipes:
        os.write(into, b".")
    await wait_all_tasks_blocked()
    for pipe in pipes:
        for end in pipe:
            os.close(end)
    assert len(seen) == len(pipes) + 2
    assert seen[MAX_EVENTS_PER_POLL] == "answer"
    assert seen[-1] == "batch"


@pytest.mark.parametrize("beside", ["nothing", "a task that never waits", "messages without end", "another alarm"])
async def test_an_alarm_rings_at_the_time_that_was_set_last(beside, either_loop, nursery, pipe):
    alarm, rung = Alarm(), []

    async def wait(alarm):
        await alarm.wait()
        rung.append(trio.current_time())
        done.set()

    async def spin():
        while True:
            await trio.lowlevel.checkpoint()

    async def again():
        os.write(pipe[1], b".")

    done = trio.Event()
    if beside == "another alarm":
        nursery.start_soon(wait, Alarm())
        await wait_all_tasks_blocked()
    nursery.start_soon(wait, alarm)
    await wait_all_tasks_blocked()
    if beside == "a task that never waits":
        nursery.start_soon(spin)
    if beside == "messages without end":
        nursery.start_soon(Echo(pipe, again).run)
        await again()
    now = trio.current_time()
    alarm.set(now + 0.001)
    alarm.set(now + 0.03)
    with trio.fail_after(60):
        await done.wait()
    nursery.cancel_scope.cancel()
    assert len(rung) == 1
    assert rung[0] >= now + 0.03


async def test_trio_runs_no_task_for_an_alarm(quick):
    alarm, steps = Alarm(), Steps()
    trio.lowlevel.add_instrument(steps)
    for _ in range(20):
        alarm.set(trio.current_time() + 0.001)
        await alarm.wait()
    assert steps.tasks == 0


async def test_a_wait_for_an_alarm_is_cancelled_and_begun_again(either_loop):
    alarm = Alarm()
    with trio.move_on_after(0.001) as scope:
        await alarm.wait()
    assert scope.cancelled_caught
    alarm.set(trio.current_time())
    await alarm.wait()


async def test_an_alarm_goes_by_the_clock_of_a_simulation(quick, autojump_clock):
    alarm = Alarm()
    alarm.set(1000)
    await alarm.wait()
    assert trio.current_time() == 1000


async def test_the_time_is_that_of_trio(either_loop):
    before, now, after = trio.current_time(), event_loop.current_time(), trio.current_time()
    assert before <= now <= after


async def test_the_time_is_that_of_trio_in_simulations(quick, autojump_clock):
    await trio.sleep(1000)
    assert event_loop.current_time() == trio.current_time() == 1000


def test_the_only_run_of_a_process_leaves_nothing_for_a_later_run():
    async def check_time(is_installed):
        if is_installed:
            event_loop.install(is_only_run=True)
        assert trio.current_time() <= event_loop.current_time() <= trio.current_time()
        await event_loop.sleep(0.0001)

    trio.run(check_time, True)
    trio.run(check_time, False)


async def test_a_supported_release_of_trio_logs_nothing():
    with capture_logs() as logs:
        assert event_loop.install()
    assert logs == []


def test_the_package_allows_only_the_supported_releases_of_trio():
    project = tomllib.loads((Path(__file__).resolve().parents[3] / "pyproject.toml").read_text())["project"]
    (required,) = [library for library in map(Requirement, project["dependencies"]) if library.name == "trio"]
    releases = [f"{major}.{minor}." for major in (0, 1) for minor in range(100)]
    assert tuple(release for release in releases if f"{release}0" in required.specifier) == event_loop.TRIO_RELEASES


async def test_an_unsupported_trio_logs_an_error_and_runs_all_tasks_itself(monkeypatch, nursery, pipe):
    monkeypatch.setattr(trio, "__version__", "0.99.0")
    specification = find_spec("telegraft.impl.runtime.event_loop")
    other = module_from_spec(specification)
    specification.loader.exec_module(other)  # as it is imported beside that release
    with capture_logs() as logs:
        assert not other.install()
    (line,) = logs
    assert "Heartbeats" in line["event"]
    assert (line["log_level"], line["trio"]) == ("error", "0.99.0")
    assert event_loop.TRIO_RELEASES[-1] in line["do"]
    assert other.current_time is trio.current_time
    monkeypatch.setitem(globals(), "Readable", other.Readable)
    echo = Echo(pipe, trio.lowlevel.checkpoint)
    nursery.start_soon(echo.run)
    await echo.send(b".")
    assert echo.seen == [b"."]


async def notified_wait():
    wakeup = Wakeup()
    wakeup.notify()
    await wakeup.wait()


async def short_sleep():
    await event_loop.sleep(0.0001)


PAUSES = [event_loop.next_turn, notified_wait, short_sleep]


@pytest.mark.parametrize("pause", PAUSES)
async def test_trio_runs_no_task_for_a_pause(pause, quick, nursery):
    nursery.start_soon(Alarm().wait)
    await wait_all_tasks_blocked()
    steps = Steps()
    trio.lowlevel.add_instrument(steps)
    for _ in range(5):
        await pause()
    assert steps.tasks == 0


@pytest.mark.parametrize("pause", PAUSES)
async def test_a_task_that_only_pauses_lets_input_be_read_and_is_cancelled(pause, either_loop, nursery, pipe):
    async def cancel_soon():
        scope.deadline = trio.current_time() + 0.001

    nursery.start_soon(Echo(pipe, cancel_soon).run)
    await wait_all_tasks_blocked()
    with trio.CancelScope() as scope:
        await pause()
        os.write(pipe[1], b".")
        for _ in range(10_000):
            await pause()
    assert scope.cancelled_caught


async def test_each_of_several_sleepers_sleeps_for_its_own_time(either_loop):
    slept_s = {}

    async def sleeper(duration_s):
        began_s = trio.current_time()
        await event_loop.sleep(duration_s)
        slept_s[duration_s] = trio.current_time() - began_s

    async with trio.open_nursery() as nursery:
        for duration_s in (0.01, 0.001, 0.005):
            nursery.start_soon(sleeper, duration_s)
    assert all(actual_s >= duration_s for duration_s, actual_s in slept_s.items())


@pytest.mark.parametrize(
    ("turn_s", "age_s", "pauses_s"),
    [
        (0.0005, 0.0, []),
        (0.002, 0.0, [0.016]),
        (9.0, 0.0, [event_loop.MAX_BULK_PAUSE_S]),
        (9.0, event_loop.BULK_PATIENCE_S, []),
    ],
)
async def test_bulk_work_pauses_only_after_a_long_turn_and_for_a_bounded_time(
    turn_s, age_s, pauses_s, quick, monkeypatch
):
    slept_s = []

    async def sleep(duration_s):
        slept_s.append(duration_s)

    async def next_turn():
        times_s.append(turn_s)

    times_s = [0.0]
    with monkeypatch.context() as patched:  # the inner loop reads the same clock once this task yields
        patched.setattr(trio, "sleep", sleep)
        patched.setattr(event_loop, "next_turn", next_turn)
        patched.setattr(event_loop, "current_time", lambda: times_s[-1])
        await event_loop.give_way(-age_s)
    assert slept_s == pauses_s


async def test_task_whose_wakeup_failed_can_still_be_cancelled(quick, monkeypatch):
    wakeup = Wakeup()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(wakeup.wait)
        await wait_all_tasks_blocked()
        with monkeypatch.context() as broken:
            broken.setattr(event_loop._current_loop(), "woken_last", None)
            with pytest.raises(AttributeError):
                wakeup.notify()
        nursery.cancel_scope.cancel()
    assert not wakeup.is_awaited
