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
from linearizability.fast_paths.minimal_conflicts import named, reduced, with_arrivals
from linearizability.fast_paths.removal_deadlines import soonest
from linearizability.fast_paths.replay import Fifo, carried_out
from linearizability.fast_paths.value_lifetimes import (
    Gathered,
    Passage,
    Verbs,
    bare_instants,
    gather,
    not_empty,
    value_of,
)
from linearizability.history import OK, UNKNOWN, Operation, by_call
from linearizability.limits import collector_paused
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
    gathered = gather(operations, VERBS, tick)
    assert gathered is not None
    told = Contradiction((), IN_ANOTHER_ORDER, offending=offending)
    taken = [p for p in gathered.passages if p.take is not None and p.take.outcome is OK]
    pair = None if offending is not None and offending.input[0] == "empty" else pair_of(taken)
    if pair is not None:
        return _reduced(model, operations, [op for passage in pair for op in passage.operations()], told)
    passages = next(passages for passages, is_exact in _completions(gathered) if is_exact)
    early = [op for op in gathered.empty if offending is None or end(op) <= end(offending)]
    for empty in (early, gathered.empty):
        refused = bare_instants(passages, empty)
        if isinstance(refused, Refused):
            found = not_empty(
                passages, refused.suspects[0], "queue", lambda few, op: named(operations, few, [op], VERBS, _is_invalid)
            )
            return found and replace(found, offending=offending)
    pair = pair_of(passages)
    return None if pair is None else _still_there(operations, pair, told)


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
    return with_arrivals(found, operations, VERBS)


def _is_invalid(operations: list[Operation]) -> bool:
    return isinstance(decide(operations, lambda: None), Refused)


def _still_there(operations: Sequence[Operation], pair: Sequence[Passage], told: Contradiction) -> Contradiction:
    """Build the contradiction between an earlier value that was not dequeued in time and a later, observed one."""
    first, later = pair
    core = named(operations, pair, [], VERBS, _is_invalid)
    order = f"{literal(first.value)} came before {literal(later.value)}"
    words = f"{IN_ANOTHER_ORDER}: {order}, and no dequeue can have taken it in time"
    return with_arrivals(replace(told, operations=core, words=words), operations, VERBS)


def pair_of(passages: Sequence[Passage]) -> tuple[Passage, Passage] | None:
    """Return two values that must each precede the other, the earlier one first, or None."""
    by_known = sorted(passages, key=lambda passage: passage.known)
    before = 0
    latest: Passage | None = None  # greatest ``asked`` among the values certainly enqueued earlier
    for passage in sorted(passages, key=lambda passage: passage.put.call):
        while by_known[before].known < passage.put.call:
            if latest is None or by_known[before].asked > latest.asked:
                latest = by_known[before]
            before += 1
        if latest is not None and latest.asked > passage.gone:
            return latest, passage
    latest = None  # the last value that stayed at the head for some time
    stays = sorted((each for each in passages if each.gone < each.asked), key=lambda passage: passage.gone)
    for passage in stays:
        if latest is not None and latest.asked > passage.gone:
            return latest, passage
        latest = passage
    starts = [passage.gone for passage in stays]
    for passage in passages:
        if passage.gone >= passage.asked:
            place = bisect_left(starts, passage.asked) - 1
            if place >= 0 and stays[place].asked > passage.gone:
                return stays[place], passage
    return None


@collector_paused()
def decide(operations: Sequence[Operation], tick: Callable[[], None]) -> list[Operation] | Refused | None:
    """Return a linearization or a contradiction, or None if the assumptions do not hold or the check is undecided."""
    gathered = gather(operations, VERBS, tick)
    if gathered is None or gathered.fault is not None:
        return gathered and gathered.fault
    for passages, is_exact in _completions(gathered):
        order, left = _in_order(passages, tick)
        if left:
            refused = Refused(_circle(left), IN_ANOTHER_ORDER)
        else:
            instants = bare_instants(passages, gathered.empty)
            if not isinstance(instants, Refused):
                found = carried_out(by_instants(_placed(order, instants), []), Fifo(), VERBS, gathered)
                if found is not None:
                    return found
                continue
            refused = Refused([], instants.words)
        if is_exact:
            return refused
    return None


