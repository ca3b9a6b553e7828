"""A counter: amounts are added to it, and it can be read.

Theory of operation
-------------------
Inputs are ``("add", amount)`` and ``("read", anything)``; a read's output is the sum so far. The output of an add says
that it was done (``replies``); a number in it, such as the new sum, is checked only with ``reply_meanings``.
Amounts are integers, also negative ones; an amount of null is 1. The counter starts at 0.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from typing import Any

from linearizability.fast_check import FastResult, Monitor
from linearizability.fast_paths import unit_counter
from linearizability.history import UNKNOWN, HistoryError, Operation, Outcome
from linearizability.model import WHOLE, Model, ModelError, one_by_one
from linearizability.models.register import request
from linearizability.models.update_replies import require_done
from linearizability.online.monitors.totals import Effect, Totals
from linearizability.values import as_integer, literal

KNOWN = ("add", "read")

SUM = "the counter"


class Counter(Model[int]):
    name = "counter"

    def init(self) -> int:
        return 0

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        if not _is_integer(as_integer(initial)):
            raise ModelError(f"a counter cannot start with {literal(initial)}. Give an integer")
        return [(("add", initial), UNKNOWN)]

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        return {WHOLE: [_rewritten(op) for op in operations]}

    def projections(self, operation: Operation) -> Mapping[Hashable, Operation]:
        return one_by_one(self, operation)

    def step(self, state: int, input: Any, output: Any) -> Iterable[int]:
        f, amount = input
        if f == "add":
            return (state + amount,)
        return (state,) if output is UNKNOWN or output == state else ()

    def is_read_only(self, input: Any) -> bool:
        return bool(input[0] == "read")

    def fast_check(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        return unit_counter.check(operations, tick)

    def new_monitor(self) -> Monitor:
        return Totals(_effect, lambda op: None if op.input[0] == "read" else (), self.describe_operation, str)

    def leads_to(self, state: int, read: Operation) -> bool:
        return read.output is UNKNOWN or bool(state <= read.output)

    def rescues(self, other: Operation, read: Operation) -> bool:
        return self.may_rescue(other.input)

    def may_rescue(self, input: Any) -> bool:
        f, amount = input
        return f == "add" and bool(amount < 0)

    def prepares(self, unknown: Operation, other: Operation) -> bool:
        return other.input[0] == "read" and other.output is not UNKNOWN

    def describe_operation(self, operation: Operation) -> str:
        f, amount = operation.input
        if f == "add":
            return f"add {amount}" + (", perhaps" if operation.outcome is not Outcome.OK else "")
        return "read, reply unknown" if operation.output is UNKNOWN else f"read {operation.output}"


def _effect(op: Operation) -> Effect:
    f, amount = op.input
    if f == "add":
        return Effect([(SUM, amount)])
    return Effect(found={} if op.output is UNKNOWN else {SUM: (op.output, op.output)})


def _rewritten(op: Operation) -> Operation:
    """The operation with an amount. Raises ``HistoryError``."""
    f, value = request(op.input, KNOWN, op.index)
    output = as_integer(op.output)
    if f == "add":
        value = 1 if value is None else as_integer(value)
        if not _is_integer(value):
            raise HistoryError(f"operation {op.index} adds {literal(value)}", advice="Amounts are integers")
        if not _is_integer(output):
            require_done(op, op.input[1])
    else:
        value = None
        if op.output is not UNKNOWN and not _is_integer(output):
            raise HistoryError(
                f"operation {op.index} read {literal(op.output)}", advice="A counter's value is an integer"
            )
    return Operation(op.index, op.process, op.call, op.ret, (f, value), output, op.outcome)


def _is_integer(value: Any) -> bool:
    return isinstance(value, int) and not isinstance(value, bool)
