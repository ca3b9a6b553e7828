"""The Cache-Control and ETag headers of each route."""

import json

import pytest

from harness.chat.workloads.websocket_client import Socket
from impl.api import openapi
from impl.api.app import create_app
from impl.api.auth import passwords
from impl.api.tests.asgi import call
from impl.api.tests.fake_service import WEBHOOK_TOKEN, FakeCluster, FakeService
from impl.api.tests.subscription_server import SubscribableService, subscription_server

pytestmark = pytest.mark.long

PASSWORD = "correct horse"

MEMBER = {"node_id": 1, "incarnation": "1"}

COMPARED = {
    "GET /v1/sessions": "/v1/sessions?limit=5",
    "GET /v1/users": "/v1/users?ids=8",
    "GET /v1/directory/users": "/v1/directory/users",
    "GET /v1/directory/chats": "/v1/directory/chats",
    "GET /v1/administrators": "/v1/administrators",
    "GET /v1/registration": "/v1/registration",
    "GET /v1/users/me/invitations": "/v1/users/me/invitations",
    "GET /v1/chats/{chat}/bans": "/v1/chats/9/bans",
    "GET /v1/chats/{chat}/invitations": "/v1/chats/9/invitations",
    "GET /v1/users/me": "/v1/users/me",
    "GET /v1/users/{user}": "/v1/users/8",
    "GET /v1/users/me/chats": "/v1/users/me/chats?limit=5",
    "GET /v1/users/me/mentions": "/v1/users/me/mentions",
    "GET /v1/chats/{chat}": "/v1/chats/9",
    "GET /v1/chats/{chat}/members": "/v1/chats/9/members",
    "GET /v1/chats/{chat}/roles": "/v1/chats/9/roles",
    "GET /v1/chats/{chat}/messages": "/v1/chats/9/messages",
    "GET /v1/chats/{chat}/timeline": "/v1/chats/9/timeline",
    "GET /v1/chats/{chat}/timeline/{seq}/reactions": "/v1/chats/9/timeline/3/reactions",
    "GET /v1/state-machine/digests": "/v1/state-machine/digests",
    "GET /v1/cluster": "/v1/cluster",
    "GET /v1/cluster/health": "/v1/cluster/health",
    "GET /v1/status": "/v1/status",
    "GET /livez": "/livez",
    "GET /readyz": "/readyz",
}
"""Answers for one user at one moment: no cache stores them, and a client that polls compares tags."""

KEPT = {
    "GET /v1/openapi.json": "/v1/openapi.json",
    "GET /openapi.json": "/openapi.json",
    "GET /": "/",
    "GET /page/main.js": "/page/main.js",
}
"""The same for everybody, until the node is of another release: a cache stores them, and asks each time."""

STREAMED = {
    "GET /metrics": "/metrics",
    "GET /v1/cluster/snapshot": "/v1/cluster/snapshot",
}
"""Different each time, or too long to compare."""

