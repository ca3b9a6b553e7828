"""Takes the value out of a reply that repeats its key, such as ``{"key": "x", "value": 3}`` or ``["x", 3]`` to get "x".

A store may also hold such entries as its values. So the replies stay as they are if a client has written one of them.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

from linearizability.history import UNKNOWN, History, Operation, rewrite
from linearizability.key_places import ABSENT, SEQUENCES, STORE
from linearizability.model import Model
from linearizability.models.keyed import STORES, Keyed
from linearizability.recording_mistakes.misread_warnings import REGISTERS, built_in_base
from linearizability.values import equal, value_key
from linearizability.values.maps import MAP_TYPES

ENTRY_TYPES = frozenset((*SEQUENCES, *MAP_TYPES))

READS = ("get", "read")


def repeats_keys(model: Model[Any], operations: Sequence[Operation], initial: Any = None) -> bool:
    """Return whether the reads of a built-in store, or of registers with a key beside the value, return entries."""
    base = built_in_base(model)
    has_keys = isinstance(model, Keyed) and model.place.is_beside and model.name in REGISTERS
    if base is None or not (has_keys or base.name in STORES):
        return False

    collections = (op for op in operations if type(op.output) in ENTRY_TYPES)
    entries = {value_key(op.output) for op in collections if _value_in_reply(op) is not ABSENT}
    return bool(entries) and entries.isdisjoint(map(value_key, _written(operations, initial)))


def without_key(op: Operation) -> Operation:
    value = _value_in_reply(op)
    return op if value is ABSENT else rewrite(op, op.input, value)


def without_repeated_keys(model: Model[Any], history: History, initial: Any = None) -> History:
    if not repeats_keys(model, history.operations, initial):
        return history
    return replace(history, operations=tuple(map(without_key, history.operations)))


def _value_in_reply(op: Operation) -> Any:
    """Return the value of the entry that a read returned for its own key, or ``ABSENT``."""
    reply = op.output
    if not _is_request(op) or op.input[0] not in READS or reply is UNKNOWN:
        return ABSENT

    key, _ = STORE.split_request(op)
    if isinstance(reply, SEQUENCES) and len(reply) == 2 and equal(reply[0], key):
        return reply[1]
    is_entry = isinstance(reply, MAP_TYPES) and ("value" in reply or len(reply) == 1)
    return reply.get("value") if is_entry and equal(reply.get("key", ABSENT), key) else ABSENT


def _written(operations: Sequence[Operation], initial: Any) -> Iterator[Any]:
    yield initial
    if isinstance(initial, MAP_TYPES):
        yield from initial.values()

    for op in filter(_is_request, operations):
        _, value = STORE.split_request(op)
        if op.input[0] == "cas" and isinstance(value, SEQUENCES):
            yield from value
        elif op.input[0] not in READS:
            yield value


def _is_request(op: Operation) -> bool:
    """The model reports an input of any other form."""
    return isinstance(op.input, tuple) and len(op.input) == 2
