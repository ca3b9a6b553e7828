"""Models ``register`` and ``cas-register``, which hold one value and start as null.

Inputs are ``("read", anything)`` and ``("write", value)``. ``cas-register`` adds ``("cas", (old, new))``: the replies
false and ``MISMATCH`` mean that the value differed and nothing changed; null, true, "ok" and the pair itself mean that
it was set. A ``fail`` is not a mismatch: the operation did not happen, so it says nothing about the value.

If no value is written twice, ``fast_path`` decides in n log n steps. For other histories, ``guide`` helps to find an
order, and ``last_writes_monitor`` finds common violations. ``kv`` models stores with a register for each key.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from typing import Any

from linearizability.fast_check import FastResult, Monitor
from linearizability.history import READ, UNKNOWN, HistoryError, Operation
from linearizability.model import OUTCOME_UNKNOWN, WHOLE, Model, outcome_suffix, project_by_partition
from linearizability.models.intervals import is_hard_to_search
from linearizability.models.operation_parsing import (
    is_word,
    parse_request,
    reject_reply,
    reports_success,
    require_acknowledgment,
)
from linearizability.models.register import fast_path
from linearizability.models.register.access import Access
from linearizability.subclass_overrides import built_in, valid_for_any_init
from linearizability.values import MISMATCH, as_value, equal, literal
lazy from linearizability.models.guided_check import GuidedCheck
lazy from linearizability.models.initial_value_matching import match_values
lazy from linearizability.models.register.guide import RegisterGuide
lazy from linearizability.models.register.last_writes_monitor import LastWrites

NOT_WORDS = frozenset((type(None), bool, list, tuple))
"""The types of nearly all replies to a compare-and-set. ``is_word`` takes longer to rule them out."""


@built_in
class Register(Model[Hashable]):
    name = "register"

    def init(self) -> Hashable:
        return None

    def match_initial(self, initial: Any, operations: Sequence[Operation]) -> Any:
        return match_values([initial], operations)[0]

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        return [(("write", initial), UNKNOWN)]

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        known = self.operations()
        for op in operations:
            input = op.input
            if input is READ and "read" in known:
                continue
            if type(input) is not tuple or len(input) != 2 or input[0] not in known:
                parse_request(input, known, op.index)  # raises the error

            f, value = input
            output = op.output
            if f == "write" and output is not None and not equal(output, value):
                require_acknowledgment(op, value)
        return {WHOLE: operations}

    projections = project_by_partition

    def about(self, operation: Operation) -> tuple[Hashable, int] | None:
        f, value = operation.input
        return as_value(value) if f == "write" else as_value(operation.output), 0

    def step(self, state: Hashable, input: Any, output: Any) -> Iterable[Hashable]:
        f, value = input
        if f == "write":
            return (as_value(value),)
        return (state,) if output is UNKNOWN or as_value(output) == state else ()

    def operations(self) -> tuple[str, ...]:
        """Return the names of this model's operations."""
        return ("read", "write")

    def observes(self, input: Any, output: Any) -> bool:
        return bool(input[0] != "write")

    def is_read_only(self, input: Any) -> bool:
        return bool(input[0] == "read")

    @valid_for_any_init
    def fast_check(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        found = fast_path.check(operations, self.init(), tick)
        if found is None and is_hard_to_search(operations):
            return GuidedCheck(self, tick, lambda some: [RegisterGuide(self, some)]).decide(operations)
        return found

    def new_monitor(self) -> Monitor:
        return LastWrites(lambda op: {WHOLE: register_access(op)}, None, self.describe_operation)

    def prepares(self, unknown: Operation, other: Operation) -> bool:
        if other.input[0] == "write":
            return False  # it overwrites whatever ``unknown`` did
        needed = self._required_value(other)
        if needed is UNKNOWN or unknown.input[0] not in ("write", "cas"):
            return needed is not UNKNOWN
        f, value = unknown.input
        return bool(as_value(value if f == "write" else value[1]) == needed)

    def _required_value(self, op: Operation) -> Hashable:
        """Return the register value that the reply of ``op`` implies, or ``UNKNOWN`` if several values fit."""
        return as_value(op.output) if op.input[0] == "read" else UNKNOWN

    def describe_operation(self, operation: Operation) -> str:
        f, value = parse_request(operation.input, self.operations())
        if f == "read":
            return "read, reply unknown" if operation.output is UNKNOWN else f"read {literal(operation.output)}"
        return f"write {literal(value)}" + outcome_suffix(operation)


@built_in
class CasRegister(Register):
    name = "cas-register"

    def operations(self) -> tuple[str, ...]:
        return ("read", "write", "cas")

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        known = self.operations()
        for op in operations:
            input = op.input
            if input is READ and "read" in known:
                continue
            if type(input) is not tuple or len(input) != 2 or input[0] not in known:
                parse_request(input, known, op.index)  # raises the error

            f, value = input
            output = op.output
            if f == "cas":
                if type(value) not in (list, tuple) or len(value) != 2:
                    parse_cas(value, op.index)
                if output is not MISMATCH and output is not value:
                    require_cas_reply(op, value)
            elif f == "write" and output is not value and output is not None:
                require_acknowledgment(op, value)
        return {WHOLE: operations}

    def about(self, operation: Operation) -> None:
        """Return None: a compare-and-set involves two values, so operations cannot be grouped by value."""

    def step(self, state: Hashable, input: Any, output: Any) -> Iterable[Hashable]:
        f, value = input
        if f == "read":
            return (state,) if output is state or output is UNKNOWN or as_value(output) == state else ()
        if f == "write":
            return (value if type(value) is int else as_value(value),)
        old, new = value
        matches = as_value(old) == state
        if is_mismatch(output):
            return () if matches else (state,)
        if output is UNKNOWN:
            return (as_value(new),) if matches else (state,)
        return (as_value(new),) if matches else ()

    def only_reads(self, input: Any, output: Any) -> bool:
        return bool(input[0] == "read" or (input[0] == "cas" and is_mismatch(output)))

    def prepares(self, unknown: Operation, other: Operation) -> bool:
        if other.input[0] in ("read", "write") or self._required_value(other) is not UNKNOWN:
            return super().prepares(unknown, other)
        return True

    def _required_value(self, op: Operation) -> Hashable:
        f, value = op.input
        if f != "cas" or op.output is UNKNOWN or is_mismatch(op.output):
            return super()._required_value(op)
        return as_value(value[0])

    def describe_operation(self, operation: Operation) -> str:
        f, value = parse_request(operation.input, self.operations())
        if f != "cas":
            return super().describe_operation(operation)
        old, new = parse_cas(value)
        if is_mismatch(operation.output):
            return f"compare-and-set found a value other than {literal(old)}"
        return f"set {literal(old)} to {literal(new)}" + (OUTCOME_UNKNOWN if operation.output is UNKNOWN else "")


def register_access(op: Operation) -> Access:
    """Return what a partitioned operation, other than an append, found in a register or a key and wrote to it."""
    f = op.input[0]
    value = op.input[-1]  # ``kv-whole`` has the key before it
    if f in ("read", "get"):
        return Access(as_value(op.output))
    if f in ("write", "put"):
        return Access(UNKNOWN, as_value(value))
    if f != "cas":
        return Access(wrote=None) if f == "delete" else Access()
    if op.output is UNKNOWN:
        return Access() if equal(*value) else Access(wrote=as_value(value[1]), is_certain=False)
    return Access() if is_mismatch(op.output) else Access(as_value(value[0]), as_value(value[1]))


def is_mismatch(output: Any) -> bool:
    """Return whether the reply to a compare-and-set means that it found another value."""
    if output is MISMATCH or output is False:
        return True
    return type(output) not in NOT_WORDS and is_word(output, MISMATCH)


def require_cas_reply(op: Operation, sent: Any) -> None:
    """Raise ``HistoryError`` unless the reply to a compare-and-set is a success or a mismatch."""
    output = op.output
    is_success = output is None or output is True or output is UNKNOWN
    is_known = is_success or is_mismatch(output) or equal(output, sent)
    if not (is_known or is_word(output, "ok") or reports_success(output, sent)):
        expected = 'null, true, "ok", 200 or the pair itself if the value was set, or false or "mismatch" if not'
        reject_reply(op, expected)


def parse_cas(value: Any, index: int | None = None) -> tuple[Any, Any]:
    """Return the (old, new) of a compare-and-set. Raise ``HistoryError`` if the value is not a pair."""
    if not isinstance(value, (tuple, list)) or len(value) != 2:
        raise HistoryError.at(index, f"a cas has the value {literal(value)}", advice="Give it the pair [old, new]")
    return value[0], value[1]
