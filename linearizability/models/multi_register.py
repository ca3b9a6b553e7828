"""Models registers that are read and written in atomic transactions. All start as null.

The input is ``("txn", steps)``. The steps ``["r", key, null]`` and ``["w", key, value]`` run in order; ``"read"`` and
``"write"`` are synonyms. The output repeats the steps with the values read, or is null if those are unknown. An aborted
transaction is a ``fail``. Each group of registers that transactions connect is a partition.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Mapping, Sequence
from typing import Any, TypeAlias

from linearizability.fast_check import Monitor
from linearizability.history import UNKNOWN, Operation, rewrite
from linearizability.model import WHOLE, Accessed, Model, outcome_suffix
from linearizability.models.initial_value_matching import match_keys, match_values, require_initial
from linearizability.models.operation_parsing import invalid_value, is_word, parse_request, reject_reply
from linearizability.monitors.last_writes import Access, LastWrites
from linearizability.subclass_overrides import built_in
from linearizability.values import as_key, as_value, literal, sorted_for_display

Values: TypeAlias = frozenset[tuple[Hashable, Hashable]]
"""The registers that are not null, with their values."""

Step: TypeAlias = tuple[str, Hashable, Any]

SYNONYMS = {"r": "read", "w": "write"}

ADVICE = 'Give a list of steps: ["r", key, null] reads a register, ["w", key, value] writes it'


@built_in
class MultiRegister(Model[Values]):
    name = "multi-register"

    def init(self) -> Values:
        return frozenset()

    def match_initial(self, initial: Any, operations: Sequence[Operation]) -> Any:
        requests = (op.input[1] for op in operations if type(op.input) is tuple and len(op.input) == 2)
        keys = (key for value in requests for _, key, _ in _steps(value) or ())
        return match_keys(match_values(initial, operations), keys)

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        require_initial(isinstance(initial, dict), "a multi-register", initial, "Give an object: a value for each key")
        return [(("txn", [["w", key, value]]), None) for key, value in initial.items()]

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        rewritten = [_normalize(op) for op in operations]
        group: dict[Hashable, Hashable] = {}

        def root(key: Hashable) -> Hashable:
            while group.setdefault(key, key) != key:
                group[key] = group[group[key]]
                key = group[key]
            return key

        for op in rewritten:
            for _, key, _ in op.input[1]:
                group[root(key)] = root(op.input[1][0][1])
        parts: dict[Hashable, list[Operation]] = {}
        for op in rewritten:
            if op.input[1]:
                parts.setdefault(root(op.input[1][0][1]), []).append(op)
        return parts

    def projections(self, operation: Operation) -> Mapping[Hashable, Operation]:
        """Use a single partition, because a later transaction may connect any registers."""
        return {WHOLE: _normalize(operation)}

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
        written = _written(unknown)
        rewritten = _written(other)
        seen = _observed(other)
        if any(written.get(key, value) != value for key, value in seen.items()):
            return False  # ``other`` would have read what ``unknown`` wrote
        if written.keys() & seen.keys():
            return True
        is_overwritten = written.keys() <= rewritten.keys()
        return not is_overwritten and bool(rewritten.keys() & (written.keys() | _observed(unknown).keys()))

    def accesses(self, operation: Operation) -> Accessed:
        seen = _observed(operation)
        if not self.step(frozenset(seen.items()), operation.input, operation.output):
            seen[operation.input[1][0][1]] = object()  # it contradicts itself, so it needs a value that nobody writes
        return seen, _written(operation)

    def describe_operation(self, operation: Operation) -> str:
        seen = iter(() if operation.output is UNKNOWN else operation.output)
        text = [
            f"write {literal(key)} {literal(value)}"
            if f == "w"
            else f"read {literal(key)}: {literal(next(seen, UNKNOWN))}"
            for f, key, value in operation.input[1]
        ]
        return ", ".join(text) + outcome_suffix(operation)

    def describe_state(self, state: Values) -> str:
        text = ", ".join(f"{literal(key)}: {literal(value)}" for key, value in sorted_for_display(state))
        return text or "null in all registers"

    def describe_partition(self, label: Hashable) -> str:
        return f"the registers connected to {literal(label)}"


def _accesses(op: Operation) -> dict[Hashable, Access]:
    seen = _observed(op)
    written = _written(op)
    return {key: Access(seen.get(key, UNKNOWN), written.get(key, UNKNOWN)) for _, key, _ in op.input[1]}


def _written(op: Operation) -> dict[Hashable, Any]:
    """Return the final value of each register that a transaction writes."""
    return {key: value for f, key, value in op.input[1] if f == "w"}


def _observed(op: Operation) -> dict[Hashable, Any]:
    """Return the value that each register had before the transaction, where the reply reveals it."""
    found: dict[Hashable, Any] = {}
    reported = iter(() if op.output is UNKNOWN else op.output)
    for f, key, _ in op.input[1]:
        value = next(reported, UNKNOWN) if f == "r" else UNKNOWN
        found.setdefault(key, value)
    return {key: value for key, value in found.items() if value is not UNKNOWN}


def _steps(value: Any) -> list[Step] | None:
    """Parse the steps of a transaction. Return None if they are invalid."""
    if not isinstance(value, list | tuple):
        return None
    found: list[Step] = []
    for step in value:
        if not isinstance(step, list | tuple) or len(step) not in (2, 3):
            return None
        f = next((f for f in ("r", "w") if is_word(step[0], f) or is_word(step[0], SYNONYMS[f])), None)
        if f is None or (f == "w" and len(step) == 2):
            return None
        found.append((f, as_key(step[1]), as_value(step[2] if len(step) == 3 else None)))
    return found


def _is_reply(reported: Sequence[Step], request: Sequence[Step]) -> bool:
    """Return whether a reply lists the requested steps. A write repeats its value, or has null."""
    if len(reported) != len(request):
        return False
    for (kind, key, value), (sent_kind, sent_key, sent_value) in zip(reported, request, strict=True):
        if (kind, key) != (sent_kind, sent_key):
            return False
        if kind != "r" and value not in (None, sent_value):
            return False
    return True


def _normalize(op: Operation) -> Operation:
    """Rewrite the output to the tuple of values read. Raise ``HistoryError`` for an invalid operation."""
    f, value = parse_request(op.input, ("txn",), op.index)
    steps = _steps(value)
    if steps is None:
        raise invalid_value(op, ADVICE)

    output: Any = UNKNOWN
    reported = _steps(op.output) if op.output is not None and op.output is not UNKNOWN else None
    if reported is not None and _is_reply(reported, steps) and all(len(step) == 3 for step in op.output):
        output = tuple(value for kind, _, value in reported if kind == "r")
    elif op.output is not None and op.output is not UNKNOWN:
        reject_reply(op, 'null, and the same steps with the values that were read, as in ["r", key, value]')

    request = tuple((kind, key, value if kind == "w" else None) for kind, key, value in steps)
    return rewrite(op, (f, request), output)
