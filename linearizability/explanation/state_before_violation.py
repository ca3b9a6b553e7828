"""Finds the object's state just before the first impossible reply, and the few calls that led to that state.

Theory of operation
-------------------
A minimal core can be most of a history: two holders of a mutex contradict every earlier acquire and release. It is
clearer to report "the mutex was held by this call, but that client acquired it". Such an explanation consists of:

* the *offending* operation, whose return is the first that no order explains;
* an *order* that explains all earlier returns;
* the *states* to which all such orders lead (``frontier``). If there are too many, the order comes from the model's
  fast path or the search instead;
* the calls *behind* the state, without which the offending reply would have been possible.

A short suffix of the order usually leads from the initial state to the same state if illegal calls are skipped: the
last write to a register, or the enqueues of the values still in a queue. The suffix is found by doubling and then
minimized; reads are ignored. If it is still too long, only calls whose removal makes the reply possible are reported,
or else the call after which the reply was never possible again.

Work is limited in steps and configurations, not in seconds, so a history always gets the same explanation.
"""

import math
from collections.abc import Hashable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import accumulate
from typing import Any, NamedTuple, TypeAlias

from linearizability.fast_check import FastCheck, FastResult
from linearizability.history import OK, Operation, Outcome, by_call
from linearizability.limits import Exhausted, Limits
from linearizability.model import Model
from linearizability.search.frontier import MAX_WIDTH, Frontier, feed
from linearizability.search.guided_search import GuidedSearch
from linearizability.search.just_in_time import UNLIMITED_MOVES
from linearizability.search.step_cache import CachingSteps, Steps
from linearizability.shrinking import shrink
from linearizability.verdict import Verdict

MAX_CAUSES = 3
"""The maximum number of calls that are reported as the cause of a state."""

MAX_SUFFIX = 64
"""The longest suffix that is minimized; the work is quadratic in its length."""

MAX_TRIAL_STATES = 16
"""The states that a replay of some updates keeps. Without the reads, those of a nondeterministic model multiply."""

PREFIXES_TRIED = 3
"""How often the offending return is moved earlier because the history before it is invalid too."""

States: TypeAlias = tuple[int, ...]
"""The numbers of the possible states at one point of an order; several if the model is nondeterministic."""


class StateBefore(NamedTuple):
    """The object's state just before the first impossible reply, with an order and the calls that led to it.
    ``reached``, ``causes`` and ``since`` are empty in a brief explanation."""

    offending: Operation
    order: tuple[Operation, ...]
    states: tuple[Hashable, ...]  # empty if there are too many
    reached: Hashable  # the state to which ``order`` leads
    causes: tuple[Operation, ...]  # in the order in which they take effect
    is_short: bool  # whether ``causes`` alone leads to that state
    since: Operation | None  # the call after which the reply stays impossible; None if it was never possible
    steps: Steps | None = None  # for reuse by further searches
    source: Operation | None = None  # if the reply is a read, the last update that led to the state which it shows
    producers: tuple[Operation, ...] = ()  # the last call that changed the state, or ``causes`` if they rebuild it


def state_before(
    model: Model[Any],
    fast_check: FastCheck,
    operations: Sequence[Operation],
    offending: Operation | None,
    limits: Limits,
    budget: int,
    *,
    is_brief: bool = False,
) -> StateBefore | None:
    """Return the object's state just before the first impossible reply of an invalid partition; None if not found.

    ``operations`` must be in call order. ``offending``, if given, is a return up to which they are invalid. ``budget``
    limits the configurations. With ``is_brief``, ``offending`` may be a guess, the calls behind the state are not
    computed, and only the model's fast path is used if there are too many states. Raise ``Exhausted`` only at the
    deadline or memory cap.
    """
    states: tuple[Hashable, ...] = ()
    order: Sequence[Operation] | None = None
    bound = limits.for_subtask(budget)
    frontier = Frontier(model, bound, steps=None if is_brief else CachingSteps(model, limits.tick))
    with suppress(Exhausted):
        offending = feed(frontier, operations, bound if is_brief else None) or offending
        states = tuple(frontier.states())
        order = frontier.order()
    limits.tick()

    if order is None and offending is not None and is_brief:
        order = _fast_order(fast_check, operations, offending, limits)
    elif order is None and offending is not None:
        offending, order = _one_order(model, fast_check, operations, offending, limits, budget)

    if order is None or offending is None:
        return None
    if is_brief:
        replay = _Replay(frontier.steps)
        source = _source(replay, order, replay.path(order), offending) if states else None  # its steps are cached
        return StateBefore(offending, tuple(order), states, None, causes=(), is_short=False, since=None, source=source)
    if not states and not _Replay(frontier.steps).is_narrow(order):
        return None
    return explain_order(model, order, states, offending, limits, steps=frontier.steps)


def locate_violation(
    model: Model[Any], operations: Sequence[Operation], limits: Limits, budget: int
) -> Operation | None:
    """Return the operation at whose return the history becomes invalid; None if ``budget`` search states run out.

    A search that prunes by looking ahead needs this extra step. Raise ``Exhausted`` only at the deadline or memory cap.
    """
    with suppress(Exhausted):
        search = GuidedSearch(model, operations, limits.for_subtask(budget))
        search.run(UNLIMITED_MOVES)
        if search.verdict is Verdict.INVALID:
            search.locate()
            return search.offending
    limits.tick()
    return None


