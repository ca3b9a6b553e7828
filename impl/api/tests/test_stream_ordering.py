"""Streams stay ordered for any WebSocket input, fragmentation and concurrent writes."""

import json
from collections import Counter
from contextlib import suppress
from itertools import cycle

import pytest
import trio
from hypothesis import given, settings
from hypothesis import strategies as st
from structlog.testing import capture_logs
from trio.testing import MockClock, lockstep_stream_pair
from wsproto.events import BytesMessage, CloseConnection, Ping, Pong, TextMessage

from telegraft.harness.chat.workloads.websocket_client import Socket, SocketClosed
from telegraft.impl.api.tests.subscription_server import message, subscription_server
from telegraft.impl.client.requests import event_of, missed_of
from telegraft.impl.client.subscriptions import _Stream
from telegraft.impl.http.limits import CREDITS_MAX
from telegraft.impl.http.parser import ChunkedBody
from telegraft.impl.http.tests.memory_net import request_bytes
from telegraft.impl.tests.budget import examples

pytestmark = pytest.mark.long

TEXTS = st.lists(
    st.text(st.characters(codec="utf-8"), min_size=1, max_size=9)
    | st.sampled_from(["\n\nevent: end\ndata: {}\n\n", "\r\r", "\u2028data:", "</script>", "\0", '"}]}', ":"]),
    min_size=1,
    max_size=3,
)

STEPS = st.lists(
    st.one_of(
        st.tuples(st.sampled_from(["says", "hears"]), TEXTS),
        st.tuples(st.just("credits"), st.integers(1, 5) | st.integers(1, CREDITS_MAX)),
        st.tuples(
            st.just("refused"), st.text(max_size=5) | st.sampled_from(['{"credits": 0}', '{"messages": []}', "{}"])
        ),
        st.tuples(st.just("control"), st.sampled_from([Ping, Pong])),
        st.tuples(st.just("waits"), st.floats(0.0, 30.0)),
    ),
    max_size=12,
)

CUTS = st.lists(st.integers(1, 60), min_size=1, max_size=5)
"""Bytes in the pieces in which a client's frames arrive, again and again."""


class Cut(trio.abc.SendStream):
    """Writes in pieces of these sizes."""

    def __init__(self, stream, sizes):
        self._stream, self._sizes = stream, cycle(sizes)
        self.receive_some = stream.receive_some

    async def send_all(self, data):
        while data:
            size = next(self._sizes)
            await self._stream.send_all(data[:size])
            data = data[size:]

    async def wait_send_all_might_not_block(self):
        await self._stream.wait_send_all_might_not_block()

    async def aclose(self):
        await self._stream.aclose()


def run(function, *arguments):
    """In virtual time. The server finds no fault with itself."""
    with capture_logs() as logs:
        result = trio.run(function, *arguments, clock=MockClock(autojump_threshold=0))
    assert [entry for entry in logs if entry["log_level"] == "error"] == []
    return result


async def hear(socket, answers, items):
    """All that the node says, until it ends the WebSocket."""
    while True:
        frame = await socket.receive_text()
        if b'"items"' in frame:
            items.extend(missed_of(frame).events)
        else:
            answers.append(json.loads(frame))


async def chat_over_websocket(steps, cuts):
    """(what the answers have to be, the answers, what was posted, what was told, the credits given)."""
    wanted, answers, told, credits_given, numbers = [], [], [], 0, iter(range(1000))
    async with subscription_server() as (service, connect), trio.open_nursery() as nursery:
        socket = Socket(Cut(connect(lockstep_stream_pair), cuts))
        await socket.open(service.ann, "/v1/socket?since=0")
        nursery.start_soon(hear, socket, answers, told)
        for kind, what in steps:
            if kind == "says":
                texts = [message(service.chat, text) | {"txn_id": f"s{next(numbers)}"} for text in what]
                await socket.send_json({"messages": texts})
                wanted.append(len(what))
            elif kind == "hears":
                for text in what:
                    await service.say(text, txn_id=f"h{next(numbers)}")
            elif kind == "credits":
                await socket.send_json({"credits": what})
                credits_given += what
            elif kind == "refused":
                half = len(what) // 2
                await socket.send(TextMessage(what[:half], message_finished=False))
                await socket.send(Ping(b"between"))
                await socket.send(TextMessage(what[half:]))
                wanted.append(0)
            elif kind == "control":
                await socket.send(what(b"here"))
            else:
                await trio.sleep(what)
        await trio.sleep(1)
        nursery.cancel_scope.cancel()
        log = await service.log()
    return wanted, answers, log, told, credits_given


