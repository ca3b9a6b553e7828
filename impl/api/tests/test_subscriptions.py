"""Server-sent events and long polling, on real sockets and in virtual time."""

from functools import partial

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.subscription_server import Events, SubscribableService, subscription_server
from telegraft.impl.chat import commands
from telegraft.impl.chat.subscriptions import subscriber
from telegraft.impl.http.https import Https
from telegraft.impl.http.server import parse_bind, serve
from telegraft.impl.http.tests.memory_net import PlainClient, request_bytes
from telegraft.impl.http.tests.tls import encrypted
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits
from telegraft.impl.transport.tls.tests.authority import files


@pytest.mark.long
@pytest.mark.parametrize("secure", [False, True])
async def test_a_client_gets_each_message_once_wherever_it_breaks_off(secure, tmp_path):
    service = SubscribableService()
    await service.begin()
    https = Https(files(tmp_path, "localhost"), allow_plain=False) if secure else None

    async def connect():
        stream = await trio.open_tcp_stream(*parse_bind(address))
        return encrypted(stream) if secure else stream

    async with trio.open_nursery() as nursery:
        nursery.start_soon(service.subscriptions.run)
        address = await nursery.start(partial(serve, create_app(service), "127.0.0.1:0", https=https))
        async with await connect() as stream:
            events = Events(stream)
            assert await events.listen("/v1/events", service.bob) == 200
            name, position, data = await events.next()
            assert (name, data) == ("position", {})
        await service.say("one")  # to nobody
        async with await connect() as stream:
            events = Events(stream)
            await events.listen("/v1/events", service.bob, Last_Event_ID=str(position))
            assert (await events.next())[0] == "position"
            (name, position, data) = await events.next()
            assert (name, data["chat_id"], data["seq"], data["text"]) == ("message", str(service.chat), 3, "one")
            assert data["message_id"] == str(position)
            ids = await service.say("two", "three")
            assert [await events.next() for _ in range(2)] == [
                (
                    "message",
                    message_id,
                    {**data, "message_id": str(message_id), "seq": seq, "txn_id": text, "text": text},
                )
                for seq, message_id, text in zip((4, 5), ids, ("two", "three"), strict=True)
            ]
            assert service.subscriptions.statistics().subscribers == 1
        while service.subscriptions.statistics().subscribers:
            await trio.sleep(0.001)
        nursery.cancel_scope.cancel()


async def test_an_owner_whose_account_is_closed_gets_the_departure_but_not_the_transfer(autojump_clock):
    async with subscription_server() as (service, connect):
        ann, bob = Events(connect()), Events(connect())
        for events, user in ((ann, service.ann), (bob, service.bob)):
            await events.listen("/v1/events", user)
            assert (await events.next())[0] == "position"
        await service.do(commands.CloseAccount(service.ann, service.ann, ""))
        assert [(await bob.next())[2]["kind"] for _ in range(2)] == ["owner", "leave"]
        assert (await ann.next())[2]["kind"] == "leave"


@pytest.mark.long
async def test_an_idle_stream_is_kept_alive_and_ends_with_the_node(autojump_clock):
    async with subscription_server() as (service, connect):
        events = Events(connect())
        await events.listen("/v1/events", service.bob)
        assert (await events.next())[0] == "position"
        async with trio.open_nursery() as nursery:

            @nursery.start_soon
            async def later():
                await trio.sleep(3.5 * DEFAULT_LIMITS.stream_keep_alive_s)
                await service.say("hello")

            assert await events.texts(1) == ["hello"]
        assert events.comments == 3
        service.subscriptions.close("stopping")
        assert (await events.next())[::2] == ("end", {"reason": "stopping"})
        assert await events.next() is None
        assert await Events(connect()).listen("/v1/events", service.bob) == 503


async def test_stalled_reader_does_not_block_other_subscribers(autojump_clock):
    async with subscription_server(Limits(send_timeout_s=7.0)) as (service, connect):
        slow, fast = Events(connect()), Events(connect())
        for events in (slow, fast):
            await events.listen("/v1/events", service.bob)
        texts = [f"{number} {'x' * 4000}" for number in range(30)]
        await service.say(*texts)
        assert (await fast.next())[0] == "position"
        assert await fast.texts(30) == texts


async def test_a_subscriber_far_behind_is_notified_of_a_gap(autojump_clock):
    async with subscription_server(Limits(read_events=2, skip_events=4)) as (service, connect):
        ids = await service.say(*"abcdefgh")
        events = Events(connect())
        await events.listen(f"/v1/events?since={ids[0]}", service.bob)
        assert (await events.next())[0] == "position"
        assert await events.texts(4) == list("bcde")
        assert await events.next() == ("gap", ids[7], {"after": str(ids[4]), "position": str(ids[7])})
        await service.say("i")
        assert await events.texts(1) == ["i"]


