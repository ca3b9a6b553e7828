"""Makes a check use the fields beside an operation's value, or say that it did not (see ``formats.fields``)."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from linearizability.history import OK, Operation
from linearizability.model import INITIAL, Model
from linearizability.model_wrappers import ModelWrapper
from linearizability.models.keyed import Keyed
from linearizability.values import as_key, literal, shorten

MAX_NAMED_FIELDS = 20

DEFAULTS = {
    "value": "which counts as null",
    "time": "so the order of the lines counts as the order of events",
    "process": "so all calls count as one client's",
}
"""What follows from the absence of a standard field."""

SPANNING_KEYS = frozenset(("txn", "send", "poll", "transfer", "generate"))
"""Operations that name their own keys or concern all. Splitting them by another key could hide a violation."""

SPLIT_UNASKED = "each 'key' of the records was checked as a separate object. To confirm that, give --partition key"


class _KeyedUnasked(Keyed):
    """A model that is applied to each key although nobody asked for that."""


def with_recorded_keys(model: Model[Any], operations: Sequence[Operation]) -> Model[Any]:
    """Return a built-in model of one object as ``Keyed`` if the operations have several keys; else ``model``."""
    inner = model
    while isinstance(inner, ModelWrapper) and not isinstance(inner, Keyed):
        inner = inner.model
    is_built_in = type(inner).__module__.rpartition(".")[0] == Keyed.__module__.rpartition(".")[0]
    if not is_built_in or isinstance(inner, Keyed) or "key" in model.reads_fields:
        return model

    keyed = [op for op in operations if op.key is not None]
    if not _have_several_keys(keyed) or any(op.input[0] in SPANNING_KEYS for op in keyed):
        return model
    return _KeyedUnasked(model, "key")


def _have_several_keys(operations: Iterable[Operation]) -> bool:
    keys = (as_key(op.key) for op in operations if op.process is not INITIAL)
    first = next(keys, None)
    return any(key != first for key in keys)


def field_warnings(model: Model[Any], operations: Sequence[Operation]) -> tuple[str, ...]:
    """Return the warnings about fields that the model does not read, or that are in the wrong record."""
    detailed = [op for op in operations if op.details is not None]
    examples = _unread(model, operations, detailed)

    warnings = [SPLIT_UNASKED] if isinstance(model, _KeyedUnasked) else []
    if examples:
        warnings.append(_unread_sentence(examples, detailed))
    if misplaced := next(filter(_has_misplaced_value, detailed), None):
        warnings.append(
            f"operation {misplaced.index} ({misplaced.input[0]}) has its 'value' only in the wrong record, so it "
            "counts as null. Record an argument in the invoke record, and a reply in the ok record"
        )
    return tuple(warnings)


def _unread(model: Model[Any], operations: Sequence[Operation], detailed: Sequence[Operation]) -> dict[Any, Operation]:
    """Map each field that the model does not read to the first operation that has it."""
    examples: dict[Any, Operation] = {}
    known = {"value", *model.reads_fields}  # the value of a fail or info record is no reply
    for op in detailed:
        for name, content in (op.details or {}).items():
            if name in known:
                continue
            if isinstance(model, Keyed) and name == "key" and model.key_of(op) == as_key(content):
                continue
            examples[name] = op
            known.add(name)

    if "key" not in known:
        keyed = [op for op in operations if op.key is not None]
        if keyed and _have_several_keys(operations):
            examples["key"] = keyed[0]
    return examples


def _unread_sentence(examples: dict[Any, Operation], detailed: Sequence[Operation]) -> str:
    names = [shorten(literal(name)) for name in list(examples)[:MAX_NAMED_FIELDS]]
    if len(examples) > MAX_NAMED_FIELDS:
        names.append(f"and {len(examples) - MAX_NAMED_FIELDS:,} more")
    subject = f"the field {names[0]} was" if len(names) == 1 else f"the fields {', '.join(names)} were"
    first = next(iter(examples.values()))
    sentences = [f"{subject} not read, first in operation {first.index}"]

    missing = {name for op in detailed if op.details for name in getattr(op.details, "missing", ())}
    sentences += [f"Records have no {name!r}, {effect}" for name, effect in DEFAULTS.items() if name in missing]
    sentences.append("If a field names one of several objects, give it with --partition")
    return ". ".join(sentences)


def _has_misplaced_value(op: Operation) -> bool:
    if "value" not in getattr(op.details, "missing", ()):
        return False
    f, argument = op.input
    if argument is None:
        other = op.output if op.outcome is OK else (op.details or {}).get("value")
        return other is not None
    return f != "get" or op.key is not None  # otherwise the argument is the key, and a null reply was left out
