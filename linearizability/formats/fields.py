"""Accounts for every field of a client's records, so that none is dropped in silence.

A field is standard, an annotation, or else one of the operation's ``details``. The check warns about details that its
model does not read (``misread_warnings``). A file is refused if such a field evidently replaces ``value``. One that
may replace ``time`` is never used, since it cannot be told from each client's own clock (``unread_clocks``).
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from linearizability.history import OK, Details, HistoryError, Operation
from linearizability.key_places import ABSENT

FINAL = "final?"

FINAL_READ = "final-read"
"""A read after the system has converged. To a linearizable set or counter, it is a read like any other."""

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


def details_of(draft: Any) -> Details:
    """Return the details of an operation that is being read, for adding to them."""
    if draft.details is None:
        draft.details = Details()
    details: Details = draft.details
    return details


def _note_untimed(details: Details, kind: str) -> None:
    details.add_missing("time")
    if kind == "invoke":
        details.at_call = dict(details)


class OtherFields:
    """Collects the details of one file's operations, and the evidence that a field replaces ``value``."""

    def __init__(self, source: str, name_key: Callable[[str], str]) -> None:
        self._source = source
        self._name_key = name_key
        self._without_value: dict[tuple[Any, str, str], int] = {}  # the first line, by field, type and operation
        self._beside_value: set[Any] = {NODE}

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
            _note_untimed(draft.details, kind)

    def collect_typed(
        self, line: int, record: Any, draft: Any, fields: Sequence[tuple[str, str]], has_times: bool
    ) -> None:
        """Like ``collect``, for the ``fields`` of a typed record, each given by its name and its attribute."""
        for name, attribute in fields:
            content = getattr(record, attribute)
            if content is ABSENT:
                continue

            if name in self._beside_value and (content or (content is not None and name not in CAUSES)):
                if draft.details is None:
                    draft.details = Details()
                draft.details[name] = content
                if not has_times:
                    _note_untimed(draft.details, record.type)
            else:
                value = None if record.value is ABSENT else record.value
                part = {"process": record.process, "value": value, name: content}
                self.collect(line, part, record.type, draft, has_times=has_times)

    def reject_replacements(self, operations: Sequence[Operation]) -> None:
        """Raise ``HistoryError`` if a field evidently has the values of the operations."""
        candidates = [entry for entry in self._without_value if entry[0] not in self._beside_value]
        if not candidates:
            return

        with_value = {("invoke", op.input[0]) for op in operations if op.input[1] is not None}
        with_value |= {("ok", op.input[0]) for op in operations if op.outcome is OK and op.output is not None}
        for name, kind, f in candidates:
            if (kind, f) not in with_value:
                names = [other for other, *place in candidates if place == [kind, f]]
                fault = f"the record has no {self._name_key('value')}{unknown_suffix(names, self._name_key)}"
                advice = f"Record the {'reply' if kind == 'ok' else 'argument'} of {f} as {self._name_key('value')}"
                raise HistoryError(fault, source=self._source, line=self._without_value[name, kind, f], advice=advice)


def unknown_suffix(names: Sequence[Any], name_key: Callable[[str], str]) -> str:
    """Return the end of a sentence about a missing field, which names the unknown ones; "" if there are none."""
    if not names:
        return ""
    listed = ", ".join(map(name_key, names[:MAX_NAMED_FIELDS]))
    return f", but the unknown field{'s' * (len(names) > 1)} {listed}"


def key_as_detail(op: Operation) -> Operation:
    """Return ``op`` with its key among the details, where a model reads it only on request."""
    if op.key is None:
        return op
    details = Details({**(op.details or {}), "key": op.key})
    vars(details).update(getattr(op.details, "__dict__", ()))
    return replace(op, key=None, details=details)
