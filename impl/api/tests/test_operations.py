"""Each operation on success: its command, response body and headers."""

import json

import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st

from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.api.tests.fake_service import MESSAGE_ID, STATUS, FakeService
from telegraft.impl.chat import commands
from telegraft.impl.http.limits import PAGE_DEFAULT_ITEMS, TEXT_MAX_CHARACTERS
from telegraft.impl.tests.budget import examples

BIG = 2**63 - 1

TXN = {"Idempotency-Key": "t-1"}

AN_ITEM = {"message_id": str(MESSAGE_ID), "author": "7", "sent_at": "2025-01-01T00:00:00.001Z"}
ITEMS = [
    AN_ITEM | {"seq": 1, "kind": "create", "txn_id": "t1", "text": "a chat"},
    AN_ITEM | {"seq": 2, "kind": "text", "txn_id": "t2", "text": "hello", "message_id": str(MESSAGE_ID + 1)},
]
POSTED = {"seq": 5, "message_id": str(MESSAGE_ID), "as_of": 5}
BOB = {"user_id": "8", "username": "bob", "name": "Bob", "about": "<b>"}

REQUESTS = [
    ("POST /v1/users", b'{"username": "ann"}', commands.CreateUser("t-1", "ann")),
    ("POST /v1/chats", b'{"name": "a chat"}', commands.CreateChat(7, "t-1", "a chat")),
    ("PUT /v1/chats/9/members/me", b"", commands.Join(7, 9, "t-1")),
    ("DELETE /v1/chats/9/members/me", b"", commands.Leave(7, 9, "t-1")),
    ("PUT /v1/users/8/chat", b"", commands.OpenDirect(7, "t-1", 8)),
    ("PUT /v1/chats/9/name", b'{"name":"tea"}', commands.Describe(7, 9, "t-1", "name", "tea")),
    ("PUT /v1/chats/9/topic", b'{"topic":""}', commands.Describe(7, 9, "t-1", "topic", "")),
    ("DELETE /v1/chats/9/members/8", b"", commands.Manage(7, 9, "t-1", "remove", 8)),
    ("DELETE /v1/chats/9/invitations/8", b"", commands.Manage(7, 9, "t-1", "uninvite", 8)),
    ("PUT /v1/chats/9/members/8/role", b'{"role":"owner"}', commands.Manage(7, 9, "t-1", "owner", 8)),
    ("PUT /v1/chats/9/messages/a/b%", b'{"text": "hello"}', commands.Send(7, 9, "a/b%", "hello")),
    ("GET /v1/chats/9/messages?after=0&limit=2", b"", commands.ReadMessages(7, 9, 0, 2)),
    ("GET /v1/chats/9/messages?around=2&limit=5", b"", commands.ReadAround(7, 9, 2, 5)),
    ("GET /v1/chats/9/members", b"", commands.ListMembers(7, 9)),
    ("GET /v1/users/me/chats", b"", commands.ListChats(7)),
    ("GET /v1/users/me/mentions?before=9&limit=1", b"", commands.ListMentions(7, 9, 1)),
    ("PUT /v1/chats/9/marker", b'{"read": 3}', commands.MoveMarker(7, 9, 3)),
    ("GET /v1/users?ids=8,77,8", b"", commands.LookUpUsers(7, (8, 77, 8))),
    ("GET /v1/users?username=bob", b"", commands.FindUser("bob")),
    ("GET /v1/users/8", b"", commands.LookUpUsers(7, (8,))),
    ("GET /v1/users/me", b"", commands.LookUpUsers(7, (7,))),
    ("PUT /v1/users/me/profile", b'{"name": "Bob", "about": "<b>"}', commands.SetProfile(7, "Bob", "<b>")),
]
ANSWERS = [
    (201, {"user_id": "7", "username": "ann", "name": "", "about": "", "as_of": 1}),
    (201, {"chat_id": "9", "name": "a chat", "as_of": 1}),
    (200, POSTED | {"chat_id": "9", "changed": True}),
    (200, {"changed": False, "as_of": 4}),
    (200, {"chat_id": "9", "created": True, "as_of": 1}),
    *[(200, POSTED | {"chat_id": "9", "changed": True})] * 5,
    (201, POSTED),
    *[(200, {"items": ITEMS, "as_of": 5, "next": 2})] * 2,
    (200, {"items": ["7", "8"], "as_of": 5}),
    (200, {"items": [{"chat_id": "9", "name": "a chat", "as_of": 5}], "as_of": 1}),
    (200, {"items": [{"chat_id": "9"} | ITEMS[1]], "as_of": 2, "next": str(MESSAGE_ID + 1)}),
    (200, {"read": 4, "as_of": 5}),
    (200, {"items": [BOB], "as_of": 2}),
    (200, {"items": [BOB], "as_of": 2}),
    (200, BOB | {"as_of": 2}),
    (200, BOB | {"is_administrator": False, "as_of": 2}),
    (200, {}),
]
"""One for each of the requests."""


