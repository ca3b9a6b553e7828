"""Finds the replies to updates that say more than a built-in model checks without ``--replies``."""

import math
from collections.abc import Container, Sequence
from typing import Any, NamedTuple

from linearizability.history import OK, UNKNOWN, Operation, validated
from linearizability.model import Model
from linearizability.models import find
from linearizability.models.keyed import STORES, Keyed
from linearizability.models.operation_parsing import SUCCESS_WORDS, is_success_status, key_and_value
from linearizability.models.register import register_access
from linearizability.models.reply_modes import ACK, UPDATES, WithReplies
from linearizability.recording_mistakes.misread_warnings import REGISTERS, built_in_base, inside_keys_and_level
from linearizability.values import Keyword, as_integer, as_value, equal, literal
from linearizability.values.maps import MAP_TYPES

NO_AMOUNTS = ("ok", "id", "key", "version", "revision", "rev", "token", "index", "offset", "position", "timestamp")
"""The fields of a reply that cannot be the value of a counter or an account."""

MIN_SHARE_OF_VALUES = 0.5
"""A few versions may equal values by chance, and a broken store may return a few values that nobody wrote."""


class Ignored(NamedTuple):
    """What was ignored, and how to check it. Each of the ``readers`` is a model that would check all those replies."""

    description: str
    advice: str
    may_be_results: bool  # unlike the revisions of a register
    readers: Sequence[Model[Any]] = ()


def ignored_replies(model: Model[Any], operations: Sequence[Operation]) -> Ignored | None:
    """Return the replies that ``model`` does not check, or None if all are mere acknowledgments."""
    base = built_in_base(model)
    inner = inside_keys_and_level(model)
    if base is None or base.name not in UPDATES or (isinstance(inner, WithReplies) and inner.meaning == ACK):
        return None

    updates = UPDATES[base.name]
    ignored = [_without_key(model, op) for op in _answered_updates(operations, updates.names)]
    if isinstance(inner, WithReplies):
        ignored = [op for op in ignored if not inner.reads_reply(op)]
    ignored = [op for op in ignored if _is_informative(base.name, op)]
    if any(is_success_status(op.output) for op in ignored) and _has_no_other_numbers(model, operations, updates.names):
        ignored = [op for op in ignored if not is_success_status(op.output)]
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
    return Ignored(description, advice, _may_be_results(base.name, model, operations, ignored), readers)


def _has_no_other_numbers(model: Model[Any], operations: Sequence[Operation], names: Container[str]) -> bool:
    """Return whether each number that an update returned is a status. A counter may well reply 100, 200 and 200."""
    answered = (op for op in operations if op.outcome is OK and op.input[0] in names)
    replies = (_without_key(model, op).output for op in answered)
    return all(map(is_success_status, filter(_is_number, replies)))


def _may_be_results(
    name: str, model: Model[Any], operations: Sequence[Operation], updates: Sequence[Operation]
) -> bool:
    """Return whether the replies of the ``updates`` could be values of the object, lengths or tokens."""
    if name not in (*REGISTERS, *STORES):
        totals = name in ("counter", "bank") and any(map(_has_amount, (op.output for op in updates)))
        return totals or any(op.output is True or _is_number(op.output) for op in updates)

    names = {op.input[0] for op in updates}
    if names == {"delete"} and all(op.output == 1 for op in updates):  # the number of deleted keys
        return True
    written = (key_and_value(op)[1] if name in STORES else op.input[1] for op in updates)
    if "delete" not in names and {*map(_type_of, written)}.isdisjoint(_type_of(op.output) for op in updates):
        return False
    has_appends = any(op.input[0] == "append" for op in operations)  # which make values that no request has
    return has_appends or _share_of_values(model, operations, names) >= MIN_SHARE_OF_VALUES


def _is_number(reply: Any) -> bool:
    return reply.removeprefix("-").isdecimal() if isinstance(reply, str) else _type_of(reply) is int


def _has_amount(reply: Any) -> bool:
    fields = reply.items() if isinstance(reply, MAP_TYPES) else ()
    return any(_is_number(value) and name not in NO_AMOUNTS and not is_success_status(value) for name, value in fields)


def _type_of(value: Any) -> type:
    if isinstance(value, MAP_TYPES):
        return dict
    return list if type(value) is tuple else type(as_integer(value))


def _share_of_values(model: Model[Any], operations: Sequence[Operation], names: Container[str]) -> float:
    """Return the share of the replies to the updates with these names that are null, or a value sent to their key."""
    updates = [op for op in operations if op.outcome is OK and op.input[0] in names]
    replies = {op.index: as_value(_without_key(model, op).output) for op in updates if op.output is not UNKNOWN}
    count = 0
    for part in model.partition(validated(operations)).values():
        first_calls = {register_access(op).wrote: op.call for op in reversed(part)} | {None: -math.inf}
        answered = (op for op in part if op.index in replies)
        count += sum(first_calls.get(replies[op.index], math.inf) <= (op.ret or 0) for op in answered)
    return count / len(replies)


def _without_key(model: Model[Any], op: Operation) -> Operation:
    return model.place.take(op)[1] if isinstance(model, Keyed) else op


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
