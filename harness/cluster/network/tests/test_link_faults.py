"""Each fault of a link means the same with proxies and with the forwarder."""

import multiprocessing
import os
import socket
from contextlib import nullcontext

import pytest
import trio

from telegraft.harness.cluster.machines import private_network
from telegraft.harness.cluster.network import packets
from telegraft.harness.cluster.network.forwarder import Forwarder
from telegraft.harness.cluster.network.links import CLIENTS, Links, dedicated_routes
from telegraft.harness.cluster.network.proxy import Direction
from telegraft.impl.client.tests.forking import FORK_WARNING
from telegraft.impl.runtime import event_loop

pytestmark = pytest.mark.filterwarnings(FORK_WARNING)  # the other threads are pytest's

NODES = (1, 2, 3)
PORTS = {"client": 2379, "peer": 2380}

SILENCE_S = 0.1


class Network:
    async def start(self):
        self.listeners = {(node, port): await self.listen(node, port) for node in NODES for port in PORTS}

    def socket(self, node, kind=socket.SOCK_STREAM):
        with self.inside(node):
            return trio.socket.socket(type=kind)

    async def listen(self, node, port):
        listener = self.socket(node)
        await listener.bind(self.bind_address(port))
        listener.listen()
        return listener

    async def connect(self, source, target, address=None):
        port = "client" if source == CLIENTS else "peer"
        near = self.socket(source)
        await near.connect(address or self.address(source, target, port))
        far, _ = await self.listeners[target, port].accept()
        return trio.SocketStream(near), trio.SocketStream(far)


class Proxies(Network):
    async def start(self):
        await super().start()
        clients, peers = ({n: self.listeners[n, port].getsockname() for n in NODES} for port in PORTS)
        self.links = Links(dedicated_routes(peers, clients))
        await self.links.open()

    def inside(self, node):
        return nullcontext()

    def bind_address(self, port):
        return "127.0.0.1", 0

    def address(self, *route):
        return self.links.addresses[route]


class Machines(Network):
    ports = PORTS

    def __init__(self):
        private_network.leave_host_network()
        self.networks = {}
        devices = {}
        for node in (CLIENTS, *NODES):
            with private_network.new_network() as self.networks[node]:
                address = packets.address_of(node)
                devices[node] = private_network.create_interface(address, packets.NETMASK, packets.MAX_PACKET_BYTES)
        self.links = Forwarder(devices, self.ports)

    def inside(self, node):
        os.setns(self.networks[node])
        return nullcontext()

    def bind_address(self, port):
        return "0.0.0.0", PORTS[port]

    def address(self, source, target, port):
        return packets.address_of(target), PORTS[port]


class UndeclaredPeers(Machines):
    ports = {"client": PORTS["client"]}  # noqa: RUF012


async def passes(sender, receiver, data=b"x"):
    received = bytearray()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(sender.send_all, data)
        while len(received) < len(data):
            received += await receiver.receive_some()
    assert received == data


async def blocks(call, *arguments):
    with trio.move_on_after(SILENCE_S) as scope:
        await call(*arguments)
    assert scope.cancelled_caught


async def is_held(sender, receiver):
    await sender.send_all(b"held")
    await blocks(receiver.receive_some)


async def are_reset(*ends):
    for end in ends:
        with pytest.raises(trio.BrokenResourceError):
            await end.receive_some()


async def bytes_and_half_close_arrive(net):
    near, far = await net.connect(1, 2)
    await passes(near, far, bytes(range(251)) * 10_000)
    await near.send_eof()
    assert await far.receive_some() == b""
    await passes(far, near)
    assert net.links.has_carried()
    assert not net.links.has_carried(clients=True)


async def cut_holds_bytes_until_the_last_fault_heals(net):
    near, far = await net.connect(1, 2)
    net.links.cut("one", [(1, 2), (2, 1)])
    net.links.cut("other", [(1, 2), (2, 1)])
    await is_held(near, far)
    net.links.heal("one", reset=False)
    await is_held(far, near)
    await passes(*await net.connect(1, 3))
    await passes(*await net.connect(CLIENTS, 2))

    net.links.heal("other", reset=False)
    assert await far.receive_some() == await near.receive_some() == b"held"


async def one_way_cut_leaves_the_other_direction(net):
    connections = [await net.connect(1, 2), (await net.connect(2, 1))[::-1]]
    net.links.cut("fault", [(1, 2)])
    for one, two in connections:
        await is_held(one, two)
        await passes(two, one, bytes(3_000_000))


async def cut_in_either_direction_holds_new_connections(net):
    net.links.cut("fault", [(1, 2)])
    await blocks(net.connect, 1, 2)
    await blocks(net.connect, 2, 1)


async def healing_resets_only_the_cut_connections(net):
    busy, idle, spared = [await net.connect(1, target) for target in (2, 2, 3)]
    await passes(*idle)
    net.links.cut("fault", [(1, 2)])
    await is_held(*busy)

    net.links.heal("fault", reset=True)
    await are_reset(*busy, *idle)
    await passes(*spared)
    await passes(*await net.connect(1, 2))


async def requests_pass_while_responses_are_held(net):
    client, node = await net.connect(CLIENTS, 1)
    net.links.cut_clients("fault", [1], (Direction.BACKWARD,))
    await passes(client, node)
    await is_held(node, client)
    await passes(*await net.connect(2, 1))


