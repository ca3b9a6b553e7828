"""The key-value store of ``kv`` as one object: not split by key.

Theory of operation
-------------------
Operations and replies are those of ``kv``, and so are the verdicts: the keys are independent. Splitting by key makes
checks quick, so ``kv`` is the model to use. This one is for comparison, and shows the cost of a model that cannot be
split: its states hold all keys, and every call overlaps with those on every other key. A history that is followed while
it grows is split all the same.

A state is a tuple of (key, value) in the order of the keys' stand-ins; a key that holds the empty string is left out,
because a key that was never written holds it too.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Mapping, Sequence
from typing import Any, TypeAlias

from linearizability.fast_check import Monitor
from linearizability.history import UNKNOWN, Operation
from linearizability.model import WHOLE, Model
from linearizability.models.kv import RESCUES, KeyValue, access, projected
from linearizability.online.monitors.string_appends import Texts
from linearizability.overrides import has_own_rules
from linearizability.values import literal

ONE_KEY = KeyValue()

Contents: TypeAlias = tuple[tuple[Hashable, str], ...]


class WholeKeyValue(Model[Contents]):
    name = "kv-whole"

    def init(self) -> Contents:
        return ()

    def match_initial(self, initial: Any, operations: Sequence[Operation]) -> Any:
        return ONE_KEY.match_initial(initial, operations)

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        return ONE_KEY.beginning(initial, operations)

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        whole: list[Operation] = []
        for op in operations:
            key, input = projected(op)
            request = (input[0], key, input[1])
            whole.append(Operation(op.index, op.process, op.call, op.ret, request, op.output, op.outcome))
        return {WHOLE: whole}

    def projections(self, operation: Operation) -> Mapping[Hashable, Operation]:
        (whole,) = self.partition([operation])[WHOLE]
        return {WHOLE if has_own_rules(self) else whole.input[1]: whole}

    def new_monitor(self) -> Monitor:
        return Texts(lambda op: (op.input[1], access(op.input[0], op.input[2], op.output)), self.describe_operation)

    def step(self, state: Contents, input: Any, output: Any) -> Iterable[Contents]:
        f, key, value = input
        if f == "get":
            return (state,) if output is UNKNOWN or output == value_of(state, key) else ()
        if f == "cas":
            return tuple(with_value(state, key, now) for now in ONE_KEY.step(value_of(state, key), (f, value), output))
        return (with_value(state, key, value_of(state, key) + value if f == "append" else value),)

    def only_reads(self, input: Any, output: Any) -> bool:
        return ONE_KEY.only_reads(input, output)

    def is_read_only(self, input: Any) -> bool:
        return bool(input[0] == "get")

    def leads_to(self, state: Contents, read: Operation) -> bool:
        return read.output is UNKNOWN or bool(read.output.startswith(value_of(state, read.input[1])))

    def rescues(self, other: Operation, read: Operation) -> bool:
        f, key, value = other.input
        new = value[1] if f == "cas" else value
        return bool(f in RESCUES and key == read.input[1] and (read.output is UNKNOWN or read.output.startswith(new)))

    def may_rescue(self, input: Any) -> bool:
        return input[0] in RESCUES

    def describe_operation(self, operation: Operation) -> str:
        f, key, value = operation.input
        alone = Operation(0, 0, 0, None, (f, value), operation.output, operation.outcome)
        return f"key {literal(key)}: {ONE_KEY.describe_operation(alone)}"

    def describe_partition(self, label: Hashable) -> str:
        return WHOLE if label == WHOLE else ONE_KEY.describe_partition(label)

    def describe_state(self, state: Contents) -> str:
        return ", ".join(f"{literal(key)}: {ONE_KEY.describe_state(value)}" for key, value in state) or "empty"


def value_of(state: Contents, key: Hashable) -> str:
    """The value of this key."""
    for other, value in state:
        if other == key:
            return value
    return ""


def with_value(state: Contents, key: Hashable, value: str) -> Contents:
    """The state with this value for the key."""
    rest = [pair for pair in state if pair[0] != key]
    if value:
        rest.append((key, value))
        rest.sort(key=in_order)
    return tuple(rest)


def in_order(pair: tuple[Hashable, str]) -> str:
    """A sort key that works for keys of any type."""
    return repr(pair[0])
