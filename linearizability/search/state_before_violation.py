"""The state before the first reply that no order explains, and the few calls that made it.

Theory of operation
-------------------
The operations that contradict each other whatever else happened (``core``) can be nearly all of them: a mutex that two
clients hold at once contradicts every acquire and release before it. People tell such a story in another way: "by then
the mutex was held, by this call, and yet that client got it". This module finds the parts of that story:

* the *offending* operation, whose return is the first that no order explains;
* an *order* that explains all returns before it, as long as any can be;
* the *states* to which all such orders lead (``frontier``), unless they are too many. Then there is only the order,
  which the model's fast check or the search finds for the history before that return;
* the calls *behind* the state: without them, or before them, the offending reply would have been possible.

*The calls behind the state.* The last calls of the order usually suffice to lead from the initial state to the same
one, if calls that are impossible by themselves are skipped: the last write to a register, the enqueues of the values
that are still in a queue. The shortest such ending is found by doubling its length, and is then reduced. If it is
longer than ``BEHIND_MOST``, only those of its calls are named without which the reply is possible: one of them, or the
oldest or the newest ones, such as the values before the one that left a queue. If there are none, it is the call after
which the reply was never possible again. Reads lead to no state and are ignored.

All work is counted in steps of the model and configurations, not in seconds, so the same history always has the same
explanation.
"""

from __future__ import annotations

import math
from collections.abc import Hashable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any, NamedTuple, TypeAlias

from linearizability.fast_check import FastCheck, FastResult
from linearizability.history import OK, Operation, Outcome, by_call
from linearizability.limits import Exhausted, Limits
from linearizability.model import Model
from linearizability.search.frontier import Frontier, followed
from linearizability.search.interning import KnownSteps, Steps
from linearizability.search.just_in_time import MOVES_AT_ONCE, Search
from linearizability.verdict import Verdict

BEHIND_MOST = 3
"""The most calls behind a state that are named: with the offending operation four, which a reader takes in at once."""

ENDING_MOST = 64
"""The longest ending of an order that is reduced: the work grows with its square."""

PREFIXES_TRIED = 3
"""How often an earlier return is taken for the offending one, if the history before the last one is invalid too."""

States: TypeAlias = tuple[int, ...]
"""The numbers of the states that are possible at one point of an order: several if the model is not deterministic."""


class Before(NamedTuple):
    """See the theory of operation.

    ``states`` is empty if they are too many; ``reached`` is the state to which ``order`` leads.
    ``reached``, ``behind`` and ``since`` are empty if they were not asked for. ``behind`` and ``order`` are in the
    order in which the operations take effect.
    ``is_short``: whether ``behind`` leads to the state by itself.
    ``since``: the call after which the reply was never possible again in ``order``; None if it never was.
    ``steps``: those that were computed on the way, for further searches.
    """

    offending: Operation
    order: tuple[Operation, ...]
    states: tuple[Hashable, ...]
    reached: Hashable
    behind: tuple[Operation, ...]
    is_short: bool
    since: Operation | None
    steps: Steps | None = None


def state_before(
    model: Model[Any],
    fast_check: FastCheck,
    operations: Sequence[Operation],
    offending: Operation | None,
    limits: Limits,
    spend: int,
    *,
    briefly: bool = False,
) -> Before | None:
    """The state before the first return that no order explains. None if it was not found.

    ``operations`` are one invalid partition, in the order of the calls. ``offending`` is an operation up to whose
    return it is known to be invalid, if one is known; with ``briefly`` a guess will do. ``spend`` bounds the
    configurations. ``briefly``: a reason is known, so the calls behind the state are not looked for; if the states are
    too many, only the model's fast check is asked for an order.

    Raises ``Exhausted`` only at the deadline or the memory cap of ``limits``.
    """
    states: tuple[Hashable, ...] = ()
    order: Sequence[Operation] | None = None
    bound = limits.within(spend)
    frontier = Frontier(model, bound, steps=None if briefly else KnownSteps(model, limits.tick))
    with suppress(Exhausted):
        offending = followed(frontier, operations, bound if briefly else None) or offending
        states, order = tuple(frontier.states()), frontier.order()
    limits.tick()
    if order is None and offending is not None and briefly:
        order = _fast_order(fast_check, operations, offending, limits)
    elif order is None and offending is not None:
        offending, order = _one_order(model, fast_check, operations, offending, limits, spend)
    if order is None or offending is None:
        return None
    if briefly:
        return Before(offending, tuple(order), states, None, (), False, None)
    return retold(model, order, states, offending, limits, steps=frontier.steps)


