"""Decodes JSON records with msgspec, if that is installed, into objects whose standard fields are already validated.

That takes half the time of decoding them into dictionaries. The type of the objects has the fields and the names of
operations that the file has shown so far. Lines with others, or with a standard field of an unusual type, are left to
the caller.
"""

from collections.abc import Iterable, Mapping, Sequence
from functools import cache
from importlib import import_module
from itertools import chain
from sys import intern
from typing import Any, Literal

from linearizability.formats.fields import KEYS
from linearizability.key_places import ABSENT

MAX_OTHER_FIELDS = 16
"""Every record is searched for each of them, so with more, dictionaries are as fast."""

MAX_NAMES = 64
"""The most names of operations and faults in a type. Each new one means building the type again."""

PAIR_OR_OTHER = tuple[int | str, Any] | dict[str, Any] | str | bool | None


@cache
def untyped_decoder() -> Any:
    """Return msgspec's decoder for any JSON, or None if no suitable version is installed."""
    try:
        decoder = import_module("msgspec.json").Decoder()
        is_exact = decoder.decode_lines(str(2**64 + 1)) == [2**64 + 1]  # old versions round long integers
        is_usable = is_exact and issubclass(import_module("msgspec").DecodeError, ValueError)
    except Exception:  # it is optional
        return None
    return decoder if is_usable else None


class RecordType:
    """The type of one file's records. ``order`` lists their fields, and ``others`` maps each that is not standard to
    the name of its attribute.

    A missing ``index`` or ``time`` is -1, as in Jepsen, and a missing ``key`` is None. With ``has_pairs``, a
    ``value`` that is a list must be a key and a value, and becomes a tuple.
    """

    def __init__(self, operations: Iterable[str], order: Sequence[str], *, has_pairs: bool) -> None:
        self.operations = frozenset(map(intern, operations))
        self.order = order
        others = [name for name in order if name not in KEYS]
        self.others = {name: intern(f"other_{number}") for number, name in enumerate(others)}

        fields: list[tuple[Any, ...]] = [
            ("index", int, -1),
            ("time", int, -1),
            ("process", int | str),
            ("type", Literal["invoke", "ok", "fail", "info"]),
            ("f", Literal[tuple(self.operations)]),
            ("value", PAIR_OR_OTHER if has_pairs else Any, ABSENT),
            ("key", None if has_pairs else Any, None),
            *[(attribute, Any, ABSENT) for attribute in self.others.values()],
        ]
        names = {attribute: name for name, attribute in self.others.items()}
        positions = {self.others.get(name, name): position for position, name in enumerate(order)}
        fields.sort(key=lambda field: positions.get(field[0], len(order)))  # msgspec tries the next field first

        msgspec = import_module("msgspec")
        record = msgspec.defstruct("Record", fields, rename=names, kw_only=True, forbid_unknown_fields=True, gc=False)
        self._attributes = {names.get(field[0], field[0]): field[0] for field in fields}
        self.decoder = msgspec.json.Decoder(record)

    def as_mapping(self, record: Any) -> dict[str, Any]:
        fields = {name: getattr(record, attribute) for name, attribute in self._attributes.items()}
        if type(record.value) is tuple:
            fields["value"] = list(record.value)
        return {name: content for name, content in fields.items() if content is not ABSENT}


def type_for(records: Sequence[Mapping[str, Any]], known: RecordType | None, *, has_pairs: bool) -> RecordType | None:
    """Return the ``known`` type, extended if possible by the fields and names of these valid records."""
    operations = {record["f"] for record in records}
    order = dict.fromkeys(chain(known.order if known else (), *records))
    if known is not None:
        if operations <= known.operations and len(order) == len(known.order):
            return known
        operations |= known.operations

    if len(operations) > MAX_NAMES or len(order.keys() - KEYS) > MAX_OTHER_FIELDS:
        return known
    try:
        return RecordType(operations, list(order), has_pairs=has_pairs)
    except ValueError:  # msgspec allows no field whose name needs escaping
        return known
