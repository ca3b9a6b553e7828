"""WebSocket authorization, encryption and termination."""

import json
from functools import partial

import pytest
import trio

from harness.chat.workloads.websocket_client import Socket, SocketClosed
from impl.api.app import create_app
from impl.api.tests.subscription_server import HANDSHAKE, SubscribableService, message, subscription_server
from impl.chat import commands
from impl.chat.secrets import digest_of
from impl.http.header_formats import token_of
from impl.http.https import Https
from impl.http.server import parse_bind, serve
from impl.http.tests.memory_net import request_bytes
from impl.http.tests.tls import encrypted
from impl.transport.tls.tests.authority import files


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
