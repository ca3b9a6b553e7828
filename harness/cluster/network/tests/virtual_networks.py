"""The proxies and the forwarder in virtual time. Their hosts record what they send and receive, and when.

Only memory and Unix sockets carry the traffic. Both deliver at once, so the clock never jumps past a message.
"""

import pickle
import socket
import struct
from contextvars import ContextVar
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from unittest.mock import patch

import trio
import trio.testing

from telegraft.harness.cluster.network import datagram_proxy, packets
from telegraft.harness.cluster.network.forwarder import Forwarder
from telegraft.harness.cluster.network.links import CLIENTS, Links
from telegraft.harness.cluster.network.packets import ACK, FIN, RST, SYN, address_of
from telegraft.harness.cluster.network.proxy import BOTH, Direction
from telegraft.harness.cluster.network.wire import Distance

FORWARD, BACKWARD = BOTH
OPPOSITE = {FORWARD: BACKWARD, BACKWARD: FORWARD}

NODES = (1, 2, 3)
PORTS = {"client": 2379, "peer": 2380}
ROUTES = [(source, target, port) for source in (CLIENTS, *NODES) for target in NODES for port in PORTS]
ROUTES = [route for route in ROUTES if route[0] != route[1]]

FIRST_FREE_PORT = 40_000
PSH = 0x08

END = b"end"
"""Stands for the end of a stream among the messages."""


@dataclass
class Path:
    """One direction of a connection."""

    sender: int
    receiver: int
    sent: dict[bytes, float] = field(default_factory=dict)
    arrived: list[tuple[bytes, float]] = field(default_factory=list)
    reset_s: float | None = None  # when the sender learned of a reset

    def receive(self, message):
        self.arrived.append((message, trio.current_time()))

    def reset(self):
        if self.reset_s is None:
            self.reset_s = trio.current_time()


class Connection:
    """A TCP connection, or two UDP sockets that talk to each other."""

    def __init__(self, route, number):
        self.route = route
        self.number = number
        self.source, self.target, self.port = route
        self.paths = {FORWARD: Path(self.source, self.target), BACKWARD: Path(self.target, self.source)}
        self.opened_s = trio.current_time()
        self.accepted_s = None


class Network:
    is_reliable = True
    latency_s = 0.0
    holds_delayed = True
    """Whether a cut also stops what was sent before it, and is still being delayed."""
    delays_side_by_side = True
    """Whether each message has its own delay. If not, it waits for the one before it, and then for its own."""

    def __init__(self, stack, nursery):
        self.stack = stack
        self.nursery = nursery
        self.connections = []

    def connect(self, route):
        connection = Connection(route, len(self.connections))
        self.connections.append(connection)
        self.open(connection)
        return connection

    def send(self, connection, direction, message):
        """Send a message, if the connection can take one."""
        path = connection.paths[direction]
        if connection.accepted_s is not None and path.reset_s is None and END not in path.sent:
            path.sent[message] = trio.current_time()
            self.transmit(connection, direction, message)

    def socket_pair(self):
        ends = socket.socketpair(type=socket.SOCK_DGRAM)
        for end in ends:
            self.stack.enter_context(end).setblocking(False)
        return ends

    async def read(self, end, handle):
        while True:
            await trio.lowlevel.wait_readable(end)
            try:
                while True:
                    handle(end.recv(999))
            except BlockingIOError:
                pass


# --- proxies ---------------------------------------------------------------------------------------------------------


class HostStream(trio.abc.HalfCloseableStream):
    """The proxy's stream to the host that sends in ``direction``."""

    def __init__(self, connection, direction):
        self.written = trio.testing.MemoryReceiveStream()
        self._outgoing = connection.paths[direction]
        self._incoming = connection.paths[OPPOSITE[direction]]

    async def receive_some(self, max_bytes=None):
        return await self.written.receive_some(max_bytes)

    async def send_all(self, data):
        for message in bytes(data).split():
            self._incoming.receive(message)

    async def send_eof(self):
        self._incoming.receive(END)

    async def wait_send_all_might_not_block(self):
        pass

    async def aclose(self):
        self._outgoing.reset()  # no test ends both directions


class ProxiedStreams(Network):
    holds_delayed = False
    delays_side_by_side = False

    def __init__(self, stack, nursery):
        super().__init__(stack, nursery)
        self.links = Links(dict.fromkeys(ROUTES, ("nowhere", 0)))
        self._streams = {}
        self._dialing = ContextVar("connection")
        for link in self.links.routes.values():
            link.dial = self._dial

    def open(self, connection):
        async def handle():
            self._dialing.set(connection)
            await self.links.routes[connection.route].handle_connection(self._streams[connection, FORWARD])

        self._streams |= {(connection, direction): HostStream(connection, direction) for direction in BOTH}
        self.nursery.start_soon(handle)

    async def _dial(self):
        connection = self._dialing.get()
        connection.accepted_s = trio.current_time()
        return self._streams[connection, BACKWARD]

    def transmit(self, connection, direction, message):
        written = self._streams[connection, direction].written
        if message == END:
            written.put_eof()
        else:
            written.put_data(message + b" ")


class DistantStreams(ProxiedStreams):
    latency_s = 0.02

    def __init__(self, stack, nursery):
        super().__init__(stack, nursery)
        self.links.set_distance(Distance(round_trip_ms=20))


class RelaySocket:
    """Takes the place of a UDP socket of the datagram proxy."""

    def __init__(self, network, address):
        self._network = network
        self._address = address
        self._reader, self.writer = network.socket_pair()
        self.fileno = self._reader.fileno

    def __enter__(self):
        return self

    def __exit__(self, *_):
        pass

    def recvfrom(self, size):
        return pickle.loads(self._reader.recv(size))

    def sendto(self, data, address):
        self._network.deliver(data, self._address, address)


