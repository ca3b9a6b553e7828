"""Runs one peer transport on a testbed, with callbacks that record what it does and that can be made to fail."""

from __future__ import annotations

import math
import socket
from collections.abc import Callable, Mapping
from random import Random

import trio

from harness.simulation.cluster.tls import AUTHORITY, certified_name, write_files
from harness.simulation.runtime.certificates import Certificate
from harness.simulation.runtime.network import Socket
from harness.simulation.workloads.connections.testbed import Bed, Program, host_of
from impl.runtime.limits import DEFAULT_LIMITS, Limits
from impl.transport.framing import Hello, WireMessage
from impl.transport.links import Address
from impl.transport.peer_tls import PeerSecurity
from impl.transport.tcp import Identity, LinkStatistics, NotAdmitted, TcpNetwork
from impl.transport.tls.certificates import CertificateFiles

CLUSTER = "testbed"
RUN_ID = "run"

ADMIT_S = 0.01
"""How long the verification of a peer takes."""


def address_of(node_id: int) -> Address:
    """Return a node's first address. It keeps the port when it moves, so the port tells whom a socket has dialed."""
    return host_of(node_id), 9000 + node_id


def certificate_of(node_id: int) -> Certificate:
    return Certificate(f"node {node_id}", AUTHORITY, (certified_name(CLUSTER, node_id),))


def security_of(bed: Bed, node_id: int, *, allow_plain: bool = False) -> PeerSecurity:
    files = CertificateFiles(*write_files(bed.folder / f"node-{node_id}", certificate_of(node_id)))
    return PeerSecurity(files, CLUSTER, node_id, allow_plain=allow_plain)


class Endpoint(Program):
    """One run of a transport, which starts at the next checkpoint."""

    def __init__(
        self,
        bed: Bed,
        node_id: int,
        address: Address,
        peers: Mapping[int, Address],
        *,
        known: Mapping[int, Address] | None = None,
        security: PeerSecurity | None = None,
        limits: Limits = DEFAULT_LIMITS,
    ) -> None:
        super().__init__(bed, address[0])
        self.node_id = node_id
        self.name = f"transport {node_id}"
        self.dials: list[Socket] = []
        self.hellos: list[Hello] = []
        """Those that it was asked to verify."""
        self.on_message: Callable[[WireMessage], None] = lambda _: None
        self.on_loss: Callable[[int], None] = lambda _: None

        self.unwelcome: set[int] = set()
        self.stalls_until_s = 0.0
        self.failures: dict[str, Exception] = {}
        """What the next call of a callback raises, by the callback's name."""
        self.dns: dict[str, list[str]] = {}
        self.lookup_s = 0.0

        self._identity = Identity(CLUSTER, node_id, RUN_ID, f"{address[0]}:{address[1]}")
        self.transport = TcpNetwork(
            identity=self._identity,
            listen=address,
            peers=peers,
            deliver=self._deliver,
            on_loss=self._report_loss,
            random=Random(bed.random.getrandbits(64)),
            known=known,
            admit=self._admit,
            introduce=self._introduce,
            security=security,
            limits=limits,
            resolve=self._resolve,
        )
        bed.network.on_connect.append(self._note_dial)
        self.start(self.transport.run)

    def set_peers(self, peers: Mapping[int, Address]) -> None:
        with self.entered():  # new links belong to this process
            self.transport.set_peers(peers)

    def link(self, peer: int) -> LinkStatistics | None:
        return self.transport.statistics().links.get(peer)

    def is_connected(self, peer: int) -> bool:
        link = self.link(peer)
        return link is not None and link.connected

    def dials_to(self, peer: int, since_s: float = 0.0) -> list[Socket]:
        _, port = address_of(peer)
        return [sock for sock in self.dials if sock.dialed[1] == port and sock.opened_s >= since_s]

    def stream_to(self, peer: int) -> Socket:
        """Return the last socket that has connected to a peer."""
        return [sock for sock in self.dials_to(peer) if sock.connected_s < math.inf][-1]

    def _note_dial(self, sock: Socket) -> None:
        if sock.process is self:
            self.dials.append(sock)

    def _fail_if_armed(self, callback: str) -> None:
        if callback in self.failures:
            raise self.failures.pop(callback)

    def _report_loss(self, peer: int) -> None:
        if not self.has_ended:
            self.on_loss(peer)

    async def _deliver(self, message: WireMessage) -> None:
        if self.has_ended:
            return
        is_welcome = message.source not in self.unwelcome and any(one.source == message.source for one in self.hellos)
        self._bed.require(is_welcome, "peer-refusal", f"{self.name} hears {message.source} without having admitted it")

        self.on_message(message)
        self._fail_if_armed("deliver")
        if self.stalls_until_s > self.clock.now:
            await trio.sleep_until(self.stalls_until_s)

    async def _admit(self, hello: Hello) -> None:
        await trio.sleep(ADMIT_S)
        self.hellos.append(hello)
        self._fail_if_armed("admit")
        if hello.source in self.unwelcome:
            raise NotAdmitted

    def _introduce(self, peer: int) -> Hello:
        self._fail_if_armed("introduce")
        return self._identity.hello(peer)

    async def _resolve(self, host: str, _port: int) -> list[str]:
        await trio.sleep(self.lookup_s)
        if host not in self.dns:
            raise self._bed.random.choice((socket.gaierror(socket.EAI_NONAME, "unknown"), UnicodeError("empty label")))
        return self.dns[host]
