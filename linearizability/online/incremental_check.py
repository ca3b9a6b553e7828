"""One partition of a history that is still being written, explained as it grows.

Theory of operation
-------------------
A ``search.frontier`` holds the configurations of all orders that explain the returns so far. To explain what comes
after it, nothing of what was before is needed, so the cost of a reply does not depend on the length of the history.

*Checkpoints* are frontiers between some events, the last one a little behind the present. At every check one order that
leads from there to the present is looked for (``search.onward``). Mostly it is found soon. Only if it is not, all
orders are tried, and if there is none, that is a violation.

A new checkpoint is made where few orders differ, and only after operations whose replies are known by now. An operation
that is open counts as one of unknown outcome. If one is open for very long, checkpoints are made all the same, and
those since its call are made again when it has ended. After ``OPEN_MOST`` events it is given up, and its reply is not
looked at any more; the check of the whole history at the end does that.

Where the order of many values in a queue is undecided, for example, too many orders differ everywhere. Then
``Exhausted`` is raised.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from linearizability.history import UNKNOWN, Operation, Outcome
from linearizability.limits import Exhausted, Limits
from linearizability.model import Model
from linearizability.model_wrappers import Copying
from linearizability.search.frontier import Frontier
from linearizability.search.interning import UnhashableState
from linearizability.search.just_in_time import MOVES_AT_ONCE
from linearizability.search.resumed_search import Onward
from linearizability.search.state_before_violation import Before, retold
from linearizability.verdict import Verdict

STRIDE = 50
"""Events between the last checkpoint and the present, at least, before another one is made."""

AHEAD_MOST = 500
"""Events for which a checkpoint waits until the operations before it have ended."""

BEHIND_MOST = 1_000
"""Events since the last checkpoint after which the partition is given up."""

REMEMBERED = 1_000
"""Events that are kept for the reason of a violation: the calls that made a state are mostly among them."""

OPEN_MOST = 100_000
"""Events during which an operation may be open: they are kept, and taken again when it ends."""

AT_ONCE, PER_RETURN = 50_000, 500
"""Units of work for checkpoints: at first, and for each return. A unit takes some ten microseconds."""

ADVANCE = 20_000
"""Units for the checkpoints that are made at one time."""

TRIED, TRIED_PER_CALL = 10_000, 20
"""Units for one order, and more of them for each call since the checkpoint."""

THOROUGH = 200_000
"""Units for all orders, if none was found soon."""

STORY = 8_000
"""Units for each of four attempts to tell the states before a violation: the verdict waits for them."""

UNLIMITED = 1 << 62

PER_STEP = 5
"""Units of work of a step that the model is asked for. A configuration is one unit, and so is the question whether an
unknown operation is of use."""


class Allowance(Limits):
    """Bounds the work by units that are given out, and calls ``meanwhile`` between them."""

    def __init__(self, meanwhile: Callable[[], object] = lambda: None) -> None:
        super().__init__(lambda: 0.0, None, max_bytes=None)
        self.left = AT_ONCE
        self._meanwhile = meanwhile

    def claim(self) -> None:
        """Account for one unit. Raises ``Exhausted``."""
        self._spend(1)

    def tick(self) -> None:
        """Account for a step of the model. Raises ``Exhausted``."""
        self._spend(PER_STEP)

    def _spend(self, units: int) -> None:
        self._meanwhile()
        self.left -= units
        if self.left < 0:
            raise Exhausted("too many orders explain the history")


NOT_USED = Allowance()


class Story(NamedTuple):
    """A violation: what led to it, and the operations that are remembered."""

    before: Before
    operations: list[Operation]


class Growing:
    """Takes the calls and the ends of one partition, in the order of their instants, calls first. ``beginning`` are the
    operations that lead to an initial value. ``meanwhile`` is called all the time while orders are looked for."""

    def __init__(
        self, model: Model[Any], beginning: Sequence[Operation] = (), meanwhile: Callable[[], object] = lambda: None
    ) -> None:
        self._meanwhile = meanwhile
        self.count = 0  # operations that were called
        self._model = model
        self._beginning = beginning
        self._limits = NOT_USED  # while there is no checkpoint but the first
        self._checkpoints: list[tuple[int, Frontier | None]] = [(0, None)]  # with the number of events before it
        self._events: list[tuple[int, bool]] = []  # the index of an operation, and whether it returns
        self._allowed = AT_ONCE  # units of work for checkpoints
        self._first = 0  # the number of events that were forgotten
        self._operations: dict[int, Operation] = {}  # those of the events, as known by now
        self._open: dict[int, int] = {}  # the events that called them, in their order
        self._known = 0  # the events before the first one that has to be taken, or taken again

    def tell(self, operation: Operation) -> None:
        """An operation is called, or ends."""
        index = operation.index
        if operation.outcome is Outcome.PENDING:
            self.count += 1
            self._open[index] = self._first + len(self._events)
            self._events.append((index, False))
        elif index in self._open:
            called = self._open.pop(index)
            if operation.ret is not None or operation.output is not UNKNOWN or operation.outcome is Outcome.FAIL:
                self._known = min(self._known, called)  # otherwise it went on as it was taken
            if _returns(operation):
                self._events.append((index, True))
        else:
            return  # it was given up
        self._operations[index] = operation

    def is_violated(self) -> bool:
        """Whether no order explains all replies so far; then there is a ``story``, and no further use. Raises
        ``Exhausted``."""
        while self._checkpoints[-1][0] > self._known:
            self._checkpoints.pop()
        end = self._first + len(self._events)
        settled = max(next(iter(self._open.values()), end), end - AHEAD_MOST)
        goes_on = self._is_continued(self._checkpoints[-1], end)
        if not goes_on and len(self._checkpoints) > 1:  # another beginning, another order
            goes_on = self._is_continued(self._checkpoints[0], end)
        if not goes_on and not self._is_explained(settled, end):
            return True
        self._allowed = min(self._allowed + PER_RETURN * (end - self._known) // 2, AT_ONCE)
        allowed = min(self._allowed, ADVANCE)
        if not self._advance(settled, end, allowed):
            return True
        self._allowed -= allowed - self._limits.left
        self._known = end
        self._forget()
        if self._checkpoints == [(0, None)]:
            self._limits = NOT_USED  # there may be very many partitions of a few operations
        return False

    def _is_continued(self, checkpoint: tuple[int, Frontier | None], end: int) -> bool:
        """Whether an order that goes on from this checkpoint and explains everything is found soon."""
        start, frontier = self._began(checkpoint)
        since = _called(self._between(start, end))
        self._limits.left = TRIED + TRIED_PER_CALL * len(since)
        with suppress(Exhausted):
            search = Onward(frontier, since, self._limits)
            search.run(MOVES_AT_ONCE)
            return search.verdict is Verdict.VALID
        return False

    def _is_explained(self, settled: int, end: int) -> bool:
        """Whether an order explains everything: now all are tried. Raises ``Exhausted``."""
        with suppress(Exhausted):
            return self._has_order(end)
        return self._advance(settled, end, THOROUGH) and self._has_order(end)

    def _has_order(self, end: int) -> bool:
        """Whether any order goes on from the last checkpoint to the present. Raises ``Exhausted``."""
        start, frontier = self._began(self._checkpoints[-1])
        self._limits.left = THOROUGH
        return Onward(frontier, _called(self._between(start, end)), self._limits, UNLIMITED).run_up_to()

    def _between(self, start: int, end: int) -> list[tuple[Operation, bool]]:
        """These events, with what is known of the operations by now."""
        events = self._events[start - self._first : end - self._first]
        told = [(self._operations[index], is_return) for index, is_return in events]
        return [(op, is_return) for op, is_return in told if op.outcome is not Outcome.FAIL]

    def _advance(self, settled: int, end: int, allowed: int) -> bool:
        """Make checkpoints up to the event ``settled``, as far as that takes no more work than is allowed. Returns
        whether an order explains what comes before them."""
        self._limits.left = allowed
        while settled - self._checkpoints[-1][0] >= STRIDE and self._limits.left > 0:
            start, frontier = self._began(self._checkpoints[-1])
            returns = [place for place in range(start, settled) if self._events[place - self._first][1]]
            search = Onward(frontier, _called(self._between(start, end)), self._limits, len(returns))
            try:
                if not search.run_up_to():
                    return False
            except Exhausted:
                pass
            count, found = search.narrow()
            if not count:
                if end - start > BEHIND_MOST:
                    raise Exhausted("too many orders explain the history")
                break
            place = returns[count - 1] + 1
            self._checkpoints.append((place, frontier.moved(self._between(start, place), found)))
        return True

    def _began(self, checkpoint: tuple[int, Frontier | None], *, is_lazy: bool = True) -> tuple[int, Frontier]:
        """A frontier to go on with from a checkpoint. The first one, before all events, need not be kept."""
        start, kept = checkpoint
        if kept is not None:
            return start, kept.copy(is_lazy=is_lazy)
        if self._limits is NOT_USED:
            self._limits = Allowance(self._meanwhile)
        try:
            frontier = Frontier(self._model, self._limits, is_lazy=is_lazy)
        except UnhashableState:
            frontier = Frontier(Copying(self._model), self._limits, is_lazy=is_lazy)
        for op in self._beginning:
            frontier.called(op)
            frontier.returned(op)
        return start, frontier

    def _refuses(self, frontier: Frontier, event: tuple[int, bool]) -> bool:
        """Let the frontier take an event. Returns whether no order explains it."""
        index, is_return = event
        op = self._operations[index]
        if is_return:
            return not frontier.returned(op)
        if op.outcome is not Outcome.FAIL:
            frontier.called(op)
        return False

    def _forget(self) -> None:
        """Forget the events that will not be taken again."""
        end = self._known
        while self._open and end - next(iter(self._open.values())) > OPEN_MOST:
            del self._open[next(iter(self._open))]
        needed = min(next(iter(self._open.values()), end), end - REMEMBERED)
        passed = 0
        while passed + 1 < len(self._checkpoints) and self._checkpoints[passed + 1][0] <= needed:
            passed += 1
        if not passed:
            return
        del self._checkpoints[:passed]
        first = self._checkpoints[0][0]
        for index, is_return in self._events[: first - self._first]:
            if is_return or not _returns(self._operations[index]):
                del self._operations[index]
        del self._events[: first - self._first]
        self._first = first

    def story(self) -> Story:
        """What led to the violation that ``is_violated`` found."""
        for checkpoint in (self._checkpoints[0], self._checkpoints[-1]):
            for is_lazy in (False, True):  # all states, if they are not too many
                self._limits.left = STORY
                with suppress(Exhausted):
                    found = self._story(checkpoint, is_lazy)
                    if found is not None:
                        return found
        start, frontier = self._began(self._checkpoints[-1])
        events = self._between(start, self._first + len(self._events))
        self._limits.left = UNLIMITED
        order, offending = Onward(frontier, _called(events), self._limits).furthest(TRIED)
        return self._told(frontier, order, (), offending, frontier.states(), _called(events))

    def _story(self, checkpoint: tuple[int, Frontier | None], is_lazy: bool) -> Story | None:
        """The story from a checkpoint on. None if a lazy frontier does not notice the violation."""
        start, frontier = self._began(checkpoint, is_lazy=is_lazy)
        beginnings = frontier.states()
        events = self._events[start - self._first :]
        taken = next((place for place, event in enumerate(events) if self._refuses(frontier, event)), None)
        if taken is None:
            return None
        offending = self._operations[events[taken][0]]
        operations = [self._operations[index] for index, is_return in events[: taken + 1] if not is_return]
        states: tuple[Hashable, ...] = () if is_lazy else tuple(frontier.states())
        order = list({op.index: op for op in frontier.order()}.values())  # a lazy frontier may use an operation twice
        return self._told(frontier, order, states, offending, beginnings, operations)

    def _told(
        self,
        frontier: Frontier,
        order: Sequence[Operation],
        states: Sequence[Hashable],
        offending: Operation,
        beginnings: Sequence[Hashable],
        operations: list[Operation],
    ) -> Story:
        unlimited = Limits(lambda: 0.0, max_bytes=None)  # the order is short
        return Story(retold(frontier.steps.model, order, tuple(states), offending, unlimited, beginnings), operations)


def _called(events: Sequence[tuple[Operation, bool]]) -> list[Operation]:
    return [op for op, is_return in events if not is_return]


def _returns(operation: Operation) -> bool:
    """Whether the return of an operation is an event."""
    return operation.ret is not None and operation.outcome is not Outcome.FAIL
