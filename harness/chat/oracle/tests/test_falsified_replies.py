"""A falsified reply of any call makes a history invalid, unless the specification allows that reply too.

Each history takes the way of a run's: ``reply_record``, JSON Lines, the reader, and the check.
"""

import io
import json
from collections import Counter
from dataclasses import replace
from functools import cache

import pytest

from linearizability import UNKNOWN, Operation, Outcome
from linearizability.formats import jsonl
from linearizability.formats.reader import read_stream
from telegraft.dev.sizes import sized
from telegraft.harness.chat.oracle.commands import BY_NAME, COMMANDS, QUERIES
from telegraft.harness.chat.oracle.history_records import OPEN_DIRECTORY, reply_record
from telegraft.harness.chat.oracle.tests.chat_brute_force import is_linearizable
from telegraft.harness.chat.oracle.tests.chat_histories import request_record
from telegraft.harness.chat.oracle.tests.chat_script import judged
from telegraft.harness.chat.oracle.tests.falsifications import falsifications, other_types, other_values
from telegraft.harness.chat.oracle.tests.plain_records import plain_record, plain_reply
from telegraft.harness.chat.oracle.tests.reply_examples import ANN, BOB, OPENING, TEA, Exchange, examples, played, read
from telegraft.spec import chat as spec

pytestmark = pytest.mark.long

OPEN_TO_CHOICE = {
    spec.UserCreated: ("user_id",),
    spec.ChatCreated: ("chat_id",),
    spec.Posted: ("message_id",),
    spec.Rejected: ("as_of",),
    spec.Unchanged: ("as_of",),
}
"""The fields in which several values can be right: a new id, and a length that may be hidden."""

LOOKUP = Exchange(spec.FindUser("nobody"), spec.Users((), 0))


def operations_of(exchanges):
    return [
        Operation(at, at, 10 * at, 10 * at + 5, request_record(command), plain_record(reply))
        for at, (command, reply) in enumerate(exchanges)
    ]


def as_recorded(operations):
    """Write the operations as the clients of a run do, and read them back."""
    records = []
    for op in operations:
        name, request = op.input
        records.append({"time": op.call, "process": op.process, "type": "invoke", "f": name, "value": request})
        if op.ret is None:
            end = {"time": op.call + 1, "type": "info", "value": {"request": request, "error": "unknown"}}
        else:
            reply = reply_record(plain_reply(op.output))
            end = {"time": op.ret, "type": "ok", "value": {"request": request, "reply": reply}}
        records.append(records[-1] | end)

    text = "".join(json.dumps(record) + "\n" for record in sorted(records, key=lambda record: record["time"]))
    return read_stream(jsonl.Reader, io.BytesIO(text.encode()), "history.jsonl").operations


def verdict_of(operations, **options):
    return judged(as_recorded(operations), allow_vacuous=True, explain=False, **options).verdict.value


def compare(operations, label, **options):
    """Assert that the verdict is the brute force's, and return it."""
    expected = "valid" if is_linearizable(operations) else "invalid"
    assert verdict_of(operations, **options) == expected, label
    return expected


# --- the situations in which a falsified reply can arrive ----------------------------------------------------------


def at_the_end(history, reply):
    """No later reply contradicts it, so only the specification can."""
    return operations_of([*history[:-1], history[-1]._replace(reply=reply)])


def after_the_true_reply(history, reply):
    """The decoder has seen its items before, and a write has a stored response."""
    return operations_of([*history, history[-1]._replace(reply=reply)])


def after_a_lost_attempt(history, reply):
    *earlier, attempt, retry = after_the_true_reply(history, reply)
    return [*earlier, lost(attempt), retry]


def after_lost_writes(history, reply):
    """It is the only evidence of what the last two writes did."""
    operations = at_the_end(history, reply)
    writes = [at for at, (command, _) in enumerate(history[:-1]) if isinstance(command, spec.Write)]
    return [lost(op) if op.index in writes[-2:] else op for op in operations]


def during_the_last_calls(history, reply):
    *earlier, last = at_the_end(history, reply)
    return [*earlier, replace(last, call=max(last.call - 21, 1))]


def in_an_open_directory(history, reply):
    """The number of users may be higher, but everything else is still compared."""
    first, *later = operations_of([LOOKUP, *history[:-1], history[-1]._replace(reply=reply)])
    name, request = first.input
    return [replace(first, input=(name, request | {OPEN_DIRECTORY: True})), *later]


def lost(operation):
    return replace(operation, ret=None, output=UNKNOWN, outcome=Outcome.UNKNOWN)


# --- tests -------------------------------------------------------------------------------------------------------


