"""The network of a cluster under test: one proxied link for each route from a node, or the clients, to a node's port.

Only node i connects to node j through the link (i, j). A system may use one connection for both directions or one per
direction, so messages from i to j travel either forward on (i, j) or backward on (j, i). Blocking traffic from i to j
closes both paths, so a one-way partition is a single ordered pair. Faults between nodes leave client links alone.

A fault affects all ports, or only those named in its ``ports``.
"""

from collections import Counter
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from typing import TypeAlias

import trio

from telegraft.harness.cluster.network.proxy import BOTH, Address, Direction, Interceptor, Link, tapped
from telegraft.harness.cluster.network.wire import Distance, Wire

CLIENTS = 0
"""The source of a route that clients use; other sources are node ids."""

Route: TypeAlias = tuple[int, int, str]
"""Source, target node and the name of the target's port."""


def dedicated_routes(peers: Mapping[int, Address], clients: Mapping[int, Address]) -> dict[Route, Address]:
    """Map each route (source, target node, port name) to its address, given each node's peer and client address."""
    between = {(i, j, "peer"): address for i in peers for j, address in peers.items() if i != j}
    return between | {(CLIENTS, j, "client"): address for j, address in clients.items()}


class Links:
    """A cluster's TCP proxies, one per route to a node's port. ``routes`` gives each route's real target address."""

    def __init__(self, routes: Mapping[Route, Address]) -> None:
        self.routes = {route: Link(f"{route[0] or 'clients'}->{route[1]}", real) for route, real in routes.items()}
        self.addresses: dict[Route, Address] = {}
        """The listening address of each link that has one of its own, after ``open``."""
        self.wires: dict[tuple[int, int], Wire] = {}
        """The wire from one node to another, after ``set_distance``."""
        self.replies_before_workload: Counter[tuple[int, int]] = Counter()
        """The ``reply_bytes`` of the nodes' start and of their health checks."""
        self.client: dict[int, Link] = {}
        """The link from clients to the first port of each node."""
        for (source, target, _), link in self.routes.items():
            if source == CLIENTS:
                self.client.setdefault(target, link)

    @property
    def client_address(self) -> dict[int, Address]:
        """The address at which clients reach the first port of each node."""
        first = self.client.values()
        return {route[1]: address for route, address in self.addresses.items() if self.routes[route] in first}

    def _to_ports(self, ports: Collection[str]) -> list[tuple[tuple[int, int], Link]]:
        """Return the links to these ports (empty: to all), each with its source and target."""
        if unknown := set(ports) - (names := {port for _, _, port in self.routes}):
            raise ValueError(f"unknown port {min(unknown)!r}; expected one of {', '.join(sorted(names))}")
        return [((i, j), link) for (i, j, port), link in self.routes.items() if not ports or port in ports]

    def between_nodes(self, ports: Collection[str] = ()) -> list[tuple[tuple[int, int], Link]]:
        """Return the links from one node to another, each with its source and target."""
        return [((i, j), link) for (i, j), link in self._to_ports(ports) if i not in (CLIENTS, j)]

    def from_clients(self, ports: Collection[str] = ()) -> list[tuple[int, Link]]:
        """Return the links from the clients, each with its target."""
        return [(j, link) for (i, j), link in self._to_ports(ports) if i == CLIENTS]

    def has_carried(self, ports: Collection[str] = (), *, clients: bool = False) -> bool:
        """Whether another node, or with ``clients`` a client, has sent anything to these ports of a node."""
        links = self.from_clients(ports) if clients else self.between_nodes(ports)
        return any(link.statistics().forward_bytes for _, link in links)

    @property
    def has_blocked_peer_traffic(self) -> bool:
        """Whether a partition has blocked any traffic between nodes."""
        counts = (link.statistics() for _, link in self.between_nodes())
        return any(count.chunks_held or count.connections_held or count.datagrams_dropped for count in counts)

    def has_blocked(self, holder: Hashable) -> bool:
        """Return whether a valve that is closed under this key has stopped any traffic. Only a forwarder can tell."""
        valves = (valve for link in self.routes.values() for valve in link.valves.values())
        return any(holder in valve.holders and valve.has_blocked for valve in valves)

    def sent_bytes(self) -> Counter[int]:
        """Return how much each node has sent, to clients and to other nodes."""
        sent: Counter[int] = Counter()
        for (source, target, _), link in self.routes.items():
            sent[source] += link.counts.forward_bytes
            sent[target] += link.counts.backward_bytes
        return sent

    def reply_bytes(self) -> Counter[tuple[int, int]]:
        """Return, for each node and each other node that has answered its TCP connections, the size of the answers."""
        replies: Counter[tuple[int, int]] = Counter()
        for pair, link in self.between_nodes():
            if link.counts.connections_accepted and link.counts.backward_bytes:
                replies[pair] += link.counts.backward_bytes
        return replies

    def peer_bytes(self, nodes: Collection[int]) -> int:
        """Return how much these nodes have sent to each other."""
        counts = (link.statistics() for (i, j), link in self.between_nodes() if i in nodes and j in nodes)
        return sum(count.forward_bytes + count.backward_bytes for count in counts)

    @contextmanager
    def tapping(self, node: int, tap: Callable[[bytes], None]) -> Iterator[None]:
        """During the ``with`` block, call ``tap`` with the data that this node receives from other nodes."""
        inbound = [(link, Direction.FORWARD) for (_, target), link in self.between_nodes() if target == node]
        inbound += [(link, Direction.BACKWARD) for (source, _), link in self.between_nodes() if source == node]
        with ExitStack() as taps:
            for link, direction in inbound:
                taps.enter_context(tapped(link, direction, lambda _, data: tap(data)))
            yield

    @property
    def has_client_traffic(self) -> bool:
        """Whether any client has sent anything through a link."""
        return self.has_carried(clients=True)

    def nodes_with_clients(self) -> set[int]:
        """Return the nodes to which a client has sent anything."""
        return {node for node, link in self.from_clients() if link.statistics().forward_bytes}

    async def open(self) -> None:
        """Bind each link to a free port."""
        for route, link in self.routes.items():
            self.addresses[route] = await link.open()

    async def serve(self) -> None:
        """Forward traffic until cancelled, then close every listener."""
        async with trio.open_nursery() as nursery:
            for route in self.addresses:
                nursery.start_soon(self.routes[route].serve)

    def intercept_clients(self, answer_to: Interceptor) -> None:
        """Let ``answer_to`` answer client requests in place of the nodes. This affects only new connections."""
        for link in self.client.values():
            link.interceptor = answer_to

    def set_distance(self, distance: Distance) -> None:
        """Put all nodes this far apart, before they connect. All traffic from one node to another shares one wire."""
        for (i, j), link in self.between_nodes():
            link.wires[Direction.FORWARD] = self.wires.setdefault((i, j), Wire(distance))
            link.wires[Direction.BACKWARD] = self.wires.setdefault((j, i), Wire(distance))

    def cut(self, holder: Hashable, pairs: Iterable[tuple[int, int]], ports: Collection[str] = ()) -> None:
        """Block traffic from node i to j, for each pair (i, j), until ``heal`` is called with the key ``holder``."""
        blocked = set(pairs)
        for (i, j), link in self.between_nodes(ports):
            if (i, j) in blocked:
                link.close(holder, (Direction.FORWARD,))
            if (j, i) in blocked:
                link.close(holder, (Direction.BACKWARD,))

    def cut_clients(
        self,
        holder: Hashable,
        nodes: Collection[int],
        directions: tuple[Direction, ...] = BOTH,
        ports: Collection[str] = (),
    ) -> None:
        """Block these nodes' client traffic in ``directions`` until ``heal`` is called with the key ``holder``."""
        for target, link in self.from_clients(ports):
            if target in nodes:
                link.close(holder, directions)

    def reset_clients(self, nodes: Collection[int], ports: Collection[str] = ()) -> None:
        """Reset the clients' connections to these ports (default: the first) of these nodes."""
        for target, link in self.from_clients(ports) if ports else self.client.items():
            if target in nodes:
                link.reset_connections()

    def delay(self, nodes: Collection[int], delay_s: float, ports: Collection[str] = ()) -> None:
        """Delay all traffic between these nodes and any other node; 0 removes the delay."""
        for (i, j), link in self.between_nodes(ports):
            if i in nodes or j in nodes:
                link.delay_s = delay_s

    def heal(self, holder: Hashable, *, reset: bool, cleanly: bool = False) -> None:
        """Unblock the traffic blocked under the key ``holder``. Its connections resume, or are reset if ``reset``.

        See ``Link.reset_connections`` for ``cleanly``.
        """
        for link in self.routes.values():
            link.release(holder, reset=reset, cleanly=cleanly)