WRITES = {
    "POST /v1/users": ("/v1/users", {"username": "ann", "password": PASSWORD}),
    "POST /v1/sessions": ("/v1/sessions", {"username": "ann", "password": PASSWORD}),
    "POST /v1/tokens": ("/v1/tokens", {"label": "bot"}),
    "DELETE /v1/sessions/{session}": ("/v1/sessions/3", None),
    "DELETE /v1/sessions": ("/v1/sessions", None),
    "PUT /v1/users/me/password": ("/v1/users/me/password", {"new": PASSWORD}),
    "PUT /v1/users/me/closed": ("/v1/users/me/closed", {}),
    "PUT /v1/users/{user}/closed": ("/v1/users/8/closed", None),
    "DELETE /v1/users/me/messages": ("/v1/users/me/messages", None),
    "DELETE /v1/users/{user}/messages": ("/v1/users/8/messages", None),
    "PUT /v1/users/{user}/password": ("/v1/users/8/password", {"new": PASSWORD}),
    "POST /v1/users/{user}/password-reset": ("/v1/users/8/password-reset", None),
    "POST /v1/password-resets": ("/v1/password-resets", {"username": "ann", "code": "x", "password": PASSWORD}),
    "PUT /v1/chats/{chat}/muted": ("/v1/chats/9/muted", None),
    "DELETE /v1/chats/{chat}/muted": ("/v1/chats/9/muted", None),
    "PUT /v1/chats/{chat}/bans/{user}": ("/v1/chats/9/bans/8", None),
    "DELETE /v1/chats/{chat}/bans/{user}": ("/v1/chats/9/bans/8", None),
    "DELETE /v1/users/me/invitations/{chat}": ("/v1/users/me/invitations/9", None),
    "PUT /v1/users/me/profile": ("/v1/users/me/profile", {"name": "Ann"}),
    "PUT /v1/users/{user}/chat": ("/v1/users/8/chat", None),
    "PUT /v1/administrators/{user}": ("/v1/administrators/8", None),
    "DELETE /v1/administrators/{user}": ("/v1/administrators/8", None),
    "POST /v1/administrators": ("/v1/administrators", {"claim": "x"}),
    "PUT /v1/registration/closed": ("/v1/registration/closed", None),
    "DELETE /v1/registration/closed": ("/v1/registration/closed", None),
    "POST /v1/chats": ("/v1/chats", {"name": "tea"}),
    "DELETE /v1/chats/{chat}": ("/v1/chats/9", None),
    "PUT /v1/chats/{chat}/name": ("/v1/chats/9/name", {"name": "tea"}),
    "PUT /v1/chats/{chat}/topic": ("/v1/chats/9/topic", {"topic": "tea"}),
    "PUT /v1/chats/{chat}/private": ("/v1/chats/9/private", None),
    "PUT /v1/chats/{chat}/marker": ("/v1/chats/9/marker", {"read": 1}),
    "PUT /v1/chats/{chat}/invitations/{user}": ("/v1/chats/9/invitations/8", None),
    "DELETE /v1/chats/{chat}/invitations/{user}": ("/v1/chats/9/invitations/8", None),
    "PUT /v1/chats/{chat}/members/me": ("/v1/chats/9/members/me", None),
    "DELETE /v1/chats/{chat}/members/me": ("/v1/chats/9/members/me", None),
    "DELETE /v1/chats/{chat}/members/{user}": ("/v1/chats/9/members/8", None),
    "PUT /v1/chats/{chat}/members/{user}/role": ("/v1/chats/9/members/8/role", {"role": "member"}),
    "PUT /v1/chats/{chat}/messages/{txn_id}": ("/v1/chats/9/messages/t", {"text": "hello"}),
    "DELETE /v1/chats/{chat}/messages/{txn_id}": ("/v1/chats/9/messages/2", None),
    "DELETE /v1/chats/{chat}/messages-by-seq/{seq}": ("/v1/chats/9/messages-by-seq/2", None),
    "POST /v1/webhooks/{token}": (f"/v1/webhooks/{WEBHOOK_TOKEN}", {"text": "hello"}),
    "POST /v1/markdown": ("/v1/markdown", {"texts": ["*tea*"]}),
    "POST /v1/messages": ("/v1/messages", {"messages": [{"chat_id": "9", "txn_id": "t", "text": "hello"}]}),
    "POST /v1/state-machine/commands": ("/v1/state-machine/commands", {"command": 1}),
    "POST /v1/state-machine/queries": ("/v1/state-machine/queries", {"query": 1}),
    "POST /v1/cluster/changes": (
        "/v1/cluster/changes",
        {"expected_index": 0, "expected_term": 0, "members": [MEMBER], "voters": [1]},
    ),
    "POST /v1/cluster/comparisons": ("/v1/cluster/comparisons", None),
    "POST /v1/cluster/transfer": ("/v1/cluster/transfer", {"target": 0}),
}

LISTENING = {
    "GET /v1/search": ("GET", "/v1/search?text=tea", True),
    "GET /v1/sync": ("GET", "/v1/sync", True),
    "GET /v1/chats/{chat}/export": ("GET", "/v1/chats/{chat}/export", False),
    "GET /v1/users/me/export": ("GET", "/v1/users/me/export", False),
    "GET /v1/events": ("HEAD", "/v1/events", False),
    "PUT /v1/chats/{chat}/typing": ("PUT", "/v1/chats/{chat}/typing", False),
}
"""Those that need a chat with a feed and an index, and whether they have an ETag."""

TABLE = [
    *((name, path, None, "no-store", True) for name, path in COMPARED.items()),
    *((name, path, None, "no-cache", True) for name, path in KEPT.items()),
    *((name, path, None, "no-store", False) for name, path in STREAMED.items()),
    *((name, path, body, "no-store", False) for name, (path, body) in WRITES.items()),
]


@pytest.fixture
def app(monkeypatch):
    monkeypatch.setattr(passwords, "_hash", lambda *_: "a hash")
    monkeypatch.setattr(passwords, "_verify", lambda *_: True)
    return create_app(FakeService(), cluster=FakeCluster(), metrics=lambda: b"")


@pytest.mark.parametrize(("name", "path", "body", "caching", "has_etag"), TABLE, ids=[row[0] for row in TABLE])
async def test_a_response_has_cache_headers(app, name, path, body, caching, has_etag):
    answer = await call(app, name.split()[0], path, b"" if body is None else json.dumps(body).encode())
    assert 200 <= answer.status < 300, answer
    assert (answer.headers["cache-control"], "etag" in answer.headers) == (caching, has_etag)
    if has_etag:
        again = await call(app, "GET", path, headers={"If-None-Match": answer.headers["etag"]})
        assert (again.status, again.headers["cache-control"]) == (304, caching)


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


def test_cache_tests_cover_every_route():
    routes = {f"{operation.method} {openapi.template(operation.path)}" for operation in openapi.OPERATIONS}
    assert {row[0] for row in TABLE} | LISTENING.keys() == routes - {"GET /v1/socket"} | {"GET /", "GET /page/main.js"}
