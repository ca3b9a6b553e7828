"""Virtual time, the order of tasks, and processes that are paused or killed."""

import gc
from collections import deque

import pytest
import trio
from trio._core import _run, _thread_cache

from telegraft.harness.simulation.runtime.scheduler import (
    CURRENT_PROCESS,
    BlockingCall,
    Process,
    ProcessEnded,
    VirtualClock,
    run_deterministically,
)


def simulate(main, seed=0):
    clock = VirtualClock()
    return run_deterministically(lambda: main(clock), clock, seed)


async def test_trio_has_the_private_names_that_the_scheduler_uses():
    runner = getattr(getattr(_run, "GLOBAL_RUN_CONTEXT", None), "runner", None)
    expected = {
        "GLOBAL_RUN_CONTEXT.runner.runq": type(getattr(runner, "runq", None)) is deque,
        "GLOBAL_RUN_CONTEXT.runner.waiting_for_idle": hasattr(runner, "waiting_for_idle"),
        "_ALLOW_DETERMINISTIC_SCHEDULING": hasattr(_run, "_ALLOW_DETERMINISTIC_SCHEDULING"),
        "_r.seed": hasattr(getattr(_run, "_r", None), "seed"),
        "THREAD_CACHE._idle_workers": type(getattr(_thread_cache.THREAD_CACHE, "_idle_workers", None)) is dict,
    }
    missing = [name for name, is_there in expected.items() if not is_there]
    assert not missing, f"trio {trio.__version__} lacks {missing}: adapt harness/simulation/runtime/scheduler.py"


def test_the_seed_alone_determines_the_order_of_tasks():
    async def main(clock):
        order, event = [], trio.Event()

        async def task(number):
            await event.wait()  # its waiters are a set of objects
            order.append(number)

        async with trio.open_nursery() as nursery:
            for number in range(12):
                nursery.start_soon(task, number)
            clock.call_at(1.0, event.set)
        return order

    unsupported = f"trio {trio.__version__} orders tasks in another way: adapt harness/simulation/runtime/scheduler.py"
    assert simulate(main, 1) == simulate(main, 1) != simulate(main, 2), unsupported


def test_events_and_deadlines_run_in_order_of_time():
    async def main(clock):
        seen = []
        for name, time_s in (("late", 3e6), ("first", 1.0), ("second", 1.0)):
            clock.call_at(time_s, lambda name=name: seen.append((name, clock.now)))
        for time_s in (2.0, 4e6):
            await trio.sleep_until(time_s)
            seen.append(("task", clock.now))
        return seen

    assert simulate(main) == [("first", 1.0), ("second", 1.0), ("task", 2.0), ("late", 3e6), ("task", 4e6)]


def test_the_garbage_collector_is_off_only_during_a_run():
    async def main(clock):
        return gc.isenabled()

    assert (simulate(main), gc.isenabled()) == (False, True)


async def tick(process, times):
    with process.entered(), process.cancel_scope:
        while True:
            await trio.sleep(1.0)
            times.append(process.clock.now)


def test_overlapping_pauses_hold_back_only_their_own_tasks():
    async def main(clock):
        processes, times = [Process(clock, "127.0.0.1") for _ in range(3)], [[], [], []]
        async with trio.open_nursery() as nursery:
            for process, own in zip(processes, times, strict=True):
                nursery.start_soon(tick, process, own)
                clock.call_at(5.75, process.end)
            for process, from_s, until_s in ((processes[0], 1.5, 3.5), (processes[1], 2.5, 4.5)):
                clock.call_at(from_s, process.pause)
                clock.call_at(until_s, process.resume)
        return times

    assert simulate(main) == [[1, 3.5, 4.5, 5.5], [1, 2, 4.5, 5.5], [1, 2, 3, 4, 5]]


def test_a_paused_process_can_be_killed():
    async def main(clock):
        process, times = Process(clock, "127.0.0.1"), []
        clock.call_at(1.5, process.pause)
        clock.call_at(1.75, process.end)
        await tick(process, times)
        return times, clock.now

    assert simulate(main) == ([1.0], 1.75)


def test_a_blocking_call_runs_in_its_process_and_outlasts_a_cancellation():
    async def main(clock):
        process = Process(clock, "127.0.0.1")
        call = BlockingCall(process, lambda: (clock.now, CURRENT_PROCESS.get() is process), 1.0, 2.0)
        with trio.move_on_after(0.5):
            return await call.result(), clock.now

    assert simulate(main) == ((1.0, True), 3.0)


def test_a_pause_delays_a_blocking_call_and_its_result():
    async def main(clock):
        process = Process(clock, "127.0.0.1")

        def pause_inside():
            process.pause()
            return clock.now

        clock.call_at(0.5, process.pause)
        clock.call_at(2.0, process.resume)
        clock.call_at(9.0, process.resume)
        with process.entered():
            return await BlockingCall(process, pause_inside, 1.0, 1.0).result(), clock.now

    assert simulate(main) == (2.0, 9.0)


def test_a_blocking_call_does_not_run_after_a_kill():
    async def main(clock):
        process = Process(clock, "127.0.0.1")
        clock.call_at(0.5, process.end)
        await BlockingCall(process, pytest.fail, 1.0, 1.0).result()

    with pytest.raises(ProcessEnded):
        simulate(main)
