"""Fast path for a FIFO queue with unique values, where every dequeue that returned has a known value.

The check looks for one order of the values. Value *a* must precede *b* if

* the enqueue of *a* returned before that of *b* was called, or
* the dequeue of *a* returned before that of *b* was called, or
* the dequeue of *a* returned before the enqueue of *b* was called.

A peek counts as a dequeue of its value; the first return and the last call among them matter. A value that was never
dequeued counts as dequeued at the end of time, and a dequeue without a return may happen at any time from its call on.
Every order that obeys these rules is feasible: schedule each operation as early as its call and its predecessors allow,
and no dequeue before its enqueue. None then falls after its return, or a later value would have had to come first.
(Compare Henzinger, Sezgin and Vafeiadis 2013.) The order is built greedily by picking a value with no remaining
predecessor; if there is none, the constraints form a cycle.

Operations that found the queue empty are checked separately (``value_lifetimes``). The values on each side of such an
instant keep their order.

Dequeues without a response are assigned, in call order, to the values not reported as dequeued, in the order in which
those were certainly enqueued. Peeks can make this assignment wrong. The fallback removes all such values as early as
possible: if that fails, the history is invalid; if it needs no more dequeues than were called (``replay``), it is
valid. Otherwise the general search decides.
"""

from __future__ import annotations

import heapq
from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from typing import Any

from linearizability.fast_check import OPERATIONS_PER_TICK, Contradiction, FastResult
from linearizability.fast_paths.intervals import (
    NEVER,
    Placed,
    Refused,
    by_instants,
    decided,
    end,
    until,
)
from linearizability.fast_paths.minimal_conflicts import named, reduced, with_puts_cited
from linearizability.fast_paths.removal_deadlines import earliest_removals
from linearizability.fast_paths.replay import Fifo, replay_order
from linearizability.fast_paths.value_lifetimes import (
    Lifetime,
    ValueHistory,
    Verbs,
    empty_instants,
    group_by_value,
    not_empty,
    value_of,
)
from linearizability.history import OK, UNKNOWN, Operation, by_call
from linearizability.limits import gc_paused
from linearizability.model import Model
from linearizability.values import literal, shorten
from linearizability.verdict import Verdict

METHOD = "unique-queue"

IN_ANOTHER_ORDER = "values left the queue in another order than they came in"

VERBS = Verbs("enqueue", "dequeue", "enqueued", "dequeued")


