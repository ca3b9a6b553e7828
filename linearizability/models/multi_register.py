"""Registers that are read and written together: each transaction takes effect at one instant.

Theory of operation
-------------------
The input is ``("txn", steps)``. Steps are lists, ``["r", key, null]`` and ``["w", key, value]``, carried out one after
the other; ``"read"`` and ``"write"`` mean the same. The output is the list of these steps with the values that were
read. Null says that all was done, and nothing of what was read. A transaction that was aborted is a ``fail``.

Registers that no chain of transactions ties together are independent, and each group is a partition. All start as null.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Mapping, Sequence
from typing import Any, TypeAlias

from linearizability.descriptions import in_reading_order
from linearizability.fast_check import Monitor
from linearizability.history import UNKNOWN, HistoryError, Operation, Outcome
from linearizability.initial_values import match_keys, match_values
from linearizability.model import WHOLE, Model, ModelError
from linearizability.models.register import request
from linearizability.models.update_replies import is_word, refuse_unknown
from linearizability.online.monitors.last_writes import Access, LastWrites
from linearizability.values import as_key, as_value, literal

Values: TypeAlias = frozenset[tuple[Hashable, Hashable]]
"""The registers that are not null, with their values."""

Step: TypeAlias = tuple[str, Hashable, Any]

WORDS = {"r": "read", "w": "write"}

ADVICE = 'Give a list of steps: ["r", key, null] reads a register, ["w", key, value] writes it'


class MultiRegister(Model[Values]):
    name = "multi-register"

    def init(self) -> Values:
        return frozenset()

    def match_initial(self, initial: Any, operations: Sequence[Operation]) -> Any:
        requests = (op.input[1] for op in operations if type(op.input) is tuple and len(op.input) == 2)
        keys = (key for value in requests for _, key, _ in _steps(value) or ())
        return match_keys(match_values(initial, operations), keys)

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        if not isinstance(initial, dict):
            raise ModelError(
                f"a multi-register cannot start with {literal(initial)}. Give an object: a value for each key"
            )
        return [(("txn", [["w", key, value]]), None) for key, value in initial.items()]

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        rewritten = [_rewritten(op) for op in operations]
        group: dict[Hashable, Hashable] = {}

        def leader(key: Hashable) -> Hashable:
            while group.setdefault(key, key) != key:
                group[key] = group[group[key]]
                key = group[key]
            return key

        for op in rewritten:
            for _, key, _ in op.input[1]:
                group[leader(key)] = leader(op.input[1][0][1])
        parts: dict[Hashable, list[Operation]] = {}
        for op in rewritten:
            if op.input[1]:
                parts.setdefault(leader(op.input[1][0][1]), []).append(op)
        return parts

    def projections(self, operation: Operation) -> Mapping[Hashable, Operation]:
        """All registers together: a later transaction may tie any of them."""
        return {WHOLE: _rewritten(operation)}

    def step(self, state: Values, input: Any, output: Any) -> Iterable[Values]:
        values = dict(state)
        seen = iter(() if output is UNKNOWN else output)
        for f, key, value in input[1]:
            if f == "w":
                values[key] = value
            elif output is not UNKNOWN and next(seen) != values.get(key):
                return ()
        return (frozenset((key, value) for key, value in values.items() if value is not None),)

    def is_read_only(self, input: Any) -> bool:
        return all(f == "r" for f, _, _ in input[1])

    def new_monitor(self) -> Monitor:
        return LastWrites(_accesses, None, self.describe_operation)

    def prepares(self, unknown: Operation, other: Operation) -> bool:
        written, rewritten, seen = _written(unknown), _written(other), _seen(other)
        if any(written.get(key, value) != value for key, value in seen.items()):
            return False  # the one never takes effect just before the other
        if written.keys() & seen.keys():
            return True
        is_overwritten = written.keys() <= rewritten.keys()
        return not is_overwritten and bool(rewritten.keys() & (written.keys() | _seen(unknown).keys()))

    def describe_operation(self, operation: Operation) -> str:
        seen = iter(() if operation.output is UNKNOWN else operation.output)
        words = [
            f"write {literal(key)} {literal(value)}"
            if f == "w"
            else f"read {literal(key)}: {literal(next(seen, UNKNOWN))}"
            for f, key, value in operation.input[1]
        ]
        return ", ".join(words) + (", perhaps" if operation.outcome is not Outcome.OK else "")

    def describe_state(self, state: Values) -> str:
        return (
            ", ".join(f"{literal(key)}: {literal(value)}" for key, value in in_reading_order(state))
            or "null in all registers"
        )

    def describe_partition(self, label: Hashable) -> str:
        return f"the registers around {literal(label)}"


def _accesses(op: Operation) -> dict[Hashable, Access]:
    seen, written = _seen(op), _written(op)
    return {key: Access(seen.get(key, UNKNOWN), written.get(key, UNKNOWN)) for _, key, _ in op.input[1]}


def _written(op: Operation) -> dict[Hashable, Any]:
    """The registers that a transaction writes, with their values after it."""
    return {key: value for f, key, value in op.input[1] if f == "w"}


def _seen(op: Operation) -> dict[Hashable, Any]:
    """The registers of which a reply tells what they held before the transaction, with these values."""
    found: dict[Hashable, Any] = {}
    told = iter(() if op.output is UNKNOWN else op.output)
    for f, key, _ in op.input[1]:
        value = next(told, UNKNOWN) if f == "r" else UNKNOWN
        found.setdefault(key, value)
    return {key: value for key, value in found.items() if value is not UNKNOWN}


def _steps(value: Any) -> list[Step] | None:
    """The steps of a transaction; None if they are not."""
    if not isinstance(value, list | tuple):
        return None
    found: list[Step] = []
    for step in value:
        if not isinstance(step, list | tuple) or len(step) not in (2, 3):
            return None
        f = next((f for f in ("r", "w") if is_word(step[0], f) or is_word(step[0], WORDS[f])), None)
        if f is None or (f == "w" and len(step) == 2):
            return None
        found.append((f, as_key(step[1]), as_value(step[2] if len(step) == 3 else None)))
    return found


def _is_reply(told: Sequence[Step], asked: Sequence[Step]) -> bool:
    """Whether these are the same steps. A write repeats its value, or has null."""
    return len(told) == len(asked) and all(
        one[:2] == other[:2] and (one[0] == "r" or one[2] in (None, other[2]))
        for one, other in zip(told, asked, strict=True)
    )


def _rewritten(op: Operation) -> Operation:
    """The operation with the values that it read as its output. Raises ``HistoryError``."""
    f, value = request(op.input, ("txn",), op.index)
    steps = _steps(value)
    if steps is None:
        raise HistoryError(f"operation {op.index}: txn has the value {literal(value)}", advice=ADVICE)
    output: Any = UNKNOWN
    told = _steps(op.output) if op.output is not None and op.output is not UNKNOWN else None
    if told is not None and _is_reply(told, steps) and all(len(step) == 3 for step in op.output):
        output = tuple(value for kind, _, value in told if kind == "r")
    elif op.output is not None and op.output is not UNKNOWN:
        refuse_unknown(op, 'null, and the same steps with the values that were read, as in ["r", key, value]')
    asked = tuple((kind, key, value if kind == "w" else None) for kind, key, value in steps)
    return Operation(op.index, op.process, op.call, op.ret, (f, asked), output, op.outcome)
