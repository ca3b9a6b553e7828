"""Models an integer counter that starts at 0.

Inputs are ``("add", amount)`` and ``("read", anything)``. An amount may be negative, and null means 1. The output of an
add is an acknowledgment; a number in it, such as the new sum, is checked only with ``reply_modes``.

A read of null means that nothing was added yet, as when a store lacks the key. Such a counter may also read as 0.

If all amounts are the same positive number, ``fast_path`` decides in n log n steps. Other histories go to
``models.totals_guide`` and ``totals_monitor``, which banks share. ``eventual_counter`` has the weaker guarantees.
"""

from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any

from linearizability.fast_check import Contradiction, FastResult, Monitor
from linearizability.formats.fields import FINAL_READ
from linearizability.history import OK, UNKNOWN, HistoryError, Operation, rewrite
from linearizability.model import INITIAL, WHOLE, Model, outcome_suffix, project_by_partition
from linearizability.models.counter import fast_path
from linearizability.models.initial_value_matching import require_initial
from linearizability.models.intervals import is_hard_to_search
from linearizability.models.operation_parsing import parse_request, require_acknowledgment
from linearizability.models.totals_monitor import Effect, Totals
from linearizability.subclass_overrides import built_in, own_methods
from linearizability.values import as_integer, literal, name_operation
from linearizability.values.named_tuples import MarkedInt
lazy from linearizability.models.guided_check import GuidedCheck
lazy from linearizability.models.totals_guide import Change, Meaning, TotalsGuide

OPERATIONS = ("add", "read", FINAL_READ)

SUM = "the counter"

NOTHING = MarkedInt(0)
"""The state before the first add. Any arithmetic on it gives a plain int."""


@built_in
class Counter(Model[int]):
    name = "counter"

    def init(self) -> int:
        return 0 if _has_own_rules(self) else NOTHING

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        require_initial(_is_integer(as_integer(initial)), "a counter", initial, "Give an integer")
        if initial == 0 and not self.guarantee and not _has_own_rules(self):
            return []  # after an add of 0, ``step`` would refuse a read of null
        return [(("add", initial), UNKNOWN)]

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        normalized = [normalize(op) for op in operations]
        if _has_own_rules(self) and (read := next(filter(_is_null_read, normalized), None)):
            _require_null_support(self, read)
        return {WHOLE: normalized}

    projections = project_by_partition

    def step(self, state: int, input: Any, output: Any) -> Iterable[int]:
        f, amount = input
        if f == "add":
            return (state + amount,)
        if output is None:
            return (state,) if type(state) is MarkedInt else ()
        return (state,) if output is UNKNOWN or output == state else ()

    def observes(self, input: Any, output: Any) -> bool:
        return self.is_read_only(input)

    def is_read_only(self, input: Any) -> bool:
        return bool(input[0] == "read")

    def fast_check(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        found = fast_path.check(operations, tick)
        if found is None and is_hard_to_search(operations):
            return GuidedCheck(self, tick, _guides).decide(operations)
        return found

    def new_monitor(self) -> Monitor:
        return _CounterMonitor(_effect, lambda op: None if op.input[0] == "read" else (), self.describe_operation, str)

    def leads_to(self, state: int, read: Operation) -> bool:
        if read.output is None:
            return type(state) is MarkedInt
        return read.output is UNKNOWN or bool(state <= read.output)

    def rescues(self, other: Operation, read: Operation) -> bool:
        return read.output is not None and self.may_rescue(other.input)

    def may_rescue(self, input: Any) -> bool:
        f, amount = input
        return f == "add" and bool(amount < 0)

    def prepares(self, unknown: Operation, other: Operation) -> bool:
        return other.input[0] == "read" and other.output is not UNKNOWN

    def describe_operation(self, operation: Operation) -> str:
        f, amount = operation.input
        if f == "add":
            return f"add {amount}" + outcome_suffix(operation)
        return "read, reply unknown" if operation.output is UNKNOWN else f"read {literal(operation.output)}"


class _CounterMonitor(Totals):
    """Also rejects a read of null after a reply that proves an add, which the total does not show if adds cancel."""

    _proof: Operation | None = None

    def ended(self, operation: Operation) -> None:
        proof = self._proof
        if proof is None:
            self._proof = operation if _proves_add(operation) else None
        elif self._found is None and _is_null_read(operation) and proof.precedes(operation):
            earlier = "the initial value" if proof.process is INITIAL else name_operation(proof, self.describe)
            text = (
                f"{name_operation(operation, self.describe)} reports that nothing was added yet, "
                f"but {earlier} came before it"
            )
            self._found = Contradiction((proof, operation), text, is_minimal=False)
        super().ended(operation)


def _has_own_rules(model: Counter) -> bool:
    """Return whether a user's code judges the states. It may test their type, so it gets only plain integers."""
    return type(model) is not Counter and bool(own_methods(model, ("init", "step", "leads_to")))


def _proves_add(op: Operation) -> bool:
    if op.outcome is not OK:
        return False
    return op.input[0] == "add" or op.output not in (UNKNOWN, None, 0)


def _is_null_read(op: Operation) -> bool:
    return op.output is None and op.outcome is OK and op.input[0] == "read"


def _require_null_support(model: Counter, read: Operation) -> None:
    """Raise ``HistoryError`` if the rules of a subclass know only numbers, and would take any null for a violation."""
    with suppress(TypeError):
        if list(model.step(model.init(), read.input, None)):
            return
    raise HistoryError.by(
        read.index,
        f"read null, which {type(model).__name__} does not allow even in its initial state",
        advice="Record an integer, or accept None in the model's step",
    )


def _effect(op: Operation) -> Effect:
    f, amount = op.input
    if f == "add":
        return Effect([(SUM, amount)])
    if op.output is UNKNOWN:
        return Effect()
    total = op.output or 0
    return Effect(found={SUM: (total, total)})


def _guides(operations: Sequence[Operation]) -> Iterator[TotalsGuide]:
    yield TotalsGuide(operations, [_meaning(op) for op in operations])


def _meaning(op: Operation) -> Meaning:
    f, amount = op.input
    if f == "add":
        return Change([(SUM, amount)] if amount else [])
    return None if op.output is UNKNOWN else {SUM: op.output or 0}


def normalize(op: Operation) -> Operation:
    """Convert amounts and outputs to integers. Raise ``HistoryError`` if they are invalid."""
    f, value = parse_request(op.input, OPERATIONS, op.index)
    output = as_integer(op.output)
    if f == "add":
        value = 1 if value is None else as_integer(value)
        if not _is_integer(value):
            raise HistoryError.by(op.index, f"adds {literal(value)}", advice="Amounts are integers")
        if not _is_integer(output):
            require_acknowledgment(op, op.input[1])
    else:
        f = "read"
        value = None
        if output is not UNKNOWN and output is not None and not _is_integer(output):
            raise HistoryError.by(
                op.index,
                f"read {literal(op.output)}",
                advice="A counter's value is an integer, or null before the first add",
            )
    return rewrite(op, (f, value), output)


def _is_integer(value: Any) -> bool:
    return isinstance(value, int) and not isinstance(value, bool)
