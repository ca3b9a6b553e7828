"""Fast path for a grow-only set: each element is added once, and reads return the whole set.

The read results form a chain under inclusion. The *level* of a result is its position in the chain; the level of an
element is that of the smallest result containing it. The elements of a level are added after every read of a lower
level and before every other read. So if the additions of level *i* happen between ``opens[i]`` and ``closed[i]``,

    opens[1] <= closed[1] <= opens[2] <= closed[2] <= ...

where opens[i] is not before the call of any read of a lower level and not after the return of any addition of this
level, and closed[i] is not before the call of any addition of this level and not after the return of any read of this
level. The bounds are satisfiable if and only if no lower bound exceeds an upper bound at the same or a later position;
the least values that the lower bounds allow are then a solution. Elements that were certainly added but never read form
a final level.
"""

from collections.abc import Callable, Hashable, Sequence
from dataclasses import replace
from itertools import accumulate
from typing import NamedTuple

from linearizability.fast_check import FastResult
from linearizability.history import Operation, Outcome, by_call
from linearizability.limits import ticking
from linearizability.models.intervals import (
    NEVER,
    Placed,
    Refutation,
    end,
    is_informative,
    is_read,
    run_check,
    sort_by_instant,
)
from linearizability.models.set.wrong_elements import Repeated, lacks, missed_add, shows
from linearizability.values import literal, shorten, sorted_for_display
from linearizability.verdict import Basis

METHOD = "grow-only-set"


class Bound(NamedTuple):
    """An earliest or latest time at which a group of elements was added, and the operation that implies it."""

    instant: float
    operation: Operation | None


EARLIEST = Bound(-NEVER, None)
LATEST = Bound(NEVER, None)

Level = tuple[list[Operation], list[Operation]]
"""The additions and the reads of one level."""


def check(operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
    """Return the verdict, or None if an element is removed, looked up, or added twice."""
    return run_check(METHOD, operations, lambda some: _with_basis(decide(some, tick)), is_read)


def _with_basis(decision: list[Operation] | Refutation | None) -> list[Operation] | Refutation | None:
    return replace(decision, basis=Basis.ELEMENT) if isinstance(decision, Refutation) else decision


def decide(operations: Sequence[Operation], tick: Callable[[], None]) -> list[Operation] | Refutation | None:
    """Return a linearization of a grow-only set's history or a contradiction, or None if this check does not apply."""
    adds: dict[Hashable, Operation] = {}
    reads: list[Operation] = []
    uninformative: list[Operation] = []
    for op in ticking(operations, tick):
        f, element = op.input
        if f == "add":
            if element in adds:
                return None
            adds[element] = op
        elif f != "read":
            return None
        else:
            (reads if is_informative(op) else uninformative).append(op)

    reads.sort(key=lambda op: len(op.output))
    levels: list[Level] = [([], [])]  # level 0 is empty
    content: frozenset[Hashable] = frozenset()
    last_read: Operation | None = None
    for op in reads:
        tick()
        if op.output != content:
            if not content <= op.output:
                assert last_read is not None
                return _incomparable_reads(adds, last_read, op)
            gained = op.output - content
            if phantoms := gained.difference(adds):
                phantom = sorted_for_display(phantoms)[0]
                if isinstance(phantom, Repeated):
                    return Refutation([op], f"a read lists {literal(phantom.element)} more than once")
                return Refutation([op], f"{literal(phantom)} was read but never added")
            added = [adds[element] for element in gained]
            levels.append((sorted(added, key=by_call), []))
            content = op.output
        levels[-1][1].append(op)
        last_read = op
    unseen = [op for element, op in adds.items() if element not in content and op.outcome is Outcome.OK]
    levels.append((unseen, []))
    return _schedule(levels, uninformative)


def _incomparable_reads(adds: dict[Hashable, Operation], one: Operation, other: Operation) -> Refutation:
    """Refute two reads that each saw an element that the other lacks, with the additions of those two elements."""
    elements = [_only_in(one, other), _only_in(other, one)]
    reason = (
        f"{lacks(other, elements[0])}, which read #{one.index} shows, and {lacks(one, elements[1])}, "
        f"which read #{other.index} shows, but nothing was removed"
    )
    return Refutation([one, other, *(adds[element] for element in elements if element in adds)], reason)


def _only_in(read: Operation, other: Operation) -> Hashable:
    element: Hashable = min(read.output - other.output, key=repr)
    return element


def _schedule(levels: list[Level], uninformative: list[Operation]) -> list[Operation] | Refutation:
    """Return a linearization of the additions and reads, or a refutation if their times contradict the reads."""
    lower: list[Bound] = []
    upper: list[Bound] = []
    below: list[Operation] = []  # the reads of the level before
    for added, read in levels:
        lower += [_latest_call(below), _latest_call(added)]
        upper += [_earliest_end(added), _earliest_end(read)]
        below = read
    least = list(accumulate((bound.instant for bound in lower), max))
    # An upper bound also holds for all earlier instants of the chain.
    tightest = LATEST
    for place in reversed(range(len(upper))):
        tightest = min(tightest, upper[place], key=lambda bound: bound.instant)
        if lower[place].instant > tightest.instant:
            late = lower[place].operation
            early = tightest.operation
            assert late is not None  # a bound without an operation is infinite
            assert early is not None
            witnesses = [reads[0] for op in (late, early) for added, reads in levels if reads and op in added]
            return Refutation([late, early, *witnesses], _inversion(early, late, witnesses))

    placed: list[Placed] = []
    for level, (added, read) in enumerate(levels):
        opens = least[2 * level]
        closed = least[2 * level + 1]
        placed += [(max(opens, op.call), level, 0, op) for op in added]
        placed += [(max(closed, op.call), level, 1, op) for op in read]
    return sort_by_instant(placed, uninformative)


def _inversion(early: Operation, late: Operation, witnesses: list[Operation]) -> str:
    """Say how the reads put ``late`` first, although ``early`` returned before its call.

    ``witnesses`` has, for each of the two that is an addition, the smallest read with its element, if there is one.
    """
    if is_read(late) and is_read(early):
        return f"{lacks(late, _only_in(early, late))}, which read #{early.index} had shown before the read began"
    if is_read(late):
        return missed_add(late, early)
    if is_read(early):
        return f"{shows(early, late.input[1])}, but #{late.index} began to add it only after the read had returned"
    return f"{shows(witnesses[0], late.input[1])} but lacks {shorten(literal(early.input[1]))}, which was added first"


def _latest_call(operations: list[Operation]) -> Bound:
    last = max(operations, key=lambda op: op.call, default=None)
    return EARLIEST if last is None else Bound(last.call, last)


def _earliest_end(operations: list[Operation]) -> Bound:
    first = min(operations, key=end, default=None)
    return LATEST if first is None else Bound(end(first), first)
