"""Proxies for systems that publish one address per port, which peers and clients both connect to.

The harness listens on that address (``Site.advertise``), looks up the process at the other end of each connection, and
hands the connection to the link from that process's node, or from the clients. For systems that publish the address
they listen on, each link between nodes also listens on the node's real port, at another loopback host
(``Site.host_of``). Datagrams are attributed in the same way, and relayed by
``telegraft.harness.cluster.network.datagram_proxy``.

A node's proxies listen from just before it starts until it is killed. So a port that has just opened is never refused,
and a node that is down refuses connections. A connection to a closed port of a running node is reset, unless it is the
adapter's (``telegraft.harness.systems.adapter_connections``).

Traffic that goes straight from node to node is a *bypass*, which no partition can cut.
``telegraft.harness.systems.clusters.bypass_detection`` looks for it twice a second. A short-lived connection is seen
when it hangs at a paused node; and if all traffic bypasses the proxies, their counters show it.
"""

import math
import os
import socket
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from typing import TypeAlias

import trio

from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.harness.cluster.network import socket_owners
from telegraft.harness.cluster.network.datagram_proxy import DatagramProxy, Relay
from telegraft.harness.cluster.network.links import CLIENTS, Links
from telegraft.harness.cluster.network.proxy import LISTEN_BACKLOG, Address, close_with_reset
from telegraft.harness.systems import adapter_connections
from telegraft.harness.systems.clusters.bypass_detection import UNKNOWN, Bypass, BypassDetector, udp_socket
from telegraft.harness.systems.system import Site
from telegraft.impl.runtime.processes.supervisor import with_descendants

ACCEPT_RETRY_S = 0.1

BYPASS_POLL_S = 0.5
"""Shorter than a node's timeout for a request to a paused peer."""

MAX_BYPASSES = 1000
"""Polling stops after this many: some systems use a new port for each request."""

MAX_UNATTRIBUTED = 10
"""Datagrams to a node from sockets that are already closed are dropped, since a kill leaves a few. Beyond this many,
they are how the system sends: they are delivered, and reported as a bypass."""

Handler: TypeAlias = Callable[[trio.SocketStream], Awaitable[None]]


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
        self._listeners: dict[int, dict[Address, trio.SocketListener]] = {}  # of the running nodes
        self._opened, self._unserved = trio.open_memory_channel[tuple[trio.SocketListener, Handler]](math.inf)
        self._datagrams = DatagramProxy(self.routes, self._datagram_source)
        self._unattributed: Counter[int] = Counter()
        self._own_hosts = {site.bind_host: n for n, site in sites.items() if site.bind_host != site.advertise_host}
        for (source, _, _), link in self.routes.items():
            if source in self._own_hosts.values():  # some systems identify a peer by its source address
                link.source_host = sites[source].advertise_host
        self.bypasses: set[Bypass] = set()
        """Traffic that was seen outside all links."""

    async def open(self) -> None:
        """Listen for datagrams."""
        for node, site in self._sites.items():
            for port in self._udp_ports:
                advertised = site.advertise_host, site.advertise[port]
                self._datagrams.declare(node, port, (site.bind_host, site.bind[port]), advertised)

    async def serve(self) -> None:
        """Forward traffic until cancelled, then close every listener."""
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._datagrams.serve)
                nursery.start_soon(self._poll_bypasses)
                async for listener, handler in self._unserved:
                    nursery.start_soon(_accept, listener, handler, nursery)
        finally:
            for node in self._sites:
                self.stop_listening(node)

    def listen(self, node: int) -> None:
        """Accept connections for a node that is about to start. Raises ``NodeFailed``."""
        self.stop_listening(node)
        listeners = self._listeners[node] = {}
        for address, target, handler in self._proxies_of(node):
            try:
                bound = socket.create_server(address, backlog=LISTEN_BACKLOG)
            except OSError as error:
                self.stop_listening(node)
                raise NodeFailed(f"node {node}: its proxy cannot listen: {error}") from error
            listeners[address] = trio.SocketListener(trio.socket.from_stdlib_socket(bound))
            adapter_connections.watch().targets[address] = target
            self._opened.send_nowait((listeners[address], handler))

    def stop_listening(self, node: int) -> None:
        """Refuse new connections to a node. Open ones last until the node's end of them closes."""
        for address, listener in self._listeners.pop(node, {}).items():
            listener.socket.close()
            del adapter_connections.watch().targets[address]

    def _proxies_of(self, node: int) -> Iterator[tuple[Address, Address, Handler]]:
        """Yield each address that leads to a port of this node, with the port's real address and the handler."""
        site = self._sites[node]
        for port, real in site.bind.items():
            target = site.bind_host, real
            yield (site.advertise_host, site.advertise[port]), target, partial(self._route, node, port)
            for source, peer in self._sites.items():
                if source != node and not self._own_hosts:
                    yield (peer.host_of(node), real), target, self.routes[source, node, port].handle_connection

    async def _route(self, node: int, port: str, stream: trio.SocketStream) -> None:
        source = self._source(stream)
        if source is None:
            await close_with_reset(stream)
        else:
            await self.routes[source, node, port].handle_connection(stream)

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
        if end in adapter_connections.watch().recent_sockets or end in socket_owners.descriptors([os.getpid()]):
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


async def _accept(listener: trio.SocketListener, handler: Handler, nursery: trio.Nursery) -> None:
    """Start ``handler`` in ``nursery`` for each connection, until the listener is closed."""
    with suppress(trio.ClosedResourceError):
        while True:
            try:
                nursery.start_soon(handler, await listener.accept())
            except OSError:  # no descriptor is left for now
                await trio.sleep(ACCEPT_RETRY_S)
