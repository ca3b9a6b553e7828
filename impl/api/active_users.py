"""Tracks whether a user has the cluster to itself.

A user is *active* for ``ACTIVE_S`` after each request, or step of one, at any node. The work of one node can delay the
users of another: all nodes store an upload, and the leader takes part in every write and every linearizable read. So
each node reports its active users to the others. Two are enough, because at least one of them is someone else to any
user.

Reports can be lost or late, and nodes of release 0.10 send none. That affects only how fast a user is served.
"""

import math
from collections.abc import Callable
from typing import Final

import msgspec

from telegraft.impl.api.rate_limiter import Key
from telegraft.impl.runtime.event_loop import current_time

ACTIVE_S: Final = 1.5
"""Covers a request, and the gap until the next one of a client that makes one per second."""

REPORT_PERIOD_S: Final = ACTIVE_S / 2
"""A user who keeps making requests is reported again before the previous report expires."""

MAX_REPORTS_PER_PERIOD: Final = 2

_decode_user = msgspec.msgpack.Decoder(int).decode


class ActiveUsers:
    """One node's view of the active users, who are named by their ``quota_key``.

    Any other client, such as an address, is neither active nor ever alone. So monitoring slows nobody down.
    """

    def __init__(self) -> None:
        self.broadcast: Callable[[bytes], None] = lambda _report: None
        """Passes a report to ``receive_report`` on the other nodes."""

        self._latest_user = 0
        self._latest_until_s = -math.inf
        self._others_until_s = -math.inf  # for all users but the latest

        self._reported: set[int] = set()  # in this period
        self._period_end_s = -math.inf

    def note(self, user: Key) -> None:
        """Record a request at this node, and report its user if that is due."""
        if not isinstance(user, int):
            return
        now_s = current_time()
        self._record(user, now_s)

        if now_s >= self._period_end_s:
            self._period_end_s = now_s + REPORT_PERIOD_S
            self._reported.clear()
        if user not in self._reported and len(self._reported) < MAX_REPORTS_PER_PERIOD:
            self._reported.add(user)
            self.broadcast(msgspec.msgpack.encode(user))

    def receive_report(self, _node_id: int, report: bytes) -> None:
        """Record a request at another node. An invalid report is ignored."""
        try:
            user = _decode_user(report)
        except msgspec.DecodeError:
            return
        self._record(user, current_time())

    def _record(self, user: int, now_s: float) -> None:
        if user != self._latest_user:
            self._latest_user = user
            self._others_until_s = self._latest_until_s
        self._latest_until_s = now_s + ACTIVE_S

    def alone_in_s(self, user: Key) -> float:
        """Return how long another user stays active without a further request, or 0 if none is active."""
        if not isinstance(user, int):
            return math.inf
        until_s = self._others_until_s if user == self._latest_user else self._latest_until_s
        return max(until_s - current_time(), 0.0)
