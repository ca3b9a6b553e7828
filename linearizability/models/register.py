"""A register: one value that can be read and written.

Theory of operation
-------------------
Inputs are ``("read", anything)`` and ``("write", value)``; a read's output is the value, that of a write says that it
was done (``replies``). The register starts as None ("nil"). ``values`` defines when two values are equal.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from typing import Any

from linearizability.fast_check import FastResult, Monitor
from linearizability.fast_paths import unique_register
from linearizability.history import UNKNOWN, HistoryError, Operation, Outcome
from linearizability.initial_values import match_values
from linearizability.model import WHOLE, Model, one_by_one
from linearizability.models.update_replies import require_done
from linearizability.online.monitors.last_writes import Access, LastWrites
from linearizability.overrides import holds_from_any_state
from linearizability.values import as_value as as_value
from linearizability.values import literal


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
            f, value = request(op.input, known, op.index)
            if f == "write" and op.output is not None:
                require_done(op, value)
        return {WHOLE: operations}

    def projections(self, operation: Operation) -> Mapping[Hashable, Operation]:
        return one_by_one(self, operation)

    def about(self, operation: Operation) -> tuple[Hashable, int] | None:
        f, value = operation.input
        return as_value(value) if f == "write" else as_value(operation.output), 0

    def step(self, state: Hashable, input: Any, output: Any) -> Iterable[Hashable]:
        f, value = input
        if f == "write":
            return (as_value(value),)
        return (state,) if output is UNKNOWN or as_value(output) == state else ()

    def operations(self) -> tuple[str, ...]:
        """The operations that this model knows by name."""
        return ("read", "write")

    def is_read_only(self, input: Any) -> bool:
        return bool(input[0] == "read")

    @holds_from_any_state
    def fast_check(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        return unique_register.check(operations, self.init(), as_value, tick)

    def new_monitor(self) -> Monitor:
        return LastWrites(lambda op: {WHOLE: self._access(op)}, None, self.describe_operation)

    def _access(self, op: Operation) -> Access:
        f, value = op.input
        return Access(wrote=as_value(value)) if f == "write" else Access(self._needed(op))

    def prepares(self, unknown: Operation, other: Operation) -> bool:
        if other.input[0] == "write":
            return False  # nothing is left of what was there
        needed = self._needed(other)
        if needed is UNKNOWN or unknown.input[0] not in ("write", "cas"):
            return needed is not UNKNOWN
        f, value = unknown.input
        return bool(as_value(value if f == "write" else value[1]) == needed)

    def _needed(self, op: Operation) -> Hashable:
        """The only value with which the register can give this reply; ``UNKNOWN`` if there are others."""
        return UNKNOWN if op.output is UNKNOWN or op.input[0] != "read" else as_value(op.output)

    def describe_operation(self, operation: Operation) -> str:
        f, value = request(operation.input, self.operations())
        unknown = operation.output is UNKNOWN
        if f == "read":
            return "read, reply unknown" if unknown else f"read {literal(operation.output)}"
        return f"write {literal(value)}" + (", perhaps" if operation.outcome is not Outcome.OK else "")


def request(input: Any, known: tuple[str, ...], index: int | None = None) -> tuple[str, Any]:
    """An input taken apart. Raises ``HistoryError`` for one that is none of the known operations."""
    if not isinstance(input, tuple) or len(input) != 2 or input[0] not in known:
        shown = input[0] if isinstance(input, tuple) and input else input
        where = "" if index is None else f"operation {index}: "
        raise HistoryError(
            f"{where}{literal(shown)} means nothing to this model",
            advice=f"It knows {', '.join(known)}. If the history was recorded for another model, name that one",
        )
    return input
