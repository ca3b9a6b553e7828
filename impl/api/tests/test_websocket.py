"""WebSocket authorization, encryption, frames and termination."""

import json
from dataclasses import replace
from functools import partial

import pytest
import trio
from hypothesis import given, settings
from hypothesis import strategies as st
from wsproto.events import CloseConnection, Ping, Pong, TextMessage
from wsproto.frame_protocol import Opcode

from telegraft.harness.chat.workloads.websocket_client import Socket, SocketClosed
from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.subscription_server import (
    HANDSHAKE,
    SubscribableService,
    heard,
    message,
    subscription_server,
)
from telegraft.impl.api.tests.virtual_time import in_virtual_time
from telegraft.impl.chat import commands
from telegraft.impl.chat.secrets import digest_of
from telegraft.impl.http.header_formats import token_of
from telegraft.impl.http.https import Https
from telegraft.impl.http.limits import BATCH_MAX_BYTES
from telegraft.impl.http.server import parse_bind, serve
from telegraft.impl.http.tests.memory_net import PlainClient, request_bytes
from telegraft.impl.http.tests.tls import encrypted
from telegraft.impl.runtime.limits import DEFAULT_LIMITS
from telegraft.impl.tests.budget import examples
from telegraft.impl.transport.tls.tests.authority import files


@pytest.mark.long
async def test_a_web_socket_is_encrypted_where_requests_are(tmp_path):
    service = SubscribableService()
    await service.begin()
    https = Https(files(tmp_path, "localhost"), allow_plain=False)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(service.subscriptions.run)
        address = parse_bind(await nursery.start(partial(serve, create_app(service), "127.0.0.1:0", https=https)))
        async with await trio.open_tcp_stream(*address) as plain:
            with pytest.raises(SocketClosed, match="400"):
                await Socket(plain).open(service.ann)
        async with encrypted(await trio.open_tcp_stream(*address)) as stream:
            socket = Socket(stream)
            await socket.open(service.ann)
            await socket.send_json({"messages": [message(service.chat, "a")]})
            assert json.loads(await socket.receive_text())["outcomes"][0]["status"] == 201
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({}, 101),  # a program
        ({"Origin": "http://127.0.0.1:8102"}, 101),  # the page that the node serves
        ({"Origin": "http://127.0.0.1:3000"}, 403),
        ({"Origin": "https://elsewhere.example"}, 403),
        ({"Origin": "null"}, 403),
        ({"Sec_Fetch_Site": "cross-site"}, 403),
    ],
)
async def test_only_programs_and_pages_of_the_cluster_open_a_web_socket(headers, status, autojump_clock):
    async with subscription_server() as (service, connect):
        stream = connect()
        asked = request_bytes("GET", "/v1/socket", Telegraft_User=str(service.ann), **HANDSHAKE, **headers)
        await stream.send_all(asked)
        assert (await stream.receive_some()).startswith(b"HTTP/1.1 %d " % status)


async def test_a_socket_with_progress_reports_its_position_at_first_and_when_idle(autojump_clock):
    async with subscription_server() as (service, connect):
        [before] = await service.say("before")
        socket = Socket(connect())
        await socket.open(service.ann, "/v1/socket?progress=true")
        assert await heard(socket) == {"progress": {"position": str(before), "epoch": "0"}}
        await service.say("waits for credits")
        assert await heard(socket) == {"progress": {"position": str(before), "epoch": "0"}}


async def test_a_socket_with_progress_skips_a_long_backlog(autojump_clock):
    limits = replace(DEFAULT_LIMITS, read_events=2, skip_events=2)
    async with subscription_server(limits) as (service, connect):
        ids = await service.say(*"abcdef")
        socket = Socket(connect())
        await socket.open(service.ann, f"/v1/socket?progress=true&since={ids[0]}")
        await socket.send_json({"credits": 100})
        assert (await heard(socket))["progress"]["position"] == str(ids[0])
        assert [item["text"] for item in (await heard(socket))["items"]] == ["b", "c"]
        assert await heard(socket) == {"gap": {"after": str(ids[2]), "position": str(ids[-1])}}
        await service.say("g")
        assert (await heard(socket))["items"][0]["text"] == "g"


