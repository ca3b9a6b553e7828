"""Accounts for every field of a client's records, so that none is dropped in silence.

A field is standard, an annotation, or else one of the operation's ``details``. The check warns about details that its
model does not read (``unread_fields``). A file is refused if such a field evidently replaces ``value`` or ``time``.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from itertools import islice, product
from typing import Any, NamedTuple

from linearizability.history import OK, Details, HistoryError, Operation, Order

FINAL = "final?"

KEYS = ("index", "time", "process", "type", "f", "value", "key", FINAL)

ANNOTATIONS = ("op-index", "was")
"""Fields that no verdict depends on: numbers that Jepsen and our reports add."""

NODE = "node"
"""The server that was called, or an object as in ZooKeeper. It gets a warning, but never replaces ``value``."""

CAUSES = ("error", "exception")
"""These are annotations only in ``fail`` and ``info`` records. In others, they cast doubt on the type."""

WALL_CLOCK = "utc"
"""This is an annotation only beside ``time``."""

_USUAL = frozenset((*KEYS, *ANNOTATIONS)) - {FINAL}

USUAL_KEYS = {"invoke": _USUAL, "ok": _USUAL, "fail": _USUAL.union(CAUSES), "info": _USUAL.union(CAUSES)}
USUAL_TIMED_KEYS = {kind: keys | {WALL_CLOCK} for kind, keys in USUAL_KEYS.items()}
"""By type of record, the keys that need no further look, in a file without and with times."""

WITH_ARGUMENT = "write cas add remove contains put put_if_absent append enqueue push broadcast send transfer echo txn"
WITH_REPLY = "read final-read get contains dequeue pop peek drain size generate poll send echo txn"

NEEDS_VALUE: Mapping[str, frozenset[str]] = {
    "invoke": frozenset(WITH_ARGUMENT.split()),
    "ok": frozenset(WITH_REPLY.split()),
    "fail": frozenset(),
    "info": frozenset(),
}
"""By type of record, the operations whose value matters."""

MAX_NAMED_FIELDS = 20

MAX_CLOCK_FIELDS = 20
"""The most fields that are tried as a clock."""


def details_of(draft: Any) -> Details:
    """Return the details of an operation that is being read, for adding to them."""
    if draft.details is None:
        draft.details = Details()
    details: Details = draft.details
    return details


class _Untimed(NamedTuple):
    """A record that has other fields, but no time."""

    line: int
    is_call: bool
    fields: Mapping[Any, Any]
    operation: Any


class OtherFields:
    """Collects the details of one file's operations, and the evidence that a field replaces a standard one."""

    def __init__(self, source: str, name_key: Callable[[str], str]) -> None:
        self._source = source
        self._name_key = name_key
        self._without_value: dict[tuple[Any, str, str], int] = {}  # the first line, by field, type and operation
        self._beside_value: set[Any] = {NODE}
        self._untimed: list[_Untimed] = []

    def collect(self, line: int, record: Mapping[Any, Any], kind: str, draft: Any, *, has_times: bool) -> None:
        """Add the other fields of a record of the type ``kind`` to its operation."""
        f = draft.input[0]
        has_value = record.get("value") is not None
        if "value" not in record and f in NEEDS_VALUE[kind]:
            details_of(draft).add_missing("value")

        usual = USUAL_TIMED_KEYS[kind] if has_times else USUAL_KEYS[kind]
        for name, content in record.items():
            if name in usual or name == FINAL or (name in CAUSES and not content):
                continue

            details = details_of(draft)
            if has_value:
                self._beside_value.add(name)
            elif f in NEEDS_VALUE[kind] and content != details.get(name):  # what a call already had is no reply
                self._without_value.setdefault((name, kind, f), line)
            if content is not None or name not in details:
                details[name] = content
            if "process" not in record:
                details.add_missing("process")

        if not has_times and draft.details:
            draft.details.add_missing("time")
            self._untimed.append(_Untimed(line, kind == "invoke", record, draft))

    def reject_replacements(self, operations: Sequence[Operation], records: int) -> None:
        """Raise ``HistoryError`` if a field evidently has the values or the times of the clients' ``records``."""
        candidates = [entry for entry in self._without_value if entry[0] not in self._beside_value]
        if candidates:
            with_value = {("invoke", op.input[0]) for op in operations if op.input[1] is not None}
            with_value |= {("ok", op.input[0]) for op in operations if op.outcome is OK and op.output is not None}
            for name, kind, f in candidates:
                if (kind, f) not in with_value:
                    names = [other for other, *place in candidates if place == [kind, f]]
                    advice = f"Record the {'reply' if kind == 'ok' else 'argument'} of {f} as {self._name_key('value')}"
                    raise self._error(self._without_value[name, kind, f], "value", names, advice)

        if len(self._untimed) < records:
            return
        first_call = next((each.fields for each in self._untimed if each.is_call), {})
        first_end = next((each.fields for each in self._untimed if not each.is_call), {})
        fields = list(islice((name for name in {**first_call, **first_end} if name not in KEYS), MAX_CLOCK_FIELDS))
        for start, end in product(fields, repeat=2):
            if line := _line_out_of_order(self._untimed, start, end):
                advice = (
                    "By this clock, the lines are not in the order of events. "
                    f"Record the instant of each line as {self._name_key('time')}, in whole nanoseconds"
                )
                raise self._error(line, "time", list(dict.fromkeys((start, end))), advice)

    def _error(self, line: int, missing: str, names: Sequence[Any], advice: str) -> HistoryError:
        fault = f"the record has no {self._name_key(missing)}{unknown_suffix(names, self._name_key)}"
        return HistoryError(fault, source=self._source, line=line, advice=advice)


