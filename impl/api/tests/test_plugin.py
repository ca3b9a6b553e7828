"""The endpoints and client methods for a custom state machine."""

import json

import httpx2
import pytest

from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.api.tests.fake_service import FakeService
from telegraft.impl.api.tests.in_memory_service import InMemoryService
from telegraft.impl.chat import commands
from telegraft.impl.chat.tests.custom import KV
from telegraft.impl.client.client import Client
from telegraft.impl.client.errors import RequestInvalid, RequestRejected
from telegraft.impl.node.service import NotDone
from telegraft.impl.plugin.process import PluginProcess

COMMANDS, QUERIES = "/v1/state-machine/commands", "/v1/state-machine/queries"


async def asked(path, body, **headers):
    service = FakeService()
    answer = await call(create_app(service, make_id=lambda: "made"), "POST", path, body, headers=headers, user=None)
    return answer.status, answer.json, service.commands, service.consistencies


async def test_requests_become_commands_as_json():
    body = '{"command": {"put": "\u00e9", "value": [1.50, null]}}'.encode()
    sent = '{"put":"\u00e9","value":[1.5,null]}'
    reply = {"reply": [1]}
    status, found, (command,), _ = await asked(COMMANDS, body)
    assert (status, found, command) == (200, reply, commands.CustomCommand(0, "made", sent))
    _, _, (command,), _ = await asked(COMMANDS, body, **{"Telegraft-User": "7", "Idempotency-Key": "t"})
    assert command == commands.CustomCommand(7, "t", sent)
    _, found, (query,), recent = await asked(QUERIES + "?consistency=stale", b'{"query": 1}')
    assert (found, query, recent) == (reply, commands.CustomQuery(0, "1"), ["stale"])


@pytest.mark.parametrize(
    ("path", "body", "status", "words"),
    [
        (COMMANDS, b"{}", 422, "command: missing"),
        (COMMANDS, b'{"command": 1, "value": 2}', 422, "unknown field"),
        (COMMANDS, b'{"command": 1e999}', 422, "NaN, infinity or a number that is too long"),
        (COMMANDS, b'{"command": NaN}', 422, "NaN, infinity or a number that is too long"),
        (COMMANDS, b'{"command": "\\ud800"}', 422, "surrogate"),
        (COMMANDS, b'{"command": %b}' % (b"[" * 9000 + b"]" * 9000), 400, "recursion"),
        (COMMANDS, b'{"command": "%b"}' % (b"x" * 70_000), 413, "65,536"),
        (QUERIES, b'{"query": %b}' % (b"9" * 5000), 400, "number"),
    ],
)
async def test_invalid_request_does_not_reach_the_plugin(path, body, status, words):
    found, problem, sent, _ = await asked(path, body)
    assert (found, sent) == (status, [])
    assert words in problem["detail"]


async def test_a_cluster_without_a_state_machine_reports_it():
    service = FakeService()
    service.raises(NotDone("no-state-machine", "set the option state_machine on all nodes"))
    answer = await call(create_app(service), "POST", COMMANDS, b'{"command": 1}')
    assert (answer.status, answer.json["type"]) == (404, "urn:telegraft:problem:no-state-machine")
    service.answer = lambda _: commands.Rejected("no-state-machine", 0)
    assert (await call(create_app(service), "POST", QUERIES, b'{"query": 1}')).json == answer.json


@pytest.fixture
def service():
    service = InMemoryService()
    service.machine.plugin = PluginProcess(KV)
    yield service
    service.machine.close()


@pytest.mark.long
async def test_client_works_with_the_example_plugin(service):
    transport = httpx2.ASGITransport(create_app(service))
    async with Client(["http://node"], transport=transport) as client:
        assert await client.command({"put": "a", "value": {"x": 1}}, txn_id="t")
        assert await client.command({"put": "a", "value": {"x": 1}}, txn_id="t")
        assert await client.query({"get": "a"}) == {"x": 1}
        assert await client.query({"get": "b"}) is None
        with pytest.raises(RequestInvalid, match="there is no 'b'"):
            await client.command({"delete": "b"})
        with pytest.raises(RequestRejected, match="transaction-reused"):
            await client.command({"delete": "a"}, txn_id="t")
        with pytest.raises(RequestRejected, match="unknown-user"):
            await client.as_user(7).query({"get": "a"})
    answer = await call(create_app(service), "GET", "/v1/state-machine/digests")
    assert [item["command"] for item in answer.json["items"]] == ['{"put":"a","value":{"x":1}}', '{"delete":"b"}']


@pytest.mark.long
async def test_read_token_can_query_but_not_command(service):
    user = (await service.execute(commands.CreateUser("t", "ann"), timeout_s=1)).user_id
    token = commands.MakeToken(user, "secret", "bot", False, 0, 0)
    session = (await service.execute(token, timeout_s=1)).session_id
    command = commands.CustomCommand(user, "t", json.dumps({"put": "a", "value": 1}))
    refused = await service.execute(commands.WriteInSession(session, command), timeout_s=1)
    assert refused == commands.Rejected("out-of-scope", 0)
    query = commands.CustomQuery(user, json.dumps({"get": "a"}))
    assert await service.execute(commands.QueryInSession(session, query), timeout_s=1) == commands.CustomReply("null")
