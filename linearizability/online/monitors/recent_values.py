"""Collections: the model's fast check of the values that were met lately, or are still inside (``excerpt``).

Where every value is put in once this misses next to nothing. Where the fast check cannot decide, it is asked again when
twice as much has happened.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from linearizability.explanation import Violation, explained
from linearizability.fast_check import Contradiction
from linearizability.history import OK, UNKNOWN, Operation, Outcome
from linearizability.limits import Limits
from linearizability.model import Model
from linearizability.online.excerpt import Excerpt
from linearizability.verdict import Verdict


class Lately:
    def __init__(self, model: Model[Any]) -> None:
        self._model = model
        self._excerpt = Excerpt(model)
        self._ended = 0
        self._due = 1  # the number of ends at which to look again

    def called(self, operation: Operation) -> None:
        if not self._model.is_read_only(operation.input):  # it tells nothing before its reply, and changes nothing
            self._excerpt.tell(replace(operation, ret=None, output=UNKNOWN, outcome=Outcome.PENDING))

    def ended(self, operation: Operation) -> None:
        self._ended += 1
        self._excerpt.tell(operation)

    def contradiction(self, tick: Callable[[], None]) -> Contradiction | None:
        if self._ended < self._due:
            return None
        self._due = self._ended + 1
        operations = self._excerpt.operations()
        if not any(op.outcome is OK for op in operations):
            return None
        found = self._model.fast_check(operations, tick)
        if found is None:
            self._due += len(operations)
        if found is None or found.verdict is Verdict.VALID:
            self._excerpt.checked()
            return None
        known = found.contradiction
        violation = Violation(operations, "", known.offending if known else found.offending, known, 0, False)

        def clock() -> float:
            tick()  # the deadline is the caller's
            return 0.0

        reason = explained(self._model, violation, Limits(clock, math.inf), explain=True)
        return Contradiction(reason.core, reason.words, reason.anomaly, is_minimal=reason.core_is_minimal)
