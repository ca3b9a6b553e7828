"""The window fills a link without queueing on it, in virtual time."""

import math

import pytest
import trio

from telegraft.impl.chat.chunk_window import MEASUREMENT_LIFETIME_S, ChunkWindow
from telegraft.impl.chat.commands import CHUNK_BYTES
from telegraft.impl.node.service import NotDone

MAX_SLOTS = 32


class Link:
    """Carries one chunk at a time, and acknowledges it a round trip later."""

    def __init__(self, round_trip_s, mbit):
        self.window = ChunkWindow(MAX_SLOTS * CHUNK_BYTES, links=1, paced_bytes_per_s=2**20)
        self.round_trip_s = round_trip_s
        self.transfer_s = CHUNK_BYTES * 8 / (mbit * 1e6)
        self.free_s = 0
        self.queued_s = []

    async def carry(self, slot):
        with self.window.holding(slot):
            start_s = max(self.free_s, trio.current_time())
            self.queued_s.append(start_s - trio.current_time())
            self.free_s = start_s + self.transfer_s
            await trio.sleep_until(self.free_s + self.round_trip_s)

    async def begin(self):
        with self.window.timing_round_trip():
            await trio.sleep(self.round_trip_s)

    async def upload(self, chunks, **options):
        """Return the chunks per second."""
        began_s = trio.current_time()
        async with trio.open_nursery() as nursery:
            for _ in range(chunks):
                nursery.start_soon(self.carry, await self.window.enter(CHUNK_BYTES, 60, **options))
        return chunks / (trio.current_time() - began_s)


@pytest.mark.parametrize("round_trip_s", [0.002, 0.03, 0.2])
@pytest.mark.parametrize("mbit", [2, 5, 20])
async def test_link_is_full_and_has_no_queue_once_it_is_measured(autojump_clock, round_trip_s, mbit):
    link = Link(round_trip_s, mbit)
    await link.begin()
    assert await link.upload(160) > 0.85 / link.transfer_s
    assert max(link.queued_s) < 2 * link.transfer_s
    assert max(link.queued_s[8:]) < 0.01


async def test_fast_long_link_is_limited_by_the_bound_and_not_by_pacing(autojump_clock):
    link = Link(0.2, 1000)
    await link.begin()
    await link.upload(80)
    link.window.paced_until_s = math.inf
    assert 0.7 * MAX_SLOTS <= 0.2 * await link.upload(160) <= MAX_SLOTS


async def test_window_shrinks_when_its_link_slows_down(autojump_clock):
    link = Link(0.1, 100)
    await link.begin()
    await link.upload(80)
    link.transfer_s *= 10
    await link.upload(100)
    assert max(link.queued_s[-20:]) < 0.1


async def test_window_opens_when_the_leader_has_moved_away(autojump_clock):
    link = Link(0.002, 20)
    await link.begin()
    await link.upload(10)
    link.round_trip_s = 0.2
    await trio.sleep(MEASUREMENT_LIFETIME_S)
    await link.begin()
    assert await link.upload(160) > 0.8 / link.transfer_s


async def test_single_chunk_passes_waiting_streams(autojump_clock):
    link = Link(0.002, 2)
    await link.begin()
    async with trio.open_nursery() as nursery:
        for _ in range(20):
            nursery.start_soon(lambda: link.upload(2, is_streamed=True))
        await trio.sleep(1)
        with pytest.raises(NotDone):
            await link.window.enter(CHUNK_BYTES, 0.01)
        await link.carry(await link.window.enter(CHUNK_BYTES, 1.5))


async def test_window_opens_when_the_route_gets_longer_within_an_upload(autojump_clock):
    link = Link(0.002, 20)
    await link.begin()
    await link.upload(10)
    link.round_trip_s = 0.15
    await link.upload(100)
    assert await link.upload(100) > 0.8 / link.transfer_s
