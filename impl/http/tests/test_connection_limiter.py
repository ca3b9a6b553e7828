"""Slot allocation and eviction, per client address."""

import pytest
import trio

from telegraft.impl.http.connection_limiter import IDLE_MIN_S, SLOT_TIMEOUT_S, ConnectionLimiter, NoFreeSlot


class Connection(trio.abc.AsyncResource):
    is_closed = False

    def has_ended(self):
        return self.is_closed

    async def aclose(self):
        self.is_closed = True
        await trio.lowlevel.checkpoint()


async def test_address_at_its_limit_evicts_its_own_connection(autojump_clock):
    limiter = ConnectionLimiter(4, for_address=2)
    older, first, second, third = (Connection() for _ in range(4))
    await limiter.take(older, "10.0.0.1")
    await trio.sleep(1)
    await limiter.take(first, "10.0.0.2")
    await limiter.take(second, "10.0.0.2")
    await trio.sleep(1)
    await limiter.take(third, "10.0.0.2")
    assert [connection.is_closed for connection in (older, first, second)] == [False, True, False]
    assert limiter.max_per_address == 2
    await limiter.take(Connection(), "10.0.0.3")
    await trio.sleep(1)
    await limiter.take(Connection(), "10.0.0.3")
    assert (older.is_closed, limiter.evicted) == (True, 2)


async def request_through_proxy(limiter, client):
    slot = await limiter.take(Connection(), "10.0.0.5")
    limiter.assign(slot, [(b"x-forwarded-for", client.encode())])
    slot.is_idle = False
    return slot


async def test_the_connections_of_a_proxy_count_against_its_clients(autojump_clock):
    limiter = ConnectionLimiter(10, for_address=2, proxies=["10.0.0.0/24"])
    first, _ = [await request_through_proxy(limiter, "192.0.2.1") for _ in range(2)]
    with pytest.raises(NoFreeSlot, match=r"192\.0\.2\.1 has 2 connections open"):
        await request_through_proxy(limiter, "192.0.2.1")
    await request_through_proxy(limiter, "192.0.2.2")
    first.is_idle = True  # back in the proxy's pool
    await request_through_proxy(limiter, "192.0.2.1")
    assert (limiter.max_per_address, limiter.evicted) == (2, 0)


async def test_the_streams_of_a_proxy_count_against_its_clients(autojump_clock):
    limiter = ConnectionLimiter(10, 5, streams=10, streams_for_address=1, proxies=["10.0.0.5"])
    slots = [await request_through_proxy(limiter, f"192.0.2.{host}") for host in (1, 1, 2)]
    assert list(map(limiter.convert_to_stream, slots)) == ["", "The address 192.0.2.1 has 1 streams open", ""]
    limiter.release(slots[0])
    assert limiter.convert_to_stream(slots[1]) == ""


async def test_a_slot_with_a_request_in_progress_is_never_taken_back(autojump_clock):
    limiter = ConnectionLimiter(1, for_address=1)
    connection = Connection()
    slot = await limiter.take(connection, "10.0.0.1")
    slot.is_idle = False
    await trio.sleep(100)
    with pytest.raises(NoFreeSlot, match=r"10\.0\.0\.1 has 1 connections open"):
        await limiter.take(Connection(), "10.0.0.1")
    with pytest.raises(NoFreeSlot, match="node has 1 connections open"):
        await limiter.take(Connection(), "10.0.0.2")
    assert trio.current_time() == pytest.approx(100 + 2 * SLOT_TIMEOUT_S)
    limiter.release(slot)
    await limiter.take(Connection(), "10.0.0.2")
    assert not connection.is_closed


async def test_a_slot_that_comes_free_as_the_wait_ends_is_taken(autojump_clock):
    class SlowlyClosed(Connection):
        async def aclose(self):
            autojump_clock.jump(SLOT_TIMEOUT_S)
            await super().aclose()

    limiter = ConnectionLimiter(1, for_address=1)
    idle = SlowlyClosed()
    await limiter.take(idle, "10.0.0.1")
    await limiter.take(Connection(), "10.0.0.1")
    assert (idle.is_closed, limiter.evicted, limiter.max_per_address) == (True, 1, 1)


async def test_the_wait_for_connections_that_are_idle_for_moments_only_ends(autojump_clock):
    limiter = ConnectionLimiter(1, for_address=1)
    slot = await limiter.take(Connection(), "")

    async def ask_all_the_time():
        while True:
            await trio.sleep(IDLE_MIN_S * 0.9)
            slot.since = trio.current_time()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(ask_all_the_time)
        with pytest.raises(NoFreeSlot):
            await limiter.take(Connection(), "")
        assert trio.current_time() == pytest.approx(SLOT_TIMEOUT_S)
        nursery.cancel_scope.cancel()
