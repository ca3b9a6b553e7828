"""Request futures: each gets one outcome, which may be a timeout."""

from random import Random

import pytest
import trio
import trio.testing

from telegraft.impl.node.replication.futures import DeadlineExceeded, Futures, LeaderChanged, Tokens
from telegraft.impl.runtime.limits import Limits
from telegraft.impl.runtime.tests.garbage import leaving_no_cycles


async def ended(waiting):
    """When, and how."""
    try:
        outcome = await waiting.wait()
    except (LeaderChanged, DeadlineExceeded) as error:
        outcome = type(error)
    return trio.current_time(), outcome


async def test_failed_wait_leaves_no_cycle():
    with leaving_no_cycles(), Futures(Tokens()).open() as future:
        future.put(LeaderChanged())
        assert (await ended(future))[1] is LeaderChanged


async def test_each_request_ends_with_its_first_outcome_or_at_its_deadline(autojump_clock):
    """However many have ended before, and in whatever order their deadlines come."""
    tokens = Tokens(Limits(min_watched_deadlines=4))
    waiting = Futures(tokens)
    found = {}

    async def request(name, deadline):
        with waiting.open(deadline) as future:
            found[name] = await ended(future)

    with trio.fail_after(10):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(tokens.deadlines.run)
            async with trio.open_nursery() as requests:
                for name, deadline in enumerate((5.0, 1.0, 7.0, 3.0, 0.0)):
                    requests.start_soon(request, name, deadline)
                    await trio.testing.wait_all_tasks_blocked()
                for number in range(100):
                    with waiting.open(4.0) as future:
                        future.put(number)
                        future.put(LeaderChanged())
                        assert await future.wait() == number
                await trio.sleep(2.0)
                _, latest, _ = waiting
                assert waiting.put(latest, "done")
            assert not waiting.put(latest, "late")
            nursery.cancel_scope.cancel()
    assert found == {
        0: (5.0, DeadlineExceeded),
        1: (1.0, DeadlineExceeded),
        2: (2.0, "done"),
        3: (3.0, DeadlineExceeded),
        4: (0.0, DeadlineExceeded),
    }


@pytest.mark.long
@pytest.mark.parametrize("seed", range(5))
async def test_deadlines_fire_and_are_pruned_however_other_requests_end(seed, autojump_clock):
    limits = Limits(min_watched_deadlines=4)
    random, tokens = Random(seed), Tokens(limits)
    waiting = Futures(tokens)
    late = []

    async def request(deadline, answered):
        with waiting.open(deadline) as future:
            if answered < deadline:
                await trio.sleep_until(answered)
                return
            if await ended(future) != (deadline, DeadlineExceeded):
                late.append(deadline)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(tokens.deadlines.run)
        async with trio.open_nursery() as requests:
            for _ in range(300):
                now = trio.current_time()
                requests.start_soon(request, now + random.uniform(0.1, 9), now + random.choice((0.1, 0.1, 0.1, 99)))
                await trio.sleep(random.uniform(0, 0.02))
                still_open = sum(future.is_open for future in waiting.values())
                assert len(tokens.deadlines._watched) <= 2 * still_open + 3 * limits.min_watched_deadlines + 20
        assert late == []
        assert len(waiting) == 0
        nursery.cancel_scope.cancel()


async def test_requests_that_have_ended_are_forgotten_with_the_first_deadline(autojump_clock):
    tokens = Tokens()
    waiting = Futures(tokens)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(tokens.deadlines.run)
        for number in range(9):
            with waiting.open(1.0 + number):
                pass
        await trio.sleep(1.5)
        assert tokens.deadlines._watched == [], "else the task would wake up for each"
        nursery.cancel_scope.cancel()


async def test_a_request_that_comes_too_late_or_has_ended_waits_for_nothing(autojump_clock):
    waiting = Futures(Tokens())
    with waiting.open(trio.current_time()) as future:
        assert not future.is_open
    with waiting.open() as future:
        assert future.is_open
    assert not future.is_open


async def test_an_outcome_does_not_wake_a_task_that_has_been_cancelled(autojump_clock):
    waiting = Futures(Tokens())
    with waiting.open() as future:
        with trio.CancelScope() as scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(future.wait)
                await trio.testing.wait_all_tasks_blocked()
                scope.cancel()
                future.put("at the same time")
        assert scope.cancelled_caught
        assert await future.wait() == "at the same time"
    assert len(waiting) == 0