@pytest.mark.parametrize(
    ("request_", "body", "command", "answered"),
    [(*asked, answered) for asked, answered in zip(REQUESTS, ANSWERS, strict=True)],
    ids=[asked[0] for asked in REQUESTS],
)
async def test_a_request_becomes_a_command_and_its_reply_a_body(request_, body, command, answered):
    service = FakeService()
    answer = await call(create_app(service, request_timeout_s=1.5), *request_.split(" "), body, headers=TXN)
    assert (service.commands, service.timeouts_s) == ([command], [1.5])
    assert (answer.status, answer.json) == answered
    assert answer.headers["content-type"] == "application/json"


async def test_ids_at_the_end_of_64_bits_pass_as_strings():
    big = 2**63 - 1
    service = FakeService(lambda command: commands.Posted(1, big, 1))
    answer = await call(create_app(service), "PUT", f"/v1/chats/{big}/messages/t", b'{"text":"x"}', user=str(big))
    assert service.commands == [commands.Send(big, big, "t", "x")]
    assert answer.json["message_id"] == str(big)


@pytest.mark.parametrize(
    ("items", "as_of", "following"), [(0, 0, None), (0, 5, None), (2, 2, None), (2, 3, 2)], ids=str
)
async def test_next_is_the_last_seq_of_a_page_that_is_not_the_last(items, as_of, following):
    page = tuple(commands.Message(n + 1, MESSAGE_ID + n, "text", 7, "t", "x") for n in range(items))
    service = FakeService(lambda command: commands.Messages(page, as_of))
    answer = await call(create_app(service), "GET", "/v1/chats/9/messages")
    assert answer.json["next"] == following
    assert service.commands == [commands.ReadMessages(7, 9, 0, PAGE_DEFAULT_ITEMS)]


@pytest.mark.parametrize(("query", "page"), [("after=0&limit=1", (0, 2)), ("limit=1", (0, 2)), ("after=9", (9, 101))])
async def test_page_of_a_list_has_the_next_cursor(query, page):
    """The service is asked for one item more than is shown."""
    limit = page[1] - 1
    chats = (commands.OwnChat(9, "a", 5, 3, 1, 1, "b", 8, True, True), commands.OwnChat(BIG, "b", 1, 0, 0, 0))
    shown = [
        {"chat_id": "9", "name": "a", "as_of": 5, "topic": "b", "user_id": "8", "read": 3, "unread": 1, "mentions": 1},
        {"chat_id": str(BIG), "name": "b", "as_of": 1, "read": 0, "unread": 0, "mentions": 0},
    ]
    shown = [item | {"private": flag, "muted": flag} for item, flag in zip(shown, (True, False), strict=True)]
    shown = [item | {"notify": "addressed", "notifications": 0, "last_notification": None} for item in shown]
    asked = commands.Page(*page)
    for path, command, reply, items in (
        ("/v1/users/me/chats", commands.ListOwnChats(7, asked), commands.OwnChats(chats, 3), shown),
        ("/v1/chats/9/members", commands.ListMembers(7, 9, asked), commands.Members((9, BIG), 3), ["9", str(BIG)]),
    ):
        service = FakeService(lambda asked, reply=reply: reply)
        answer = (await call(create_app(service), "GET", f"{path}?{query}")).json
        assert service.commands == [command]
        assert answer == {"items": items[:limit], "as_of": 3, "next": "9" if limit == 1 else None}


async def test_a_write_without_a_transaction_id_gets_one():
    service = FakeService()
    made = iter(["request-1", "txn-1"])
    await call(create_app(service, make_id=lambda: next(made)), "PUT", "/v1/chats/9/members/me")
    assert service.commands == [commands.Join(7, 9, "txn-1")]


