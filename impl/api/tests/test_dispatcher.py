"""The dispatcher does little for a request, and what it reuses never outlives its truth."""

import re
from urllib.parse import quote

import pytest
import trio
from msgspec.structs import replace

from telegraft.impl.api import binding
from telegraft.impl.api.app import create_app
from telegraft.impl.api.dispatcher import ROUTES
from telegraft.impl.api.openapi import OPERATIONS, template
from telegraft.impl.api.quotas import Quotas
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.api.tests.fake_service import STATUS, WEBHOOK_TOKEN, FakeService, default_reply
from telegraft.impl.chat.commands import in_session
from telegraft.impl.http.header_formats import TXN_ID_PATTERN
from telegraft.impl.http.parser import Head
from telegraft.impl.node.service import Leadership, NotDone
from telegraft.impl.node.tests.counting import counted_calls

SEND = "PUT /v1/chats/9/messages/{key}"
TEXT = b'{"text":"a"}'
PLAIN = "Telegraft-User: 7"
BROWSER = f"Authorization: Bearer {WEBHOOK_TOKEN}\r\nIdempotency-Key: {{key}}\r\nOrigin: {STATUS.leader_url}"
LEADERSHIP = Leadership(2, 7, 3, STATUS.leader_url, (STATUS.leader_url,))


class BufferedChannel:
    peer = "127.0.0.1"

    def __init__(self, content):
        self.content = content

    def has_ended(self):
        return False


def ask(app, line, headers, body=b"", key="k"):
    head = f"{line} HTTP/1.1\r\nHost: a\r\nContent-Length: {len(body)}\r\n{headers}".format(key=key)
    return app.respond(Head(head.encode()), BufferedChannel(body))


@pytest.mark.parametrize(
    ("line", "headers", "body", "most_calls"),
    [
        (SEND, PLAIN, TEXT, 28),
        (SEND, BROWSER, TEXT, 32),
        (SEND, BROWSER, b'{"text":"a","kind":"reply","about":2}', 33),
        (SEND, BROWSER, b'{"text":"a","kind":"react","about":2}', 35),
        ("PUT /v1/chats/9/marker", BROWSER, b'{"read":2}', 30),
        ("GET /v1/chats/9/messages?after=0&limit=10", PLAIN, b"", 29),
        ("GET /v1/chats/9/timeline?around=3&limit=60", BROWSER, b"", 34),
        ("GET /v1/users?ids=7,8", BROWSER, b"", 34),
    ],
)
async def test_a_frequent_request_takes_few_calls_and_no_checkpoint(line, headers, body, most_calls):
    service = FakeService(lambda command: default_reply(in_session(command)[1]))
    service.leadership = lambda: LEADERSHIP
    app = create_app(service, quotas=Quotas(None))
    await ask(app, line, headers, body.replace(b"}", b" }"), key="first")

    with trio.testing.assert_no_checkpoints(), counted_calls() as calls:
        response = await ask(app, line, headers, body, key="second")
    assert response.status in (200, 201)
    assert sum(count for file, count in calls.items() if "tests" not in file) <= most_calls


@pytest.mark.parametrize("line", ["GET /metrics", "GET /v1/users/me/chats?consistency=stale", "POST /v1/chats"])
async def test_a_costly_or_invalid_request_that_never_waits_lets_other_tasks_run(line):
    with trio.testing.assert_checkpoints():
        await ask(create_app(FakeService(), metrics=bytes), line, PLAIN)


async def test_the_page_of_a_node_may_write_only_while_that_node_is_a_member():
    service = FakeService()
    app = create_app(service)
    with_member = replace(STATUS, peers={4: "https://new.test"})
    for status, is_member in ((STATUS, False), (with_member, True), (STATUS, False)):
        service.current = status
        response = await ask(app, SEND, f"{PLAIN}\r\nOrigin: https://new.test", TEXT)
        assert response.status == (201 if is_member else 403)
        assert (b"access-control-allow-origin" in response.headers) == is_member


async def test_requests_with_the_same_header_block_keep_their_own_ids():
    service = FakeService()
    app = create_app(service)
    for key in ("a", "b"):
        response = await ask(app, "PUT /v1/chats/9/members/me", BROWSER + "\r\nX-Request-Id: {key}", key=key)
        assert service.commands[-1].command.txn_id == key
        assert f"x-request-id: {key}\r\n".encode() in response.headers


async def test_an_overloaded_service_refuses_a_batch_before_it_is_parsed():
    service = FakeService()
    service.overload = lambda count: NotDone("overloaded", f"no room for {count}")
    answer = await call(create_app(service), "POST", "/v1/messages", b'[{"txn_id"}, {"txn_id"}, and no JSON')
    assert (answer.status, answer.json["detail"], service.commands) == (503, "No room for 2.", [])


def test_no_operation_is_hidden_by_another_or_by_its_cached_binding():
    bindings = binding.Bindings(ROUTES)
    for operation in OPERATIONS * 2:
        assert bindings.find(operation.method, template(operation.path), "").operation is operation
    assert bindings.find("GET", "livez", "") is None


async def test_sends_that_share_a_binding_keep_their_own_transaction_ids():
    service = FakeService()
    app = create_app(service)
    txn_ids = ["a", "bb", "a/b", "a/cc", "a/", "/", "c"]
    for txn_id in txn_ids:
        await ask(app, SEND, PLAIN, TEXT, key=txn_id)
    assert [command.txn_id for command in service.commands] == txn_ids


def test_only_recent_and_short_targets_are_cached(monkeypatch):
    monkeypatch.setattr(binding, "CACHE_SIZE", 2)
    bindings = binding.Bindings(ROUTES)
    queries = ["a", "b", "c", "d" * binding.CACHED_TARGET_MAX_CHARACTERS]
    first = {query: bindings.find("GET", "/livez", query) for query in queries}
    assert [query for query in reversed(queries) if bindings.find("GET", "/livez", query) is first[query]] == ["c", "b"]


async def test_a_transaction_id_is_accepted_exactly_if_it_matches_the_documented_pattern():
    app = create_app(FakeService())
    for txn_id in ["", "a" * 128, "a" * 129, *map(chr, range(170))]:
        response = await ask(app, SEND, PLAIN, TEXT, key=quote(txn_id))
        assert response.status == (201 if re.fullmatch(TXN_ID_PATTERN, txn_id) else 422)
