"""The server over TLS: in memory for timeouts, and on real sockets for plaintext clients."""

import ssl
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial

import pytest
import trio
from structlog.testing import capture_logs

from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.fake_service import FakeService
from telegraft.impl.http.counters import HttpCounters
from telegraft.impl.http.https import Https
from telegraft.impl.http.responses import CompleteResponse
from telegraft.impl.http.server import parse_bind, serve, serve_on
from telegraft.impl.http.tests.applications import Responding
from telegraft.impl.http.tests.assertions import assert_only_get_has_a_body
from telegraft.impl.http.tests.memory_net import MemoryListener, PlainClient, request_bytes
from telegraft.impl.http.tests.tls import client_context, encrypted
from telegraft.impl.runtime.limits import Limits
from telegraft.impl.runtime.tests.garbage import leaving_no_cycles
from telegraft.impl.transport.stream import DirectStream
from telegraft.impl.transport.tls.session import Session
from telegraft.impl.transport.tls.tests.authority import files

LIMITS = Limits(send_timeout_s=7.0, graceful_timeout_s=3.0, keep_alive_timeout_s=20.0)
STATUS = request_bytes("GET", "/v1/status")


class Running:
    """A server under test, over connections in memory."""

    def __init__(self):
        self.listener = MemoryListener()
        self.shutdown = trio.Event()
        self.counters = HttpCounters()

    def connect(self):
        return self.listener.connect()[0]


@asynccontextmanager
async def serving(folder, app=None, **limits):
    running = Running()
    https = Https(files(folder, "localhost"), allow_plain=False)
    how = {
        "shutdown": running.shutdown,
        "limits": replace(LIMITS, **limits),
        "counters": running.counters,
        "https": https,
    }
    async with trio.open_nursery() as nursery:
        await nursery.start(partial(serve_on, app or create_app(FakeService()), [running.listener], **how))
        yield running
        running.shutdown.set()


async def flood(scope, receive, send):
    """Answers for ever."""
    await send({"type": "http.response.start", "status": 200, "headers": []})
    while True:
        await send({"type": "http.response.body", "body": b"x" * 65_536, "more_body": True})


@pytest.mark.long
async def test_requests_follow_each_other_over_tls(tmp_path, autojump_clock):
    schemes = []

    async def app(scope, receive, send):
        schemes.append(scope["scheme"])
        await create_app(FakeService())(scope, receive, send)

    async with serving(tmp_path, app) as server:
        client = PlainClient(encrypted(server.connect()))
        for _ in range(3):
            assert (await client.ask(STATUS)).json["node_id"] == 2
    assert schemes == ["https"] * 3


async def test_a_handshake_that_never_ends_is_an_idle_connection(tmp_path, autojump_clock):
    async with serving(tmp_path) as server:
        silent, slow = server.connect(), server.connect()
        await slow.send_all(b"\x16\x03\x01")
        for stream in (silent, slow):
            assert await PlainClient(stream).is_closed()
        assert LIMITS.keep_alive_timeout_s <= trio.current_time() <= LIMITS.keep_alive_timeout_s + 1


@pytest.mark.long
async def test_a_client_that_stops_reading_is_dropped(tmp_path, autojump_clock):
    async with serving(tmp_path, flood) as server:
        carrier, _ = server.listener.connect_lockstep()
        client = encrypted(carrier)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(client.send_all, STATUS)
        while not server.counters.stalled_connections:
            await trio.sleep(1)
        assert trio.current_time() <= LIMITS.send_timeout_s + 1


@pytest.mark.long
async def test_a_server_stops_in_order(tmp_path, autojump_clock):
    """A request in progress gets its response, an idle connection ends."""
    go_on = trio.Event()

    async def slow(scope, receive, send):
        await go_on.wait()
        await create_app(FakeService())(scope, receive, send)

    async with serving(tmp_path, slow) as server:
        idle, busy = PlainClient(encrypted(server.connect())), PlainClient(encrypted(server.connect()))
        await idle.stream.do_handshake()
        async with trio.open_nursery() as nursery:
            answers = []

            async def ask():
                answers.append(await busy.ask(STATUS))

            nursery.start_soon(ask)
            await trio.sleep(1)
            server.shutdown.set()
            assert await idle.is_closed()
            go_on.set()
        assert answers[0].status == 200
        assert await busy.is_closed()