def unknown_suffix(names: Sequence[Any], name_key: Callable[[str], str]) -> str:
    """Return the end of a sentence about a missing field, which names the unknown ones; "" if there are none."""
    if not names:
        return ""
    listed = ", ".join(map(name_key, names[:MAX_NAMED_FIELDS]))
    return f", but the unknown field{'s' * (len(names) > 1)} {listed}"


def _line_out_of_order(records: Sequence[_Untimed], start: Any, end: Any) -> int:
    """Return the first line that is earlier than the one before, if ``start`` and ``end`` behave like a clock; else 0.

    A clock advances during some call, and never goes back within a process.
    """
    by_process: dict[Any, Any] = {}
    previous = None
    advances = False
    backward_line = 0
    try:
        for line, is_call, fields, op in records:
            reading = fields[start if is_call else end]
            last = by_process.get(op.process, reading)
            if reading < last:
                return 0
            advances |= reading > last and not is_call and op.known_order is Order.REAL_TIME
            if previous is not None and reading < previous:
                backward_line = backward_line or line
            previous = by_process[op.process] = reading
    except (KeyError, TypeError):
        return 0
    return backward_line if advances else 0


def values_have_keys(operations: Sequence[Operation]) -> bool:
    """Return whether the values have keys of their own, which then take precedence over those beside them."""
    return all(_has_own_key(*op.input) for op in operations) and any(_is_keyed_request(*op.input) for op in operations)


def _is_keyed_request(f: str, value: Any) -> bool:
    return f in ("get", "put", "delete", "put_if_absent") or isinstance(value, dict)


def _has_own_key(f: str, value: Any) -> bool:
    if f in ("get", "delete"):
        return value is not None
    return "key" in value if isinstance(value, dict) else isinstance(value, list | tuple) and len(value) == 2


def key_as_detail(op: Operation) -> Operation:
    """Return ``op`` with its key among the details, where a model reads it only on request."""
    if op.key is None:
        return op
    details = Details({**(op.details or {}), "key": op.key})
    details.missing = getattr(op.details, "missing", ())
    return replace(op, key=None, details=details)
