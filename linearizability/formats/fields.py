"""Accounts for every field of a client's records, so that none is dropped in silence.

A field is standard, an annotation, or else one of the operation's ``details``. The check warns about details that its
model does not read (``unread_fields``). A file is refused if such a field evidently replaces ``value`` or ``time``.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from linearizability.history import OK, Details, HistoryError, Operation
from linearizability.values import as_key, equal

FINAL = "final?"

KEYS = ("index", "time", "process", "type", "f", "value", "key", FINAL)

ANNOTATIONS = ("node", "op-index", "was")
"""Fields that no verdict depends on: the node that was called, and numbers that Jepsen and our reports add."""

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

MIN_REQUEST_IDS = 10
"""If this many operations have a key and no two have the same, it identifies the request and not an object."""


def details_of(draft: Any) -> Details:
    """Return the details of an operation that is being read, for adding to them."""
    if draft.details is None:
        draft.details = Details()
    details: Details = draft.details
    return details


class OtherFields:
    """Collects the details of one file's operations, and the evidence that a field replaces a standard one."""

    def __init__(self, source: str, name_key: Callable[[str], str]) -> None:
        self._source = source
        self._name_key = name_key
        self._without_value: dict[tuple[Any, str, str], int] = {}  # the first line, by field, type and operation
        self._beside_value: set[Any] = set()
        self._clocks: dict[Any, _Clock] = {}

    def collect(self, line: int, record: Mapping[Any, Any], kind: str, draft: Any, *, has_times: bool) -> None:
        """Add the other fields of a record of the type ``kind`` to its operation."""
        f = draft.input[0]
        lacks_value = "value" not in record and f in NEEDS_VALUE[kind]
        if lacks_value:
            details_of(draft).add_missing("value")

        usual = USUAL_TIMED_KEYS[kind] if has_times else USUAL_KEYS[kind]
        for name, content in record.items():
            if name in usual or name == FINAL or (name in CAUSES and not content):
                continue

            details = details_of(draft)
            if content is not None or name not in details:
                details[name] = content
            if "process" not in record:
                details.add_missing("process")
            if lacks_value:
                self._without_value.setdefault((name, kind, f), line)
            elif record.get("value") is not None:
                self._beside_value.add(name)
            if not has_times:
                details.add_missing("time")
                if name not in self._clocks:
                    self._clocks[name] = _Clock()
                self._clocks[name].add(line, draft.process, kind, content)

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

        for name, clock in self._clocks.items():
            if clock.contradicts_lines(records):
                advice = (
                    "It shows that the lines are not in the order of events. "
                    f"Record the instants as {self._name_key('time')}, in whole nanoseconds"
                )
                raise self._error(clock.backward_line, "time", [name], advice)

    def _error(self, line: int, missing: str, names: Sequence[Any], advice: str) -> HistoryError:
        fault = f"the record has no {self._name_key(missing)}{unknown_suffix(names, self._name_key)}"
        return HistoryError(fault, source=self._source, line=line, advice=advice)


MAX_NAMED_FIELDS = 20


def unknown_suffix(names: Sequence[Any], name_key: Callable[[str], str]) -> str:
    """Return the end of a sentence about a missing field, which names the unknown ones; "" if there are none."""
    if not names:
        return ""
    listed = ", ".join(map(name_key, names[:MAX_NAMED_FIELDS]))
    return f", but the unknown field{'s' * (len(names) > 1)} {listed}"


class _Clock:
    """Finds out whether a field behaves like a clock: it advances during calls, and never goes back in a process."""

    def __init__(self) -> None:
        self.backward_line = 0  # the first at which it is behind the line before
        self._readings = 0  # those that fit a clock
        self._advances = False
        self._previous: Any = None
        self._by_process: dict[Any, Any] = {}
        self._calls: dict[Any, Any] = {}

    def add(self, line: int, process: Any, kind: str, reading: Any) -> None:
        try:
            if reading < self._by_process.get(process, reading):
                return
            if self._readings and not self.backward_line and reading < self._previous:
                self.backward_line = line
        except TypeError:
            return

        if kind == "invoke":
            self._calls[process] = reading
        elif self._calls.pop(process, reading) != reading:
            self._advances = True
        self._readings += 1
        self._previous = self._by_process[process] = reading

    def contradicts_lines(self, records: int) -> bool:
        return self._readings == records and self._advances and self.backward_line > 0


def are_object_keys(operations: Sequence[Operation]) -> bool:
    """Return False if the operations' keys only repeat their values, or identify requests."""
    keyed = [op for op in operations if op.key is not None]
    if all(map(_value_has_key, keyed)):
        return False

    seen = set()
    for op in keyed:
        key = as_key(op.key)
        if key in seen or _needs_key(op):
            return True
        seen.add(key)
    return len(seen) < MIN_REQUEST_IDS


def _needs_key(op: Operation) -> bool:
    """Return whether a request is for a key-value store, and its value cannot contain the key."""
    f, value = op.input
    return (f == "get" and value is None) or (f == "put" and not isinstance(value, list | tuple | dict))


def _value_has_key(op: Operation) -> bool:
    value = op.input[1]
    if isinstance(value, dict) and equal(value.get("key"), op.key):
        return True
    return equal(value, op.key) or (isinstance(value, list | tuple) and equal(value[:1], [op.key]))


def key_as_detail(op: Operation) -> Operation:
    """Return ``op`` with its key among the details, where a model reads it only on request."""
    if op.key is None:
        return op
    details = Details({**(op.details or {}), "key": op.key})
    details.missing = getattr(op.details, "missing", ())
    return replace(op, key=None, details=details)
