"""Fast path for a stack with unique values, where every pop that returned has a known value.

``stack_order`` linearizes most valid histories in one pass. The rest are decided by elimination.

A value *covers* the instants at which it is present in every linearization (``value_lifetimes``). The bottom value is
alone when it is pushed, peeked and popped, so each of its operations has an instant that no other value covers.
Conversely, a value with such instants can be placed below all others, because each instant splits the others into
earlier and later ones. The check strikes out such values repeatedly, in any order, since fewer values never cover more.
The history is linearizable if none is left. (This is the condition of Lee and Mathur, 2025, in another form.) Testing
pairs is not enough: three values may conflict although any two agree.

*Near-linear time.* Levels (``interval_trees``) are processed least-covered first, each at most twice. An uncovered
level satisfies all operations that span it. A level covered by one value satisfies only that value's operations, and is
revisited when the value is struck out. If every remaining level is covered twice or more, the history is invalid.

*The order.* Each operation gets a level not covered by the values struck out later. Those with all their calls by that
level precede the operation; the others follow it and get no earlier levels.

*Pops without a response* are assigned by ``removal_deadlines``, which linearizes nearly all valid histories. If that
fails, all values not reported as popped are removed as early as possible; if this fails too, the history is invalid.
Otherwise values that block several others get earlier deadlines, up to ``TRIALS`` times, and then the general search
decides.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import cmp_to_key
from typing import Any, NamedTuple

from linearizability.fast_check import OPERATIONS_PER_TICK, Contradiction, FastResult
from linearizability.fast_paths import stack_order
from linearizability.fast_paths.interval_trees import Levels, Need, Shape, StabbingTree
from linearizability.fast_paths.intervals import Refused, end
from linearizability.fast_paths.minimal_conflicts import NoOrder, named, reduced, too_late, with_puts_cited
from linearizability.fast_paths.removal_deadlines import Demand, TooLate, completed, completions, due
from linearizability.fast_paths.replay import Lifo, replay_order
from linearizability.fast_paths.value_lifetimes import (
    Lifetime,
    ValueHistory,
    Verbs,
    empty_instants,
    group_by_value,
    not_empty,
)
from linearizability.history import OK, Operation
from linearizability.limits import gc_paused
from linearizability.model import Model
from linearizability.verdict import Verdict

METHOD = "unique-stack"

VERBS = Verbs("push", "pop", "pushed", "popped")

STARTS = 8
"""Number of starting values in the search for a contradiction; the smallest contradiction is reported."""

TRIALS = 20
"""Maximum rounds of deadline changes. Each resolves some conflicts; a history of 10^5 calls has only a few."""

WORDS = "values left the stack in an order in which no stack gives them back"


def check(model: Model[Any], operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
    """Return the verdict, or None if a value is pushed twice, a certain pop has an unknown value, or pops without a
    response leave the history undecided. ``model`` is used to minimize a contradiction."""
    grouped = group_by_value(operations, VERBS, tick)
    if grouped is None:
        return None
    if grouped.fault is not None:
        fault = _reduced(model, operations, grouped.fault.suspects, grouped.fault.words)
        return FastResult(Verdict.INVALID, METHOD, contradiction=fault)
    found = decide(grouped, tick)
    if found is None:
        return None
    if not isinstance(found, NoOrder):
        return FastResult(Verdict.VALID, METHOD, found, is_replayed=True)
    few, empty, words = found
    contradiction: Contradiction | None = None
    if empty:
        contradiction = not_empty(
            few, empty[0], "stack", lambda few, op: named(operations, few, [op], VERBS, _is_invalid)
        )
    elif not any(map(is_open, few)):
        contradiction = _reduced(model, operations, [op for lifetime in few for op in lifetime.operations()], words)
    contradiction = contradiction or Contradiction(named(operations, few, empty, VERBS, _is_invalid), words)
    if not contradiction.operations:
        return FastResult(Verdict.INVALID, METHOD)
    contradiction = contradiction if empty else with_puts_cited(contradiction, operations, VERBS)
    return FastResult(Verdict.INVALID, METHOD, contradiction=replace(contradiction, offending=None))


@gc_paused()
def decide(grouped: ValueHistory, tick: Callable[[], None]) -> list[Operation] | NoOrder | None:
    """Return a linearization or a contradiction, or None if undecided."""
    at_once = stack_order.in_order(grouped, tick)
    order = None if at_once is None else replay_order(at_once, Lifo(), VERBS, grouped)
    return _by_striking_out(grouped, tick) if order is None else order


def _by_striking_out(grouped: ValueHistory, tick: Callable[[], None]) -> list[Operation] | NoOrder | None:
    # A value that was certainly pushed after another one has to be gone when that one is on top.
    known, pushed = ([p.known for p in grouped.lifetimes], [float(p.put.call) for p in grouped.lifetimes])
    for lifetimes, is_last in completions(grouped, known, pushed):
        if isinstance(lifetimes, TooLate):
            return too_late(grouped, lifetimes, "stack", VERBS)
        bare = empty_instants(lifetimes, grouped.empty)
        if isinstance(bare, Refused):
            if is_last:
                return NoOrder(lifetimes, bare.suspects, bare.words)
            continue
        shape = Shape(lifetimes, grouped.empty)
        struck, left = strike_out(shape, tick)
        if not left:
            order = replay_order(in_order(shape, struck, tick), Lifo(), VERBS, grouped)
            if order is not None:
                return order
        elif is_last:
            return NoOrder([shape.lifetimes[number] for number in conflicting_subset(shape, left)], [], WORDS)
    return _with_earlier_deadlines(grouped, due(grouped, known, pushed), tick)


def _with_earlier_deadlines(
    grouped: ValueHistory, deadlines: dict[int, Demand], tick: Callable[[], None]
) -> list[Operation] | None:
    """Try to find a linearization by advancing the deadlines of values that block several others."""
    for _ in range(TRIALS):
        lifetimes = completed(grouped.lifetimes, grouped.unanswered, deadlines)
        if isinstance(lifetimes, TooLate):
            return None
        bare = empty_instants(lifetimes, grouped.empty)
        if isinstance(bare, Refused):
            by = end(bare.suspects[0])
            late = [n for n, p in enumerate(lifetimes) if is_open(p) and p.known < by < p.until]
            if not late:
                return None
            deadlines.update((number, Demand(0, 0, by, bare.suspects[0])) for number in late)
            continue
        shape = Shape(lifetimes, grouped.empty)
        struck, left = strike_out(shape, tick)
        if not left:
            return replay_order(in_order(shape, struck, tick), Lifo(), VERBS, grouped)
        changed: set[int] = set()
        for few in sorted(closures(shape, left, left[:: len(left) // STARTS + 1]), key=len):
            if changed.isdisjoint(few):
                changed.update(_advance_deadline(grouped, lifetimes, few, deadlines))
        if not changed:
            return None
    return None


def _advance_deadline(
    grouped: ValueHistory, lifetimes: Sequence[Lifetime], few: Sequence[int], deadlines: dict[int, Demand]
) -> list[int]:
    """Advance the deadline of one conflicting value. Return its index in a list, empty if the pops suffice for none."""
    ends = [end(op) for number in few for op in lifetimes[number].operations() if op.input[0] != VERBS.puts]
    earlier: list[tuple[float, int]] = []
    for number in few:
        lifetime = lifetimes[number]
        if is_open(lifetime):
            earlier += [(at, number) for at in set(ends) if lifetime.put.call <= at < lifetime.until]
    for at, number in sorted(earlier, reverse=True):  # the latest one leaves most pops to the others
        before = deadlines.get(number)
        deadlines[number] = Demand(0, 0, at, lifetimes[number].put)
        if not isinstance(completed(grouped.lifetimes, grouped.unanswered, deadlines), TooLate):
            return [number]
        if before is None:
            del deadlines[number]
        else:
            deadlines[number] = before
    return []


def is_open(lifetime: Lifetime) -> bool:
    """Return whether no response reports the value as taken."""
    return lifetime.take is None or lifetime.take.outcome is not OK


def _is_invalid(operations: list[Operation]) -> bool:
    grouped = group_by_value(operations, VERBS, lambda: None)
    return grouped is not None and (grouped.fault is not None or isinstance(decide(grouped, lambda: None), NoOrder))


def _reduced(
    model: Model[Any], operations: Sequence[Operation], suspects: Sequence[Operation], words: str
) -> Contradiction:
    """Minimize the contradiction among the operations on the suspects' values."""
    core, is_minimal = reduced(model, operations, suspects, VERBS)
    # An earlier return may be in another contradiction: to find the first one would take many more checks.
    return Contradiction(core, words, is_minimal=is_minimal)