async def test_a_socket_with_progress_gets_long_messages_in_small_pages(autojump_clock):
    async with subscription_server() as (service, connect):
        first, *ids = [(await service.say("x" * 4000, txn_id=f"t{number}"))[0] for number in range(13)]
        socket = Socket(connect())
        await socket.open(service.ann, f"/v1/socket?progress=true&since={first}")
        await socket.send_json({"credits": 100})
        await heard(socket)
        received = []
        while len(received) < len(ids):
            page = await heard(socket)
            received += [int(item["message_id"]) for item in page["items"]]
            assert len(page["items"]) <= 4
            assert int(page["position"]) == received[-1]
        assert received == ids


async def log_in_administrator(service):
    """Make the service require login, and return a user's id, session id and token."""
    secret = "s" * 43
    await service.do(commands.Register("t", "cid", "hash"))
    cid = (await service.do(commands.FindAccount("cid"))).user_id
    session = (await service.do(commands.LogIn(cid, "hash", digest_of(secret), ""))).session_id
    await service.do(commands.SetAdministrator(cid, cid, True))
    return cid, session, token_of(session, secret)


@pytest.mark.parametrize(
    ("path", "offered", "status"),
    [
        ("/v1/socket", "telegraft, telegraft.bearer.TOKEN", 101),
        ("/v1/socket", "telegraft.bearer.TOKEN,other,telegraft", 101),
        ("/v1/socket", "telegraft.bearer.TOKEN", 422),
        ("/v1/socket", "telegraft, telegraft.bearer.TOKENx", 401),
        ("/v1/socket", "telegraft, telegraft.bearer.TOKEN, telegraft.bearer.TOKEN", 401),
        ("/v1/socket", "telegraft", 401),
        ("/v1/socket?token=TOKEN", "telegraft", 400),
        ("/v1/events", "telegraft, telegraft.bearer.TOKEN", 401),
    ],
)
async def test_a_browser_sends_its_token_as_a_subprotocol(path, offered, status, autojump_clock):
    async with subscription_server() as (service, connect):
        _, _, token = await log_in_administrator(service)
        stream = connect()
        asked = request_bytes("GET", path, Sec_WebSocket_Protocol=offered, **HANDSHAKE)
        await stream.send_all(asked.replace(b"TOKEN", token.encode()))
        response = (await stream.receive_some()).decode()
        assert response.startswith(f"HTTP/1.1 {status} ")
        assert ("\r\nsec-websocket-protocol: telegraft\r\n" in response) == (status == 101)
        assert token not in response


async def test_an_unknown_subprotocol_is_not_selected(autojump_clock):
    async with subscription_server() as (service, connect):
        stream = connect()
        headers = HANDSHAKE | {"Telegraft_User": service.ann, "Sec_WebSocket_Protocol": "other"}
        await stream.send_all(request_bytes("GET", "/v1/socket", **headers))
        response = await stream.receive_some()
        assert response.startswith(b"HTTP/1.1 101 ")
        assert b"sec-websocket-protocol" not in response


async def test_a_web_socket_needs_a_session_and_ends_with_it(autojump_clock):
    async with subscription_server() as (service, connect):
        cid, session, token = await log_in_administrator(service)
        with pytest.raises(SocketClosed, match="401"):
            await Socket(connect()).open(cid)
        socket = Socket(connect())
        await socket.open(cid, token=token)
        await service.do(commands.WriteInSession(session, commands.EndSession(cid, session)))
        with pytest.raises(SocketClosed, match="session-ended"), trio.fail_after(60):
            await socket.receive_text()


