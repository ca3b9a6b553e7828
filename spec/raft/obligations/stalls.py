"""When a leader whose entries reach no quorum gives way, and when it may stand again.

A link can pass small messages and drop large ones. Heartbeats and contacts then say that all is well, while nothing
commits. So a leader must also make *progress* with the followers that lack its entries:

- An acknowledgment of further entries, or of further bytes of a snapshot, is progress.
- A link keeps messages in order. So a response, or a contact that reports the arrival of further bytes, shows that
  the entries are arriving too, or wait only for a disk. That is progress, unless a message has been lost since the last
  such acknowledgment: the heartbeats on a new connection get ahead of the entries that are sent again.
- Any other contact is no progress.

The rules only make a server step down or abstain, which the actions allow at any moment, so safety does not depend on
them.
"""

from __future__ import annotations

from collections.abc import Collection

from spec.raft.obligations import Breach, Timing
from spec.raft.rules import all_voters, is_quorum
from spec.raft.state import Configuration, Id

STALL_TIMEOUTS = 4
"""Election timeouts without progress after which a leader may give way, and must if others can elect a new one."""

LAST_RESORT_TIMEOUTS = 8
"""Election timeouts after which it must give way, even if no other server can take over."""

PROMPT_HEARTBEATS = 2
"""Heartbeat intervals in which a link that works shows it again. A leader need not count that time as a stall."""

STALLED = "its entries reach no quorum"


class _Follower:
    """A leader's progress with one follower. Times are in ticks.

    A rejection may or may not mean that a message was lost, so there are two measures of a stall.
    """

    def __init__(self) -> None:
        self.match_index = 0
        self.snapshot = (0, 0)  # the furthest index and offset
        self.possible_stall_ticks = 0
        self.certain_stall_ticks = 0
        self._may_have_lost = False
        self._has_lost = False
        self._prompt_ticks = 0  # that remain

    def restart(self) -> None:
        self.possible_stall_ticks = 0
        self.certain_stall_ticks = 0
        self._may_have_lost = False
        self._has_lost = False

    def delivered(self, timing: Timing) -> None:
        self._prompt_ticks = PROMPT_HEARTBEATS * timing.heartbeat_ticks
        if not self._may_have_lost:
            self.possible_stall_ticks = 0
        if not self._has_lost:
            self.certain_stall_ticks = 0

    def rejected(self) -> None:
        self._may_have_lost = True

    def lost(self) -> None:
        self._may_have_lost = True
        self._has_lost = True
        self._prompt_ticks = 0

    def tick(self, count: int) -> None:
        self.possible_stall_ticks += count
        self.certain_stall_ticks += max(count - self._prompt_ticks, 0)
        self._prompt_ticks = max(self._prompt_ticks - count, 0)


class ReplicationProgress:
    """The progress of leader ``i`` in its term."""

    def __init__(self, i: Id, timing: Timing) -> None:
        self._id = i
        self._timing = timing
        self._followers: dict[Id, _Follower] = {}
        self._overdue_at: int | None = None  # since when it should give way

    def track(self, followers: Collection[Id], replaced: Collection[Id]) -> None:
        """Follow these servers from now on. Those with a new incarnation begin afresh."""
        kept = {j: follower for j, follower in self._followers.items() if j not in replaced}
        self._followers = {j: kept.get(j) or _Follower() for j in followers}

    def answered(
        self, j: Id, match_index: int, snapshot: tuple[int, int] = (0, 0), *, is_rejection: bool = False
    ) -> None:
        """Note a response of this term, after which ``j`` is known to have that much of the log and of a snapshot."""
        follower = self._followers.get(j)
        if follower is None:
            return
        if match_index > follower.match_index or snapshot > follower.snapshot:
            follower.match_index = max(follower.match_index, match_index)
            follower.snapshot = max(follower.snapshot, snapshot)
            follower.restart()
        if is_rejection:
            follower.rejected()
        follower.delivered(self._timing)

    def bytes_arrived(self, j: Id) -> None:
        if j in self._followers:
            self._followers[j].delivered(self._timing)

    def lost(self, j: Id) -> None:
        if j in self._followers:
            self._followers[j].lost()

    def tick(self, count: int, last_index: int) -> None:
        for follower in self._followers.values():
            follower.tick(count)
            if follower.match_index >= last_index:
                follower.restart()

    def check_stay(self, configuration: Configuration, now: int, *, others_can_elect: bool) -> None:
        """A leader notices within an election timeout that it must give way."""
        timeouts = STALL_TIMEOUTS if others_can_elect else LAST_RESORT_TIMEOUTS
        limit_ticks = timeouts * self._timing.election_ticks
        moving = [j for j, follower in self._followers.items() if follower.certain_stall_ticks < limit_ticks]
        if is_quorum(configuration, [self._id, *moving]):
            self._overdue_at = None
        elif self._overdue_at is None:
            self._overdue_at = now
        elif now - self._overdue_at >= self._timing.election_ticks:
            raise Breach(
                "leader-timer", f"still leads, although its entries have reached no quorum for {limit_ticks} ticks"
            )

    def check_give_way(self, configuration: Configuration, blamed: Collection[Id]) -> None:
        """A leader that gives way names followers with which it has long made no progress, and which it needs."""
        limit_ticks = STALL_TIMEOUTS * self._timing.election_ticks
        for j in blamed:
            if j not in self._followers or self._followers[j].possible_stall_ticks < limit_ticks:
                raise Breach("needless-step-down", f"gives way, although it makes progress with node {j}")
        if is_quorum(configuration, [self._id, *(j for j in self._followers if j not in blamed)]):
            raise Breach("needless-step-down", "gives way, although it makes progress with a quorum")


class Abstention:
    """A server after it has given way. Its log is the longest, so it would often win again, and stall again.

    It does not stand until large messages have passed between it and a quorum. If all links are bad, each server
    therefore leads at most once more.
    """

    def __init__(self) -> None:
        self.blamed: frozenset[Id] = frozenset()
        """The servers whose links are still suspect."""

    def begin(self, blamed: Collection[Id]) -> None:
        self.blamed = frozenset(blamed)

    def passed_large_message(self, j: Id) -> None:
        self.blamed -= {j}

    def reconsider(self, configuration: Configuration) -> None:
        """End the abstention once the servers that are not blamed are a quorum."""
        if self.blamed and is_quorum(configuration, set(all_voters(configuration)) - self.blamed):
            self.blamed = frozenset()

    def check(self, blamed: Collection[Id], *, stands: bool) -> None:
        if self.blamed != frozenset(blamed):
            raise Breach("election-timer", f"suspects its links to {sorted(blamed)}, not to {sorted(self.blamed)}")
        if self.blamed and stands:
            raise Breach("needless-election", "stands for election, although its entries have reached no quorum")
