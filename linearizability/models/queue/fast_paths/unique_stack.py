"""Fast path for a stack with unique values, where every pop that returned has a known value.

``greedy_heuristics`` linearizes most valid histories in one pass. The rest are decided by elimination.

A value *covers* the instants at which it is present in every linearization (``value_lifetimes``). The bottom value is
alone when it is pushed, peeked and popped, so each of its operations has an instant that no other value covers.
Conversely, a value with such instants can be placed below all others, because each instant splits the others into
earlier and later ones. The check eliminates such values repeatedly, in any order, since fewer values never cover more.
The history is linearizable if none is left. (This is the condition of Lee and Mathur, 2025, in another form.) Testing
pairs is not enough: three values may conflict although any two agree.

*Near-linear time.* Levels (``segment_trees``) are processed least-covered first, each at most twice. An uncovered
level satisfies all operations that span it. A level covered by one value satisfies only that value's operations, and is
revisited when the value is eliminated. If every remaining level is covered twice or more, the history is invalid.

*The order.* Each operation gets a level not covered by the values eliminated later. Those with all their calls by that
level precede the operation; the others follow it and get no earlier levels.

*Pops without a response* are assigned by ``unanswered_removals``, which linearizes nearly all valid histories. If that
fails, all values not reported as popped are removed as early as possible; if this fails too, the history is invalid.
Otherwise values that block several others get earlier deadlines, up to ``MAX_DEADLINE_ROUNDS`` times, and then the
general search decides.
"""

from bisect import bisect_left
from collections.abc import Callable, Sequence
from functools import cmp_to_key
from typing import Any, NamedTuple

from linearizability.fast_check import OPERATIONS_PER_TICK, FastResult
from linearizability.history import Operation
from linearizability.limits import gc_paused, ticking
from linearizability.model import Model
from linearizability.models.intervals import Refutation, end
from linearizability.models.queue.fast_paths import greedy_heuristics
from linearizability.models.queue.fast_paths.minimal_conflicts import (
    Conflict,
    cite_puts,
    deadline_conflict,
    explain,
    minimize,
)
from linearizability.models.queue.fast_paths.replay import Lifo, replay_order
from linearizability.models.queue.fast_paths.segment_trees import CoverageTree, LevelHistory, Requirement, StabbingTree
from linearizability.models.queue.fast_paths.unanswered_removals import (
    Demand,
    MissedDeadline,
    assign_takes,
    assignments,
    find_deadlines,
)
from linearizability.models.queue.fast_paths.value_lifetimes import (
    Lifetime,
    ValueHistory,
    Vocabulary,
    empty_instants,
    group_by_value,
)
from linearizability.verdict import Verdict

METHOD = "unique-stack"

STACK = Vocabulary("stack", "push", "pop", "pushed", "popped")

START_VALUES = 8
"""Number of starting values in the search for a contradiction; the smallest contradiction is reported."""

MAX_DEADLINE_ROUNDS = 20
"""Maximum rounds of deadline changes. Each resolves some conflicts; a history of 10^5 calls has only a few."""

NOT_LIFO = "values were not popped in LIFO order"


