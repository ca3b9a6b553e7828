"""Serializes, hashes and describes a user's commands and results. The hashes are stored, so they must never change."""

import dataclasses
import gc
import hashlib
import math
import reprlib
from collections.abc import Collection, Iterable, Mapping
from enum import Enum
from itertools import batched, chain
from operator import add
from typing import Any, NamedTuple

import msgspec
from msgspec import msgpack

from telegraft.impl.embedded.sorting import MIN_RUN_ITEMS, sorted_in_pieces

MAX_VALUE_BYTES = 1024 * 1024
"""Size limit for one serialized command, or for its result."""

MAX_VALUE_DEPTH = 1000
"""Limit on the nesting of a command or a result. The codec's own limit depends on the thread's stack."""

MAX_SORTED_DEPTH = 100
"""Containers that are nested more deeply keep their order, so that no hash depends on the recursion limit."""

MAX_DESCRIPTION_LENGTH = 400

CODEC_ERRORS = (TypeError, ValueError, OverflowError, RecursionError, msgspec.MsgspecError)

_SCALARS = frozenset({type(None), bool, int, str, bytes})
_SCALARS_WITHOUT_INT = _SCALARS - {int}
_INTEGERS = range(-(2**63), 2**64)  # those of MessagePack
_SEQUENCES = (list, tuple)
_SETS = (set, frozenset)
_SHORT_ARRAY_HEADERS = [bytes([0x90 + length]) for length in range(16)]
_MAP_MARK = b"\xc1"  # begins no MessagePack value
_LARGE_INTEGER = 1  # the code of an extension type
_TOO_DEEP = f"it is nested more than {MAX_VALUE_DEPTH} levels deep"

_printer = reprlib.Repr()
_printer.maxstring = _printer.maxother = 80
_printer.maxdict = _printer.maxlist = 12


class Canonical(NamedTuple):
    """A value with its dicts and sets sorted, and equal numbers alike."""

    data: bytes
    has_frozendict: bool  # format 12 has encoded those in the order of insertion

    @property
    def fingerprint(self) -> bytes:
        return short_hash(self.data)


def serialize(value: Any, limit_bytes: float = MAX_VALUE_BYTES, *, limits_depth: bool = True) -> bytes:
    """Encode a value as MessagePack, and check that it decodes again. Raises one of ``CODEC_ERRORS``."""
    try:
        data = msgpack.encode(value)
        if len(data) > limit_bytes:
            raise ValueError(f"{len(data)} bytes exceed the limit of {limit_bytes}")
        decoded = msgpack.decode(data)
    except RecursionError:
        raise ValueError(_TOO_DEEP) from None
    if limits_depth and len(data) > MAX_VALUE_DEPTH and _is_too_deep(decoded):  # each level takes a byte
        raise ValueError(_TOO_DEEP)
    return data


def _is_too_deep(decoded: Any) -> bool:
    level = [decoded]
    for _ in range(MAX_VALUE_DEPTH):
        level = gc.get_referents(*level)  # the items of all containers, in one call
        if not level:
            return False
    return any(isinstance(item, list | tuple | dict | frozendict) for item in level)


def short_hash(data: bytes) -> bytes:
    return hashlib.blake2b(data, digest_size=8).digest()


def fingerprint(value: Any) -> bytes:
    """Return a hash of a serializable value that does not depend on the order of its dicts and sets."""
    return canonical(value).fingerprint


def canonical(value: Any, *, sorts_frozendicts: bool = True) -> Canonical:
    """Encode a value for hashing. msgspec could sort only comparable keys, and only in one long call."""
    if type(value) in _SCALARS_WITHOUT_INT or (type(value) is int and value in _INTEGERS):  # as most results are
        return Canonical(msgpack.encode(value), False)

    encoder = _Encoder(_SCALARS, sorts_frozendicts=sorts_frozendicts)
    try:
        data = encoder.encode(value, 0)
    except OverflowError:  # a state may outgrow the integers of MessagePack
        encoder = _Encoder(_SCALARS_WITHOUT_INT, sorts_frozendicts=sorts_frozendicts)
        data = encoder.encode(value, 0)
    return Canonical(data, encoder.has_frozendict)


def array_header(length: int) -> bytes:
    """Return the bytes that precede the items of a MessagePack array."""
    if length < 16:
        return _SHORT_ARRAY_HEADERS[length]
    if length < 2**16:
        return b"\xdc" + length.to_bytes(2)
    return b"\xdd" + length.to_bytes(4)


class _Encoder:
    """Encodes one value. It takes a large container in pieces, between which other threads can run."""

    def __init__(self, scalars: frozenset[type], *, sorts_frozendicts: bool) -> None:
        """Items that are all of the types in ``scalars`` take a faster path, which gives the same bytes."""
        self._scalars = scalars
        self._sorts_frozendicts = sorts_frozendicts
        self.has_frozendict = False

    def encode(self, value: Any, depth: int) -> bytes:
        if type(value) in self._scalars or depth > MAX_SORTED_DEPTH:
            return msgpack.encode(value)

        if isinstance(value, dict):
            return self._map(value, depth)
        if isinstance(value, _SEQUENCES):
            return self._sequence(value, depth)
        if isinstance(value, _SETS):
            return _sorted_array(self._items(value, depth), len(value))
        if isinstance(value, frozendict):
            self.has_frozendict = True
            return self._map(value, depth) if self._sorts_frozendicts else msgpack.encode(value)

        if isinstance(value, Enum):
            return self.encode(value.value, depth)
        if isinstance(value, int) and not -(2**63) <= value < 2**64:
            return msgpack.encode(msgpack.Ext(_LARGE_INTEGER, hex(value).encode()))
        if isinstance(value, float):
            return msgpack.encode(_simplest_number(value))
        fields = _fields(value)
        return msgpack.encode(value) if fields is None else self._map(fields, depth)

    def _map(self, value: Mapping[Any, Any], depth: int) -> bytes:
        pairs = map(add, self._items(value, depth), self._items(value.values(), depth))
        return _MAP_MARK + _sorted_array(pairs, len(value))

    def _sequence(self, value: Collection[Any], depth: int) -> bytes:
        if len(value) <= MIN_RUN_ITEMS:
            if self._scalars.issuperset(map(type, value)):
                return msgpack.encode(value)
            return array_header(len(value)) + b"".join([self.encode(item, depth + 1) for item in value])

        pieces = [array_header(len(value))]
        for piece in batched(value, MIN_RUN_ITEMS, strict=False):
            pieces.append(self._sequence(piece, depth).removeprefix(array_header(len(piece))))
        return b"".join(pieces)

    def _items(self, items: Collection[Any], depth: int) -> Iterable[bytes]:
        """Return the encoding of each item of a container at ``depth``."""
        if len(items) > MIN_RUN_ITEMS:
            pieces = batched(items, MIN_RUN_ITEMS, strict=False)
            return chain.from_iterable(self._items(piece, depth) for piece in pieces)
        if self._scalars.issuperset(map(type, items)):
            return map(msgpack.encode, items)
        return [self.encode(item, depth + 1) for item in items]


def _sorted_array(items: Iterable[bytes], count: int) -> bytes:
    if count <= MIN_RUN_ITEMS:
        return array_header(count) + b"".join(sorted(items))
    return b"".join([array_header(count), *(b"".join(piece) for piece in sorted_in_pieces(items, count))])


def _simplest_number(value: float) -> float:
    """Remove what a snapshot often loses: the difference between 1 and 1.0, and the sign of a zero or a NaN."""
    if value.is_integer() and -(2**63) <= value < 2**64:
        return int(value)
    return math.nan if math.isnan(value) else value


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
