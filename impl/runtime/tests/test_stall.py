"""``run_until_stalled`` waits as long as there is progress."""

from functools import partial

import pytest
import trio

from telegraft.impl.runtime.stall import POLL_S, run_until_stalled


@pytest.mark.parametrize(("stalls_s", "result", "ends_s"), [(1000, "done", 100), (50, None, 55)])
async def test_work_is_canceled_only_if_it_stalls(autojump_clock, stalls_s, result, ends_s):
    async def work():
        await trio.sleep(100)
        return "done"

    async def progress():
        return min(trio.current_time(), stalls_s)

    assert await run_until_stalled(work, progress, 5) == result
    assert trio.current_time() == pytest.approx(ends_s, abs=POLL_S)


async def test_pause_of_the_process_is_no_stall(autojump_clock):
    async def work():
        await trio.sleep(POLL_S / 2)
        autojump_clock.jump(100)
        await trio.sleep(POLL_S)
        return "done"

    async def progress():
        return None

    assert await run_until_stalled(work, progress, 5) == "done"


@pytest.mark.parametrize("answer_s", [3, 1000])
async def test_time_for_a_slow_answer_counts(autojump_clock, answer_s):
    assert await run_until_stalled(trio.sleep_forever, partial(trio.sleep, answer_s), 8) is None
    assert trio.current_time() == 8


@pytest.mark.parametrize("error", [KeyError, KeyboardInterrupt])
async def test_an_exception_is_not_wrapped_in_a_group(error):
    async def work():
        raise error

    with pytest.raises(error):
        await run_until_stalled(work, trio.sleep_forever, 5)


async def test_the_caller_can_cancel_watched_work(autojump_clock):
    with trio.move_on_after(2) as scope:
        await run_until_stalled(trio.sleep_forever, trio.sleep_forever, 5)
    assert scope.cancelled_caught
