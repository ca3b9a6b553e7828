"""Defines the places in which an operation can have its key, and takes the key from there.

    Field("key")   {"key": "x", "value": 3}     ->  3        the only other field is called "value"
                   {"key": "x", "a": 1, "b": 2} ->  {"a": 1, "b": 2}
                   {"key": "x"}                 ->  None
    Position(0)    ["x", 3]                     ->  3        one other element, as in Jepsen's independent keys
                   ["x", 1, 2]                  ->  [1, 2]
                   ["x"]                        ->  None

A reply that has the field is split like a request. With a position, every reply except null, true and false is split,
unless it is no list and answers a request with more than a key. A reply whose key differs from its request's is
rejected.

A field may also be recorded beside the value (``Operation.key`` and ``Operation.details``). The request and the reply
then stay as they are.

The recorded operations keep their keys, because users' models read them there. Only for the built-in registers does the
command move the keys while it reads, which spares a copy of every operation.
"""

from collections.abc import Hashable, Sequence
from dataclasses import fields
from typing import Any

from linearizability.history import UNKNOWN, History, HistoryError, Operation, rewrite
from linearizability.values import as_key, equal, literal
from linearizability.values.maps import MAP_TYPES

ABSENT = sentinel("ABSENT")
"""Stands for a key or a field that was not recorded, since null is a value."""

SEQUENCES = (list, tuple)

KEY_ONLY = ("get", "delete")
"""The requests to a key-value store whose value is a key. All others have a key and a value."""


class KeyPlace:
    """Where the keys of a history are. ``name`` selects the place in ``--partition``, unless it is empty.

    With ``is_beside``, an ``Operation.key`` takes precedence over the value.
    """

    def __init__(self, name: Any = "", *, is_beside: bool = False) -> None:
        self.name = name
        self.is_beside = is_beside

    def split(self, value: Any) -> tuple[Any, Any]:
        """Return the key of a value, or ``ABSENT``, and the rest of the value."""
        raise NotImplementedError

    def split_request(self, op: Operation) -> tuple[Any, Any]:
        """Return the key of an operation, or ``ABSENT``, and the rest of its request's value."""
        _, value = op.input
        if op.key is not None and self.is_beside:
            return op.key, value
        key, rest = self.split(value)
        if key is ABSENT and op.details:
            key = op.details.get(self.name, ABSENT)
        return key, rest

    def key_of(self, op: Operation) -> Hashable:
        """Return the key of an operation as in the label of its partition, or ``ABSENT``."""
        if op.key is not None and self.is_beside:
            return as_key(op.key)
        try:
            return as_key(self.split_request(op)[0])
        except TypeError, ValueError:  # nothing has validated a failed request
            return ABSENT

    def take(self, op: Operation) -> tuple[Any, Operation]:
        """Return an operation's key, and the operation with values that lack it. May raise ``HistoryError``."""
        if op.key is not None and self.is_beside:
            return op.key, op
        if not isinstance(op.input, tuple) or len(op.input) != 2:
            raise HistoryError.by(op.index, f"has the input {literal(op.input)}", advice="Give a pair (f, value)")

        f, value = op.input
        key, rest = self.split_request(op)
        if key is ABSENT:
            raise HistoryError.at(
                op.index,
                f"{f} has the value {literal(value)}, which has no {self}",
                advice=f"Checking each key separately (--partition {self.name}) needs it in every request",
            )
        if rest is value:  # the key is among the details
            return key, op

        output = op.output
        if output is not UNKNOWN and output is not None and type(output) is not bool:
            reported, output = self.split(output)
            is_update = rest is not None and not isinstance(output, SEQUENCES)  # whose reply may be a status
            if reported is ABSENT and isinstance(self, Position) and not is_update:
                raise HistoryError.at(
                    op.index,
                    f"{f} has the reply {literal(output)}, which has no {self}",
                    advice=f"--partition {self.name} needs it in every reply, except null, true and false",
                )
            if reported is not key and reported is not ABSENT and not equal(reported, key):
                raise HistoryError.at(
                    op.index,
                    f"{f} of {literal(key)} has a reply of {literal(reported)}",
                    advice="The recorder mixed up two calls: fix it and record again",
                )
        return key, rewrite(op, (f, rest), output)


