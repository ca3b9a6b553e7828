"""The client with nodes of the previous release, as during a rolling upgrade."""

from impl.api.app import create_app
from impl.client.client import Client
from impl.client.tests import nodes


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
