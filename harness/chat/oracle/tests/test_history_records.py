"""A record keeps exactly what the service replied, however wrong that is, and a malformed one is refused."""

from typing import get_args

import pytest

from linearizability import HistoryError, Operation
from linearizability.tests.support import long_except
from telegraft.harness.chat.oracle.commands import BY_NAME
from telegraft.harness.chat.oracle.history_records import Decoder, reply_record
from telegraft.harness.chat.oracle.tests.chat_histories import request_record
from telegraft.harness.chat.oracle.tests.falsifications import falsifications
from telegraft.harness.chat.oracle.tests.plain_records import REPLY_NAMES, plain_command, plain_record
from telegraft.harness.chat.oracle.tests.reply_examples import examples
from telegraft.spec import chat as spec

ADDED_LATER = ("topic", "user_id")
"""The fields of a listed chat that the first histories do not have."""


def decoded(decoder, command, record):
    return decoder.call(Operation(0, 0, 0, 1, request_record(command), record))


def test_every_type_of_reply_is_falsified():
    assert set(REPLY_NAMES) == set(get_args(spec.Reply))


@pytest.mark.parametrize("name", long_except("list_members", BY_NAME))
def test_command_and_falsified_reply_are_written_and_read_unchanged(name):
    for *_, (command, true_reply) in examples()[name]:
        assert plain_command(*request_record(command)) == command
        for reply in (true_reply, *(one.value for one in falsifications(true_reply))):
            record = plain_record(reply)
            assert reply_record(reply) == record

            # The decoder shares the messages of a history, so it sees the true ones first.
            decoder = Decoder()
            decoded(decoder, command, plain_record(true_reply))
            for output in (record, {"reply": record}):
                call = decoded(decoder, command, output)
                assert (call.command, type(call.reply), call.reply) == (command, type(reply), reply)


def damaged(value):
    """Yield copies of a JSON value in which one part is missing or has another type."""
    yield from (other for other in (None, True, 1.5, -1, 7, "7", [7], {}) if type(other) is not type(value))
    if isinstance(value, list):
        for at, item in enumerate(value):
            yield from ([*value[:at], other, *value[at + 1 :]] for other in damaged(item))
    if isinstance(value, dict):
        for key, inner in value.items():
            yield from (value | {key: other} for other in damaged(inner))
            if not ("name" in value and key in ADDED_LATER):
                yield {name: kept for name, kept in value.items() if name != key}


@pytest.mark.parametrize("name", long_except("list_members", BY_NAME))
def test_reply_with_a_missing_or_mistyped_field_is_refused(name):
    for *_, (command, reply) in examples()[name]:
        for record in damaged(plain_record(reply)):
            with pytest.raises(HistoryError):
                decoded(Decoder(), command, record)


def test_listed_chat_of_an_early_history_has_the_defaults_of_later_fields():
    record = {"type": "chats", "items": [{"chat_id": "7", "name": "tea", "as_of": 2}], "as_of": 1}
    assert decoded(Decoder(), spec.ListChats(1), record).reply == spec.Chats((spec.ChatSummary(7, "tea", 2),), 1)
