"""Which packets the forwarder lets through a cut or a power loss. Its hosts send single packets, in virtual time."""

import socket
import struct
from collections import defaultdict
from contextlib import ExitStack
from functools import partial
from itertools import product
from types import SimpleNamespace

import pytest
import trio

from telegraft.harness.cluster.network import forwarder
from telegraft.harness.cluster.network.links import CLIENTS
from telegraft.harness.cluster.network.packets import (
    ACK,
    FIN,
    RST,
    SEQUENCE,
    SEQUENCE_NUMBERS,
    SOURCE,
    SYN,
    TCP_FLAGS,
    address_of,
)
from telegraft.harness.cluster.network.proxy import Direction
from telegraft.harness.cluster.network.tests.virtual_networks import PORTS, PSH, Devices, ip_packet, segment
from telegraft.harness.faults.families.client_link import first_replies

TO_PEER_PORT = 40_000, PORTS["peer"]


class Hosts(Devices):
    def __init__(self, stack, nursery):
        super().__init__(stack, nursery)
        self.received = []

    def handle(self, node, packet):
        self.received.append((node, packet))

    def restore_power(self, node):
        self.hosts[node], device = self.socket_pair()
        self.nursery.start_soon(self.read, self.hosts[node], partial(self.handle, node))
        self.links.restore_power(node, device.fileno())

    async def after(self, *packets):
        """Send packets from their source addresses, and return all that has arrived anywhere since the last call."""
        for packet in packets:
            sender = next(host for host in self.hosts if socket.inet_aton(address_of(host)) == packet[SOURCE])
            self.hosts[sender].send(packet)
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


# --- clean close -----------------------------------------------------------------------------------------------------


def numbered(flags, sequence, acknowledged, data=b""):
    packet = bytearray(segment(1, 2, TO_PEER_PORT, flags, data))
    struct.pack_into("!II", packet, 24, sequence, acknowledged)
    return bytes(packet)


def to_caller(received):
    return [(packet[TCP_FLAGS], *struct.unpack_from("!II", packet, 24)) for node, packet in received if node == 1]


async def lose_reply(hosts, *passing):
    reply = partial(segment, 2, 1, TO_PEER_PORT[::-1], ACK)
    await hosts.after(numbered(SYN, 99, 0), numbered(ACK, 100, 2**32 - 1, b"ask"))
    await hosts.after(*map(reply, passing))
    hosts.links.cut("fault", [(2, 1)])
    await hosts.after(reply(b"lost"))
    hosts.links.heal("fault", reset=True, cleanly=True)
    return await hosts.after()


async def test_clean_close_sends_the_caller_a_fin_and_resets_only_further_data(autojump_clock, hosts):
    received = await lose_reply(hosts)
    assert to_caller(received) == [(FIN | ACK, 2**32 - 1, 103)]
    assert [packet[TCP_FLAGS] for node, packet in received if node == 2] == [RST]

    assert await hosts.after(numbered(ACK, 103, 0)) == []
    assert to_caller(await hosts.after(numbered(FIN | ACK, 103, 0))) == [(ACK, 0, 104)]
    assert to_caller(await hosts.after(numbered(ACK, 103, 0, b"again"))) == [(RST, 0, 0)]
    assert await hosts.after(numbered(SYN, 7, 0)) == [(2, numbered(SYN, 7, 0))]


async def test_clean_close_is_repeated_if_the_caller_had_received_more(autojump_clock, hosts):
    await lose_reply(hosts)
    assert to_caller(await hosts.after(numbered(ACK, 103, 20))) == [(FIN | ACK, 20, 103)]


async def test_caller_with_half_a_reply_is_reset_instead(autojump_clock, hosts):
    assert to_caller(await lose_reply(hosts, b"headers")) == [(RST, 2**32 - 1, 0)]


# --- power loss ------------------------------------------------------------------------------------------------------

TO_CLIENT_PORT = 40_000, PORTS["client"]


async def test_node_without_power_neither_sends_nor_receives(autojump_clock, hosts):
    await hosts.after(segment(1, 2, TO_PEER_PORT, SYN), segment(CLIENTS, 2, TO_CLIENT_PORT, SYN))
    hosts.links.cut_power(2)
    for other, ports in ((1, TO_PEER_PORT), (CLIENTS, TO_CLIENT_PORT)):
        for flags in (SYN, ACK, FIN | ACK, RST):
            assert await hosts.after(segment(2, other, ports[::-1], flags), segment(other, 2, ports, flags)) == []
        for protocol in (socket.IPPROTO_ICMP, socket.IPPROTO_UDP):
            assert (
                await hosts.after(*(ip_packet(protocol, *ends, bytes(30)) for ends in ((2, other), (other, 2)))) == []
            )

    between_others = segment(1, 3, TO_PEER_PORT, SYN)
    assert await hosts.after(between_others) == [(3, between_others)]


@pytest.mark.parametrize("resets", [False, True])
@pytest.mark.parametrize("is_back", [False, True])
async def test_healing_releases_nothing_from_before_a_power_loss(autojump_clock, hosts, is_back, resets):
    await hosts.after(segment(1, 2, TO_PEER_PORT, SYN))
    hosts.links.cut("fault", [(1, 2), (2, 1)])
    await hosts.after(segment(2, 1, TO_PEER_PORT[::-1], FIN | ACK))
    hosts.links.cut_power(2)
    if is_back:
        hosts.restore_power(2)
    hosts.links.heal("fault", reset=resets)
    assert await hosts.after() == []


