"""Makes equal elements of long lists and sets one object, in every format.

Each read of a growing set, list or log repeats the earlier elements. A parser creates each anew, at 32 bytes or more
beside the 8 of the reference to it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from linearizability.packed_sets import MIN_ELEMENTS, PACKING, ElementTable
from linearizability.values import PLAIN

SAMPLE_BYTES = 256
SAMPLE_EVERY_BYTES = 2048

MAX_DEPTH = 4
"""A long list may be in a step of a transaction, under a key, or in a field of a reply."""

COLLECTIONS = frozenset((list, tuple, frozenset, dict))


def may_have_long_lists(text: bytes) -> bool:
    """Return whether no collection begins in some sample of ``text``. Small records cost no more than this."""
    starts = range(0, len(text) - SAMPLE_BYTES, SAMPLE_EVERY_BYTES)
    samples = (text[start : start + SAMPLE_BYTES] for start in starts)
    return any(b"{" not in sample and b"[" not in sample for sample in samples)


class SharedElements:
    """Shares the elements of one file's values."""

    def __init__(self) -> None:
        self._table = ElementTable()

    def in_record(self, record: Mapping[Any, Any]) -> Mapping[Any, Any]:
        """Return an equal record whose value has the shared elements."""
        value = record.get("value")
        return {**record, "value": self._in_value(value, MAX_DEPTH)} if type(value) in COLLECTIONS else record

    def _in_value(self, value: Any, depth: int) -> Any:
        kind = type(value)
        if kind not in COLLECTIONS or not depth:
            return value
        if kind is dict:
            return {name: self._in_value(part, depth - 1) for name, part in value.items()}
        if len(value) < MIN_ELEMENTS:
            return value if kind is frozenset else kind([self._in_value(part, depth - 1) for part in value])

        if not PLAIN.issuperset(map(type, value)):  # the table would take true and 1.0 for 1
            return value
        if kind is frozenset and (packing := PACKING.get()):
            return packing.table.packed(value)
        return kind(self._table.shared(value))
