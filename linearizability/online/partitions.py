"""Routes the operations of a growing history to a monitor and a check for each partition.

``PartitionMonitors`` get each operation at once, even during a search. ``PartitionChecks`` get it between searches.

A partition starts with an ``IncrementalCheck``. If it has too many possible orders, it falls back to a ``Recheck``,
which runs ``check`` with its fast paths: on the operations on recent values if the model implements ``Model.about``,
else on the whole partition. If the model cannot assign single operations to partitions (``Model.projections``), the
history is one partition that is always rechecked.
"""

import math
import time
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from linearizability.explanation.explanation import Violation, explain_by_state
from linearizability.fast_check import Contradiction, FastResult, Monitor, poll
from linearizability.history import Operation, Outcome
from linearizability.limits import Limits
from linearizability.model import WHOLE, Model, initial_operations, name_of, object_label
from linearizability.model_wrappers import ModelWrapper
from linearizability.models.queue.recent_values_monitor import ValueWindow
from linearizability.online.incremental_check import IncrementalCheck
from linearizability.subclass_overrides import about_of, has_built_in_partition, monitor_of, online_of
from linearizability.verdict import PartitionResult, Result, Verdict
from linearizability.wording import partition_suffix


class InitialOperations:
    """Builds and caches, for each partition, the operations that set the object to its ``initial`` value."""

    def __init__(self, model: Model[Any], initial: Any) -> None:
        self.value = initial
        self._model = model
        self._requests: Sequence[tuple[Any, Any]] = []  # the cache key; constant for most models
        self._by_label: dict[Hashable, list[Operation]] = {}

    def of(self, label: Hashable, first: Operation) -> list[Operation]:
        """Return the initial operations of the partition ``label``, whose first recorded operation is ``first``."""
        requests = [] if self.value is None else self._model.beginning(self.value, [first])
        is_other_key = len(self._by_label) == 1 and label not in self._by_label  # requests for 1 and true are equal
        if requests != self._requests or is_other_key:
            self._requests = requests
            self._by_label = {}
            for op in initial_operations(self._model, self.value, [first]):
                for own, projected in (self._model.projections(op) or {}).items():
                    self._by_label.setdefault(own, []).append(projected)
        if label != object_label(label):
            return self._by_label.get(label, [])
        # A whole object starts with all of its parts, such as the elements of a set.
        parts = (part for own, part in self._by_label.items() if object_label(own) == label)
        return sorted((op for part in parts for op in part), key=lambda op: op.index)


class PartitionMonitors:
    """Runs a monitor (a fast, incremental violation detector) on each partition of a growing history. If the model has
    an online check (``is_online``), that check alone monitors the whole history."""

    def __init__(self, model: Model[Any], initial: InitialOperations) -> None:
        online = online_of(model) if initial.value is None else None  # it always starts from ``model.init()``
        self.is_online = online is not None
        self._model = model
        self._initial = initial
        self._is_enabled = self.is_online or monitor_of(model) is not None
        self._is_unsplit = self.is_online or (model.is_monitored_as_recorded and has_built_in_partition(model))
        self._monitors: dict[Hashable, Monitor] = {} if online is None else {WHOLE: online}
        self._labels: dict[int, Sequence[Hashable]] = {}  # of pending operations, by index
        self._changed: dict[Hashable, None] = {}

    def add(self, op: Operation) -> None:
        """Record a call or a completion, in time order. Raise ``HistoryError`` if the model rejects the operation."""
        if not self._is_enabled:
            return
        labels = self._labels.pop(op.index, ())
        projected = dict.fromkeys(labels, op) if op.outcome is Outcome.FAIL else self._project(op)
        if op.outcome is Outcome.PENDING:
            self._labels[op.index] = tuple(projected)
        for label, own in projected.items():
            monitor = self._monitors.get(label) or self._new_monitor(label, op)
            (monitor.called if op.outcome is Outcome.PENDING else monitor.ended)(own)
            self._changed[label] = None

    def poll(self) -> tuple[Hashable, Contradiction] | None:
        """Return the label and the contradiction of a partition in which a monitor found a violation, if any."""
        changed = self._changed
        self._changed = {}
        for label in changed if self._is_enabled else ():
            try:
                contradiction = poll(self._monitors[label], lambda: None)
            except Exception:  # such as values that cannot be compared; the final check reports the error better
                self._is_enabled = False
                return None
            if contradiction is not None:
                return label, contradiction
        return None

    def _project(self, op: Operation) -> Mapping[Hashable, Operation]:
        """Map each partition of ``op`` to its form there. If ``op`` joins partitions, disable all monitors."""
        if self._is_unsplit:
            return {WHOLE: op}
        projected = self._model.projections(op)
        if projected is None or (self._monitors and (WHOLE in projected) != (WHOLE in self._monitors)):
            self._is_enabled = False
            return {}
        return projected

    def _new_monitor(self, label: Hashable, first: Operation) -> Monitor:
        monitor = monitor_of(self._model)
        assert monitor is not None
        for op in self._initial.of(label, first):
            monitor.called(op)
            monitor.ended(op)
        self._monitors[label] = monitor
        return monitor


