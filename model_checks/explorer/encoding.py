"""Encodes states and actions as bytes that are the same in every process.

A fingerprint stands for its state, so its encoding must be exact. A choice among equally good states only has to be
repeatable, and must not fail, because the search accepts any hashable value.
"""

import enum
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from fractions import Fraction
from hashlib import blake2b
from typing import Any
from uuid import UUID

from telegraft.model_checks.explorer.notation import fields_of, text_of

FINGERPRINT_BYTES = 8
FINGERPRINT_MASK = (1 << 8 * FINGERPRINT_BYTES) - 1

EXACT_FORMS: dict[type, Callable[[Any], Any]] = {
    Decimal: lambda number: number.as_integer_ratio() if number.is_finite() else str(number),  # 1.0 is 1.00
    Fraction: Fraction.as_integer_ratio,
    UUID: str,
    date: repr,
    datetime: repr,
    time: repr,
    timedelta: repr,
}
"""For these classes, but not their subclasses, a plain value that differs whenever two of their instances do."""


class UnsupportedValue(TypeError):
    """A value has no canonical encoding. The argument is the name of its class."""


def canonical_bytes(value: Any) -> bytes:
    """Encode a value so that two encodings match only if the values are equal and of the same type.

    Unlike ``repr``, the encoding does not depend on the hash seed. Raises ``UnsupportedValue`` for a class whose
    equality is unknown.
    """
    kind = type(value)
    if kind is int:
        return b"i%d;" % value
    if kind is float:
        return b"r%r;" % value
    if kind is str:
        text = value.encode("utf-8", "surrogatepass")
        return b"s%d:%b" % (len(text), text)
    if value is None or kind is bool:
        return {None: b"n", False: b"f", True: b"t"}[value]

    if isinstance(value, tuple):
        name = b"" if kind is tuple else kind.__qualname__.encode()
        return b"(%b:%b)" % (name, b"".join(map(canonical_bytes, value)))
    if isinstance(value, frozenset):
        return b"{%b}" % b"".join(sorted(map(canonical_bytes, value)))
    if isinstance(value, frozendict):
        return b"m{%b}" % b"".join(sorted(map(canonical_bytes, value.items())))
    if isinstance(value, enum.Enum):
        member = value.value if isinstance(value, enum.Flag) and not value.name else value.name
        return b"e%b.%b;%b;" % (kind.__qualname__.encode(), str(member).encode(), kind.__module__.encode())
    if isinstance(value, bytes):
        return b"b%d:%b" % (len(value), value)

    # The name of a module differs between a checkout and the wheel. It comes last, so that it decides no order.
    inner = b"".join(map(canonical_bytes, _parts(value)))
    return b"d%b:%b)%b;" % (kind.__qualname__.encode(), inner, kind.__module__.encode())


def _parts(value: Any) -> list[Any]:
    """Return all that ``==`` compares in a record, or in a value of the standard library."""
    kind: Any = type(value)
    if kind in EXACT_FORMS:
        return [EXACT_FORMS[kind](value)]

    fields = fields_of(value)
    if fields is not None and kind.__eq__ is not object.__eq__:
        private = getattr(value, "__pydantic_private__", None) or {}
        extra = getattr(value, "__pydantic_extra__", None) or {}
        return [*fields.values(), *sorted(private.items()), *sorted(extra.items())]
    raise UnsupportedValue(kind.__qualname__)


def has_encoding(value: Any) -> bool:
    try:
        return bool(canonical_bytes(value))
    except UnsupportedValue:
        return False


def order_key(value: Any) -> bytes:
    """Return the key by which the explorer chooses among values. Two different values may share one."""
    try:
        return canonical_bytes(value)
    except UnsupportedValue:
        return text_of(value).encode("utf-8", "surrogatepass")


def fingerprint(value: Any) -> int:
    """Return a 64-bit BLAKE2b digest of the value's canonical encoding."""
    return int.from_bytes(blake2b(canonical_bytes(value), digest_size=FINGERPRINT_BYTES).digest(), "little")
