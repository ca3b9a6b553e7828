"""The event ``invitations``, which tells a subscriber to list its user's invitations again."""

import json

import pytest
import trio

from telegraft.harness.chat.workloads.websocket_client import Socket, SocketClosed
from telegraft.impl.api.tests.subscription_server import Events, subscription_server
from telegraft.impl.chat import commands
from telegraft.impl.client.client import Client
from telegraft.impl.client.tests.nodes import serving

NOTICE = ("invitations", 0, {})


async def names_within_a_second(events):
    names = []
    with trio.move_on_after(1):
        while True:
            names.append((await events.next())[0])
    return names


@pytest.mark.parametrize("end", ["join", "decline", "uninvite", "ban", "delete", "snapshot"])
async def test_only_the_invited_user_is_notified_of_each_change(end, virtual_clock):
    async with subscription_server() as (service, connect):
        ann, bob = service.ann, service.bob
        chat = (await service.do(commands.CreateChat(ann, "c", "secret", private=True))).chat_id
        invited, unasked, other = Events(connect()), Events(connect()), Events(connect())
        for events, user, flag in ((invited, bob, "true"), (unasked, bob, "false"), (other, ann, "true")):
            assert await events.listen(f"/v1/events?invitations={flag}", user) == 200
            assert await names_within_a_second(events) == ["position", "invitations"][: 1 + (flag == "true")]
        await service.do(commands.Invite(ann, chat, "i", bob))
        assert await invited.next() == NOTICE
        assert [await names_within_a_second(events) for events in (invited, unasked, other)] == [[], [], ["message"]]
        if end == "snapshot":
            service.subscriptions.resync()
        else:
            own = {"join": commands.Join(bob, chat, "e"), "decline": commands.Decline(bob, chat, "e")}
            ends = own | {"delete": commands.DeleteChat(ann, chat)}
            await service.do(ends.get(end, commands.Manage(ann, chat, "e", end, bob)))
        assert "invitations" in await names_within_a_second(invited)


async def test_websocket_gets_invitation_notices_without_credits(virtual_clock):
    async with subscription_server() as (service, connect):
        chat = (await service.do(commands.CreateChat(service.ann, "c", "other"))).chat_id
        await (socket := Socket(connect())).open(service.bob, "/v1/socket?since=0&invitations=true")
        assert json.loads(await socket.receive_text()) == {"invitations": {}}
        await service.do(commands.Invite(service.ann, chat, "i", service.bob))
        assert json.loads(await socket.receive_text()) == {"invitations": {}}
        with pytest.raises(SocketClosed, match="401"):
            await Socket(connect()).open(77, "/v1/socket?since=0&invitations=true")


async def test_a_stream_of_one_chat_has_no_notices(virtual_clock):
    """A token that is restricted to that chat may open it."""
    async with subscription_server() as (service, connect):
        assert await Events(connect()).listen(f"/v1/events?chat={service.chat}&invitations=true", service.bob) == 422


async def test_the_client_calls_back_and_keeps_its_position():
    async with serving() as nodes, Client(nodes.urls, user_id=nodes.service.bob) as bob:
        service, positions = nodes.service, []
        chat = (await service.do(commands.CreateChat(service.ann, "c", "other"))).chat_id
        async with bob.events(invitations=lambda: positions.append(events.position)) as events:
            start = await events.begin()
            while not positions:
                await events._read()
            await service.do(commands.Invite(service.ann, chat, "i", service.bob))
            while len(positions) < 2:
                await events._read()
            await service.say("hello")
            assert (await anext(events)).message.text == "hello"
    assert positions == [start, start]
