"""Checks one partition of a growing history at a cost per reply that does not depend on its length.

A *checkpoint* is a ``search.frontier``: the configurations of all orders that explain the events before it. Each check
looks for one order from the last checkpoint to the present (``search.resumed_search``). If none is found quickly, all
orders are tried, and if there is none, that is a violation.

New checkpoints are made where few orders differ, normally before the oldest pending call. If a call stays pending for
long, it counts as one of unknown outcome, and the checkpoints since are rebuilt when it completes. After
``MAX_PENDING_EVENTS`` its reply is left to the final check. If too many orders differ everywhere, as in a queue with
many values of undecided order, ``Exhausted`` is raised.
"""

from bisect import bisect_right
from collections.abc import Callable, Hashable, Sequence
from contextlib import suppress
from typing import Any, TypeAlias

from linearizability.explanation.state_before_violation import StateBefore, explain_order
from linearizability.history import UNKNOWN, Operation, Outcome
from linearizability.limits import Exhausted, Limits
from linearizability.model import Model
from linearizability.model_wrappers import CopyingModel
from linearizability.search.frontier import Frontier
from linearizability.search.just_in_time import UNLIMITED_MOVES
from linearizability.search.resumed_search import ResumedSearch
from linearizability.search.step_cache import UnhashableState
from linearizability.verdict import Verdict

STRIDE = 50
"""The minimum number of events after the last checkpoint before another one is made."""

MAX_CHECKPOINT_DELAY = 500
"""Events for which a checkpoint waits for the calls before it to complete."""

MAX_CHECKPOINT_LAG = 1_000
"""Events without a new checkpoint after which the incremental check gives up."""

RETAINED_EVENTS = 1_000
"""Events kept to explain a violation; the calls that produced a state are usually among them."""

MAX_PENDING_EVENTS = 100_000
"""Events kept while an operation is pending, to be processed again when it completes."""

# Work units for checkpoints: the initial credit, and the refill per return. A unit takes about ten microseconds.
MAX_CHECKPOINT_CREDIT = 50_000
CREDIT_PER_RETURN = 500

CHECKPOINT_BUDGET = 20_000
"""Work units for the checkpoints made during one check."""

# Work units for finding one order, plus more for each call since the checkpoint.
QUICK_BUDGET = 10_000
QUICK_BUDGET_PER_CALL = 20

EXHAUSTIVE_BUDGET = 200_000
"""Work units for trying all orders."""

EXPLANATION_BUDGET = 8_000
"""Work units for each of four attempts to find the states before a violation, which delay the verdict."""

UNITS_PER_STEP = 5
"""Work units for a model step. A configuration costs one unit, and so does a call of ``Model.prepares``."""


class WorkBudget(Limits):
    """Search limits that raise ``Exhausted`` after ``remaining`` units of work. Each charge calls ``on_work``."""

    def __init__(self, on_work: Callable[[], object] = lambda: None) -> None:
        super().__init__(lambda: 0.0, None, max_bytes=None)
        self.remaining = MAX_CHECKPOINT_CREDIT
        self._on_work = on_work

    def count_configuration(self) -> None:
        self._spend(1)

    def tick(self) -> None:
        self._spend(UNITS_PER_STEP)

    def _spend(self, units: int) -> None:
        self._on_work()
        self.remaining -= units
        if self.remaining < 0:
            raise Exhausted("too many orders explain the history")


NO_BUDGET = WorkBudget()

NO_LIMITS = Limits(lambda: 0.0, max_bytes=None)
"""For explaining an order, which is short."""

Counterexample: TypeAlias = tuple[StateBefore, list[Operation]]
"""The state before a violation, and the retained operations."""


