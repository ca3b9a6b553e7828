"""Checks the connections between nodes.

A core gets only the messages that another core of its cluster has sent to it, each at most once. With TLS, no stream
begins in plain text. A stream to a silent peer is given up within seconds. At rest, all members are connected.
"""

from collections import Counter
from functools import partial

import msgspec

from telegraft.harness.simulation.cluster.machines import PEER_PORT, NodeProcess, SimulatedCluster
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.runtime.network import Socket
from telegraft.harness.simulation.runtime.scheduler import wait_out
from telegraft.impl.raft import Core
from telegraft.impl.raft.events import Effects, Event, Receive
from telegraft.impl.transport.framing import WireMessage

CONNECT_S = 8.0
"""Enough to notice a dead stream, give up an attempt to connect, learn an address and connect again."""

SILENCE_S = 3.5
"""A node must detect a vanished peer in about three seconds."""

TLS_HANDSHAKE = b"\x16"

_encode = msgspec.msgpack.Encoder().encode


class PeerLinks:
    """Observes what each node gives to its transport, and what each core receives."""

    def __init__(self, cluster: SimulatedCluster, journal: Journal) -> None:
        self._cluster = cluster
        self._journal = journal
        self._in_transit: Counter[bytes] = Counter()
        journal.observe(cluster.on_start, self._observe)
        journal.observe(cluster.network.on_send, self._check_write)

    def _observe(self, process: NodeProcess) -> None:
        self._journal.observe(process.network.on_send, self._note_sent)
        self._journal.observe(process.node.raft.driver.on_step, partial(self._check_step, process))

    def _note_sent(self, message: WireMessage) -> None:
        self._in_transit[_encode(message)] += 1

    def _check_step(self, process: NodeProcess, core: Core, event: Event, _: Effects) -> None:
        if type(event) is not Receive or process.has_ended:
            return

        message = event.message
        encoded = _encode(message)
        self._in_transit[encoded] -= 1
        if self._in_transit[encoded] < 0 or message.target != core.node_id:
            received = f"node {core.node_id} receives {type(message).__name__} from node {message.source}"
            self._journal.fail("peer-delivery", f"{received} more often than that was sent to it")

    def _check_write(self, sock: Socket, data: bytes) -> None:
        if sock.dialed[1] < PEER_PORT:
            return

        if sock.process.clock.now - sock.held_since_s > SILENCE_S:
            stream = f"a stream on which nothing was acknowledged for {SILENCE_S:g} s"
            self._journal.fail("peer-timeout", f"the node at {sock.process.host} still uses {stream}")

        begins_plain = sock.written_bytes == len(data) and not data.startswith(TLS_HANDSHAKE)
        if begins_plain and self._cluster.tls and not self._cluster.options.get("peer_allow_plain"):
            self._journal.fail("peer-encryption", f"the node at {sock.process.host} dials a peer without TLS")

    async def check_at_rest(self) -> None:
        """Check that a healthy cluster has every link, also those between followers, which only elections need.
        A link has one stream for messages and one for pings. One that was probed may keep a third."""
        if problem := await wait_out(self._missing_link, CONNECT_S):
            self._journal.fail("peer-reconnect", f"{CONNECT_S:g} s after the last request, {problem}")

    def _missing_link(self) -> str:
        members = self._cluster.member_ids()
        running = [process for process in self._cluster.processes() if process.node_id in members]
        for process in running:
            dialed = [sock.dialed for sock in self._cluster.network.connections_of(process.host)]
            for other in running:
                streams = dialed.count((other.host, other.machine.peer_port))
                if other is not process and streams not in (2, 3):
                    return f"node {process.node_id} has {streams} streams to node {other.node_id} instead of two"
        return ""
