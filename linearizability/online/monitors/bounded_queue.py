"""A bounded queue: its values are those of any queue, and its length is a total that has a limit.

Theory of operation
-------------------
Without its refusals the history is one of a plain queue (``lately``). The length is what was enqueued less what was
dequeued (``totals``). The capacity need not be known: it is more than the least length at any enqueue that was
accepted, and at most the greatest at any that was refused.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from linearizability.descriptions import named
from linearizability.fast_check import Contradiction
from linearizability.history import OK, UNKNOWN, Operation, Outcome, by_call
from linearizability.model import Model
from linearizability.online.monitors.recent_values import Lately
from linearizability.online.monitors.totals import Effect, Totals

LENGTH = "the number of values inside"


class BoundedLength:
    """``plain`` is the model of a queue without a bound; ``describe`` puts an operation into words."""

    def __init__(self, plain: Model[Any], describe: Callable[[Operation], str]) -> None:
        self._describe = describe
        self._values = Lately(plain)
        self._length = Totals(self._effect_of, lambda op: (LENGTH,), describe, str)
        self._least: tuple[float, Operation | None] = 0, None  # the capacity, and the operation that shows it
        self._most: tuple[float, Operation | None] = math.inf, None
        self._found: Contradiction | None = None

    def called(self, operation: Operation) -> None:
        self._length.called(operation)
        if operation.input[0] not in ("full", "capacity"):
            self._values.called(operation)

    def ended(self, operation: Operation) -> None:
        if operation.outcome is OK:
            self._learn_capacity(operation)
        self._length.ended(operation)
        if operation.outcome is Outcome.FAIL or operation.input[0] in ("full", "capacity"):
            operation = replace(operation, outcome=Outcome.FAIL)
        elif operation.input[0] == "enqueue" and operation.output is UNKNOWN:  # it may have been refused
            operation = replace(operation, output=None, outcome=Outcome.UNKNOWN)
        self._values.ended(operation)

    def contradiction(self, tick: Callable[[], None]) -> Contradiction | None:
        return self._values.contradiction(tick) or self._found or self._length.contradiction(tick)

    def _effect_of(self, op: Operation) -> Effect:
        f, is_told = op.input[0], op.output is not UNKNOWN
        if f == "enqueue":
            return Effect([(LENGTH, 1)], is_told, {LENGTH: (0, self._most[0] - 1)} if is_told else {})
        if f == "dequeue":
            return Effect([(LENGTH, -1)], is_told, {LENGTH: (1, self._most[0])} if is_told else {})
        found = {"empty": (0, 0), "full": (self._least[0], self._most[0])}.get(f)
        return Effect(found={} if found is None else {LENGTH: found})

    def _learn_capacity(self, op: Operation) -> None:
        f, (low, high) = op.input[0], self._length.range_of(op, LENGTH)
        least, most = self._least, self._most
        if f == "capacity" and op.output is not UNKNOWN:
            least, most = (op.output, op), (op.output, op)
        elif f == "enqueue" and op.output is not UNKNOWN:
            least = max(low, 0) + 1, op
        elif f == "full":
            most = high, op
        self._least = max(self._least, least, key=lambda bound: bound[0])
        self._most = min(self._most, most, key=lambda bound: bound[0])
        (at_least, accepted), (at_most, refused) = self._least, self._most
        if at_least > at_most and accepted is not None and refused is not None and self._found is None:
            words = (
                f"the queue has room for at least {at_least} by {named(accepted, self._describe)}, and for at most "
                f"{at_most} by {named(refused, self._describe)}"
            )
            self._found = Contradiction(tuple(sorted((accepted, refused), key=by_call)), words)
