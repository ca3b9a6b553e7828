"""When a leader that makes no progress with a quorum gives way, and when it may stand again.

A link can pass small messages and drop large ones. Heartbeats and contacts then say that all is well, while nothing
commits. So a leader must also make *progress* with its followers:

- An acknowledgment of further entries, of the whole log, or of further bytes of a snapshot is progress.
- A link keeps messages in order. So a response, or a contact that reports the arrival of further bytes, shows that
  the entries are arriving too, or wait only for a disk. Such a *sign of delivery* is progress, except for the first
  ones after a loss: the heartbeats on a new connection get ahead of the entries that are sent again.
- Any other contact is no progress. That holds even if no entry is pending, because a large request may be stuck on its
  way to the leader, with the follower's responses behind it.

The rules only make a server step down or abstain, which the actions allow at any moment, so safety does not depend on
them.
"""

from collections.abc import Collection

from telegraft.spec.raft.obligations import Breach, Timing
from telegraft.spec.raft.rules import all_voters, is_quorum
from telegraft.spec.raft.state import Configuration, Id

STALL_TIMEOUTS = 4
"""Election timeouts without progress after which a leader may give way, and must if others can elect a new one."""

LAST_RESORT_TIMEOUTS = 8
"""Election timeouts after which it must give way, even if no other server can take over."""

OVERTAKING_TIMEOUTS = 2
"""Election timeouts, from the first sign of delivery after a loss, in which such signs are no progress."""

STALLED = "its entries reach no quorum"


class _Evidence:
    """When a leader last made progress with one follower. Times are in ticks."""

    def __init__(self, now: int) -> None:
        self.progress_at = now
        self._signs_since_loss: list[int] | None = None  # None unless there was a loss since then

    def advanced(self, now: int) -> None:
        self.progress_at = now
        self._signs_since_loss = None

    def lost(self) -> None:
        self._signs_since_loss = []

    def delivered(self, now: int, timing: Timing) -> None:
        signs = self._signs_since_loss
        if signs is None or (signs and now - signs[0] >= OVERTAKING_TIMEOUTS * timing.election_ticks):
            self.advanced(now)
        else:
            signs.append(now)


class _Follower:
    """A rejection may or may not mean that a message was lost, so a leader can read its evidence in two ways."""

    def __init__(self, now: int) -> None:
        self.match_index = 0
        self.snapshot = (0, 0)  # the furthest index and offset
        self.strict = _Evidence(now)  # every rejection is a loss
        self.lenient = _Evidence(now)  # none is
        self.readings = (self.strict, self.lenient)


class ReplicationProgress:
    """The progress of leader ``i`` in its term. Times are in ticks."""

    def __init__(self, i: Id, timing: Timing) -> None:
        self._id = i
        self._timing = timing
        self._followers: dict[Id, _Follower] = {}
        self._overdue_at: int | None = None  # since when it should give way

    def track(self, followers: Collection[Id], replaced: Collection[Id], now: int) -> None:
        """Follow these servers from now on. Those with a new incarnation begin afresh."""
        kept = {j: follower for j, follower in self._followers.items() if j not in replaced}
        self._followers = {j: kept.get(j) or _Follower(now) for j in followers}

    def _readings(self, j: Id) -> tuple[_Evidence, ...]:
        return self._followers[j].readings if j in self._followers else ()

    def delivered(self, j: Id, now: int) -> None:
        for evidence in self._readings(j):
            evidence.delivered(now, self._timing)

    def acknowledged(self, j: Id, now: int, match_index: int, last_index: int, snapshot: tuple[int, int]) -> None:
        """Note a response after which ``j`` is known to have that much of the log and of a snapshot."""
        follower = self._followers.get(j)
        if follower is None:
            return
        if match_index > follower.match_index or match_index >= last_index or snapshot > follower.snapshot:
            follower.match_index = max(follower.match_index, match_index)
            follower.snapshot = max(follower.snapshot, snapshot)
            for evidence in follower.readings:
                evidence.advanced(now)

    def rejected(self, j: Id) -> None:
        if j in self._followers:
            self._followers[j].strict.lost()

    def lost(self, j: Id) -> None:
        for evidence in self._readings(j):
            evidence.lost()

    def check_stay(self, configuration: Configuration, now: int, *, others_can_elect: bool) -> None:
        """A leader notices within an election timeout that it must give way."""
        timeouts = STALL_TIMEOUTS if others_can_elect else LAST_RESORT_TIMEOUTS
        limit_ticks = timeouts * self._timing.election_ticks
        moving = [j for j, follower in self._followers.items() if now - follower.lenient.progress_at < limit_ticks]
        if is_quorum(configuration, [self._id, *moving]):
            self._overdue_at = None
        elif self._overdue_at is None:
            self._overdue_at = now
        elif now - self._overdue_at >= self._timing.election_ticks:
            detail = f"still leads, although its entries have reached no quorum for {limit_ticks} ticks"
            raise Breach("leader-timer", detail)

    def may_give_way(self, configuration: Configuration, now: int, blamed: Collection[Id]) -> bool:
        """Return whether the leader has long made no progress with these followers, and has no quorum without them."""
        limit_ticks = STALL_TIMEOUTS * self._timing.election_ticks
        stalled = {j for j, follower in self._followers.items() if now - follower.strict.progress_at >= limit_ticks}
        others = [j for j in self._followers if j not in blamed]
        return stalled.issuperset(blamed) and not is_quorum(configuration, [self._id, *others])


class Abstention:
    """A server after it has given way. Its log is the longest, so it would often win again, and stall again.

    It does not stand until large messages have passed between it and a quorum. The exception is a server that has
    followed a later leader, and whose log then keeps another from winning: only it can pass on what it has got. Each
    exception needs a new commit, so bad links alone cause only a few elections.
    """

    def __init__(self) -> None:
        self.blamed: frozenset[Id] = frozenset()
        """The servers whose links are still suspect."""
        self._commit_index = 0  # when it gave way
        self._is_needed = False

    def begin(self, blamed: Collection[Id], commit_index: int) -> None:
        self.blamed = frozenset(blamed)
        self._commit_index = commit_index

    def passed_large_message(self, j: Id) -> None:
        self.blamed -= {j}

    def met_shorter_log(self, commit_index: int) -> None:
        """Note a request for a pre-vote that it must refuse because of its log."""
        self._is_needed = commit_index > self._commit_index

    def knows_leader(self) -> None:
        self._is_needed = False

    def reconsider(self, configuration: Configuration) -> None:
        """End the abstention once the servers that are not blamed are a quorum."""
        if self.blamed and is_quorum(configuration, set(all_voters(configuration)) - self.blamed):
            self.blamed = frozenset()

    def check(self, blamed: Collection[Id], *, stands: bool) -> None:
        if self.blamed != frozenset(blamed):
            raise Breach("election-timer", f"suspects its links to {sorted(blamed)}, not to {sorted(self.blamed)}")
        if self.blamed and stands and not self._is_needed:
            raise Breach("needless-election", "stands for election, although its entries have reached no quorum")
