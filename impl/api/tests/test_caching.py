"""The Cache-Control and ETag headers of each route."""

import json

import pytest

from telegraft.harness.chat.workloads.websocket_client import Socket
from telegraft.impl.api import openapi
from telegraft.impl.api.app import create_app
from telegraft.impl.api.auth import passwords
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.api.tests.fake_service import FakeCluster, FakeService
from telegraft.impl.api.tests.minimal_requests import minimal_request
from telegraft.impl.api.tests.subscription_server import SubscribableService, subscription_server
from telegraft.impl.chat.push.settings import PushSettings
from telegraft.impl.chat.push.tests.browsers import HOSTS, SERVER_KEY, Browser

KEPT = ("/v1/openapi.json", "/openapi.json", "/", "/page/main.js")
"""The same for everybody, until the node is of another release: a cache stores them, and asks each time."""

STREAMED = ("/metrics", "/v1/cluster/snapshot", "/v1/chats/{chat}/files/{file}")
"""Different each time, or too long to compare."""

BODIES = {"post_to_webhook": b'{"text": "hello"}', "subscribe_push": json.dumps(Browser(1).to_json()).encode()}
"""By endpoint, where the smallest body that fits the schema is refused."""

LISTENING = {
    "GET /v1/search": ("GET", "/v1/search?text=tea", True),
    "GET /v1/sync": ("GET", "/v1/sync", True),
    "GET /v1/chats/{chat}/export": ("GET", "/v1/chats/{chat}/export", False),
    "GET /v1/users/me/export": ("GET", "/v1/users/me/export", False),
    "GET /v1/events": ("HEAD", "/v1/events", False),
    "PUT /v1/chats/{chat}/typing": ("PUT", "/v1/chats/{chat}/typing", False),
}
"""Those that need a chat with a feed and an index, and whether they have an ETag."""

OTHERS = [
    operation
    for operation in openapi.OPERATIONS
    if not (operation.is_socket or operation.path in KEPT or f"{operation.method} {operation.path}" in LISTENING)
]
"""Answers for one user at one moment: no cache stores them, and a client that polls compares tags."""


@pytest.fixture
def app(monkeypatch):
    monkeypatch.setattr(passwords, "_hash", lambda *_: "a hash")
    monkeypatch.setattr(passwords, "_verify", lambda *_: True)
    service = FakeService()
    service.push_settings = PushSettings(SERVER_KEY, HOSTS)
    return create_app(service, cluster=FakeCluster(), metrics=lambda: b"")


async def check_headers(app, method, path, body, caching, *, has_etag):
    answer = await call(app, method, path, body, headers={"Content-Length": str(len(body))})
    assert 200 <= answer.status < 300, answer
    assert (answer.headers["cache-control"], "etag" in answer.headers) == (caching, has_etag)
    if has_etag:
        again = await call(app, "GET", path, headers={"If-None-Match": answer.headers["etag"]})
        assert (again.status, again.headers["cache-control"]) == (304, caching)


@pytest.mark.parametrize("path", KEPT)
async def test_static_response_is_cached_and_revalidated(app, path):
    await check_headers(app, "GET", path, b"", "no-cache", has_etag=True)


@pytest.mark.parametrize("operation", OTHERS, ids=lambda operation: operation.endpoint)
async def test_personal_response_is_never_cached(app, operation):
    target, body, _ = minimal_request(operation, user=8, chat=9)
    body = BODIES.get(operation.endpoint, body)
    has_etag = operation.method == "GET" and operation.path not in STREAMED
    await check_headers(app, operation.method, target, body, "no-store", has_etag=has_etag)


@pytest.mark.parametrize("name", LISTENING)
async def test_subscription_response_has_cache_headers(name):
    method, path, has_etag = LISTENING[name]
    service = SubscribableService()
    await service.begin()
    answer = await call(create_app(service), method, path.format(chat=service.chat), user=str(service.ann))
    assert 200 <= answer.status < 300, answer
    assert (answer.headers["cache-control"], "etag" in answer.headers) == ("no-store", has_etag)


async def test_websocket_handshake_has_cache_headers():
    async with subscription_server() as (service, connect):
        await (socket := Socket(connect())).open(service.ann)
        assert [one for one in socket.headers if one[0] in (b"cache-control", b"etag")] == [
            (b"cache-control", b"no-store")
        ]


@pytest.mark.parametrize("path", ["/nowhere", "/v1/chats/x", "/v1/users"])
async def test_an_error_is_never_cached(app, path):
    answer = await call(app, "GET", path)
    assert answer.status >= 400
    assert (answer.headers["cache-control"], "etag" in answer.headers) == ("no-store", False)
