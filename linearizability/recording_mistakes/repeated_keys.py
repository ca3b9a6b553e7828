"""Takes the value out of a reply that repeats its key, such as ``{"key": "x", "value": 3}`` or ``["x", 3]`` to get "x".

A store may also hold such entries as its values. So if a client has written one, the replies stay as they are, unless
they wrap it once more.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

from linearizability.history import UNKNOWN, History, Operation, rewrite
from linearizability.key_places import ABSENT, SEQUENCES, STORE
from linearizability.model import Model
from linearizability.models.keyed import STORES
from linearizability.recording_mistakes.misread_warnings import REGISTERS, built_in_base
from linearizability.values import equal, value_key
from linearizability.values.maps import MAP_TYPES

ENTRY_TYPES = frozenset((*SEQUENCES, *MAP_TYPES))

READS = ("get", "read")


def repeats_keys(model: Model[Any], operations: Sequence[Operation], initial: Any = None) -> bool:
    """Return whether the reads of a built-in store, or of registers with a key beside the value, return entries."""
    base = built_in_base(model)
    if base is None or base.name not in (*STORES, *REGISTERS):
        return False

    reads = [op for op in operations if type(op.output) in ENTRY_TYPES and _value_in_reply(op) is not ABSENT]
    if not reads or any(_is_bare_reply(op) for op in operations):
        return False
    written = list(_written(operations, initial))
    values = {value_key(value) for _, value in written}
    if any(value_key(op.output) in values for op in reads):
        return False
    stores_entries = any(_value_in(value, key) is not ABSENT for key, value in written)
    return not stores_entries or not (values - {None}).isdisjoint(value_key(_value_in_reply(op)) for op in reads)


def without_key(op: Operation) -> Operation:
    value = _value_in_reply(op)
    return op if value is ABSENT else rewrite(op, op.input, value)


def without_repeated_keys(model: Model[Any], history: History, initial: Any = None) -> History:
    if not repeats_keys(model, history.operations + history.failed, initial):
        return history
    return replace(history, operations=tuple(map(without_key, history.operations)))


def _value_in_reply(op: Operation) -> Any:
    """Return the value of the entry that a read returned for its own key, or ``ABSENT``."""
    if not _is_request(op) or not (op.input[0] == "get" or (op.input[0] == "read" and op.key is not None)):
        return ABSENT
    return _value_in(op.output, STORE.split_request(op)[0])


def _is_bare_reply(op: Operation) -> bool:
    has_reply = op.output is not None and op.output is not UNKNOWN
    return has_reply and type(op.output) not in ENTRY_TYPES and _is_request(op) and op.input[0] in READS


def _value_in(entry: Any, key: Any) -> Any:
    if isinstance(entry, SEQUENCES) and len(entry) == 2 and equal(entry[0], key):
        return entry[1]
    if not isinstance(entry, MAP_TYPES) or "key" not in entry or not equal(entry["key"], key):
        return ABSENT
    is_empty = not any(value for name, value in entry.items() if name != "key")  # as with "found": false
    return entry.get("value", None if is_empty else ABSENT)


def _written(operations: Sequence[Operation], initial: Any) -> Iterator[tuple[Any, Any]]:
    """Yield each value that the store may have held, after its key."""
    yield ABSENT, initial
    if isinstance(initial, MAP_TYPES):
        yield from initial.items()

    for op in filter(_is_request, operations):
        key, value = STORE.split_request(op)
        if op.input[0] == "cas" and isinstance(value, SEQUENCES):
            yield from ((key, each) for each in value)
        elif op.input[0] not in READS:
            yield key, value


def _is_request(op: Operation) -> bool:
    """The model reports an input of any other form."""
    return isinstance(op.input, tuple) and len(op.input) == 2
