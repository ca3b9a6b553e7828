"""The network between nodes and clients: one proxy per directed peer link, one in front of each node for its clients.

Theory of operation
-------------------
Only node i dials node j through the link (i, j). The implementation may use one connection for both directions or one
per direction: messages from node i to node j travel either forward on (i, j) or backward on (j, i). Cutting "from i to
j" therefore closes those two valves, and a one-way cut is just one ordered pair. Clients reach node j through its
client link, which faults between nodes leave alone.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable, Iterable

import trio

from harness.cluster.intercepted_requests import AnswerTo
from harness.cluster.proxy import BOTH, Address, Direction, Link


class Links:
    """All links of a cluster. ``peer_addresses`` and ``http_addresses`` say where each node really listens."""

    def __init__(self, peer_addresses: dict[int, Address], http_addresses: dict[int, Address]) -> None:
        self.nodes = tuple(sorted(peer_addresses))
        self.peer = {(i, j): Link(f"{i}->{j}", peer_addresses[j]) for i in self.nodes for j in self.nodes if i != j}
        self.client = {j: Link(f"clients->{j}", http_addresses[j]) for j in self.nodes}
        self.peer_address: dict[tuple[int, int], Address] = {}
        self.client_address: dict[int, Address] = {}

    async def open(self) -> None:
        """Bind every proxy; their addresses are known afterwards."""
        for pair, link in self.peer.items():
            self.peer_address[pair] = await link.open()
        for node, link in self.client.items():
            self.client_address[node] = await link.open()

    @property
    def every(self) -> tuple[Link, ...]:
        return (*self.peer.values(), *self.client.values())

    def answer_clients(self, answer_to: AnswerTo) -> None:
        """Answer some requests of clients in place of every node, on connections that begin from here on."""
        for link in self.client.values():
            link.answer_to = answer_to

    async def serve(self) -> None:
        """Carry traffic until cancelled, then close every proxy."""
        async with trio.open_nursery() as nursery:
            for link in self.every:
                nursery.start_soon(link.serve)

    def cut(self, holder: Hashable, pairs: Iterable[tuple[int, int]]) -> None:
        """Let nothing through from i to j, for each ordered pair (i, j), until ``holder`` heals."""
        for i, j in pairs:
            self.peer[i, j].close(holder, (Direction.FORWARD,))
            self.peer[j, i].close(holder, (Direction.BACKWARD,))

    def cut_clients(self, holder: Hashable, nodes: Iterable[int], directions: tuple[Direction, ...] = BOTH) -> None:
        """Let nothing through between clients and these nodes in these directions, until ``holder`` heals."""
        for node in nodes:
            self.client[node].close(holder, directions)

    def delay(self, nodes: Collection[int], delay_s: float) -> None:
        """Let all that goes between one of these nodes and another node take this long; 0: no time."""
        for pair, link in self.between_nodes():
            if pair[0] in nodes or pair[1] in nodes:
                link.delay_s = delay_s

    def between_nodes(self) -> Iterable[tuple[tuple[int, int], Link]]:
        """The links from node to node, each with the one that dials and the one that is dialled."""
        return self.peer.items()

    def heal(self, holder: Hashable, *, reset: bool) -> None:
        """Undo the cuts of ``holder``; connections on the links it had cut resume, or are reset."""
        for link in self.every:
            if link.is_held_by(holder):
                link.release(holder, reset=reset)