def explain_order(
    model: Model[Any],
    order: Sequence[Operation],
    states: tuple[Hashable, ...],
    offending: Operation,
    limits: Limits,
    start_states: Sequence[Hashable] = (),
    steps: Steps | None = None,
) -> StateBefore:
    """Replay ``order`` to find the state and calls that make ``offending`` impossible. May raise ``Exhausted``.

    ``start_states`` are the possible start states, if not the model's initial state. ``steps`` can be reused from a
    search.
    """
    replay = _Replay(steps or Steps(model, limits.tick))
    for state in start_states:
        replay.initial = (replay.steps.number(state),)
        if len(replay.apply(order, max_states=None)[1]) == len(order):
            break

    path = replay.path(order)
    reached = replay.steps.states[path[-1][0]]
    since = _last_blocking_call(replay, order, path, offending)
    causes = _causes(replay, order, path, offending, since)
    is_short = replay.apply(causes)[0] == path[-1]

    # Calls that give the same state did not produce it if it has changed since.
    changed = _last_change(replay, order, path)
    producers = [] if changed is None else [order[changed]]
    if is_short and causes and causes[-1] in order[changed:]:
        producers = causes
    return StateBefore(
        offending,
        tuple(order),
        states,
        reached,
        causes=tuple(causes),
        is_short=is_short,
        since=since,
        steps=replay.steps,
        source=_source(replay, order, path, offending),
        producers=tuple(producers),
    )


def _fast_order(
    fast_check: FastCheck, operations: Sequence[Operation], offending: Operation, limits: Limits
) -> Sequence[Operation] | None:
    """Return a legal order of the history before ``offending`` returns, if the model's fast check finds one."""
    prefix = next(_prefix_variants(operations, offending))
    if not _is_invalid_by(fast_check, operations, offending, limits):
        return None
    if not any(op.outcome is OK for op in prefix):
        return ()
    fast = fast_check(prefix, limits.tick)
    if fast is None or fast.verdict is not Verdict.VALID:
        return None
    recorded = {op.index: op for op in operations}
    return [recorded[op.index] for op in fast.order]


def _is_invalid_by(fast_check: FastCheck, operations: Sequence[Operation], suspect: Operation, limits: Limits) -> bool:
    """Return whether an invalid history is provably already invalid at the time when ``suspect`` returns.

    The last return of a contradiction can be too early: only a later reply may prove that a value was still there.
    """
    if all(op.ret is None or op.ret < _return_time(suspect) or op is suspect for op in operations):
        return True
    fast = fast_check(sorted([*next(_prefix_variants(operations, suspect)), suspect], key=by_call), limits.tick)
    return fast is not None and fast.verdict is Verdict.INVALID


def _one_order(
    model: Model[Any],
    fast_check: FastCheck,
    operations: Sequence[Operation],
    offending: Operation,
    limits: Limits,
    budget: int,
) -> tuple[Operation, Sequence[Operation] | None]:
    """Return ``offending`` (or an earlier impossible operation) and a legal order up to its return, if one is found."""
    for _ in range(PREFIXES_TRIED):
        earlier = offending
        for prefix in _prefix_variants(operations, offending):
            if not any(op.outcome is OK for op in prefix):
                return offending, ()
            fast = fast_check(prefix, limits.tick)
            if fast is not None and fast.verdict is Verdict.VALID:
                return offending, fast.order
            if fast is not None:
                earlier = min(earlier, *_likely_offenders(fast), key=_return_time)
        if _return_time(earlier) >= _return_time(offending):
            break
        earlier = next(op for op in operations if op.index == earlier.index)
        if not _is_invalid_by(fast_check, operations, earlier, limits):
            break
        offending = earlier
    with suppress(Exhausted):
        search = GuidedSearch(model, next(_prefix_variants(operations, offending)), limits.for_subtask(budget))
        search.run(UNLIMITED_MOVES)
        if search.verdict is Verdict.VALID:
            return offending, search.order()
    return offending, None


def _likely_offenders(fast: FastResult) -> list[Operation]:
    """Return operations at whose return the history is probably already invalid."""
    known = [fast.offending]
    if fast.contradiction is not None:
        known += [fast.contradiction.offending, max(fast.contradiction.operations, key=_return_time)]
    return [op for op in known if op is not None and op.ret is not None]


def _return_time(op: Operation) -> float:
    return math.inf if op.ret is None else op.ret


def _prefix_variants(operations: Sequence[Operation], offending: Operation) -> Iterator[list[Operation]]:
    """Yield three versions of the history before ``offending`` returns; if any is linearizable, so is that prefix.

    Operations that returned later are uncertain in the first, certain in the second, and omitted in the third.
    """
    end = offending.ret or 0
    called = [op for op in operations if op.call <= end and op is not offending]

    def is_past(op: Operation) -> bool:
        return op.ret is not None and (op.ret < end or (op.ret == end and op.call <= offending.call))

    yield [op if is_past(op) else replace(op, ret=None, outcome=Outcome.UNKNOWN) for op in called]
    yield called
    yield [op for op in called if is_past(op)]


