"""Checks the transport as whole nodes have wired it. The workloads of connections check it by itself, in more detail.

A core gets only the messages that another core of its cluster has sent to it, each at most once. With TLS, no stream
begins in plain text. At rest, all members are connected with each other.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from functools import partial

import msgspec

from harness.simulation.cluster.machines import PEER_PORT, NodeProcess, SimulatedCluster
from harness.simulation.cluster.outcome import Journal
from harness.simulation.runtime.network import Socket
from harness.simulation.runtime.scheduler import wait_out
from impl.raft import Core
from impl.raft.events import Effects, Event, Receive
from impl.transport.framing import WireMessage

CONNECT_S = 8.0
"""Enough to notice a dead stream, give up an attempt to connect, learn an address and connect again."""

TLS_HANDSHAKE = b"\x16"

_encode = msgspec.msgpack.Encoder().encode


class PeerLinks:
    """Observes what each node gives to its transport, and what each core receives."""

    def __init__(self, cluster: SimulatedCluster, journal: Journal) -> None:
        self._cluster = cluster
        self._journal = journal
        self._in_transit: Counter[bytes] = Counter()
        cluster.on_start.append(self._observe)
        if cluster.tls:
            cluster.network.on_send.append(self._check_encrypted)

    def _observe(self, process: NodeProcess) -> None:
        assert process.server is not None
        network = process.server.network
        send = network.send
        send_together = network.send_together

        def note_one(message: WireMessage) -> bool:
            may_arrive = send(message)
            if may_arrive:
                self._in_transit[_encode(message)] += 1
            return may_arrive

        def note_several(messages: Sequence[WireMessage]) -> None:
            for message in messages:
                self._in_transit[_encode(message)] += 1
            send_together(messages)

        network.send = note_one  # type: ignore[method-assign]
        network.send_together = note_several  # type: ignore[method-assign]
        process.node.raft.driver.on_step.append(partial(self._check_step, process))

    def _check_step(self, process: NodeProcess, core: Core, event: Event, _: Effects) -> None:
        if type(event) is not Receive or process.has_ended:
            return

        message = event.message
        encoded = _encode(message)
        self._in_transit[encoded] -= 1
        if self._in_transit[encoded] < 0 or message.target != core.node_id:
            received = f"node {core.node_id} receives {type(message).__name__} from node {message.source}"
            self._journal.fail("peer-delivery", f"{received} more often than that was sent to it")

    def _check_encrypted(self, sock: Socket, data: bytes) -> None:
        begins_stream = sock.written_bytes == len(data) and sock.dialed[1] >= PEER_PORT
        may_be_plain = self._cluster.options.get("peer_allow_plain")
        if begins_stream and not data.startswith(TLS_HANDSHAKE) and not may_be_plain:
            self._journal.fail("peer-encryption", f"the node at {sock.process.host} dials a peer without TLS")

    async def check_at_rest(self) -> None:
        """Check that a healthy cluster has every link, also those between followers, which only elections need."""
        if problem := await wait_out(self._missing_link, CONNECT_S):
            self._journal.fail("peer-reconnect", f"{CONNECT_S:g} s after the last request, {problem}")

    def _missing_link(self) -> str:
        members = self._cluster.member_ids()
        running = [process for process in self._cluster.processes() if process.node_id in members]
        for process in running:
            dialed = [sock.dialed for sock in self._cluster.network.connections_of(process.host)]
            for other in running:
                streams = dialed.count((other.host, other.machine.peer_port))
                if other is not process and streams != 1:
                    return f"node {process.node_id} has {streams} streams to node {other.node_id} instead of one"
        return ""
