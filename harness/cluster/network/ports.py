"""Finds and reserves free loopback ports below the kernel's ephemeral range.

While a killed node is down, an outgoing connection could take an ephemeral port from it. So could another run, which
finds the port free then, or before the node first binds it. On Linux, each port is therefore reserved by binding an
abstract Unix socket that is named after it. Such names have the same scope as ports, and vanish with the process.

Another program may still take a port before the node binds it; the caller then retries with other ports.
"""

import os
import random
import socket
import sys
from collections import deque

from telegraft.impl.runtime.sockets.port_conflicts import DEFAULT_OUTGOING, ephemeral_ports, port_conflict

LOWEST_PORT = 10240
"""Skips the well-known ports and most registered ones."""

ATTEMPTS = 500
"""Enough to find a free port on a machine with thousands of listeners."""

MAX_RESERVED = 256
"""A process keeps its latest reservations, one file descriptor each. Nine nodes with five ports need 90."""

_reservations: deque[int] = deque()


def free_ports(count: int, host: str = "127.0.0.1") -> list[int]:
    """Return ``count`` distinct ports that are currently free, and reserve them. Raises ``OSError``."""
    chooser = random.SystemRandom()  # unseeded: two runs with the same seed may be concurrent
    highest = ephemeral_start() - 1
    found: list[int] = []
    for _ in range(ATTEMPTS):
        port = chooser.randint(LOWEST_PORT, highest)
        if port not in found and _reserve(port, host):
            found.append(port)
        if len(found) >= count:
            return found[:count]
    raise OSError(f"fewer than {count} ports are free on {host} between {LOWEST_PORT} and {highest}")


def _reserve(port: int, host: str) -> bool:
    """Reserve the port and return True, unless it is reserved or in use."""
    if sys.platform != "linux":
        return is_free(port, host)
    with socket.socket(socket.AF_UNIX) as reservation, socket.socket(type=socket.SOCK_DGRAM) as probe:
        try:
            reservation.bind(f"\0telegraft-port-{port}")  # first: a probe would get in the way of the port's owner
            probe.bind((host, port))
        except OSError:
            return False
        if not is_free(port, host):
            return False
        _reservations.append(reservation.detach())
    if len(_reservations) > MAX_RESERVED:
        os.close(_reservations.popleft())
    return True


def own_hosts(reserved_port: int, node: int) -> tuple[str, str]:
    """Return a node's bind and advertise address. They contain a port of the run, so no other run has them."""
    network = f"127.{reserved_port // 256}.{reserved_port % 256}"
    return f"{network}.{node}", f"{network}.{100 + node}"


def is_free(port: int, host: str) -> bool:
    try:
        return not port_conflict(host, port)
    except OSError:
        return False


def ephemeral_start() -> int:
    """Return the first port of the ephemeral range."""
    start = ephemeral_ports().start
    return start if start > LOWEST_PORT + 1024 else DEFAULT_OUTGOING.start
