"""Checks a collection's history in which clients *drain* it: they remove values one by one until it is empty.

A drain is not atomic. Jepsen lets all clients drain at once, and each gets some of the values. So a drain is replaced
by its *steps*: a removal for each value, and then one that finds the collection empty. A drain without a reply becomes
as many removals of unknown outcome as there are values that nobody is known to have removed.

Intervals cannot say that steps follow each other, unless nothing else begins or ends during the drain. So the fast
check runs with *wide* steps, which all have the drain's interval: if those are invalid, so is the history. It then runs
with *narrow* ones, which follow each other at likely instants: if those are valid, so is the history. Next, each drain
is checked without the others. What remains is searched with a model that enforces the order of the steps.
"""

import heapq
import math
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Any, NamedTuple, Protocol, TypeAlias

from linearizability.explanation.explanation import Violation, explain_violation
from linearizability.fast_check import Contradiction, FastResult, decided
from linearizability.history import OK, UNKNOWN, Operation, Outcome, by_call
from linearizability.limits import Exhausted, Limits, ticking
from linearizability.message import prefixed
from linearizability.model import Model
from linearizability.search import DEFAULT_ENGINE, find_engine
from linearizability.search.witness import replay_error
from linearizability.values import literal, shorten
from linearizability.verdict import Verdict

DRAIN = "drain"

METHOD = "drain-steps"

MOVES_PER_TURN = 10_000


