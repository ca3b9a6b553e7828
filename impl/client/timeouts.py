"""Decides how long a client waits: briefly for a silent node, and for as long as a slow link needs.

*Progress.* An attempt times out after a silence, and not while its request is leaving or its response is arriving. Only
a ``timeout_s`` that the caller has set ends an attempt that makes progress.

*Slowness.* A long round trip looks like silence, and so does a body in the buffer of a proxy. All default timeouts are
therefore multiplied by one factor, which is 1 on a fast link. A working cluster has at most a minority of silent nodes.
Once more attempts of a call have timed out, the link is the likelier cause, and each timeout doubles the factor. A long
transfer raises it too, because other requests queue behind its packets. Later calls begin with the factor that has
worked, until a prompt response lowers it.

*Stalls.* A node that stalls and then responds looks like a slow link too, but it usually accepts connections at once.
So unless connecting was slow, one response to a small request raises the factor only a little. And until a later call
has confirmed the factor, it prolongs a call only while the client keeps receiving something. That call must be able to
succeed, so its first attempt gets the time that the late response has taken.
"""

import math
from collections.abc import Callable
from typing import TypeAlias

CALL_TIMEOUT_S = 10.0
"""The default timeout of a call: long enough for several elections."""

ATTEMPT_TIMEOUT_S = 2.0
"""The default timeout of an attempt, which leaves time for other nodes if one is partitioned or paused."""

CONNECT_TIMEOUT_S = 0.5
"""The default connect timeout. Connecting takes a millisecond within a data center, but a lost SYN is retransmitted
only after a second."""

MAX_SLOWNESS = 32.0
"""It gives an attempt about the minute that a node allows for a chunk."""

MAX_UNPROVEN_GROWTH = 1.5
"""How much a late response raises the slowness if it may have come from a stalled node."""

REPLY_MARGIN = 1.25
"""How much longer than the last response the next one may take on the same link."""

MAX_SILENCE_S = MAX_SLOWNESS * ATTEMPT_TIMEOUT_S

MIN_BYTES_PER_S = 100
"""A transfer that is slower on average makes no progress. Many connections may share one slow link."""

LINK_QUEUE_BYTES = 128 * 1024
"""What may be queued on a link. After a loss, a connection is silent until the resent packet has passed that queue."""

LARGE_BODY_BYTES = 2048
"""A smaller request leaves at once on any link."""


_Route: TypeAlias = tuple[str | None, bool]
"""What requests of the same slowness share: the URL, if they are for one node only, and whether the body is large."""


class Timeouts:
    """The timeouts that a client was given, or None for the defaults, and what it has learned about its link."""

    def __init__(
        self, now: Callable[[], float], call_s: float | None, attempt_s: float | None, connect_s: float | None
    ) -> None:
        self.now = now
        self.call_s = call_s
        self.attempt_s = attempt_s
        self.connect_s = connect_s
        self.slowness: dict[_Route, float] = {}  # empty until the link has been slow
        self.last_needed: dict[_Route, float] = {}
        """The slowness that the last response has needed. It is at most 1 for a prompt one."""
        self.explained_until_s: dict[str | None, float] = {}
        """Until when a slow link explains that nothing arrives, by the URL of its route. Infinite for a long link."""
        self.prompt_body_bytes = 0.0
        """The largest body that should need no more than half an attempt, at the rate of the last one."""

    def longest_call_s(self) -> float:
        """Return how long any call may now go without progress."""
        if self.call_s is not None:
            return self.call_s
        slowness = max(self.slowness.copy().values(), default=1.0)  # other threads may add to it
        explained_s = self.explained_until_s.get(None, 0.0) - self.now()
        return max(min(CALL_TIMEOUT_S * slowness, explained_s), CALL_TIMEOUT_S)


