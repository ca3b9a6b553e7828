"""Detects signs that a model has misinterpreted a history.

``Model.partition`` rejects single operations. The signs here need the whole history or the verdict. If the verdict
cannot be trusted, the history is rejected; otherwise the result says what was not read. ``other_readings`` handles the
signs that need a second check.
"""

from __future__ import annotations

from collections.abc import Container, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, NamedTuple, cast

from linearizability.formats.fields import NODE
from linearizability.history import FAIL, OK, UNKNOWN, HistoryError, Operation
from linearizability.model import Model
from linearizability.model_wrappers import ModelWrapper
from linearizability.models import BUILT_IN, OTHER_GUARANTEES, find
from linearizability.models.keyed import STORES, Keyed
from linearizability.models.operation_parsing import (
    KV_OPERATIONS,
    MAP_OPERATIONS,
    SUCCESS_WORDS,
    is_word,
    key_and_value,
    reject_misread_keys,
)
from linearizability.models.reply_modes import ACK, UPDATES, WithReplies
from linearizability.recording_mistakes.key_shapes import Evidence, find_keys, sample_of
from linearizability.recording_mistakes.unread_fields import field_warnings
from linearizability.root_causes.failing_part import COLLECTIONS
from linearizability.values import Keyword, as_integer, equal, literal, value_key
from linearizability.values.maps import MAP_TYPES
from linearizability.verdict import Result, Verdict

if TYPE_CHECKING:
    from linearizability.models.queue import Collection

KEY_VALUE_MODELS = {"kv": KV_OPERATIONS, "kv-whole": KV_OPERATIONS, "map": MAP_OPERATIONS}

KEY_VALUE_FIELDS = frozenset(("key", "value", NODE))

KEYED_MODELS = (*KEY_VALUE_MODELS, "logs", "joined-logs")
"""The models whose requests already contain a key."""

ELEMENT_OPERATIONS = {"set": ("add", ("contains", "remove")), "log": ("append", ("contains",))}
"""By model: the operation that adds an element, and those that look one up."""

REGISTERS = ("register", "cas-register")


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
        if base.name in COLLECTIONS:
            _reject_empty_markers(cast("Collection[Any]", base), operations)
    return warnings


def missing_partition(model: Model[Any], operations: Sequence[Operation]) -> HistoryError | None:
    """Return an error if every request seems to have a key but the model is a single object; else None."""
    if model.name not in BUILT_IN | OTHER_GUARANTEES or model.name in KEYED_MODELS or isinstance(model, Keyed):
        return None

    # The reads of other models may have arguments, such as the node that is asked.
    needed = Evidence.STRONG if model.name in REGISTERS else Evidence.CERTAIN
    keys = find_keys(operations)
    if keys is None or keys.evidence < needed:
        return None
    return HistoryError(
        f"{_request(keys.example)}: every request seems to have a key, but the model {model.name} is a single object",
        advice=keys.advice_to("give each key its own object") if model.orders_all_keys else keys.advice,
    )


def _reject_replies_without_key(model: Keyed, operations: Sequence[Operation]) -> None:
    """Raise ``HistoryError`` if a request is a key and null, but its reply is a longer list, which may lack the key."""
    for op in sample_of(operations) if model.key == 0 and not model.place.is_beside else ():
        is_longer = op.outcome is OK and isinstance(op.output, list | tuple) and len(op.output) > 2
        if is_longer and isinstance(op.input[1], list | tuple) and equal(op.input[1][1:], [None]):
            fault = f"{_request(op)}, so the first element of its reply was taken for the key"
            raise HistoryError(fault, advice="Record [key, reply]")


class Ignored(NamedTuple):
    """What was ignored, and how to check it. Each of the ``readers`` is a model that would check all those replies."""

    description: str
    advice: str
    may_be_results: bool  # whether a reply has the type of a result, unlike an etag from a register of numbers
    readers: Sequence[Model[Any]] = ()


def built_in_base(model: Model[Any]) -> Model[Any] | None:
    """Return the built-in model of linearizability inside ``--partition``, ``--level`` and ``--replies``, if any."""
    inner = _inside_keys_and_level(model)
    base = inner.model if isinstance(inner, WithReplies) else inner
    return base if BUILT_IN.get(base.name) is type(base) else None


def _inside_keys_and_level(model: Model[Any]) -> Model[Any]:
    inner = model.model if isinstance(model, Keyed) else model
    return inner.model if inner.orders_all_keys and isinstance(inner, ModelWrapper) else inner