@pytest.mark.long
async def test_a_response_that_the_kernel_has_no_room_for_arrives_complete(tmp_path):
    content = bytes(range(256)) * 16 * 1024

    async def handler(head, body):
        return CompleteResponse(200, b"", body + content)

    https = Https(files(tmp_path, "localhost"), allow_plain=False)
    async with trio.open_nursery() as nursery:
        address = await nursery.start(partial(serve, Responding(handler), "127.0.0.1:0", https=https))
        async with encrypted(await trio.open_tcp_stream(*parse_bind(address))) as stream:
            client = PlainClient(stream)
            for body in (b"short", b"of several records" * 2000):
                assert (await client.ask(request_bytes("PUT", "/", body))).body == body + content
        nursery.cancel_scope.cancel()


@pytest.mark.long
async def test_a_client_without_a_slot_gets_an_error(tmp_path, autojump_clock):

    async def never(scope, receive, send):
        await trio.sleep_forever()

    async with serving(tmp_path, never, connections_max=1) as server:
        busy, refused = encrypted(server.connect()), PlainClient(encrypted(server.connect()))
        await busy.send_all(STATUS)
        answer = await refused.ask(STATUS)
        assert (answer.status, answer.json["reason"]) == (503, "overloaded")


@pytest.mark.long
async def test_non_tls_bytes_close_the_connection(tmp_path, autojump_clock):
    with capture_logs() as said:
        async with serving(tmp_path) as server:
            carrier = server.connect()
            client = PlainClient(encrypted(carrier))
            assert (await client.ask(STATUS)).status == 200
            await carrier.send_all(b"no TLS at all")
            assert await client.is_closed()
            assert trio.current_time() < LIMITS.keep_alive_timeout_s
    assert [line["event"] for line in said] == ["TLS with a client failed"]


@pytest.mark.long
@pytest.mark.parametrize("allow_plain", [False, True])
async def test_plain_http_on_the_https_port_is_rejected_unless_allowed(tmp_path, allow_plain):
    async def handler(head, body):
        return CompleteResponse(200, b"", b"")

    https = Https(files(tmp_path, "localhost"), allow_plain=allow_plain)
    async with trio.open_nursery() as nursery:
        address = await nursery.start(partial(serve, Responding(handler), "127.0.0.1:0", https=https))
        async with await trio.open_tcp_stream(*parse_bind(address)) as plain:
            client = PlainClient(plain)
            answer = await client.ask(STATUS)
            if allow_plain:
                assert (answer.status, (await client.ask(STATUS)).status) == (200, 200)
            else:
                assert answer.status == 400
                assert "This port requires HTTPS" in answer.json["detail"]
                assert await client.is_closed()
        async with encrypted(await trio.open_tcp_stream(*parse_bind(address))) as secure:
            assert (await PlainClient(secure).ask(STATUS)).status == 200
        nursery.cancel_scope.cancel()


@pytest.mark.long
async def test_certificate_refused_by_clients_is_logged(tmp_path, autojump_clock):
    """Once for all that do within a minute."""
    with capture_logs() as said:
        async with serving(tmp_path) as server:
            for _ in range(3):
                stranger = DirectStream(server.connect(), Session(client_context(), print, dialed="elsewhere"))
                with pytest.raises(trio.BrokenResourceError):
                    await stranger.handshake()
                await stranger.aclose()
    assert [(line["who"], line["reason"]) for line in said] == [("clients", "bad certificate")]


@pytest.mark.long
async def test_the_rejection_of_a_plain_head_request_has_no_body(tmp_path, autojump_clock):
    async with serving(tmp_path) as server:
        await assert_only_get_has_a_body(server.connect, request_bytes("", "/"), 400)


@pytest.mark.long
async def test_tls_1_2_client_completes_its_handshake_and_is_answered(tmp_path, autojump_clock):
    context = client_context()
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    async with serving(tmp_path) as server:
        stream = trio.SSLStream(server.connect(), context, server_hostname="localhost")
        assert (await PlainClient(stream).ask(STATUS)).json["node_id"] == 2
        assert stream.version() == "TLSv1.2"


async def test_connection_that_ends_with_a_damaged_record_leaves_no_cycle(tmp_path, autojump_clock):
    async with serving(tmp_path) as server:
        with leaving_no_cycles():
            inner = server.connect()
            assert (await PlainClient(encrypted(inner)).ask(STATUS)).status == 200
            await inner.send_all(b"\x17\x03\x03\x00\x20" + bytes(32))
            await trio.sleep(1)
            assert server.counters.open_connections == 0