class CallTimer:
    """The deadline of one call, which starts now, and the timeouts of its attempts at any of ``nodes`` nodes."""

    def __init__(
        self,
        timeouts: Timeouts,
        nodes: int,
        timeout_s: float | None = None,
        only: str | None = None,
    ) -> None:
        self.now = timeouts.now
        self.began_s = self.now()
        self._timeouts = timeouts
        self._only = only
        self._link: _Route = (only, False)
        self._route = self._link  # of the latest attempt
        self._body_bytes = 0
        self._slowness = 1.0  # of the latest attempt
        self._min_slowness = 1.0  # after this call's own timeouts
        self._initial_slowness = timeouts.slowness.get(self._link, 1.0)
        self._has_connected_slowly = False
        self._has_timed_out = False
        self.work_s = 0.0
        """What each attempt gets beyond its usual timeout; see ``Request.work_s``."""
        self._silent_nodes_left = 0 if only else nodes // 2

        given_s = timeouts.call_s if timeout_s is None else timeout_s
        self.limit = math.inf if given_s is None else self.began_s + given_s
        """When the call ends even if it makes progress."""
        self._deadline = self.began_s + CALL_TIMEOUT_S if given_s is None else self.limit

    @property
    def deadline(self) -> float:
        """When the call ends unless it makes progress. It moves on if the link turns out to be slow."""
        if self._timeouts.slowness and self._deadline < self.limit:
            prolonged = self.began_s + CALL_TIMEOUT_S * self._learned()
            explained_until_s = self._timeouts.explained_until_s.get(self._only, 0.0)
            self._deadline = max(self._deadline, min(prolonged, explained_until_s))
        return self._deadline

    def _learned(self) -> float:
        slowness = self._timeouts.slowness
        return max(slowness.get(self._link, 1.0), slowness.get(self._route, 1.0))

    @property
    def attempt_timeout_s(self) -> float:
        given_s = self._timeouts.attempt_s
        if given_s is None:
            return ATTEMPT_TIMEOUT_S * self._slowness
        # The caller has said how long a node may take to respond, not how long the link may take for a body.
        return given_s * self._slowness if self._body_bytes >= LARGE_BODY_BYTES else given_s

    def start_attempt(self, body_bytes: int = 0) -> AttemptTimer:
        has_large_body = body_bytes >= LARGE_BODY_BYTES
        self._route = (self._only, has_large_body)
        self._body_bytes = body_bytes
        learned = self._learned()
        if learned > 1 and self.limit == math.inf:  # a silent minority must leave time for the other nodes
            learned = min(learned, (self.deadline - self.now()) / ATTEMPT_TIMEOUT_S - self._silent_nodes_left)
        if not self._has_timed_out:
            learned = max(learned, self._timeouts.last_needed.get(self._route, 1.0))
        self._slowness = max(self._min_slowness, learned)

        given_s = self._timeouts.connect_s
        connect_s = CONNECT_TIMEOUT_S * self._slowness if given_s is None else given_s
        may_leave_slowly = has_large_body and body_bytes > self._timeouts.prompt_body_bytes
        return AttemptTimer(self, connect_s, may_be_slow=may_leave_slowly or self._slowness > 1)

    def record_timeout(self, *, was_connecting: bool = False) -> None:
        self._timeouts.prompt_body_bytes = 0
        self._has_timed_out = True
        self._has_connected_slowly |= was_connecting
        if self._silent_nodes_left:
            self._silent_nodes_left -= 1
        else:
            self._slowness = min(2 * self._slowness, MAX_SLOWNESS)
            self._min_slowness = self._slowness

    def record_reply(self, taken_s: float) -> None:
        """Keep the slowness that has worked for later calls, as far as the time of the attempt justifies it."""
        if self._body_bytes >= LARGE_BODY_BYTES and taken_s > 0:
            self._timeouts.prompt_body_bytes = self._body_bytes / taken_s * self.attempt_timeout_s / 2
        if self._slowness == 1 and not self._timeouts.slowness:
            return

        justified = max(2 * taken_s / CONNECT_TIMEOUT_S, 1.0)  # an attempt takes at least a round trip
        worked = self._slowness
        if not self._has_connected_slowly and self._route == self._link:
            worked = min(worked, MAX_UNPROVEN_GROWTH * self._initial_slowness)
        kept = min(max(worked, self._learned()), justified)

        needed = min(REPLY_MARGIN * taken_s / ATTEMPT_TIMEOUT_S, self._slowness)
        is_still_slow = min(self._initial_slowness, kept) > MAX_UNPROVEN_GROWTH
        is_link_long = is_still_slow or (needed > 1 and self._expected_late_reply())
        self._timeouts.explained_until_s[self._only] = math.inf if is_link_long else self.now() + CALL_TIMEOUT_S
        self._timeouts.last_needed[self._route] = needed

        slowness = self._timeouts.slowness
        slowness[self._route] = kept
        slowness[self._link] = min(slowness.get(self._link, 1.0), justified)

    def _expected_late_reply(self) -> bool:
        """Return whether the link was known to be long, or this call has taken about as long as the last late one."""
        if self._timeouts.explained_until_s.get(self._only) == math.inf:
            return True
        return not self._has_timed_out and self._timeouts.last_needed.get(self._route, 1.0) > 1

    def record_queueing(self, delay_s: float) -> None:
        """Let all calls allow for a delay that a transfer may cause."""
        factor = delay_s / ATTEMPT_TIMEOUT_S
        slowness = self._timeouts.slowness
        slowness[self._link] = max(slowness.get(self._link, 1.0), factor)

        explained_until_s = self._timeouts.explained_until_s
        until_s = self.now() + CALL_TIMEOUT_S * factor
        explained_until_s[self._only] = max(explained_until_s.get(self._only, 0.0), until_s)


