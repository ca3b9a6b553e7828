"""A register with compare-and-set.

Theory of operation
-------------------
This adds ``("cas", (old, new))`` to ``register``, which sets the value to ``new`` if it is ``old``. Its output says
what happened: ``MISMATCH`` and false mean that the value was certainly another one and nothing changed, ``UNKNOWN``
that either may be true; null, true, "ok" and the pair itself mean that the value was set. (A ``fail`` in a history is
not a mismatch: it says that the operation did not happen at all, so that it tells nothing about the value.)
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Mapping, Sequence
from typing import Any

from linearizability.history import UNKNOWN, HistoryError, Operation
from linearizability.model import WHOLE
from linearizability.models.register import Register, request
from linearizability.models.update_replies import is_word, refuse_unknown, require_done
from linearizability.online.monitors.last_writes import Access
from linearizability.values import MISMATCH, as_value, equal, literal


class CasRegister(Register):
    name = "cas-register"

    def operations(self) -> tuple[str, ...]:
        return ("read", "write", "cas")

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        known = self.operations()
        for op in operations:
            input = op.input
            if type(input) is not tuple or len(input) != 2 or input[0] not in known:
                request(input, known, op.index)  # raises the error
            if input[0] == "cas":
                if type(input[1]) is not tuple or len(input[1]) != 2:
                    pair(input[1], op.index)
                if op.output is not MISMATCH and op.output is not input[1]:
                    require_known(op, input[1])
            elif input[0] == "write" and op.output is not input[1] and op.output is not UNKNOWN:
                require_done(op, input[1])
        return {WHOLE: operations}

    def about(self, operation: Operation) -> None:
        """A compare-and-set ties two values together."""

    def step(self, state: Hashable, input: Any, output: Any) -> Iterable[Hashable]:
        f, value = input
        if f == "read":
            return (state,) if output is UNKNOWN or as_value(output) == state else ()
        if f == "write":
            return (as_value(value),)
        old, new = value
        matches = as_value(old) == state
        if is_denial(output):
            return () if matches else (state,)
        if output is UNKNOWN:
            return (as_value(new),) if matches else (state,)
        return (as_value(new),) if matches else ()

    def is_read_only(self, input: Any) -> bool:
        return bool(input[0] == "read")

    def only_reads(self, input: Any, output: Any) -> bool:
        return bool(input[0] == "read" or (input[0] == "cas" and is_denial(output)))

    def prepares(self, unknown: Operation, other: Operation) -> bool:
        if other.input[0] in ("read", "write") or self._needed(other) is not UNKNOWN:
            return super().prepares(unknown, other)
        return True

    def _access(self, op: Operation) -> Access:
        f, value = op.input
        if f != "cas" or is_denial(op.output):
            return super()._access(op)
        return Access(self._needed(op), as_value(value[1]), op.output is not UNKNOWN)

    def _needed(self, op: Operation) -> Hashable:
        f, value = op.input
        if f != "cas" or op.output is UNKNOWN or is_denial(op.output):
            return super()._needed(op)
        return as_value(value[0])

    def describe_operation(self, operation: Operation) -> str:
        f, value = request(operation.input, self.operations())
        if f != "cas":
            return super().describe_operation(operation)
        old, new = pair(value)
        if is_denial(operation.output):
            return f"compare-and-set found another value than {literal(old)}"
        return f"set {literal(old)} to {literal(new)}" + (", perhaps" if operation.output is UNKNOWN else "")


def is_denial(output: Any) -> bool:
    """Whether this reply to a compare-and-set says that it found another value."""
    if output is MISMATCH or output is None:  # nearly all replies: ``is_word`` takes longer
        return output is MISMATCH
    return output is False or is_word(output, MISMATCH)


def require_known(op: Operation, sent: Any) -> None:
    """Raises ``HistoryError`` for a reply to a compare-and-set that says neither yes nor no."""
    output = op.output
    is_success = output is None or output is True or output is UNKNOWN or is_word(output, "ok")
    if not (is_success or is_denial(output) or equal(output, sent)):
        knows = 'null, true, "ok" and the pair itself (the value was set), false and "mismatch" (it was another one)'
        refuse_unknown(op, knows)


def pair(value: Any, index: int | None = None) -> tuple[Any, Any]:
    """The (old, new) of a compare-and-set. Raises ``HistoryError`` if it is no pair."""
    if not isinstance(value, (tuple, list)) or len(value) != 2:
        where = "" if index is None else f"operation {index}: "
        raise HistoryError(f"{where}a cas has the value {literal(value)}", advice="Give it the pair [old, new]")
    old, new = value
    return old, new
