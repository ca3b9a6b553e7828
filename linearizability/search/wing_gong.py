"""The reference engine: Wing and Gong's search with Lowe's cache, as published.

Theory of operation
-------------------
Calls and returns form a doubly linked list in time order, calls first at equal instants. A cursor starts at the head:

* At a *call*, the operation is tried next. If the model allows it and the same operations have not led to the same
  state before, it is *lifted*: its call and return are unlinked, and the cursor goes back to the head.
* At a *return*, the operation should have taken effect and has not. The last lift is undone, and the cursor continues
  after that call.

Once all ok operations are lifted, the order of the lifts is a linearization. An operation of unknown outcome either has
no return in the list, or may be *dropped* at its return, which is a lift that keeps the state. To support
nondeterministic models, a state here is a set of possible states. The cursor never passes the return of an operation
that has not taken effect, so the furthest return that it reaches is the first that no order explains.

This engine uses none of the optimizations of ``just_in_time``, so that each can test the other.
"""

from collections.abc import Hashable, Sequence
from typing import Any, TypeAlias

from linearizability.history import Operation, Outcome
from linearizability.limits import Limits
from linearizability.model import Model
from linearizability.search.state_table import StateTable
from linearizability.search.step_cache import UnhashableState, note_boolean_state, validate_step_result
from linearizability.subclass_overrides import has_built_in_states
from linearizability.verdict import Verdict

States: TypeAlias = frozenset[int]
"""The possible states, by their numbers in a ``StateTable``."""

CALL = 0
RETURN = 1

HEAD = 0
"""The sentinel of the circular list."""