class AtLevel(NamedTuple):
    """A placed operation. ``place`` is its value's position in the elimination order (-1 if it has no value); ``kind``
    is 0 for a push, 1 for a peek and 2 for a pop."""

    place: int
    level: int
    kind: int
    operation: Operation


def strike_out(shape: Shape, tick: Callable[[], None]) -> tuple[list[int], list[int]]:
    """Return the eliminated values, in order, and the remaining ones."""
    levels = Levels(shape)
    open_needs = StabbingTree(shape.needs)
    by_value = StabbingTree(sorted(shape.needs, key=lambda need: (need.value, need.first)))
    missing = [0] * len(shape.covers)
    for need in shape.needs:
        missing[need.value] += 1
    waiting: list[list[int]] = [[] for _ in shape.covers]
    struck: list[int] = []
    bare: list[int] = []  # levels that no value covers any more
    looked_at = 0
    while len(struck) < len(shape.covers):
        looked_at += 1
        if looked_at % OPERATIONS_PER_TICK == 0:
            tick()
        if bare:
            level, owner = bare.pop(), None
        else:
            count, level = levels.least()
            if count > 1:
                break
            levels.drop(level)
            owner = levels.owner(level) if count else None
        if owner is None:
            found = list(open_needs.take(level, 0, len(shape.needs)))
        else:
            waiting[owner].append(level)
            found = list(by_value.take(level, *by_value.of(owner)))
        for need in found:
            (by_value if owner is None else open_needs).leave_out(need)
            missing[need.value] -= 1
            if not missing[need.value]:
                struck.append(need.value)
                levels.uncover(need.value)
                bare += waiting[need.value]
    return struck, [number for number, count in enumerate(missing) if count]