def test_examples_have_every_reply_of_every_command_and_every_kind_of_message():
    last_calls = [history[-1] for histories in examples().values() for history in histories]
    outcomes = {(info.command, outcome) for info in COMMANDS for outcome in (*info.replies, *info.rejections)}
    assert {call.outcome for call in last_calls} == outcomes

    pages = [call.reply.items for call in last_calls if isinstance(call.reply, spec.Messages)]
    kinds = {kind for info in COMMANDS for kind in info.kinds} - {"user"}
    assert {message.kind for page in pages for message in page} == kinds


@pytest.mark.parametrize("name", BY_NAME)
def test_falsified_reply_is_invalid_unless_a_history_cannot_tell(name):
    for history in examples()[name]:
        assert verdict_of(operations_of(history)) == "valid"

        # If an outsider's write wrongly succeeded, it would get the position after the chat's true length.
        command, true_reply = history[-1]
        unhidden = played([command for command, _ in history], hides_lengths=False)[-1].reply
        retyped = list(other_types(unhidden))
        if isinstance(true_reply, spec.Rejected):  # a success of the same command already turns into every type
            retyped = [one for one in retyped if type(one.value) in BY_NAME[name].replies]

        for path, change, reply in [*retyped, *other_values(true_reply)]:
            operations = at_the_end(history, reply)
            label = (command, true_reply, path, change)
            if path == OPEN_TO_CHOICE.get(type(reply)):
                compare(operations, label)
            elif getattr(command, "kind", "") in ("remove", "uninvite") and isinstance(reply, spec.Unchanged):
                # The first rules did less to a non-member. The history of a run rules them out.
                compare(operations, label)
                assert verdict_of(in_an_open_directory(history, reply)) == "invalid", label
            else:
                assert verdict_of(operations) == "invalid", label


def outdated_replies(history):
    """Yield what the last call would have got earlier: whole, with today's length, or in just one item."""
    *commands, last = (command for command, _ in history)
    true_reply = history[-1].reply
    for count in range(len(commands)):
        earlier = played([*commands[:count], last])[-1].reply
        yield earlier
        yield earlier._replace(as_of=true_reply.as_of)

        items = getattr(true_reply, "items", ())
        for old in getattr(earlier, "items", ()):
            yield true_reply._replace(items=tuple(old if item[0] == old[0] else item for item in items))


@pytest.mark.parametrize("name", sorted(QUERIES))
def test_outdated_reply_to_a_query_is_invalid(name):
    verdicts = Counter()
    for history in examples()[name]:
        for reply in dict.fromkeys(outdated_replies(history)):
            verdicts[compare(at_the_end(history, reply), (history[-1], reply))] += 1
    assert verdicts["invalid"] >= 2


@cache
def one_of_each_change():
    """Return a history and a falsified reply for each type of reply, field and change. They vary in their command."""
    cases = {}
    for histories in examples().values():
        for history in histories:
            true_reply = history[-1].reply
            for one in falsifications(true_reply):
                change = one.change if one.path else type(one.value)  # a rejection counts once, for any reason
                cases.setdefault((type(true_reply), one.fields, change), []).append((history, one))
    return [alike[at % len(alike)] for at, alike in enumerate(cases.values())]


@pytest.mark.parametrize(
    "situation",
    [
        after_the_true_reply,
        after_a_lost_attempt,
        after_lost_writes,
        during_the_last_calls,
        in_an_open_directory,
    ],
)
def test_each_change_gets_the_verdict_of_the_brute_force(situation):
    step = sized(3, 1)
    verdicts = Counter()
    for history, (path, change, reply) in one_of_each_change()[::step]:
        verdicts[compare(situation(history, reply), (history[-1], path, change))] += 1
    assert (verdicts["valid"] == 0) is (situation is after_the_true_reply)
    assert verdicts["invalid"] >= 150 / step


def test_search_alone_refutes_each_change():
    for history, (path, change, reply) in one_of_each_change():
        compare(at_the_end(history, reply), (history[-1], path, change), fast=False)


def test_long_page_and_long_text_are_compared_in_their_middle_and_at_their_end():
    sends = [spec.Send((ANN, BOB)[at % 2], TEA, f"t{at}", "tea " * 10 * at) for at in range(120)]
    history = played([*OPENING, *sends, read(0, 1000)])
    assert verdict_of(operations_of(history)) == "valid"

    changes = ("swapped with the next", "omitted", "other ending")
    found = [one for one in other_values(history[-1].reply) if one.change in changes and one.path[1] in (61, 120)]
    assert len(found) == 8
    for path, change, reply in found:
        assert verdict_of(at_the_end(history, reply)) == "invalid", (path, change)