class Field(KeyPlace):
    """A field of object values, or of the records."""

    def __str__(self) -> str:
        return f"field {literal(self.name)}"

    def split(self, value: Any) -> tuple[Any, Any]:
        if not isinstance(value, MAP_TYPES) or self.name not in value:
            return ABSENT, value
        rest = dict(value)
        key = rest.pop(self.name)
        if len(rest) == 1 and "value" in rest:
            return key, rest["value"]
        return key, rest or None

    def join(self, key: Any, rest: Any) -> Any:
        return {self.name: key, "value": rest}


class Position(KeyPlace):
    """A position in list values, from 0."""

    def __str__(self) -> str:
        return f"position {self.name}"

    def split(self, value: Any) -> tuple[Any, Any]:
        position = self.name
        if not isinstance(value, SEQUENCES) or len(value) <= position:
            return ABSENT, value
        if len(value) == 2:
            return value[position], value[1 - position]
        others = [*value[:position], *value[position + 1 :]]
        return value[position], type(value)(others) if others else None

    def join(self, key: Any, rest: Any) -> Any:
        """Return a pair. The position must be 0 or 1."""
        return [key, rest] if self.name == 0 else [rest, key]


class _OnlyField(KeyPlace):
    def split(self, value: Any) -> tuple[Any, Any]:
        return next(iter(value.items())) if isinstance(value, MAP_TYPES) and len(value) == 1 else (ABSENT, value)


class _Store(KeyPlace):
    def split_request(self, op: Operation) -> tuple[Any, Any]:
        f, value = op.input
        if op.key is not None:
            return op.key, None if f in KEY_ONLY else value
        if isinstance(value, MAP_TYPES) and "key" in value and (f in KEY_ONLY or "value" in value):
            return value["key"], value.get("value")
        if f in KEY_ONLY:
            return value, None
        if isinstance(value, SEQUENCES) and len(value) == 2:
            return value[0], value[1]
        return ABSENT, value


FIRST = Position(0)
MOVED = Position(0, is_beside=True)  # see ``MovedHistory``
ONLY_FIELD = _OnlyField()  # the name of an object's only field
STORE = _Store(is_beside=True)  # each request to a key-value store may use any of the usual places


def named_place(partition: str) -> Field | Position:
    """Return the place that a value of ``--partition`` selects."""
    if partition.isascii() and partition.isdigit():
        return Position(int(partition))
    return Field(partition, is_beside=partition == "key")


def values_have_keys(operations: Sequence[Operation]) -> bool:
    """Return whether the values have keys of their own, which then take precedence over those beside them."""
    return all(_has_own_key(*op.input) for op in operations) and any(_is_keyed_request(*op.input) for op in operations)


def _is_keyed_request(f: str, value: Any) -> bool:
    return f in ("get", "put", "delete", "put_if_absent") or isinstance(value, MAP_TYPES)


def _has_own_key(f: str, value: Any) -> bool:
    if f in KEY_ONLY:
        return value is not None
    return "key" in value if isinstance(value, MAP_TYPES) else isinstance(value, list | tuple) and len(value) == 2


class MovedHistory(History):
    """A history whose keys were recorded in pairs, and are now in ``Operation.key``.

    The pairs then take no memory, and ``Keyed`` only groups the operations instead of copying each. A reader moves
    either all keys of a file or none.
    """

    @classmethod
    def of(cls, history: History) -> MovedHistory:
        return cls(*[getattr(history, field.name) for field in fields(History)])


def place_in(history: History | None, partition: str) -> Field | Position | None:
    """Return where the keys of a history are, given the value of ``--partition``; None if it is not to be split."""
    if isinstance(history, MovedHistory):
        return MOVED
    return named_place(partition) if partition else None