class WingGong:
    """The Wing-Gong search of one partition. See ``search.Engine`` for the interface."""

    def __init__(self, model: Model[Any], operations: Sequence[Operation], limits: Limits) -> None:
        self.model = model
        self.limits = limits
        self.verdict = Verdict.UNKNOWN
        self.explained = 0
        self.configurations = 0
        self._operations = operations
        self._table = StateTable(is_built_in=has_built_in_states(model))
        self._number_of: dict[States, int] = {}
        self._states: list[States] = []
        self._steps: dict[tuple[int, int], int | None] = {}
        self._link()
        self._is_required = [op.outcome is Outcome.OK for op in operations]
        self._required_left = sum(self._is_required)
        self._lifted = 0
        self._initial = model.init()
        self._current = self._number(self._state_set([self._initial]))
        self._seen = {(self._lifted, self._current)}  # the operations that took effect, and the states that they led to
        self._stack: list[tuple[int, int]] = []  # the entry at which the cursor stood, the states before
        self._cursor = self._next[HEAD]

    def _link(self) -> None:
        """Build the doubly linked list of all calls and returns in time order. Entries are numbered from 1."""
        entries: list[tuple[tuple[int, int], int, int]] = []
        for number, op in enumerate(self._operations):
            entries.append(((op.call, CALL), number, CALL))
            if op.ret is not None:
                entries.append(((op.ret, RETURN), number, RETURN))
        entries.sort()
        last = len(entries)
        self._next = [*range(1, last + 1), HEAD]
        self._previous = [last, *range(last)]
        self._kind = [RETURN, *(kind for _, _, kind in entries)]
        self._operation_at = [-1, *(number for _, number, _ in entries)]
        self._call_of = [HEAD] * len(self._operations)
        self._return_of = [HEAD] * len(self._operations)  # HEAD: none
        self._returning: list[int] = []
        self._place_of_return = [0] * len(self._operations)
        for entry, (_, number, kind) in enumerate(entries, start=1):
            if kind == CALL:
                self._call_of[number] = entry
            else:
                self._return_of[number] = entry
                self._place_of_return[number] = len(self._returning)
                self._returning.append(number)

    # --- results ---------------------------------------------------------------------------------------------------

    @property
    def events(self) -> int:
        return len(self._returning)

    @property
    def offending(self) -> Operation | None:
        return self._operations[self._returning[self.explained]] if self.explained < self.events else None

    def order(self) -> list[Operation]:
        return [self._operations[self._operation_at[entry]] for entry, _ in self._stack if self._kind[entry] == CALL]

    def release(self) -> None:
        """Do nothing: this engine is not tuned."""

    def furthest(self) -> None:
        """Return None, because this search does not remember the orders that it has abandoned."""

    def locate(self) -> None:
        """Do nothing, because this search always finds the return at which the history becomes invalid."""

    # --- the search ------------------------------------------------------------------------------------------------

    def run(self, moves: int) -> bool:
        for _ in range(moves):
            if self.verdict is not Verdict.UNKNOWN:
                break
            self._move()
        return self.verdict is not Verdict.UNKNOWN

    def _move(self) -> None:
        """Take one search step: try to linearize the call at the cursor or, at a return, skip it or backtrack."""
        if not self._required_left:
            self.explained = self.events
            self.verdict = Verdict.VALID
            return
        entry = self._cursor
        number = self._operation_at[entry]
        if self._kind[entry] == CALL:
            after = self._step(number)
            if after is None or not self._lift(entry, number, after):
                self._cursor = self._next[entry]
            return
        self.explained = max(self.explained, self._place_of_return[number])
        if self._is_required[number] or not self._lift(entry, number, self._current):
            self._backtrack()

    def _lift(self, entry: int, number: int, after: int) -> bool:
        """Linearize an operation and unlink it, unless that repeats a search state. Return whether it was unlinked."""
        lifted = self._lifted | 1 << number
        key = (lifted, after)
        if key in self._seen:
            return False

        self._seen.add(key)
        self.configurations += 1
        self.limits.count_configuration()
        self._stack.append((entry, self._current))
        self._lifted = lifted
        self._current = after
        if self._is_required[number]:
            self._required_left -= 1

        for removed in (self._call_of[number], self._return_of[number]):
            if removed != HEAD:
                self._next[self._previous[removed]] = self._next[removed]
                self._previous[self._next[removed]] = self._previous[removed]
        self._cursor = self._next[HEAD]
        return True

    def _backtrack(self) -> None:
        """Undo the last linearized operation and all skips after it. If there is none, the verdict is invalid."""
        while self._stack:
            entry, self._current = self._stack.pop()
            number = self._operation_at[entry]
            self._lifted &= ~(1 << number)
            if self._is_required[number]:
                self._required_left += 1
            for restored in (self._return_of[number], self._call_of[number]):
                if restored != HEAD:
                    self._next[self._previous[restored]] = restored
                    self._previous[self._next[restored]] = restored
            if self._kind[entry] == CALL:
                self._cursor = self._next[entry]
                return
        self.verdict = Verdict.INVALID

    def _step(self, number: int) -> int | None:
        """Return the number of the state set after an operation, or None if it is illegal in every state."""
        key = (number, self._current)
        if key in self._steps:
            return self._steps[key]
        op = self._operations[number]
        after: list[Hashable] = []
        for state_number in self._states[self._current]:
            state = self._table.states[state_number]
            self.limits.tick()
            try:
                result = self.model.step(state, op.input, op.output)
            except Exception as error:
                note_boolean_state(error, self._initial, [state])
                raise
            validate_step_result(self.model, (self._initial, state), op.input, op.output, result)
            for successor in result:
                after.append(successor)
                self.limits.tick()
        found = self._steps[key] = self._number(self._state_set(after)) if after else None
        return found

    def _state_set(self, states: list[Hashable]) -> States:
        try:
            return frozenset(map(self._table.number, states))
        except TypeError:
            raise UnhashableState(self.model, states[0]) from None

    def _number(self, states: States) -> int:
        found = self._number_of.get(states)
        if found is None:
            found = self._number_of[states] = len(self._states)
            self._states.append(states)
        return found
