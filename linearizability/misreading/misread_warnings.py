"""Detects signs that a model has misinterpreted a history.

``Model.partition`` rejects single operations. The signs here need the whole history or the verdict. If the verdict
cannot be trusted, the history is rejected; otherwise the result gets a warning.
"""

from __future__ import annotations

from collections.abc import Container, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, cast

from linearizability.causes.failing_part import COLLECTIONS
from linearizability.contracts.subclass_overrides import own_methods
from linearizability.formats.fields import NODE
from linearizability.history import FAIL, OK, UNKNOWN, HistoryError, Operation
from linearizability.misreading.key_shapes import (
    WITHOUT_ARGUMENT,
    Evidence,
    find_keys,
    find_keys_for_any_model,
    sample_of,
)
from linearizability.misreading.recorded_keys import KeyedUnasked
from linearizability.misreading.unread_fields import field_warnings
from linearizability.model import WHOLE, Model
from linearizability.model_wrappers import ModelWrapper
from linearizability.models import BUILT_IN, OTHER_GUARANTEES
from linearizability.models.keyed import Keyed
from linearizability.models.operation_parsing import (
    KV_OPERATIONS,
    MAP_OPERATIONS,
    SUCCESS_WORDS,
    is_word,
    key_and_value,
    reject_misread_keys,
)
from linearizability.models.reply_modes import ACK, UPDATES, WithReplies
from linearizability.values import Keyword, equal, literal, value_key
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
    if isinstance(model, KeyedUnasked):
        treatment = "taken for" if model.orders_all_keys else "checked as"
        warnings.append(f"each 'key' was {treatment} a separate object. Give --partition key to confirm that")
    if result.verdict is Verdict.INVALID and isinstance(model, Keyed):
        warnings += _replies_without_key(model, operations)
    if result.verdict is Verdict.INVALID and all(part.label == WHOLE for part in result.partitions):
        warnings += _keys_for_own_model(model, operations)
    if result.verdict is not Verdict.UNKNOWN and (model.orders_all_keys or not model.guarantee):
        warnings += _warnings(model, operations, result.verdict)
    return replace(result, warnings=tuple(dict.fromkeys(warnings))) if warnings else result


def _warnings(model: Model[Any], operations: Sequence[Operation], verdict: Verdict) -> list[str]:
    keyed = model if isinstance(model, Keyed) else None
    inner = keyed.model if keyed is not None else model
    if inner.orders_all_keys and isinstance(inner, ModelWrapper):
        inner = inner.model
    base = inner.model if isinstance(inner, WithReplies) else inner
    if BUILT_IN.get(base.name) is not type(base):
        return []
    warnings = _ignored_replies(inner, keyed, operations)
    if keyed is not None:
        return warnings

    operations = [op for op in operations if op.outcome is not FAIL]
    if base.name in KEY_VALUE_MODELS:
        reject_misread_keys(operations, KEY_VALUE_MODELS[base.name])
        warnings += _ignored_in_requests(operations)
    if base.name in ELEMENT_OPERATIONS:
        _reject_wrapped_elements(operations, *ELEMENT_OPERATIONS[base.name])
    if (missing := missing_partition(model, operations)) is not None:
        if verdict is Verdict.INVALID:
            raise missing
        warnings.append(str(missing))
    if verdict is Verdict.INVALID:
        if base.name in COLLECTIONS:
            _reject_empty_markers(cast("Collection[Any]", base), operations)
        warnings += _likely_causes(base, operations)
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


def _keys_for_own_model(model: Model[Any], operations: Sequence[Operation]) -> list[str]:
    """Warn if a user's model got the requests for several keys. The verdict stands, since it may read them itself."""
    if isinstance(model, Keyed) or "key" in model.reads_fields or not own_methods(model, ("init", "step")):
        return []
    keys = None if own_methods(model, ("partition",)) else find_keys_for_any_model(operations)
    if keys is None:
        return []
    doubt = "every request seems to have a key, but all calls were checked as one object"
    return [f"{doubt}. {keys.advice}, unless the model tells the keys apart"]