@pytest.mark.long
async def test_delivery_ends_with_the_session_or_membership(autojump_clock):
    async with subscription_server() as (service, connect):
        await service.do(commands.SetPassword(service.bob, "", "hash"))
        session = (await service.do(commands.LogIn(service.bob, "hash", "secret", ""))).session_id
        of_session = service.subscriptions.subscribe(service.bob, session_id=session, position=0)
        await of_session.read()
        events = Events(connect())
        await events.listen(f"/v1/events?chat={service.chat}", service.bob)
        assert (await events.next())[0] == "position"
        await service.do(commands.EndSession(service.bob, session))
        await service.say("after the session")
        await wait_all_tasks_blocked()
        with pytest.raises(subscriber.Ended, match="session-ended"):
            await of_session.read()
        await service.do(commands.Leave(service.bob, service.chat, "t2"))
        await service.say("after the membership")
        assert (await events.next())[2]["text"] == "after the session"
        assert (await events.next())[2]["kind"] == "leave"
        assert (await events.next())[::2] == ("end", {"reason": "not-a-member"})
        assert await Events(connect()).listen(f"/v1/events?chat={service.chat}", service.bob) == 403


async def test_a_long_poll_waits_for_the_next_message(autojump_clock):
    async with subscription_server() as (service, connect):
        client = PlainClient(connect())

        async def sync(query):
            answer = await client.ask(request_bytes("GET", f"/v1/sync{query}", Telegraft_User=str(service.bob)))
            assert answer.status == 200
            return answer.json

        begun = await sync("")
        assert begun == {"items": [], "position": begun["position"], "more": False}
        began_at = trio.current_time()
        assert await sync(f"?since={begun['position']}&wait=20") == begun
        assert trio.current_time() - began_at == 20
        async with trio.open_nursery() as nursery:
            nursery.start_soon(service.say, "one")
            found = await sync(f"?since={begun['position']}&wait=20")
        assert [item["text"] for item in found["items"]] == ["one"]
        assert trio.current_time() - began_at == 20
        everything = await sync("?since=0")
        assert [item["seq"] for item in everything["items"]] == [2, 3]  # bob joined with the second
        assert everything["position"] == found["position"]
        await service.do(commands.Leave(service.bob, service.chat, "t2"))
        last = await sync(f"?since={found['position']}&chat={service.chat}")
        assert ([item["kind"] for item in last["items"]], last["more"]) == (["leave"], False)


async def test_streams_have_slots_of_their_own(autojump_clock):
    limits = Limits(connections_max=1, address_connections_max=1, streams_max=1, address_streams_max=1)
    async with subscription_server(limits) as (service, connect):
        events = Events(connect())
        assert await events.listen("/v1/events", service.bob) == 200
        client = PlainClient(connect())
        answer = await client.ask(request_bytes("GET", "/v1/events", Telegraft_User=str(service.bob)))
        assert (answer.status, answer.json["reason"]) == (503, "overloaded")
        assert service.subscriptions.statistics().subscribers == 1
        assert (await client.ask(request_bytes("GET", "/livez"))).status == 200


@pytest.mark.parametrize("query", ["since=x", "since=-1", f"since={2**63}", "chat=x", "chat=0"])
async def test_invalid_position_or_chat_is_refused(query, autojump_clock):
    async with subscription_server() as (service, connect):
        for path in ("/v1/events", "/v1/sync"):
            assert await Events(connect()).listen(f"{path}?{query}", service.bob) == 422


async def test_a_banned_subscriber_gets_its_removal_and_nothing_after_it(virtual_clock):
    async with subscription_server() as (service, connect):
        ann, bob = Events(connect()), Events(connect())
        for events, user in ((ann, service.ann), (bob, service.bob)):
            await events.listen("/v1/events", user)
            await events.next()
        await service.do(commands.Manage(service.ann, service.chat, "b", "ban", service.bob))
        await service.do(commands.CreateChat(service.bob, "c", "elsewhere"))
        assert [(await ann.next())[2]["kind"] for _ in range(2)] == ["remove", "ban"]
        assert [(await bob.next())[2]["kind"] for _ in range(2)] == ["remove", "create"]


# --- who is there ----------------------------------------------------------------------------------------------------


async def test_members_learn_who_is_present_and_who_is_typing(autojump_clock):
    async with subscription_server() as (service, connect):
        ann, bob, client = Events(connect()), Events(connect()), PlainClient(connect())
        cid = (await service.do(commands.CreateUser("t", "cid"))).user_id

        async def types(user):
            path = f"/v1/chats/{service.chat}/typing"
            return (await client.ask(request_bytes("PUT", path, Telegraft_User=str(user)))).status

        def told(here, typing=()):
            users = {"here": [str(user) for user in here], "typing": [str(user) for user in typing]}
            return "people", 0, {"chat_id": str(service.chat), **users}

        await ann.listen("/v1/events?people=true", service.ann)
        assert (await ann.next())[0] == "position"
        assert await ann.next() == told([service.ann])
        await bob.listen("/v1/events", service.bob)
        assert await ann.next() == told([service.ann, service.bob])
        assert (await types(service.bob), await types(cid)) == (200, 403)
        assert await ann.next() == told([service.ann, service.bob], [service.bob])
        await service.do(commands.Send(service.bob, service.chat, "t2", "what he was typing"))
        assert await ann.texts(1) == ["what he was typing"]
        assert await ann.next() == told([service.ann, service.bob])
        await service.do(commands.DeleteChat(service.ann, service.chat))
        assert await ann.next() == told([])
        assert (await bob.next())[0] == "position"
        assert await bob.texts(1) == ["what he was typing"]
        service.subscriptions.close("stopping")
        assert (await bob.next())[0] == "end", "he did not ask for it"