@settings(max_examples=examples(15, 40))
@given(STEPS, CUTS)
def test_websocket_responds_in_order_and_delivers_within_its_credits(steps, cuts):
    wanted, answers, log, told, credits_given = run(chat_over_websocket, steps, cuts)
    assert [len(answer.get("outcomes", ())) for answer in answers] == wanted
    assert all(outcome["status"] == 201 for answer in answers for outcome in answer.get("outcomes", ()))
    assert all("outcomes" in answer or answer["status"] == 422 for answer in answers)
    assert [event.message for event in told] == log[:credits_given]
    said = Counter(text for kind, what in steps if kind in ("says", "hears") for text in what)
    assert Counter(found.text for found in log if found.kind == "text") == said


async def garbage(data, cuts):
    """What a node says to a client that sends these bytes, and whether it goes on serving others."""
    async with subscription_server() as (service, connect):
        stream = Cut(connect(lockstep_stream_pair), cuts)
        socket = Socket(stream)
        await socket.open(service.ann)
        async with trio.open_nursery() as nursery:

            @nursery.start_soon
            async def listen():
                with suppress(SocketClosed, trio.ClosedResourceError):
                    await hear(socket, [], [])

            with suppress(trio.BrokenResourceError):
                await stream.send_all(data)
                await stream.aclose()
            await trio.sleep(60)
            nursery.cancel_scope.cancel()
        assert service.subscriptions.statistics().subscribers == 0
        other = Socket(connect())
        await other.open(service.bob)
        await other.send_json({"credits": 1})
        await service.say("still here")
        return json.loads(await other.receive_text())["items"][0]["text"]


@settings(max_examples=examples(20, 40))
@given(st.binary(max_size=60), CUTS)
def test_invalid_frames_do_not_affect_other_clients(data, cuts):
    assert run(garbage, data, cuts) == "still here"


async def stream_events(texts, cuts):
    """What was posted, and what a client reads of it out of a stream that arrives in these pieces."""
    async with subscription_server() as (service, connect):
        for number, text in enumerate(texts):
            await service.say(text, txn_id=f"{number}")
        stream = connect()
        await stream.send_all(request_bytes("GET", "/v1/events?since=0", Telegraft_User=str(service.ann)))
        data = b""
        log = await service.log()
        while data.count(b'\ndata: {"chat_id"') < len(log):
            data += await stream.receive_some()
        (chunks := ChunkedBody()).add(data.partition(b"\r\n\r\n")[2])
        body = chunks.take()
        return log, body, [found async for found in events_of(body, cuts)]


async def events_of(body, cuts):
    """As the client library reads them."""

    class Response:
        async def aiter_bytes(self):
            left = body
            for size in cycle(cuts):
                if not left:
                    return
                yield left[:size]
                left = left[size:]

    stream = _Stream(Response())
    while (found := await stream.next()) is not None:
        yield found


@settings(max_examples=examples(40))
@given(TEXTS, CUTS)
def test_texts_stay_texts_in_a_stream_of_events(texts, cuts):
    log, body, found = run(stream_events, texts, cuts)
    assert [name for name, _, _ in found] == ["position"] + ["message"] * len(log)
    assert [event_of(data).message for _, _, data in found[1:]] == log
    assert [position for _, position, _ in found[1:]] == [one.message_id for one in log]
    # As the standard splits lines, which browsers do: each of them is one that the node meant.
    lines = body.decode("utf-8").replace("\r\n", "\n").replace("\r", "\n").split("\n")
    assert {line.partition(":")[0] for line in lines} == {"", "retry", "event", "id", "data"}


@pytest.mark.parametrize("last", [CloseConnection(1000), BytesMessage(b"{}")])
def test_close_or_binary_frame_gets_only_a_closing_response(last):
    """Also if the node has had more to say, and the client has not read it."""

    async def heard_at_last():
        async with subscription_server() as (service, connect):
            socket = Socket(connect(lockstep_stream_pair))
            await socket.open(service.ann)
            await socket.send_json({"credits": 100})
            for text in "abc":
                await service.say(text)
                await trio.sleep(1)
            await socket.send(last)
            await trio.sleep(1)
            heard = [await socket.next()]
            while not isinstance(heard[-1], CloseConnection):
                heard.append(await socket.next())
            await trio.sleep(1)
            return [type(event) for event in heard]

    assert run(heard_at_last) == [TextMessage, CloseConnection]