def check(model: Model[Any], operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
    """Return the verdict, or None if a value is pushed twice, a successful pop has an unknown value, or pops without a
    response leave the history undecided. ``model`` is used to minimize a contradiction."""
    grouped = group_by_value(operations, STACK, tick)
    if grouped is None:
        return None
    if grouped.violation is not None:
        minimal = minimize(model, operations, grouped.violation, STACK)
        return FastResult(Verdict.INVALID, METHOD, contradiction=minimal)
    found = decide(grouped, tick)
    if found is None:
        return None
    if not isinstance(found, Conflict):
        return FastResult(Verdict.VALID, METHOD, found, is_replayed=True)
    contradiction = explain(model, operations, found, STACK, _is_invalid)
    if contradiction is not None and not found.empty:
        contradiction = cite_puts(contradiction, operations, STACK)
    return FastResult(Verdict.INVALID, METHOD, contradiction=contradiction)


@gc_paused()
def decide(grouped: ValueHistory, tick: Callable[[], None]) -> list[Operation] | Conflict | None:
    """Return a linearization or a contradiction, or None if undecided."""
    candidate = greedy_heuristics.stack_order(grouped, tick)
    order = None if candidate is None else replay_order(candidate, Lifo(), STACK, grouped)
    return _by_elimination(grouped, tick) if order is None else order


def _by_elimination(grouped: ValueHistory, tick: Callable[[], None]) -> list[Operation] | Conflict | None:
    # A value that was certainly pushed after another one has to be gone when that one is on top.
    known = [p.present_from for p in grouped.lifetimes]
    pushed = [float(p.put.call) for p in grouped.lifetimes]
    for lifetimes, is_conclusive in assignments(grouped, known, pushed):
        if isinstance(lifetimes, MissedDeadline):
            return deadline_conflict(grouped, lifetimes, STACK)

        uncovered = empty_instants(lifetimes, grouped.empty)
        if isinstance(uncovered, Refutation):
            if is_conclusive:
                return Conflict(lifetimes, uncovered.suspects, uncovered.reason)
            continue

        history = LevelHistory(lifetimes, grouped.empty)
        eliminated, left = eliminate(history, tick)
        if not left:
            order = replay_order(build_order(history, eliminated, tick), Lifo(), STACK, grouped)
            if order is not None:
                return order
        elif is_conclusive:
            return Conflict([history.lifetimes[number] for number in conflicting_subset(history, left)], [], NOT_LIFO)
    return _with_earlier_deadlines(grouped, find_deadlines(grouped, known, pushed), tick)


def _with_earlier_deadlines(
    grouped: ValueHistory, deadlines: dict[int, Demand], tick: Callable[[], None]
) -> list[Operation] | None:
    """Return a linearization found by assuming that pops with lost replies removed blocking values sooner, or None."""
    for _ in range(MAX_DEADLINE_ROUNDS):
        lifetimes = assign_takes(grouped.lifetimes, grouped.unanswered, deadlines)
        if isinstance(lifetimes, MissedDeadline):
            return None

        uncovered = empty_instants(lifetimes, grouped.empty)
        if isinstance(uncovered, Refutation):
            by = end(uncovered.suspects[0])
            late = [
                n for n, p in enumerate(lifetimes) if p.certain_take is None and p.present_from < by < p.present_until
            ]
            if not late:
                return None
            deadlines.update((number, Demand(0, 0, by, uncovered.suspects[0])) for number in late)
            continue

        history = LevelHistory(lifetimes, grouped.empty)
        eliminated, left = eliminate(history, tick)
        if not left:
            return replay_order(build_order(history, eliminated, tick), Lifo(), STACK, grouped)

        changed: set[int] = set()
        for subset in sorted(closures(history, left, left[:: len(left) // START_VALUES + 1]), key=len):
            if changed.isdisjoint(subset):
                changed.update(_advance_deadline(grouped, lifetimes, subset, deadlines))
        if not changed:
            return None
    return None


def _advance_deadline(
    grouped: ValueHistory, lifetimes: Sequence[Lifetime], subset: Sequence[int], deadlines: dict[int, Demand]
) -> list[int]:
    """Require one value of ``subset`` to be popped sooner. Return ``[its index]``, or ``[]`` if no pop can do so."""
    ends = [end(op) for number in subset for op in lifetimes[number].operations() if op.input[0] != STACK.puts]
    earlier: list[tuple[float, int]] = []
    for number in subset:
        lifetime = lifetimes[number]
        if lifetime.certain_take is None:
            earlier += [(at, number) for at in set(ends) if lifetime.put.call <= at < lifetime.present_until]
    for at, number in sorted(earlier, reverse=True):  # the latest one leaves most pops to the others
        before = deadlines.get(number)
        deadlines[number] = Demand(0, 0, at, lifetimes[number].put)
        if not isinstance(assign_takes(grouped.lifetimes, grouped.unanswered, deadlines), MissedDeadline):
            return [number]
        if before is None:
            del deadlines[number]
        else:
            deadlines[number] = before
    return []


def _is_invalid(operations: list[Operation]) -> bool:
    grouped = group_by_value(operations, STACK, lambda: None)
    return grouped is not None and (
        grouped.violation is not None or isinstance(decide(grouped, lambda: None), Conflict)
    )


class PlacedOperation(NamedTuple):
    """An operation and the time slot (``level``) chosen for it. ``place`` is its value's position in the order from
    ``eliminate`` (-1 if it has no value); ``kind`` is 0 for a push, 1 for a peek and 2 for a pop."""

    place: int
    level: int
    kind: int
    operation: Operation


def eliminate(history: LevelHistory, tick: Callable[[], None]) -> tuple[list[int], list[int]]:
    """Repeatedly remove a value that can lie below all others. Return the removed values, in order, and the rest."""
    levels = CoverageTree(history)
    unmet = StabbingTree(history.requirements)
    by_value = StabbingTree(sorted(history.requirements, key=lambda required: (required.value, required.first)))
    missing = [0] * len(history.covers)
    for required in history.requirements:
        missing[required.value] += 1

    waiting: list[list[int]] = [[] for _ in history.covers]
    eliminated: list[int] = []
    uncovered: list[int] = []  # levels that no value covers any more
    steps = 0
    while len(eliminated) < len(history.covers):
        steps += 1
        if steps % OPERATIONS_PER_TICK == 0:
            tick()

        if uncovered:
            level = uncovered.pop()
            owner = None
        else:
            count, level = levels.least_covered()
            if count > 1:
                break
            levels.mark_processed(level)
            owner = levels.sole_value(level) if count else None

        if owner is None:
            satisfied = list(unmet.pop_containing(level, 0, len(history.requirements)))
        else:
            waiting[owner].append(level)
            satisfied = list(by_value.pop_containing(level, *by_value.range_of(owner)))

        # A value can be eliminated once all its operations have a level. That may uncover further levels.
        for required in satisfied:
            (by_value if owner is None else unmet).discard(required)
            missing[required.value] -= 1
            if not missing[required.value]:
                eliminated.append(required.value)
                levels.uncover(required.value)
                uncovered += waiting[required.value]
    return eliminated, [number for number, count in enumerate(missing) if count]


def build_order(history: LevelHistory, eliminated: Sequence[int], tick: Callable[[], None]) -> list[Operation]:
    """Return a legal order of the stack operations, given the bottom-first order of all values from ``eliminate``."""
    levels = CoverageTree(history)
    own: list[list[Requirement]] = [[] for _ in eliminated]
    for required in history.requirements:
        own[required.value].append(required)

    placed = [
        PlacedOperation(-1, levels.next_uncovered(required.first), 0, required.operation)
        for required in history.found_empty
    ]
    taken = sorted({entry.level for entry in placed})  # the levels of all operations placed so far

    for place, value in enumerate(ticking(eliminated, tick)):
        levels.uncover(value)
        lifetime = history.lifetimes[value]
        before = bisect_left(taken, history.last_calls[value])
        for required in own[value]:
            level = levels.next_uncovered(max(required.first, taken[before - 1]) if before else required.first)
            if required.operation is lifetime.put:
                kind = 0
            elif required.operation is lifetime.take:
                kind = 2
            else:
                kind = 1
            placed.append(PlacedOperation(place, level, kind, required.operation))
        for level in sorted({entry.level for entry in placed[-len(own[value]) :]}):
            at = bisect_left(taken, level)
            if at == len(taken) or taken[at] != level:
                taken.insert(at, level)
    return _interleave(placed, [history.last_calls[value] for value in eliminated])


def _interleave(placed: Sequence[PlacedOperation], last_calls: Sequence[int]) -> list[Operation]:
    """Sort the operations of all values into one order. ``last_calls`` has the level of each value's last call."""

    def compare(one: PlacedOperation, other: PlacedOperation) -> int:
        if one.place == other.place:
            return -1 if (*one[1:3], one.operation.index) < (*other[1:3], other.operation.index) else 1
        if one.place > other.place:
            return -compare(other, one)
        return 1 if last_calls[other.place] <= one.level else -1  # the other value is there before this level, or after

    return [entry.operation for entry in sorted(placed, key=cmp_to_key(compare))]


def conflicting_subset(history: LevelHistory, left: Sequence[int]) -> list[int]:
    """Return a small subset of the values in ``left`` whose operations alone have no legal stack order."""
    starts = sorted(left, key=lambda value: history.lifetimes[value].first_return)[:START_VALUES]
    best = min(closures(history, left, starts), key=len)
    for value in tuple(best):
        fewer = [other for other in best if other != value]
        if fewer and eliminate(LevelHistory([history.lifetimes[number] for number in fewer], []), lambda: None)[1]:
            best = fewer
    return best


def closures(history: LevelHistory, left: Sequence[int], starts: Sequence[int]) -> list[list[int]]:
    """Return a conflicting set for each value in ``starts``: that value and, transitively, values that block an
    operation of a member. ``left`` holds the values that could not be eliminated."""
    values = set(left)
    blocked: dict[int, list[Requirement]] = {}
    for required in history.requirements:
        if required.value in values:
            blocked.setdefault(required.value, []).append(required)
    covers = sorted(
        (*history.covers[value], value) for value in left if history.covers[value][0] < history.covers[value][1]
    )

    def chain(required: Requirement) -> list[int] | None:
        """Return the fewest other values that together are on the stack throughout an operation, or None."""
        blockers: list[int] = []
        level = required.first
        while level <= required.last:
            reaching = [
                (after, value) for first, after, value in covers if first <= level < after and value != required.value
            ]
            if not reaching:
                return None
            level, value = max(reaching)
            blockers.append(value)
        return blockers

    def closure(value: int) -> list[int]:
        members = [value]
        for member in members:  # grows
            chains = [blockers for blockers in map(chain, blocked[member]) if blockers is not None]
            shortest = min(chains, key=lambda blockers: len(set(blockers) - set(members)))
            members += [other for other in dict.fromkeys(shortest) if other not in members]
        return members

    return [closure(value) for value in starts]
