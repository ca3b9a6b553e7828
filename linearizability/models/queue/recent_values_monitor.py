"""Monitors collections by running their fast check on a window of recent values.

A value that left a queue long ago rarely matters to a new reply. ``Model.about`` says which value an operation
concerns, and dropping all operations on an absent value keeps a valid history valid. So an invalid window proves a
violation. A violation that involves only dropped values, because lost replies excused it for a while, is found by the
final check.
"""

import math
from collections.abc import Callable, Hashable
from dataclasses import replace
from typing import Any

from linearizability.explanation.explanation import Violation, explain_violation
from linearizability.fast_check import Contradiction, decided
from linearizability.history import OK, UNKNOWN, Operation, Outcome, by_call
from linearizability.limits import Limits
from linearizability.model import Model
from linearizability.subclass_overrides import about_of
from linearizability.verdict import Verdict

RECENT_EVENTS = 600
"""Events whose values stay in the window after a check: many times the number of concurrent calls."""


class ValueWindow:
    """Keeps the operations on values recently used or still in the collection, and those whose value is unknown.

    With ``keeps_all``, which is set as soon as ``Model.about`` returns None, nothing is dropped.
    """

    def __init__(self, model: Model[Any], *, keeps_all: bool = False) -> None:
        self._model = model
        self.keeps_all = keeps_all
        self._operations: dict[Hashable, dict[int, Operation]] = {}  # by value and index
        self._present: dict[Hashable, int] = {}  # value -> number of copies
        self._open: dict[int, tuple[Hashable, int]] = {}  # what the open operations are about
        self._recent: list[Hashable] = []

    def add(self, operation: Operation) -> None:
        """Record the call or the completion of an operation."""
        index = operation.index
        if index in self._open:
            value, change = self._open.pop(index)
            del self._operations[value][index]
            self._count(value, -change)
        if operation.outcome is Outcome.FAIL:
            return
        about = None if self.keeps_all else about_of(self._model, operation)
        if about is None:
            self.keeps_all = True
            about = (UNKNOWN, 0)
        value, change = about
        if operation.outcome is Outcome.PENDING:
            self._open[index] = about
        self._operations.setdefault(value, {})[index] = operation
        self._count(value, change)
        self._recent.append(value)

    def _count(self, value: Hashable, change: int) -> None:
        count = self._present.get(value, 0) + change
        if count:
            self._present[value] = count
        else:
            self._present.pop(value, None)

    def operations(self) -> list[Operation]:
        """Return the operations in the window, in call order."""
        values = self._operations if self.keeps_all else {*self._recent, *self._present}
        return sorted((op for value in values for op in self._operations[value].values()), key=by_call)

    def trim(self) -> None:
        """Drop the values that are neither recent nor present. Call this after the window was checked."""
        del self._recent[:-RECENT_EVENTS]


class RecentValues:
    """Monitors a collection by running the fast check of ``model`` on a ``ValueWindow``."""

    def __init__(self, model: Model[Any]) -> None:
        self._model = model
        self._window = ValueWindow(model)
        self._ended = 0
        self._due = 1  # the completion count at which to check again

    def called(self, operation: Operation) -> None:
        if not self._model.is_read_only(operation.input):  # a pending read neither reveals nor changes anything
            self._window.add(replace(operation, ret=None, output=UNKNOWN, outcome=Outcome.PENDING))

    def ended(self, operation: Operation) -> None:
        self._ended += 1
        self._window.add(operation)

    def contradiction(self, tick: Callable[[], None]) -> Contradiction | None:
        if self._ended < self._due:
            return None
        self._due = self._ended + 1
        operations = self._window.operations()
        if not any(op.outcome is OK for op in operations):
            return None
        found = decided(self._model.fast_check(operations, tick))
        if found is None:
            self._due += len(operations)
        if found is None or found.verdict is Verdict.VALID:
            self._window.trim()
            return None
        known = found.contradiction
        violation = Violation(operations, "", known.offending if known else found.offending, known, 0, False)

        def clock() -> float:
            tick()  # the deadline is the caller's
            return 0.0

        finding = explain_violation(self._model, violation, Limits(clock, math.inf), explain=True)
        return Contradiction(finding.core, finding.reason, finding.anomaly, is_minimal=finding.core_is_minimal)
