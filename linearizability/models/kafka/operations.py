"""Parses the operations of the model ``kafka``.

    send, poll, txn      a list of steps: ``["send", key, message]`` and ``["poll"]``
    their replies        ``["send", key, [offset, message]]`` and ``["poll", {key: [[offset, message], ...]}]``
    assign, subscribe    the list of keys that the client polls from now on
    crash                the client is replaced; like ``debug-topic-partitions``, it has no effect

An offset may be null. Keys are compared as text, because the keys of a JSON object are strings.

An ``info`` or ``fail`` record may have the results of the steps that were answered before the error.
"""

from collections.abc import Hashable, Sequence
from typing import Any, NamedTuple, TypeAlias

from linearizability.history import OK, UNKNOWN, HistoryError, Operation
from linearizability.models.operation_parsing import (
    KAFKA_OPERATIONS,
    KAFKA_WITHOUT_EFFECT,
    invalid_value,
    parse_request,
)
from linearizability.values import as_integer, as_value, equal, field_name, literal, shorten
from linearizability.values.maps import MAP_TYPES

SEND = "send"
POLL = "poll"
ASSIGN = "assign"
SUBSCRIBE = "subscribe"

WITH_STEPS = (SEND, POLL, "txn")

REBALANCE_LOG = "rebalance-log"
SEEK_TO_BEGINNING = "seek-to-beginning?"
IRRELEVANT_FIELDS = ("poll-ms", "unseen", "keys", "end-process?")
"""What Jepsen's generator and client note for themselves."""

EXPECTED_REBALANCES = 'Give a list of events, such as [{"keys": ["k"]}]'
EXPECTED_REQUEST = 'Give a list of steps, such as [["send", "k", 7], ["poll"]]'
EXPECTED_REPLY = 'Repeat each step with its result, as in [["send", "k", [0, 7]], ["poll", {"k": [[0, 7]]}]]'

MessageId: TypeAlias = tuple[str, Hashable]


class Entry(NamedTuple):
    """A message that ``op`` sent or polled."""

    key: str
    offset: int | None
    message: Hashable
    op: Operation

    @property
    def id(self) -> MessageId:
        return self.key, self.message


class Call(NamedTuple):
    """An operation with the messages that it sent and polled, in the order of its steps."""

    op: Operation
    sent: Sequence[Entry] = ()
    polled: Sequence[Entry] = ()
    has_polled: bool = False  # whether a poll was answered
    keys: frozenset[str] | None = None  # those of an assign or a subscribe
    rewinds: bool = False  # whether these keys start again from their beginning
    rebalanced: frozenset[str] = frozenset()  # the keys that the client lost or gained meanwhile
    has_unread_results: bool = False  # whether its info or fail record has steps that do not fit the request


def parse_call(op: Operation) -> Call:
    """Parse an operation. Raise ``HistoryError`` if it is malformed."""
    f, value = parse_request(op.input, KAFKA_OPERATIONS, op.index)
    if f in KAFKA_WITHOUT_EFFECT:
        call = Call(op)
    elif f in WITH_STEPS:
        call = _parse_steps(op, value)
    elif _is_collection(value):
        call = Call(op, keys=frozenset(map(field_name, value)), rewinds=bool(_detail(op, SEEK_TO_BEGINNING)))
    else:
        raise invalid_value(op, "Give a list of keys")

    events = _detail(op, REBALANCE_LOG)
    return call._replace(rebalanced=_rebalanced_keys(op, events)) if events else call


def partial_results(op: Operation) -> Sequence[Any]:
    """Return the steps in the record of an unsuccessful operation, whose value may also be an error message."""
    value = _detail(op, "value") if op.output is UNKNOWN else op.output
    if isinstance(value, list | tuple) and any(_is_send(step) or _is_poll(step) for step in value):
        return value
    return ()


def _detail(op: Operation, field: str) -> Any:
    return op.details.get(field) if op.details else None


def _is_collection(value: Any) -> bool:
    return isinstance(value, list | tuple | set | frozenset)


def _rebalanced_keys(op: Operation, events: Any) -> frozenset[str]:
    if _is_collection(events) and all(isinstance(event, MAP_TYPES) for event in events):
        named = [keys for event in events for field, keys in event.items() if field_name(field) == "keys"]
        if len(named) == len(events) and all(keys is None or _is_collection(keys) for keys in named):
            return frozenset(field_name(key) for keys in named for key in keys or ())

    raise HistoryError.at(op.index, f"invalid {REBALANCE_LOG} {shorten(literal(events))}", advice=EXPECTED_REBALANCES)


def _parse_steps(op: Operation, steps: Any) -> Call:
    if not isinstance(steps, list | tuple) or not all(_is_send(step) or _is_poll(step) for step in steps):
        raise invalid_value(op, EXPECTED_REQUEST)
    if op.outcome is OK and op.output is not UNKNOWN:
        return _parse_results(op, steps, op.output)

    results = partial_results(op)
    unanswered = [step if _is_send(step) else [POLL] for step in steps]
    try:
        call = _parse_results(op, steps, [*results, *unanswered[len(results) :]])
    except HistoryError:
        return _parse_results(op, steps, unanswered)._replace(has_unread_results=True)

    # An empty result may be a placeholder for the answer that never came.
    return call._replace(has_polled=bool(call.polled))


def _parse_results(op: Operation, steps: Sequence[Any], results: Any) -> Call:
    if not isinstance(results, list | tuple) or len(results) != len(steps):
        raise _invalid_reply(op, results)

    sent = []
    polled: list[Entry] = []
    has_polled = False
    for step, result in zip(steps, results, strict=True):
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
    if not isinstance(result[1], (*MAP_TYPES, type(None))):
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
    fault = f"the reply to {op.input[0]} has {shorten(literal(part))}, which does not fit its request"
    return HistoryError.at(op.index, fault, advice=EXPECTED_REPLY)