class Drainable(Protocol):
    """What this check uses of a ``queue.Collection``."""

    puts: str
    takes: str
    has_order: bool

    def init(self) -> Any: ...

    def step(self, state: Any, input: Any, output: Any) -> Iterable[Any]: ...

    def is_read_only(self, input: Any) -> bool: ...

    def describe_operation(self, operation: Operation) -> str: ...

    def describe_state(self, state: Any) -> str: ...

    def removal_key(self, put: Operation) -> Any: ...

    def check_unique_values(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None: ...


def check(model: Drainable, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult:
    """Decide a partition that has drains. Raise ``Exhausted`` at a limit."""
    # In a prefix of the history, a drain that is still running may have taken only some of its values.
    operations = [
        replace(op, output=UNKNOWN) if op.input[0] == DRAIN and op.outcome is not OK else op for op in operations
    ]
    history = _Steps(model, operations, tick)
    stepwise = _Stepwise(model)
    wide = history.wide()

    found = decided(model.check_unique_values(wide, tick))
    if found is not None and found.verdict is Verdict.INVALID and found.contradiction is not None:
        return history.invalid(found.contradiction)
    if found is not None and found.verdict is Verdict.VALID and history.follows_steps(found.order):
        return history.valid(found.order)

    narrow = history.narrow()
    found = None if narrow is None else model.check_unique_values(narrow, tick)
    if found is not None and found.verdict is Verdict.VALID and history.follows_steps(found.order):
        return history.valid(found.order)

    for own in _single_drains(model, operations):
        alone = _Steps(model, own, tick)
        found = model.check_unique_values(alone.wide(), tick)
        if found is not None and found.verdict is Verdict.INVALID and found.contradiction is not None:
            return alone.invalid(found.contradiction)

    def clock() -> float:
        tick()  # the deadline is the caller's
        return 0.0

    limits = Limits(clock, math.inf)
    search = find_engine(DEFAULT_ENGINE)(stepwise, wide, limits)
    while not search.run(MOVES_PER_TURN):
        tick()
    if search.verdict is Verdict.INVALID:
        violation = Violation(wide, "", search.offending, None, search.configurations, False)
        finding = explain_violation(stepwise, violation, limits, explain=True)
        return history.invalid(Contradiction(finding.core, finding.reason, is_minimal=finding.core_is_minimal))

    order = search.order()
    if fault := replay_error(stepwise, wide, order, tick):
        raise Exhausted(f"the order found for the drains failed its replay ({fault}): the checker is wrong")
    return history.valid(order)


def _single_drains(model: Drainable, operations: Sequence[Operation]) -> Iterator[list[Operation]]:
    """Yield each answered drain with the insertions of its values, if no value is inserted twice.

    A valid history stays valid without the other values, and the drain's steps then overlap less.
    """
    inserted = [op for op in operations if op.input[0] == model.puts]
    puts = {op.input[1]: op for op in inserted}
    if len(puts) < len(inserted):
        return
    for drain in operations:
        if drain.input[0] == DRAIN and drain.output is not UNKNOWN:
            yield sorted([drain, *(puts[value] for value in set(drain.output) if value in puts)], key=by_call)


class _StepIndex(int):
    """The unique index of a step. Messages show the index of its drain instead, which is the one in the file."""

    drain: int

    def __repr__(self) -> str:
        return repr(self.drain)


class _Position(NamedTuple):
    """The argument of a step of an answered drain: how many steps must precede it, or None if any number may."""

    drain: int
    after: int | None


Progress: TypeAlias = frozenset[tuple[int, int]]
"""The number of values that each unfinished drain has removed."""


def _advance(progress: Progress, f: str, position: _Position) -> Progress | None:
    """Return the progress after a step, or None if it is not that step's turn."""
    counts = dict(progress)
    done = counts.pop(position.drain, 0)
    if position.after not in (None, done):
        return None
    if f != "empty":
        counts[position.drain] = done + 1
    return frozenset(counts.items())


class _Stepwise(Model[tuple[Any, Progress]]):
    """A collection that also requires the steps of each drain to happen in their order."""

    def __init__(self, model: Drainable) -> None:
        self._model = model

    def init(self) -> tuple[Any, Progress]:
        return self._model.init(), frozenset()

    def step(self, state: tuple[Any, Progress], input: Any, output: Any) -> Iterable[tuple[Any, Progress]]:
        contents, progress = state
        f, argument = input
        after = _advance(progress, f, argument) if type(argument) is _Position else progress
        return [] if after is None else [(each, after) for each in self._model.step(contents, input, output)]

    def is_read_only(self, input: Any) -> bool:
        return type(input[1]) is not _Position and self._model.is_read_only(input)

    def describe_operation(self, operation: Operation) -> str:
        prefix = "in a drain, " if type(operation.index) is _StepIndex else ""
        return prefix + self._model.describe_operation(operation)

    def describe_state(self, state: tuple[Any, Progress]) -> str:
        return self._model.describe_state(state[0])


class _Steps:
    """A history with steps in place of its drains. Each instant is stretched, so that all steps fit into it."""

    def __init__(self, model: Drainable, operations: Sequence[Operation], tick: Callable[[], None]) -> None:
        self._model = model
        self._recorded = {op.index: op for op in operations}
        self._next_index = max(self._recorded) + 1
        drains = [op for op in operations if op.input[0] == DRAIN]
        drained = sum(len(op.output) for op in drains if op.output is not UNKNOWN)
        self._scale = drained + len(drains) + 2
        self._others = [self._stretched(op) for op in ticking(operations, tick) if op.input[0] != DRAIN]
        self._puts = {op.input[1]: op for op in self._others if op.input[0] == model.puts}

        puts = sum(op.input[0] == model.puts for op in operations)
        takes = sum(op.input[0] == model.takes and op.outcome is OK and op.output is not UNKNOWN for op in operations)
        instants = sorted(instant for op in operations for instant in (op.call, op.ret) if instant is not None)
        self._overlapped: list[list[Operation]] = []  # the steps of each drain during which something begins or ends
        has_endless_drain = False
        for drain in drains:
            tick()
            if drain.output is UNKNOWN:
                if not has_endless_drain:  # the first can do whatever a later one can
                    self._others += self._possible_removals(drain, puts - takes - drained)
                has_endless_drain |= drain.ret is None
                if drain.outcome is OK:
                    self._others.append(self._step(drain, ("empty", None), None))
            elif bisect_right(instants, _end(drain)) - bisect_left(instants, drain.call) > 2:
                self._overlapped.append(self._steps_of(drain))
            else:
                self._others += [_at(step, step.call + number) for number, step in enumerate(self._steps_of(drain))]

    def wide(self) -> list[Operation]:
        return sorted([*self._others, *(step for steps in self._overlapped for step in steps)], key=by_call)

    def narrow(self) -> list[Operation] | None:
        """Return the history with steps that follow each other, or None if this attempt does not fit the intervals."""
        if not self._overlapped or any(step.output not in self._puts for s in self._overlapped for step in s[:-1]):
            return None

        narrowed = list(self._others)
        for group in _overlapping_groups(self._overlapped):
            removals = self._merged_removals(group) if self._model.has_order else self._early_removals(group)
            last_removal: dict[int, int] = {}
            for step in removals:
                narrowed.append(step)
                drain = step.input[1].drain
                last_removal[drain] = max(last_removal.get(drain, step.call), step.call)
            for *_, empty in group:
                call = last_removal.get(empty.input[1].drain, empty.call - 1) + 1
                if call > _end(empty):
                    return None
                narrowed.append(replace(empty, call=call))
        return sorted(narrowed, key=by_call)

    def _early_removals(self, group: list[list[Operation]]) -> Iterator[Operation]:
        """Remove each value as soon as possible, which never harms if values may leave in any order."""
        for steps in group:
            for step in steps[:-1]:
                yield _at(step, max(step.call, self._puts[step.output].call))

    def _merged_removals(self, group: list[list[Operation]]) -> Iterator[Operation]:
        """Interleave concurrent drains by the order in which their values are likely to leave."""

        def key(step: Operation) -> Any:
            return self._model.removal_key(self._puts[step.output])

        instant = group[0][0].call
        for step in heapq.merge(*(steps[:-1] for steps in group), key=key):
            instant = max(instant + 1, step.call, self._puts[step.output].call)
            yield _at(step, instant)

    def follows_steps(self, order: Sequence[Operation]) -> bool:
        """Return whether an order has the steps of each drain in their turns."""
        progress: Progress | None = frozenset()
        for op in order:
            if progress is not None and type(op.input[1]) is _Position:
                progress = _advance(progress, *op.input)
        return progress is not None

    def valid(self, order: Sequence[Operation]) -> FastResult:
        """Return the result for a replayed order. In the witness, a drain has the place of its last step."""
        return FastResult(Verdict.VALID, METHOD, self._as_recorded(reversed(order))[::-1], is_replayed=True)

    def invalid(self, found: Contradiction) -> FastResult:
        operations = tuple(sorted(self._as_recorded(found.operations), key=by_call))
        ends = (op for op in found.operations if isinstance(op.index, _StepIndex) and op.input[0] == "empty")
        drains = self._as_recorded(ends)
        words = prefixed(self._loss_sentence(drains[0]), found.words) if drains else found.words
        contradiction = Contradiction(operations, words, found.anomaly, is_minimal=found.is_minimal)
        return FastResult(Verdict.INVALID, METHOD, contradiction=contradiction)

    def _loss_sentence(self, drain: Operation) -> str:
        """Name the values that were inserted before a drain and never came out, or return "" if none is certain."""
        recorded = self._recorded.values()
        removals = [op for op in recorded if op.input[0] in (DRAIN, self._model.takes)]
        if any(op.output is UNKNOWN for op in removals):
            return ""

        removed = {value for op in removals for value in (op.output if op.input[0] == DRAIN else [op.output])}
        inserted = (op for op in recorded if op.input[0] == self._model.puts and op.outcome is OK)
        lost = [op.input[1] for op in inserted if op.precedes(drain) and op.input[1] not in removed]
        if not lost:
            return ""
        return f"the drain of operation {drain.index} ended without {shorten(literal(lost))}, which nobody removed: "

    def _as_recorded(self, operations: Iterable[Operation]) -> list[Operation]:
        indices = (op.index.drain if isinstance(op.index, _StepIndex) else op.index for op in operations)
        return [self._recorded[index] for index in dict.fromkeys(indices)]

    def _stretched(self, op: Operation) -> Operation:
        ret = None if op.ret is None else (op.ret + 1) * self._scale - 1
        return Operation(op.index, op.process, op.call * self._scale, ret, op.input, op.output, op.outcome)

    def _steps_of(self, drain: Operation) -> list[Operation]:
        steps = []
        for number, value in enumerate(drain.output):
            position = _Position(drain.index, number if self._model.has_order else None)
            steps.append(self._step(drain, (self._model.takes, position), value))
        return [*steps, self._step(drain, ("empty", _Position(drain.index, len(steps))), None)]

    def _possible_removals(self, drain: Operation, count: int) -> list[Operation]:
        uncertain = replace(drain, outcome=Outcome.UNKNOWN)
        return [self._step(uncertain, (self._model.takes, None), UNKNOWN) for _ in range(count)]

    def _step(self, drain: Operation, input: Any, output: Hashable) -> Operation:
        index = _StepIndex(self._next_index)
        index.drain = drain.index
        self._next_index += 1
        return self._stretched(Operation(index, drain.process, drain.call, drain.ret, input, output, drain.outcome))


def _at(step: Operation, instant: int) -> Operation:
    return Operation(step.index, step.process, instant, instant, step.input, step.output)


def _end(op: Operation) -> float:
    return math.inf if op.ret is None else op.ret


def _overlapping_groups(drains: Sequence[list[Operation]]) -> list[list[list[Operation]]]:
    """Split the steps of drains, in call order, wherever no drain is in progress."""
    groups: list[list[list[Operation]]] = []
    reach = -math.inf
    for steps in drains:
        if steps[0].call > reach:
            groups.append([])
        groups[-1].append(steps)
        reach = max(reach, _end(steps[0]))
    return groups
