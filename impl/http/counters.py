"""The counters of one HTTP server, read as one frozen record.

Theory of operation
-------------------
The server counts connections, and each connection its requests. A request is open from its head to the end of its
answer; an answer is counted, under its status, when it begins. So ``answers`` lacks open requests, requests whose
clients left before there was an answer, and requests whose heads could not be read.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from types import MappingProxyType

import msgspec


class HttpStatistics(msgspec.Struct, frozen=True):
    """One server at one instant; counters since it was made."""

    open_connections: int  # now
    connections: int  # accepted, without the refused ones
    refused_connections: int  # without a place: answered 503, or closed without an answer
    stalled_connections: int  # aborted because the client stopped reading its answer
    failed_connections: int  # ended by an error of the server's own
    open_requests: int  # now
    answers: Mapping[int, int]  # by HTTP status
    evicted_connections: int = 0  # idle ones that were closed to make room for others
    address_connections: int = 0  # now, of the client address that has the most
    connections_max: int = 0  # at one time
    address_connections_max: int = 0  # of one client address


class Traffic:
    """The counters of one server; all on trio's thread."""

    def __init__(self) -> None:
        self.open_connections = 0
        self.connections = 0
        self.refused_connections = 0
        self.stalled_connections = 0
        self.failed_connections = 0
        self.open_requests = 0
        self.evicted_connections = 0
        self.address_connections = 0
        self.connections_max = 0
        self.address_connections_max = 0
        self.answers: Counter[int] = Counter()

    def statistics(self) -> HttpStatistics:
        return HttpStatistics(
            self.open_connections,
            self.connections,
            self.refused_connections,
            self.stalled_connections,
            self.failed_connections,
            self.open_requests,
            MappingProxyType(dict(self.answers)),
            self.evicted_connections,
            self.address_connections,
            self.connections_max,
            self.address_connections_max,
        )
