"""Which packets the forwarder lets through a cut. Its hosts send single packets of every kind, in virtual time."""

import socket
from contextlib import ExitStack
from itertools import product

import pytest
import trio

from harness.cluster.network import forwarder
from harness.cluster.network.packets import ACK, FIN, RST, SYN, TCP_FLAGS
from harness.cluster.network.tests.virtual_networks import PORTS, PSH, Devices, ip_packet, segment

TO_PEER_PORT = 40_000, PORTS["peer"]


class Hosts(Devices):
    def __init__(self, stack, nursery):
        super().__init__(stack, nursery)
        self.received = []

    def handle(self, node, packet):
        self.received.append((node, packet))

    async def after(self, *packets):
        """Send packets from node 1, and return all that has arrived anywhere since the last call."""
        for packet in packets:
            self.hosts[1].send(packet)
        await trio.sleep(10)
        received, self.received = self.received, []
        return received


@pytest.fixture
async def hosts(nursery):
    with ExitStack() as stack:
        yield Hosts(stack, nursery)
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("is_two_way", [False, True])
@pytest.mark.parametrize("delay_s", [0, 1])
async def test_only_a_bare_acknowledgment_crosses_a_cut_and_only_a_one_way_cut(
    autojump_clock, hosts, is_two_way, delay_s
):
    hosts.links.delay([1], delay_s)
    all_ports = [TO_PEER_PORT, TO_PEER_PORT[::-1], (PORTS["peer"], PORTS["client"]), (40_001, 7000)]
    all_flags = [ACK, PSH | ACK, SYN, SYN | ACK, FIN | ACK, RST, RST | ACK]
    for ports, is_known, flags, data in product(all_ports, [False, True], all_flags, [b"", b"x"]):
        await hosts.after(segment(1, 2, ports, SYN if is_known else RST))
        hosts.links.cut("fault", [(1, 2), (2, 1)] if is_two_way else [(1, 2)])
        packet = segment(1, 2, ports, flags, data)
        during = await hosts.after(packet)
        hosts.links.heal("fault", reset=False)

        may_cross = flags == ACK and not data and not is_two_way
        expected = ([(2, packet)], []) if may_cross else ([], [(2, packet)])
        assert (during, await hosts.after()) == expected, (ports, is_known, flags, data)


@pytest.mark.parametrize("protocol", [socket.IPPROTO_ICMP, socket.IPPROTO_UDP, socket.IPPROTO_SCTP])
async def test_cut_drops_the_packets_of_other_protocols(autojump_clock, hosts, protocol):
    packet = ip_packet(protocol, 1, 2, bytes(30))
    hosts.links.cut("fault", [(1, 2)])
    assert await hosts.after(packet) == []
    hosts.links.heal("fault", reset=False)
    assert await hosts.after(packet) == [(2, packet)]


async def test_full_queue_drops_packets_instead_of_passing_them(autojump_clock, hosts, monkeypatch):
    monkeypatch.setattr(forwarder, "MAX_WAITING_PACKETS", 2)
    packets = [segment(1, 2, TO_PEER_PORT, ACK, data) for data in (b"1", b"2", b"3", b"4")]
    hosts.links.cut("fault", [(1, 2)])
    assert await hosts.after(*packets) == []
    hosts.links.heal("fault", reset=False)
    assert await hosts.after() == [(2, packet) for packet in packets[:2]]


async def test_reset_connection_stays_dead_until_its_ports_are_used_again(autojump_clock, hosts):
    opening, data = segment(1, 2, TO_PEER_PORT, SYN), segment(1, 2, TO_PEER_PORT, ACK, b"x")
    await hosts.after(opening)
    hosts.links.cut("fault", [(1, 2)])
    hosts.links.heal("fault", reset=True)
    await hosts.after()

    ((receiver, answer),) = await hosts.after(data)
    assert (receiver, answer[TCP_FLAGS]) == (1, RST)
    assert await hosts.after(opening, data) == [(2, opening), (2, data)]
