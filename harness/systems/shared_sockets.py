"""Finds a Unix socket through which one node reaches another, which no fault between them affects (Linux).

A typical cause is a database whose socket is in /tmp: every node binds that path, and the last one serves them all.
The server's end of a connection belongs to the client's network namespace, and has the socket's name.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase
from itertools import permutations
from typing import NamedTuple

from harness.cluster.node import SupervisedNode
from harness.systems import socket_owners


class SharedSocket(NamedTuple):
    path: str
    client: int
    server: int


def find(nodes: Mapping[int, SupervisedNode], scratch: Sequence[str]) -> SharedSocket | None:
    """Look at the connections that are open now, except to ``scratch`` paths. Each node must have its own network."""
    members = {number: pid for number, node in nodes.items() if node.state != "down" for pid in node.pids[:1]}
    accepted = {number: socket_owners.unix_connections(pid) for number, pid in members.items()}
    if not any(accepted.values()):
        return None

    bound = {number: set(socket_owners.unix_listeners(pid).values()) for number, pid in members.items()}
    for client, server in permutations(members, 2):
        ends = {inode: path for inode, path in accepted[client].items() if path in bound[server]}
        held = socket_owners.descriptors(nodes[server].all_pids()) if ends else {}
        for inode in ends.keys() & held.keys():
            if not any(fnmatchcase(ends[inode], pattern) for pattern in scratch):
                return SharedSocket(ends[inode], client, server)
    return None
