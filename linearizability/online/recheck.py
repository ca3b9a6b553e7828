"""Rechecks a bounded window of a growing partition, when it has too many orders for ``incremental_check``.

Both classes run ``check`` with its fast paths. They differ in how they keep the window small: ``ValueRecheck`` drops
old values, which needs ``Model.about``; ``SuffixRecheck`` drops a prefix of the last order found, which needs
``Model.projections``. After a violation, ``result`` holds the verdict with its explanation.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping, Sequence
from typing import Any

from linearizability.fast_check import FastResult
from linearizability.history import Operation, Outcome, by_call
from linearizability.model import Model
from linearizability.model_wrappers import CopyingModel, ModelWrapper, fast_check_of
from linearizability.monitors.recent_values import ValueWindow
from linearizability.verdict import Result, Verdict

SUFFIX_OPERATIONS = 300
"""Operations at the end of an order that may still be reordered: many times the number of concurrent calls."""


class ValueRecheck:
    """Rechecks the recorded operations in a ``ValueWindow``. For a model without ``about``, that is all of them."""

    def __init__(self, window: ValueWindow, check: Callable[[Sequence[Operation]], Result]) -> None:
        self.result: Result | None = None
        self.add = window.add
        self._window, self._check = window, check

    def is_violated(self) -> bool:
        """Return True if the window is invalid, and False if it is valid or undecided."""
        result = self._check(self._window.operations())
        if result.verdict is Verdict.VALID:
            self._window.trim()
        self.result = result if result.verdict is Verdict.INVALID else None
        return self.result is not None


class SuffixRecheck:
    """Rechecks the projected operations after a cut in the last valid order, starting from the state at the cut.

    If that suffix is valid, so is the partition. The converse does not hold, because a different prefix may be needed,
    so a failure triggers a check of the whole partition. The cut never passes a pending operation.
    """

    def __init__(self, model: Model[Any], label: Hashable, check: Callable[..., Result]) -> None:
        self.result: Result | None = None
        self._model, self._label, self._check = CopyingModel(model), label, check
        self._operations: dict[int, Operation] = {}
        self._suffix: dict[int, Operation] = {}
        self._state: Hashable = self._model.init()  # at the cut

    def add(self, operation: Operation) -> None:
        """Record the call or the completion of an operation."""
        for operations in (self._operations, self._suffix):
            if operation.outcome is Outcome.FAIL:
                operations.pop(operation.index, None)
            else:
                operations[operation.index] = operation

    def is_violated(self) -> bool:
        """Return True if the partition is invalid, and False if it is valid or undecided."""
        if len(self._suffix) < len(self._operations) and self._check_suffix(explain=False).verdict is Verdict.VALID:
            return False
        self._state, self._suffix = self._model.init(), dict(self._operations)
        result = self._check_suffix(explain=True)
        self.result = result if result.verdict is Verdict.INVALID else None
        return self.result is not None

    def _check_suffix(self, *, explain: bool) -> Result:
        """Check the operations after the cut, and advance the cut if they are valid."""
        model = _FromState(self._model, self._label, self._state)
        result = self._check(model, sorted(self._suffix.values(), key=by_call), explain=explain, witness=True)
        order = result.partitions[0].witness if result.verdict is Verdict.VALID else None
        for op in (order or ())[:-SUFFIX_OPERATIONS]:
            states = list(self._model.step(self._state, op.input, op.output))
            if op.outcome is Outcome.PENDING or len(states) != 1:
                break
            (self._state,) = states
            del self._suffix[op.index]
        return result


class _FromState(ModelWrapper):
    """One partition of a model, with ``state`` as the initial state."""

    def __init__(self, model: Model[Any], label: Hashable, state: Hashable) -> None:
        super().__init__(model)
        self._label, self._state = label, state

    def init(self) -> Any:
        return self._state

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        return {self._label: operations}

    def fast_whole(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        return None

    def fast_check(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        return fast_check_of(self.model)(operations, tick) if self._state == self.model.init() else None
