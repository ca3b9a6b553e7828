"""Recognizes histories whose operations seem to name several objects.

    update                       read                        reply
    ["x", 3]                     ["x", null], "x" or null    ["x", 3] or 3
    {"id": "x", "value": 3}      {"id": "x"}, "x" or null    the same object, or 3
    {"x": 3}                     {"x": null}, "x" or null    {"x": 3} or 3

A pair or an object may also be the value of a single register. The reads tell: they need no argument otherwise. Only a
sample is examined, since ``Keyed`` rejects any other operation that lacks its key.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from dataclasses import replace
from enum import IntEnum
from itertools import islice
from typing import Any, NamedTuple

from linearizability.history import UNKNOWN, Operation
from linearizability.key_places import FIRST, ONLY_FIELD, WHOLE_VALUE, Field, KeyPlace
from linearizability.model import INITIAL
from linearizability.values import Keyword, Tagged, as_integer, as_key, equal

WITHOUT_ARGUMENT = ("read", "final-read", "dequeue", "pop", "peek", "drain", "acquire", "generate", "size")
WITH_VALUE = ("write", "cas", "add", "broadcast", "enqueue", "push")

KEY_NAMES = ("key", "k", "id", "name", "register", "path")

KEY_TYPES = (int, str, Keyword, Tagged)

SAMPLE_OPERATIONS = 100


class Evidence(IntEnum):
    """How strongly the operations suggest keys."""

    REPLIES = 0  # reads have no argument, and return values that could have a key
    POSSIBLE = 1  # reads have something that could be a key
    STRONG = 2  # reads ask for keys that updates have
    CERTAIN = 3  # all requests have one of the standard forms


class Keys(NamedTuple):
    """The keys that a history seems to have. ``partition`` is the value of that option, or "" if none reads them."""

    place: KeyPlace
    evidence: Evidence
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
    if all(f in WITH_VALUE and isinstance(value, list | tuple | dict) for f, value in requests):
        reads = (op for op in operations if type(op.input) is tuple and op.input and op.input[0] in WITHOUT_ARGUMENT)
        sample += islice(reads, SAMPLE_OPERATIONS)
    return sample


def find_keys(operations: Sequence[Operation]) -> Keys | None:
    """Return the keys that the operations seem to have apart from ``Operation.key``, or None."""
    if operations and _is_pair(operations[0].input) and _lists_steps(*operations[0].input):
        return None  # spares transactions the search for a read

    sample = [op for op in sample_of(operations) if op.process is not INITIAL]
    if not sample or not all(_is_pair(op.input) for op in sample):
        return None
    reads = [op for op in sample if op.input[0] in WITHOUT_ARGUMENT]
    updates = [op for op in sample if op.input[0] not in WITHOUT_ARGUMENT]
    if keys := _standard_keys(sample, reads):
        return keys
    if not reads:
        return None

    for place in _places(reads, updates):
        if keys := _keys_at(place, reads, updates):
            return keys
    return _keys_beside_values(reads, updates)


def find_keys_for_any_model(operations: Sequence[Operation]) -> Keys | None:
    """Like ``find_keys``, but the operations may have any names. The requests must have several keys."""
    sample = [op for op in sample_of(operations) if op.process is not INITIAL]
    if not all(_is_pair(op.input) for op in sample):
        return None

    places: list[KeyPlace] = [*map(Field, KEY_NAMES)]
    answered = [op for op in sample if op.output is not UNKNOWN and not isinstance(op.output, bool | None)]
    if all(equal(_split(op.output, FIRST)[0], _split(op.input[1], FIRST)[0]) for op in answered):
        places.append(FIRST)  # a key in this place must also be in the reply

    for place in places:
        keys = {as_key(_split(op.input[1], place)[0]) for op in sample}
        may_be_request_ids = len(keys) == len(sample) and place.name != "key"
        if len(keys) > 1 and as_key(None) not in keys and not may_be_request_ids:
            return Keys(place, Evidence.POSSIBLE, sample[0], str(place.name))
    return None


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


def _standard_keys(sample: Sequence[Operation], reads: Sequence[Operation]) -> Keys | None:
    """Recognize Jepsen's pairs, and objects with the field ``key``."""
    if reads and all(isinstance(op.input[1], dict) and "key" in op.input[1] for op in sample):
        return None if _has_other_value_field(sample, "key") else Keys(Field("key"), Evidence.CERTAIN, reads[0], "key")
    if not all(_has_key(op, FIRST) for op in sample):
        return None

    for op in sample:
        f, value = op.input
        if f == "cas" or (f in WITHOUT_ARGUMENT and _split(value, FIRST)[1] is None):
            return Keys(FIRST, Evidence.CERTAIN, op, "0")
    return None


def _places(reads: Sequence[Operation], updates: Sequence[Operation]) -> list[KeyPlace]:
    """Return the places in which every update has something like a key, the most likely first."""
    is_lock = reads[0].input[0] == "acquire"
    if not updates and not is_lock:
        return []

    value = (updates or reads)[0].input[1]
    places: list[KeyPlace] = [FIRST, ONLY_FIELD]
    if isinstance(value, dict) and (len(value) > 1 or is_lock):
        names = [name for name in value if type(name) is str and name != "value"]
        places = [Field(name) for name in sorted(names, key=lambda name: name not in KEY_NAMES)]
    elif is_lock:
        places.append(WHOLE_VALUE)
    return [place for place in places if all(_has_key(op, place) for op in updates or reads)]


def _keys_at(place: KeyPlace, reads: Sequence[Operation], updates: Sequence[Operation]) -> Keys | None:
    written = {as_key(_split(op.input[1], place)[0]) for op in updates}
    asking = [op for op in reads if _requested_key(op, place) is not None]
    matching = [op for op in asking if as_key(_requested_key(op, place)) in written]
    is_usual = not isinstance(place, Field) or place.name in KEY_NAMES
    partition = _partition(place, [*updates, *reads])

    # Some recorders copy a read's reply into its request.
    example = next((op for op in matching if not equal(op.input[1], op.output)), None)
    if example and is_usual:
        return Keys(place, Evidence.STRONG, example, partition)
    if matching or (asking and is_usual):
        return Keys(place, Evidence.POSSIBLE, asking[0], partition)

    example = next((op for op in reads if isinstance(op.output, list | tuple | dict)), None)
    if example and is_usual and len(written) > 1 and any(op.input[0] == "write" for op in updates):
        return Keys(place, Evidence.REPLIES, example, "")
    return None


def _keys_beside_values(reads: Sequence[Operation], updates: Sequence[Operation]) -> Keys | None:
    """Recognize a field of the records that reads share with updates, unlike the number of a request."""
    for name in KEY_NAMES:
        if all(op.details and name in op.details for op in (*reads, *updates)):
            written = {as_key(op.details[name]) for op in updates if op.details}
            if any(as_key(op.details[name]) in written for op in reads if op.details):
                return Keys(Field(name), Evidence.POSSIBLE, reads[0], name)
    return None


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
    return any(not isinstance(reply, dict) or reply.get(name, UNKNOWN) is None for reply in replies)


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
