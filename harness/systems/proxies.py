"""The links of a system under test: everything between its nodes, and between clients and nodes, goes through here.

Theory of operation
-------------------
Most systems publish one address for each port of a node, which peers and clients alike dial. Such a port has a *door*:
a listener of the harness, which finds out who dials. It looks up which process has the other end of the connection, and
carries it over the link from that process's node, or from the clients. So a partition cuts the right connections,
although all of them come in by one address. Some systems tell others the address at which they listen themselves. For
them each link has an address of its own, the same port on another host of the loopback network (``Site.host_of``).

A door is open as long as somebody listens behind it: a node that is down refuses connections, as it does without doors.

Traffic from one node straight to another is a *bypass*, which no partition can cut. ``harness.systems.bypasses`` looks
for it twice a second. A connection that lasts for a single request is seen when it hangs at a node that is paused; and
if all go past the harness, the links show it: they have carried nothing, or held nothing back.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Hashable, Iterable, Mapping

import trio

from harness.cluster.child_processes import family_of
from harness.cluster.links import Links
from harness.cluster.proxy import BOTH, Direction, Link, close_with_reset
from harness.systems import sockets
from harness.systems.bypasses import Bypass, BypassDetector
from harness.systems.system import HOST, Site

CLIENTS = 0
"""Stands for all clients where nodes have their numbers."""

POLL_S = 0.05
"""The longest time that a door stays open after its node, or shut before it."""

BYPASS_POLL_S = 0.5
"""Less than a node waits for an answer of one that is paused."""

MAX_BYPASSES = 1000
"""Polling stops after this many: some systems use a new port for each request."""


class Doors(Links):
    """``processes`` returns the process ids of a node."""

    def __init__(self, sites: Mapping[int, Site], processes: Callable[[int], Iterable[int]]) -> None:
        super().__init__({}, {})
        self.nodes = tuple(sorted(sites))
        self._sites = sites
        self._processes = processes
        self._links = {
            (source, target, port): Link(f"{source or 'clients'}->{target} {port}", (HOST, real))
            for target, site in sites.items()
            for port, real in site.bind.items()
            for source in (CLIENTS, *sites)  # a node may well reach itself by its public address
        }
        self.client = {target: self._links[CLIENTS, target, next(iter(site.bind))] for target, site in sites.items()}
        self.bypasses: set[Bypass] = set()
        """Traffic that was seen outside all links."""

    @property
    def every(self) -> tuple[Link, ...]:
        return tuple(self._links.values())

    def between_nodes(self) -> Iterable[tuple[tuple[int, int], Link]]:
        return [((one, other), link) for (one, other, _), link in self._links.items() if one not in (CLIENTS, other)]

    @property
    def has_held_nodes(self) -> bool:
        """Whether a cut has kept anything from going from one node to another."""
        counts = (link.statistics() for _, link in self.between_nodes())
        return any(count.chunks_held or count.connections_held for count in counts)

    @property
    def has_carried_clients(self) -> bool:
        """Whether any client has sent anything through a door."""
        return any(link.statistics().forward_bytes for (source, *_), link in self._links.items() if source == CLIENTS)

    async def open(self) -> None:
        """Bind the addresses of single links, see ``Site.host_of``."""
        for (source, target, port), link in self._links.items():
            if source not in (CLIENTS, target):
                await link.open((self._sites[source].host_of(target), self._sites[target].bind[port]))

    async def serve(self) -> None:
        """Carry traffic until cancelled, then close every door."""
        async with trio.open_nursery() as nursery:
            for (source, target, _), link in self._links.items():
                if source not in (CLIENTS, target):
                    nursery.start_soon(link.serve)
            nursery.start_soon(self._keep_doors, nursery)
            nursery.start_soon(self._look_for_bypasses)

    async def _keep_doors(self, nursery: trio.Nursery) -> None:
        """Open and close doors with the ports behind them."""
        doors: dict[tuple[int, str], trio.CancelScope] = {}
        while True:
            own = sockets.inodes([os.getpid()])  # links listen at the same ports of other hosts
            listened = {end.port for end in sockets.all_in(sockets.LISTENING) if end.inode not in own}
            for node, site in self._sites.items():
                for port, real in site.bind.items():
                    scope = doors.get((node, port))
                    if real in listened and scope is None:
                        listeners = await trio.open_tcp_listeners(site.advertise[port], host=HOST)
                        doors[node, port] = scope = trio.CancelScope()
                        nursery.start_soon(self._serve_door, node, port, listeners, scope, nursery)
                    elif real not in listened and scope is not None:
                        scope.cancel()
                        del doors[node, port]
            await trio.sleep(POLL_S)

    async def _serve_door(
        self, node: int, port: str, listeners: list[trio.SocketListener], scope: trio.CancelScope, nursery: trio.Nursery
    ) -> None:
        async def take(stream: trio.SocketStream) -> None:
            source = self._source(stream)
            if source is None:
                await close_with_reset(stream)
            else:
                await self._links[source, node, port].carry(stream)

        with scope:  # connections outlive their door: the node closes them, or its end does
            await trio.serve_listeners(take, listeners, handler_nursery=nursery)

    def _source(self, stream: trio.SocketStream) -> int | None:
        """The node whose process is at the other end, or ``CLIENTS``; None if it is gone already.

        Clients are in this process, and connect most often."""
        try:
            end = sockets.inode_of(stream.socket.getpeername(), stream.socket.getsockname())
        except OSError:
            return None
        if end == 0:
            return None
        if end in sockets.inodes([os.getpid()]):
            return CLIENTS
        return next((node for node in self.nodes if end in self._held(node)), CLIENTS)

    def _held(self, node: int) -> set[int]:
        return sockets.inodes(family_of(self._processes(node)))

    async def _look_for_bypasses(self) -> None:
        detector = BypassDetector(self._sites, self._processes)
        while len(self.nodes) > 1 and len(self.bypasses) < MAX_BYPASSES:
            self.bypasses |= await trio.to_thread.run_sync(detector.poll)
            await trio.sleep(BYPASS_POLL_S)

    def cut(self, holder: Hashable, pairs: Iterable[tuple[int, int]]) -> None:
        wanted = set(pairs)
        for (source, target, _), link in self._links.items():
            if (source, target) in wanted:
                link.close(holder, (Direction.FORWARD,))
            if (target, source) in wanted:
                link.close(holder, (Direction.BACKWARD,))

    def cut_clients(self, holder: Hashable, nodes: Iterable[int], directions: tuple[Direction, ...] = BOTH) -> None:
        hit = set(nodes)
        for (source, target, _), link in self._links.items():
            if source == CLIENTS and target in hit:
                link.close(holder, directions)