class _Replay:
    """Replays operations from the model's initial state."""

    def __init__(self, steps: Steps) -> None:
        self.steps = steps
        self.initial: States = (steps.initial(),)

    def after(self, states: States, op: Operation) -> States:
        """Return the states after an operation; empty if it is illegal."""
        number = self.steps.class_of(op)
        return tuple(dict.fromkeys([after for state in states for after in self.steps.after(number, state)]))

    def is_narrow(self, order: Iterable[Operation]) -> bool:
        """Return whether an order never has more possible states than a frontier may, so that ``path`` is feasible."""
        return all(len(states) <= MAX_WIDTH for states in accumulate(order, self.after, initial=self.initial))

    def path(self, order: Iterable[Operation]) -> list[States]:
        """Return the states at the start and after each operation."""
        path = [self.initial]
        for op in order:
            path.append(self.after(path[-1], op) or path[-1])
        return path

    def apply(
        self, order: Iterable[Operation], max_states: int | None = MAX_TRIAL_STATES
    ) -> tuple[States, list[Operation]]:
        """Apply the operations, skipping illegal ones. Return the final states and the operations applied."""
        states = self.initial
        possible = []
        for op in order:
            after = self.after(states, op)
            if after:
                states = after[:max_states]
                possible.append(op)
        return states, possible


def _causes(
    replay: _Replay,
    order: Sequence[Operation],
    path: Sequence[States],
    offending: Operation,
    since: Operation | None,
) -> list[Operation]:
    """Return at most ``MAX_CAUSES`` operations of ``order`` that are responsible for the state in which it ends."""
    updates = [op for op in order if not replay.steps.read_only[replay.steps.class_of(op)]]
    if not updates or path[-1] == replay.initial:
        return [since] if since is not None else []
    suffix = _suffix(replay, updates, path[-1])
    if suffix is not None and len(suffix) <= MAX_CAUSES:
        return suffix
    if suffix is not None and (needed := _blocking_calls(replay, suffix, offending)):
        return needed
    if since is not None:
        return [since]
    return [next(order[place] for place in reversed(range(len(order))) if path[place] != path[place + 1])]


def _last_change(replay: _Replay, order: Sequence[Operation], path: Sequence[States]) -> int | None:
    """Return the place in ``order`` of the call that left the first of the final states; None if none changed it."""
    state = path[-1][0]
    for place in reversed(range(len(order))):
        if path[place] == (state,):
            continue
        # A reply that only rules out other states of a nondeterministic model changes nothing.
        if state not in path[place] or state not in replay.after((state,), order[place]):
            return place
    return None


def _suffix(replay: _Replay, updates: Sequence[Operation], wanted: States) -> list[Operation] | None:
    """Return a few of the last ``updates`` that alone lead to ``wanted``; None if the last ``MAX_SUFFIX`` do not."""
    length = 1
    while True:
        states, found = replay.apply(updates[-length:])
        if states == wanted:
            break
        if length >= min(len(updates), MAX_SUFFIX):
            return None
        length *= 2
    needed = shrink(found, lambda rest: replay.apply(rest)[0] == wanted)
    return replay.apply(needed.items)[1]


def _blocking_calls(replay: _Replay, suffix: Sequence[Operation], offending: Operation) -> list[Operation]:
    """Return calls whose removal makes the offending reply possible, if there are any.

    If removing one call suffices, return it. Otherwise find the shortest run of oldest or newest calls that suffices,
    and return the run's first call and the remaining call next to the run.
    """

    def is_possible_without(first: int, last: int) -> bool:
        states, _ = replay.apply([*suffix[:first], *suffix[last:]])
        return bool(replay.after(states, offending))

    count = len(suffix)
    for place in reversed(range(count)):
        if is_possible_without(place, place + 1):
            return [suffix[place]]
    for length in range(2, count):
        if is_possible_without(0, length):
            return [suffix[0], suffix[length]]
        if is_possible_without(count - length, count):
            return [suffix[count - length - 1], suffix[count - length]]
    return []


def _source(
    replay: _Replay, order: Sequence[Operation], path: Sequence[States], offending: Operation
) -> Operation | None:
    """Return the operation in ``order`` that last made the read ``offending`` legal, if there is one."""
    if not replay.steps.model.is_read_only(offending.input):
        return None
    for place in reversed(range(len(order))):
        before, after = path[place : place + 2]
        if before != after and replay.after(after, offending) and not replay.after(before, offending):
            return order[place]
    return None


def _last_blocking_call(
    replay: _Replay, order: Sequence[Operation], path: Sequence[States], offending: Operation
) -> Operation | None:
    """Return the operation in ``order`` that last made ``offending`` illegal; None if it was never legal."""
    for place in reversed(range(len(order))):
        if path[place] != path[place + 1] and replay.after(path[place], offending):
            return order[place]
    return None
