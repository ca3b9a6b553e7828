"""Fast path for a counter whose additions all have the same positive amount.

A read reveals how many additions have happened. The *p*-th addition is not before the call of any read that saw fewer
than *p*, and not after the return of any that saw *p* or more. These bounds, ``after[p]`` and ``by[p]``, are
nondecreasing. The problem is to match additions to positions 1 to *N*, the largest count read. An addition fits
position *p* if it was called by ``by[p]`` and did not return before ``after[p]``. The history is valid if and only if

* no ``after[p]`` exceeds ``by[p]``,
* some matching fills all positions, and
* some matching places all certain additions, in the positions or after them. Any number of additions that returned
  after every read was called fit after the positions.

If both matchings exist, one matching does both (Mendelsohn and Dulmage 1958). Its additions then fill the positions
earliest return first, which respects real time.

The sum is 0 only before the first addition, so a read of null is the same as one of 0.
"""

import heapq
from collections.abc import Callable, Sequence

from linearizability.fast_check import FastResult
from linearizability.history import Operation, Outcome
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

METHOD = "unit-counter"


def check(operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
    """Return the verdict, or None if the amounts differ or are not positive."""
    return run_check(METHOD, operations, lambda some: decide(some, tick), is_read)


def decide(operations: Sequence[Operation], tick: Callable[[], None]) -> list[Operation] | Refutation | None:
    """Return a linearization of a counter's history or a contradiction, or None if this check does not apply."""
    adds: list[Operation] = []
    reads: list[Operation] = []
    uninformative: list[Operation] = []
    for op in ticking(operations, tick):
        f, amount = op.input
        if f == "add":
            if amount <= 0 or (adds and amount != adds[0].input[1]):
                return None
            adds.append(op)
        elif f != "read":
            return None
        elif is_informative(op):
            reads.append(op)
        else:
            uninformative.append(op)

    unit = adds[0].input[1] if adds else 1
    for op in reads:
        if op.output and (op.output < 0 or op.output % unit or op.output > unit * len(adds)):
            return Refutation([op], f"{op.output} is not a sum of the added amounts")

    reads.sort(key=lambda op: op.output or 0)
    bounds = _position_bounds(reads, unit)
    if isinstance(bounds, Refutation):
        return bounds

    lower, upper = bounds
    chosen = _choose_additions(adds, lower, upper)
    if chosen is None:
        return Refutation([], "")
    return _build_order(chosen, reads, unit, lower, upper, uninformative)


def _position_bounds(reads: Sequence[Operation], unit: int) -> tuple[list[float], list[float]] | Refutation:
    """Return the earliest and the latest instants of the first, second, ... addition, or two reads that conflict."""
    positions = max(((op.output or 0) // unit for op in reads), default=0)

    # Index p is position p + 1; the last entry is for all later positions.
    after: list[tuple[float, Operation | None]] = [(-NEVER, None)] * (positions + 1)
    by: list[tuple[float, Operation | None]] = [(NEVER, None)] * (positions + 1)
    for op in reads:
        count = (op.output or 0) // unit
        if op.call > after[count][0]:
            after[count] = (op.call, op)
        if count and end(op) < by[count - 1][0]:
            by[count - 1] = (end(op), op)

    # Additions take effect in order, so a bound also holds for the positions beyond it.
    for p in range(1, positions + 1):
        after[p] = max(after[p], after[p - 1], key=lambda bound: bound[0])
    for p in reversed(range(positions)):
        by[p] = min(by[p], by[p + 1], key=lambda bound: bound[0])

    for p in range(positions):
        called, late_read = after[p]
        returned, early_read = by[p]
        if called > returned:
            assert late_read is not None
            assert early_read is not None
            return Refutation([early_read, late_read], "a read saw fewer additions than an earlier read")
    return [instant for instant, _ in after], [instant for instant, _ in by]


def _match(adds: Sequence[Operation], after: list[float], by: list[float]) -> dict[int, Operation]:
    """Map as many counter steps as possible to additions; each gets the first-returning one within its time bounds."""
    waiting = sorted(adds, key=lambda op: (op.call, op.index))
    ready: list[tuple[float, int, Operation]] = []
    found: dict[int, Operation] = {}
    taken = 0
    for place in range(len(by)):
        while taken < len(waiting) and waiting[taken].call <= by[place]:
            op = waiting[taken]
            heapq.heappush(ready, (end(op), op.index, op))
            taken += 1
        while ready and ready[0][0] < after[place]:
            heapq.heappop(ready)
        if ready:
            found[place] = heapq.heappop(ready)[2]
    return found


def _choose_additions(adds: Sequence[Operation], after: list[float], by: list[float]) -> list[Operation] | None:
    """Return an addition for each counter step that reads saw, then the other acknowledged ones; None if impossible."""
    positions = len(by) - 1
    certain = [op for op in adds if op.outcome is Outcome.OK]
    # Any number of additions fit after the last position.
    padded_after, padded_by = (bounds[:-1] + bounds[-1:] * (len(certain) + 1) for bounds in (after, by))
    with_certain = _match(certain, padded_after, padded_by)
    if len(with_certain) < len(certain):
        return None
    filled = _match(adds, after[:-1], by[:-1])
    if len(filled) < positions:
        return None
    place_of = {op.index: place for place, op in with_certain.items()}
    final = {place: op for place, op in with_certain.items() if place < positions}
    behind = {op.index: op for place, op in with_certain.items() if place >= positions}
    for free in sorted(set(range(positions)) - set(final)):
        # Fill it as the second matching does. An operation that moves here frees its place, which is filled next.
        at: int | None = free
        while at is not None and at < positions:
            op = final[at] = filled[at]
            behind.pop(op.index, None)
            left = place_of.get(op.index)
            place_of[op.index] = at
            at = left
    return [*final.values(), *behind.values()]


def _build_order(
    chosen: Sequence[Operation],
    reads: Sequence[Operation],
    unit: int,
    after: list[float],
    by: list[float],
    uninformative: Sequence[Operation],
) -> list[Operation]:
    """Order the additions by earliest return and interleave the reads."""
    positions = len(by) - 1
    behind = len(chosen) - positions
    final = _match(chosen, after[:-1] + after[-1:] * behind, by[:-1] + by[-1:] * behind)
    assert len(final) == len(chosen)
    placed: list[Placed] = []
    instants = [-NEVER]
    for place in range(len(chosen)):
        op = final[place]
        instants.append(max(instants[-1], op.call, after[min(place, positions)]))
        placed.append((instants[-1], place + 1, 0, op))
    for op in reads:
        count = (op.output or 0) // unit
        placed.append((max(instants[count], op.call), count, 1, op))
    return sort_by_instant(placed, uninformative)
