"""Who gets a place, and whose is taken back: addresses apart."""

import pytest
import trio

from impl.http.connection_limiter import IDLE_MIN_S, PATIENCE_S, NoPlace, Places


class Connection(trio.abc.AsyncResource):
    is_closed = False

    async def aclose(self):
        self.is_closed = True
        await trio.lowlevel.checkpoint()


async def test_an_address_that_has_all_it_may_have_gives_up_its_own(autojump_clock):
    places = Places(4, for_address=2)
    older, first, second, third = (Connection() for _ in range(4))
    await places.take(older, "10.0.0.1")
    await trio.sleep(1)
    await places.take(first, "10.0.0.2")
    await places.take(second, "10.0.0.2")
    await trio.sleep(1)
    await places.take(third, "10.0.0.2")
    assert [connection.is_closed for connection in (older, first, second)] == [False, True, False]
    assert places.most_of_an_address == 2
    await places.take(Connection(), "10.0.0.3")
    await trio.sleep(1)
    await places.take(Connection(), "10.0.0.3")
    assert (older.is_closed, places.evicted) == (True, 2)


async def test_a_place_with_a_request_in_progress_is_never_taken_back(autojump_clock):
    places = Places(1, for_address=1)
    connection = Connection()
    place = await places.take(connection, "10.0.0.1")
    place.is_idle = False
    await trio.sleep(100)
    with pytest.raises(NoPlace, match=r"10\.0\.0\.1 has 1 connections open"):
        await places.take(Connection(), "10.0.0.1")
    with pytest.raises(NoPlace, match="node has 1 connections open"):
        await places.take(Connection(), "10.0.0.2")
    assert trio.current_time() == pytest.approx(100 + 2 * PATIENCE_S)
    places.release(place)
    await places.take(Connection(), "10.0.0.2")
    assert not connection.is_closed


async def test_a_place_that_comes_free_as_the_wait_ends_is_taken(autojump_clock):
    class SlowlyClosed(Connection):
        async def aclose(self):
            autojump_clock.jump(PATIENCE_S)
            await super().aclose()

    places = Places(1, for_address=1)
    idle = SlowlyClosed()
    await places.take(idle, "10.0.0.1")
    await places.take(Connection(), "10.0.0.1")
    assert (idle.is_closed, places.evicted, places.most_of_an_address) == (True, 1, 1)


async def test_the_wait_for_connections_that_are_idle_for_moments_only_ends(autojump_clock):
    places = Places(1, for_address=1)
    place = await places.take(Connection(), "")

    async def ask_all_the_time():
        while True:
            await trio.sleep(IDLE_MIN_S * 0.9)
            place.since = trio.current_time()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(ask_all_the_time)
        with pytest.raises(NoPlace):
            await places.take(Connection(), "")
        assert trio.current_time() == pytest.approx(PATIENCE_S)
        nursery.cancel_scope.cancel()
