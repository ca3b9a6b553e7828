"""Models an integer counter that starts at 0.

Inputs are ``("add", amount)`` and ``("read", anything)``. An amount may be negative, and null means 1. The output of an
add is an acknowledgment; a number in it, such as the new sum, is checked only with ``reply_modes``.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from typing import Any

from linearizability.contracts.subclass_overrides import built_in
from linearizability.fast_check import FastResult, Monitor
from linearizability.fast_paths import unit_counter
from linearizability.history import UNKNOWN, HistoryError, Operation, rewrite
from linearizability.model import WHOLE, Model, outcome_suffix, project_by_partition
from linearizability.models.initial_value_matching import require_initial
from linearizability.models.operation_parsing import FINAL_READ, parse_request, require_acknowledgment
from linearizability.monitors.totals import Effect, Totals
from linearizability.values import as_integer, literal

OPERATIONS = ("add", "read", FINAL_READ)

SUM = "the counter"


@built_in
class Counter(Model[int]):
    name = "counter"

    def init(self) -> int:
        return 0

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        require_initial(_is_integer(as_integer(initial)), "a counter", initial, "Give an integer")
        return [(("add", initial), UNKNOWN)]

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        return {WHOLE: [normalize(op) for op in operations]}

    projections = project_by_partition

    def step(self, state: int, input: Any, output: Any) -> Iterable[int]:
        f, amount = input
        if f == "add":
            return (state + amount,)
        return (state,) if output is UNKNOWN or output == state else ()

    def observes(self, input: Any, output: Any) -> bool:
        return self.is_read_only(input)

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
            return f"add {amount}" + outcome_suffix(operation)
        return "read, reply unknown" if operation.output is UNKNOWN else f"read {operation.output}"


def _effect(op: Operation) -> Effect:
    f, amount = op.input
    if f == "add":
        return Effect([(SUM, amount)])
    return Effect(found={} if op.output is UNKNOWN else {SUM: (op.output, op.output)})


def normalize(op: Operation) -> Operation:
    """Convert amounts and outputs to integers. Raise ``HistoryError`` if they are invalid."""
    f, value = parse_request(op.input, OPERATIONS, op.index)
    output = as_integer(op.output)
    if f == "add":
        value = 1 if value is None else as_integer(value)
        if not _is_integer(value):
            raise HistoryError(f"operation {op.index} adds {literal(value)}", advice="Amounts are integers")
        if not _is_integer(output):
            require_acknowledgment(op, op.input[1])
    else:
        f = "read"
        value = None
        if op.output is not UNKNOWN and not _is_integer(output):
            raise HistoryError(
                f"operation {op.index} read {literal(op.output)}", advice="A counter's value is an integer"
            )
    return rewrite(op, (f, value), output)


def _is_integer(value: Any) -> bool:
    return isinstance(value, int) and not isinstance(value, bool)
