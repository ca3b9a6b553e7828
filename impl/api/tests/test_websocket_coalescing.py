"""Frames that arrive together are executed together, and each gets the response that it would get alone."""

import json
from types import SimpleNamespace

import pytest
import trio
from trio.testing import wait_all_tasks_blocked
from wsproto.events import CloseConnection, Ping, Pong, TextMessage

from telegraft.harness.chat.workloads.websocket_client import Socket
from telegraft.impl.api.tests.subscription_server import message, subscription_server
from telegraft.impl.chat.service import execute_each
from telegraft.impl.http.limits import BATCH_MAX_MESSAGES
from telegraft.impl.node.service import NotDone


def counted_batches(service, before=None):
    """Return a list that gets the size of each batch that the service executes."""
    sizes = []

    async def execute_many(sends, *, timeout_s):
        sizes.append(len(sends))
        return await (before or execute_each)(service, sends, timeout_s=timeout_s)

    service.execute_many = execute_many
    return sizes


async def opened(service, connect):
    """Return a WebSocket, and a function that sends several frames in one write."""
    stream, written = connect(), []

    async def hold(data):
        written.append(data)

    link = SimpleNamespace(send_all=stream.send_all, receive_some=stream.receive_some)
    socket = Socket(link)
    await socket.open(service.ann)
    link.send_all = hold

    async def send_together(*frames):
        for frame in frames:
            await (socket.send_json(frame) if isinstance(frame, dict) else socket.send(frame))
        await stream.send_all(b"".join(written))
        written.clear()

    return socket, send_together


def frame(chat, *texts):
    return {"messages": [message(chat, text) for text in texts]}


async def statuses(socket, count):
    responses = [json.loads(await socket.receive_text()) for _ in range(count)]
    return [one.get("status") or [each.get("seq", each["status"]) for each in one["outcomes"]] for one in responses]


async def test_frames_share_a_batch_and_keep_their_outcomes(autojump_clock):
    async with subscription_server() as (service, connect):
        sizes, chat = counted_batches(service), service.chat
        socket, send = await opened(service, connect)
        await send(frame(chat, "a"), frame(404, "b"), frame(chat, "c", "a", "d"), frame(chat, "e"))
        assert await statuses(socket, 4) == [[3], [404], [4, 3, 5], [6]]
        assert sizes == [6]


@pytest.mark.parametrize("invalid", [{"messages": []}, frame(2**63, "x")])
async def test_an_invalid_frame_fails_alone_and_in_order(invalid, autojump_clock):
    async with subscription_server() as (service, connect):
        socket, send = await opened(service, connect)
        await send(frame(service.chat, "a"), invalid, frame(service.chat, "b"))
        assert await statuses(socket, 3) == [[3], 422, [4]]


async def test_every_frame_of_a_failed_batch_gets_the_error(autojump_clock):
    async def refuse(_service, sends, *, timeout_s):
        return [NotDone("no-leader", "none")] * len(sends)

    async with subscription_server() as (service, connect):
        sizes = counted_batches(service, refuse)
        socket, send = await opened(service, connect)
        await send(*(frame(service.chat, text) for text in "abc"))
        assert (await statuses(socket, 3), sizes) == ([503] * 3, [3])


@pytest.mark.long
async def test_one_bounded_batch_is_in_flight_at_a_time(autojump_clock):
    released = trio.Event()

    async def held(service, sends, *, timeout_s):
        await released.wait()
        return await execute_each(service, sends, timeout_s=timeout_s)

    async with subscription_server() as (service, connect):
        sizes = counted_batches(service, held)
        socket, send = await opened(service, connect)
        await send(*(frame(service.chat, *(f"{n}.{m}" for m in range(200))) for n in range(3)))
        await wait_all_tasks_blocked()
        assert len(sizes) == 1
        released.set()
        assert [seq for seqs in await statuses(socket, 3) for seq in seqs] == [*range(3, 603)]
        assert sizes == [400, 200]
        assert max(sizes) <= BATCH_MAX_MESSAGES


async def test_frames_before_a_close_are_answered_before_it(autojump_clock):
    async with subscription_server() as (service, connect):
        socket, send = await opened(service, connect)
        text = json.dumps(frame(service.chat, "a"))
        halves = TextMessage(text[:9], message_finished=False), TextMessage(text[9:])
        await send(halves[0], Ping(b"p"), halves[1], CloseConnection(1000, "bye"))
        assert await socket.next() == Pong(b"p")
        assert json.loads((await socket.next()).data)["outcomes"][0]["seq"] == 3
        assert await socket.next() == CloseConnection(1000, "bye")
