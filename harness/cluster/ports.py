"""Finds free loopback ports below the kernel's ephemeral range.

While a killed node is down, an outgoing connection could take an ephemeral port from it. Another program may still take
a port before the node binds it; the caller then retries with other ports.
"""

from __future__ import annotations

import random

from impl.runtime.port_conflicts import DEFAULT_OUTGOING, ephemeral_ports, port_conflict

LOWEST_PORT = 10240
"""Skips the well-known ports and most registered ones."""

ATTEMPTS = 500
"""Enough to find a free port on a machine with thousands of listeners."""


def free_ports(count: int, host: str = "127.0.0.1") -> list[int]:
    """Return ``count`` distinct ports that are currently free. Raises ``OSError``."""
    chooser = random.SystemRandom()  # unseeded: two runs with the same seed may be concurrent
    highest = ephemeral_start() - 1
    found: list[int] = []
    for _ in range(ATTEMPTS):
        port = chooser.randint(LOWEST_PORT, highest)
        if port not in found and is_free(port, host):
            found.append(port)
        if len(found) >= count:
            return found[:count]
    raise OSError(f"fewer than {count} ports are free on {host} between {LOWEST_PORT} and {highest}")


def is_free(port: int, host: str) -> bool:
    try:
        return not port_conflict(host, port)
    except OSError:
        return False


def ephemeral_start() -> int:
    """Return the first port of the ephemeral range."""
    start = ephemeral_ports().start
    return start if start > LOWEST_PORT + 1024 else DEFAULT_OUTGOING.start
