"""Keeps named tuples of different classes apart, although ``Free(1) == Held(1)`` in Python.

``exact`` gives a value a key that includes its classes, for which it visits every part. ``same_classes`` tells whether
two equal values need such keys. It skips the parts that they share, which in two states are nearly all.

The model checker shares this module, so it imports nothing else of this package.
"""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Hashable, Iterable, Mapping, Set
from contextlib import suppress
from dataclasses import fields, is_dataclass
from functools import lru_cache
from gc import get_referents
from itertools import compress
from operator import is_not
from types import SimpleNamespace
from typing import Any

SCALARS = frozenset({int, str, bool, float, bytes, type(None)})

MAX_SHORT_TUPLE = 8
"""A loop over so few parts is faster than a test of all at once."""

_equal_tuples: Any = tuple.__eq__


class MarkedInt(int):
    """An integer that, like a named tuple, equals the plain value but is another state."""


def exact(value: Any) -> tuple[Hashable, Any]:
    """Return (classes, value). Two such keys are equal if the values are, with the same classes in the same places."""
    return _classes_in(value), value


def _classes_in(value: Any) -> Any:
    """Return where a value has which named tuples, or None if it has none."""
    kind: type = type(value)
    if kind in SCALARS:
        return None
    if isinstance(value, tuple):
        own = None if kind is tuple else class_identity(kind)
        if SCALARS.issuperset(map(type, value)):
            return own
        inner = tuple(map(_classes_in, value))
        return (own, inner) if any(inner) else own
    if isinstance(value, frozenset | Set):
        return frozenset([key for key in map(exact, value) if key[0]]) or None
    if kind is MarkedInt:
        return kind
    if not is_dataclass(kind) and isinstance(value, Mapping):
        return frozenset([(exact(item[0]), inner) for item in value.items() if (inner := _classes_in(item))]) or None
    return _classes_in(_compared_parts(value))


def _compared_parts(value: Any) -> tuple[Any, ...]:
    """Return the parts that ``==`` may compare in a value that is neither a set nor a mapping."""
    if isinstance(value, tuple | list | deque):
        return tuple(value)
    names = _compared_fields(value.__class__)
    if names is None:
        names = attributes(value) if isinstance(value, SimpleNamespace) else compared_attributes(value)
    return tuple([getattr(value, name, None) for name in names])


@lru_cache(maxsize=1024)
def _compared_fields(kind: Any) -> list[str] | None:
    """Return the names of the compared attributes, if the class alone shows them."""
    if kind.__eq__ is object.__eq__:
        return []
    return [each.name for each in fields(kind) if each.compare] if is_dataclass(kind) else None


@lru_cache(maxsize=1024)
def _plain_fields(kind: Any) -> list[str] | None:
    """Return the compared fields of a dataclass with a generated ``__eq__``."""
    is_generated = is_dataclass(kind) and "__eq__" in vars(kind) and not has_own_equality(kind)
    return _compared_fields(kind) if is_generated else None


def has_own_equality(kind: Any) -> bool:
    """Return whether somebody wrote a class's ``__eq__``. That of a dataclass is generated, and has no file."""
    code = getattr(kind.__eq__, "__code__", None)
    return code is not None and not (code.co_filename == "<string>" and is_dataclass(kind))


def same_classes(one: Any, other: Any, *, is_lenient: bool = False) -> bool:
    """Return whether two equal values have the same classes of named tuples in the same places.

    With ``is_lenient``, a plain tuple matches any named tuple, and a class's own ``__eq__`` has the last word.
    """
    todo = [(one, other)]
    seen = {}  # objects may form cycles; keeps them alive, so that no id is reused
    while todo:
        one, other = todo.pop()
        kind: Any = type(one)
        if kind is not type(other):
            if _classes_differ(one, other, is_lenient):
                return False
        elif kind in SCALARS:
            continue

        pairs: Iterable[tuple[Any, Any]]
        if kind is type(other) and (kind is tuple or kind.__eq__ is _equal_tuples):
            pairs = zip(one, other)  # noqa: B905 (they are equal, and the keyword is slow)
            if len(one) > MAX_SHORT_TUPLE:
                pairs = compress(pairs, map(is_not, one, other)) if get_referents(*one) else ()
        elif kind is frozenset and _is_shallow(one) and _is_shallow(other):
            continue
        elif kind is type(other) and (names := _plain_fields(one.__class__)):
            pairs = [(getattr(one, name), getattr(other, name)) for name in names]
        elif (id(one), id(other)) in seen:
            continue
        else:
            seen[id(one), id(other)] = one, other
            if is_lenient and (has_own_equality(kind) or has_own_equality(type(other))):
                continue
            pairs = filter(_are_equal, _paired_parts(one, other))  # its ``__eq__`` may ignore some parts

        for pair in pairs:
            if pair[0] is not pair[1]:
                todo.append(pair)
    return True


def _classes_differ(one: Any, other: Any, is_lenient: bool) -> bool:
    """Return whether two equal values of different types are different states, whatever their parts."""
    if not (isinstance(one, tuple) and isinstance(other, tuple)):
        return not is_lenient and MarkedInt in (type(one), type(other))
    kinds: list[type] = [type(one), type(other)]
    if is_lenient and any(kind is tuple or has_own_equality(kind) for kind in kinds):
        return False
    return bool(class_identity(kinds[0]) != class_identity(kinds[1]))


def _is_shallow(value: Any) -> bool:
    """Return whether a value is a frozenset of nothing but scalars and plain collections of scalars.

    The garbage collector tells that much faster than a loop. To it, a scalar refers to nothing, whereas a named
    tuple refers at least to its class, and that to its bases.
    """
    return type(value) is frozenset and not get_referents(*get_referents(*value))


def _paired_parts(one: Any, other: Any) -> Iterable[tuple[Any, Any]]:
    """Yield each part of a value with its counterpart in an equal value."""
    if type(one) is type(other) is frozenset:
        shared = set(map(id, one)).intersection(map(id, other))
        elements = {each: each for each in other if id(each) not in shared}
        yield from ((each, elements.get(each)) for each in one if id(each) not in shared)
    elif isinstance(one, Set) and isinstance(other, Set):  # it may create its elements, so that ids mean nothing
        elements = {each: each for each in other}
        yield from ((each, elements.get(each)) for each in one)
    elif isinstance(one, Mapping) and isinstance(other, Mapping):
        items = {item[0]: item for item in other.items()}
        yield from ((item, items.get(item[0])) for item in one.items())
    else:
        yield from zip(_compared_parts(one), _compared_parts(other), strict=False)


def _are_equal(pair: tuple[Any, Any]) -> bool:
    with suppress(Exception):  # the comparison of arrays, for example, has no truth value
        return pair[0] is pair[1] or bool(pair[0] == pair[1])
    return False


@lru_cache(maxsize=1024)
def class_identity(kind: type) -> Any:
    """A function that calls ``namedtuple`` makes a new class each time. Those count as one class, by their name."""
    members = getattr(sys.modules.get(kind.__module__), "__dict__", {}).values()
    return kind if any(each is kind for each in members) else (kind.__module__, kind.__qualname__)


def attributes(value: Any) -> list[str]:
    slots = [name for kind in type(value).__mro__ for name in getattr(kind, "__slots__", ())]
    return sorted({*getattr(value, "__dict__", ()), *slots})


def compared_attributes(value: Any) -> list[str]:
    """Return the attributes of an object that its own ``__eq__`` mentions."""
    code = getattr(type(value).__eq__, "__code__", None)
    return [] if code is None else [name for name in attributes(value) if name in code.co_names]
