"""A transport on a simulated host, and frames for it that are encoded from the description of the wire format."""

import math
import socket
import struct
from random import Random

import trio
from msgspec import msgpack

from telegraft.impl.runtime.checksum import crc32c
from telegraft.impl.runtime.formats import PEER_PROTOCOL
from telegraft.impl.transport.tcp import Identity, NotAdmitted, TcpNetwork
from telegraft.impl.transport.tests.simulated_hosts import host_of
from telegraft.impl.transport.tls.tests.authority import CLUSTER

RUN_ID = "run"

ADMIT_S = 0.01
"""How long the verification of a peer takes."""


def address_of(node_id):
    """Return a node's first address. It keeps the port when it moves, so the port tells whom a socket has dialed."""
    return host_of(node_id), 9000 + node_id


def frame(body):
    return struct.pack(">II", len(body), crc32c(body)) + body


def _hello_fields(sender, /, **changes):
    host, port = address_of(sender)
    fields = {"version": PEER_PROTOCOL, "cluster": CLUSTER, "source": sender, "target": 1, "run_id": RUN_ID}
    fields |= {"reply_to": f"{host}:{port}"} | changes
    return [10, *fields.values()]


def hello_frame(sender, /, **changes):
    """Return the shortest ``Hello`` to node 1 that has a reply address."""
    return frame(msgpack.encode(_hello_fields(sender, **changes)))


def message_frame(source, number=0):
    return frame(msgpack.encode([11, 0, source, 1, RUN_ID, number, 0, b"", 0]))


def is_hello_to(target, data):
    """Return whether the data is the ``Hello`` of node 1, and nothing else."""
    return frame(data[8:]) == data and msgpack.decode(data[8:])[:7] == _hello_fields(1, target=target)


class Peer:
    """One run of a transport, which starts at the next checkpoint."""

    def __init__(self, hosts, node_id, peers, address=None, **options):
        self.node_id = node_id
        self.host, port = address or address_of(node_id)
        self.process = hosts.process(self.host)
        self.dials = []
        self.hellos = []  # that it was asked to verify
        self.heard = []
        self.on_message = self.heard.append
        self.on_loss = lambda _peer: None

        self.unwelcome = set()
        self.stalls_until_s = 0.0
        self.dns = {}
        self.lookup_s = 0.0

        self._network = hosts.network
        self.transport = TcpNetwork(
            identity=Identity(CLUSTER, node_id, RUN_ID, f"{self.host}:{port}"),
            listen=(self.host, port),
            peers=peers,
            deliver=self._deliver,
            on_loss=self._report_loss,
            random=Random(node_id),
            admit=self._admit,
            resolve=self._resolve,
            **options,
        )
        hosts.network.on_connect.append(self._note_dial)
        hosts.start(self.process, self.transport.run)

    def kill(self):
        self._network.close_all(self.process)
        self.process.end()

    def set_peers(self, peers):
        with self.process.entered():  # new links belong to this process
            self.transport.set_peers(peers)

    @property
    def links(self):
        return self.transport.statistics().links

    @property
    def sockets(self):
        return self._network.connections_of(self.host)

    def dials_to(self, peer, since_s=0.0):
        _, port = address_of(peer)
        return [sock for sock in self.dials if sock.dialed[1] == port and sock.opened_s >= since_s]

    def stream_to(self, peer):
        """Return the last socket that has connected to a peer."""
        return [sock for sock in self.dials_to(peer) if sock.connected_s < math.inf][-1]

    def _note_dial(self, sock):
        if sock.process is self.process:
            self.dials.append(sock)

    def _report_loss(self, peer):
        if not self.process.has_ended:
            self.on_loss(peer)

    async def _deliver(self, message):
        assert message.source in {hello.source for hello in self.hellos} - self.unwelcome, "it was not admitted"
        self.on_message(message)
        if self.stalls_until_s > trio.current_time():
            await trio.sleep_until(self.stalls_until_s)

    async def _admit(self, hello):
        await trio.sleep(ADMIT_S)
        self.hellos.append(hello)
        if hello.source in self.unwelcome:
            raise NotAdmitted

    async def _resolve(self, host, _port):
        await trio.sleep(self.lookup_s)
        if host not in self.dns:
            raise socket.gaierror(socket.EAI_NONAME, "unknown")
        return self.dns[host]
