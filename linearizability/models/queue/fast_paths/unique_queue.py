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

import heapq
from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from typing import Any

from linearizability.fast_check import OPERATIONS_PER_TICK, Contradiction, FastResult
from linearizability.history import OK, UNKNOWN, Operation, by_call, history_prefix
from linearizability.limits import gc_paused
from linearizability.model import Model
from linearizability.models.intervals import NEVER, Placed, Refutation, end, run_check, sort_by_instant
from linearizability.models.queue.fast_paths.minimal_conflicts import (
    cite_puts,
    explain_false_empty,
    minimize,
    select_core,
)
from linearizability.models.queue.fast_paths.replay import Fifo, replay_order
from linearizability.models.queue.fast_paths.unanswered_removals import earliest_removals
from linearizability.models.queue.fast_paths.value_lifetimes import (
    QUEUE,
    Lifetime,
    ValueHistory,
    empty_instants,
    group_by_value,
    value_of,
)
from linearizability.values import literal, shorten
from linearizability.verdict import Basis, Verdict

METHOD = "unique-queue"

NOT_FIFO = "values were not dequeued in FIFO order"


def check(model: Model[Any], operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
    """Return the verdict, or None if a value is enqueued twice or a successful dequeue has an unknown value.

    ``model`` is used to minimize a contradiction with the general search, which can handle dequeues of unknown value.
    """
    found = run_check(METHOD, operations, lambda some: decide(some, tick), None)
    if found is None or found.verdict is Verdict.VALID:
        return found and replace(found, is_replayed=True)
    if found.contradiction is not None:
        suspects = found.contradiction.operations
        return replace(found, contradiction=_minimize(model, operations, suspects, found.contradiction))
    # Some value had not left by the offending return; later returns may give a better explanation.
    contradiction = _find_contradiction(model, operations, found.offending, tick)
    if contradiction is None and found.offending is not None:
        contradiction = _find_contradiction(
            model, history_prefix(operations, end(found.offending)), found.offending, tick
        )
        if contradiction is not None:
            indices = {op.index for op in contradiction.operations}
            recorded = tuple(op for op in operations if op.index in indices)
            contradiction = replace(contradiction, operations=recorded)
    if contradiction is None or not contradiction.operations:
        return found
    return replace(found, contradiction=contradiction, offending=None)


def _find_contradiction(
    model: Model[Any], operations: Sequence[Operation], offending: Operation | None, tick: Callable[[], None]
) -> Contradiction | None:
    """Find a contradiction between two values or with an operation that found the queue empty, or return None."""
    grouped = group_by_value(operations, QUEUE, tick)
    assert grouped is not None
    draft = Contradiction((), NOT_FIFO, offending=offending, basis=Basis.FIFO_ORDER)

    taken = [p for p in grouped.lifetimes if p.certain_take is not None]
    pair = None if offending is not None and offending.input[0] == "empty" else conflicting_pair(taken)
    if pair is not None:
        return _minimize(model, operations, [op for lifetime in pair for op in lifetime.operations()], draft)

    lifetimes = next(lifetimes for lifetimes, is_conclusive in _take_assignments(grouped) if is_conclusive)
    false_empty = _false_empty(lifetimes, grouped.empty, offending)
    if false_empty is not None:
        contradiction = explain_false_empty(operations, lifetimes, false_empty, QUEUE, _is_invalid)
        return contradiction and replace(contradiction, offending=offending)

    pair = conflicting_pair(lifetimes)
    return None if pair is None else _not_dequeued(operations, pair, draft)


def _false_empty(
    lifetimes: Sequence[Lifetime], empty: list[Operation], offending: Operation | None
) -> Operation | None:
    """Return an operation that wrongly found the queue empty, preferably one that returned by ``offending``."""
    early = [op for op in empty if offending is None or end(op) <= end(offending)]
    for candidates in (early, empty):
        instants = empty_instants(lifetimes, candidates)
        if isinstance(instants, Refutation):
            return instants.suspects[0]
    return None


def _minimize(
    model: Model[Any], operations: Sequence[Operation], suspects: Sequence[Operation], draft: Contradiction
) -> Contradiction:
    """Return a minimal form of the contradiction ``draft``, using only operations on the values of ``suspects``."""
    found = replace(
        minimize(model, operations, Refutation(list(suspects), draft.words), QUEUE), offending=draft.offending
    )
    if draft.basis is not Basis.FIFO_ORDER:
        return found
    values = {value_of(op, QUEUE) for op in found.operations}
    puts = [op for op in operations if op.input[0] == QUEUE.puts and op.input[1] in values]
    if len(puts) == 2 and end(puts[0]) < puts[1].call:
        first, later = (shorten(literal(op.input[1])) for op in puts)
        found = replace(found, words=f"{NOT_FIFO}: {first} was enqueued before {later}")
    return cite_puts(found, operations, QUEUE)


def _is_invalid(operations: list[Operation]) -> bool:
    return isinstance(decide(operations, lambda: None), Refutation)


def _not_dequeued(operations: Sequence[Operation], pair: Sequence[Lifetime], draft: Contradiction) -> Contradiction:
    """Build the contradiction between an earlier value that was not dequeued in time and a later, observed one."""
    first, later = pair
    core = select_core(operations, pair, [], QUEUE, _is_invalid)
    order = f"{literal(first.value)} was enqueued before {literal(later.value)}"
    reason = f"{NOT_FIFO}: {order}, and no dequeue can have removed it in time"
    return cite_puts(replace(draft, operations=core, words=reason), operations, QUEUE)


def conflicting_pair(lifetimes: Sequence[Lifetime]) -> tuple[Lifetime, Lifetime] | None:
    """Return two values that must each precede the other, the earlier one first, or None."""
    return _overtaking_pair(lifetimes) or _pair_at_head(lifetimes)


def _overtaking_pair(lifetimes: Sequence[Lifetime]) -> tuple[Lifetime, Lifetime] | None:
    """Return a value, and one that was certainly enqueued after it but reached the head before it left; or None."""
    by_presence = sorted(lifetimes, key=lambda lifetime: lifetime.present_from)
    before = 0
    latest: Lifetime | None = None  # greatest ``last_call`` among the values certainly enqueued earlier
    for lifetime in sorted(lifetimes, key=lambda lifetime: lifetime.put.call):
        while by_presence[before].present_from < lifetime.put.call:
            if latest is None or by_presence[before].last_call > latest.last_call:
                latest = by_presence[before]
            before += 1
        if latest is not None and latest.last_call > lifetime.first_return:
            return latest, lifetime
    return None


def _pair_at_head(lifetimes: Sequence[Lifetime]) -> tuple[Lifetime, Lifetime] | None:
    """Return two values that must have been at the head at the same time, or None."""
    latest: Lifetime | None = None  # the last value that stayed at the head for some time
    stays = sorted(
        (lifetime for lifetime in lifetimes if lifetime.first_return < lifetime.last_call),
        key=lambda lifetime: lifetime.first_return,
    )
    for lifetime in stays:
        if latest is not None and latest.last_call > lifetime.first_return:
            return latest, lifetime
        latest = lifetime

    starts = [lifetime.first_return for lifetime in stays]
    for lifetime in lifetimes:
        if lifetime.first_return >= lifetime.last_call:
            place = bisect_left(starts, lifetime.last_call) - 1
            if place >= 0 and stays[place].last_call > lifetime.first_return:
                return stays[place], lifetime
    return None


@gc_paused()
def decide(operations: Sequence[Operation], tick: Callable[[], None]) -> list[Operation] | Refutation | None:
    """Return a linearization or a contradiction, or None if the assumptions do not hold or the check is undecided."""
    grouped = group_by_value(operations, QUEUE, tick)
    if grouped is None:
        return None
    if grouped.violation is not None:
        return _located(grouped.violation, grouped.violation.suspects, grouped)
    for lifetimes, is_conclusive in _take_assignments(grouped):
        order, left = _order_values(lifetimes, tick)
        if left:
            refused = _refute_by_cycle(left, grouped)
        else:
            instants = empty_instants(lifetimes, grouped.empty)
            if not isinstance(instants, Refutation):
                found = replay_order(sort_by_instant(_assign_instants(order, instants), []), Fifo(), QUEUE, grouped)
                if found is not None:
                    return found
                continue
            refused = _located(Refutation([], instants.reason), instants.suspects, grouped)
        if is_conclusive:
            return refused
    return None


def _located(refutation: Refutation, involved: Sequence[Operation], grouped: ValueHistory) -> Refutation:
    """Return ``refutation`` with the last reply of the ``involved`` operations as the likely offending one."""
    if grouped.unanswered:  # some prefixes are then undecided, so the explanation depends on which are tried
        return refutation
    last = max((op for op in involved if op.outcome is OK), key=end, default=None)
    return replace(refutation, likely_offending=last)


def _take_assignments(grouped: ValueHistory) -> Iterator[tuple[Sequence[Lifetime], bool]]:
    """Yield ways to assign the dequeues that have no response to values. Each comes with a flag that is true if its
    failure proves the history invalid."""
    lifetimes = grouped.lifetimes
    unanswered = grouped.unanswered
    untaken = [n for n, p in enumerate(lifetimes) if p.certain_take is None]
    untaken.sort(key=lambda number: lifetimes[number].present_from)
    assigned = list(lifetimes)
    staying = [number for number in untaken if lifetimes[number].take is None]
    for number, take in zip(staying, unanswered, strict=False):
        assigned[number] = lifetimes[number].taken_by(take)
    is_conclusive = not unanswered or (staying == untaken and not any(lifetimes[number].peeks for number in staying))
    yield assigned, is_conclusive
    if not is_conclusive:
        yield earliest_removals(lifetimes, unanswered), True


def _order_values(lifetimes: Sequence[Lifetime], tick: Callable[[], None]) -> tuple[list[Lifetime], list[Lifetime]]:
    """Return the values in a feasible queue order, and those left over because their ordering constraints conflict."""
    left = set(range(len(lifetimes)))
    by_presence = sorted(left, key=lambda n: lifetimes[n].present_from, reverse=True)
    by_return = sorted(left, key=lambda n: lifetimes[n].first_return, reverse=True)
    by_call = sorted(left, key=lambda n: lifetimes[n].put.call, reverse=True)
    called: list[tuple[float, int]] = []  # values whose enqueue is early enough, by ``last_call``
    order: list[Lifetime] = []

    while left:
        if len(order) % OPERATIONS_PER_TICK == 0:
            tick()

        # Values that are already ordered are removed lazily, when they reach the end of a list.
        while by_presence[-1] not in left:
            by_presence.pop()
        while by_return[-1] not in left:
            by_return.pop()
        while len(by_return) > 1 and by_return[-2] not in left:
            del by_return[-2]

        # A value can be next only if no other was certainly enqueued before it.
        known = lifetimes[by_presence[-1]].present_from
        while by_call and lifetimes[by_call[-1]].put.call <= known:
            number = by_call.pop()
            heapq.heappush(called, (lifetimes[number].last_call, number))
        while called and called[0][1] not in left:
            heapq.heappop(called)

        first = by_return[-1]  # checked separately: its own peeks may put ``first_return`` before ``last_call``
        behind = lifetimes[by_return[-2]].first_return if len(by_return) > 1 else NEVER
        if called and called[0][1] != first and called[0][0] <= lifetimes[first].first_return:
            number = called[0][1]
        elif lifetimes[first].put.call <= known and lifetimes[first].last_call <= behind:
            number = first
        else:
            return order, [lifetimes[number] for number in sorted(left)]
        left.remove(number)
        order.append(lifetimes[number])
    return order, []


def _refute_by_cycle(left: list[Lifetime], grouped: ValueHistory) -> Refutation:
    """Return the refutation by a cycle of values, each of which must precede the next."""
    path: list[Lifetime] = []
    at = left[0]
    while at not in path:
        path.append(at)
        before = _predecessor(at, left)
        assert before is not None
        at = before
    cycle = path[path.index(at) :]
    operations = [op for lifetime in cycle for op in lifetime.operations()]
    # Whether a value without an answered dequeue is still there depends on all other dequeues.
    is_certain = all(lifetime.take is not None and lifetime.take.output is not UNKNOWN for lifetime in cycle)
    refutation = Refutation(operations if is_certain else [], NOT_FIFO, basis=Basis.FIFO_ORDER)
    return _located(refutation, operations, grouped)


def _predecessor(lifetime: Lifetime, left: list[Lifetime]) -> Lifetime | None:
    """Return a value that must precede ``lifetime``, or None."""
    first = min(left, key=lambda other: other.present_from)
    if first.present_from < lifetime.put.call:
        return first
    others = (other for other in left if other is not lifetime)  # as in ``_order_values``
    first = min(others, key=lambda other: other.first_return)
    return first if first.first_return < lifetime.last_call else None


def _assign_instants(order: list[Lifetime], empty: list[tuple[float, Operation]]) -> list[Placed]:
    """Choose the time at which each operation takes effect, except for dequeues of unknown outcome."""
    placed: list[Placed] = []
    enqueued_at = dequeued_at = -NEVER
    instants = [instant for instant, _ in empty]
    order = sorted(order, key=lambda lifetime: bisect_left(instants, lifetime.present_until))
    before = 0  # the number of empty instants before this value
    for rank, lifetime in enumerate(order):
        take = lifetime.take
        for instant, op in empty[before : bisect_left(instants, lifetime.present_until)]:
            placed.append((instant, 2 * rank, -1, op))
            enqueued_at = dequeued_at = instant
            before += 1
        enqueued_at = max(enqueued_at, lifetime.put.call)
        placed.append((enqueued_at, 2 * rank, 0, lifetime.put))
        for peek in sorted(lifetime.peeks, key=by_call):
            dequeued_at = max(dequeued_at, enqueued_at, peek.call)
            placed.append((dequeued_at, 2 * rank + 1, 0, peek))
        if take is not None:
            dequeued_at = max(dequeued_at, enqueued_at, take.call)
            if take.outcome is OK:
                placed.append((dequeued_at, 2 * rank + 1, 1, take))
    placed.extend((instant, 2 * len(order), -1, op) for instant, op in empty[before:])
    return placed
