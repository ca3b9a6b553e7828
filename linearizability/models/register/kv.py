"""Models key-value stores: ``kv`` and ``kv-whole`` for strings, and ``map`` for any values.

All take ``("get", key)``, ``("put", (key, value))`` and ``("cas", (key, (old, new)))``, with the replies of
``cas-register``. A request's value may also be an object: ``{"key": ..., "value": ...}``. If the operation
has a ``key``, the value is only what is written.

``kv`` adds ``("append", (key, value))``, and a missing key holds the empty string, for which a get may return null.
Each key is a partition, in which inputs are rewritten to ``("get", None)``, ``("put", value)``, ``("append", value)``
and ``("cas", (old, new))``. ``kv-whole`` gives the same verdicts without partitioning, except during ``--follow``; it
exists to show how much slower that is.

``map`` adds ``("delete", key)`` and ``("put_if_absent", (key, value))``. A missing key holds null, and putting null
deletes. A delete returns true if the key existed, false if not, and null if that is not known. Each key is a partition,
whose operations are rewritten to those of a ``cas-register``.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from typing import Any, TypeAlias

from linearizability.fast_check import FastResult, Monitor
from linearizability.history import UNKNOWN, HistoryError, Operation, rewrite
from linearizability.model import OUTCOME_UNKNOWN, WHOLE, Model, TrustedPartitions, outcome_suffix, project_by_partition
from linearizability.models.initial_value_matching import match_keys, match_values, require_initial
from linearizability.models.intervals import is_hard_to_search
from linearizability.models.operation_parsing import (
    KV_OPERATIONS,
    MAP_OPERATIONS,
    is_acknowledgment,
    key_and_value,
    keys_in,
    parse_request,
    require_acknowledgment,
)
from linearizability.models.register import CasRegister, is_mismatch, parse_cas, register_access, require_cas_reply
from linearizability.models.register.access import Access
from linearizability.subclass_overrides import built_in, overrides_rules
from linearizability.values import NIL_STRING, as_key, literal, tail
from linearizability.values.maps import MAP_TYPES
lazy from linearizability.models.guided_check import GuidedCheck
lazy from linearizability.models.register.appends_guide import guides
lazy from linearizability.models.register.last_writes_monitor import StringAppends

OVERWRITES = frozenset(("put", "cas"))
"""The requests after which a key's value need not start with its old value."""

ONLY_STRINGS = "Values are strings; the model map takes any value"

MAX_VALUE_CHARACTERS = 40
"""Only the end of a longer value is shown, since appends differ there."""


@built_in
class _StringStore[State: Hashable](Model[State]):
    """The base class of the models ``kv``, whose state is one key's value, and ``kv-whole``."""

    reads_fields = ("key",)

    def match_initial(self, initial: Any, operations: Sequence[Operation]) -> Any:
        return match_keys(initial, keys_in(operations, KV_OPERATIONS))

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        is_valid = isinstance(initial, MAP_TYPES)
        require_initial(is_valid, "a key-value store", initial, "Give an object: a value for each key")
        return [(("put", (key, value)), UNKNOWN) for key, value in initial.items()]

    def observes(self, input: Any, output: Any) -> bool:
        return input[0] in ("get", "cas")

    def is_read_only(self, input: Any) -> bool:
        return bool(input[0] == "get")

    def only_reads(self, input: Any, output: Any) -> bool:
        return bool(input[0] == "get" or (input[0] == "cas" and is_mismatch(output)))

    def may_rescue(self, input: Any) -> bool:
        return input[0] in OVERWRITES


