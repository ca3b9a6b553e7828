"""The keys in the requests of ``kv``, ``kv-whole`` and ``map``."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from linearizability.history import FAIL, HistoryError, Operation
from linearizability.models.register import request
from linearizability.values import as_key, literal

KEY_ONLY = ("get", "delete")
"""The requests whose value is a key. All others have a key and a value."""

AMBIGUOUS = {type(None): "null", list: "list", tuple: "list", dict: "object"}
"""The kinds of keys that may instead be a request of the wrong shape."""


def key_and_value(f: str, value: Any, index: int) -> tuple[Any, Any]:
    """The key of a request, and the value that it writes. Raises ``HistoryError`` for any other shape."""
    if isinstance(value, dict) and "key" in value and (f in KEY_ONLY or "value" in value):
        return value["key"], value.get("value")
    if f in KEY_ONLY:
        return value, None
    if isinstance(value, list | tuple) and len(value) == 2:
        return value[0], value[1]
    written = "[old, new]" if f == "cas" else "value"
    raise HistoryError(
        f"operation {index}: {f} has the value {literal(value)}",
        advice=f'Give [key, {written}] or {{"key": key, "value": {written}}}',
    )


def keys_in(operations: Sequence[Operation], known: tuple[str, ...]) -> Iterator[Any]:
    """The key of each operation that may have happened. Raises ``HistoryError``."""
    for op in operations:
        if op.outcome is not FAIL:
            yield key_and_value(*request(op.input, known, op.index), op.index)[0]


def refuse_misread_keys(operations: Sequence[Operation], known: tuple[str, ...]) -> None:
    """Raise ``HistoryError`` for a get or delete whose whole value, such as ``[key, null]``, would be taken for a key
    that is unlike all written ones. Such a request finds nothing, so it would hide every lost write."""
    suspects = [op for op in operations if type(op.input[1]) in AMBIGUOUS and op.input[0] in KEY_ONLY]
    suspects = [op for op in suspects if not (isinstance(op.input[1], dict) and "key" in op.input[1])]
    if not suspects:
        return
    keys = list(keys_in([op for op in operations if op.input[0] not in KEY_ONLY], known))
    written, kinds = set(map(as_key, keys)), {AMBIGUOUS.get(type(key)) for key in keys}
    for op in suspects:
        f, key = op.input
        kind = AMBIGUOUS[type(key)]
        is_pair = kind == "list" and len(key) == 2 and key[1] is None
        if as_key(key) not in written and (is_pair or (kinds and kind not in kinds)):
            raise HistoryError(
                f"operation {op.index}: {f} has the value {literal(key)}, which is unlike every key that was written",
                advice='Give the key alone, or {"key": key}; use the second form if this value is the key',
            )
