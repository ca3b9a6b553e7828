"""Compares the wall clocks of the voters, and provides a time that no majority of them contradicts.

Theory of operation
-------------------
Each clock is kept as its *base*: its reading minus this node's monotonic time. A base changes only when that clock is
set or drifts, so peers are asked rarely: when they connect, when either clock has jumped, and every few minutes. A peer
read its clock between the question and the answer. Its base moves only as far as needed to fit that interval, so a slow
link or a pause does not look like skew.

The *cluster time* is the median of the voters' clocks, or this node's clock if that is within ``MAX_SKEW_MS`` of it.
An even number of clocks has two medians. If they disagree, no majority contradicts either, and the node takes the one
that continues the last undisputed time. If it has never known one, it takes the earlier, unless that precedes the log:
a time that is too early is cheaper to correct. While it hears no majority, it continues the time that it last chose.
"""

import math
from collections.abc import Callable
from contextlib import suppress

import msgspec

from telegraft.impl.node import reasons
from telegraft.impl.node.alarms import CLOCK_SKEW, Alarms
from telegraft.impl.node.environment import Environment
from telegraft.impl.node.service import NotDone
from telegraft.impl.raft import Core
from telegraft.impl.raft.messages import NodeId

TIME_REQUEST_KIND = 110
TIME_KIND = 111
"""Kinds of messages between nodes. The numbers are part of the wire format."""


MAX_SKEW_MS = 1000
"""Clocks agree if they differ by no more than this."""

CHECK_INTERVAL_MS = 250
"""How often a node looks for a jump of its own clock. A smaller jump counts as drift."""

POLL_INTERVAL_MS = 300_000
"""How often peers are asked without a cause. A clock that drifts by 500 ppm gains 150 ms in that time."""

RETRY_INTERVAL_MS = 1000

ANSWER_TIMEOUT_MS = 10_000
"""The clock of a peer that does not answer for this long no longer counts."""

ALARM_DELAY_MS = 1000
"""How long skew must last. Clocks that are set together differ until the nodes have asked each other."""

_UNDECODABLE = (msgspec.MsgspecError, ValueError, RecursionError)


class TimeRequest(msgspec.Struct, frozen=True):
    run_id: str  # of the sender, whose monotonic clock may restart with it
    asked_ms: int  # on that clock
    is_mutual: bool  # the receiver should ask too, because it may not know the sender's clock


class TimeReport(msgspec.Struct, frozen=True):
    request: TimeRequest
    unix_ms: int


