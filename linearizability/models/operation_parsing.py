"""Parses and validates the requests, keys and update replies that the built-in models share.

An ok operation got a reply, but the reply may be a rejection. These replies acknowledge an update:

    null, true, "ok", "done", ...   also an empty string or object
    the value that was sent         Jepsen's clients repeat it
    a positive number               a version, a position or a count
    an identifier                   a string without spaces that has a digit or random letters
    an HTTP status of success       200 or "201 Created"
    a list of these
    an object                       unless a field in it is false, names an error, or has a status of another kind

Some models also know a rejection, such as false for a held mutex. Any other reply, such as "full", raises
``HistoryError``, because a wrong guess would give a wrong verdict. An operation of unknown outcome may have any reply.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from linearizability.history import FAIL, UNKNOWN, HistoryError, Operation, Outcome
from linearizability.key_places import ABSENT, KEY_ONLY, STORE
from linearizability.values import Keyword, as_integer, as_key, equal, field_name, literal, scalars
from linearizability.values.maps import MAP_TYPES

KAFKA_WITHOUT_EFFECT = ("crash", "debug-topic-partitions")
KAFKA_OPERATIONS = ("send", "poll", "txn", "assign", "subscribe", *KAFKA_WITHOUT_EFFECT)
"""By these names, the command recognizes a history of the model ``kafka`` without loading that model."""

KV_OPERATIONS = ("get", "put", "append", "cas")
MAP_OPERATIONS = ("get", "put", "delete", "cas", "put_if_absent")

ACKNOWLEDGMENTS = 'null, true, "ok", the value that was sent, a positive number, or a version or token such as "v17"'

SUCCESS_WORDS = frozenset(
    """ok yes true done success successful succeeded completed ack acknowledged accepted applied committed saved stored
    written created updated deleted added inserted appended removed queued enqueued pushed acquired granted released
    """.split()  # noqa: SIM905
)
"""Words that acknowledge an update. A field with such a name must have a value that is an acknowledgment too."""

SUCCESS_STATUS = re.compile(r"20[0124](?: [A-Za-z ]+)?")

SUCCESS_TEXT = re.compile(r"\+OK|(?!no)\w+_ok|(?:INSERT \d+|UPDATE|DELETE) [1-9]\d*")
"""Matches the replies of Redis, Maelstrom and SQL databases that mean success."""

STATUS_FIELDS = frozenset(("status", "status_code", "statusCode", "code", "result"))

ERROR_FIELD = re.compile(r"(?<![a-z])(?:err|Err)|Error|(?i:exception|fail|refus|reject|denied|conflict|reason)")

IDENTIFIER = re.compile(r"(?=.*[0-9])\S+|(?=(?:.*?[a-z][A-Z]){3})\S{16,}")
"""Matches a string that is neither a word nor a sentence. Few camel-case names have four or more words."""


def is_word(output: Any, word: str) -> bool:
    """Return whether a reply is ``word``, as a string or a keyword, ignoring case."""
    reported = output.name if isinstance(output, Keyword) else output
    return isinstance(reported, str) and reported.lower() == word


def is_acknowledgment(output: Any, sent: Any) -> bool:
    """Return whether ``output`` is unknown or means success, as the reply to an update with the value ``sent``."""
    if output is None or output is True or output is UNKNOWN or equal(output, sent):
        return True
    if isinstance(output, MAP_TYPES):
        return _is_success_object(output, sent)
    if isinstance(output, list | tuple):
        return bool(output) and all(is_acknowledgment(item, sent) for item in output)  # [] may mean no rows changed
    if isinstance(output, bytes):
        output = output.decode("latin-1")
    if isinstance(output, str | Keyword):
        reported = output.name if isinstance(output, Keyword) else output
        return reported == "" or _is_success(reported) or IDENTIFIER.fullmatch(reported) is not None
    return type(output) in (int, float) and output > 0


def is_success_status(output: Any) -> bool:
    """Return whether a reply is an HTTP status that reports a success, as a number or as text."""
    status = as_integer(output)
    return type(status) in (int, str) and SUCCESS_STATUS.fullmatch(str(status)) is not None


def reports_success(output: Any, sent: Any) -> bool:
    """Return whether a reply is a status of success, or an acknowledgment with a field such as ``"ok": true``."""
    if not isinstance(output, MAP_TYPES):
        return is_success_status(output)
    return any(output.get(name) is True for name in SUCCESS_WORDS) and _is_success_object(output, sent)


def _is_success(status: Any) -> bool:
    word = status.name if isinstance(status, Keyword) else status
    if isinstance(word, str) and (word.lower() in SUCCESS_WORDS or SUCCESS_TEXT.fullmatch(word)):
        return True
    return word is True or is_success_status(word)


def _is_success_object(reply: Mapping[Any, Any], sent: Any) -> bool:
    return equal(reply.get("value", sent), sent) and not _denies(reply, sent)


def _denies(reply: Mapping[Any, Any], sent: Any) -> bool:
    """Return whether a field may mean a rejection. What only repeats the request does not."""
    repeated = sent if isinstance(sent, MAP_TYPES) else {}
    for name, value in reply.items():
        may_be_echo = name == "value" or isinstance(value, MAP_TYPES)
        if (may_be_echo and equal(value, sent)) or equal(value, repeated.get(name, ABSENT)):
            continue
        if value is False or (value and ERROR_FIELD.search(field_name(name))):
            return True
        if isinstance(value, MAP_TYPES):
            is_denied = _denies(value, sent)
        elif name in STATUS_FIELDS:
            is_denied = not _is_success(value)
        else:
            is_denied = name in SUCCESS_WORDS and not is_acknowledgment(value, sent)
        if is_denied:
            return True
    return False


def invalid_value(op: Operation, advice: str, problem: str = "") -> HistoryError:
    """Return the error for an operation whose request has a malformed value."""
    f, value = op.input
    return HistoryError.at(op.index, f"{f} has the value {literal(value)}{problem}", advice=advice)


def reject_reply(op: Operation, expected: str) -> None:
    """Raise ``HistoryError`` for an unrecognized reply, if the operation is ok. ``expected`` lists valid ones."""
    if op.outcome is not Outcome.OK:
        return
    raise HistoryError.at(
        op.index,
        f"{op.input[0]} returned {literal(op.output)}, which this model does not recognize",
        advice=f"Expected {expected}. Record null for a success, the type fail if the update certainly had "
        "no effect, and info if that is unknown. For the old or the new value, or whether it changed, see --replies",
    )


def require_acknowledgment(op: Operation, sent: Any, false_means: str = "") -> None:
    """Raise ``HistoryError`` unless the reply means success. ``false_means`` explains a false reply in the error."""
    if not is_acknowledgment(op.output, sent):
        reject_reply(op, f"{ACKNOWLEDGMENTS} for success" + (f", or false {false_means}" if false_means else ""))


def parse_request(input: Any, known: tuple[str, ...], index: int | None = None) -> tuple[str, Any]:
    """Return an input as (name, value). Raise ``HistoryError`` unless the name is one of ``known``."""
    if not isinstance(input, tuple) or len(input) != 2 or input[0] not in known:
        shown = input[0] if isinstance(input, tuple) and input else input
        raise HistoryError.at(
            index,
            f"{literal(shown)} is not supported by this model",
            advice=f"Expected {', '.join(known)}. If the history is for another model, select it with --model",
        )
    return input


AMBIGUOUS: dict[type, str] = {type(None): "null", list: "list", tuple: "list", **dict.fromkeys(MAP_TYPES, "object")}
"""The types of keys that may really be a malformed request."""


def key_and_value(op: Operation) -> tuple[Any, Any]:
    """Return a request's key and the value that it writes. Raise ``HistoryError`` if it is malformed."""
    found = STORE.split_request(op)
    if found[0] is not ABSENT:
        return found
    written = "[old, new]" if op.input[0] == "cas" else "value"
    raise invalid_value(op, f'Give [key, {written}] or {{"key": key, "value": {written}}}')