class DatagramNetwork(Network):
    is_reliable = False

    def source_port(self, connection):
        """Gossip is sent from the declared port, and a query from any other."""
        is_gossip = connection.source != CLIENTS and connection.number % 2
        return PORTS[connection.port] if is_gossip else FIRST_FREE_PORT + connection.number

    def labeled(self, connection, direction, message):
        return b"%d %s %s" % (connection.number, direction.value.encode(), message)

    def receive(self, node, data):
        number, direction, message = data.split()
        connection = self.connections[int(number)]
        path = connection.paths[Direction(direction.decode())]
        assert node == path.receiver
        path.receive(message)
        return connection


class ProxiedDatagrams(DatagramNetwork):
    """A node's real host is its number, and its advertised host is that number as a text."""

    holds_delayed = False

    def __init__(self, stack, nursery):
        super().__init__(stack, nursery)
        self.links = Links(dict.fromkeys(ROUTES, ("nowhere", 0)))
        self._relays = {}
        self._free_ports = count(FIRST_FREE_PORT)
        self._reply_to = {}

        stack.enter_context(patch.object(datagram_proxy, "_bound_socket", self._bind))
        proxy = datagram_proxy.DatagramProxy(self.links.routes, lambda address, _: address[0])
        for node in NODES:
            for name, number in PORTS.items():
                proxy.declare(node, name, (node, number), (str(node), number))
        nursery.start_soon(proxy.serve)

    def _bind(self, address):
        address = address[0], address[1] or next(self._free_ports)
        self._relays[address] = RelaySocket(self, address)
        return self._relays[address]

    def open(self, connection):
        connection.accepted_s = trio.current_time()

    def send(self, connection, direction, message):
        if direction is FORWARD or connection in self._reply_to:
            super().send(connection, direction, message)

    def transmit(self, connection, direction, message):
        if direction is FORWARD:
            sender = connection.source, self.source_port(connection)
            relay = str(connection.target), PORTS[connection.port]
        else:
            sender = connection.target, PORTS[connection.port]
            relay = self._reply_to[connection]
        self._relays[relay].writer.send(pickle.dumps((self.labeled(connection, direction, message), sender)))

    def deliver(self, data, relay, address):
        connection = self.receive(address[0], data)
        self._reply_to.setdefault(connection, relay)


# --- the forwarder ---------------------------------------------------------------------------------------------------


def ip_packet(protocol, sender, receiver, content):
    addresses = socket.inet_aton(address_of(sender)) + socket.inet_aton(address_of(receiver))
    return struct.pack("!BxH4xBB2x8s", 0x45, 20 + len(content), 64, protocol, addresses) + content


def segment(sender, receiver, ports, flags, data=b""):
    return ip_packet(socket.IPPROTO_TCP, sender, receiver, struct.pack("!HH8xBB6x", *ports, 5 << 4, flags) + data)


class Devices(Network):
    """Each host's TUN device is a pair of sockets."""

    def __init__(self, stack, nursery):
        super().__init__(stack, nursery)
        self.hosts = {}
        devices = {}
        for node in (CLIENTS, *NODES):
            self.hosts[node], device = self.socket_pair()
            devices[node] = device.fileno()
            nursery.start_soon(self.read, self.hosts[node], partial(self.handle, node))
        self.links = Forwarder(devices, PORTS)
        nursery.start_soon(self.links.serve)

    def source_port(self, connection):
        return FIRST_FREE_PORT + connection.number

    def ports(self, connection, direction):
        ports = self.source_port(connection), PORTS[connection.port]
        return ports if direction is FORWARD else ports[::-1]


class ForwardedSegments(Devices):
    """The hosts shake hands and obey resets. They need no retransmissions, since the forwarder must lose nothing."""

    def open(self, connection):
        self._write(connection, FORWARD, SYN)

    def transmit(self, connection, direction, message):
        if message == END:
            self._write(connection, direction, FIN | ACK)
        else:
            is_pushed = len(connection.paths[direction].sent) % 2
            self._write(connection, direction, PSH | ACK if is_pushed else ACK, message)

    def _write(self, connection, direction, flags, data=b""):
        path = connection.paths[direction]
        self.hosts[path.sender].send(
            segment(path.sender, path.receiver, self.ports(connection, direction), flags, data)
        )

    def handle(self, node, packet):
        connection = self.connections[max(packets.ports_of(packet)) - FIRST_FREE_PORT]
        direction = {connection.target: FORWARD, connection.source: BACKWARD}[node]
        flags = packet[packets.TCP_FLAGS]
        if flags & RST:
            connection.paths[OPPOSITE[direction]].reset()
        elif flags == SYN:
            self._write(connection, BACKWARD, SYN | ACK)
        elif flags & SYN:
            connection.accepted_s = trio.current_time()
        else:
            connection.paths[direction].receive(END if flags & FIN else packet[packets.HEADER_BYTES :])


class ForwardedDatagrams(DatagramNetwork, Devices):
    def open(self, connection):
        connection.accepted_s = trio.current_time()

    def transmit(self, connection, direction, message):
        path = connection.paths[direction]
        content = struct.pack("!HH4x", *self.ports(connection, direction)) + self.labeled(
            connection, direction, message
        )
        self.hosts[path.sender].send(ip_packet(socket.IPPROTO_UDP, path.sender, path.receiver, content))

    def handle(self, node, packet):
        self.receive(node, packet[packets.IP_BYTES + 8 :])
