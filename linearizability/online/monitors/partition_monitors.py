"""The monitors of all partitions of a history that is still being written."""

from __future__ import annotations

from collections.abc import Hashable, Mapping, Sequence
from typing import Any, NamedTuple

from linearizability.fast_check import Contradiction, Monitor
from linearizability.history import Operation, Outcome
from linearizability.inheritance import monitor_of
from linearizability.model import WHOLE, Model
from linearizability.online.initial_state import Beginnings
from linearizability.overrides import splits_as_in_the_box


class Alarm(NamedTuple):
    """What a monitor has found, and in which partition."""

    label: Hashable
    contradiction: Contradiction


class Monitors:
    """Takes calls and ends in the order of their instants, calls first."""

    def __init__(self, model: Model[Any], beginnings: Beginnings) -> None:
        self._model = model
        self._beginnings = beginnings
        self._is_on = monitor_of(model) is not None
        self._is_as_recorded = model.is_monitored_as_recorded and splits_as_in_the_box(model)
        self._monitors: dict[Hashable, Monitor] = {}
        self._labels: dict[int, Sequence[Hashable]] = {}  # of the open operations
        self._changed: dict[Hashable, None] = {}

    def tell(self, op: Operation) -> None:
        """An operation is called, or ends. Raises ``HistoryError`` for one that the model cannot read."""
        if not self._is_on:
            return
        labels = self._labels.pop(op.index, ())
        projected = dict.fromkeys(labels, op) if op.outcome is Outcome.FAIL else self._projected(op)
        if op.outcome is Outcome.PENDING:
            self._labels[op.index] = tuple(projected)
        for label, own in projected.items():
            monitor = self._monitors.get(label) or self._new(label, op)
            if op.outcome is Outcome.PENDING:
                monitor.called(own)
            else:
                monitor.ended(own)
                self._changed[label] = None

    def alarm(self) -> Alarm | None:
        """A violation in what was told so far, if one is found."""
        changed, self._changed = self._changed, {}
        for label in changed if self._is_on else ():
            try:
                found = self._monitors[label].contradiction(lambda: None)
            except Exception:  # values that the model cannot compare, which the check tells better
                self._is_on = False
                return None
            if found is not None:
                return Alarm(label, found)
        return None

    def _projected(self, op: Operation) -> Mapping[Hashable, Operation]:
        """Nothing from the first operation on that ties partitions together."""
        if self._is_as_recorded:
            return {WHOLE: op}
        found = self._model.projections(op)
        if found is None or (self._monitors and (WHOLE in found) != (WHOLE in self._monitors)):
            self._is_on = False
            return {}
        return found

    def _new(self, label: Hashable, first: Operation) -> Monitor:
        monitor = monitor_of(self._model)
        assert monitor is not None
        for op in self._beginnings.of(label, first):
            monitor.called(op)
            monitor.ended(op)
        self._monitors[label] = monitor
        return monitor
