"""Detects traffic between nodes that bypasses the proxies, which no partition can cut.

The sockets of each node's process tree are polled. A bypass is one of:

* a TCP connection from a node to any local listener other than a proxy, a DNS server or its own;
* a closed connection (TIME_WAIT) to a node's undeclared listener, which catches connections shorter than a poll. Its
  origin is unknown, so ports used by the adapter, its tools or the node itself are ignored;
* a UDP socket that is connected to another node, or that is unconnected, lasts for two polls (unlike that of a DNS
  lookup) and has received a datagram later than the proxy last sent it one;
* a Unix socket whose peer is in another node.

An unused listener is not a bypass.

Unconnected Unix datagrams are not seen. If the kernel refuses ``pidfd_getfd``, neither are direct datagrams to an
unconnected socket on a declared port.
"""

import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from ipaddress import ip_address
from typing import NamedTuple

from telegraft.harness.cluster.network import socket_owners
from telegraft.harness.cluster.network.proxy import Address
from telegraft.harness.systems import adapter_connections
from telegraft.harness.systems.system import Site
from telegraft.impl.runtime.processes.supervisor import with_descendants

UNKNOWN = 0
"""Node id for a process that is unknown or belongs to no node."""

DNS_PORT = 53


class Bypass(NamedTuple):
    source: int
    target: int
    socket: str  # the name of a declared TCP port, or the protocol and the port or path

    def __str__(self) -> str:
        source = f"node {self.source} to " if self.source else "to "
        return f"{source}{f'node {self.target}' if self.target else 'a process outside the nodes'} ({self.socket})"


def udp_socket(port: int) -> str:
    """Return the text ``UDP port N``, which names the socket in reports of traffic that bypassed the proxies."""
    return f"UDP port {port}"


