"""Parses the operations of the model ``kafka``.

    send, poll, txn      a list of steps: ``["send", key, message]`` and ``["poll"]``
    their replies        ``["send", key, [offset, message]]`` and ``["poll", {key: [[offset, message], ...]}]``
    assign, subscribe    the list of keys that the client polls from now on
    crash                the client is replaced; like ``debug-topic-partitions``, it has no effect

An offset may be null. Keys are compared as text, because the keys of a JSON object are strings.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from typing import Any, NamedTuple

from linearizability.history import OK, UNKNOWN, HistoryError, Operation
from linearizability.models.operation_parsing import invalid_value, parse_request
from linearizability.values import as_integer, as_value, equal, field_name, literal, shorten

SEND = "send"
POLL = "poll"
ASSIGN = "assign"
SUBSCRIBE = "subscribe"

WITH_STEPS = (SEND, POLL, "txn")
WITHOUT_EFFECT = ("crash", "debug-topic-partitions")
OPERATIONS = (*WITH_STEPS, ASSIGN, SUBSCRIBE, *WITHOUT_EFFECT)

EXPECTED_REQUEST = 'Give a list of steps, such as [["send", "k", 7], ["poll"]]'
EXPECTED_REPLY = 'Repeat each step with its result, as in [["send", "k", [0, 7]], ["poll", {"k": [[0, 7]]}]]'


class Entry(NamedTuple):
    """A message that ``op`` sent or polled."""

    key: str
    offset: int | None
    message: Hashable
    op: Operation


class Call(NamedTuple):
    """An operation with the messages that it sent and polled, in the order of its steps. ``has_polled`` means that a
    poll was answered. ``keys`` are those of an assign or a subscribe."""

    op: Operation
    sent: Sequence[Entry] = ()
    polled: Sequence[Entry] = ()
    has_polled: bool = False
    keys: frozenset[str] | None = None


def parse_call(op: Operation) -> Call:
    """Parse an operation. Raise ``HistoryError`` if it is malformed."""
    f, value = parse_request(op.input, OPERATIONS, op.index)
    if f in WITHOUT_EFFECT:
        return Call(op)
    if f in WITH_STEPS:
        return _parse_steps(op, value)
    if not isinstance(value, list | tuple | set | frozenset):
        raise invalid_value(op, "Give a list of keys")
    return Call(op, keys=frozenset(map(field_name, value)))


def _parse_steps(op: Operation, steps: Any) -> Call:
    if not isinstance(steps, list | tuple) or not all(_is_send(step) or _is_poll(step) for step in steps):
        raise invalid_value(op, EXPECTED_REQUEST)
    if op.outcome is not OK or op.output is UNKNOWN:
        return Call(op, [Entry(field_name(step[1]), None, as_value(step[2]), op) for step in filter(_is_send, steps)])
    if not isinstance(op.output, list | tuple) or len(op.output) != len(steps):
        raise _invalid_reply(op, op.output)

    sent = []
    polled: list[Entry] = []
    has_polled = False
    for step, result in zip(steps, op.output, strict=True):
        if _is_send(step):
            sent.append(_sent_entry(op, step, result))
        elif not _is_poll(result):
            raise _invalid_reply(op, result)
        elif len(result) == 2:  # Maelstrom records some final polls without their result
            polled += _polled_entries(op, result)
            has_polled = True
    return Call(op, sent, polled, has_polled)


def _is_send(step: Any) -> bool:
    return isinstance(step, list | tuple) and len(step) == 3 and field_name(step[0]) == SEND


def _is_poll(step: Any) -> bool:
    return isinstance(step, list | tuple) and len(step) in (1, 2) and field_name(step[0]) == POLL


def _sent_entry(op: Operation, step: Any, result: Any) -> Entry:
    _, key, message = step
    if not _is_send(result) or not equal(result[1], key):
        raise _invalid_reply(op, result)
    if equal(result[2], message):
        return Entry(field_name(key), None, as_value(message), op)

    entry = _entry(op, field_name(key), result[2])
    if entry.message != as_value(message):
        raise _invalid_reply(op, result)
    return entry


def _polled_entries(op: Operation, result: Any) -> list[Entry]:
    if not isinstance(result[1], dict | None):
        raise _invalid_reply(op, result)

    entries: list[Entry] = []
    for key, pairs in (result[1] or {}).items():
        if not isinstance(pairs, list | tuple | None):
            raise _invalid_reply(op, result)
        name = field_name(key)
        entries += [_entry(op, name, pair) for pair in pairs or ()]
    return entries


def _entry(op: Operation, key: str, pair: Any) -> Entry:
    if not isinstance(pair, list | tuple) or len(pair) != 2:
        raise _invalid_reply(op, pair)
    offset = as_integer(pair[0])
    if offset is not None and type(offset) is not int:
        raise _invalid_reply(op, pair)
    return Entry(key, offset, as_value(pair[1]), op)


def _invalid_reply(op: Operation, part: Any) -> HistoryError:
    fault = (
        f"operation {op.index}: the reply to {op.input[0]} has {shorten(literal(part))}, which does not fit its request"
    )
    return HistoryError(fault, advice=EXPECTED_REPLY)
