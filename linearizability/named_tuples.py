"""Keeps named tuples of different classes apart, although ``Free(1) == Held(1)`` in Python.

The model checker shares this module, so it imports nothing else of this package.
"""

from __future__ import annotations

import sys
from collections.abc import Hashable, Mapping, Set
from dataclasses import fields, is_dataclass
from functools import lru_cache
from typing import Any

SCALARS = frozenset({int, str, bool, float, bytes, type(None)})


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
    if is_dataclass(kind):
        return _classes_in(tuple(getattr(value, each.name) for each in fields(value) if each.compare))
    if isinstance(value, Mapping):
        return frozenset([(exact(item[0]), inner) for item in value.items() if (inner := _classes_in(item))]) or None
    if isinstance(value, list):
        return _classes_in(tuple(value))
    return _classes_in(tuple(getattr(value, name, None) for name in compared_attributes(value)))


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
