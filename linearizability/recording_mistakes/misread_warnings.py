"""Detects signs that a model has misinterpreted a history.

``Model.partition`` rejects single operations. The signs here need the whole history or the verdict. If the verdict
cannot be trusted, the history is rejected; otherwise the result says what was not read. ``other_readings`` handles the
signs that need a second check.
"""

from collections.abc import Sequence
from dataclasses import replace
from operator import attrgetter
from typing import Any, cast

from linearizability.formats.fields import MAX_NAMED_FIELDS, NODE
from linearizability.history import FAIL, OK, HistoryError, Operation
from linearizability.model import Model
from linearizability.model_wrappers import ModelWrapper
from linearizability.models import BUILT_IN, OTHER_GUARANTEES
from linearizability.models.keyed import Keyed, place_of
from linearizability.models.operation_parsing import KV_OPERATIONS, MAP_OPERATIONS, is_word, reject_misread_keys
from linearizability.models.reply_modes import UPDATES, WithReplies
from linearizability.recording_mistakes.key_shapes import WITHOUT_ARGUMENT, has_argument, sample_of, standard_keys
from linearizability.recording_mistakes.recorded_keys import have_several_keys
from linearizability.root_causes.failing_part import COLLECTIONS
from linearizability.values import as_key, equal, literal, value_key
from linearizability.values.maps import MAP_TYPES
from linearizability.verdict import Result, Verdict
lazy from linearizability.models.queue import Collection

KEY_VALUE_MODELS = {"kv": KV_OPERATIONS, "kv-whole": KV_OPERATIONS, "map": MAP_OPERATIONS}

KEY_VALUE_FIELDS = frozenset(("key", "value", NODE))

KEYED_MODELS = (*KEY_VALUE_MODELS, "logs", "joined-logs")
"""The models whose requests already contain a key."""

ELEMENT_OPERATIONS = {"set": ("add", ("contains", "remove")), "log": ("append", ("contains",))}
"""By model: the operation that adds an element, and those that look one up."""

REGISTERS = ("register", "cas-register")

DEFAULTS = {
    "value": "which counts as null",
    "time": "so the order of the lines counts as the order of events",
    "process": "so all calls count as one client's",
}
"""What follows from the absence of a standard field."""


def add_warnings(model: Model[Any], operations: Sequence[Operation], result: Result) -> Result:
    """Return ``result`` with its warnings. Raise ``HistoryError`` if its verdict cannot be trusted."""
    warnings = [*field_warnings(model, operations), *result.warnings]
    if result.verdict is Verdict.INVALID and isinstance(model, Keyed):
        _reject_replies_without_key(model, operations)
    base = None if isinstance(model, Keyed) else built_in_base(model)
    if result.verdict is not Verdict.UNKNOWN and base is not None:
        warnings += _warnings(model, base, operations, result.verdict)
    return replace(result, warnings=tuple(dict.fromkeys(warnings))) if warnings else result


def _warnings(model: Model[Any], base: Model[Any], operations: Sequence[Operation], verdict: Verdict) -> list[str]:
    warnings = []
    operations = [op for op in operations if op.outcome is not FAIL]
    if base.name in KEY_VALUE_MODELS:
        reject_misread_keys(operations, KEY_VALUE_MODELS[base.name])
        warnings += _ignored_in_requests(operations)
    if base.name in ELEMENT_OPERATIONS:
        _reject_wrapped_elements(operations, *ELEMENT_OPERATIONS[base.name])
    if verdict is Verdict.INVALID:
        if (missing := missing_partition(model, operations)) is not None:
            raise missing
        warnings += _ignored_arguments(base, operations)
        if base.name in COLLECTIONS:
            _reject_empty_markers(cast("Collection[Any]", base), operations)
    return warnings


def missing_partition(model: Model[Any], operations: Sequence[Operation]) -> HistoryError | None:
    """Return an error if every request has a key but the model is a single object; else None."""
    if model.name not in BUILT_IN | OTHER_GUARANTEES or model.name in KEYED_MODELS or isinstance(model, Keyed):
        return None

    keys = standard_keys(operations)
    if keys is None:
        return None
    return HistoryError(
        f"{_request(keys.example)}: every request has a key, but the model {model.name} is a single object",
        advice=keys.advice_to("give each key its own object") if model.orders_all_keys else keys.advice,
        index=keys.example.index,
    )