class IncrementalCheck:
    """Checks the calls and completions of one partition, given in time order with calls first.

    ``initial`` are the operations that establish the initial value. ``on_work`` is called frequently during searches.
    """

    def __init__(
        self, model: Model[Any], initial: Sequence[Operation] = (), on_work: Callable[[], object] = lambda: None
    ) -> None:
        self._on_work = on_work
        self.count = 0  # calls so far
        self._model = model
        self._initial = initial
        self._limits = NO_BUDGET  # while there is no checkpoint but the first
        self._checkpoints: list[tuple[int, Frontier | None]] = [(0, None)]  # with the number of events before it
        self._events: list[tuple[int, bool]] = []  # (operation index, is a return)
        self._credit = MAX_CHECKPOINT_CREDIT  # units of work for checkpoints
        self._first = 0  # the number of dropped events
        self._operations: dict[int, Operation] = {}  # by index, in their latest form
        self._open: dict[int, int] = {}  # pending operations: index -> position of the call event
        self._processed = 0  # events before this position need no reprocessing

    def add(self, operation: Operation) -> None:
        """Record the call or the completion of an operation."""
        index = operation.index
        if operation.outcome is Outcome.PENDING:
            self.count += 1
            self._open[index] = self._first + len(self._events)
            self._events.append((index, False))
        elif index in self._open:
            called = self._open.pop(index)
            if operation.ret is not None or operation.output is not UNKNOWN or operation.outcome is Outcome.FAIL:
                self._processed = min(self._processed, called)  # otherwise it was already treated as unknown
            if _has_return(operation):
                self._events.append((index, True))
        else:
            return  # it was pending for too long
        self._operations[index] = operation

    def is_violated(self) -> bool:
        """Return whether no order explains the replies so far. Raise ``Exhausted`` if there are too many orders.

        After True, only ``counterexample`` may be called.
        """
        while self._checkpoints[-1][0] > self._processed:
            self._checkpoints.pop()
        end = self._first + len(self._events)
        settled = max(next(iter(self._open.values()), end), end - MAX_CHECKPOINT_DELAY)
        is_valid = self._finds_order_quickly(self._checkpoints[-1])
        if not is_valid and len(self._checkpoints) > 1:  # an earlier start may find another order
            is_valid = self._finds_order_quickly(self._checkpoints[0])
        if not is_valid and not self._finds_any_order(settled, end):
            return True
        self._credit = min(self._credit + CREDIT_PER_RETURN * (end - self._processed) // 2, MAX_CHECKPOINT_CREDIT)
        allowed = min(self._credit, CHECKPOINT_BUDGET)
        if not self._advance(settled, end, allowed):
            return True
        self._credit -= allowed - self._limits.remaining
        self._processed = end
        self._trim()
        if self._checkpoints == [(0, None)]:
            self._limits = NO_BUDGET  # there may be very many partitions of a few operations
        return False

    def _finds_order_quickly(self, checkpoint: tuple[int, Frontier | None]) -> bool:
        """Return whether a short search finds an order from this checkpoint to the present."""
        frontier, since = self._resume_at(checkpoint)
        self._limits.remaining = QUICK_BUDGET + QUICK_BUDGET_PER_CALL * len(since)
        with suppress(Exhausted):
            search = ResumedSearch(frontier, since, self._limits)
            search.run(UNLIMITED_MOVES)
            return search.verdict is Verdict.VALID
        return False

    def _finds_any_order(self, settled: int, end: int) -> bool:
        """Return whether the events so far have a linearization. Raise ``Exhausted`` if there are too many orders."""
        with suppress(Exhausted):
            return self._has_order()
        return self._advance(settled, end, EXHAUSTIVE_BUDGET) and self._has_order()

    def _has_order(self) -> bool:
        """Return whether any order leads from the last checkpoint to the present. May raise ``Exhausted``."""
        frontier, since = self._resume_at(self._checkpoints[-1])
        self._limits.remaining = EXHAUSTIVE_BUDGET
        return ResumedSearch(frontier, since, self._limits, UNLIMITED_MOVES).run_up_to()

    def _resume_at(self, checkpoint: tuple[int, Frontier | None]) -> tuple[Frontier, list[Operation]]:
        """Return a copy of the search state saved at a checkpoint, and the operations called since."""
        events = self._events_between(checkpoint[0], self._first + len(self._events))
        return self._frontier_at(checkpoint), [op for op, is_return in events if not is_return]

    def _events_between(self, start: int, end: int) -> list[tuple[Operation, bool]]:
        """Return (operation as last reported, is a return) for each event in a range, omitting failed operations."""
        events = self._events[start - self._first : end - self._first]
        reported = [(self._operations[index], is_return) for index, is_return in events]
        return [(op, is_return) for op, is_return in reported if op.outcome is not Outcome.FAIL]

    def _advance(self, settled: int, end: int, allowed: int) -> bool:
        """Save checkpoints up to event ``settled``, within ``allowed`` work units. Return False on a violation."""
        self._limits.remaining = allowed
        while settled - self._checkpoints[-1][0] >= STRIDE and self._limits.remaining > 0:
            start = self._checkpoints[-1][0]
            frontier, since = self._resume_at(self._checkpoints[-1])
            returns = [position for position in range(start, settled) if self._events[position - self._first][1]]
            search = ResumedSearch(frontier, since, self._limits, len(returns))
            with suppress(Exhausted):
                if not search.run_up_to():
                    return False
            count, found = search.checkpoint()
            if not count:
                if end - start > MAX_CHECKPOINT_LAG:
                    raise Exhausted("too many orders explain the history")
                break
            position = returns[count - 1] + 1
            self._checkpoints.append((position, frontier.advanced(self._events_between(start, position), found)))
        return True

    def _frontier_at(self, checkpoint: tuple[int, Frontier | None], *, is_lazy: bool = True) -> Frontier:
        """Return a copy of the search state saved at a checkpoint. The initial state is built on demand."""
        if checkpoint[1] is not None:
            return checkpoint[1].copy(is_lazy=is_lazy)
        if self._limits is NO_BUDGET:
            self._limits = WorkBudget(self._on_work)
        try:
            frontier = Frontier(self._model, self._limits, is_lazy=is_lazy)
        except UnhashableState:
            frontier = Frontier(CopyingModel(self._model), self._limits, is_lazy=is_lazy)
        for op in self._initial:
            frontier.called(op)
            frontier.returned(op)
        return frontier

    def _rejects(self, frontier: Frontier, event: tuple[int, bool]) -> bool:
        """Apply a call or return to the search state ``frontier``, and return whether no legal order remains."""
        index, is_return = event
        op = self._operations[index]
        if is_return:
            return not frontier.returned(op)
        if op.outcome is not Outcome.FAIL:
            frontier.called(op)
        return False

    def _trim(self) -> None:
        """Drop the events that will not be processed again."""
        end = self._processed
        while self._open and end - next(iter(self._open.values())) > MAX_PENDING_EVENTS:
            del self._open[next(iter(self._open))]
        needed = min(next(iter(self._open.values()), end), end - RETAINED_EVENTS)
        passed = bisect_right(self._checkpoints, needed, 1, key=lambda checkpoint: checkpoint[0]) - 1
        if not passed:
            return
        del self._checkpoints[:passed]
        first = self._checkpoints[0][0]
        for index, is_return in self._events[: first - self._first]:
            if is_return or not _has_return(self._operations[index]):
                del self._operations[index]
        del self._events[: first - self._first]
        self._first = first

    def counterexample(self) -> Counterexample:
        """Return the counterexample for the violation that ``is_violated`` found."""
        for checkpoint in (self._checkpoints[0], self._checkpoints[-1]):
            for is_lazy in (False, True):  # all states, if they are not too many
                self._limits.remaining = EXPLANATION_BUDGET
                with suppress(Exhausted):
                    if found := self._counterexample_from(checkpoint, is_lazy):
                        return found
        frontier, operations = self._resume_at(self._checkpoints[-1])
        self._limits.remaining = UNLIMITED_MOVES
        order, offending = ResumedSearch(frontier, operations, self._limits).longest_order(QUICK_BUDGET)
        return explain_order(frontier.steps.model, order, (), offending, NO_LIMITS, frontier.states()), operations

    def _counterexample_from(self, checkpoint: tuple[int, Frontier | None], is_lazy: bool) -> Counterexample | None:
        """Replay from a checkpoint and return the counterexample, or None if a lazy (approximate) replay finds none."""
        frontier = self._frontier_at(checkpoint, is_lazy=is_lazy)
        start_states = frontier.states()
        events = self._events[checkpoint[0] - self._first :]
        taken = next((position for position, event in enumerate(events) if self._rejects(frontier, event)), None)
        if taken is None:
            return None
        offending = self._operations[events[taken][0]]
        operations = [self._operations[index] for index, is_return in events[: taken + 1] if not is_return]
        states: tuple[Hashable, ...] = () if is_lazy else tuple(frontier.states())
        order = list({op.index: op for op in frontier.order()}.values())  # a lazy frontier may use an operation twice
        return explain_order(frontier.steps.model, order, states, offending, NO_LIMITS, start_states), operations


def _has_return(operation: Operation) -> bool:
    """Return whether the operation has a return event."""
    return operation.ret is not None and operation.outcome is not Outcome.FAIL
