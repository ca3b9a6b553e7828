"""Estimate how long TCP's retransmissions hold up the messages of a stream.

A stream delivers in order, so each lost packet delays all that follows by a round trip or more. At a loss of a few
percent, nearly every large message is late. Flow control would take that for a queue, and send ever less. The kernel
can tell the two apart: it counts retransmissions, and its own round trips leave them out.
"""

import math

from telegraft.impl.runtime.sockets.socket_progress import PathStatistics

DELAY_ROUND_TRIPS = 3
"""A packet is seldom lost more than twice, and noticing each loss takes a little more than a round trip."""

RECENT_ROUND_TRIPS = 10
"""How long a retransmission counts as a sign of further ones."""

MAX_QUEUE_SHARE = 0.5
"""If queues add more than this share to the round trip, the link is full, and packets are lost because of that."""


class Retransmissions:
    """Follows one connection."""

    def __init__(self) -> None:
        self._count = 0
        self._noticed_s = -math.inf

    def delay_s(self, path: PathStatistics | None, now_s: float) -> float:
        """Take the kernel's current figures, and return the delay that losses explain."""
        if path is None:
            return 0.0
        if path.retransmitted_packets != self._count:
            self._count = path.retransmitted_packets
            self._noticed_s = now_s

        is_losing = now_s - self._noticed_s < RECENT_ROUND_TRIPS * path.round_trip_s
        is_full = path.round_trip_s > (1 + MAX_QUEUE_SHARE) * path.shortest_round_trip_s
        return DELAY_ROUND_TRIPS * path.round_trip_s if is_losing and not is_full else 0.0
