"""Asks the kernel how much a TCP connection has carried, and how well.

A program cannot tell from its own calls. A write ends when the kernel has buffered the data, long before a slow link
has carried it, and TLS returns nothing until a whole record has arrived.
"""

import socket
import struct
import sys
from typing import NamedTuple, Protocol

_TCP_INFO = struct.Struct("=24xI92xQQ")  # tcpi_unacked, tcpi_bytes_acked and tcpi_bytes_received
_TCP_PATH = struct.Struct("=68xI28xI44xI")  # tcpi_rtt, tcpi_total_retrans and tcpi_min_rtt


class Socket(Protocol):
    def getsockopt(self, level: int, option: int, size_bytes: int, /) -> bytes: ...


class Carried(NamedTuple):
    packets_in_flight: int
    acknowledged_bytes: int
    received_bytes: int


class PathStatistics(NamedTuple):
    round_trip_s: float  # a recent average
    shortest_round_trip_s: float
    retransmitted_packets: int


def _tcp_info(connected: Socket | None, fields: struct.Struct) -> tuple[int, ...] | None:
    if sys.platform != "linux" or connected is None:
        return None
    try:
        return fields.unpack(connected.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, fields.size))
    except OSError, struct.error:
        return None


def carried(connected: Socket | None) -> Carried | None:
    """Return the counters of a connection, or None if it is closed or the system is not Linux."""
    counters = _tcp_info(connected, _TCP_INFO)
    return None if counters is None else Carried(*counters)


def path_statistics(connected: Socket | None) -> PathStatistics | None:
    """Return what the kernel has measured while sending on a connection, under the same conditions."""
    figures = _tcp_info(connected, _TCP_PATH)
    if figures is None:
        return None
    round_trip_us, retransmitted_packets, shortest_us = figures
    return PathStatistics(round_trip_us / 1e6, shortest_us / 1e6, retransmitted_packets)


def carried_bytes(connected: Socket | None) -> int | None:
    """Return the sum of both directions, if it is known."""
    counters = carried(connected)
    return None if counters is None else counters.acknowledged_bytes + counters.received_bytes
