"""Hold a leader's reads until its leadership is confirmed (dissertation 6.4), and track its lease.

A read gets the commit index at the start of the first round after its arrival, and is released once a quorum has
acknowledged that round. Reads first wait for an entry of the current term to commit, since the commit index may be
stale until then. One read round runs at a time; reads that arrive meanwhile share the next.

*Leases.* For ``lease_ms`` from the start of a confirmed round, no quorum votes for another member, given the clock
bound in ``Settings``. A membership change ends the lease, and a leadership transfer disables it for the term. It is
measured with a monotonic clock read after the request arrived, because a paused process counts too few ticks.

Leases rely on voters refusing other candidates for an election timeout after hearing from a leader, even if a late
response has moved them to a newer term. A restarted voter assumes that it has just heard from one
(``Core.hears_leader``). It does so even without leases, so that they can be enabled node by node; this costs nothing,
since it would not stand for election any earlier.
"""

from collections import deque
from collections.abc import Iterable, Sequence
from typing import TypeAlias

import msgspec

from telegraft.impl.raft.events import Token
from telegraft.impl.raft.messages import ReadIndex

Reader: TypeAlias = Token | ReadIndex
"""A pending read: a local client's token or a follower's request."""


class _Batch(msgspec.Struct):
    """Reads that wait for the same confirmation of leadership."""

    round: int
    index: int
    readers: list[Reader]


class PendingReads:
    """The reads that wait for a leader to confirm its leadership, and that leader's lease, during one term."""

    def __init__(self, max_pending: int) -> None:
        self._max_pending = max_pending
        self._before_commit: list[Reader] = []  # wait for an entry of this term to commit
        self._next_round: list[Reader] = []  # wait for the round in flight to end
        self._in_round: deque[_Batch] = deque()
        self._round_starts: deque[tuple[int, int]] = deque()  # (round, clock in ms): not confirmed yet
        self._lease_from_ms: int | None = None  # the beginning of the newest confirmed round
        self._lease_allowed = True

    @property
    def pending(self) -> int:
        return len(self._before_commit) + len(self._next_round) + sum(len(batch.readers) for batch in self._in_round)

    @property
    def waiting(self) -> int:
        """The number of reads that have not been assigned to a heartbeat round yet."""
        return len(self._before_commit) + len(self._next_round)

    @property
    def in_round(self) -> tuple[tuple[int, int], ...]:
        """The (heartbeat round, read index) pair of each read whose round a quorum has not yet acknowledged."""
        return tuple((batch.round, batch.index) for batch in self._in_round for _ in batch.readers)

    @property
    def lease_allowed(self) -> bool:
        """Whether the leader may hold a lease: False once it has asked another member to take over in this term."""
        return self._lease_allowed

    @property
    def awaits_round(self) -> bool:
        """Whether the leader should start a heartbeat round: reads are queued, and no earlier reads await a quorum."""
        return bool(self._next_round) and not self._in_round

    def awaits_confirmation(self) -> bool:
        """Return whether a read or the lease could still benefit from a response to a heartbeat."""
        return bool(self._round_starts or self._in_round or self._next_round)

    def take(self, readers: Sequence[Reader], *, committed: bool) -> Sequence[Reader]:
        """Queue reads for the next heartbeat round, and return those for which there is no room. If ``committed`` is
        False, they first wait until an entry of this term has committed."""
        room = self._max_pending - self.pending
        (self._next_round if committed else self._before_commit).extend(readers[:room])
        return readers[room:]

    def committed(self) -> None:
        """Queue for the next heartbeat round the reads that waited for the leader's first commit in this term."""
        self._next_round += self._before_commit
        self._before_commit = []

    def begin_round(self, number: int, commit_index: int, now_ms: int) -> None:
        """Assign all queued reads to a new heartbeat round."""
        self._round_starts.append((number, now_ms))
        if self._next_round:
            self._in_round.append(_Batch(number, commit_index, self._next_round))
            self._next_round = []

    def confirmed(self, number: int) -> list[tuple[Reader, int]]:
        """Record that a quorum answered heartbeat round ``number``. Return the confirmed (read, index) pairs."""
        while self._round_starts and self._round_starts[0][0] <= number:
            self._lease_from_ms = self._round_starts.popleft()[1]
        released: list[tuple[Reader, int]] = []
        while self._in_round and self._in_round[0].round <= number:
            batch = self._in_round.popleft()
            released += [(reader, batch.index) for reader in batch.readers]
        return released

    def has_lease(self, now_ms: int, lease_ms: int) -> bool:
        return self._lease_allowed and self._lease_from_ms is not None and 0 <= now_ms - self._lease_from_ms < lease_ms

    def forget_lease(self, *, for_good: bool) -> None:
        """End the current lease. With ``for_good``, also allow no new lease for the rest of the term."""
        self._lease_from_ms = None
        self._round_starts.clear()
        self._lease_allowed = self._lease_allowed and not for_good

    def drop(self) -> Iterable[Reader]:
        """Yield all pending reads, for a leader that steps down."""
        yield from self._before_commit
        yield from self._next_round
        for batch in self._in_round:
            yield from batch.readers
