"""Proxies for systems that publish one address per port, which peers and clients both connect to.

The harness listens on that address (``Site.advertise``), looks up the process at the other end of each connection, and
hands the connection to the link from that process's node, or from the clients. It listens only while the node does, so
a node that is down refuses connections. For systems that publish the address they listen on, each link between nodes
also listens on the node's real port, at another loopback host (``Site.host_of``).

Traffic that goes straight from node to node is a *bypass*, which no partition can cut.
``harness.systems.bypass_detection`` looks for it twice a second. A short-lived connection is seen when it hangs at a
paused node; and if all traffic bypasses the proxies, their counters show it.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Mapping

import trio

from harness.cluster.links import CLIENTS, Links
from harness.cluster.proxy import close_with_reset
from harness.systems import socket_owners
from harness.systems.bypass_detection import Bypass, BypassDetector
from harness.systems.system import HOST, Site
from impl.runtime.supervisor import with_descendants

POLL_S = 0.05
"""Maximum lag between the node's listener and its advertised address."""

BYPASS_POLL_S = 0.5
"""Shorter than a node's timeout for a request to a paused peer."""

MAX_BYPASSES = 1000
"""Polling stops after this many: some systems use a new port for each request."""


class SharedProxies(Links):
    """Proxies with one address per node port, shared by peers and clients. ``processes`` returns a node's PIDs."""

    def __init__(self, sites: Mapping[int, Site], processes: Callable[[int], Iterable[int]]) -> None:
        super().__init__(
            {
                (source, target, port): (HOST, real)
                for target, site in sites.items()
                for port, real in site.bind.items()
                for source in (CLIENTS, *sites)  # a node may connect to its own public address
            }
        )
        self._sites = sites
        self._processes = processes
        self.bypasses: set[Bypass] = set()
        """Traffic that was seen outside all links."""

    @property
    def has_blocked_peer_traffic(self) -> bool:
        """Whether a partition has blocked any traffic between nodes."""
        counts = (link.statistics() for _, link in self.between_nodes())
        return any(count.chunks_held or count.connections_held for count in counts)

    @property
    def has_client_traffic(self) -> bool:
        """Whether any client has sent anything through a proxy."""
        return self.has_carried(clients=True)

    async def open(self) -> None:
        """Listen on a separate loopback address for each link between two nodes; see ``Site.host_of``."""
        for (source, target, port), link in self.routes.items():
            if source not in (CLIENTS, target):
                address = self._sites[source].host_of(target), self._sites[target].bind[port]
                self.addresses[source, target, port] = await link.open(address)

    async def serve(self) -> None:
        """Forward traffic until cancelled, then close every listener."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(super().serve)
            nursery.start_soon(self._mirror_listeners, nursery)
            nursery.start_soon(self._poll_bypasses)

    async def _mirror_listeners(self, nursery: trio.Nursery) -> None:
        """Keep each proxy port open only while its node listens, so that a node that is down refuses connections."""
        listening: dict[tuple[int, str], trio.CancelScope] = {}
        while True:
            own = socket_owners.descriptors([os.getpid()])  # links listen at the same ports of other hosts
            listened = {end.port for end in socket_owners.tcp_sockets(socket_owners.LISTENING) if end.inode not in own}
            for node, site in self._sites.items():
                for port, real in site.bind.items():
                    scope = listening.get((node, port))
                    if real in listened and scope is None:
                        listeners = await trio.open_tcp_listeners(site.advertise[port], host=HOST)
                        listening[node, port] = scope = trio.CancelScope()
                        nursery.start_soon(self._serve_address, node, port, listeners, scope, nursery)
                    elif real not in listened and scope is not None:
                        scope.cancel()
                        del listening[node, port]
            await trio.sleep(POLL_S)

    async def _serve_address(
        self, node: int, port: str, listeners: list[trio.SocketListener], scope: trio.CancelScope, nursery: trio.Nursery
    ) -> None:
        async def take(stream: trio.SocketStream) -> None:
            source = self._source(stream)
            if source is None:
                await close_with_reset(stream)
            else:
                await self.routes[source, node, port].handle_connection(stream)

        with scope:  # connections outlive the listener, until the node closes them or exits
            await trio.serve_listeners(take, listeners, handler_nursery=nursery)

    def _source(self, stream: trio.SocketStream) -> int | None:
        """Return the node that opened the connection, ``CLIENTS``, or None if it is already closed. This process is
        checked first, because its clients connect most often."""
        try:
            end = socket_owners.inode_of(stream.socket.getpeername(), stream.socket.getsockname())
        except OSError:
            return None
        if end == 0:
            return None
        if end in socket_owners.descriptors([os.getpid()]):
            return CLIENTS
        owners = (
            node for node in self._sites if end in socket_owners.descriptors(with_descendants(self._processes(node)))
        )
        return next(owners, CLIENTS)

    async def _poll_bypasses(self) -> None:
        detector = BypassDetector(self._sites, self._processes)
        while len(self._sites) > 1 and len(self.bypasses) < MAX_BYPASSES:
            self.bypasses |= await trio.to_thread.run_sync(detector.poll)
            await trio.sleep(BYPASS_POLL_S)