def keys_in(operations: Sequence[Operation], known: tuple[str, ...]) -> Iterator[Any]:
    """Yield the key of each operation that did not fail. May raise ``HistoryError``."""
    for op in operations:
        if op.outcome is not FAIL:
            parse_request(op.input, known, op.index)
            yield key_and_value(op)[0]


def reject_misread_keys(operations: Sequence[Operation], known: tuple[str, ...]) -> None:
    """Raise ``HistoryError`` if gets and deletes give their keys in another form than updates, as in ``[key, null]``.

    That is evident if one wraps a written key, or if none names a written key. They would hide every lost write.
    """
    suspects = [op for op in operations if type(op.input[1]) in AMBIGUOUS and op.input[0] in KEY_ONLY]
    suspects = [op for op in suspects if key_and_value(op)[0] is op.input[1]]
    if not suspects:
        return

    keys = list(keys_in([op for op in operations if op.input[0] not in KEY_ONLY], known))
    written = set(map(as_key, keys))
    texts = set(map(str, keys))
    finds_none = written.isdisjoint(map(as_key, keys_in([op for op in operations if op.input[0] in KEY_ONLY], known)))
    kinds = {AMBIGUOUS.get(type(key)) for key in keys}
    for op in suspects:
        key = op.input[1]
        kind = AMBIGUOUS[type(key)]
        parts = [*map(as_key, key)] if kind == "list" else []
        wraps_key = key is None or not (written.isdisjoint(parts) and texts.isdisjoint(map(str, scalars(key))))
        is_pair = kind == "list" and len(key) == 2 and key[1] is None
        is_foreign = bool(kinds) and kind not in kinds
        if as_key(key) not in written and (wraps_key or finds_none) and (is_foreign or is_pair):
            advice = 'Give the key alone, or {"key": key}; use the second form if this value is the key'
            raise invalid_value(op, advice, ", which was not written as a key")