def _replies_without_key(model: Keyed, operations: Sequence[Operation]) -> list[str]:
    """Warn if a request is a pair of a key and null, but its reply is a longer list, which may lack the key."""
    for op in sample_of(operations) if model.key == 0 and not model.place.is_beside else ():
        is_longer = op.outcome is OK and isinstance(op.output, list | tuple) and len(op.output) > 2
        if is_longer and isinstance(op.input[1], list | tuple) and equal(op.input[1][1:], [None]):
            return [f"{_request(op)}, so the first element of its reply was taken for the key. Record [key, reply]"]
    return []


def _answered_updates(operations: Sequence[Operation], names: Container[str]) -> list[Operation]:
    """Return the successful updates whose reply is more than an echo of the request."""
    updates = [op for op in operations if op.outcome is OK and op.input[0] in names and op.output is not op.input[1]]
    answered = [op for op in updates if op.output is not None and op.output is not UNKNOWN]
    return [op for op in answered if not equal(op.output, op.input[1])]


def _ignored_replies(model: Model[Any], keyed: Keyed | None, operations: Sequence[Operation]) -> list[str]:
    updates = UPDATES.get(model.name)
    if updates is None or (isinstance(model, WithReplies) and model.meaning == ACK):
        return []

    ignored = _answered_updates(operations, updates.names)
    if keyed is not None:
        ignored = [keyed.place.take(op)[1] for op in ignored]
    if isinstance(model, WithReplies):
        ignored = [op for op in ignored if not model.reads_reply(op)]
    ignored = [op for op in ignored if _is_informative(model.name, op)]
    if not ignored:
        return []

    count = "1 reply to an update was" if len(ignored) == 1 else f"{len(ignored)} replies to updates were"
    options = " or ".join(f"--replies {meaning}" for meaning in updates.meanings) or "--model fenced-lock"
    return [
        f"{count} not checked, such as {literal(ignored[0].output)} to the {ignored[0].input[0]} of operation "
        f"{ignored[0].index}. Use {options} to check replies, or --replies {ACK} if they only acknowledge"
    ]


def _ignored_in_requests(operations: Sequence[Operation]) -> list[str]:
    """Warn about a request to a key-value store that has more than a key and a value, such as a table."""
    for op in operations:
        value = op.input[1]
        if op.key is None and type(value) is dict and "key" in value and not KEY_VALUE_FIELDS.issuperset(value):
            names = ", ".join(literal(name) for name in value if name not in KEY_VALUE_FIELDS)
            return [
                f"{_request(op)}, of which {names} was not read. If it names one of several stores, use --partition"
            ]
    return []


def _is_informative(name: str, op: Operation) -> bool:
    """Return whether a reply that the model ignores by default says more than that the request succeeded."""
    f, sent = op.input
    reply = op.output
    if type(reply) is bool:
        return reply and name == "set"
    if name in KEY_VALUE_MODELS:
        key, written = key_and_value(op)
        if equal(reply, key if f == "delete" else written):
            return False
    word = reply.name if isinstance(reply, Keyword) else reply
    return not (
        reply in (None, "", {}) or equal(reply, sent) or (isinstance(word, str) and word.lower() in SUCCESS_WORDS)
    )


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
    if type(value) is dict:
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


def _likely_causes(model: Model[Any], operations: Sequence[Operation]) -> list[str]:
    """Return warnings about recording conventions that would make a correct system look invalid."""
    if model.name in REGISTERS and (keys := find_keys(operations)):
        doubt = f"operation {keys.example.index} may have a key, but all calls were checked as one register"
        return [f"{doubt}. {keys.advice}"]

    is_log = model.name in ("log", "logs", "joined-logs")
    ignored = [f for f in WITHOUT_ARGUMENT if f != "read" or model.name in UPDATES]  # a read of a log has a window
    for op in operations:
        f, value = op.input
        if is_log and f == "append" and equal(op.output, 0):
            return [f"operation {op.index} was appended at position 0, but this model counts positions from 1"]
        if value is not None and f in ignored and not equal(value, op.output):
            return [f"{_request(op)}, which the model ignores. If it names one of several objects, use --partition"]
    return []


def _request(op: Operation) -> str:
    return f"operation {op.index}: {op.input[0]} has the value {literal(op.input[1])}"
