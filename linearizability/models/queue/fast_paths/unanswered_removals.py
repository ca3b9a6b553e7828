"""Assign takes (dequeues or pops) that have no response to the values that they must have removed.

Such a take may have removed any value not reported as taken, at any time from its call on. A value has a *deadline* if
it was certainly present and would have come out before another value that was peeked or taken.

Takes in call order are assigned to values in deadline order. If a take is missing or was called after the deadline, the
history is not linearizable. Otherwise each value may be gone from the call of its take on. This finds nearly all
linearizations, but not all: a deadline may also depend on several values together.
"""

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import zip_longest
from typing import NamedTuple

from linearizability.history import OK, Operation
from linearizability.models.intervals import NEVER, end
from linearizability.models.queue.fast_paths.value_lifetimes import Lifetime, ValueHistory


class Demand(NamedTuple):
    """The requirement that the value which ``operation`` returned is next in line to leave the collection at some
    instant from ``after`` to ``by``. All values of greater ``rank`` must have been removed by then."""

    rank: float
    after: float
    by: float
    operation: Operation


class UntakenValue(NamedTuple):
    """A value in the collection that no dequeue or pop is known to have returned."""

    rank: float
    known: float
    number: int  # index of its ``Lifetime``


class MissedDeadline(NamedTuple):
    """A violation: value ``number`` had to be gone before the operation in ``demand``, but no removal came in time."""

    number: int
    demand: Demand


def assignments(
    grouped: ValueHistory, rank_below: Sequence[float], rank_above: Sequence[float]
) -> Iterator[tuple[Sequence[Lifetime] | MissedDeadline, bool]]:
    """Yield ways to match removals whose replies were lost with the values that they may have removed.

    Each comes with a flag that is true if its failure proves the history invalid. A value must be removed before
    another if its ``rank_above`` exceeds the other's ``rank_below``. Both lists are indexed like ``grouped.lifetimes``.
    """
    lifetimes = grouped.lifetimes
    unanswered = grouped.unanswered
    if not unanswered and all(p.take is None or p.take.outcome is OK for p in lifetimes):
        yield lifetimes, True
        return
    yield assign_takes(lifetimes, unanswered, find_deadlines(grouped, rank_below, rank_above)), False
    yield earliest_removals(lifetimes, unanswered), True


def find_deadlines(
    grouped: ValueHistory, rank_below: Sequence[float], rank_above: Sequence[float]
) -> dict[int, Demand]:
    """Return, by value index, when each value that no reply reports as removed must have left the collection."""
    remaining = [
        UntakenValue(rank_above[number], lifetime.present_from, number)
        for number, lifetime in enumerate(grouped.lifetimes)
        if lifetime.certain_take is None
    ]
    return _earliest_demands(_demands(grouped, rank_below), remaining)


def _demands(grouped: ValueHistory, ranks: Sequence[float]) -> list[Demand]:
    demands = [Demand(-NEVER, op.call, end(op), op) for op in grouped.empty]
    for rank, lifetime in zip(ranks, grouped.lifetimes, strict=True):
        take = lifetime.certain_take
        called = lifetime.put.call
        by = NEVER
        if take is not None:
            by = end(take)
            demands.append(Demand(rank, lifetime.present_until, by, take))
        demands += [Demand(rank, max(op.call, called), min(end(op), by), op) for op in lifetime.peeks]
    return demands


def _earliest_demands(demands: Sequence[Demand], remaining: Sequence[UntakenValue]) -> dict[int, Demand]:
    """Map each value in ``remaining`` to the earliest-ending operation (``Demand``) that needs it gone, if any."""
    if not remaining:
        return {}

    starts = sorted(demand.after for demand in demands)
    least: list[Demand | None] = [None] * (len(starts) + 1)  # a Fenwick tree, from the latest start to the earliest
    by_rank = sorted(demands, key=lambda demand: demand.rank)

    earliest: dict[int, Demand] = {}
    done = 0
    for rank, known, number in sorted(remaining, key=lambda value: value.rank):
        # Insert the demands of lower rank, which this value would block.
        while done < len(by_rank) and by_rank[done].rank < rank:
            demand = by_rank[done]
            done += 1
            place = len(starts) + 1 - bisect_right(starts, demand.after)
            while place < len(least):
                stored = least[place]
                if stored is None or demand.by < stored.by:
                    least[place] = demand
                place += place & -place

        # Of those that start after the value is known to be present, find the one that ends first.
        place = len(starts) - bisect_right(starts, known)
        first: Demand | None = None
        while place:
            stored = least[place]
            if stored is not None and (first is None or stored.by < first.by):
                first = stored
            place &= place - 1
        if first is not None:
            earliest[number] = first
    return earliest


def assign_takes(
    lifetimes: Sequence[Lifetime], unanswered: Sequence[Operation], deadlines: dict[int, Demand]
) -> list[Lifetime] | MissedDeadline:
    """Match removals with lost replies to values, most urgent first. Return the lifetimes, or a missed deadline."""
    found = list(lifetimes)
    needy: list[int] = []
    others: list[int] = []
    for number, lifetime in enumerate(lifetimes):
        take = lifetime.take
        if number in deadlines:
            if take is None or take.call > deadlines[number].by:
                needy.append(number)
        elif take is None:
            others.append(number)
    needy.sort(key=lambda number: deadlines[number].by)
    others.sort(key=lambda number: lifetimes[number].present_from)
    for number, take in zip_longest(needy, unanswered[: len(needy)]):
        if take is None or take.call > deadlines[number].by:
            return MissedDeadline(number, deadlines[number])
        found[number] = lifetimes[number].taken_by(take)
    for number, take in zip(others, unanswered[len(needy) :], strict=False):
        found[number] = lifetimes[number].taken_by(take)
    return found


def earliest_removals(lifetimes: Sequence[Lifetime], unanswered: Sequence[Operation]) -> list[Lifetime]:
    """Return the lifetimes, assuming that every value not reported as removed left with the earliest removal whose
    reply was lost. If even this is not linearizable, then no assignment of those removals to values is."""
    found = list(lifetimes)
    for number, lifetime in enumerate(lifetimes):
        take = lifetime.take
        if unanswered and lifetime.certain_take is None and (take is None or unanswered[0].call < take.call):
            found[number] = lifetime.taken_by(unanswered[0])
    return found
