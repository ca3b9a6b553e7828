"""Links with a delay and a bandwidth. All times are virtual."""

from random import Random

import pytest
import trio

from telegraft.harness.simulation.runtime.links import Link
from telegraft.harness.simulation.runtime.network import LinkConditions
from telegraft.harness.simulation.runtime.socket_options import TCP_COUNTERS, TCP_INFO
from telegraft.harness.simulation.runtime.tests.test_network import (
    CLIENT,
    read_for,
    read_to_end,
    set_options,
    simulated,
)

LINK = Link(round_trip_s=0.2, mbit_per_s=4, queue_s=0.05)
DATA = Random(0).randbytes(500_000)
"""What ``LINK`` carries in a second."""


def on_link(test, link=LINK):
    async def run(hosts):
        hosts.network.set_links(lambda _: link)
        await test(hosts)

    simulated(run, LinkConditions(latency_s=(0.0001, 0.0002), window_bytes=65536, split_rate=0.5))


async def send_all(sock, data=DATA):
    while data:
        data = data[await sock.send(data) :]
    sock.shutdown(trio.socket.SHUT_WR)


async def durations_s(*pairs, data=DATA):
    """Send data from the first socket of each pair to the second, all at once."""
    started_s = trio.current_time()
    found = []

    async def receive(sock):
        assert await read_to_end(sock) == data
        found.append(trio.current_time() - started_s)

    async with trio.open_nursery() as nursery:
        for sender, receiver in pairs:
            nursery.start_soon(send_all, sender, data)
            nursery.start_soon(receive, receiver)
    return found


@pytest.mark.parametrize(("link", "expected_s"), [(LINK, 1.1), (Link(0.2, 40), 0.2), (Link(0.2), 0.1)])
def test_connecting_takes_a_round_trip_and_data_half_of_one_plus_its_size(link, expected_s):
    async def test(hosts):
        pair = await hosts.pair()
        assert trio.current_time() == pytest.approx(0.2, abs=0.001)
        assert await durations_s(pair) == pytest.approx([expected_s], abs=0.02)
        assert hosts.network.bottleneck(pair[0].route).carried_bytes == len(DATA)

    on_link(test, link)


def test_connections_share_only_their_own_direction_and_do_so_evenly():
    async def test(hosts):
        first, second = await hosts.pair(), await hosts.pair()
        backward, earlier, later = await durations_s(first, second, second[::-1])
        assert [backward, later] == pytest.approx([1.1, 2.1], abs=0.01)
        assert earlier > 2

    on_link(test)


def test_small_message_waits_for_the_queue_but_not_for_the_buffer_of_another_socket():
    async def test(hosts):
        (bulk, _), small = await hosts.pair(), await hosts.pair()
        set_options(bulk, TCP_NOTSENT_LOWAT=0)
        assert bulk.write(DATA) == len(DATA)
        await trio.sleep(0.105)
        assert await durations_s(small, data=b"x") == pytest.approx([0.1 + LINK.queue_s + 0.01], abs=0.02)

    on_link(test)


def test_sender_is_held_back_by_the_link_and_then_by_a_peer_that_does_not_read():
    async def test(hosts):
        client, _ = await hosts.pair()
        with trio.move_on_after(0.001):
            await send_all(client)
        assert 40_000 < client.written_bytes < 65_000  # the queue, and 16 to 32 KiB
        with trio.move_on_after(10):
            await send_all(client)
        assert client.written_bytes == 65536 + LINK.capacity_bytes

    on_link(test)


def test_kernel_counts_data_as_in_flight_until_it_has_arrived():
    def counters(sock):
        return TCP_COUNTERS.unpack(sock.getsockopt(trio.socket.IPPROTO_TCP, TCP_INFO, TCP_COUNTERS.size))

    async def test(hosts):
        client, server = await hosts.pair()
        client.write(DATA[:2000])
        assert counters(client) == (2, 0, 0)
        await trio.sleep(LINK.round_trip_s)
        assert counters(client) == (0, 2000, 0)
        assert counters(server) == (0, 0, 2000)

    on_link(test)


def test_power_loss_drops_unsent_data():
    async def test(hosts):
        client, server = await hosts.pair()
        set_options(client, TCP_NOTSENT_LOWAT=0)
        client.write(DATA)
        hosts.network.power_off(CLIENT)
        received = await read_for(server, 10)
        assert 0 < len(received) <= 30_000
        assert DATA.startswith(received)

    on_link(test)


def test_stream_stays_in_order_when_its_link_is_removed():
    async def test(hosts):
        pair = await hosts.pair()
        hosts.network.clock.call_later(0.3, hosts.network.set_links, lambda _: None)
        assert await durations_s(pair) == pytest.approx([0.3 + LINK.queue_s + 0.1], abs=0.02)

    on_link(test)
