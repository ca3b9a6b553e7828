"""The content of a value as bytes: the same in every process, and different for different values.

Theory of operation
-------------------
``repr`` will not do: equal frozensets may print their elements in different orders, and strings hash differently from
process to process. Here the elements of a set are sorted by their own content, and each value is written with its kind
and, if it has one, its length. Where the explorer has to choose one of several values (the state that stands for an
orbit, the counterexample that is reported) it takes the one with the least content, so that the choice depends on
nothing else.
"""

from __future__ import annotations

import enum
from dataclasses import fields, is_dataclass
from hashlib import blake2b
from typing import Any

FINGERPRINT_BYTES = 8


def content(value: Any) -> bytes:
    """Bytes that two values share if and only if they are equal and of the same type. Raises ``TypeError`` for types
    that states must not contain."""
    kind = type(value)
    if kind is int:
        return b"i%d;" % value
    if kind is str:
        text = value.encode()
        return b"s%d:%b" % (len(text), text)
    if value is None or kind is bool:
        return {None: b"n", False: b"f", True: b"t"}[value]
    if isinstance(value, tuple):
        name = b"" if kind is tuple else kind.__qualname__.encode()
        return b"(%b:%b)" % (name, b"".join(map(content, value)))
    if isinstance(value, frozenset):
        return b"{%b}" % b"".join(sorted(map(content, value)))
    if isinstance(value, enum.Enum):
        return b"e%b.%b;" % (kind.__qualname__.encode(), value.name.encode())
    if isinstance(value, bytes):
        return b"b%d:%b" % (len(value), value)
    if is_dataclass(value):
        inner = b"".join(content(getattr(value, field.name)) for field in fields(value))
        return b"d%b:%b)" % (kind.__qualname__.encode(), inner)
    raise TypeError(
        f"a state holds a {kind.__qualname__}: states are made of numbers, text, None, tuples, named tuples, "
        "frozen sets, enumerations and frozen dataclasses"
    )


def fingerprint(value: Any) -> int:
    """64 bits of the content's BLAKE2b digest."""
    return int.from_bytes(blake2b(content(value), digest_size=FINGERPRINT_BYTES).digest(), "little")
