"""Proxies for systems that publish one address per port, which peers and clients both connect to.

The harness listens on that address (``Site.advertise``), looks up the process at the other end of each connection, and
hands the connection to the link from that process's node, or from the clients. It listens only while the node does, so
a node that is down refuses connections. For systems that publish the address they listen on, each link between nodes
also listens on the node's real port, at another loopback host (``Site.host_of``). Datagrams are attributed in the
same way, and relayed by ``harness.cluster.datagram_proxy``.

Traffic that goes straight from node to node is a *bypass*, which no partition can cut.
``harness.systems.bypass_detection`` looks for it twice a second. A short-lived connection is seen when it hangs at a
paused node; and if all traffic bypasses the proxies, their counters show it.
"""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping

import trio

from harness.cluster.datagram_proxy import DatagramProxy, Relay
from harness.cluster.links import CLIENTS, Links
from harness.cluster.proxy import Address, close_with_reset
from harness.systems import socket_owners
from harness.systems.bypass_detection import UNKNOWN, Bypass, BypassDetector, udp_socket
from harness.systems.system import Site
from impl.runtime.supervisor import with_descendants

POLL_S = 0.05
"""Maximum lag between the node's listener and its advertised address."""

BYPASS_POLL_S = 0.5
"""Shorter than a node's timeout for a request to a paused peer."""

MAX_BYPASSES = 1000
"""Polling stops after this many: some systems use a new port for each request."""

MAX_UNATTRIBUTED = 10
"""Datagrams to a node from sockets that are already closed are dropped, since a kill leaves a few. Beyond this many,
they are how the system sends: they are delivered, and reported as a bypass."""


class SharedProxies(Links):
    """Proxies with one address per node port, shared by peers and clients. ``processes`` returns a node's PIDs."""

    def __init__(
        self, sites: Mapping[int, Site], processes: Callable[[int], Iterable[int]], udp_ports: Collection[str] = ()
    ) -> None:
        super().__init__(
            {
                (source, target, port): (site.bind_host, real)
                for target, site in sites.items()
                for port, real in site.bind.items()
                for source in (CLIENTS, *sites)  # a node may connect to its own public address
            }
        )
        self._sites = sites
        self._processes = processes
        self._udp_ports = udp_ports
        self._datagrams = DatagramProxy(self.routes, self._datagram_source)
        self._unattributed: Counter[int] = Counter()
        self._own_hosts = {site.bind_host: n for n, site in sites.items() if site.bind_host != site.advertise_host}
        for (source, _, _), link in self.routes.items():
            if source in self._own_hosts.values():  # some systems identify a peer by its source address
                link.source_host = sites[source].advertise_host
        self.bypasses: set[Bypass] = set()
        """Traffic that was seen outside all links."""

    @property
    def has_blocked_peer_traffic(self) -> bool:
        """Whether a partition has blocked any traffic between nodes."""
        counts = (link.statistics() for _, link in self.between_nodes())
        return any(count.chunks_held or count.connections_held or count.datagrams_dropped for count in counts)

    @property
    def has_client_traffic(self) -> bool:
        """Whether any client has sent anything through a proxy."""
        return self.has_carried(clients=True)

    async def open(self) -> None:
        """Listen for datagrams, and on a separate address for each link between two nodes; see ``Site.host_of``."""
        for node, site in self._sites.items():
            for port in self._udp_ports:
                advertised = site.advertise_host, site.advertise[port]
                self._datagrams.declare(node, port, (site.bind_host, site.bind[port]), advertised)
        for (source, target, port), link in self.routes.items():
            if source not in (CLIENTS, target) and not self._own_hosts:
                address = self._sites[source].host_of(target), self._sites[target].bind[port]
                self.addresses[source, target, port] = await link.open(address)

    async def serve(self) -> None:
        """Forward traffic until cancelled, then close every listener."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(super().serve)
            nursery.start_soon(self._mirror_listeners, nursery)
            nursery.start_soon(self._datagrams.serve)
            nursery.start_soon(self._poll_bypasses)

    async def _mirror_listeners(self, nursery: trio.Nursery) -> None:
        """Keep each proxy port open only while its node listens, so that a node that is down refuses connections."""
        listening: dict[tuple[int, str], trio.CancelScope] = {}
        while True:
            own = socket_owners.descriptors([os.getpid()])  # links listen at the same ports of other hosts
            ends = [end for end in socket_owners.tcp_sockets(socket_owners.LISTENING) if end.inode not in own]
            for node, site in self._sites.items():
                listened = {end.port for end in ends if end.host == site.bind_host or not self._own_hosts}
                for port, real in site.bind.items():
                    scope = listening.get((node, port))
                    if real in listened and scope is None:
                        listeners = await trio.open_tcp_listeners(site.advertise[port], host=site.advertise_host)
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
        """Return the node that opened the connection, ``CLIENTS``, or None if it is already closed."""
        try:
            end = socket_owners.inode_of(stream.socket.getpeername(), stream.socket.getsockname())
        except OSError:
            return None
        return self._owner(end) if end else None

    def _datagram_source(self, address: Address, receiver: Relay) -> int | None:
        """Return the node that sends from ``address``, ``CLIENTS``, or None to drop the datagram."""
        if address[0] in self._own_hosts:
            return self._own_hosts[address[0]]
        if end := socket_owners.udp_inode(address):
            source = self._owner(end)
            if source != CLIENTS or socket_owners.udp_inode(address) == end:  # or else it was closed meanwhile
                return source
        self._unattributed[receiver.node] += 1
        if self._unattributed[receiver.node] <= MAX_UNATTRIBUTED:
            return None
        self.bypasses.add(Bypass(UNKNOWN, receiver.node, udp_socket(receiver.real[1])))
        return CLIENTS

    def _owner(self, end: int) -> int:
        """Return the node that holds this socket, or ``CLIENTS``. This process is checked first, because its clients
        connect most often."""
        if end in socket_owners.descriptors([os.getpid()]):
            return CLIENTS
        owners = (
            node for node in self._sites if end in socket_owners.descriptors(with_descendants(self._processes(node)))
        )
        return next(owners, CLIENTS)

    async def _poll_bypasses(self) -> None:
        detector = BypassDetector(self._sites, self._processes, self._datagrams.delivered_s)
        while len(self._sites) > 1 and len(self.bypasses) < MAX_BYPASSES:
            self.bypasses.update(await trio.to_thread.run_sync(detector.poll))
            await trio.sleep(BYPASS_POLL_S)
