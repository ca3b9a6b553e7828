"""The in-memory network of a ``MemoryCluster``, in virtual time.

Each direction between two nodes is a link with its own queue and task. Frames on a link arrive in order, each with a
random delay; there is no order between links, and a stalled receiver blocks only its own. A link can be cut, slowed, or
made to duplicate frames.

The production code (``impl.transport.links``) decides which nodes have links. As on a real network, a stream starts
with a ``Hello``, and frames are delivered only once the receiver has admitted the sender. A lost or rejected ``Hello``
is retried after ``RECONNECT_S``. A receiver sends its own ``Hello`` back when the sender stops being its peer.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from random import Random

import trio

from impl.chat.node.node import ChatNode
from impl.transport.framing import FrameReader, Hello, WireMessage, encode
from impl.transport.links import LINGER_S, Address, Links
from impl.transport.tcp import NotAdmitted

MAX_NODES = 9

RECONNECT_S = 0.5
HELLO_LATENCY_S = 0.0005

ADDRESS: Address = ("127.0.0.1", 2)
"""A placeholder address for all nodes; links are looked up by node id."""


@dataclass(frozen=True, slots=True)
class LinkConditions:
    """The latency and fault rates of all links."""

    latency_s: tuple[float, float] = (0.0002, 0.001)
    duplicated: float = 0.0
    """The share of frames that arrive twice."""
    noticed_s: tuple[float, float] | None = None
    """How long it takes the sender to notice that a frame was lost; None if it never does."""


FAST_LINKS = LinkConditions()


class Link:
    """A FIFO link from one node to another."""

    def __init__(self, network: MemoryNetwork, source: int, target: int, random: Random) -> None:
        self.extra_s = 0.0  # on top of the latency of all links
        self._network = network
        self._source, self._target = source, target
        self._random = random
        self._put, self._frames = trio.open_memory_channel[tuple[float, ChatNode, ChatNode, Hello | bytes]](math.inf)
        self._delivery = trio.CancelScope()
        self._loss_pending = False
        self._dialed: tuple[ChatNode, ChatNode] | None = None  # connected, or its Hello is in flight
        self._admitted: tuple[ChatNode, ChatNode] | None = None  # set once the target has admitted the source

    def dial(self) -> None:
        """Connect by sending a ``Hello``, if both nodes are running and the source knows the target's address."""
        sender, receiver = self._network.nodes.get(self._source), self._network.nodes.get(self._target)
        if sender is None or receiver is None or self._network.port(self._source).links.to(self._target) is None:
            return
        if self._dialed != (sender, receiver):
            self._dialed = sender, receiver
            hello = sender.raft.introduce(self._target)
            self._put.send_nowait((trio.current_time() + HELLO_LATENCY_S, sender, receiver, hello))

    def hang_up(self) -> None:
        """Close the link's simulated connection, and make the receiving node forget the sender."""
        self._dialed = None
        if self._admitted is not None:
            self._admitted = None
            self._network.port(self._target).links.forget(self._source)

    def send(self, receiver: ChatNode, frame: bytes) -> None:
        sender = self._network.nodes.get(self._source)
        if sender is None:
            return  # the sender is shutting down: its streams have broken
        self.dial()
        due = trio.current_time() + self.extra_s + self._random.uniform(*self._network.conditions.latency_s)
        for _ in range(1 + (self._random.random() < self._network.conditions.duplicated)):
            self._put.send_nowait((due, sender, receiver, frame))

    def cancel_delivery(self) -> None:
        """Cancel the delivery in progress, because the receiver has stopped."""
        self._delivery.cancel()

    async def run(self) -> None:
        async for due, sender, receiver, frame in self._frames:
            await trio.sleep_until(due)
            is_cut = (self._source, self._target) in self._network.cuts
            if is_cut or self._network.nodes.get(self._target) is not receiver:
                self._lose()
                if isinstance(frame, Hello):
                    self._schedule_redial(sender, receiver)
                continue
            self._delivery = trio.CancelScope()
            with self._delivery:
                if isinstance(frame, Hello):
                    await self._handshake(sender, receiver, frame)
                elif self._admitted == (sender, receiver):
                    links = self._network.port(self._target).links
                    if links.to(self._source) is None:
                        links.add_stranger(self._source, ADDRESS)
                    for message in FrameReader().feed(frame):
                        assert not isinstance(message, Hello)
                        await receiver.raft.deliver(message)

    async def _handshake(self, sender: ChatNode, receiver: ChatNode, hello: Hello) -> None:
        try:
            await receiver.raft.admit(hello)
        except NotAdmitted:
            if (self._target, self._source) not in self._network.cuts:
                with suppress(NotAdmitted):
                    await sender.raft.admit(receiver.raft.introduce(self._source))
            self._schedule_redial(sender, receiver)
            return
        if self._dialed == (sender, receiver):
            self._admitted = sender, receiver
            links = self._network.port(self._target).links
            if not links.is_peer(self._source):
                links.add_stranger(self._source, ADDRESS)

    def source_left(self) -> None:
        """Tell the sending node, if it is connected, that the receiving node has removed it from its peers."""
        if self._admitted is not None:
            self._network.nursery.start_soon(self._notify_removed_peer, *self._admitted)

    async def _notify_removed_peer(self, sender: ChatNode, receiver: ChatNode) -> None:
        await trio.sleep(HELLO_LATENCY_S)
        while (self._target, self._source) in self._network.cuts:  # noqa: ASYNC110 - retries, like the real link
            await trio.sleep(RECONNECT_S)
        if self._admitted == (sender, receiver):
            with suppress(NotAdmitted):
                await sender.raft.admit(receiver.raft.introduce(self._source))

    def _schedule_redial(self, sender: ChatNode, receiver: ChatNode) -> None:
        if self._dialed == (sender, receiver):
            self._network.nursery.start_soon(self._dial_later, sender, receiver)

    async def _dial_later(self, sender: ChatNode, receiver: ChatNode) -> None:
        await trio.sleep(RECONNECT_S)
        if self._dialed == (sender, receiver):
            self._dialed = None
            self.dial()

    def _lose(self) -> None:
        sender, noticed_s = self._network.nodes.get(self._source), self._network.conditions.noticed_s
        if noticed_s is not None and sender is not None and not self._loss_pending:
            self._loss_pending = True
            self._network.nursery.start_soon(self._notice, sender, self._random.uniform(*noticed_s))

    async def _notice(self, sender: ChatNode, after_s: float) -> None:
        await trio.sleep(after_s)
        self._loss_pending = False
        if self._network.nodes.get(self._source) is sender:
            sender.raft.on_loss(self._target)


