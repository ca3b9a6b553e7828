"""A key-value store with values of any kind: get, put, delete and compare-and-set, key by key.

Theory of operation
-------------------
Inputs are ``("get", key)``, ``("put", (key, value))``, ``("delete", key)``, ``("cas", (key, (old, new)))`` and
``("put_if_absent", (key, value))``. A key that is not there holds null, and to put null is to delete. JSON may also
spell requests as objects: ``{"key": ..., "value": ...}``.

The replies to the last two say whether it was done, as for ``cas-register``. That of a delete may say it too: true if
the key was there, false if it was not; null says that it is gone, whether or not it was there.

Keys are independent of each other, so each is a partition, in which the operations become those of a ``cas-register``.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Mapping, Sequence
from typing import Any

from linearizability.history import UNKNOWN, Operation
from linearizability.initial_values import match_keys, match_values
from linearizability.model import ModelError
from linearizability.models.cas_register import CasRegister, is_denial, pair, require_known
from linearizability.models.keys import key_and_value, keys_in
from linearizability.models.register import request
from linearizability.models.update_replies import require_done
from linearizability.online.monitors.last_writes import Access
from linearizability.values import as_key, literal

KNOWN = ("get", "put", "delete", "cas", "put_if_absent")

THERE = ("delete", True)
"""The request of a delete that found the key."""


class Map(CasRegister):
    name = "map"

    def match_initial(self, initial: Any, operations: Sequence[Operation]) -> Any:
        return match_keys(match_values(initial, operations), keys_in(operations, KNOWN))

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        if not isinstance(initial, dict):
            raise ModelError(f"a map cannot start with {literal(initial)}. Give an object: a value for each key")
        return [(("put", (key, value)), UNKNOWN) for key, value in initial.items()]

    def operations(self) -> tuple[str, ...]:
        return (*super().operations(), "delete")

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        parts: dict[Hashable, list[Operation]] = {}
        for op in operations:
            key, projected = _projected(op)
            parts.setdefault(as_key(key), []).append(projected)
        return parts

    def step(self, state: Hashable, input: Any, output: Any) -> Iterable[Hashable]:
        if input == THERE:
            return () if state is None and output is not UNKNOWN else (None,)
        return super().step(state, input, output)

    def _access(self, op: Operation) -> Access:
        return Access(wrote=None) if op.input == THERE else super()._access(op)

    def describe_operation(self, operation: Operation) -> str:
        return "delete, it was there" if operation.input == THERE else super().describe_operation(operation)

    def describe_partition(self, label: Hashable) -> str:
        return f"key {literal(label)}"


def _projected(op: Operation) -> tuple[Any, Operation]:
    """The key of an operation, and the operation on the register of this key. Raises ``HistoryError``."""
    f, value = request(op.input, KNOWN, op.index)
    output = op.output
    key, written = key_and_value(f, value, op.index)
    if f == "get":
        input: tuple[str, Any] = ("read", None)
    elif f == "put":
        require_done(op, written)
        input, output = ("write", written), None
    elif f == "delete":
        if output is False:
            input, output = ("read", None), None
        else:
            require_done(op, key)
            input, output = (THERE if output is True else ("write", None)), None
    else:
        change = (None, written) if f == "put_if_absent" else pair(written, op.index)
        require_known(op, written)
        input, output = ("cas", change), output if output is UNKNOWN or is_denial(output) else True
    return key, Operation(op.index, op.process, op.call, op.ret, input, output, op.outcome)
