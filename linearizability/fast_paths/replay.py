"""Carries out an order on the collection itself: the proof that it explains every reply.

Theory of operation
-------------------
The checks of collections look for an order of the operations that certainly happened. Here the order is carried out,
value by value, on a sequential collection. Some values are in the way of a reply: they would have to come out first,
and no answer says that they did. Each of these was taken by an operation of unknown outcome, which is put into the
order at the last moment. Such operations have no return, so all that were called by then are equally good, and the one
that was called first is used first.

An operation may stand before others in an order only if none of them had returned when it was called.
"""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import Callable, Hashable, Sequence
from typing import Any, Protocol

from linearizability.fast_paths.intervals import NEVER
from linearizability.fast_paths.value_lifetimes import Gathered, Verbs
from linearizability.history import OK, Operation


class Collection(Protocol):
    """A sequential collection. None stands for no value."""

    def put(self, value: Hashable) -> None:
        """Put a value in."""

    def first(self, wanted: Hashable) -> Hashable:
        """A value that has to be taken before the wanted one; any value if none is wanted, because the collection
        should be empty. None if nothing is in the way."""

    def holds(self, value: Hashable) -> bool:
        """Whether the value is inside; asked only if nothing is in its way."""

    def take(self, value: Hashable) -> None:
        """Take out a value that is inside, with nothing in its way."""


class Fifo:
    """First in, first out."""

    def __init__(self) -> None:
        self._inside: deque[Hashable] = deque()
        self.put = self._inside.append

    def first(self, wanted: Hashable) -> Hashable:
        return self._inside[0] if self._inside and self._inside[0] != wanted else None

    def holds(self, value: Hashable) -> bool:
        return bool(self._inside)

    def take(self, value: Hashable) -> None:
        self._inside.popleft()


class Lifo:
    """Last in, first out."""

    def __init__(self) -> None:
        self._inside: list[Hashable] = []
        self.put = self._inside.append

    def first(self, wanted: Hashable) -> Hashable:
        return self._inside[-1] if self._inside and self._inside[-1] != wanted else None

    def holds(self, value: Hashable) -> bool:
        return bool(self._inside)

    def take(self, value: Hashable) -> None:
        self._inside.pop()


class ByRank:
    """The value of the least rank first, and any of those that share it. If all ranks are equal: a bag."""

    def __init__(self, rank: Callable[[Hashable], Any]) -> None:
        self._rank = rank
        self._inside: dict[Hashable, Any] = {}
        self._heap: list[tuple[Any, int, Hashable]] = []  # may hold values that were taken
        self._puts = 0

    def put(self, value: Hashable) -> None:
        rank = self._inside[value] = self._rank(value)
        self._puts += 1  # values of the same rank need not be comparable
        heapq.heappush(self._heap, (rank, self._puts, value))

    def first(self, wanted: Hashable) -> Hashable:
        while self._heap and self._heap[0][2] not in self._inside:
            heapq.heappop(self._heap)
        if not self._heap or (wanted is not None and not self._heap[0][0] < self._rank(wanted)):
            return None
        return self._heap[0][2]

    def holds(self, value: Hashable) -> bool:
        return value in self._inside

    def take(self, value: Hashable) -> None:
        del self._inside[value]


def carried_out(
    order: Sequence[Operation], collection: Collection, verbs: Verbs, gathered: Gathered
) -> list[Operation] | None:
    """The order with the takes of unknown outcome that it needs; None if it does not explain all replies.

    ``order``  all operations that certainly happened, and those of unknown outcome that put in values that were seen.
    """
    latest: list[float] = [NEVER]  # the first return from this place on
    for op in reversed(order):
        latest.append(latest[-1] if op.ret is None or latest[-1] < op.ret else op.ret)
    latest.reverse()
    own = {p.value: p.take for p in gathered.passages if p.take is not None and p.take.outcome is not OK}
    spare = deque(gathered.unanswered)
    found: list[Operation] = []
    for place, op in enumerate(order):
        if op.call > latest[place + 1]:
            return None
        f, value = op.input
        if f == verbs.puts:
            collection.put(value)
            found.append(op)
            continue
        wanted = None if f == "empty" else op.output
        while (first := collection.first(wanted)) is not None:
            take = own.get(first)
            if take is None or take.call > latest[place]:
                if not spare or spare[0].call > latest[place]:
                    return None
                take = spare.popleft()
            collection.take(first)
            found.append(take)
        if wanted is not None:
            if not collection.holds(wanted):
                return None
            if f == verbs.takes:
                collection.take(wanted)
        found.append(op)
    return found