class Port:
    """The network port of one node: its messages are encoded, delayed and decoded as on a real network."""

    def __init__(self, network: MemoryNetwork, node_id: int) -> None:
        self._network = network
        self._node_id = node_id
        self.links: Links[Link] = Links(self._make, Link.hang_up, self._linger)

    def _make(self, peer: int, _: Address) -> Link:
        return self._network.links[self._node_id, peer]

    def _linger(self, peer: int, link: Link) -> None:
        self._network.nursery.start_soon(self._close_after_linger, peer, link)
        self._network.links[peer, self._node_id].source_left()

    async def _close_after_linger(self, peer: int, link: Link) -> None:
        await trio.sleep(self._network.linger_s)
        self.links.end_linger(peer, link)

    def set_peers(self, peers: Mapping[int, Address]) -> None:
        self.links.set_peers(dict.fromkeys(peers, ADDRESS))
        for peer in peers:
            self._network.links[self._node_id, peer].dial()

    def send(self, message: WireMessage) -> bool:
        frame = encode(message)
        if self._network.observe_send is not None:
            self._network.observe_send(self._node_id, message, frame)
        receiver = self._network.nodes.get(message.target)
        if receiver is None or self._network.port(self._node_id).links.to(message.target) is None:
            return False  # the node is down, or its address is unknown
        self._network.links[self._node_id, message.target].send(receiver, frame)
        return True

    def send_together(self, messages: Sequence[WireMessage]) -> None:
        for message in messages:
            self.send(message)


class MemoryNetwork:
    """A simulated network for ``MAX_NODES`` nodes. To cut a link, add ``(source, target)`` to ``cuts``."""

    nursery: trio.Nursery

    def __init__(self, seed: int, conditions: LinkConditions = FAST_LINKS) -> None:
        self.conditions = conditions
        self.nodes: dict[int, ChatNode] = {}
        """The running nodes."""
        self.cuts: set[tuple[int, int]] = set()
        self.links = {
            (source, target): Link(self, source, target, Random(f"{seed} {source} {target}"))
            for source in range(1, MAX_NODES + 1)
            for target in range(1, MAX_NODES + 1)
            if source != target
        }
        self.linger_s = LINGER_S
        self.observe_send: Callable[[int, WireMessage, bytes], None] | None = None
        self._ports: dict[int, Port] = {}

    def port(self, node_id: int) -> Port:
        """Return the port of the node's current or most recent process."""
        return self._ports[node_id]

    def new_port(self, node_id: int) -> Port:
        """Create the port for a starting node."""
        self._ports[node_id] = Port(self, node_id)
        return self._ports[node_id]

    def connect(self, node_id: int) -> None:
        """Open the streams from and to a node that has started."""
        for ends, link in self.links.items():
            if node_id in ends:
                link.dial()

    def disconnect(self, node_id: int) -> None:
        """Close a stopping node's streams and cancel deliveries to it."""
        for ends, link in self.links.items():
            if ends[1] == node_id:
                link.cancel_delivery()
            if node_id in ends:
                link.hang_up()

    def isolate(self, node_id: int) -> None:
        self.partition({node_id})

    def partition(self, group: set[int]) -> None:
        """Partition ``group`` from all other nodes, in both directions."""
        self.cuts |= {ends for ends in self.links if (ends[0] in group) != (ends[1] in group)}