@pytest.mark.parametrize("path", ["/v1/socket", "/v1/events", "/v1/sync"])
async def test_a_refused_subscription_leaves_no_subscriber(path, autojump_clock):
    """Otherwise the user would stay online, and the node would record changes for nobody."""
    async with subscription_server() as (service, connect):
        service.subscriptions.close("stopping")
        stream = connect()
        await stream.send_all(request_bytes("GET", path, Telegraft_User=str(service.ann), **HANDSHAKE))
        assert (await stream.receive_some()).startswith(b"HTTP/1.1 503 ")
        assert not service.subscriptions.has_subscribers()


async def test_a_request_without_a_handshake_opens_no_web_socket(autojump_clock):
    async with subscription_server() as (service, connect):
        ask = {"Telegraft_User": str(service.ann)}
        answer = await PlainClient(connect()).ask(request_bytes("GET", "/v1/socket", **ask))
        assert (answer.status, answer.headers["upgrade"]) == (426, "websocket")


@pytest.mark.long
async def test_a_web_socket_takes_messages_and_gives_as_many_as_it_has_credits_for(autojump_clock):
    async with subscription_server() as (service, connect):
        socket = Socket(connect())
        await socket.open(service.ann)
        await socket.send_json({"messages": [message(service.chat, text) for text in "abcd"]})
        assert [one["seq"] for one in (await heard(socket))["outcomes"]] == [3, 4, 5, 6]
        await socket.send_json({"credits": 3})
        told = [await heard(socket)]
        while sum(len(news["items"]) for news in told) < 3:
            told.append(await heard(socket))
        assert [item["text"] for news in told for item in news["items"]] == ["a", "b", "c"]
        with trio.move_on_after(DEFAULT_LIMITS.stream_keep_alive_s - 1) as scope:
            await socket.next()
        assert scope.cancelled_caught
        assert isinstance(await socket.next(), Ping)
        await socket.send_json({"messages": [message(service.chat, "e")]})
        assert (await heard(socket))["outcomes"][0]["status"] == 201
        await socket.send_json({"credits": 9})
        news = await heard(socket)
        assert [item["text"] for item in news["items"]] == ["d", "e"]
        service.subscriptions.close("stopping")
        assert (await socket.next()).reason == "stopping"


async def test_a_web_socket_reports_who_is_present_if_it_was_asked_to(autojump_clock):
    async with subscription_server() as (service, connect):
        socket = Socket(connect())
        await socket.open(service.ann, "/v1/socket?people=true")
        people = {"chat_id": str(service.chat), "here": [str(service.ann)], "typing": []}
        assert json.loads(await socket.receive_text()) == {"people": [people]}


@pytest.mark.parametrize(
    ("frame", "detail"),
    [
        ({"credits": 0}, "credits: input should be greater than or equal to 1"),
        ({"credits": 1, "since": 2}, "since: unknown field; remove it"),
        ({"else": 1}, "messages: missing; else: unknown field; remove it"),
    ],
)
async def test_refused_frame_gets_a_specific_error(frame, detail, autojump_clock):
    async with subscription_server() as (service, connect):
        socket = Socket(connect())
        await socket.open(service.ann)
        await socket.send_json(frame)
        assert (await heard(socket))["detail"] == detail


async def test_endless_or_invalid_frame_closes_the_websocket(autojump_clock):
    async with subscription_server() as (service, connect):
        for data in (TextMessage("x" * (BATCH_MAX_BYTES + 1), message_finished=False), b"GET / HTTP/1.1\r\n\r\n"):
            stream = connect()
            socket = Socket(stream)
            await socket.open(service.ann)
            await (stream.send_all(data) if isinstance(data, bytes) else socket.send(data))
            assert isinstance(await socket.next(), CloseConnection)
        while service.subscriptions.statistics().subscribers:
            await trio.sleep(0.1)


MAX_MESSAGE_BYTES = 128 * 1024


def frame(opcode, payload, *, is_final=True):
    """Encode a client's frame. Its mask is zero, which leaves the payload as it is."""
    length = bytes([0x80 | min(len(payload), 127)])
    if len(payload) >= 2**16:
        length = b"\xff" + len(payload).to_bytes(8)
    elif len(payload) > 125:
        length = b"\xfe" + len(payload).to_bytes(2)
    return bytes([opcode | 0x80 if is_final else opcode]) + length + bytes(4) + payload


