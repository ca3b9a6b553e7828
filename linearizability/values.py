"""The values in histories: when two are equal, and how they are printed.

Equality
--------
``value_key`` defines it for every format, model and depth; ``as_value`` and ``as_key`` wrap it for use in states.

* Numbers are compared by value: 12 equals 12.0. NaN equals NaN. A boolean is not a number.
* Lists and tuples (JSON arrays, EDN vectors and lists) are compared element by element. Sets and maps are unordered.
* A keyword equals no string, and a set no list.
* Other Python objects are compared with ``==``. Named tuples must also have the same type.

``class_key`` is not a second equality. It is a cache key for the arguments and states of any model, and a user's model
may distinguish 1 from 1.0 or a list from a tuple.
"""

from __future__ import annotations

import json
import math
from collections.abc import Hashable
from dataclasses import dataclass
from decimal import Decimal
from fractions import Fraction
from functools import partial
from typing import Any

from linearizability.descriptions import in_reading_order
from linearizability.history import UNKNOWN, Unknown

MISMATCH = "mismatch"
"""The output of a compare-and-set that found another value."""


@dataclass(frozen=True, slots=True)
class Keyword:
    """The keyword ``:name`` of EDN, the namespace included: equal to no string."""

    name: str

    def __repr__(self) -> str:
        return ":" + self.name


@dataclass(frozen=True, slots=True)
class Tagged:
    """``#tag value`` in EDN."""

    tag: str
    value: Any

    def __repr__(self) -> str:
        return f"#{self.tag} {literal(self.value)}"


PLAIN = frozenset((str, int, type(None), Unknown))
"""Types whose values are their own stand-ins: a value of one equals no value of another. Neither such a value nor a
tuple of stand-ins equals the stand-in of anything else, which is a tuple that begins with a type."""

NONE = (type(None), None)
"""The stand-in for None by itself, so that no stand-in is ever None."""


def value_key(value: Any) -> Hashable:
    """A hashable key that is equal for two values if and only if the values are equal."""
    kind = type(value)
    key: Hashable = value
    if kind in PLAIN or kind is Keyword:
        return key
    if kind is list or kind is tuple:
        return (list, *value) if PLAIN.issuperset(map(type, value)) else (list, *map(value_key, value))
    if kind is bool:
        return (bool, value)
    if isinstance(value, dict):
        return (dict, frozenset([(value_key(name), value_key(field)) for name, field in value.items()]))
    if isinstance(value, float | Decimal):
        if value != value:
            return (float, "NaN")
        # 0.1M equals 0.1, although that float is not exactly a tenth.
        is_float = isinstance(value, Decimal) and value != value.to_integral() and Decimal(repr(float(value))) == value
        return float(value) if is_float else key
    if isinstance(value, set | frozenset):
        return (set, frozenset(map(value_key, value)))
    if isinstance(value, list | tuple):
        return (kind, *map(value_key, value))
    if isinstance(value, ByContent):
        return value_key(value.value)
    if kind is Tagged:
        return (Tagged, value.tag, value_key(value.value))
    try:
        hash(value)
    except TypeError:
        return (object, Alike(value))
    return key


def equal(one: Any, other: Any) -> bool:
    return value_key(one) == value_key(other)


def as_value(value: Any) -> Hashable:
    """The value in a form that ``==`` and ``hash`` treat correctly: a scalar, or a ``Value``."""
    kind = type(value)
    if kind in PLAIN or kind is Value:
        return value  # type: ignore[no-any-return]
    key = value_key(value)
    return Value(value, key) if type(key) is tuple else key


def as_key(value: Any) -> Hashable:
    """For the keys of partitions and the messages of logs: like ``as_value``, but never None, and a list is a tuple."""
    if isinstance(value, ByContent):
        value = value.value
    if type(value) in (list, tuple):
        return tuple([part if type(part) in PLAIN else as_key(part) for part in value])
    return Value(None, None) if value is None else as_value(value)


def as_integer(value: Any) -> Any:
    """The ``int`` that equals this number, such as 12 for 12.0. Any other value is returned unchanged."""
    is_whole = type(value) in (float, Decimal) and math.isfinite(value) and value == int(value)
    return int(value) if is_whole else value


def literal(value: Any, in_map: bool = False) -> str:
    """A value for messages: null, true, lists and maps as in JSON, and keywords and sets as in EDN."""
    part = partial(literal, in_map=in_map or isinstance(value, dict))
    if isinstance(value, ByContent):
        return literal(value.value, in_map)
    if value is None or type(value) in (bool, float):
        return json.dumps(value)
    if in_map and type(value) is str:
        return json.dumps(value, ensure_ascii=not value.isprintable())
    if type(value) in (list, tuple):
        return f"[{', '.join(map(part, value))}]"
    if isinstance(value, set | frozenset):
        return f"#{{{', '.join(map(part, in_reading_order(value)))}}}"
    if isinstance(value, dict):
        return "{" + ", ".join(f"{part(name)}: {part(field)}" for name, field in value.items()) + "}"
    if isinstance(value, Decimal | Fraction):
        return str(value)
    return "unknown" if value is UNKNOWN else repr(value)


def field_name(key: Any) -> str:
    """A key as the name of a field in JSON, which has only strings for names."""
    if isinstance(key, Keyword):
        return key.name
    return key if isinstance(key, str) else literal(as_integer(key))


def class_key(value: Any) -> Hashable:
    """A hashable stand-in for ``value``: equal for two values only if they have equal types and contents throughout.

    Takes time and space in proportion to the size of ``value``, whose depth is bounded by Python's recursion limit.
    """
    kind = type(value)
    if kind in PLAIN:
        return NONE if value is None else value
    if kind is tuple:
        if not PLAIN.issuperset(map(type, value)):
            for each in value:
                kind = type(each)
                if kind not in PLAIN and not (kind is tuple and PLAIN.issuperset(map(type, each))):
                    return tuple(map(class_key, value))
        return tuple(value)
    if isinstance(value, tuple | list):
        return (kind, *map(class_key, value))
    if isinstance(value, dict):
        return (kind, frozenset((class_key(k), class_key(v)) for k, v in value.items()))
    if isinstance(value, set | frozenset):
        return (kind, frozenset(class_key(v) for v in value))
    try:
        hash(value)
    except TypeError:
        return Alike(value)
    return (kind, value)


class Alike:
    """Stands for an object that cannot be hashed, and compares like it with others of its type. All of one type share a
    hash, so thousands of them are slow."""

    __slots__ = ("value",)

    def __init__(self, value: Any) -> None:
        self.value = value

    def __hash__(self) -> int:
        return hash(type(self.value))

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Alike) or type(self.value) is not type(other.value):
            return False
        return self.value is other.value or bool(self.value == other.value)


class ByContent:
    """Holds a value that Python cannot hash, or treats as equal to different ones. Equal to another one with the same
    ``class_key``; its ``repr`` is that of the value."""

    __slots__ = ("_hash", "_key", "value")

    def __init__(self, value: Any) -> None:
        self.value = value
        self._key = class_key(value)
        self._hash = hash(self._key)

    def __hash__(self) -> int:
        return self._hash

    def __eq__(self, other: object) -> bool:
        return type(other) is type(self) and self._key == other._key

    def __repr__(self) -> str:
        return repr(self.value)


class Value(ByContent):
    """A value of a history that is hashed and compared by its ``value_key``."""

    __slots__ = ()

    def __init__(self, value: Any, key: Hashable) -> None:
        self.value = value
        self._key = key
        self._hash = hash(key)

    def __repr__(self) -> str:
        return literal(self.value)
