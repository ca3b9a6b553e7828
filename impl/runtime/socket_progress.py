"""Asks the kernel how much a TCP connection has carried.

A program cannot tell from its own calls. A write ends when the kernel has buffered the data, long before a slow link
has carried it, and TLS returns nothing until a whole record has arrived.
"""

from __future__ import annotations

import socket
import struct
import sys
from typing import NamedTuple, Protocol

_TCP_INFO = struct.Struct("=24xI92xQQ")  # tcpi_unacked, tcpi_bytes_acked and tcpi_bytes_received


class Socket(Protocol):
    def getsockopt(self, level: int, option: int, size_bytes: int, /) -> bytes: ...


class Carried(NamedTuple):
    packets_in_flight: int
    acknowledged_bytes: int
    received_bytes: int


def carried(connected: Socket | None) -> Carried | None:
    """Return the counters of a connection, or None if it is closed or the system is not Linux."""
    if sys.platform != "linux" or connected is None:
        return None
    try:
        return Carried(*_TCP_INFO.unpack(connected.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)))
    except (OSError, struct.error):
        return None


def carried_bytes(connected: Socket | None) -> int | None:
    """Return the sum of both directions, if it is known."""
    counters = carried(connected)
    return None if counters is None else counters.acknowledged_bytes + counters.received_bytes
