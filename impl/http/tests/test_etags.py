"""A client that polls with ``If-None-Match`` never misses a changed response."""

import json

import pytest

from telegraft.impl.api.app import create_app
from telegraft.impl.api.openapi import OPERATIONS, PATH
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.api.tests.fake_service import FakeService
from telegraft.impl.api.tests.in_memory_service import InMemoryService

POLLED = (
    "/v1/users/me/chats",
    "/v1/users/me/chats?limit=10",
    "/v1/chats/{chat}/members",
    "/v1/chats/{chat}/members?limit=10",
    "/v1/chats/{chat}/messages",
    "/v1/chats/{chat}/messages?before=3",
    "/v1/chats/{chat}/messages?around=2",
    "/v1/chats/{chat}/timeline",
    "/v1/users?username=cat",
    "/v1/users?ids={ann},{bob}",
    "/v1/users/me",
)


class Cluster:
    """Two users and a chat, over one state machine."""

    def __init__(self):
        service = InMemoryService()
        self._app = create_app(service)
        self.named = {}

    async def found(self):
        for name in ("ann", "bob"):
            self.named[name] = await self.post("/v1/users", "user_id", username=name)
        self.named["chat"] = await self.post("/v1/chats", "chat_id", name="tea")
        return self

    async def post(self, path, field, **body):
        answer = await self.ask("POST", path, **body)
        return answer.json[field]

    async def ask(self, method, path, *, by="ann", headers=None, **body):
        content = json.dumps(body).encode() if body else b""
        path = path.format(**self.named)
        return await call(self._app, method, path, content, user=self.named.get(by), headers=headers)

    async def polled(self, path, etag=""):
        """Status, tag and body."""
        path = path.format(**self.named)
        answer = await self.ask("GET", path, headers={"If-None-Match": etag} if etag else None)
        return answer.status, answer.headers["etag"], answer.body


async def changes(group):
    """Each command that changes a response, one after the other."""
    message = "/v1/chats/{chat}/messages/"
    yield await group.ask("PUT", message + "1", text="hello")
    yield await group.ask("PUT", message + "2", text="hallo", kind="edit", about=2)
    yield await group.ask("PUT", message + "3", text="+", kind="react", about=2)
    yield await group.ask("DELETE", "/v1/chats/{chat}/messages-by-seq/2")
    yield await group.ask("PUT", "/v1/chats/{chat}/members/me", by="bob")
    one = {"chat_id": group.named["chat"], "txn_id": "4", "text": "a"}
    yield await group.ask("POST", "/v1/messages", messages=[one])
    yield await group.ask("PUT", "/v1/chats/{chat}/private")
    yield await group.ask("PUT", "/v1/chats/{chat}/invitations/{bob}")
    yield await group.ask("DELETE", "/v1/chats/{chat}/members/me", by="bob")
    yield await group.ask("POST", "/v1/chats", name="coffee")
    yield await group.ask("POST", "/v1/users", username="cat")


@pytest.mark.long
async def test_unchanged_response_is_not_sent_again():
    group = await Cluster().found()
    known = {path: await group.polled(path) for path in POLLED}
    changed = set()
    async for answer in changes(group):
        assert answer.status in (200, 201)
        for path, (_, etag, body) in known.items():
            now = await group.polled(path)
            asked = await group.polled(path, etag)
            assert asked == ((304, etag, b"") if now[2] == body else now)
            changed |= {path} if asked[0] == 200 else set()
            known[path] = now
    assert changed == set(POLLED)


@pytest.mark.parametrize(
    ("form", "status"),
    [('"{}"', 304), ('W/"{}"', 304), ('"a", "{}"', 304), ("*", 304), ('"a"', 200), ("", 200), ('"{}1"', 200)],
)
async def test_tags_have_the_forms_of_http(form, status):
    app = create_app(FakeService())
    etag = (await call(app, "GET", "/v1/users/me/chats")).headers["etag"]
    value = form.format(etag.strip('"'))
    answer = await call(app, "GET", "/v1/users/me/chats", headers={"If-None-Match": value})
    assert answer.status == status


async def test_refusal_ignores_the_etag():
    answer = await call(create_app(FakeService()), "GET", "/v1/chats/x/members", headers={"If-None-Match": "*"})
    assert answer.status == 404


async def test_the_openapi_document_may_be_stored_and_nothing_else():
    answer = await call(create_app(FakeService()), "GET", PATH, user=None)
    assert answer.headers["cache-control"] == "no-cache"
    assert {operation.path for operation in OPERATIONS if operation.cache_control != "no-store"} == {
        PATH,
        "/openapi.json",
    }
