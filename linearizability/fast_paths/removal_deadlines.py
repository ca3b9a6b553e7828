"""Assign takes without a response to the values that they must have removed.

Such a take may have removed any value not reported as taken, at any time from its call on. A value has a *deadline* if
it was certainly present and would have come out before another value that was peeked or taken.

Takes in call order are assigned to values in deadline order. If a take is missing or was called after the deadline, the
history is not linearizable. Otherwise each value may be gone from the call of its take on. This finds nearly all
linearizations, but not all: a deadline may also depend on several values together.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import zip_longest
from typing import NamedTuple

from linearizability.fast_paths.intervals import NEVER, end
from linearizability.fast_paths.value_lifetimes import Gathered, Passage
from linearizability.history import OK, Operation


class Demand(NamedTuple):
    """Requirement that an operation's value is next at an instant between ``after`` and ``by``. All values of greater
    ``rank`` must be gone by then."""

    rank: float
    after: float
    by: float
    operation: Operation


class Remaining(NamedTuple):
    """A value that no response reports as taken."""

    rank: float
    known: float
    number: int  # index of its ``Passage``


class TooLate(NamedTuple):
    """A value that no take can have removed in time for ``demand``."""

    number: int
    demand: Demand


def completions(
    gathered: Gathered, rank_below: Sequence[float], rank_above: Sequence[float]
) -> Iterator[tuple[Sequence[Passage] | TooLate, bool]]:
    """Yield alternative assignments of takes to the remaining values, each with whether its failure is conclusive.

    A value must be taken before another if its ``rank_above`` exceeds the other's ``rank_below``. Both are indexed by
    passage.
    """
    passages, unanswered = gathered.passages, gathered.unanswered
    if not unanswered and all(p.take is None or p.take.outcome is OK for p in passages):
        yield passages, True
        return
    yield completed(passages, unanswered, due(gathered, rank_below, rank_above)), False
    yield soonest(passages, unanswered), True


def due(gathered: Gathered, rank_below: Sequence[float], rank_above: Sequence[float]) -> dict[int, Demand]:
    """Return the deadlines of the values not reported as taken. See ``completions`` for the ranks."""
    remaining = [
        Remaining(rank_above[number], passage.known, number)
        for number, passage in enumerate(gathered.passages)
        if passage.take is None or passage.take.outcome is not OK
    ]
    return deadlines(_demands(gathered, rank_below), remaining)


def _demands(gathered: Gathered, ranks: Sequence[float]) -> list[Demand]:
    found = [Demand(-NEVER, op.call, end(op), op) for op in gathered.empty]
    for rank, passage in zip(ranks, gathered.passages, strict=True):
        take, called = passage.take, passage.put.call
        by = NEVER
        if take is not None and take.outcome is OK:
            by = end(take)
            found.append(Demand(rank, passage.until, by, take))
        found += [Demand(rank, max(op.call, called), min(end(op), by), op) for op in passage.looks]
    return found


def deadlines(demands: Sequence[Demand], remaining: Sequence[Remaining]) -> dict[int, Demand]:
    """Map the index of each remaining value that has a deadline to the demand that sets it."""
    if not remaining:
        return {}
    starts = sorted(demand.after for demand in demands)
    least: list[Demand | None] = [None] * (len(starts) + 1)  # a Fenwick tree, from the latest start to the earliest
    by_rank = sorted(demands, key=lambda demand: demand.rank)
    found: dict[int, Demand] = {}
    done = 0
    for rank, known, number in sorted(remaining, key=lambda value: value.rank):
        while done < len(by_rank) and by_rank[done].rank < rank:
            demand = by_rank[done]
            done += 1
            place = len(starts) + 1 - bisect_right(starts, demand.after)
            while place < len(least):
                now = least[place]
                if now is None or demand.by < now.by:
                    least[place] = demand
                place += place & -place
        place = len(starts) - bisect_right(starts, known)
        first: Demand | None = None
        while place:
            now = least[place]
            if now is not None and (first is None or now.by < first.by):
                first = now
            place &= place - 1
        if first is not None:
            found[number] = first
    return found


def completed(
    passages: Sequence[Passage], unanswered: Sequence[Operation], deadlines: dict[int, Demand]
) -> list[Passage] | TooLate:
    """Assign a take to each value with a deadline, then any spare takes to the other values."""
    found = list(passages)
    needy: list[int] = []
    others: list[int] = []
    for number, passage in enumerate(passages):
        take = passage.take
        if number in deadlines:
            if take is None or take.call > deadlines[number].by:
                needy.append(number)
        elif take is None:
            others.append(number)
    needy.sort(key=lambda number: deadlines[number].by)
    others.sort(key=lambda number: passages[number].known)
    for number, take in zip_longest(needy, unanswered[: len(needy)]):
        if take is None or take.call > deadlines[number].by:
            return TooLate(number, deadlines[number])
        found[number] = passages[number].taken_by(take)
    for number, take in zip(others, unanswered[len(needy) :], strict=False):
        found[number] = passages[number].taken_by(take)
    return found


def soonest(passages: Sequence[Passage], unanswered: Sequence[Operation]) -> list[Passage]:
    """Remove every value as early as any take could have. If this is not linearizable, no assignment is."""
    found = list(passages)
    for number, passage in enumerate(passages):
        take = passage.take
        if take is not None and take.outcome is OK:
            continue
        if unanswered and (take is None or unanswered[0].call < take.call):
            found[number] = passage.taken_by(unanswered[0])
    return found