def batch(chat, *texts):
    return json.dumps({"messages": [message(chat, text) for text in texts]}).encode()


def in_pieces(payload):
    first = frame(Opcode.TEXT, payload[:9], is_final=False)
    return first + frame(Opcode.PING, b"a") + frame(Opcode.CONTINUATION, payload[9:])


def exchanges(chat):
    """Return frames by name, with their answers: a pong's payload, the statuses of messages or the invalid fields."""
    return {
        "three": (frame(Opcode.TEXT, batch(chat, "a", "b", "c")), [[201] * 3]),
        "unknown chat": (frame(Opcode.TEXT, batch(1, "a")), [[404]]),
        "pieces": (in_pieces(batch(chat, "d")), [b"a", [201]]),
        "longest": (in_pieces(batch(chat, "e").ljust(MAX_MESSAGE_BYTES)), [b"a", [201]]),
        "ping": (frame(Opcode.PING, b"p" * 125), [b"p" * 125]),
        "pong": (frame(Opcode.PONG, b"unasked"), []),
        "most credits": (frame(Opcode.TEXT, b'{"credits":1000000}'), []),
        "no credits": (frame(Opcode.TEXT, b'{"credits":0}'), [["credits"]]),
        "too many credits": (frame(Opcode.TEXT, b'{"credits":1000001}'), [["credits"]]),
        "not JSON": (frame(Opcode.TEXT, b"{"), [["body"]]),
        "no messages": (frame(Opcode.TEXT, batch(chat)), [["messages"]]),
        "large id": (frame(Opcode.TEXT, batch(2**63, "a")), [["messages.0.chat_id"]]),
        "empty text": (frame(Opcode.TEXT, batch(chat, "a", "")), [["messages.1.text"]]),
    }


ENDINGS = {
    4001: frame(Opcode.CLOSE, (4001).to_bytes(2) + b"bye"),
    1002: frame(Opcode.CONTINUATION, b"{}"),
    1003: frame(Opcode.BINARY, b"{}"),
    1007: frame(Opcode.TEXT, b"\xff"),
    1009: frame(Opcode.TEXT, b" " * (MAX_MESSAGE_BYTES + 1)),
}


async def answers_until_closed(socket):
    answers = []
    while not isinstance(event := await socket.next(), CloseConnection):
        if isinstance(event, Pong):
            answers.append(bytes(event.payload))
        elif "outcomes" in (reply := json.loads(event.data)):
            answers.append([outcome["status"] for outcome in reply["outcomes"]])
        elif "items" not in reply:
            answers.append([error["field"] for error in reply["errors"]])
    return answers, event


@pytest.mark.long
@pytest.mark.parametrize("code", ENDINGS)
@settings(max_examples=examples(4))
@given(st.permutations(list(exchanges(1))), st.integers(1, 500))
@in_virtual_time
async def test_frames_in_any_order_are_answered_in_order_until_one_closes_the_socket(code, names, cut):
    async with subscription_server() as (service, connect):
        stream = connect()
        socket = Socket(stream)
        await socket.open(service.ann)
        by_name = exchanges(service.chat)
        sent = [by_name[name] for name in (*names, "three")]
        data = b"".join(frames for frames, _ in sent) + ENDINGS[code] + frame(Opcode.TEXT, batch(service.chat, "late"))
        await stream.send_all(data[:cut])
        await trio.sleep(0.1)
        await stream.send_all(data[cut:])
        answers, close = await answers_until_closed(socket)

        expected = [answer for _, due in sent for answer in due]
        for kind in (bytes, list):  # a pong may overtake a response
            assert [one for one in answers if type(one) is kind] == [one for one in expected if type(one) is kind]
        assert close.code == code
        assert close.reason == "bye" or code < 4000
        assert sorted(one.text for one in await service.log() if one.kind == "text") == list("abcde")
