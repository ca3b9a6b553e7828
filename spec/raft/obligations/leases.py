"""Both sides of a lease: the promise of a voter, and the time for which a leader relies on it (dissertation 6.4.1)."""

from collections import deque
from collections.abc import Collection

from telegraft.spec.raft.obligations import Breach, Timing
from telegraft.spec.raft.rules import is_quorum
from telegraft.spec.raft.state import Configuration, Id


class VotePromise:
    """For an election timeout after it hears a leader, a server supports no candidate that the leader did not name.

    A newer term does not end the promise, and neither does a restart.
    """

    def __init__(self, timing: Timing, *, has_past: bool) -> None:
        self._timing = timing
        self._until = timing.election_ticks if has_past else 0

    def renew(self, now: int) -> None:
        self._until = now + self._timing.election_ticks

    def release(self) -> None:
        """The leader has asked this server to take over."""
        self._until = 0

    def check(self, now: int, *, leads: bool, withholds_votes: bool) -> None:
        is_bound = leads or now < self._until
        if is_bound and not withholds_votes:
            raise Breach("wrong-vote", "is ready to vote, although a leader's lease may depend on it")
        if withholds_votes and not is_bound:
            raise Breach("wrong-vote", "withholds its vote, although it has heard no leader for an election timeout")

    def check_announced(self, lease_ms: int) -> None:
        if lease_ms != self._timing.lease_ms:
            raise Breach("wrong-lease", f"announces a lease of {lease_ms} ms, but waits out {self._timing.lease_ms}")


class Lease:
    """The promises that leader ``i`` has collected in its term.

    A promise counts from the start of the round that it answers, because the response may have been delayed for any
    time. It lasts as long as both servers allow.
    """

    def __init__(self, i: Id, timing: Timing) -> None:
        self._id = i
        self._lease_ms = timing.lease_ms
        self._starts_ms: deque[tuple[int, int]] = deque()  # of the rounds that may still count, with their numbers
        self._answered: dict[Id, int] = {}  # the latest round
        self._announced_ms: dict[Id, int] = {}
        self._unsettled_round = 0  # the last that may have begun under another configuration
        self._is_given_up = False

    def begin_round(self, number: int, now_ms: int) -> None:
        self._starts_ms.append((number, now_ms))
        while self._starts_ms and self._starts_ms[0][1] + self._lease_ms <= now_ms:
            self._starts_ms.popleft()

    def answered(self, j: Id, number: int, lease_ms: int | None) -> None:
        """Note a response to a round. One to a snapshot chunk announces no duration."""
        self._answered[j] = max(self._answered.get(j, 0), number)
        if lease_ms is not None:
            self._announced_ms[j] = lease_ms

    def reconfigure(self, latest_round: int, known: Collection[Id]) -> None:
        """A membership change ends the lease. Servers other than the ``known`` have announced nothing yet."""
        self._starts_ms.clear()
        self._unsettled_round = latest_round
        self._announced_ms = {j: lease_ms for j, lease_ms in self._announced_ms.items() if j in known}

    def give_up(self) -> None:
        """A request to take over ends all leases of the term: it may arrive at any time, and it overrides promises."""
        self._is_given_up = True

    def check_read(self, configuration: Configuration, now_ms: int, *, has_committed: bool, is_served: bool) -> None:
        """A leader serves a lease read at once only if no other leader can exist, and does if it is sure of that."""
        if not is_served:
            if has_committed and self._is_beyond_doubt(configuration, now_ms):
                raise Breach("stalled-read", "keeps a lease read waiting, although it has a lease")
            return

        if not has_committed:
            raise Breach("wrong-lease", "serves a lease read before an entry of its term is committed")
        if is_quorum(configuration, [self._id]):
            return
        if self._is_given_up:
            raise Breach("wrong-lease", "serves a lease read after it has asked another server to take over")
        bound = [j for j, lease_ms in self._announced_ms.items() if self._has_answered_within(j, lease_ms, now_ms)]
        if not is_quorum(configuration, [self._id, *bound]):
            raise Breach("wrong-lease", f"serves a lease read, but holds only the promises of {sorted(bound)}")

    def _has_answered_within(self, j: Id, lease_ms: int, now_ms: int) -> bool:
        since_ms = now_ms - min(lease_ms, self._lease_ms)
        return any(number <= self._answered[j] and start_ms > since_ms for number, start_ms in self._starts_ms)

    def _is_beyond_doubt(self, configuration: Configuration, now_ms: int) -> bool:
        """Return whether the lease holds even by the shortest duration that any server has announced."""
        shortest_ms = min((self._announced_ms.get(j, 0) for j in self._answered), default=0)
        current = [j for j, number in self._answered.items() if number > self._unsettled_round]
        bound = [j for j in current if self._has_answered_within(j, shortest_ms, now_ms)]
        return not self._is_given_up and is_quorum(configuration, [self._id, *bound])
