"""Requests share one load of a library."""

import pytest
import trio
import trio.testing

from telegraft.impl.api.preloader import MAX_WAIT_S, Preloader


async def slow_thread(function):
    await trio.sleep(1)
    return function()


async def test_concurrent_requests_wait_for_one_load_and_later_ones_do_not_wait(autojump_clock):
    preloader = Preloader(slow_thread)
    loads = []

    def load():
        loads.append(trio.current_time())

    async def request():
        await preloader.load(load)
        assert len(loads) == 1

    async with trio.open_nursery() as nursery:
        nursery.start_soon(request)
        nursery.start_soon(request)
    with trio.testing.assert_no_checkpoints():
        await request()


async def test_failed_load_is_repeated(autojump_clock):
    preloader = Preloader(slow_thread)

    def load():
        raise OSError("too many open files")

    for _ in range(2):
        with pytest.raises(OSError, match="too many"):
            await preloader.load(load)


async def test_only_the_first_request_waits_for_a_thread_that_never_starts(autojump_clock):
    async def no_thread(function):
        await trio.sleep_forever()

    preloader = Preloader(no_thread)

    for _ in range(2):
        await preloader.load(list)

    assert trio.current_time() == MAX_WAIT_S