def _reject_replies_without_key(model: Keyed, operations: Sequence[Operation]) -> None:
    """Raise ``HistoryError`` if a request is a key and null, but its reply is a longer list, which may lack the key."""
    for op in sample_of(operations) if model.key == 0 and not model.place.is_beside else ():
        is_longer = op.outcome is OK and isinstance(op.output, list | tuple) and len(op.output) > 2
        if is_longer and isinstance(op.input[1], list | tuple) and equal(op.input[1][1:], [None]):
            fault = f"{_request(op)}, so the first element of its reply was taken for the key"
            raise HistoryError(fault, advice="Record [key, reply]", index=op.index)


def built_in_base(model: Model[Any]) -> Model[Any] | None:
    """Return the built-in model of linearizability inside ``--partition``, ``--level`` and ``--replies``, if any."""
    inner = inside_keys_and_level(model)
    base = inner.model if isinstance(inner, WithReplies) else inner
    return base if base.name in BUILT_IN and BUILT_IN[base.name]() is type(base) else None


def inside_keys_and_level(model: Model[Any]) -> Model[Any]:
    inner = model.model if isinstance(model, Keyed) else model
    return inner.model if inner.orders_all_keys and isinstance(inner, ModelWrapper) else inner


def _ignored_arguments(base: Model[Any], operations: Sequence[Operation]) -> list[str]:
    """Point out an argument that may explain a violation, because the model takes none."""
    names = [f for f in WITHOUT_ARGUMENT if f != "read" or base.name in UPDATES]  # a read of a log has a window
    example = next((op for op in operations if op.input[0] in names and has_argument(op)), None)
    if example is None:
        return []
    advice = "If it names one of several objects, record it in a field 'key' beside the value"
    return [f"{_request(example)}, which was not read. {advice}"]


def _ignored_in_requests(operations: Sequence[Operation]) -> list[str]:
    """Warn about a request to a key-value store that has more than a key and a value, such as a table."""
    for op in operations:
        value = op.input[1]
        if op.key is None and type(value) in MAP_TYPES and "key" in value and not KEY_VALUE_FIELDS.issuperset(value):
            names = ", ".join(literal(name) for name in value if name not in KEY_VALUE_FIELDS)
            return [
                f"{_request(op)}, of which {names} was not read. If it names one of several stores, use --partition"
            ]
    return []


def _reject_wrapped_elements(operations: Sequence[Operation], adds: str, lookups: tuple[str, ...]) -> None:
    """Raise ``HistoryError`` for a lookup such as ``contains [element, null]`` if only the bare element was added. Such
    a lookup finds nothing, so it would hide every lost element."""
    suspects = [op for op in operations if op.input[0] in lookups and _wrapped_element(op.input[1]) is not None]
    added = [op.input[1] for op in operations if op.input[0] == adds] if suspects else []
    if any(_wrapped_element(element) is not None for element in added):
        return
    elements = set(map(value_key, added))
    for op in suspects:
        if value_key(_wrapped_element(op.input[1])) in elements:
            raise HistoryError(
                f"{_request(op)}, which wraps an element", advice="Give the element alone", index=op.index
            )


def _wrapped_element(value: Any) -> Any:
    if type(value) in MAP_TYPES:
        return next((value[name] for name in ("value", "element", "key") if name in value), None)
    return value[0] if type(value) in (list, tuple) and len(value) == 2 and value[1] is None else None


def _reject_empty_markers(model: Collection[Any], operations: Sequence[Operation]) -> None:
    """Raise ``HistoryError`` for a removal that returned false or "empty", unless that value was inserted."""

    def is_marker(value: Any) -> bool:
        return value is False or is_word(value, "empty")

    found = next((op for op in operations if op.input[0] in (model.takes, "peek") and is_marker(op.output)), None)
    if found is not None and not any(op.input[0] == model.puts and is_marker(op.input[1]) for op in operations):
        raise HistoryError.at(
            found.index,
            f"{found.input[0]} returned {literal(found.output)}, which was never inserted",
            advice=f"Record null if the {model.name} was empty",
        )


def _request(op: Operation) -> str:
    return f"operation {op.index}: {op.input[0]} has the value {literal(op.input[1])}"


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