def _completions(gathered: Gathered) -> Iterator[tuple[Sequence[Passage], bool]]:
    """Yield alternative assignments of the dequeues without a response, each with whether its failure is conclusive."""
    passages, unanswered = gathered.passages, gathered.unanswered
    open_ones = [n for n, p in enumerate(passages) if p.take is None or p.take.outcome is not OK]
    open_ones.sort(key=lambda number: passages[number].known)
    completed = list(passages)
    staying = [number for number in open_ones if passages[number].take is None]
    for number, take in zip(staying, unanswered, strict=False):
        completed[number] = passages[number].taken_by(take)
    is_exact = not unanswered or (staying == open_ones and not any(passages[number].looks for number in staying))
    yield completed, is_exact
    if not is_exact:
        yield soonest(passages, unanswered), True


def _in_order(passages: Sequence[Passage], tick: Callable[[], None]) -> tuple[list[Passage], list[Passage]]:
    """Order the values greedily; return that order and the leftover values, each of which must follow another."""
    left = set(range(len(passages)))
    by_known = sorted(left, key=lambda n: passages[n].known, reverse=True)
    by_gone = sorted(left, key=lambda n: passages[n].gone, reverse=True)
    by_call = sorted(left, key=lambda n: passages[n].put.call, reverse=True)
    called: list[tuple[float, int]] = []  # values whose enqueue is early enough, by ``asked``
    order: list[Passage] = []
    while left:
        if len(order) % OPERATIONS_PER_TICK == 0:
            tick()
        while by_known[-1] not in left:
            by_known.pop()
        while by_gone[-1] not in left:
            by_gone.pop()
        while len(by_gone) > 1 and by_gone[-2] not in left:
            del by_gone[-2]
        known = passages[by_known[-1]].known
        while by_call and passages[by_call[-1]].put.call <= known:
            number = by_call.pop()
            heapq.heappush(called, (passages[number].asked, number))
        while called and called[0][1] not in left:
            heapq.heappop(called)
        first = by_gone[-1]  # checked by itself: its own peeks may make it ``gone`` before it is ``asked``
        behind = passages[by_gone[-2]].gone if len(by_gone) > 1 else NEVER
        if called and called[0][1] != first and called[0][0] <= passages[first].gone:
            number = called[0][1]
        elif passages[first].put.call <= known and passages[first].asked <= behind:
            number = first
        else:
            return order, [passages[number] for number in sorted(left)]
        left.remove(number)
        order.append(passages[number])
    return order, []


def _circle(left: list[Passage]) -> list[Operation]:
    """Return the operations on a cycle of values, each of which must precede the next."""
    path: list[Passage] = []
    at = left[0]
    while at not in path:
        path.append(at)
        before = _before(at, left)
        assert before is not None
        at = before
    circle = path[path.index(at) :]
    if any(passage.take is None or passage.take.output is UNKNOWN for passage in circle):
        return []  # whether that value is still there depends on all other dequeues
    return [op for passage in circle for op in passage.operations()]


def _before(passage: Passage, left: list[Passage]) -> Passage | None:
    """Return a value that must precede ``passage``, or None."""
    first = min(left, key=lambda other: other.known)
    if first.known < passage.put.call:
        return first
    others = (other for other in left if other is not passage)  # its own peeks may make it gone before it is asked
    first = min(others, key=lambda other: other.gone)
    return first if first.gone < passage.asked else None


def _placed(order: list[Passage], empty: list[tuple[float, Operation]]) -> list[Placed]:
    """Assign an instant to every operation except dequeues of unknown outcome."""
    placed: list[Placed] = []
    came = went = -NEVER
    instants = [instant for instant, _ in empty]
    order = sorted(order, key=lambda passage: bisect_left(instants, passage.until))
    before = 0  # the number of empty instants before this value
    for rank, passage in enumerate(order):
        take = passage.take
        for instant, op in empty[before : bisect_left(instants, passage.until)]:
            placed.append((instant, 2 * rank, -1, op))
            came = went = instant
            before += 1
        came = max(came, passage.put.call)
        placed.append((came, 2 * rank, 0, passage.put))
        for look in sorted(passage.looks, key=by_call):
            went = max(went, came, look.call)
            placed.append((went, 2 * rank + 1, 0, look))
        if take is not None:
            went = max(went, came, take.call)
            if take.outcome is OK:
                placed.append((went, 2 * rank + 1, 1, take))
    placed.extend((instant, 2 * len(order), -1, op) for instant, op in empty[before:])
    return placed
