"""Each route of a chat returns only declared responses, for every kind of caller."""

from itertools import product

import pytest

from telegraft.impl.api.openapi import OPERATIONS
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.api.tests.in_memory_api import InMemoryApi
from telegraft.impl.api.tests.minimal_requests import minimal_request
from telegraft.impl.chat import commands

UNKNOWN = 999

ON_CHAT = [operation for operation in OPERATIONS if "{chat}" in operation.path]


@pytest.mark.long
@pytest.mark.parametrize("operation", ON_CHAT, ids=lambda operation: operation.endpoint)
async def test_route_of_a_chat_declares_its_responses_and_its_kinds_of_messages(operation):
    api = InMemoryApi()
    service = api.service
    await service.begin()
    owner, member = service.ann, service.bob
    stranger = (await service.do(commands.CreateUser("t", "cat"))).user_id
    direct = (await service.do(commands.OpenDirect(owner, "direct", member))).chat_id
    text = await service.do(commands.Send(owner, service.chat, "text", "tea"))

    users = (UNKNOWN, stranger, member, owner)  # the owner comes last, because it may end the others' rights
    chats = (UNKNOWN, direct, service.chat)
    requests = [minimal_request(operation, *values)[:2] for values in product(users, chats, (UNKNOWN, text.seq))]
    for caller, (target, body), _repetition in product(users, dict.fromkeys(requests), range(2)):
        headers = {"Content-Length": str(len(body))}
        answer = await call(api.app, operation.method, target, body, user=str(caller), headers=headers)
        assert answer.status < 500, answer  # the call has checked the declaration

    stored = {kind for (kind,) in service.machine.database.conn.execute("SELECT kind FROM messages")}
    undeclared = stored - commands.MESSAGE_KINDS.keys()
    assert not undeclared, f"impl/chat/commands/declarations: add {undeclared} to `appends`"
