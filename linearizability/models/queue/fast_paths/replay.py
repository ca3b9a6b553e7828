"""Validate a candidate order by replaying it on a sequential collection.

The order must respect real time. If a value blocks a response and is not reported as taken, a take of unknown outcome
is inserted at the last moment to remove it. Such takes have no return, so all that have been called by then are
interchangeable, and the earliest is used first.
"""

import heapq
from collections import deque
from collections.abc import Callable, Hashable, Sequence
from typing import Any, Protocol

from linearizability.history import OK, Operation
from linearizability.models.intervals import NEVER
from linearizability.models.queue.fast_paths.value_lifetimes import ValueHistory, Vocabulary


class Collection(Protocol):
    """The interface of a sequential collection on which an order is replayed. None stands for no value."""

    def put(self, value: Hashable) -> None:
        """Insert a value."""

    def blocker(self, wanted: Hashable) -> Hashable:
        """Return a value that must be removed before ``wanted`` (if None: before the collection is empty), or None."""

    def holds(self, value: Hashable) -> bool:
        """Return whether the value is present. Called only if no other value must be removed before it."""

    def take(self, value: Hashable) -> None:
        """Remove a value that is present and may come out next."""


class Fifo:
    """A sequential queue: first in, first out."""

    def __init__(self) -> None:
        self._inside: deque[Hashable] = deque()
        self.put = self._inside.append

    def blocker(self, wanted: Hashable) -> Hashable:
        return self._inside[0] if self._inside and self._inside[0] != wanted else None

    def holds(self, value: Hashable) -> bool:
        return bool(self._inside)

    def take(self, value: Hashable) -> None:
        self._inside.popleft()


class Lifo(Fifo):
    """A sequential stack: last in, first out."""

    def __init__(self) -> None:
        super().__init__()
        self.put = self._inside.appendleft


class PriorityQueue:
    """Priority queue: lowest rank first, ties in any order. With equal ranks it is a bag."""

    def __init__(self, rank: Callable[[Hashable], Any]) -> None:
        self._rank = rank
        self._inside: dict[Hashable, Any] = {}
        self._heap: list[tuple[Any, int, Hashable]] = []  # may hold values that were taken
        self._puts = 0

    def put(self, value: Hashable) -> None:
        rank = self._inside[value] = self._rank(value)
        self._puts += 1  # values of the same rank need not be comparable
        heapq.heappush(self._heap, (rank, self._puts, value))

    def blocker(self, wanted: Hashable) -> Hashable:
        while self._heap and self._heap[0][2] not in self._inside:
            heapq.heappop(self._heap)
        if not self._heap or (wanted is not None and not self._heap[0][0] < self._rank(wanted)):
            return None
        return self._heap[0][2]

    def holds(self, value: Hashable) -> bool:
        return value in self._inside

    def take(self, value: Hashable) -> None:
        del self._inside[value]


def replay_order(
    order: Sequence[Operation], collection: Collection, names: Vocabulary, grouped: ValueHistory
) -> list[Operation] | None:
    """Replay ``order`` on a sequential collection. Return it with any removals of unknown outcome that it needs, or
    None if it is illegal. ``order`` holds all operations that certainly happened, and the insertions of unknown outcome
    whose values were observed."""
    latest = _earliest_returns(order)
    uncertain_takes = {
        lifetime.value: lifetime.take
        for lifetime in grouped.lifetimes
        if lifetime.take is not None and lifetime.take.outcome is not OK
    }
    spare = deque(grouped.unanswered)

    replayed: list[Operation] = []
    for place, op in enumerate(order):
        if op.call > latest[place + 1]:
            return None

        f, value = op.input
        if f == names.puts:
            collection.put(value)
            replayed.append(op)
            continue

        # A value in the way must have been removed by a take whose reply was lost.
        observed = None if f == "empty" else op.output
        while (blocker := collection.blocker(observed)) is not None:
            take = uncertain_takes.get(blocker)
            if take is None or take.call > latest[place]:
                if not spare or spare[0].call > latest[place]:
                    return None
                take = spare.popleft()
            collection.take(blocker)
            replayed.append(take)

        if observed is not None:
            if not collection.holds(observed):
                return None
            if f == names.takes:
                collection.take(observed)
        replayed.append(op)
    return replayed


def _earliest_returns(order: Sequence[Operation]) -> list[float]:
    """Return the earliest return from each position of ``order`` on. Nothing called later can be placed there."""
    earliest = NEVER
    returns = [earliest]
    for op in reversed(order):
        if op.ret is not None and op.ret < earliest:
            earliest = op.ret
        returns.append(earliest)
    returns.reverse()
    return returns
