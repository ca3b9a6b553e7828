"""Connection and request counters of an HTTP server.

A request is open from its head to the end of its response, and a response is counted when it starts. ``answers``
therefore omits pending requests, those whose client disconnected first, and those with an unreadable head.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from types import MappingProxyType

import msgspec


class HttpStatistics(msgspec.Struct, frozen=True):
    """A snapshot of the counters, which are cumulative since the server started."""

    open_connections: int  # now
    connections: int  # accepted, without the refused ones
    refused_connections: int  # no free slot: sent a 503, or closed without a response
    stalled_connections: int  # aborted because the client stopped reading
    failed_connections: int  # ended by a server error
    open_requests: int  # now
    answers: Mapping[int, int]  # by HTTP status
    evicted_connections: int = 0  # idle ones that were closed to make room for others
    address_connections: int = 0  # now, of the client address with the most connections
    connections_max: int = 0  # the limit on open connections
    address_connections_max: int = 0  # the limit per client address


class HttpCounters:
    """The mutable counters of one server. Use only from the trio thread."""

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
