"""The client with nodes of the previous release, as during a rolling upgrade."""

import httpx2

from telegraft.impl.api.app import create_app
from telegraft.impl.client.client import Client
from telegraft.impl.client.tests import nodes


def app_without_invitation_notices(service):
    app = create_app(service)

    async def older(scope, receive, send):
        query = scope.get("query_string", b"").replace(b"invitations", b"unknown")
        await app({**scope, "query_string": query}, receive, send)

    return older


async def test_messages_arrive_from_a_node_that_has_no_invitation_notices(monkeypatch):
    monkeypatch.setattr(nodes, "create_app", app_without_invitation_notices)
    notices = []
    async with nodes.serving() as old, Client(old.urls) as client:
        bob = client.as_user(old.service.bob)
        async with bob.events(invitations=lambda: notices.append(1)) as events:
            await events.begin()
            await old.service.say("hello")
            assert (await anext(events)).message.text == "hello"
    assert not notices


async def test_chat_that_a_node_without_levels_reports_as_muted_has_the_level_none():
    chat = {"chat_id": "9", "name": "tea", "as_of": 1, "read": 0, "unread": 0, "muted": True}
    transport = httpx2.MockTransport(lambda _: httpx2.Response(200, json=chat | {"items": [chat]}))
    async with Client(["http://old"], user_id=7, transport=transport) as client:
        assert (await client.chat(9)).notify == (await client.own_chats()).items[0].notify == "none"


async def test_registration_by_link_moves_on_from_a_node_without_join_links(autojump_clock):
    def answer(request):
        if request.url.host == "old":
            return httpx2.Response(422, json={"errors": [{"field": "join_secret", "detail": "unknown"}]})
        return httpx2.Response(201, json={"user_id": "7", "as_of": 1})

    async with Client(["http://old", "http://new"], transport=httpx2.MockTransport(answer)) as client:
        assert (await client.register("bob", "a long password", join_link="a" * 43)).user_id == 7
