"""Finds keys inside the values of a history, where its reads ask for them.

    update                       read                  reply
    ["x", 3]                     ["x", null] or "x"    ["x", 3] or 3
    {"id": "x", "value": 3}      {"id": "x"} or "x"    the same object, or 3
    {"x": 3}                     {"x": null} or "x"    {"x": 3} or 3

A pair or an object may also be the value of a single register. Its reads need no argument, and so name no key. Only a
sample is examined, since ``Keyed`` rejects any other operation that lacks its key.
"""

import shlex
from collections.abc import Sequence
from dataclasses import replace
from itertools import islice
from typing import Any, NamedTuple

from linearizability.history import UNKNOWN, Operation
from linearizability.key_places import FIRST, ONLY_FIELD, Field, KeyPlace
from linearizability.model import INITIAL
from linearizability.values import Keyword, Tagged, as_integer, as_key, equal
from linearizability.values.maps import MAP_TYPES

WITHOUT_ARGUMENT = ("read", "final-read", "dequeue", "pop", "peek", "drain", "acquire", "generate", "size")
WITH_VALUE = ("write", "cas", "add", "broadcast", "enqueue", "push")

KEY_TYPES = (int, str, Keyword, Tagged)

SAMPLE_OPERATIONS = 100


class Keys(NamedTuple):
    """The keys in the values of a history. ``partition`` is the value of that option, or "" if none reads them."""

    place: KeyPlace
    example: Operation
    partition: str

    @property
    def advice(self) -> str:
        return self.advice_to("check each key separately")

    def advice_to(self, aim: str) -> str:
        if self.partition:
            return f"Use --partition {shlex.quote(self.partition)} to {aim}"
        return f"To {aim}, record it in a field 'key' beside the value, and use --partition key"


def sample_of(operations: Sequence[Operation]) -> list[Operation]:
    """Return operations from both ends of a history and from all over it."""
    if len(operations) <= 3 * SAMPLE_OPERATIONS:
        return list(operations)
    spread = operations[:: len(operations) // SAMPLE_OPERATIONS]
    sample = [*operations[:SAMPLE_OPERATIONS], *spread, *operations[-SAMPLE_OPERATIONS:]]

    # If the updates could have keys, even a rare read matters.
    requests = [op.input for op in sample if _is_pair(op.input) and op.process is not INITIAL]
    if all(f in WITH_VALUE and isinstance(value, (list, tuple, *MAP_TYPES)) for f, value in requests):
        reads = (op for op in operations if type(op.input) is tuple and op.input and op.input[0] in WITHOUT_ARGUMENT)
        sample += islice(reads, SAMPLE_OPERATIONS)
    return sample


def standard_keys(operations: Sequence[Operation]) -> Keys | None:
    """Return the keys if every request has one in a form that the manual lists: Jepsen's pair, or a field ``key``."""
    sample = _requests(operations)
    reads = [op for op in sample if op.input[0] in WITHOUT_ARGUMENT]
    if reads and all(isinstance(op.input[1], MAP_TYPES) and "key" in op.input[1] for op in sample):
        return None if _has_other_value_field(sample, "key") else Keys(Field("key"), reads[0], "key")
    if not all(_has_key(op, FIRST) for op in sample):
        return None

    for op in sample:
        f, value = op.input
        if f == "cas" or (f in WITHOUT_ARGUMENT and _split(value, FIRST)[1] is None):
            return Keys(FIRST, op, "0")
    return None


def requested_keys(operations: Sequence[Operation]) -> Keys | None:
    """Return the keys if the argument of a read asks for one that an update has, in a place that all updates share."""
    sample = _requests(operations)
    reads = [op for op in sample if op.input[0] in WITHOUT_ARGUMENT and has_argument(op)]
    updates = [op for op in sample if op.input[0] not in WITHOUT_ARGUMENT]
    if not reads or not updates:
        return None

    value = updates[0].input[1]
    places: list[KeyPlace] = [FIRST, ONLY_FIELD]
    if isinstance(value, MAP_TYPES) and len(value) > 1:
        places = [Field(name) for name in value if type(name) is str and name != "value"]
    for place in places:
        written = {as_key(_split(op.input[1], place)[0]) for op in updates}
        example = next((op for op in reads if as_key(_requested_key(op, place)) in written), None)
        if example is not None and as_key(None) not in written:
            return Keys(place, example, _partition(place, sample))
    return None


def has_argument(op: Operation) -> bool:
    """Some recorders copy a reply into its request."""
    return op.input[1] is not None and not equal(op.input[1], op.output)


def _requests(operations: Sequence[Operation]) -> list[Operation]:
    """Return a sample of the clients' operations, or none if their requests cannot have keys."""
    if operations and _is_pair(operations[0].input) and _lists_steps(*operations[0].input):
        return []  # spares transactions the search for a read
    sample = [op for op in sample_of(operations) if op.process is not INITIAL]
    return sample if all(_is_pair(op.input) for op in sample) else []


def with_keys_moved(operations: Sequence[Operation], place: KeyPlace) -> list[Operation]:
    """Move the keys from the values to ``Operation.key``. Operations that show none are left out."""
    moved = []
    for op in operations:
        f, argument = op.input
        key, value = _split(argument, place)
        reported, reply = _split(op.output, place)
        if f in WITHOUT_ARGUMENT:
            key = reported if argument is None else _requested_key(op, place)
        if key is not None:
            moved.append(replace(op, key=key, input=(f, value), output=reply if equal(reported, key) else op.output))
    return moved


def _partition(place: KeyPlace, sample: Sequence[Operation]) -> str:
    """Return the value of ``--partition`` that reads keys in this place, or ""."""
    if not all(_has_key(op, place) for op in sample):
        return ""
    return "" if isinstance(place, Field) and _has_other_value_field(sample, place.name) else str(place.name)


def _has_other_value_field(sample: Sequence[Operation], key: str) -> bool:
    """Return whether writes have their value in a field such as ``v``, which ``Keyed`` would take for part of it."""
    names = {name for op in sample if op.input[0] == "write" for name in op.input[1]} - {key}
    if len(names) != 1 or names == {"value"}:
        return False
    (name,) = names
    replies = [op.output for op in sample if op.input[0] == "read" and op.output not in (None, UNKNOWN)]
    return any(not isinstance(reply, MAP_TYPES) or reply.get(name, UNKNOWN) is None for reply in replies)


def _has_key(op: Operation, place: KeyPlace) -> bool:
    f, value = op.input
    key, rest = _split(value, place)
    return key is not None and (f != "cas" or place is not FIRST or _is_pair(rest))


def _requested_key(read: Operation, place: KeyPlace) -> Any:
    argument = read.input[1]
    return argument if type(as_integer(argument)) in KEY_TYPES else _split(argument, place)[0]


def _split(value: Any, place: KeyPlace) -> tuple[Any, Any]:
    """Return the key of a value and the rest; None and the value if it has no key."""
    key, rest = place.split(value)
    is_key = type(as_integer(key)) in KEY_TYPES  # data frames write 12 as 12.0
    if not is_key or (place is FIRST and len(value) > 2):
        return None, value
    if isinstance(place, Field):  # the other fields may have any names
        others = [value[name] for name in sorted(value, key=str) if name != place.name]
        rest = others[0] if len(others) == 1 else others or None
    return key, rest


def _lists_steps(f: Any, value: Any) -> bool:
    return f == "txn" and isinstance(value, list | tuple) and all(isinstance(step, list | tuple) for step in value)


def _is_pair(value: Any) -> bool:
    return isinstance(value, list | tuple) and len(value) == 2