def located(model: Model[Any], operations: Sequence[Operation], limits: Limits, spend: int) -> Operation | None:
    """The operation whose return is the first that no order explains, which a search that looks ahead does not meet on
    its way; None if ``spend`` configurations are too few. Raises ``Exhausted`` as ``state_before`` does."""
    with suppress(Exhausted):
        search = Search(model, operations, limits.within(spend))
        search.run(MOVES_AT_ONCE)
        if search.verdict is Verdict.INVALID:
            search.locate()
            return search.offending
    limits.tick()
    return None


def retold(
    model: Model[Any],
    order: Sequence[Operation],
    states: tuple[Hashable, ...],
    offending: Operation,
    limits: Limits,
    beginnings: Sequence[Hashable] = (),
    steps: Steps | None = None,
) -> Before:
    """The story of an order that explains all returns before the offending one. ``beginnings``: the states in one of
    which it begins, if that is not the model's initial state. ``steps``: those of the search, to go on with.
    Raises ``Exhausted``."""
    replay = _Replay(steps or Steps(model, limits.tick))
    for state in beginnings:
        replay.initial = (replay.steps.number(state),)
        if len(replay.of(order)[1]) == len(order):
            break
    path = replay.path(order)
    reached = replay.steps.states[path[-1][0]]
    since = _since(replay, order, path, offending)
    behind = _behind(replay, order, path, offending, since)
    is_short = replay.of(behind)[0] == path[-1]
    return Before(offending, tuple(order), states, reached, tuple(behind), is_short, since, replay.steps)


def _fast_order(
    fast_check: FastCheck, operations: Sequence[Operation], offending: Operation, limits: Limits
) -> Sequence[Operation] | None:
    """An order that explains all returns before the offending one, if the model's fast check finds it at once."""
    past = next(_before(operations, offending))
    if not _offends(fast_check, operations, offending, limits):
        return None
    if not any(op.outcome is OK for op in past):
        return ()
    fast = fast_check(past, limits.tick)
    if fast is None or fast.verdict is not Verdict.VALID:
        return None
    recorded = {op.index: op for op in operations}
    return [recorded[op.index] for op in fast.order]


def _offends(fast_check: FastCheck, operations: Sequence[Operation], suspect: Operation, limits: Limits) -> bool:
    """Whether an invalid history is known to be so by the return of the suspect. The last return of a contradiction
    may be too early: a later reply may show that a value had stayed inside."""
    if all(op.ret is None or op.ret < _end(suspect) or op is suspect for op in operations):
        return True
    fast = fast_check(sorted([*next(_before(operations, suspect)), suspect], key=by_call), limits.tick)
    return fast is not None and fast.verdict is Verdict.INVALID


def _one_order(
    model: Model[Any],
    fast_check: FastCheck,
    operations: Sequence[Operation],
    offending: Operation,
    limits: Limits,
    spend: int,
) -> tuple[Operation, Sequence[Operation] | None]:
    """An order that explains all returns before the offending one, which may turn out to be an earlier one."""
    for _ in range(PREFIXES_TRIED):
        earlier = offending
        for past in _before(operations, offending):
            if not any(op.outcome is OK for op in past):
                return offending, ()
            fast = fast_check(past, limits.tick)
            if fast is not None and fast.verdict is Verdict.VALID:
                return offending, fast.order
            if fast is not None:
                earlier = min(earlier, *_up_to(fast), key=_end)
        if _end(earlier) >= _end(offending):
            break
        earlier = next(op for op in operations if op.index == earlier.index)
        if not _offends(fast_check, operations, earlier, limits):
            break
        offending = earlier
    with suppress(Exhausted):
        search = Search(model, next(_before(operations, offending)), limits.within(spend))
        search.run(MOVES_AT_ONCE)
        if search.verdict is Verdict.VALID:
            return offending, search.order()
    return offending, None


