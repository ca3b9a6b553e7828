"""The ways to vary a request that apply to every route (``docs/chat/http_protocol.md``)."""

import codecs
import json
from itertools import product

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.api.tests.fake_service import FakeService
from telegraft.impl.api.tests.in_memory_api import InMemoryApi, problem_of
from telegraft.impl.api.tests.subscription_server import message, subscription_server
from telegraft.impl.api.tests.virtual_time import in_virtual_time
from telegraft.impl.http.tests.memory_net import PlainClient, request_bytes
from telegraft.impl.tests.budget import examples

pytestmark = pytest.mark.long

HEADERS = {
    "repeated header": {"Accept": "*/*", "accept": "application/json"},
    "range": {"Range": "bytes=0-1"},
    "longest id": {"X-Request-Id": "r" * 128},
    "overlong id": {"X-Request-Id": "r" * 129},
    "id of two words": {"X-Request-Id": "a b"},
    "browser": {"Sec-Fetch-Site": "same-origin", "If-None-Match": '"a"'},
    "other type": {"Content-Encoding": "gzip", "Content-Type": "text/plain; charset=utf-16"},
    "other encoding": {"Content-Encoding": "brotli", "Content-Type": "application/json; charset=latin-1"},
}
SPELLINGS = [*HEADERS, "escaped path", "absolute URL", "loose body", "byte order mark", "loose scheme"]


def requests_in(chat):
    """Return requests that can be repeated, under one transaction id."""
    return [
        ("PUT", f"/v1/chats/{chat}/messages/a", {"text": 'say "Tee" \N{HOT BEVERAGE}\\'}),
        ("POST", "/v1/messages", {"messages": [message(chat, "b"), message(chat, "c")]}),
        ("POST", "/v1/chats", {"name": "a"}),
        ("GET", f"/v1/chats/{chat}/messages?after=0&limit=2", None),
        ("GET", f"/v1/chats/{chat}/bans", None),
        ("GET", f"/v1/chats/{chat}/export", None),
        ("GET", "/v1/chats/1/messages", None),
    ]


def spelled(request, token, spellings):
    method, target, body = request
    scheme = "bEARER " if "loose scheme" in spellings else "Bearer"
    headers = {"Authorization": f"{scheme} {token}", "Idempotency-Key": "key"}
    for name in spellings:
        headers |= HEADERS.get(name, {})

    if "escaped path" in spellings:
        target = target.replace("/v1", "/v%31", 1)
    if "absolute URL" in spellings:
        target = f"HTTP://node{target}"
        headers["Origin"] = "http://node"

    content = b"" if body is None else json.dumps(body).encode()
    if "loose body" in spellings:
        content = f" {json.dumps(body, ensure_ascii=False, indent=1)}\n".encode()
    if "byte order mark" in spellings and body is not None:
        content = codecs.BOM_UTF8 + content
    return request_bytes(method, target, content, **headers)


def lasting(answer):
    return answer._replace(
        headers={name: value for name, value in answer.headers.items() if name not in ("date", "x-request-id")}
    )


@settings(max_examples=examples(8))
@given(st.lists(st.lists(st.sampled_from(SPELLINGS), unique=True), min_size=1, max_size=2))
@example([[name] for name in SPELLINGS])
@in_virtual_time
async def test_every_spelling_of_a_request_gets_the_same_response(variants):
    async with subscription_server() as (service, connect):
        token = await service.log_in()
        client = PlainClient(connect())
        for request in requests_in(service.chat):
            plain = await client.ask(spelled(request, token, []))
            assert plain.status in (200, 201, 404)
            for spellings in variants:
                data = spelled(request, token, spellings)
                answer = await client.ask(data)
                assert lasting(answer) == lasting(plain)
                is_echoed = answer.headers["x-request-id"].encode() in data
                assert is_echoed == (b" %b\r" % (b"r" * 128) in data)


async def test_head_gets_the_headers_of_get_and_an_export_has_a_file_name():
    api = InMemoryApi()
    await api.service.begin()
    token = await api.service.log_in()
    for view in ("messages", "bans", "export"):
        get, head = [await api.ask(token, method, f"/v1/chats/{api.service.chat}/{view}") for method in ("GET", "HEAD")]
        assert (head.status, lasting(head).headers) == (200, lasting(get).headers)
    assert head.body == b""
    assert str(api.service.chat) in head.headers["content-disposition"]


async def test_flawed_credentials_identify_nobody_even_if_the_token_is_cached():
    api = InMemoryApi()
    await api.service.begin()
    token = await api.service.log_in()
    assert (await api.ask(token, "GET", "/v1/users/me")).status == 200

    named = {"Telegraft-User": str(api.service.ann)}
    flawed = [
        {},
        {"Authorization": f"Bearer {token}", "authorization": f"Bearer {token}"},
        {"Authorization": f"Bearer {token[:-1]}b"} | named,
        {"Authorization": f"Basic {token}"} | named,
        {"Sec-WebSocket-Protocol": f"telegraft, telegraft.bearer.{token}"},
    ]
    for request, headers in product(requests_in(api.service.chat), flawed):
        assert problem_of(await api.ask("", *request, headers)) == "unauthenticated", (request, headers)


class DevelopmentService(FakeService):
    def requires_login(self):
        return False


@pytest.mark.parametrize(
    "name", ["Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-IP"]
)
async def test_a_cluster_without_login_refuses_a_request_through_a_proxy(name):
    app = create_app(DevelopmentService())
    for method, target, body in requests_in(9):
        assert (
            problem_of(await call(app, method, target, json.dumps(body).encode(), headers={name: "a"})) == "reachable"
        )
