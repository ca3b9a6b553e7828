"""Serializes, hashes and describes a user's commands and results. The hashes are stored, so they must never change."""

from __future__ import annotations

import dataclasses
import hashlib
import math
import reprlib
from enum import Enum
from operator import add
from typing import Any

import msgspec
from msgspec import msgpack

MAX_VALUE_BYTES = 1024 * 1024
"""Size limit for one serialized command, or for its result."""

MAX_SORTED_DEPTH = 100
"""Containers that are nested more deeply keep their order, so that no hash depends on the recursion limit."""

MAX_DESCRIPTION_LENGTH = 400

CODEC_ERRORS = (TypeError, ValueError, OverflowError, RecursionError, msgspec.MsgspecError)

_SCALARS = frozenset({type(None), bool, int, str, bytes})
_MAP_MARK = b"\xc1"  # begins no MessagePack value
_LARGE_INTEGER = 1  # the code of an extension type

_printer = reprlib.Repr()
_printer.maxstring = _printer.maxother = 80
_printer.maxdict = _printer.maxlist = 12


def serialize(value: Any, limit_bytes: float = MAX_VALUE_BYTES) -> bytes:
    """Encode a value as MessagePack, and check that it decodes again. Raises one of ``CODEC_ERRORS``."""
    data = msgpack.encode(value)
    if len(data) > limit_bytes:
        raise ValueError(f"{len(data)} bytes exceed the limit of {limit_bytes}")
    msgpack.decode(data)
    return data


def short_hash(data: bytes) -> bytes:
    return hashlib.blake2b(data, digest_size=8).digest()


def fingerprint(value: Any) -> bytes:
    """Return a hash of a serializable value that does not depend on the order of its dicts and sets."""
    return short_hash(canonical(value))


def canonical(value: Any) -> bytes:
    """Encode a value with its dicts and sets sorted, and equal numbers alike. msgspec sorts only comparable keys."""
    try:
        return _canonical(value, 0, _SCALARS)
    except OverflowError:  # a state may outgrow the integers of MessagePack
        return _canonical(value, 0, _SCALARS - {int})


def _canonical(value: Any, depth: int, scalars: frozenset[type]) -> bytes:
    """A container of these ``scalars`` takes a faster path, which gives the same bytes."""
    if type(value) in scalars or depth > MAX_SORTED_DEPTH:
        return msgpack.encode(value)

    if isinstance(value, dict):
        if scalars.issuperset(map(type, value)) and scalars.issuperset(map(type, value.values())):
            return _MAP_MARK + _array(sorted(map(add, map(msgpack.encode, value), map(msgpack.encode, value.values()))))
        pairs = [
            _canonical(key, depth + 1, scalars) + _canonical(item, depth + 1, scalars) for key, item in value.items()
        ]
        return _MAP_MARK + _array(sorted(pairs))
    if isinstance(value, list | tuple):
        if scalars.issuperset(map(type, value)):
            return msgpack.encode(value)
        return _array([_canonical(item, depth + 1, scalars) for item in value])
    if isinstance(value, set | frozenset):
        if scalars.issuperset(map(type, value)):
            return _array(sorted(map(msgpack.encode, value)))
        return _array(sorted([_canonical(item, depth + 1, scalars) for item in value]))

    if isinstance(value, Enum):
        return _canonical(value.value, depth, scalars)
    if isinstance(value, int) and not -(2**63) <= value < 2**64:
        return msgpack.encode(msgpack.Ext(_LARGE_INTEGER, hex(value).encode()))
    if isinstance(value, float):
        return msgpack.encode(_simplest_number(value))
    fields = _fields(value)
    return msgpack.encode(value) if fields is None else _canonical(fields, depth, scalars)


def _simplest_number(value: float) -> float:
    """Remove what a snapshot often loses: the difference between 1 and 1.0, and the sign of a zero or a NaN."""
    if value.is_integer() and -(2**63) <= value < 2**64:
        return int(value)
    return math.nan if math.isnan(value) else value


def _array(items: list[bytes]) -> bytes:
    """Return the MessagePack array of encoded items. Each None takes one byte, so the rest is the header."""
    header = msgpack.encode([None] * len(items))[: -len(items) or None]
    return header + b"".join(items)


def _fields(value: Any) -> dict[Any, Any] | None:
    """Return the serialized fields of a struct, a dataclass or an attrs class, or None for any other value."""
    if isinstance(value, msgspec.Struct):
        fields = dict(zip(value.__struct_encode_fields__, msgspec.structs.astuple(value), strict=True))
        config = value.__struct_config__
        if config.tag_field is not None:
            fields[config.tag_field] = config.tag
    elif dataclasses.is_dataclass(value):
        fields = {field.name: getattr(value, field.name, msgspec.UNSET) for field in dataclasses.fields(value)}
    elif hasattr(value, "__attrs_attrs__"):
        names = [field.name for field in value.__attrs_attrs__ if not field.name.startswith("_")]
        fields = {name: getattr(value, name, msgspec.UNSET) for name in names}
    else:
        return None
    return {name: item for name, item in fields.items() if item is not msgspec.UNSET}


def describe(data: bytes) -> str:
    """Return a short text for a serialized value."""
    return _printer.repr(msgpack.decode(data))[:MAX_DESCRIPTION_LENGTH]


def abbreviated(data: bytes) -> bytes:
    """Return a serialized value if it is short, or else its serialized description."""
    return data if len(data) <= MAX_DESCRIPTION_LENGTH else msgpack.encode(describe(data))
