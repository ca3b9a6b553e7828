"""The common part of queues, stacks and the like: what is put in and taken out.

Theory of operation
-------------------
The output of taking or peeking is the value, or null if there was none; that of putting in says that it was done
(``replies``). Values are whatever JSON has, except null.

Taking from an empty collection changes nothing, but the request alone does not show that. So ``partition`` rewrites it
to the request ``("empty", None)``, which is read-only in every state in which it is legal.

Fast checks need values that are put in once. If one is repeated, the history is cut into partitions where the
collection was certainly empty (``fast_paths.cuts``): the search then gets only those with such a value.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping, Sequence
from typing import Any

from linearizability.fast_check import Monitor
from linearizability.fast_paths import history_splitting
from linearizability.history import UNKNOWN, HistoryError, Operation, Outcome
from linearizability.initial_values import match_values
from linearizability.model import WHOLE, Model, ModelError, Selections, State
from linearizability.models.register import request
from linearizability.models.update_replies import require_done
from linearizability.online.monitors.recent_values import Lately
from linearizability.overrides import has_own_rules
from linearizability.values import as_value, literal

EMPTY = "empty"
"""With the index of an operation that found nothing: what it is about."""


class Collection(Model[State]):
    """A model with these requests, and ``peek``."""

    puts: str
    takes: str
    is_fresh_if_empty = True
    """Whether nothing that happened before the collection was empty matters afterwards."""

    def match_initial(self, initial: Any, operations: Sequence[Operation]) -> Any:
        return match_values(initial, operations)

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        if not isinstance(initial, list | tuple):
            raise ModelError(
                f"a {self.name} cannot start with {literal(initial)}. Give the list of its values, the oldest first"
            )
        return [((self.puts, value), UNKNOWN) for value in initial]

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        rewritten = [self._rewritten(op) for op in operations]
        verbs = (self.puts, self.takes)
        is_fresh_if_empty = self.is_fresh_if_empty and not has_own_rules(self)
        parts = (
            history_splitting.parts(rewritten, *verbs)
            if is_fresh_if_empty and history_splitting.repeats(rewritten, self.puts)
            else ()
        )
        if len(parts) < 2:
            return Selections({WHOLE: rewritten})
        return {f"the calls from operation {part[0].index} on": part for part in parts}

    def projections(self, operation: Operation) -> Mapping[Hashable, Operation]:
        return {WHOLE: self._rewritten(operation)}

    def about(self, operation: Operation) -> tuple[Hashable, int] | None:
        f, value = operation.input
        if f == self.puts:
            return as_value(value), 1
        if operation.output is None:
            return (EMPTY, operation.index), 0
        if operation.output is UNKNOWN:
            return UNKNOWN, 1  # always kept: it may have taken any value that is still inside
        return as_value(operation.output), -1 if f == self.takes else 0

    def new_monitor(self) -> Monitor | None:
        return Lately(self)

    def _rewritten(self, op: Operation) -> Operation:
        f, value = request(op.input, (self.puts, self.takes, "peek"), op.index)
        inside, nothing = (value, op.output) if f == self.puts else (op.output, value)
        if nothing is None and type(inside) in (int, str):
            return op
        output = None
        if f == self.puts:
            if value is None:
                raise HistoryError(
                    f"operation {op.index}: {f} has no value", advice="Null is the reply when there is nothing to take"
                )
            require_done(op, value)
            value = as_value(value)
        else:
            value = None
            output = op.output if op.output is UNKNOWN else as_value(op.output)
            if output is None:
                f = "empty"
        return Operation(op.index, op.process, op.call, op.ret, (f, value), output, op.outcome)

    def is_read_only(self, input: Any) -> bool:
        return input[0] in ("empty", "peek")

    def describe_operation(self, operation: Operation) -> str:
        f, value = operation.input
        perhaps = ", perhaps" if operation.outcome is not Outcome.OK else ""
        if f == self.puts:
            return f"{f} {literal(value)}{perhaps}"
        if f == "empty":
            return "found it empty"
        if operation.output is UNKNOWN:
            return f"{f}, reply unknown{perhaps}"
        return f"{f} {literal(operation.output)}{perhaps}"
