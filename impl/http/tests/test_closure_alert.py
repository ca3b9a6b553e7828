"""HTTPS connections end with close_notify, unless the response is incomplete."""

from functools import partial

import pytest
import trio

from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.subscription_server import HANDSHAKE, SubscribableService
from telegraft.impl.http.https import Https
from telegraft.impl.http.server import parse_bind, serve
from telegraft.impl.http.tests.memory_net import PlainClient, request_bytes
from telegraft.impl.http.tests.tls import client_context
from telegraft.impl.transport.tls.tests.authority import files

pytestmark = pytest.mark.long

PATIENCE_S = 30


async def connect(nursery, folder, app, shutdown=None):
    """Start a server. Return a stream to it that raises an error if it ends without close_notify."""
    https = Https(files(folder, "localhost"), allow_plain=False)
    address = await nursery.start(partial(serve, app, "127.0.0.1:0", https=https, shutdown=shutdown))
    stream = await trio.open_tcp_stream(*parse_bind(address))
    return trio.SSLStream(stream, client_context(), server_hostname="localhost")


async def read_to_end(stream):
    with trio.fail_after(PATIENCE_S):
        async with stream.transport_stream:
            return b"".join([data async for data in stream])


@pytest.mark.parametrize(
    ("path", "headers", "last"),
    [
        ("/livez", {"Connection": "close"}, b'"alive"}'),
        ("/livez", {}, b'"alive"}'),  # idle at shutdown
        ("/livez", {"Content_Length": "x"}, b'digits."}'),
        ("/v1/events", {}, b"\r\n0\r\n\r\n"),
        ("/v1/socket", HANDSHAKE, b"stopping"),
    ],
)
async def test_the_server_closes_in_order(path, headers, last, nursery, tmp_path):
    service, shutdown = SubscribableService(), trio.Event()
    await service.begin()
    nursery.start_soon(service.subscriptions.run)
    stream = await connect(nursery, tmp_path, create_app(service), shutdown)
    await stream.send_all(request_bytes("GET", path, Telegraft_User=service.ann, **headers))
    first = await stream.receive_some()
    service.subscriptions.close("stopping")
    shutdown.set()
    assert (first + await read_to_end(stream)).endswith(last)


async def test_the_alert_of_a_client_is_answered(nursery, tmp_path):
    stream = await connect(nursery, tmp_path, create_app(SubscribableService()))
    await PlainClient(stream).ask(request_bytes("GET", "/livez"))
    with trio.fail_after(PATIENCE_S):
        async with stream.transport_stream:
            await stream.unwrap()


async def test_an_incomplete_response_has_no_alert(nursery, tmp_path):
    async def app(scope, receive, send):
        await send({"type": "http.response.start", "status": 200, "headers": []})
        await send({"type": "http.response.body", "body": b"half", "more_body": True})

    stream = await connect(nursery, tmp_path, app)
    await stream.send_all(b"GET / HTTP/1.0\r\n\r\n")
    with pytest.raises(trio.BrokenResourceError):
        await read_to_end(stream)
