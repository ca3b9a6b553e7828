"""Datagrams are delayed side by side, and the proxy's queue and table are bounded."""

import socket
from contextlib import ExitStack

import pytest
import trio
import trio.testing

from telegraft.harness.cluster.network import datagram_proxy
from telegraft.harness.cluster.network.datagram_proxy import DatagramProxy
from telegraft.harness.cluster.network.links import Links
from telegraft.harness.cluster.network.ports import free_ports

HOST = "127.0.0.1"


class Network:
    """Node 1's port behind a proxy. Every other socket belongs to the node ``owner``."""

    def __init__(self, stack):
        self.stack, self.owner = stack, 2
        self.server = self.socket()
        self.public = HOST, free_ports(1)[0]
        self.links = Links({(source, 1, "gossip"): self.server.getsockname() for source in (2, 3)})
        self.proxy = DatagramProxy(self.links.routes, lambda address, receiver: self.owner)
        self.proxy.declare(1, "gossip", self.server.getsockname(), self.public)

    def socket(self):
        made = self.stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        made.bind((HOST, 0))
        made.setblocking(False)
        return made

    async def send(self, sender, data, address=None):
        sender.sendto(data, address or self.public)
        await trio.testing.wait_all_tasks_blocked(0.01)


async def received(receiver):
    await trio.testing.wait_all_tasks_blocked(0.01)
    found = {}
    try:
        while True:
            found.update([receiver.recvfrom(99)])
    except BlockingIOError:
        return found


@pytest.fixture
async def network(nursery, mock_clock):
    with ExitStack() as stack:
        made = Network(stack)
        nursery.start_soon(made.proxy.serve)
        yield made


async def test_a_slow_link_delays_each_datagram_once_and_drops_what_its_queue_cannot_hold(
    network, mock_clock, monkeypatch
):
    monkeypatch.setattr(datagram_proxy, "MAX_DELAYED", 2)
    network.links.delay([2], 0.8)
    sender = network.socket()
    for _ in range(2):
        for data in (b"a", b"b", b"c"):
            await network.send(sender, data)
        mock_clock.jump(0.7)
        assert await received(network.server) == {}
        mock_clock.jump(0.2)
        assert set(await received(network.server)) == {b"a", b"b"}


async def test_the_least_recently_used_relay_is_closed(network, monkeypatch):
    monkeypatch.setattr(datagram_proxy, "MAX_TEMPORARY_RELAYS", 2)
    senders = {name: network.socket() for name in (b"a", b"b", b"c")}
    for name in (b"a", b"b", b"a", b"c"):
        await network.send(senders[name], name)
    for name, relay in (await received(network.server)).items():
        await network.send(network.server, name, relay)
    assert {name for name, sender in senders.items() if await received(sender)} == {b"a", b"c"}


async def test_an_address_that_passes_to_another_node_is_attributed_again(network, mock_clock):
    network.links.cut("fault", [(3, 1)])
    sender = network.socket()
    await network.send(sender, b"from 2")
    network.owner = 3
    mock_clock.jump(datagram_proxy.OWNER_VALID_S + 0.1)
    await network.send(sender, b"from 3")
    assert set(await received(network.server)) == {b"from 2"}
