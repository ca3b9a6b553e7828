"""Watches the connections that the adapter opens, with any Python library and in any thread, through an audit hook.

The kernel completes a connection to a proxy before the proxy can find its target closed. A client could not tell the
reset that follows from a crash after its request, and a health check that only connects would pass. So a connection
from this process to such a proxy is refused here, as the target itself would refuse it.
"""

import errno
import os
import re
import socket
import sys
from collections import deque
from functools import cache
from typing import Any

import trio

from telegraft.harness.cluster.network import socket_owners
from telegraft.harness.cluster.network.proxy import Address

MAX_RECENT_SOCKETS = 256


class AdapterConnections:
    """What this process has connected to, and where it must be refused."""

    def __init__(self) -> None:
        self.dialed_ports: set[int] = set()
        """The ports that this process has connected to, or passed to the adapter's commands."""
        self.recent_sockets: deque[int] = deque(maxlen=MAX_RECENT_SOCKETS)
        """The inodes of the sockets that last connected to a proxy. They spare the proxy a search in /proc."""
        self.targets: dict[Address, Address] = {}
        """The address behind each listening proxy."""

    def before_connect(self, connecting: socket.socket, address: Address) -> None:
        """Note the port. Raise ``ConnectionRefusedError`` if it belongs to a proxy whose target is closed."""
        host, port = address
        self.dialed_ports.add(port)
        target = self.targets.get(("127.0.0.1" if host == "localhost" else host, port))
        if target is None or connecting.type != socket.SOCK_STREAM:
            return
        if not socket_owners.is_listening(target):
            raise ConnectionRefusedError(errno.ECONNREFUSED, os.strerror(errno.ECONNREFUSED))
        self.recent_sockets.append(os.fstat(connecting.fileno()).st_ino)


@cache
def watch() -> AdapterConnections:
    """Return the watcher of this process. There is only one, because an audit hook cannot be removed."""
    connections = AdapterConnections()

    def audit(event: str, arguments: tuple[Any, ...]) -> None:
        if event == "socket.connect" and isinstance(arguments[1], tuple):
            connections.before_connect(arguments[0], arguments[1][:2])
        elif event == "subprocess.Popen" and not trio.lowlevel.in_trio_run():  # nodes are started in trio's thread
            connections.dialed_ports.update(map(int, re.findall(r"\b\d{1,5}\b", str(arguments[1]))))

    sys.addaudithook(audit)
    return connections