class ClusterClock:
    """One node's view of the cluster time. It jumps when a majority of the clocks is set."""

    def __init__(
        self,
        core: Core,
        run_id: str,
        environment: Environment,
        alarms: Alarms,
        notify: Callable[[NodeId, int, bytes], None],
    ) -> None:
        self._core = core
        self._run_id = run_id
        self._wall_ms = environment.clock_ms
        self._monotonic_ms = environment.monotonic_ms
        self._alarms = alarms
        self._notify = notify
        self.on_check: list[Callable[[], None]] = []
        """Called every ``CHECK_INTERVAL_MS``. They must not block or step the Raft core."""
        self.offset_ms = 0
        """How far this node's clock is ahead of the median."""

        self._bases: dict[NodeId, int] = {}  # of the peers whose clocks are known
        self._asked_ms: dict[NodeId, int] = {}  # when each peer that owes an answer was asked
        self._announced_base = self._wall_ms() - self._monotonic_ms()  # this node's, as the peers know it
        self._chosen_base: int | None = None  # when a majority was last heard
        self._undisputed_base: int | None = None
        self._dispute_ms = 0  # the distance between the two medians
        self._logged_ms = 0

        self._error_ms = 0  # ``offset_ms``, or 0 if that is tolerated
        self._chosen_at_ms = -math.inf  # on the wall clock, so that a jump ends the choice
        self._skewed_since_ms = math.inf
        self._next_check_ms = -math.inf
        self._next_retry_ms = -math.inf
        self._next_poll_ms = self._monotonic_ms() + POLL_INTERVAL_MS

    def check_invariants(self) -> None:
        assert abs(self.offset_ms - self._error_ms) <= MAX_SKEW_MS, "the time in use agrees with the median"
        assert self._dispute_ms >= 0, "the two medians are in order"
        assert self._undisputed_base is None or self._chosen_base is not None, "an undisputed time was chosen"

    # --- the time ----------------------------------------------------------------------------------------------------

    def now_ms(self) -> int:
        """Return the cluster time in Unix milliseconds."""
        wall_ms = self._wall_ms()
        if not 0 <= wall_ms - self._chosen_at_ms < CHECK_INTERVAL_MS:
            self._choose(wall_ms)
        return wall_ms - self._error_ms

    def check_compared(self) -> None:
        """Raise ``NotDone`` unless the clocks of a majority are known. Call it before the first timestamp of a term."""
        voters = self._core.configuration.voters
        heard = {self._core.node_id, *self._bases}.intersection(voters)
        if 2 * len(heard) <= len(voters):
            raise NotDone(
                reasons.NOT_READY, "the leader is still comparing its clock with the other nodes'; retry shortly"
            )

    def note_logged(self, unix_ms: int) -> None:
        """Record the time of the latest log entry, which helps to decide between two clocks that disagree."""
        self._logged_ms = unix_ms
        self._chosen_at_ms = -math.inf

    def _choose(self, wall_ms: int) -> None:
        """Compute the cluster time anew. If this node's clock has jumped, compare it with the peers' again."""
        own_base = wall_ms - self._monotonic_ms()
        if abs(own_base - self._announced_base) > CHECK_INTERVAL_MS:
            self._announced_base = own_base
            self.ask_all()

        self.offset_ms = own_base - self._choose_base(own_base)
        self._error_ms = self.offset_ms if abs(self.offset_ms) > MAX_SKEW_MS else 0
        self._chosen_at_ms = wall_ms

    def _choose_base(self, own_base: int) -> int:
        """Return the cluster time as a base, which is a wall-clock time minus this node's monotonic time.

        The result is the median of the voters' bases. While no majority of them is known, the last choice is kept.
        """
        voters = self._core.configuration.voters
        known = {**self._bases, self._core.node_id: own_base}
        bases = sorted([known[voter] for voter in voters if voter in known])
        has_majority = 2 * len(bases) > len(voters)
        self._dispute_ms = 0
        if not has_majority and self._chosen_base is not None:
            return self._chosen_base
        if not bases:
            return own_base

        # The two medians, which are the same clock if the number of clocks is odd.
        earlier = bases[(len(bases) - 1) // 2]
        later = bases[len(bases) // 2]
        self._dispute_ms = later - earlier
        is_disputed = self._dispute_ms > MAX_SKEW_MS
        base = self._settle_dispute(earlier, later) if is_disputed else earlier

        if has_majority:
            self._chosen_base = base
            if not is_disputed:
                self._undisputed_base = base
        return base

    def _settle_dispute(self, earlier: int, later: int) -> int:
        """Return which of two disagreeing median clocks to follow, when the number of clocks is even.

        Prefer the one closer to the last undisputed time. Without such a time, prefer the earlier clock, whose error is
        cheaper to correct, unless it is behind the latest timestamp in the log.
        """
        undisputed = self._undisputed_base
        if undisputed is not None:
            return min(earlier, later, key=lambda base: abs(base - undisputed))
        # The leader that wrote the log may have been ahead by the tolerated skew, and this clock behind by as much.
        precedes_log = earlier + self._monotonic_ms() < self._logged_ms - 2 * MAX_SKEW_MS
        return later if precedes_log else earlier

    # --- periodic work -----------------------------------------------------------------------------------------------

    def check(self) -> None:
        """Ask peers for their time when due, recompute the cluster time and update the alarm. Called on Raft ticks."""
        monotonic_ms = self._monotonic_ms()
        if monotonic_ms < self._next_check_ms:
            return
        self._next_check_ms = monotonic_ms + CHECK_INTERVAL_MS

        if monotonic_ms >= self._next_poll_ms:
            self.ask_all()
        elif monotonic_ms >= self._next_retry_ms:
            self._retry(monotonic_ms)

        self._choose(self._wall_ms())
        self._update_alarm(monotonic_ms)
        for observe in self.on_check:
            observe()

    def _retry(self, monotonic_ms: int) -> None:
        """Forget former members, and ask each peer that owes an answer or whose clock is unknown."""
        self._next_retry_ms = monotonic_ms + RETRY_INTERVAL_MS
        peers = self._peers()
        tracked = {*self._bases, *self._asked_ms}
        for former in tracked.difference(peers):
            self.forget(former)

        for peer in peers:
            if peer in self._asked_ms:
                silent_ms = monotonic_ms - self._asked_ms[peer]
                if silent_ms > ANSWER_TIMEOUT_MS:
                    self._bases.pop(peer, None)  # its clock no longer counts
                self._send_request(peer, is_mutual=True)  # ``ask`` would restart the timeout
            elif peer not in self._bases:
                self.ask(peer)

    def _update_alarm(self, monotonic_ms: int) -> None:
        """Raise the alarm once skew has lasted ``ALARM_DELAY_MS``, and clear it when the clocks agree."""
        if self._dispute_ms > MAX_SKEW_MS:
            problem = f"the voters' clocks differ by {self._dispute_ms / 1000:,.1f} s, and no majority agrees"
        elif self._error_ms:
            direction = "ahead of" if self._error_ms > 0 else "behind"
            problem = f"this node's clock is {abs(self._error_ms) / 1000:,.1f} s {direction} the cluster's"
        else:
            self._skewed_since_ms = math.inf
            self._alarms.clear(CLOCK_SKEW)
            return

        self._skewed_since_ms = min(self._skewed_since_ms, monotonic_ms)
        if monotonic_ms - self._skewed_since_ms >= ALARM_DELAY_MS:
            self._alarms.activate(CLOCK_SKEW, problem)

    # --- the peers ---------------------------------------------------------------------------------------------------

    def _peers(self) -> list[NodeId]:
        return [member.node_id for member in self._core.configuration.members if member.node_id != self._core.node_id]

    def ask_all(self) -> None:
        """Compare clocks with all other members."""
        self._next_poll_ms = self._monotonic_ms() + POLL_INTERVAL_MS
        for peer in self._peers():
            self.ask(peer)

    def ask(self, peer: NodeId, *, is_mutual: bool = True) -> None:
        """Ask a peer for its time, and repeat that until it answers."""
        self._asked_ms[peer] = self._monotonic_ms()
        self._send_request(peer, is_mutual=is_mutual)

    def forget(self, peer: NodeId) -> None:
        """Stop counting the clock of a peer that may have restarted, or may have missed a request."""
        self._bases.pop(peer, None)
        self._asked_ms.pop(peer, None)

    def _send_request(self, peer: NodeId, *, is_mutual: bool) -> None:
        request = TimeRequest(self._run_id, self._monotonic_ms(), is_mutual)
        self._notify(peer, TIME_REQUEST_KIND, msgspec.msgpack.encode(request))

    def receive_request(self, source: NodeId, body: bytes) -> None:
        with suppress(*_UNDECODABLE):
            request = msgspec.msgpack.decode(body, type=TimeRequest)
            self._notify(source, TIME_KIND, msgspec.msgpack.encode(TimeReport(request, self._wall_ms())))
            if request.is_mutual:
                self.ask(source, is_mutual=False)

    def receive_report(self, source: NodeId, body: bytes) -> None:
        """Update the estimate of a peer's clock from its answer to a time request.

        The estimate moves only as far as the answer requires, so that a slow link does not look like clock skew.
        """
        try:
            report = msgspec.msgpack.decode(body, type=TimeReport)
        except _UNDECODABLE:
            return
        if report.request.run_id != self._run_id:
            return

        # The peer read its clock between the request and now. That bounds its base: its wall-clock time minus this
        # node's monotonic time.
        least = report.unix_ms - self._monotonic_ms()
        greatest = report.unix_ms - report.request.asked_ms
        assumed = self._bases.get(source, self._announced_base - self.offset_ms)
        self._bases[source] = min(max(assumed, least), greatest)

        if greatest - least > MAX_SKEW_MS:
            self._asked_ms[source] = self._monotonic_ms()  # a retry may be more precise
        elif report.request.asked_ms >= self._asked_ms.get(source, math.inf):  # it answers the open question
            del self._asked_ms[source]
        self._choose(self._wall_ms())