async def clients_are_reset_right_after_a_message(net):
    client, node = await net.connect(CLIENTS, 1)
    for _ in range(20):  # after which acknowledgments are delayed
        await passes(client, node)
        await passes(node, client)
    net.links.reset_clients([1])
    await are_reset(client, node)


async def delay_keeps_the_order_when_it_ends(net):
    near, far = await net.connect(1, 2)
    net.links.delay([2], 2 * SILENCE_S)
    sent_s = trio.current_time()
    await near.send_all(b"1")
    await trio.sleep(SILENCE_S)
    net.links.delay([2], 0)
    await near.send_all(b"2")
    assert [await far.receive_some(1), await far.receive_some(1)] == [b"1", b"2"]
    assert trio.current_time() >= sent_s + 2 * SILENCE_S


async def cut_holds_steady_traffic_on_a_slow_link(net):
    near, far = await net.connect(1, 2)
    net.links.delay([2], SILENCE_S / 5)
    await passes(near, far)
    net.links.cut("fault", [(1, 2)])
    for number in range(5):
        await near.send_all(bytes([number]))
        await trio.sleep(SILENCE_S / 20)
    await blocks(far.receive_some)

    net.links.heal("fault", reset=False)
    assert [await far.receive_some(1) for _ in range(5)] == [bytes([number]) for number in range(5)]


async def reset_discards_delayed_bytes_and_spares_another_cut(net):
    near, far = await net.connect(1, 2)
    net.links.cut("one", [(2, 1)])
    net.links.cut("other", [(2, 1)])
    net.links.delay([2], 60)
    await is_held(near, far)
    net.links.delay([2], 0)
    net.links.heal("one", reset=True)
    await are_reset(near, far)
    await blocks(net.connect, 2, 1)


async def cut_of_one_port_spares_the_others(net):
    net.links.cut("fault", [(1, 2)], ports=["client"])
    await passes(*await net.connect(1, 2))


async def datagrams_are_dropped_during_a_cut(net):
    sender, receiver = (net.socket(node, socket.SOCK_DGRAM) for node in (1, 2))
    address = (packets.address_of(2), 7946)
    await receiver.bind(address)
    net.links.cut("fault", [(1, 2)])
    await sender.sendto(b"lost", address)
    while not net.links.routes[1, 2, "other"].counts.datagrams_dropped:
        await trio.sleep(0.01)

    net.links.heal("fault", reset=False)
    await sender.sendto(bytes(60_000), address)
    data, (host, _) = await receiver.recvfrom(65_000)
    assert (len(data), host) == (60_000, packets.address_of(1))


async def only_the_harness_has_a_direct_route(net):
    direct = packets.address_of(2, direct=True)
    net.links.cut_clients("fault", [2])
    await passes(*await net.connect(CLIENTS, 2, (direct, PORTS["client"])))
    await blocks(net.connect, 1, 2, (direct, PORTS["peer"]))


async def no_route_leads_outside(net):
    for node in (CLIENTS, *NODES):
        with net.inside(node):
            assert routes() == [("eth0", "10.77.0.0")]


def routes():
    with open("/proc/thread-self/net/route") as table:
        rows = [line.split() for line in table][1:]
    return [(name, socket.inet_ntoa(bytes.fromhex(target)[::-1])) for name, target, *_ in rows]


async def ended_connections_are_forgotten(net):
    with pytest.raises(ConnectionRefusedError):
        await net.connect(1, 2, (packets.address_of(2), 9))
    near, far = await net.connect(1, 2)
    await near.send_eof()
    await far.send_eof()
    assert await near.receive_some() == await far.receive_some() == b""
    assert not net.links._flows


def run_case(kind, case):
    """Run it in a child, which can leave this process's network."""
    if kind is not Proxies and (obstacle := private_network.describe_obstacle()):
        pytest.skip(obstacle)

    async def main():
        net = kind()
        event_loop.install()
        await net.start()
        with trio.fail_after(20):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(net.links.serve)
                await case(net)
                nursery.cancel_scope.cancel()

    child = multiprocessing.get_context("fork").Process(target=trio.run, args=[main])
    child.start()
    child.join()
    return child.exitcode


@pytest.mark.long
@pytest.mark.parametrize("kind", [Proxies, Machines, UndeclaredPeers])
@pytest.mark.parametrize(
    "case",
    [
        bytes_and_half_close_arrive,
        cut_holds_bytes_until_the_last_fault_heals,
        one_way_cut_leaves_the_other_direction,
        cut_in_either_direction_holds_new_connections,
        healing_resets_only_the_cut_connections,
        requests_pass_while_responses_are_held,
        clients_are_reset_right_after_a_message,
        delay_keeps_the_order_when_it_ends,
        cut_holds_steady_traffic_on_a_slow_link,
        reset_discards_delayed_bytes_and_spares_another_cut,
        cut_of_one_port_spares_the_others,
    ],
)
def test_link_fault(kind, case):
    assert run_case(kind, case) == 0


@pytest.mark.long
@pytest.mark.parametrize(
    "case",
    [
        datagrams_are_dropped_during_a_cut,
        only_the_harness_has_a_direct_route,
        no_route_leads_outside,
        ended_connections_are_forgotten,
    ],
)
def test_forwarder(case):
    assert run_case(Machines, case) == 0
