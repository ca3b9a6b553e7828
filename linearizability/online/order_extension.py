"""A long history of which an order is known: new operations are added to its end.

Theory of operation
-------------------
Take an order that explains a history, and cut it anywhere. If the operations after the cut, with all that have come
since, can be explained from the state at the cut, the whole history can be. So a history that goes on being right is
checked with little work, however long it is: only the end of the order is looked for again.

The reverse does not hold: another beginning may be needed. So if there is no such end, the whole history is checked,
and that verdict counts.

The cut is never after an operation that is still open, because its reply is not known yet.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping, Sequence
from typing import Any

from linearizability.fast_check import FastResult
from linearizability.history import Operation, Outcome, by_call
from linearizability.inheritance import fast_check_of
from linearizability.model import Model
from linearizability.model_wrappers import Copying, Wrapped
from linearizability.verdict import Result, Verdict

KEPT = 300
"""Operations at the end of an order that may change their places: many times the number of calls under way."""


class Starting(Wrapped):
    """One partition of a model, from one of its states on."""

    def __init__(self, model: Model[Any], label: Hashable, state: Hashable) -> None:
        super().__init__(model)
        self._label = label
        self._state = state

    def init(self) -> Any:
        return self._state

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        return {self._label: operations}

    def fast_whole(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        return None

    def fast_check(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        return fast_check_of(self.model)(operations, tick) if self._state == self.model.init() else None


class Continued:
    """Takes the operations of one partition, as the model projects them, when they are called and when they end.

    ``check`` is that of ``checker`` with its bounds. ``result`` is that of the whole partition, once it is invalid.
    """

    def __init__(self, model: Model[Any], label: Hashable, check: Callable[..., Result]) -> None:
        self.result: Result | None = None
        self._model = Copying(model)
        self._label = label
        self._check = check
        self._operations: dict[int, Operation] = {}
        self._rest: dict[int, Operation] = {}  # those after the cut
        self._state: Hashable = self._model.init()  # at the cut

    def tell(self, operation: Operation) -> None:
        """An operation is called, or ends."""
        for told in (self._operations, self._rest):
            if operation.outcome is Outcome.FAIL:
                told.pop(operation.index, None)
            else:
                told[operation.index] = operation

    def is_violated(self) -> bool:
        """Whether no order explains the operations so far. False if that could not be found out."""
        if len(self._rest) < len(self._operations) and self._explained(explain=False).verdict is Verdict.VALID:
            return False
        self._state, self._rest = self._model.init(), dict(self._operations)
        found = self._explained(explain=True)
        self.result = found if found.verdict is Verdict.INVALID else None
        return self.result is not None

    def _explained(self, *, explain: bool) -> Result:
        """Look for an order from the cut on; if there is one, move the cut."""
        model = Starting(self._model, self._label, self._state)
        found = self._check(model, sorted(self._rest.values(), key=by_call), explain=explain, witness=True)
        order = found.partitions[0].witness if found.verdict is Verdict.VALID else None
        for op in (order or ())[:-KEPT]:
            states = list(self._model.step(self._state, op.input, op.output))
            if op.outcome is Outcome.PENDING or len(states) != 1:
                break
            (self._state,) = states
            del self._rest[op.index]
        return found