def ignored_replies(model: Model[Any], operations: Sequence[Operation]) -> Ignored | None:
    """Return the replies that ``model`` does not check, or None if all are mere acknowledgments."""
    base = built_in_base(model)
    inner = _inside_keys_and_level(model)
    if base is None or base.name not in UPDATES or (isinstance(inner, WithReplies) and inner.meaning == ACK):
        return None

    updates = UPDATES[base.name]
    ignored = _answered_updates(operations, updates.names)
    if isinstance(model, Keyed):
        ignored = [model.place.take(op)[1] for op in ignored]
    if isinstance(inner, WithReplies):
        ignored = [op for op in ignored if not inner.reads_reply(op)]
    ignored = [op for op in ignored if _is_informative(base.name, op)]
    if not ignored:
        return None

    first = ignored[0]
    count = "1 reply to an update was" if len(ignored) == 1 else f"{len(ignored)} replies to updates were"
    description = (
        f"{count} not checked, such as {literal(first.output)} to the {first.input[0]} of operation {first.index}"
    )
    if isinstance(inner, WithReplies):
        expected = f"what --replies {inner.meaning} expects, with numbers as numbers"
        advice = f"Record {expected}, or null for a reply that only acknowledges"
        return Ignored(description, advice, may_be_results=True)
    if model.guarantee:  # which gives them no meaning
        return Ignored(description, f"Use --replies {ACK} if they only acknowledge", may_be_results=False)

    options = " or ".join(f"--replies {meaning}" for meaning in updates.meanings) or "--model fenced-lock"
    advice = f"Use {options} to check replies, or --replies {ACK} if they only acknowledge"
    wrappers = [WithReplies(base, meaning) for meaning in updates.meanings]
    fitting: list[Model[Any]] = [wrapper for wrapper in wrappers if all(map(wrapper.reads_reply, ignored))]
    if not updates.meanings:
        fitting.append(find("fenced-lock"))
    readers = [Keyed(reader, model.place) if isinstance(model, Keyed) else reader for reader in fitting]
    return Ignored(description, advice, _may_be_results(base.name, ignored), readers)


def _may_be_results(name: str, updates: Sequence[Operation]) -> bool:
    """Return whether a reply of the ``updates`` could be a value of the object, a length or a token."""
    types = {_type_of(op.output) for op in updates}
    if name in REGISTERS:
        return any(_type_of(op.input[1]) in types for op in updates)
    if name in STORES:
        if name == "map" and any(op.input[0] == "delete" or op.output in (0, 1) for op in updates):
            return True
        return any(_type_of(key_and_value(op)[1]) in types for op in updates)
    has_numeral = any(isinstance(op.output, str) and op.output.removeprefix("-").isdecimal() for op in updates)
    return has_numeral or not types.isdisjoint((int, bool))


def _type_of(value: Any) -> type:
    return list if type(value) is tuple else type(as_integer(value))


def _answered_updates(operations: Sequence[Operation], names: Container[str]) -> list[Operation]:
    """Return the successful updates whose reply is more than an echo of the request."""
    updates = [op for op in operations if op.outcome is OK and op.input[0] in names and op.output is not op.input[1]]
    answered = [op for op in updates if op.output is not None and op.output is not UNKNOWN]
    return [op for op in answered if not equal(op.output, op.input[1])]


def _is_informative(name: str, op: Operation) -> bool:
    """Return whether a reply that the model ignores by default says more than that the request succeeded."""
    f, sent = op.input
    reply = op.output
    if type(reply) is bool:
        return reply and name == "set"
    if name in STORES:
        key, written = key_and_value(op)
        if equal(reply, key if f == "delete" else written):
            return False
    word = reply.name if isinstance(reply, Keyword) else reply
    if isinstance(word, bytes):  # as from a client of Redis
        word = word.decode(errors="replace")
    return not (
        reply in (None, "", {}) or equal(reply, sent) or (isinstance(word, str) and word.lower() in SUCCESS_WORDS)
    )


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
            raise HistoryError(f"{_request(op)}, which wraps an element", advice="Give the element alone")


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
        raise HistoryError(
            f"operation {found.index}: {found.input[0]} returned {literal(found.output)}, which was never inserted",
            advice=f"Record null if the {model.name} was empty",
        )


def _request(op: Operation) -> str:
    return f"operation {op.index}: {op.input[0]} has the value {literal(op.input[1])}"
