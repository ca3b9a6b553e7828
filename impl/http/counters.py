"""Connection and request counters of an HTTP server.

A request is open from its head to the end of its response, and a response is counted when it starts. ``responses``
therefore omits pending requests, those whose client disconnected first, and those with an unreadable head.
"""

from collections import defaultdict

import msgspec


class HttpCounters(msgspec.Struct):
    """The counters of one server, cumulative since it started. Update them only from the trio thread."""

    open_connections: int = 0  # now
    connections: int = 0  # accepted, without the refused ones
    refused_connections: int = 0  # no free slot: sent a 503, or closed without a response
    stalled_connections: int = 0  # aborted because the client stopped reading
    failed_connections: int = 0  # ended by a server error
    open_requests: int = 0  # now
    responses: defaultdict[int, int] = msgspec.field(default_factory=lambda: defaultdict(int))  # by HTTP status
    evicted_connections: int = 0  # idle ones that were closed to make room for others
    address_connections: int = 0  # now, of the client address with the most connections
    connections_max: int = 0  # the limit on open connections
    address_connections_max: int = 0  # the limit per client address
    slots: int = 0  # now, of connections and streams
    waiting_connections: int = 0  # now, new ones that are waiting for a slot or being rejected

    def statistics(self) -> HttpCounters:
        """Return a snapshot of the counters."""
        return msgspec.structs.replace(self, responses=self.responses.copy())