def check(model: Model[Any], operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
    """Return the verdict, or None if a value is enqueued twice or a certain dequeue has an unknown value.

    ``model`` is used to minimize a contradiction with the general search, which can handle dequeues of unknown value.
    """
    found = decided(METHOD, operations, lambda some: decide(some, tick), None)
    if found is None or found.verdict is Verdict.VALID:
        return found and replace(found, is_replayed=True)
    if found.contradiction is not None:
        contradiction: Contradiction | None = found.contradiction
        assert contradiction is not None
        suspects = contradiction.operations
        return replace(found, contradiction=_reduced(model, operations, suspects, contradiction))
    # Some value had not left by the offending return; later returns may give a better explanation.
    contradiction = _explained(model, operations, found.offending, tick)
    if contradiction is None and found.offending is not None:
        contradiction = _explained(model, until(operations, end(found.offending)), found.offending, tick)
        if contradiction is not None:
            named_here = {op.index for op in contradiction.operations}
            recorded = tuple(op for op in operations if op.index in named_here)
            contradiction = replace(contradiction, operations=recorded)
    if contradiction is None or not contradiction.operations:
        return found
    return replace(found, contradiction=contradiction, offending=None)


def _explained(
    model: Model[Any], operations: Sequence[Operation], offending: Operation | None, tick: Callable[[], None]
) -> Contradiction | None:
    """Find a contradiction between two values or with an operation that found the queue empty, or return None."""
    grouped = group_by_value(operations, VERBS, tick)
    assert grouped is not None
    told = Contradiction((), IN_ANOTHER_ORDER, offending=offending)
    taken = [p for p in grouped.lifetimes if p.take is not None and p.take.outcome is OK]
    pair = None if offending is not None and offending.input[0] == "empty" else conflicting_pair(taken)
    if pair is not None:
        return _reduced(model, operations, [op for lifetime in pair for op in lifetime.operations()], told)
    lifetimes = next(lifetimes for lifetimes, is_exact in _completions(grouped) if is_exact)
    early = [op for op in grouped.empty if offending is None or end(op) <= end(offending)]
    for empty in (early, grouped.empty):
        refused = empty_instants(lifetimes, empty)
        if isinstance(refused, Refused):
            found = not_empty(
                lifetimes,
                refused.suspects[0],
                "queue",
                lambda few, op: named(operations, few, [op], VERBS, _is_invalid),
            )
            return found and replace(found, offending=offending)
    pair = conflicting_pair(lifetimes)
    return None if pair is None else _not_dequeued(operations, pair, told)


def _reduced(
    model: Model[Any], operations: Sequence[Operation], suspects: Sequence[Operation], told: Contradiction
) -> Contradiction:
    """Minimize the contradiction among the operations on the suspects' values."""
    core, is_minimal = reduced(model, operations, suspects, VERBS)
    found = replace(told, operations=core, is_minimal=is_minimal)
    if told.words != IN_ANOTHER_ORDER:
        return found
    values = {value_of(op, VERBS) for op in core}
    puts = [op for op in operations if op.input[0] == VERBS.puts and op.input[1] in values]
    if len(puts) == 2 and end(puts[0]) < puts[1].call:
        first, later = (shorten(literal(op.input[1])) for op in puts)
        found = replace(found, words=f"{IN_ANOTHER_ORDER}: {first} came before {later}")
    return with_puts_cited(found, operations, VERBS)


def _is_invalid(operations: list[Operation]) -> bool:
    return isinstance(decide(operations, lambda: None), Refused)


def _not_dequeued(operations: Sequence[Operation], pair: Sequence[Lifetime], told: Contradiction) -> Contradiction:
    """Build the contradiction between an earlier value that was not dequeued in time and a later, observed one."""
    first, later = pair
    core = named(operations, pair, [], VERBS, _is_invalid)
    order = f"{literal(first.value)} came before {literal(later.value)}"
    words = f"{IN_ANOTHER_ORDER}: {order}, and no dequeue can have taken it in time"
    return with_puts_cited(replace(told, operations=core, words=words), operations, VERBS)


def conflicting_pair(lifetimes: Sequence[Lifetime]) -> tuple[Lifetime, Lifetime] | None:
    """Return two values that must each precede the other, the earlier one first, or None."""
    by_known = sorted(lifetimes, key=lambda lifetime: lifetime.known)
    before = 0
    latest: Lifetime | None = None  # greatest ``asked`` among the values certainly enqueued earlier
    for lifetime in sorted(lifetimes, key=lambda lifetime: lifetime.put.call):
        while by_known[before].known < lifetime.put.call:
            if latest is None or by_known[before].asked > latest.asked:
                latest = by_known[before]
            before += 1
        if latest is not None and latest.asked > lifetime.gone:
            return latest, lifetime
    latest = None  # the last value that stayed at the head for some time
    stays = sorted((each for each in lifetimes if each.gone < each.asked), key=lambda lifetime: lifetime.gone)
    for lifetime in stays:
        if latest is not None and latest.asked > lifetime.gone:
            return latest, lifetime
        latest = lifetime
    starts = [lifetime.gone for lifetime in stays]
    for lifetime in lifetimes:
        if lifetime.gone >= lifetime.asked:
            place = bisect_left(starts, lifetime.asked) - 1
            if place >= 0 and stays[place].asked > lifetime.gone:
                return stays[place], lifetime
    return None


@gc_paused()
def decide(operations: Sequence[Operation], tick: Callable[[], None]) -> list[Operation] | Refused | None:
    """Return a linearization or a contradiction, or None if the assumptions do not hold or the check is undecided."""
    grouped = group_by_value(operations, VERBS, tick)
    if grouped is None or grouped.fault is not None:
        return grouped and grouped.fault
    for lifetimes, is_exact in _completions(grouped):
        order, left = _in_order(lifetimes, tick)
        if left:
            refused = Refused(_cycle(left), IN_ANOTHER_ORDER)
        else:
            instants = empty_instants(lifetimes, grouped.empty)
            if not isinstance(instants, Refused):
                found = replay_order(by_instants(_placed(order, instants), []), Fifo(), VERBS, grouped)
                if found is not None:
                    return found
                continue
            refused = Refused([], instants.words)
        if is_exact:
            return refused
    return None


def _completions(grouped: ValueHistory) -> Iterator[tuple[Sequence[Lifetime], bool]]:
    """Yield alternative assignments of the dequeues without a response, each with whether its failure is conclusive."""
    lifetimes, unanswered = grouped.lifetimes, grouped.unanswered
    open_ones = [n for n, p in enumerate(lifetimes) if p.take is None or p.take.outcome is not OK]
    open_ones.sort(key=lambda number: lifetimes[number].known)
    completed = list(lifetimes)
    staying = [number for number in open_ones if lifetimes[number].take is None]
    for number, take in zip(staying, unanswered, strict=False):
        completed[number] = lifetimes[number].taken_by(take)
    is_exact = not unanswered or (staying == open_ones and not any(lifetimes[number].looks for number in staying))
    yield completed, is_exact
    if not is_exact:
        yield earliest_removals(lifetimes, unanswered), True


def _in_order(lifetimes: Sequence[Lifetime], tick: Callable[[], None]) -> tuple[list[Lifetime], list[Lifetime]]:
    """Order the values greedily; return that order and the leftover values, each of which must follow another."""
    left = set(range(len(lifetimes)))
    by_known = sorted(left, key=lambda n: lifetimes[n].known, reverse=True)
    by_gone = sorted(left, key=lambda n: lifetimes[n].gone, reverse=True)
    by_call = sorted(left, key=lambda n: lifetimes[n].put.call, reverse=True)
    called: list[tuple[float, int]] = []  # values whose enqueue is early enough, by ``asked``
    order: list[Lifetime] = []
    while left:
        if len(order) % OPERATIONS_PER_TICK == 0:
            tick()
        while by_known[-1] not in left:
            by_known.pop()
        while by_gone[-1] not in left:
            by_gone.pop()
        while len(by_gone) > 1 and by_gone[-2] not in left:
            del by_gone[-2]
        known = lifetimes[by_known[-1]].known
        while by_call and lifetimes[by_call[-1]].put.call <= known:
            number = by_call.pop()
            heapq.heappush(called, (lifetimes[number].asked, number))
        while called and called[0][1] not in left:
            heapq.heappop(called)
        first = by_gone[-1]  # checked by itself: its own peeks may make it ``gone`` before it is ``asked``
        behind = lifetimes[by_gone[-2]].gone if len(by_gone) > 1 else NEVER
        if called and called[0][1] != first and called[0][0] <= lifetimes[first].gone:
            number = called[0][1]
        elif lifetimes[first].put.call <= known and lifetimes[first].asked <= behind:
            number = first
        else:
            return order, [lifetimes[number] for number in sorted(left)]
        left.remove(number)
        order.append(lifetimes[number])
    return order, []


def _cycle(left: list[Lifetime]) -> list[Operation]:
    """Return the operations on a cycle of values, each of which must precede the next."""
    path: list[Lifetime] = []
    at = left[0]
    while at not in path:
        path.append(at)
        before = _before(at, left)
        assert before is not None
        at = before
    cycle = path[path.index(at) :]
    if any(lifetime.take is None or lifetime.take.output is UNKNOWN for lifetime in cycle):
        return []  # whether that value is still there depends on all other dequeues
    return [op for lifetime in cycle for op in lifetime.operations()]


def _before(lifetime: Lifetime, left: list[Lifetime]) -> Lifetime | None:
    """Return a value that must precede ``lifetime``, or None."""
    first = min(left, key=lambda other: other.known)
    if first.known < lifetime.put.call:
        return first
    others = (other for other in left if other is not lifetime)  # its own peeks may make it gone before it is asked
    first = min(others, key=lambda other: other.gone)
    return first if first.gone < lifetime.asked else None


def _placed(order: list[Lifetime], empty: list[tuple[float, Operation]]) -> list[Placed]:
    """Assign an instant to every operation except dequeues of unknown outcome."""
    placed: list[Placed] = []
    came = went = -NEVER
    instants = [instant for instant, _ in empty]
    order = sorted(order, key=lambda lifetime: bisect_left(instants, lifetime.until))
    before = 0  # the number of empty instants before this value
    for rank, lifetime in enumerate(order):
        take = lifetime.take
        for instant, op in empty[before : bisect_left(instants, lifetime.until)]:
            placed.append((instant, 2 * rank, -1, op))
            came = went = instant
            before += 1
        came = max(came, lifetime.put.call)
        placed.append((came, 2 * rank, 0, lifetime.put))
        for look in sorted(lifetime.looks, key=by_call):
            went = max(went, came, look.call)
            placed.append((went, 2 * rank + 1, 0, look))
        if take is not None:
            went = max(went, came, take.call)
            if take.outcome is OK:
                placed.append((went, 2 * rank + 1, 1, take))
    placed.extend((instant, 2 * len(order), -1, op) for instant, op in empty[before:])
    return placed