class PartitionChecks:
    """Keeps a separate linearizability check for each partition of a growing history.

    ``clock`` is the clock of every search, and may call ``add``. ``check`` is ``checker.check`` with limits. After a
    violation, ``last_checked`` is the label of the invalid partition.
    """

    def __init__(
        self, model: Model[Any], initial: InitialOperations, clock: Callable[[], float], check: Callable[..., Result]
    ) -> None:
        self.last_checked: Hashable = WHOLE
        self.checks_everything = False  # whether each check covers the whole history
        self._model = model
        self._initial = initial
        self._clock = clock
        self._check = check
        self._queue: list[Operation] = []
        self._is_split = True  # until ``Model.projections`` returns None
        self._starts_whole: dict[Hashable, bool] = {}  # by object: whether its first operation was on all of it
        self._joined: set[Hashable] = set()  # objects whose partitions were merged
        self._labels: dict[int, Iterable[Hashable]] = {}  # of pending operations, by index
        self._checks: dict[Hashable, IncrementalCheck | Recheck | None] = {}  # None: rebuild
        self._changed: dict[Hashable, None] = {}

    def add(self, op: Operation) -> None:
        """Queue a call or a completion until ``flush``."""
        self._queue.append(op)

    def flush(self) -> None:
        """Pass the queued operations to their partitions. Must not be called during a search."""
        queue = self._queue
        self._queue = []
        for op in queue:
            self._dispatch(op)

    def _dispatch(self, op: Operation) -> None:
        labels = self._labels.pop(op.index, ())
        if op.outcome is Outcome.FAIL:  # the model never sees failed operations
            labels = (whole if (whole := object_label(label)) in self._joined else label for label in labels)
            projected = dict.fromkeys((WHOLE,) if WHOLE in self._checks else labels, op)
        else:
            projected = self._project(op)
        if op.outcome is Outcome.PENDING:
            self._labels[op.index] = tuple(projected)
        for label, own in projected.items():
            self._changed[label] = None
            if label not in self._checks:
                self._checks[label] = IncrementalCheck(self._model, self._initial.of(label, op), self._clock)
            check = self._checks[label]
            if check is not None:
                check.add(op if isinstance(check, Recheck) and not check.is_projected else own)

    def _project(self, op: Operation) -> dict[Hashable, Operation]:
        """Map each partition of ``op`` to its form there, after merging any partitions that ``op`` connects."""
        projected = self._model.projections(op) if self._is_split else None
        if projected is None:
            if self._is_split:
                self._is_split = False
                self._checks = {WHOLE: None}
            return {WHOLE: op}
        if not projected:
            return {}
        whole = object_label(next(iter(projected)))
        is_on_whole = whole in projected
        if whole not in self._joined and self._starts_whole.setdefault(whole, is_on_whole) != is_on_whole:
            self._joined.add(whole)
            self._checks = {label: check for label, check in self._checks.items() if object_label(label) != whole}
            self._checks[whole] = None
        return {whole: next(iter(projected.values()))} if whole in self._joined else dict(projected)

    def is_any_violated(self, settled: Callable[[], Sequence[Operation]]) -> bool:
        """Return whether any partition with new operations is invalid. ``settled()`` lists all operations so far."""
        changed = self._changed
        self._changed = {}
        return any(self.is_violated(label, settled) for label in changed)

    def is_violated(self, label: Hashable, settled: Callable[[], Sequence[Operation]]) -> bool:
        """Check one partition, and return whether it is invalid."""
        if label not in self._checks:
            return False  # it was merged with others
        check = self._checks[label]
        self.last_checked = label
        if isinstance(check, IncrementalCheck):
            try:
                return check.is_violated()
            except Exception:  # too many orders, or an error in the model, which ``check`` reports better
                check = self._checks[label] = None
        if check is None:
            self.flush()  # ``settled`` includes the queued operations
            if label not in self._checks:
                return False
            check = self._checks[label] = self._new_recheck(label, settled())
        return check.is_violated()

    def _new_recheck(self, label: Hashable, settled: Sequence[Operation]) -> Recheck:
        """Return a new ``Recheck`` for a partition, filled with the partition's operations so far."""
        operations = Limits(self._clock, math.inf, max_bytes=None).interruptible(settled)  # keeps the file being read
        own = {op.index: projected[label] for op in operations if label in (projected := self._project(op))}
        recorded = [op for op in operations if op.index in own]
        # A window cannot tell whether an initial value is still present, so it could not drop any value.
        by_value = self._initial.value is None and all(about_of(self._model, op) is not None for op in operations)
        window = ValueWindow(self._model, keeps_all=not by_value)
        if by_value or not self._is_split:
            self.checks_everything = not by_value
            check = Recheck(window, partial(self._check, self._model, initial=self._initial.value), is_projected=False)
        else:
            check = Recheck(window, partial(self._check, _OnePartition(self._model, label)), is_projected=True)
            recorded = [*(self._initial.of(label, recorded[0]) if recorded else ()), *own.values()]
        for op in recorded:
            check.add(op)
        return check

    def result(self, count: int) -> Result | None:
        """Return the invalid partition's verdict and explanation as the result for all ``count`` operations."""
        check = self._checks.get(self.last_checked)
        if not isinstance(check, IncrementalCheck):
            return None if check is None or check.result is None else replace(check.result, operations=count)
        started_s = time.monotonic()  # explain it from the retained events, without a full check
        before, operations = check.counterexample()
        where = partition_suffix(self._model, self.last_checked)
        finding = explain_by_state(self._model, before, Violation(operations, where, before.offending, None, 0, False))
        part = PartitionResult(
            self.last_checked, Verdict.INVALID, check.count, 0, 0, 0, offending=before.offending, method="growing"
        )
        return finding.result(name_of(self._model), count, time.monotonic() - started_s, (part,))


class Recheck:
    """Checks a partition from scratch each time, by running ``check`` on all operations in a ``ValueWindow``.

    With ``is_projected`` the operations are in their per-partition form; otherwise they are as recorded. After a
    violation, ``result`` holds the verdict with its explanation.
    """

    def __init__(self, window: ValueWindow, check: Callable[[Sequence[Operation]], Result], is_projected: bool) -> None:
        self.result: Result | None = None
        self.is_projected = is_projected
        self.add = window.add
        self._window = window
        self._check = check

    def is_violated(self) -> bool:
        """Check the retained operations from scratch. Return True if invalid, False if valid or undecided."""
        result = self._check(self._window.operations())
        if result.verdict is Verdict.VALID:
            self._window.trim()
        self.result = result if result.verdict is Verdict.INVALID else None
        return self.result is not None


class _OnePartition(ModelWrapper):
    """Wraps a model so that it puts all operations, unchanged, into the single partition ``label``."""

    def __init__(self, model: Model[Any], label: Hashable) -> None:
        super().__init__(model)
        self._label = label

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        return {self._label: operations}

    def fast_whole(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        return None
