"""Moves the keys of Jepsen's independent registers from ``[key, value]`` to ``Operation.key`` while a file is read.

The pairs then take no memory, and ``Keyed`` only groups the operations instead of copying each. Either all keys of a
file are moved or none. A file in which anything is unusual is read again as recorded, and judged in that form.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import fields
from typing import Any

from linearizability.formats.fields import NEEDS_VALUE
from linearizability.history import History

PARTITION = "0"
"""The value of ``--partition`` for such pairs."""

REGISTER_OPERATIONS = frozenset(("read", "write", "cas"))


class NotPairs(Exception):
    """The file is not evidently a history of registers with keys in pairs."""


class MovedHistory(History):
    """A history whose keys were recorded in pairs, and are now in ``Operation.key``."""

    @classmethod
    def of(cls, history: History) -> MovedHistory:
        return cls(*[getattr(history, field.name) for field in fields(History)])


def split_pair(record: Mapping[Any, Any], kind: str, f: str) -> tuple[int | str | None, Any]:
    """Return the key of a client's record and the rest of its value. Raise ``NotPairs`` if it has another form.

    As in ``Keyed``, a reply of null, true or false needs no key. The value of a fail or info record is no reply.
    """
    if f not in REGISTER_OPERATIONS or record.get("key") is not None:
        raise NotPairs

    value: Any = record.get("value")
    if type(value) in (list, tuple) and len(value) == 2 and type(value[0]) in (int, str):
        return value[0], value[1]
    if kind == "invoke" or ("value" not in record and f in NEEDS_VALUE[kind]):
        raise NotPairs
    if kind == "ok" and value is not None and type(value) is not bool:
        raise NotPairs
    return None, value
