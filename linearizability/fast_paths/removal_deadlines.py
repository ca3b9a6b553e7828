"""Values that left a collection although no answer says so: by when, and which calls can have taken them.

Theory of operation
-------------------
A take of unknown outcome and value took any value that no answer shows to be taken, at any time from its call on. Some
of these values had to be gone by a certain instant, their *deadline*: they would have come out before a value that was
seen or taken, and they had certainly been put in by then.

A take called after the deadline of a value is too late for it. So give the takes, in the order of their calls, to the
values in the order of their deadlines. If one is too late or missing, there is no way to explain the answers.
Otherwise each value may be gone from the call of its take on. This explains nearly all histories that are explained at
all, but not all of them: when a value had to be gone may also depend on several others together.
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
    """An operation that needs its value to be next, at some instant between ``after`` and ``by``. All values with a
    greater ``rank`` have to be gone by then."""

    rank: float
    after: float
    by: float
    operation: Operation


class Remaining(NamedTuple):
    """A value that no answer shows to be taken."""

    rank: float
    known: float
    number: int  # of its passage


class TooLate(NamedTuple):
    """A value that had to be gone by a ``demand``, and no take can have taken it."""

    number: int
    demand: Demand


def completions(
    gathered: Gathered, rank_below: Sequence[float], rank_above: Sequence[float]
) -> Iterator[tuple[Sequence[Passage] | TooLate, bool]]:
    """The values with takes for those that no answer shows to be taken, in several ways; and whether there is no order
    at all if there is none for these.

    A value has to be taken before another one if its ``rank_above`` is greater than the other's ``rank_below``. Both
    are given by the number of the passage.
    """
    passages, unanswered = gathered.passages, gathered.unanswered
    if not unanswered and all(p.take is None or p.take.outcome is OK for p in passages):
        yield passages, True
        return
    yield completed(passages, unanswered, due(gathered, rank_below, rank_above)), False
    yield soonest(passages, unanswered), True


def due(gathered: Gathered, rank_below: Sequence[float], rank_above: Sequence[float]) -> dict[int, Demand]:
    """The deadlines of the values that no answer shows to be taken; see ``completions``."""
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
    """For each remaining value, by its number, the demand by which it had to be gone. Some have none."""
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
    """The passages with a take for each value that has a deadline, and for others while there are any left."""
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
    """The passages with every value gone as soon as any take can have taken it. If these have no order, nothing has."""
    found = list(passages)
    for number, passage in enumerate(passages):
        take = passage.take
        if take is not None and take.outcome is OK:
            continue
        if unanswered and (take is None or unanswered[0].call < take.call):
            found[number] = passage.taken_by(unanswered[0])
    return found