@built_in
class KeyValue(_StringStore[str]):
    name = "kv"

    def init(self) -> str:
        return ""

    def step(self, state: str, input: Any, output: Any) -> Iterable[str]:
        f, value = input
        if f == "get":
            return (state,) if output is UNKNOWN or output == state else ()
        if f == "cas":
            old, new = value
            if output is UNKNOWN:
                return (new if old == state else state,)
            return () if is_mismatch(output) == (old == state) else (state if is_mismatch(output) else new,)
        return (state + value,) if f == "append" else (value,)

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        parts = TrustedPartitions()
        for op in operations:
            label, input, output = _parse_kv(op)
            projected = rewrite(op, input, output)
            parts.setdefault(label, []).append(projected)
        return parts

    projections = project_by_partition

    def fast_check(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        if not is_hard_to_search(operations):
            return None
        return GuidedCheck(self, tick, lambda some: guides(self, some)).decide(operations)

    def new_monitor(self) -> Monitor:
        return StringAppends(lambda op: (WHOLE, _kv_access(op)), self.describe_operation)

    def leads_to(self, state: str, read: Operation) -> bool:
        return read.output is UNKNOWN or bool(read.output.startswith(state))

    def rescues(self, other: Operation, read: Operation) -> bool:
        f, value = other.input
        return f in OVERWRITES and self.leads_to(value[1] if f == "cas" else value, read)

    def describe_operation(self, operation: Operation) -> str:
        f, value = operation.input
        if f == "get":
            return "get, reply unknown" if operation.output is UNKNOWN else f"get {_format_string(operation.output)}"
        if f == "cas":
            old, new = map(_format_string, value)
            if is_mismatch(operation.output):
                return f"compare-and-set found a value other than {old}"
            return f"set {old} to {new}" + (OUTCOME_UNKNOWN if operation.output is UNKNOWN else "")
        return f"{f} {_format_string(value)}" + outcome_suffix(operation)

    def describe_state(self, state: str) -> str:
        return _format_string(state)

    def describe_partition(self, label: Hashable) -> str:
        return f"key {literal(label)}"


def _kv_access(op: Operation) -> Access | str:
    """Return what an operation read from and wrote to a key or, for an append, the appended text."""
    return str(op.input[-1]) if op.input[0] == "append" else register_access(op)


def _parse_kv(op: Operation) -> tuple[Hashable, tuple[str, Any], Any]:
    """Return an operation's key, its input without the key, and its output. Raise ``HistoryError`` if it is invalid."""
    f, value = parse_request(op.input, KV_OPERATIONS, op.index)
    key, written = key_and_value(op)
    if f == "get":
        output = "" if op.output is None else op.output
        if output is not UNKNOWN and not isinstance(output, str):
            raise HistoryError.by(op.index, f"got {literal(output)}", advice=ONLY_STRINGS)
        return as_key(key), (f, None), output
    if f == "cas":
        written = parse_cas(written, op.index)
    if not (all(isinstance(one, str) for one in written) if f == "cas" else isinstance(written, str)):
        raise HistoryError.at(op.index, f"{f} of key {literal(key)} writes {literal(written)}", advice=ONLY_STRINGS)
    if f == "cas":
        require_cas_reply(op, written)
    elif op.output is not None and not is_acknowledgment(op.output, written):
        require_acknowledgment(op, value)
    return as_key(key), (f, written), op.output


def _format_string(value: str) -> str:
    return literal(value) if len(value) <= MAX_VALUE_CHARACTERS else "..." + literal(tail(value, MAX_VALUE_CHARACTERS))


SINGLE_KEY = KeyValue()

Contents: TypeAlias = tuple[tuple[Hashable, str], ...]


@built_in
class WholeKeyValue(_StringStore[Contents]):
    name = "kv-whole"

    def init(self) -> Contents:
        return ()

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        whole: list[Operation] = []
        for op in operations:
            key, input, output = _parse_kv(op)
            request = (input[0], key, input[1])
            whole.append(rewrite(op, request, output))
        return {WHOLE: whole}

    def projections(self, operation: Operation) -> Mapping[Hashable, Operation]:
        (whole,) = self.partition([operation])[WHOLE]
        return {WHOLE if overrides_rules(self) else whole.input[1]: whole}

    def new_monitor(self) -> Monitor:
        return StringAppends(lambda op: (op.input[1], _kv_access(op)), self.describe_operation)

    def step(self, state: Contents, input: Any, output: Any) -> Iterable[Contents]:
        f, key, value = input
        if f == "get":
            return (state,) if output is UNKNOWN or output == value_of(state, key) else ()
        if f == "cas":
            return tuple(
                _with_value(state, key, now) for now in SINGLE_KEY.step(value_of(state, key), (f, value), output)
            )
        return (_with_value(state, key, value_of(state, key) + value if f == "append" else value),)

    def leads_to(self, state: Contents, read: Operation) -> bool:
        return read.output is UNKNOWN or bool(read.output.startswith(value_of(state, read.input[1])))

    def rescues(self, other: Operation, read: Operation) -> bool:
        f, key, value = other.input
        return key == read.input[1] and f in OVERWRITES and SINGLE_KEY.leads_to(value[1] if f == "cas" else value, read)

    def describe_operation(self, operation: Operation) -> str:
        f, key, value = operation.input
        alone = rewrite(operation, (f, value), operation.output)
        return f"key {literal(key)}: {SINGLE_KEY.describe_operation(alone)}"

    def describe_partition(self, label: Hashable) -> str:
        return WHOLE if label == WHOLE else SINGLE_KEY.describe_partition(label)

    def describe_state(self, state: Contents) -> str:
        return ", ".join(f"{literal(key)}: {SINGLE_KEY.describe_state(value)}" for key, value in state) or "empty"


def value_of(state: Contents, key: Hashable) -> str:
    """Return the value of ``key`` in a state of ``kv-whole``."""
    for other, value in state:
        if other == key:
            return value
    return ""


def _with_value(state: Contents, key: Hashable, value: str) -> Contents:
    """Return the state with ``key`` set. States are sorted by key and omit empty values, so equal ones match."""
    rest = [pair for pair in state if pair[0] != key]
    if value:
        rest.append((key, value))
        rest.sort(key=lambda pair: repr(pair[0]))  # keys may have any type
    return tuple(rest)


DELETE_EXISTING = ("delete", True)
"""The rewritten input of a delete that found its key."""


@built_in
class Map(CasRegister):
    name = "map"
    reads_fields = ("key",)

    def match_initial(self, initial: Any, operations: Sequence[Operation]) -> Any:
        return match_keys(match_values(initial, operations), keys_in(operations, MAP_OPERATIONS))

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        require_initial(isinstance(initial, MAP_TYPES), "a map", initial, "Give an object: a value for each key")
        return [(("put", (key, value)), UNKNOWN) for key, value in initial.items()]

    def operations(self) -> tuple[str, ...]:
        return (*super().operations(), "delete")

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        parts: dict[Hashable, list[Operation]] = {}
        for op in operations:
            key, projected = _parse_map(op)
            parts.setdefault(as_key(key), []).append(projected)
        return parts

    def step(self, state: Hashable, input: Any, output: Any) -> Iterable[Hashable]:
        if input == DELETE_EXISTING:
            return () if state is None and output is not UNKNOWN else (None,)
        return super().step(state, input, output)

    def describe_operation(self, operation: Operation) -> str:
        if operation.input == DELETE_EXISTING:
            return "delete, key existed"
        if operation.input == ("write", None):  # a delete, or a put of null
            return "remove the value" + outcome_suffix(operation)

        f = operation.input[0]
        if f == "read" and operation.output is None:  # a get, or a delete of an absent key
            return "found no value"
        text = super().describe_operation(operation)
        return text if f == "cas" else text.replace(f, "get" if f == "read" else "put", 1)

    def describe_partition(self, label: Hashable) -> str:
        return f"key {literal(label)}"


def _parse_map(op: Operation) -> tuple[Any, Operation]:
    """Return an operation's key, and the operation on that key's register. May raise ``HistoryError``."""
    f, _ = parse_request(op.input, MAP_OPERATIONS, op.index)
    output = None if op.output is NIL_STRING else op.output
    key, written = key_and_value(op)
    if written is NIL_STRING:
        written = None
    if f == "get":
        input: tuple[str, Any] = ("read", None)
    elif f == "put":
        if not is_acknowledgment(output, written):
            require_acknowledgment(op, op.input[1])
        input = ("write", written)
        output = None
    elif f == "delete" and output is False:
        input = ("read", None)
        output = None
    elif f == "delete":
        require_acknowledgment(op, key)
        input = DELETE_EXISTING if output is True else ("write", None)
        output = None
    else:
        change = (None, written) if f == "put_if_absent" else parse_cas(written, op.index)
        require_cas_reply(op, written)
        input = ("cas", change)
        if output is not UNKNOWN and not is_mismatch(output):
            output = True
    return key, rewrite(op, input, output)