async def test_creating_a_user_and_finding_one_by_name_need_no_caller():
    app = create_app(FakeService())
    assert (await call(app, "POST", "/v1/users", b'{"username":"a"}', user=None)).status == 201
    assert (await call(app, "GET", "/v1/users?username=bob", user=None)).json["items"][0]["user_id"] == "8"
    for path in ("/v1/users?ids=8", "/v1/users?ids=x", "/v1/users/8", "/v1/users/me"):
        assert (await call(app, "GET", path, user=None)).status == 401


@pytest.mark.long
@settings(max_examples=examples(60), suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(st.text(st.characters(exclude_categories=["Cs"]), min_size=1, max_size=50), st.booleans())
@example("\N{GRINNING FACE}" * TEXT_MAX_CHARACTERS, True)
@example("\0\u202e\ufeff\u0301'; --", False)
async def test_a_text_of_any_characters_is_sent_and_read_unchanged(text, ascii_only):
    page = commands.Messages((commands.Message(1, MESSAGE_ID, "text", 7, "t", text),), 1)
    service = FakeService(lambda asked: commands.Posted(1, 1, 1) if isinstance(asked, commands.Send) else page)
    body = json.dumps({"text": text}, ensure_ascii=ascii_only).encode()
    assert (await call(create_app(service), "PUT", "/v1/chats/9/messages/t", body)).status == 201
    assert service.commands == [commands.Send(7, 9, "t", text)]
    assert (await call(create_app(service), "GET", "/v1/chats/9/messages")).json["items"][0]["text"] == text


async def test_a_body_in_pieces_is_one_body():
    service = FakeService()
    await call(create_app(service), "PUT", "/v1/chats/9/messages/t", [b'{"te', b"", b'xt":"a', b'"}'])
    assert service.commands == [commands.Send(7, 9, "t", "a")]


async def test_status_reports_all_that_the_node_knows():
    answer = await call(create_app(FakeService()), "GET", "/v1/status", user=None)
    fields = {field: getattr(STATUS, field) for field in STATUS.__struct_fields__}
    as_text = {"peers": {str(node): url for node, url in STATUS.peers.items()}, "incarnation": str(STATUS.incarnation)}
    assert answer.json == fields | as_text | {"epoch": "0", "safety_copies": []}


async def test_health_checks_succeed_on_a_ready_node():
    service = FakeService()
    assert (await call(create_app(service), "GET", "/livez", user=None)).json == {"status": "alive"}
    assert (await call(create_app(service), "GET", "/readyz", user=None)).json == {"status": "ready"}


async def test_every_response_names_the_leader():
    for path, status in (("/livez", 200), ("/nowhere", 404), ("/v1/chats/x/members", 404)):
        answer = await call(create_app(FakeService()), "GET", path)
        assert answer.status == status
        assert answer.headers["telegraft-node"] == "2"
        assert answer.headers["telegraft-term"] == "7"
        assert answer.headers["telegraft-leader"] == "http://127.0.0.1:8103"
        assert answer.headers["telegraft-leader-id"] == "3"


@pytest.mark.parametrize(
    ("sent", "answered"),
    [("abc-1", "abc-1"), ("~" * 128, "~" * 128), *((bad, "made") for bad in (None, "", "a b", "~" * 129, "\xe9"))],
)
async def test_a_request_id_is_echoed_or_made(sent, answered):
    headers = {} if sent is None else {"X-Request-Id": sent}
    answer = await call(create_app(FakeService(), make_id=lambda: "made"), "GET", "/livez", headers=headers)
    assert answer.headers["x-request-id"] == answered


QUERIES = [asked.removeprefix("GET ") for asked, *_ in REQUESTS if asked.startswith("GET")]


@pytest.mark.parametrize("path", QUERIES)
@pytest.mark.parametrize("consistency", ["linearizable", "lease", "stale"])
async def test_read_passes_on_its_consistency(path, consistency):
    service = FakeService()
    answer = await call(create_app(service), "GET", f"{path}{'&' if '?' in path else '?'}consistency={consistency}")
    assert (answer.status, service.consistencies) == (200, [consistency])


@pytest.mark.parametrize("path", QUERIES)
async def test_read_is_linearizable_by_default(path):
    service = FakeService()
    await call(create_app(service), "GET", path)
    assert service.consistencies == ["linearizable"]
    answer = await call(create_app(service), "GET", f"{path}{'&' if '?' in path else '?'}consistency=eventual")
    assert (answer.status, answer.json["errors"][0]["field"]) == (422, "consistency")
