"""Subscriptions survive node failures. Two servers of one chat service stand in for two nodes."""

import httpx2
import pytest
import trio

from telegraft.impl.api.event_stream import _message
from telegraft.impl.chat import commands
from telegraft.impl.client.client import Client
from telegraft.impl.client.errors import NotDone, RequestRejected
from telegraft.impl.client.sync import SyncClient
from telegraft.impl.client.tests.addresses import refusing_address
from telegraft.impl.client.tests.nodes import serving
from telegraft.impl.client.tests.scripted import ScriptedTransport
from telegraft.impl.client.tests.threaded import PATIENT, RECOVERY_S


@pytest.fixture(autouse=True)
async def _deadline():
    with trio.fail_after(RECOVERY_S):
        yield


async def texts(events, count):
    return [(await anext(events)).message.text for _ in range(count)]


@pytest.mark.long
async def test_stream_resumes_at_another_node():
    async with serving(2) as nodes:
        service = nodes.service
        async with Client(nodes.urls, user_id=service.bob, **PATIENT) as client, client.events(since=0) as events:
            assert await texts(events, 1) == [""]  # bob joins
            for number in (0, 1, 0):
                await service.say(f"{number} {events.position}")
                assert (await texts(events, 1))[0].startswith(f"{number} ")
                before, after = [f"{when} {events.position}" for when in ("before", "after")]
                await service.say(before)
                nodes.stop(number)
                await service.say(after)
                assert await texts(events, 2) == [before, after]
                await nodes.restart(number)


async def test_a_subscriber_knows_its_node_and_since_when_it_has_none():
    note, links = trio.open_memory_channel(9)
    async with serving() as nodes, Client(nodes.urls, user_id=nodes.service.bob, **PATIENT) as client:
        async with client.events(since=0, link=note.send_nowait) as events, trio.open_nursery() as nursery:
            assert events.link.url == ""
            await texts(events, 1)
            begun = await links.receive()
            assert begun == events.link
            assert begun.url == nodes.urls[0]

            nodes.stop(0)
            nursery.start_soon(texts, events, 1)
            lost = await links.receive()
            assert lost == events.link
            assert lost.url == ""
            assert lost.since != begun.since

            await nodes.restart(0)
            assert (await links.receive()).url == nodes.urls[0]
            await nodes.service.say("back")
        assert events.link.url == ""


async def test_a_subscriber_that_moves_to_another_node_is_without_one_meanwhile():
    links = []
    async with serving(2) as nodes, Client(nodes.urls, user_id=nodes.service.bob, **PATIENT) as client:
        async with client.events(since=0, link=links.append) as events:
            await texts(events, 1)
            left = events.link.url
            nodes.stop(nodes.urls.index(left))
            await nodes.service.say("on")
            await texts(events, 1)
        (other,) = {*nodes.urls} - {left}
        assert [link.url for link in links] == [left, "", other]


SAID = [commands.Message(seq, 10 * seq, "text", 1, f"t{seq}", f"{seq}\n\nid: 99") for seq in (1, 2)]


def stream_of(request):
    """The bytes that a node sends to this listener."""
    position = int(request.url.params["since"])
    first = b"retry: 1000\nevent: position\nid: %d\ndata: {}\n\n" % position
    return first + b"".join([_message(9, message) for message in SAID if message.message_id > position])


@pytest.mark.long
async def test_a_node_that_is_killed_while_it_writes_takes_no_message_with_it():
    whole = stream_of(httpx2.Request("GET", "http://a/?since=0"))
    answers = []

    def answer(request):
        return httpx2.Response(200, content=stream_of(request)[: answers.pop() if answers else None])

    async with Client(["http://a", "http://b"], user_id=1, transport=ScriptedTransport([answer])) as client:
        for cut in range(0, len(whole), 3):
            answers.append(cut)
            async with client.events(since=0) as events:
                assert await texts(events, 2) == [message.text for message in SAID], cut


async def test_a_user_who_may_not_subscribe_gets_an_error():
    async with serving() as nodes:
        service = nodes.service
        cid = (await service.do(commands.CreateUser("t", "cid"))).user_id
        async with Client(nodes.urls, user_id=cid, **PATIENT) as client:
            with pytest.raises(RequestRejected, match="not-a-member"):
                await anext(client.events(chat_id=service.chat))


async def test_subscription_fails_without_any_node():
    with refusing_address() as address:
        async with Client([f"http://{address}"], user_id=1, timeout_s=0.05) as client:
            with pytest.raises(NotDone, match=r"no node opened a stream within 0\.05 s"):
                await anext(client.events())


async def test_rate_limit_beyond_the_timeout_is_reported_with_the_remaining_wait(autojump_clock):
    transport = ScriptedTransport([lambda _: httpx2.Response(429, headers={"retry-after": "60"})])
    async with Client(["http://a", "http://b"], user_id=1, transport=transport, timeout_s=1.5) as client:
        with pytest.raises(NotDone) as raised:
            await anext(client.events())
    assert (raised.value.reason, raised.value.wait_s, len(transport.seen)) == ("overloaded", 59, 2)


async def test_the_blocking_client_can_subscribe():
    async with serving() as nodes:
        service = nodes.service
        await service.say("one", "two")
        links = []

        def listen():
            with SyncClient(nodes.urls, user_id=service.bob, **PATIENT) as client:
                events = client.events(since=0, link=links.append)
                found = [next(events).message.text for _ in range(3)]
                events.close()
                return found

        assert await trio.to_thread.run_sync(listen) == ["", "one", "two"]
        assert [link.url for link in links] == nodes.urls


@pytest.mark.long
@pytest.mark.parametrize("lost", [[], ["lost"]], ids=["position kept", "position lost"])
async def test_a_restore_ends_a_subscription(lost):
    async with serving() as nodes, Client(nodes.urls, user_id=nodes.service.bob, **PATIENT) as client:
        async with client.events() as events:
            await events.begin()
            await nodes.service.say(*lost)
            assert await texts(events, len(lost)) == lost
            nodes.stop(0)
            await nodes.restore()
            await nodes.service.say("new")
            await nodes.restart(0)
            with pytest.raises(RequestRejected, match="cluster-restored"):
                await anext(events)
        async with client.events(since=0) as events:
            assert await texts(events, 2) == ["", "new"]
            assert events.epoch == nodes.service.subscriptions.epoch != 0
