"""Warns about the fields beside an operation's value that a check did not use (see ``formats.fields``)."""

from __future__ import annotations

from collections.abc import Sequence
from operator import attrgetter
from typing import Any

from linearizability.formats.fields import MAX_NAMED_FIELDS
from linearizability.history import OK, Operation
from linearizability.model import Model
from linearizability.models.keyed import place_of
from linearizability.recording_mistakes.recorded_keys import have_several_keys
from linearizability.values import as_key, literal

DEFAULTS = {
    "value": "which counts as null",
    "time": "so the order of the lines counts as the order of events",
    "process": "so all calls count as one client's",
}
"""What follows from the absence of a standard field."""


def field_warnings(model: Model[Any], operations: Sequence[Operation]) -> tuple[str, ...]:
    """Return the warnings about fields that the model does not read, or that are in the wrong record."""
    detailed = [op for op in operations if op.details is not None]
    examples = _unread(model, operations, detailed)
    incomplete = [op for op in detailed if getattr(op.details, "missing", ())]

    warnings = []
    if examples:
        warnings.append(_unread_sentence(examples, incomplete))
    if misplaced := next(filter(has_misplaced_value, incomplete), None):
        warnings.append(
            f"operation {misplaced.index} ({misplaced.input[0]}) has its 'value' only in the wrong record, so it "
            "counts as null. Record an argument in the invoke record, and a reply in the ok record"
        )
    return tuple(warnings)


def _unread(model: Model[Any], operations: Sequence[Operation], detailed: Sequence[Operation]) -> dict[Any, Operation]:
    """Map each field that the model does not read to the first operation that has it."""
    examples: dict[Any, Operation] = {}
    known = {"value", "key", *model.reads_fields}  # the value of a fail or info record is no reply
    names: set[Any] = set().union(*map(attrgetter("details"), detailed))
    unread = names - known
    for op in detailed:
        if len(examples) == len(unread):
            break
        for name in op.details or ():
            if name in unread:
                examples.setdefault(name, op)

    # A key does not matter if all operations have the same, or if the model finds it in the value.
    keys = [(op, op.details["key"]) for op in detailed if op.details and "key" in op.details] if "key" in names else []
    if "key" not in model.reads_fields:
        keyed = [(op, op.key) for op in operations if op.key is not None]
        keys += keyed if keyed and have_several_keys(operations) else []
    place = place_of(model)
    if place is None and "key" in model.reads_fields:
        return examples
    for op, key in keys:
        if place is None or place.key_of(op) != as_key(key):
            return examples | {"key": op}
    return examples


def _unread_sentence(examples: dict[Any, Operation], incomplete: Sequence[Operation]) -> str:
    names = [literal(name) for name in list(examples)[:MAX_NAMED_FIELDS]]
    if len(examples) > MAX_NAMED_FIELDS:
        names.append(f"and {len(examples) - MAX_NAMED_FIELDS:,} more")
    subject = f"the field {names[0]} was" if len(names) == 1 else f"the fields {', '.join(names)} were"
    first = next(iter(examples.values()))
    sentences = [f"{subject} not read, first in operation {first.index}"]

    missing = {name for op in incomplete if op.details for name in getattr(op.details, "missing", ())}
    sentences += [f"Records have no {name!r}, {effect}" for name, effect in DEFAULTS.items() if name in missing]
    if "time" in missing:
        sentences.append("If a field is a clock that all clients share, record it as 'time', in whole nanoseconds")
    sentences.append("If a field names one of several objects, give it with --partition")
    return ". ".join(sentences)


def has_misplaced_value(op: Operation) -> bool:
    if "value" not in getattr(op.details, "missing", ()):
        return False
    f, argument = op.input
    if argument is None:
        other = op.output if op.outcome is OK else (op.details or {}).get("value")
        return other is not None
    return f != "get" or op.key is not None  # otherwise the argument is the key, and a null reply was left out
