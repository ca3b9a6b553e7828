"""Forwards the addresses that the members of a cluster advertise to those at which they listen.

Usage: python3 relay.py tcp,127.0.0.1:2001,127.0.0.1:1001 udp,...

A copy of this file goes with each start script that needs it, so it uses only the standard library.
"""

from __future__ import annotations

import os
import socket
import sys
from contextlib import suppress
from threading import Thread

CHUNK_BYTES = 65_536

MAX_CLIENTS = 256
"""Of the senders to one UDP port that are no members. Each takes a socket, and later ones get no reply."""


def _address(text: str) -> tuple[str, int]:
    host, port = text.split(":")
    return host, int(port)


def _copy(source: socket.socket, target: socket.socket) -> None:
    try:
        while data := source.recv(CHUNK_BYTES):
            target.sendall(data)
        target.shutdown(socket.SHUT_WR)
    except OSError:  # one end is gone, so the opposite direction must end too
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)


def _connect(client: socket.socket, real: tuple[str, int], source_host: str) -> None:
    with client, suppress(OSError), socket.create_connection(real, source_address=(source_host, 0)) as server:
        for end in (client, server):
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        replies = Thread(target=_copy, args=(server, client))
        replies.start()
        _copy(client, server)
        replies.join()


def _serve_tcp(listener: socket.socket, real: tuple[str, int], public_hosts: dict[str, str]) -> None:
    """Some systems identify a peer by its source address, so a member's connections come from its public host."""
    while True:
        client, (host, _) = listener.accept()
        Thread(target=_connect, args=(client, real, public_hosts.get(host, host))).start()


def _return_replies(outgoing: socket.socket, listener: socket.socket, client: tuple[str, int]) -> None:
    while True:
        listener.sendto(outgoing.recv(CHUNK_BYTES), client)


def _serve_udp(listener: socket.socket, real: tuple[str, int], members: dict[tuple[str, int], socket.socket]) -> None:
    """A member's datagrams leave from its own public socket, so that replies go there."""
    clients: dict[tuple[str, int], socket.socket] = {}
    while True:
        data, sender = listener.recvfrom(CHUNK_BYTES)
        if sender not in members and sender not in clients and len(clients) < MAX_CLIENTS:
            clients[sender] = socket.socket(type=socket.SOCK_DGRAM)
            clients[sender].bind((listener.getsockname()[0], 0))
            Thread(target=_return_replies, args=(clients[sender], listener, sender)).start()
        outgoing = members.get(sender) or clients.get(sender) or listener
        outgoing.sendto(data, real)


def main(routes: list[str]) -> None:
    """Return once all addresses listen. A child process serves them until it is killed."""
    public_hosts: dict[str, str] = {}
    members: dict[tuple[str, int], socket.socket] = {}
    servers = []
    for route in routes:
        protocol, *ends = route.split(",")
        public, real = map(_address, ends)
        if real[0] != "127.0.0.1":  # an address of that member alone
            public_hosts[real[0]] = public[0]
        if protocol == "tcp":
            servers.append(Thread(target=_serve_tcp, args=(socket.create_server(public), real, public_hosts)))
        else:
            members[real] = socket.socket(type=socket.SOCK_DGRAM)
            members[real].bind(public)
            servers.append(Thread(target=_serve_udp, args=(members[real], real, members)))

    if os.fork() == 0:
        for server in servers:
            server.start()
        for server in servers:
            server.join()


if __name__ == "__main__":
    main(sys.argv[1:])