async def test_only_the_new_device_is_connected_after_a_power_loss(autojump_clock, hosts):
    await hosts.after(segment(1, 2, TO_PEER_PORT, SYN))
    hosts.links.cut_power(2)
    hosts.hosts[2].send(segment(2, 1, TO_PEER_PORT[::-1], FIN | ACK))
    hosts.restore_power(2)
    assert await hosts.after() == []

    data, reset = segment(1, 2, TO_PEER_PORT, ACK, b"x"), segment(2, 1, TO_PEER_PORT[::-1], RST)
    assert await hosts.after(data) == [(2, data)]
    assert await hosts.after(reset) == [(1, reset)]


@pytest.mark.parametrize("losses", [1, 2])
async def test_only_unanswered_segments_of_clients_are_repeated_after_a_power_loss(autojump_clock, hosts, losses):
    waiting, idle, connecting = ((port, PORTS["client"]) for port in (40_000, 40_001, 40_002))
    for sender, ports in ((CLIENTS, waiting), (CLIENTS, idle), (1, waiting)):
        await hosts.after(segment(sender, 2, ports, SYN), segment(sender, 2, ports, ACK, b"request"))
    await hosts.after(segment(2, CLIENTS, waiting[::-1], ACK), segment(2, CLIENTS, idle[::-1], ACK, b"reply"))

    hosts.links.cut_power(2)
    await hosts.after(segment(CLIENTS, 2, connecting, SYN), segment(1, 2, connecting, SYN))
    for _ in range(losses - 1):
        hosts.restore_power(2)
        hosts.links.cut_power(2)
        assert await hosts.after() == []
    hosts.restore_power(2)

    repeated = [segment(CLIENTS, 2, waiting, ACK, b"request"), segment(CLIENTS, 2, connecting, SYN)]
    assert await hosts.after() == [(2, packet) for packet in repeated]


@pytest.mark.parametrize("has_partition", [False, True])
async def test_first_replies_pass_a_valve_unless_another_fault_holds_it_too(autojump_clock, hosts, has_partition):
    await hosts.after(segment(1, 2, TO_PEER_PORT, SYN))
    valve = hosts.links.routes[1, 2, "peer"].valves[Direction.BACKWARD]
    valve.close("fault")
    valve.exemptions["fault"] = first_replies(SimpleNamespace(randint=lambda low, high: 2))
    if has_partition:
        hosts.links.cut("partition", [(2, 1)])
    assert not hosts.links.has_blocked("fault")

    replies = [segment(2, 1, TO_PEER_PORT[::-1], SYN | ACK)]
    replies += [segment(2, 1, TO_PEER_PORT[::-1], ACK, data) for data in (b"a", b"b", b"c", b"d")]
    assert [packet for _, packet in await hosts.after(*replies)] == ([] if has_partition else replies[:3])
    assert hosts.links.has_blocked("fault")


async def test_tap_sees_each_byte_once_and_what_follows_a_gap_as_another_stream(autojump_clock, hosts):
    def numbered(sequence, data):
        packet = bytearray(segment(CLIENTS, 1, TO_PEER_PORT, ACK | PSH, data))
        packet[SEQUENCE] = (sequence % SEQUENCE_NUMBERS).to_bytes(4)
        return bytes(packet)

    streams = defaultdict(bytes)
    link = hosts.links.routes[CLIENTS, 1, "peer"]
    link.taps[Direction.FORWARD] = lambda stream, data: streams.update({stream: streams[stream] + data})
    sent = [(-3, b"ab"), (-3, b"ab"), (-2, b"bcd"), (1, b"e"), (-3, b"ab"), (3, b"g"), (2, b"f"), (4, b"h")]
    await hosts.after(segment(CLIENTS, 1, TO_PEER_PORT, SYN), *(numbered(*one) for one in sent))
    assert list(streams.values()) == [b"abcde", b"gh"]
    assert [stream.follows_gap for stream in streams] == [False, True]


@pytest.mark.parametrize("loses_power", [False, True])
async def test_tap_can_hold_the_bytes_that_it_sees(autojump_clock, hosts, loses_power):
    release = trio.Event()
    seen = []

    def hold(stream, data):
        seen.append(data)
        stream.release = release

    hosts.links.routes[CLIENTS, 1, "peer"].taps[Direction.FORWARD] = hold
    await hosts.after(segment(CLIENTS, 1, TO_PEER_PORT, SYN))
    packet = segment(CLIENTS, 1, TO_PEER_PORT, ACK | PSH, b"request")
    assert await hosts.after(packet) == []
    if loses_power:
        hosts.links.cut_power(1)
    release.set()
    assert ((1, packet) in await hosts.after()) is not loses_power
    assert seen == [b"request"]


async def test_tap_is_told_if_it_has_not_seen_the_connection_open(autojump_clock, hosts):
    streams = []
    hosts.links.routes[CLIENTS, 1, "peer"].taps[Direction.FORWARD] = lambda stream, data: streams.append(stream)
    await hosts.after(segment(CLIENTS, 1, TO_PEER_PORT, ACK | PSH, b"rest"))
    assert [stream.follows_gap for stream in streams] == [True]