class AttemptTimer:
    """The deadline of one HTTP request, which starts now. Progress postpones it."""

    def __init__(self, call: CallTimer, connect_timeout_s: float, *, may_be_slow: bool) -> None:
        self._call = call
        self.began_s = call.now()
        self.timeout_s = call.attempt_timeout_s + call.work_s
        self.deadline = min(self.began_s + self.timeout_s, call.deadline)
        self.may_be_slow = may_be_slow
        """Whether it is worth some effort to watch the socket."""
        self.connect_timeout_s = min(connect_timeout_s, self.allowed_s / 3)
        """Connecting and the TLS handshake time out before the attempt does, so it is known that nothing was sent."""
        self.queueing_s = 0.0
        """The longest silence that the link explains, at the rate that it has shown."""

        self._first_progress_s: float | None = None
        self._read_bytes = 0
        self._carried_bytes = 0
        self._socket_total_bytes: int | None = None

    @property
    def allowed_s(self) -> float:
        return max(self.deadline - self.began_s, 0.0)

    def left_s(self) -> float:
        return self.deadline - self._call.now()

    def is_progressing(self) -> bool:
        return self._first_progress_s is not None and self.left_s() > 0

    def record_read(self, size_bytes: int) -> None:
        """Record that a part of the response has arrived."""
        self._read_bytes += size_bytes
        self._postpone()

    def record_socket(self, total_bytes: int | None) -> None:
        """Record what the socket has carried so far, if that is known. The first value is only the baseline, since the
        kernel of a paused node accepts a request too."""
        before_bytes = self._socket_total_bytes
        self._socket_total_bytes = total_bytes
        if before_bytes is not None and total_bytes is not None and total_bytes > before_bytes:
            self._carried_bytes += total_bytes - before_bytes
            self._postpone()

    def _postpone(self) -> None:
        now = self._call.now()
        if self._first_progress_s is None:
            self._first_progress_s = now
        taken_s = now - self._first_progress_s
        moved_bytes = max(self._read_bytes, self._carried_bytes, 1)  # both count the response
        if moved_bytes < taken_s * MIN_BYTES_PER_S:
            return

        # A transfer has at most about twice as much in flight as it has delivered.
        queued_bytes = min(2 * moved_bytes, LINK_QUEUE_BYTES)
        self.queueing_s = min(taken_s * queued_bytes / moved_bytes, MAX_SILENCE_S)
        if self.queueing_s > ATTEMPT_TIMEOUT_S:
            self._call.record_queueing(self.queueing_s)

        # Past the call's deadline, only the transfer's own pace explains a silence.
        usual_deadline = min(now + self.timeout_s, self._call.deadline)
        self.deadline = min(max(usual_deadline, now + self.queueing_s), self._call.limit)
