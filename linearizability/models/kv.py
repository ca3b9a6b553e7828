"""A key-value store of strings: get, put, append and compare-and-set, key by key.

Theory of operation
-------------------
Inputs are ``("get", key)``, ``("put", (key, value))`` and ``("append", (key, value))``; a get's output is the value,
the outputs of the others say that it was done (``replies``). ``("cas", (key, (old, new)))`` has the same replies as in
``cas_register``. A key that was never written holds the empty string. JSON may also spell the value as an object:
``{"key": ..., "value": ...}``. Keys are independent of each other, so each is a partition, and the operations in it are
rewritten to ``("get", None)``, ``("put", value)``, ``("append", value)`` and ``("cas", (old, new))``.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Mapping, Sequence
from typing import Any

from linearizability.fast_check import Monitor
from linearizability.history import UNKNOWN, HistoryError, Operation, Outcome
from linearizability.initial_values import match_keys
from linearizability.model import WHOLE, Model, ModelError, one_by_one
from linearizability.models.cas_register import is_denial, pair, require_known
from linearizability.models.keys import key_and_value, keys_in
from linearizability.models.register import request
from linearizability.models.update_replies import is_done, require_done
from linearizability.online.monitors.last_writes import Access
from linearizability.online.monitors.string_appends import Texts
from linearizability.values import as_key, literal

KNOWN = ("get", "put", "append", "cas")

RESCUES = frozenset(("put", "cas"))
"""The requests that can give a key a value that does not begin with its old one."""

SHOWN_CHARACTERS = 40
"""Longer values are shown by their end, where appends differ."""


class KeyValue(Model[str]):
    name = "kv"

    def init(self) -> str:
        return ""

    def match_initial(self, initial: Any, operations: Sequence[Operation]) -> Any:
        return match_keys(initial, keys_in(operations, KNOWN))

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        if not isinstance(initial, dict):
            raise ModelError(
                f"a key-value store cannot start with {literal(initial)}. Give an object: a value for each key"
            )
        return [(("put", (key, value)), UNKNOWN) for key, value in initial.items()]

    def step(self, state: str, input: Any, output: Any) -> Iterable[str]:
        f, value = input
        if f == "get":
            return (state,) if output is UNKNOWN or output == state else ()
        if f == "cas":
            old, new = value
            if output is UNKNOWN:
                return (new if old == state else state,)
            return () if is_denial(output) == (old == state) else (state if is_denial(output) else new,)
        return (state + value,) if f == "append" else (value,)

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        parts: dict[Hashable, list[Operation]] = {}
        for op in operations:
            label, input = projected(op)
            part = parts.get(label)
            if part is None:
                part = parts[label] = []
            part.append(Operation(op.index, op.process, op.call, op.ret, input, op.output, op.outcome))
        return parts

    def projections(self, operation: Operation) -> Mapping[Hashable, Operation]:
        return one_by_one(self, operation)

    def is_read_only(self, input: Any) -> bool:
        return bool(input[0] == "get")

    def only_reads(self, input: Any, output: Any) -> bool:
        return bool(input[0] == "get" or (input[0] == "cas" and is_denial(output)))

    def new_monitor(self) -> Monitor:
        return Texts(lambda op: (WHOLE, access(op.input[0], op.input[1], op.output)), self.describe_operation)

    def leads_to(self, state: str, read: Operation) -> bool:
        return read.output is UNKNOWN or bool(read.output.startswith(state))

    def rescues(self, other: Operation, read: Operation) -> bool:
        f, value = other.input
        return f in RESCUES and self.leads_to(value[1] if f == "cas" else value, read)

    def may_rescue(self, input: Any) -> bool:
        return input[0] in RESCUES

    def describe_operation(self, operation: Operation) -> str:
        f, value = operation.input
        if f == "get":
            return "get, reply unknown" if operation.output is UNKNOWN else f"get {_shown(operation.output)}"
        if f == "cas":
            old, new = map(_shown, value)
            if is_denial(operation.output):
                return f"compare-and-set found another value than {old}"
            return f"set {old} to {new}" + (", perhaps" if operation.output is UNKNOWN else "")
        return f"{f} {_shown(value)}" + (", perhaps" if operation.outcome is not Outcome.OK else "")

    def describe_state(self, state: str) -> str:
        return _shown(state)

    def describe_partition(self, label: Hashable) -> str:
        return f"key {literal(label)}"


def access(f: str, value: Any, output: Any) -> Access | str:
    """What a request and its reply say of the text of a key; of an append, what it appends."""
    if f != "cas":
        return str(value) if f == "append" else Access(output) if f == "get" else Access(wrote=value)
    if output is UNKNOWN:
        return Access(wrote=value[1], is_certain=False)
    return Access() if is_denial(output) else Access(*value)


def projected(op: Operation) -> tuple[Hashable, tuple[str, Any]]:
    """The key of an operation, and its request without the key. Raises ``HistoryError`` for an unknown operation."""
    f, value = request(op.input, KNOWN, op.index)
    key, written = key_and_value(f, value, op.index)
    if f == "get":
        written = None
    elif f == "cas":
        written = pair(written, op.index)
    if f != "get" and not all(isinstance(one, str) for one in (written if f == "cas" else (written,))):
        raise HistoryError(
            f"operation {op.index}: {f} of key {literal(key)} writes {literal(written)}",
            advice="Values are strings; the model map takes any value",
        )
    if f == "get" and op.output is not UNKNOWN and not isinstance(op.output, str):
        raise HistoryError(
            f"operation {op.index} got {literal(op.output)}", advice="Values are strings, empty for a missing key"
        )
    if f == "cas":
        require_known(op, written)
    elif f != "get" and op.output is not None and not is_done(op.output, written):
        require_done(op, value)
    return as_key(key), (f, written)


def _shown(value: str) -> str:
    return literal(value) if len(value) <= SHOWN_CHARACTERS else "..." + literal(value[-SHOWN_CHARACTERS:])