class BypassDetector:
    """Finds traffic between nodes that avoids the proxies, by polling sockets. ``processes`` returns a node's PIDs, and
    ``delivered_s`` is that of the ``DatagramProxy``."""

    def __init__(
        self,
        sites: Mapping[int, Site],
        processes: Callable[[int], Iterable[int]],
        delivered_s: Mapping[tuple[int, int], float] | None = None,
    ) -> None:
        self._sites = sites
        self._processes = processes
        self._delivered_s = {} if delivered_s is None else delivered_s
        self._declared = {port: name for site in sites.values() for name, port in site.bind.items()}
        self._nodes = {(site.bind_host, port): node for node, site in sites.items() for port in site.bind.values()}
        self._proxies = {(site.advertise_host, port) for site in sites.values() for port in site.advertise.values()}
        for site in sites.values():
            self._proxies |= {(site.host_of(n), port) for (_, port), n in self._nodes.items() if n != site.node}
        self._arrivals_s: dict[int, float | None] = {}  # of the nodes' UDP sockets at the last poll, by inode
        self._dialed_by_adapter = adapter_connections.watch().dialed_ports
        self._dialed_by_adapter.clear()  # drop ports from earlier runs in this process
        self._polled: set[int] = set()  # the nodes' sockets at the last poll
        self._dialed_by_owner: set[Address] = set()
        self._closed_before: dict[
            Address, set[socket_owners.Endpoint]
        ] = {}  # by undeclared listener, when it was first seen

    def poll(self) -> set[Bypass]:
        """Return the connections that currently bypass the proxies. Blocks for tens of milliseconds."""
        listening = socket_owners.tcp_sockets(
            socket_owners.LISTENING
        )  # first, or a new listener would seem to have no owner
        held = {node: socket_owners.descriptors(with_descendants(self._processes(node))) for node in self._sites}
        owners = {inode: node for node, inodes in held.items() for inode in inodes}
        listeners = _by_address(listening, owners)
        found = {*self._open_tcp(listeners, owners), *self._closed_tcp(listeners)}
        found |= {*self._udp(held, owners), *_unix(owners)}
        self._polled = set(owners)
        return found

    def _open_tcp(self, listening: Mapping[Address, int], owners: Mapping[int, int]) -> Iterator[Bypass]:
        ends = [end for end in socket_owners.tcp_sockets(socket_owners.ESTABLISHED) if end.inode in owners]
        # A server may close its listener once its peers have connected. Its port is below the client's ephemeral one.
        listeners = _by_address((end for end in ends if end.port < end.far_port), owners) | dict(listening)
        for end in ends:
            source = owners[end.inode]
            if end.far_port == DNS_PORT or (end.far_host, end.far_port) in self._proxies:
                continue
            listener = _peer(listeners, end)
            if listener is None or _bound(listening, end.host, end.port):  # remote, or the accepted end
                continue
            target = self._nodes.get((end.far_host, end.far_port), listeners[listener])
            if target == source:
                self._dialed_by_owner.add(listener)
            else:
                yield Bypass(source, target, self._declared.get(end.far_port, f"TCP port {end.far_port}"))

    def _closed_tcp(self, listeners: Mapping[Address, int]) -> Iterator[Bypass]:
        undeclared = [
            (host, port)
            for (host, port), node in listeners.items()
            if node and port not in self._declared and (host, port) not in self._dialed_by_owner
        ]
        closed = socket_owners.tcp_sockets(socket_owners.TIME_WAIT) if undeclared else []
        for listener in undeclared:
            port = listener[1]
            at_port = (end for end in closed if port in (end.port, end.far_port))
            ends = {
                end for end in at_port if listener in (_bound(listeners, end.host, end.port), _peer(listeners, end))
            }
            if ends - self._closed_before.setdefault(listener, ends) and port not in self._dialed_by_adapter:
                yield Bypass(UNKNOWN, listeners[listener], f"TCP port {port}")

    def _udp(self, held: Mapping[int, Mapping[int, tuple[int, int]]], owners: Mapping[int, int]) -> Iterator[Bypass]:
        ends = [end for end in socket_owners.udp_sockets() if end.inode in owners]
        bound = _by_address(ends, owners)
        before, self._arrivals_s = self._arrivals_s, {}
        for end in ends:
            node = owners[end.inode]
            if end.far_port:
                if (far := _peer(bound, end)) and bound[far] != node:
                    yield Bypass(node, bound[far], udp_socket(end.far_port))
            elif end.inode in self._polled:
                asked_s = time.time()
                arrival_s = self._arrivals_s[end.inode] = socket_owners.last_arrival_s(*held[node][end.inode])
                if arrival_s is None or arrival_s == before.get(end.inode):
                    continue
                delivered_s = self._delivered_s.get((node, end.port))
                # Over loopback, a datagram is stamped before its send call returns.
                # A stamp later than asked_s means that the kernel did not record the arrival.
                if delivered_s is None or delivered_s < arrival_s < asked_s:
                    yield Bypass(UNKNOWN, node, udp_socket(end.port))


def _unix(owners: Mapping[int, int]) -> Iterator[Bypass]:
    found = socket_owners.unix_peers()
    for inode, (_, peer) in found.items():
        name = found.get(peer, ("", 0))[0]  # only the server's end has one
        if name and inode in owners and owners.get(peer, owners[inode]) != owners[inode]:
            yield Bypass(owners[inode], owners[peer], f"Unix socket {name}")


def _by_address(ends: Iterable[socket_owners.Endpoint], owners: Mapping[int, int]) -> dict[Address, int]:
    """Map each socket's local address to the node that owns it."""
    return {(end.host, end.port): owners.get(end.inode, UNKNOWN) for end in ends}


def _bound(addresses: Mapping[Address, int], host: str, port: int) -> Address | None:
    """Return the entry of ``addresses`` that receives traffic for this host and port, including wildcards."""
    return next(((one, port) for one in (host, *socket_owners.WILDCARDS) if (one, port) in addresses), None)


def _peer(addresses: Mapping[Address, int], end: socket_owners.Endpoint) -> Address | None:
    """Return the entry of ``addresses`` to which this socket is connected."""
    is_local = end.far_host == end.host or ip_address(end.far_host).is_loopback
    return _bound(addresses, end.far_host, end.far_port) if is_local else None