def _up_to(fast: FastResult) -> list[Operation]:
    """Operations up to whose return a history is most likely invalid."""
    known = [fast.offending]
    if fast.contradiction is not None:
        known += [fast.contradiction.offending, max(fast.contradiction.operations, key=_end)]
    return [op for op in known if op is not None and op.ret is not None]


def _end(op: Operation) -> float:
    return math.inf if op.ret is None else op.ret


def _before(operations: Sequence[Operation], offending: Operation) -> Iterator[list[Operation]]:
    """The history before the return of ``offending``, told in three ways: with the operations that returned later as
    uncertain, as certain, and without them. An order for any of them explains the returns before."""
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
        """The states after this operation; none if it is impossible."""
        number = self.steps.class_of(op)
        table = self.steps.table[number]
        found: dict[int, None] = {}
        for state in states:
            successors = table.get(state)
            found.update(dict.fromkeys(self.steps.compute(number, state) if successors is None else successors))
        return tuple(found)

    def path(self, order: Iterable[Operation]) -> list[States]:
        """The states at the beginning and after each operation."""
        path = [self.initial]
        for op in order:
            path.append(self.after(path[-1], op) or path[-1])
        return path

    def of(self, order: Iterable[Operation]) -> tuple[States, list[Operation]]:
        """The states after these operations, and the operations without those that are impossible."""
        states, possible = self.initial, []
        for op in order:
            after = self.after(states, op)
            if after:
                states = after
                possible.append(op)
        return states, possible

    def changes(self, op: Operation) -> bool:
        return not self.steps.read_only[self.steps.class_of(op)]


def _behind(
    replay: _Replay,
    order: Sequence[Operation],
    path: Sequence[States],
    offending: Operation,
    since: Operation | None,
) -> list[Operation]:
    """The calls behind the last state of the path; at most ``BEHIND_MOST``."""
    updates = [op for op in order if replay.changes(op)]
    if not updates or path[-1] == replay.initial:
        return [since] if since is not None else []
    ending = _ending(replay, updates, path[-1])
    if ending is not None and len(ending) <= BEHIND_MOST:
        return ending
    if ending is not None:
        needed = _without_which(replay, ending, offending)
        if needed:
            return needed
    if since is not None:
        return [since]
    return [next(order[place] for place in reversed(range(len(order))) if path[place] != path[place + 1])]


def _ending(replay: _Replay, updates: Sequence[Operation], wanted: States) -> list[Operation] | None:
    """The last updates that lead to the wanted states by themselves, without those that can be left out; None if they
    are more than ``ENDING_MOST``."""
    length = 1
    while True:
        states, found = replay.of(updates[-length:])
        if states == wanted:
            break
        if length >= min(len(updates), ENDING_MOST):
            return None
        length *= 2
    place = 0
    while place < len(found):
        states, less = replay.of(found[:place] + found[place + 1 :])
        if states == wanted:
            found = less
        else:
            place += 1
    return found


def _without_which(replay: _Replay, ending: Sequence[Operation], offending: Operation) -> list[Operation]:
    """The calls without which the offending reply is possible: a single one, or the ends of the shortest run of the
    oldest or the newest calls, with the call next to it; none if there are none."""

    def is_possible_without(first: int, last: int) -> bool:
        states, _ = replay.of([*ending[:first], *ending[last:]])
        return bool(replay.after(states, offending))

    count = len(ending)
    for place in reversed(range(count)):
        if is_possible_without(place, place + 1):
            return [ending[place]]
    for length in range(2, count):
        if is_possible_without(0, length):
            return [ending[0], ending[length]]
        if is_possible_without(count - length, count):
            return [ending[count - length - 1], ending[count - length]]
    return []


def _since(
    replay: _Replay, order: Sequence[Operation], path: Sequence[States], offending: Operation
) -> Operation | None:
    """The call since which the offending reply is impossible; None if it never was possible."""
    for place in reversed(range(len(order))):
        if path[place] != path[place + 1] and replay.after(path[place], offending):
            return order[place]
    return None
