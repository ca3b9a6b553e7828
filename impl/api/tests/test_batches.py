"""Batch sends: one outcome per message, in request order."""

import json

import pytest
import trio

from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.api.tests.fake_service import MESSAGE_ID, FakeService
from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import Posted, Rejected, Send
from telegraft.impl.http.limits import BATCH_MAX_BYTES, BATCH_MAX_MESSAGES
from telegraft.impl.node.service import NotDone, OutcomeUnknown


def message(txn_id, chat_id="9", text="a"):
    return {"chat_id": chat_id, "txn_id": txn_id, "text": text}


async def send_many(service, *messages):
    return await call(create_app(service), "POST", "/v1/messages", json.dumps({"messages": messages}).encode())


def outcome_of(command):
    """As its transaction id says."""
    if command.txn_id == "rejected":
        return Rejected("not-a-member", 3)
    if command.txn_id == "not-done":
        raise NotDone("no-leader", "no leader")
    if command.txn_id == "unknown":
        raise OutcomeUnknown("too late")
    return Posted(5, MESSAGE_ID, 5)


async def test_each_message_has_the_outcome_that_a_request_for_it_alone_has():
    service = FakeService(outcome_of)
    txn_ids = ["done", "rejected", "not-done", "unknown", "done-2"]
    answer = await send_many(service, *map(message, txn_ids))
    assert answer.status == 200
    for txn_id, outcome in zip(txn_ids, answer.json["outcomes"], strict=True):
        alone = await call(create_app(service), "PUT", f"/v1/chats/9/messages/{txn_id}", b'{"text":"a"}')
        assert outcome == {"status": alone.status} | alone.json


async def test_the_service_gets_all_messages_at_once_if_it_can():
    class Together(FakeService):
        async def execute_many(self, sends, *, timeout_s):
            self.commands.append(sends)
            return [Posted(at, MESSAGE_ID, 5) for at, _ in enumerate(sends, 1)]

    service = Together()
    answer = await send_many(service, message("a"), message("b", "10"))
    assert service.commands == [[Send(7, 9, "a", "a"), Send(7, 10, "b", "a")]]
    assert [outcome["seq"] for outcome in answer.json["outcomes"]] == [1, 2]


async def test_other_services_get_the_messages_to_one_chat_one_after_the_other(autojump_clock):
    """Those to other chats do not wait for them, and the time is that of one request."""
    service = FakeService(takes_s=1.0)
    began = trio.current_time()
    await send_many(service, *(message(f"t{n}", str(9 + n % 2)) for n in range(6)))
    assert trio.current_time() - began == 3.0
    for chat in (9, 10):
        assert [send.txn_id for send in service.commands if send.chat_id == chat] == [
            f"t{n}" for n in range(chat - 9, 6, 2)
        ]
    assert service.timeouts_s == [4.0, 4.0, 3.0, 3.0, 2.0, 2.0]


@pytest.mark.parametrize(
    ("messages", "field"),
    [
        ([], "messages"),
        ([message("t")] * (BATCH_MAX_MESSAGES + 1), "messages"),
        ([message("a b")], "messages.0.txn_id"),
        ([message("t"), message("a b")], "messages.1.txn_id"),
        ([message("t"), message("t", "09")], "messages.1.chat_id"),
        ([message("t"), message("t", str(2**63))], "messages.1.chat_id"),
        ([message("t"), message("t", text="")], "messages.1.text"),
        ([message("t"), message("t", text="\ud800")], "messages.1.text"),
        ([message("t"), message("t") | {"txt": "a"}], "messages.1.txt"),
    ],
)
async def test_an_invalid_field_refuses_the_whole_request(messages, field):
    service = FakeService()
    answer = await send_many(service, *messages)
    fields = [error["field"] for error in answer.json["errors"]]
    assert (answer.status, fields, service.commands) == (422, [field], [])


async def test_batch_is_limited_in_count_and_size():
    service = FakeService()
    body = {"messages": [message(f"t{n}", str(n + 1)) for n in range(BATCH_MAX_MESSAGES)]}
    whole = json.dumps(body).encode().ljust(BATCH_MAX_BYTES)
    app = create_app(service)
    assert len((await call(app, "POST", "/v1/messages", whole)).json["outcomes"]) == BATCH_MAX_MESSAGES
    answer = await call(app, "POST", "/v1/messages", whole + b" ")
    assert (answer.status, answer.json["limit_bytes"]) == (413, BATCH_MAX_BYTES)


async def test_a_page_of_messages_has_the_time_of_each():
    second = 1000 << 22
    page = tuple(commands.Message(n + 1, MESSAGE_ID + n * second, "text", 7, "t", "a") for n in range(61))
    service = FakeService(lambda command: commands.Messages(page, 61))
    answer = await call(create_app(service), "GET", "/v1/chats/9/messages")
    assert [item["sent_at"] for item in answer.json["items"]] == [
        f"2025-01-01T00:{n // 60:02}:{n % 60:02}.001Z" for n in range(61)
    ]
