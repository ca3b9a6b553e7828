"""A UDP proxy for all the links of a cluster. A closed valve drops datagrams, and a slow link delays each of them.

Every socket that takes part is represented by a *relay*, a socket of the proxy. A datagram that arrives at the
receiver's relay leaves through the sender's, so the receiver never sees a real address, and its reply is proxied too.
The relay of a declared port listens at the advertised address. Any other socket gets a temporary relay when it first
sends, as behind a NAT.

A datagram to a declared port travels forward on the link to that port. A datagram to a temporary relay is a reply, and
travels backward on the link to the port that replies.
"""

import math
import socket
import time
from collections import OrderedDict
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field

import trio

from telegraft.harness.cluster.network.links import Route
from telegraft.harness.cluster.network.proxy import Address, Direction, Link, Stream

MAX_DATAGRAM_BYTES = 65535

MAX_TEMPORARY_RELAYS = 256
"""Beyond this, the relay whose socket has not sent for the longest time is closed; late replies to it are lost."""

MAX_DELAYED = 1024
"""The most datagrams (64 MiB) that wait on slow links. More are dropped, as by a router with a full queue."""

OWNER_VALID_S = 1.0
"""How long a sender's node is remembered. Once the socket is closed, another node may get the same address."""


@dataclass
class Relay:
    """The proxy's socket that stands for the socket at ``real``, which belongs to ``node`` or to the clients."""

    node: int
    port: str  # the name of the declared port; for a temporary relay, of the port that it first sent to
    real: Address
    socket: socket.socket
    owner_valid_until: float = math.inf
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)


class DatagramProxy:
    """Relays datagrams over the links in ``routes``.

    ``owner`` gets the address of a sender that is not a declared port, and the receiver's relay. It returns the
    sender's node, ``CLIENTS``, or None to drop the datagram.
    """

    def __init__(self, routes: Mapping[Route, Link], owner: Callable[[Address, Relay], int | None]) -> None:
        self._routes = routes
        self._owner = owner
        self._declared: dict[Address, Relay] = {}
        self._temporary: OrderedDict[Address, Relay] = OrderedDict()  # least recently used first
        self._hosts: dict[int, str] = {}  # the advertised host of each node
        self._delayed = 0
        self.delivered_s: dict[tuple[int, int], float] = {}
        """The wall-clock time of the last delivery, by node and port number; 0 for an unused declared port."""

    def declare(self, node: int, port: str, real: Address, advertised: Address) -> None:
        """Listen at ``advertised`` for a node's port, before ``serve``. Raises ``OSError``."""
        self._declared[real] = Relay(node, port, real, _bound_socket(advertised))
        self._hosts[node] = advertised[0]
        self.delivered_s[node, real[1]] = 0.0

    async def serve(self) -> None:
        """Relay datagrams until cancelled, then close every socket."""
        async with trio.open_nursery() as nursery:
            for relay in self._declared.values():
                nursery.start_soon(self._receive, relay, nursery)

    async def _receive(self, receiver: Relay, nursery: trio.Nursery) -> None:
        with receiver.socket, receiver.scope:
            while True:
                await trio.lowlevel.wait_readable(receiver.socket)
                with suppress(OSError):  # nothing to read after all, or no descriptor is left for a relay
                    data, address = receiver.socket.recvfrom(MAX_DATAGRAM_BYTES)
                    if sender := self._declared.get(address) or self._temporary_relay(address, receiver, nursery):
                        self._forward(data, sender, receiver, nursery)

    def _temporary_relay(self, address: Address, receiver: Relay, nursery: trio.Nursery) -> Relay | None:
        """Find or create the relay of the socket at ``address``. Return None if its owner is unknown."""
        relay = self._temporary.get(address)
        if relay is None or relay.owner_valid_until < trio.current_time():
            node = self._owner(address, receiver)
            if node is None:
                return None
            if relay is None:
                relay = Relay(node, receiver.port, address, _bound_socket((self._hosts.get(node, address[0]), 0)))
                self._temporary[address] = relay
                nursery.start_soon(self._receive, relay, nursery)
            relay.node = node
            relay.owner_valid_until = trio.current_time() + OWNER_VALID_S

        self._temporary.move_to_end(address)
        if len(self._temporary) > MAX_TEMPORARY_RELAYS:
            self._temporary.popitem(last=False)[1].scope.cancel()
        return relay

    def _forward(self, data: bytes, sender: Relay, receiver: Relay, nursery: trio.Nursery) -> None:
        if receiver.real in self._declared:
            route = (sender.node, receiver.node, receiver.port)
            direction = Direction.FORWARD
        else:
            route = (receiver.node, sender.node, sender.port)
            direction = Direction.BACKWARD

        link = self._routes.get(route)  # there is none between two clients
        if link is None or not link.admit_datagram(direction, len(data)):
            return
        if tap := link.taps.get(direction):
            tap(Stream(), data)
        if not link.delay_s:
            self._deliver(data, sender, receiver)
        elif self._delayed < MAX_DELAYED:
            self._delayed += 1
            nursery.start_soon(self._deliver_after, link.delay_s, data, sender, receiver)

    async def _deliver_after(self, delay_s: float, data: bytes, sender: Relay, receiver: Relay) -> None:
        await trio.sleep(delay_s)
        self._delayed -= 1
        self._deliver(data, sender, receiver)

    def _deliver(self, data: bytes, sender: Relay, receiver: Relay) -> None:
        key = receiver.node, receiver.real[1]
        self.delivered_s[key] = math.inf  # another thread reads it, and must never see a time before the arrival
        with suppress(OSError):  # the buffer is full, or the relay was closed during the delay
            sender.socket.sendto(data, receiver.real)
        self.delivered_s[key] = time.time()


def _bound_socket(address: Address) -> socket.socket:
    created = socket.socket(type=socket.SOCK_DGRAM)
    try:
        created.bind(address)
    except OSError:
        created.close()
        raise
    created.setblocking(False)
    return created
