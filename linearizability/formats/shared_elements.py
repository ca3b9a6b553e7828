"""Makes equal elements of long lists and sets one object, in every format.

Each read of a growing set, list or log repeats the earlier elements. A parser creates each anew, at 32 bytes or more
beside the 8 of the reference to it.
"""

import marshal
from collections.abc import Hashable, Mapping
from typing import Any

from linearizability.values import PLAIN, ByContent, Keyword, Tagged, as_value
from linearizability.values.packed_sets import MIN_ELEMENTS, PACKING, ElementCache, ElementTable, Packing

SAMPLE_BYTES = 256
SAMPLE_EVERY_BYTES = 4096
LONG_LINE_BYTES = 1024

MARSHAL_VERSION = 2
"""The last version whose output does not depend on reference counts."""

MAX_DEPTH = 4
"""A long list may be in a step of a transaction, under a key, or in a field of a reply."""

COLLECTIONS = frozenset((list, tuple, frozenset, dict))

EXACT = PLAIN | {Keyword}
"""The immutable types whose equal values are identical."""


def may_have_long_lists(text: bytes) -> bool:
    """Return whether samples of ``text`` show a long read or a long flat list. Small records cost only this."""
    if len(text) <= SAMPLE_BYTES:
        return False
    starts = range(0, len(text) - LONG_LINE_BYTES, SAMPLE_EVERY_BYTES)
    if any(text.find(b"\n", start, start + LONG_LINE_BYTES) < 0 for start in starts) and b"read" in text:
        return True

    starts = range(0, len(text) - SAMPLE_BYTES, SAMPLE_EVERY_BYTES)
    without_map = [start for start in starts if text.find(b"{", start, start + SAMPLE_BYTES) < 0]
    return any(text.find(b"[", start, start + SAMPLE_BYTES) < 0 for start in without_map)


class SharedElements:
    """Shares the elements of one file's values."""

    def __init__(self) -> None:
        self._table = ElementTable()
        self._compounds = ElementCache()

    def in_record(self, record: Mapping[Any, Any]) -> Mapping[Any, Any]:
        """Return an equal record whose value has the shared elements."""
        value = record.get("value")
        if type(value) not in COLLECTIONS:
            return record
        is_read = str(record.get("f")).endswith("read")  # the steps of transactions and polled messages rarely repeat
        return {**record, "value": self._in_value(value, MAX_DEPTH, is_read)}

    def _in_value(self, value: Any, depth: int, is_read: bool) -> Any:
        kind = type(value)
        if kind not in COLLECTIONS or not depth:
            return value
        if kind is dict:
            return {name: self._in_value(part, depth - 1, is_read) for name, part in value.items()}
        if len(value) < MIN_ELEMENTS:
            return value if kind is frozenset else kind([self._in_value(part, depth - 1, is_read) for part in value])

        packing = PACKING.get()
        if not EXACT.issuperset(map(type, value)):  # the table would take true and 1.0 for 1
            return self._with_compounds(value, packing) if packing and is_read else value
        if kind is frozenset and packing:
            return packing.table.packed(value)
        return kind(self._table.shared(value))

    def _with_compounds(self, listed: Any, packing: Packing) -> Any:
        """Share elements of any type. This is only for built-in models, since a user's code may modify an element."""
        try:
            shared = self._compounds.converted(listed, _serialized, _unchanged)
        except ValueError:  # they have types of EDN
            shared = self._compounds.converted(listed, _exact_key, _unchanged)
        if type(listed) is not frozenset:
            return type(listed)(shared)

        packed = packing.table.packed(packing.values.converted(shared, id, as_value))
        return packed if len(packed) == len(listed) else listed  # the model reports the duplicate


def _unchanged(element: Any) -> Any:
    return element


def _serialized(element: Any) -> bytes:
    """Return a faster ``_exact_key`` for a value of built-in types. Raise ``ValueError`` for any other."""
    return marshal.dumps(element, MARSHAL_VERSION)


def _exact_key(element: Any) -> Hashable:
    """Return a key that is equal only for parsed values which nothing tells apart, not even a message."""
    kind: Any = type(element)
    key: Hashable = element
    if kind in PLAIN:
        return key
    if kind is Keyword:
        return kind, element.name
    if isinstance(element, dict):
        return kind, *map(_exact_key, element), *map(_exact_key, element.values())
    if kind in COLLECTIONS:
        return kind, *map(_exact_key, element)
    if kind is Tagged:
        return kind, element.tag, _exact_key(element.value)
    return kind, _exact_key(element.value) if kind is ByContent else repr(element)
