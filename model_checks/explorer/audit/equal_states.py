"""Tells why two states that are equal in Python look different."""

from collections.abc import Mapping, Set
from numbers import Number
from typing import Any

from telegraft.model_checks.explorer.notation import fields_of
from telegraft.model_checks.explorer.snapshot import snapshot


def hold_same_data(one: Any, other: Any) -> bool:
    """Return whether two values differ at most in their types, as ``(1,)`` and ``(True,)`` do.

    If two equal values do not, ``==`` ignores some of their data, such as a field with ``compare=False``.
    """
    if isinstance(one, Number | str | bytes):
        return bool(one == other)
    if isinstance(one, tuple) and isinstance(other, tuple):
        return len(one) == len(other) and all(map(hold_same_data, one, other))
    if isinstance(one, Set) and isinstance(other, Set):
        return hold_same_data({each: each for each in one}, {each: each for each in other})
    if isinstance(one, Mapping) and isinstance(other, Mapping):
        return one.keys() == other.keys() and all(hold_same_data(one[key], other[key]) for key in one)
    if (fields := fields_of(one)) is not None:
        return hold_same_data(fields, fields_of(other))
    return snapshot(one, uncompared=True) == snapshot(other, uncompared=True)