def in_order(shape: Shape, struck: Sequence[int], tick: Callable[[], None]) -> list[Operation]:
    """Build a legal stack order, given that every value was eliminated."""
    levels = Levels(shape)
    own: list[list[Need]] = [[] for _ in struck]
    for need in shape.needs:
        own[need.value].append(need)
    placed = [AtLevel(-1, levels.next_uncovered(need.first), 0, need.operation) for need in shape.found_empty]
    taken = sorted({each.level for each in placed})  # the levels of all operations placed so far
    for place, value in enumerate(struck):
        if place % OPERATIONS_PER_TICK == 0:
            tick()
        levels.uncover(value)
        lifetime, before = shape.lifetimes[value], bisect_left(taken, shape.last_calls[value])
        for need in own[value]:
            level = levels.next_uncovered(max(need.first, taken[before - 1]) if before else need.first)
            kind = 0 if need.operation is lifetime.put else 2 if need.operation is lifetime.take else 1
            placed.append(AtLevel(place, level, kind, need.operation))
        for level in sorted({each.level for each in placed[-len(own[value]) :]}):
            at = bisect_left(taken, level)
            if at == len(taken) or taken[at] != level:
                taken.insert(at, level)
    last_calls = [shape.last_calls[value] for value in struck]

    def compare(one: AtLevel, other: AtLevel) -> int:
        if one.place == other.place:
            return -1 if (*one[1:3], one.operation.index) < (*other[1:3], other.operation.index) else 1
        if one.place > other.place:
            return -compare(other, one)
        return 1 if last_calls[other.place] <= one.level else -1  # the other value is there before this level, or after

    return [each.operation for each in sorted(placed, key=cmp_to_key(compare))]


def conflicting_subset(shape: Shape, left: Sequence[int]) -> list[int]:
    """Return a small conflicting subset of the remaining values."""
    starts = sorted(left, key=lambda value: shape.lifetimes[value].gone)[:STARTS]
    best = min(closures(shape, left, starts), key=len)
    for value in tuple(best):
        fewer = [other for other in best if other != value]
        if fewer and not _is_linearizable([shape.lifetimes[number] for number in fewer]):
            best = fewer
    return best


def closures(shape: Shape, left: Sequence[int], starts: Sequence[int]) -> list[list[int]]:
    """Return a conflicting set for each start value: its closure under "covers one of the operations of". ``left``
    holds the values that could not be eliminated."""
    values = set(left)
    blocked: dict[int, list[Need]] = {}
    for need in shape.needs:
        if need.value in values:
            blocked.setdefault(need.value, []).append(need)
    covers = sorted((*shape.covers[value], value) for value in left if shape.covers[value][0] < shape.covers[value][1])

    def chain(need: Need) -> list[int] | None:
        """Return the fewest values that cover all levels of the need, or None."""
        found: list[int] = []
        level = need.first
        while level <= need.last:
            reaching = [
                (after, value) for first, after, value in covers if first <= level < after and value != need.value
            ]
            if not reaching:
                return None
            level, value = max(reaching)
            found.append(value)
        return found

    def closure(value: int) -> list[int]:
        found, at = [value], 0
        while at < len(found):
            chains = [some for need in blocked[found[at]] if (some := chain(need)) is not None]
            shortest = min(chains, key=lambda some: len(set(some) - set(found)))
            found += [other for other in dict.fromkeys(shortest) if other not in found]
            at += 1
        return found

    return [closure(value) for value in starts]


def _is_linearizable(lifetimes: Sequence[Lifetime]) -> bool:
    """Return whether these values alone are linearizable."""
    return not strike_out(Shape(lifetimes, []), lambda: None)[1]
