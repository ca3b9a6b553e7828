"""Canonical byte encoding and fingerprints of states, identical in every process.

``repr`` is unsuitable because set order depends on the hash seed. Here sets are sorted by their elements' encodings,
and each value is tagged with its type and length. Wherever the explorer must choose among values (an orbit's
representative, the reported counterexample), it takes the smallest encoding, so the choice is deterministic.
"""

from __future__ import annotations

import enum
from dataclasses import fields, is_dataclass
from hashlib import blake2b
from typing import Any

FINGERPRINT_BYTES = 8


def canonical_bytes(value: Any) -> bytes:
    """Encode a value so that two encodings match exactly if the values are equal and of the same type.

    Raises ``TypeError`` for types that are not allowed in states.
    """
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
        return b"(%b:%b)" % (name, b"".join(map(canonical_bytes, value)))
    if isinstance(value, frozenset):
        return b"{%b}" % b"".join(sorted(map(canonical_bytes, value)))
    if isinstance(value, enum.Enum):
        return b"e%b.%b;" % (kind.__qualname__.encode(), value.name.encode())
    if isinstance(value, bytes):
        return b"b%d:%b" % (len(value), value)
    if is_dataclass(value):
        inner = b"".join(canonical_bytes(getattr(value, field.name)) for field in fields(value))
        return b"d%b:%b)" % (kind.__qualname__.encode(), inner)
    raise TypeError(
        f"a state contains a {kind.__qualname__}; allowed are integers, strings, None, tuples, named tuples, "
        "frozen sets, enumerations and frozen dataclasses"
    )


def fingerprint(value: Any) -> int:
    """Return a 64-bit BLAKE2b digest of the value's canonical encoding."""
    return int.from_bytes(blake2b(canonical_bytes(value), digest_size=FINGERPRINT_BYTES).digest(), "little")
