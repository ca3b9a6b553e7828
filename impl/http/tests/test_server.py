"""The server over connections in memory and in virtual time: requests, bounds, and the end.

The tests speak HTTP/1.1 to the chat's API and know the server by ``serve_on`` alone, whatever protocol library it uses.
"""

import errno
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial

import h11
import msgspec
import pytest
import trio
from structlog.testing import capture_logs

from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.fake_service import FakeCluster, FakeService
from telegraft.impl.http import limits
from telegraft.impl.http.connection_limiter import IDLE_MIN_S, POLL_S
from telegraft.impl.http.counters import HttpCounters
from telegraft.impl.http.server import serve_on, within_open_files
from telegraft.impl.http.tests.memory_net import MemoryListener, PlainClient, request_bytes
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits
from telegraft.impl.runtime.processes.file_limit import RESERVED_FILES

LIMITS = Limits(send_timeout_s=7.0, graceful_timeout_s=3.0, keep_alive_timeout_s=20.0)

PROBLEM = "urn:telegraft:problem:"
STATUS = request_bytes("GET", "/v1/status")
SEND = request_bytes("PUT", "/v1/chats/9/messages/t", b'{"text":"hello"}')


class Running:
    """A server under test."""

    def __init__(self, listener):
        self.listener = listener
        self.shutdown = trio.Event()
        self.stopped_at = None
        self.counters = HttpCounters()

    def connect(self):
        return PlainClient(self.listener.connect()[0])

    async def stall(self, nursery):
        """Connect a client that never reads. Return the server's end once the response is being written."""
        client, side = self.listener.connect_lockstep()
        nursery.start_soon(client.send_all, STATUS)
        await trio.testing.wait_all_tasks_blocked()
        return side


@asynccontextmanager
async def serving(service=None, server_limits=LIMITS, listener=None, app=None, **parts):
    """The chat's API over ``service``, or another application, served until the end of the block."""
    running = Running(listener or MemoryListener())
    app = app or create_app(service or FakeService(), **parts)
    async with trio.open_nursery() as nursery:

        async def run(task_status):
            how = {"shutdown": running.shutdown, "limits": server_limits, "counters": running.counters}
            await serve_on(app, [running.listener], **how, task_status=task_status)
            running.stopped_at = trio.current_time()

        await nursery.start(run)
        yield running
        running.shutdown.set()


# --- requests ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("target", "txn_id"),
    [
        ("/v1/chats/9/messages/a%2Fb%25%3F", "a/b%?"),
        ("http://test/v1/chats/9/messages/http%3A%2F%2Fa%2Fb", "http://a/b"),  # as for a proxy
    ],
)
async def test_a_percent_encoded_transaction_id_arrives_decoded(target, txn_id, autojump_clock):
    service = FakeService()
    async with serving(service) as server:
        assert (await server.connect().ask(request_bytes("PUT", target, b'{"text":"hello"}'))).status == 201
    assert [command.txn_id for command in service.commands] == [txn_id]


@pytest.mark.parametrize("target", ["http://test/v1/status", "HTTP://other:80/v1/status", "https://[::1]/v1/status"])
async def test_a_request_may_name_an_absolute_url(target, autojump_clock):
    async with serving() as server:
        client = server.connect()
        assert (await client.ask(request_bytes("GET", target))).json["node_id"] == 2
        answer = await client.ask(request_bytes("GET", target + "?x=1"))
        assert answer.json["type"] == PROBLEM + "unknown-parameter"
        root = await client.ask(request_bytes("GET", "/"))
        assert (await client.ask(request_bytes("GET", "http://test"))).body == root.body


@pytest.mark.parametrize("upgrade", ["h2c", "websocket"])
async def test_an_offer_to_upgrade_is_ignored(upgrade, autojump_clock):
    async with serving() as server:
        asked = request_bytes("GET", "/v1/status", Upgrade=upgrade, Connection="Upgrade", HTTP2_Settings="AAMAAABk")
        assert (await server.connect().ask(asked)).status == 200


async def test_an_error_that_the_application_does_not_answer_is_a_problem_all_the_same(autojump_clock):
    """Here the headers that every response has cannot be made."""
    service = FakeService()
    service.current = None
    with capture_logs() as logged:
        async with serving(service) as server:
            client = server.connect()
            for _ in range(2):
                answer = await client.ask(SEND)
                assert (answer.status, answer.json["type"]) == (500, PROBLEM + "internal-error")
                assert answer.headers["cache-control"] == "no-store"
    assert {entry["log_level"] for entry in logged} == {"error"}


async def test_an_error_of_the_server_ends_its_connection_only(autojump_clock):
    async with serving() as server:
        with capture_logs() as logged:
            client, side = server.listener.connect()

            async def fail(max_bytes=None):
                raise RuntimeError("a bug")

            side.receive_some = fail
            assert await PlainClient(client).is_closed()
            await trio.testing.wait_all_tasks_blocked()
        assert [entry["event"] for entry in logged] == ["connection failed"]
        assert (await server.connect().ask(STATUS)).status == 200
        assert server.counters.statistics().failed_connections == 1


@pytest.mark.parametrize("number", [errno.EINVAL, errno.ENOTCONN])
async def test_an_error_of_accept_is_retried(number, autojump_clock):
    errors = [OSError(number, "reset")] * 3

    class Failing(MemoryListener):
        async def accept(self):
            if errors:
                raise errors.pop()
            return await super().accept()

    with capture_logs() as logged:
        async with serving(listener=Failing()) as server:
            assert (await server.connect().ask(STATUS)).status == 200
    assert [entry["event"] for entry in logged] == ["cannot accept a connection, retrying"]


@pytest.mark.parametrize("sent", [b"", b"GARBAGE\r\n\r\n", SEND[:-3]], ids=["idle", "rejected", "incomplete"])
async def test_an_error_of_close_does_not_end_the_server(sent, autojump_clock):
    async with serving() as server:
        client, side = server.listener.connect()
        close = side.aclose

        async def fail():
            with trio.CancelScope(shield=True):
                await close()
            raise OSError(errno.ENOTCONN, "reset")

        side.aclose = fail
        await client.send_all(sent)
        await trio.sleep(2 * LIMITS.keep_alive_timeout_s)
        assert side.closed_at is not None
        assert (await server.connect().ask(STATUS)).status == 200


# --- what is not HTTP/1.1 ----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("sent", "status", "type_"),
    [
        (b"GARBAGE\r\n\r\n", 400, "malformed-request"),
        (b"GET / HTTP/1.1\r\n\r\n", 400, "malformed-request"),  # no Host
        (b"GET /\xff HTTP/1.1\r\nHost: a\r\n\r\n", 400, "malformed-request"),
        (b"GET / HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n", 400, "malformed-request"),
        (b"GET / HTTP/1.1\r\nHost: a\r\nX: " + b"x" * 20_000, 431, "headers-too-large"),
        (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", 400, "malformed-request"),
        (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03 TLS \r\n\r\n", 400, "malformed-request"),
    ],
    ids=["garbage", "no host", "bad path", "two lengths", "headers", "HTTP/2", "TLS"],
)
async def test_non_http_bytes_get_a_problem(sent, status, type_, autojump_clock):
    async with serving() as server:
        client = server.connect()
        answer = await client.ask(sent)
        assert (answer.status, answer.json["type"]) == (status, PROBLEM + type_)
        assert answer.headers["content-type"] == "application/problem+json"
        assert answer.headers["cache-control"] == "no-store"
        assert await client.is_closed()


async def test_the_head_of_a_request_has_the_limit_that_is_stated(autojump_clock):
    """Also when it comes in one piece."""
    room = DEFAULT_LIMITS.head_max_bytes - len(request_bytes("GET", "/v1/status", X=""))
    async with serving() as server:
        assert (await server.connect().ask(request_bytes("GET", "/v1/status", X="x" * room))).status == 200
        for size in (room + 1, 60_000):
            client = server.connect()
            answer = await client.ask(request_bytes("GET", "/v1/status", X="x" * size))
            assert (answer.status, answer.json["type"]) == (431, PROBLEM + "headers-too-large")
            assert f"{DEFAULT_LIMITS.head_max_bytes:,} bytes" in answer.json["detail"]
            assert await client.is_closed()


# --- bodies ------------------------------------------------------------------------------------------------------


def chunked(pieces, size):
    return (b"%x\r\n" % size + b" " * size + b"\r\n") * pieces + b"0\r\n\r\n"


async def test_unread_fragmented_body_does_not_hang_the_connection(autojump_clock):
    async def slow(scope, receive, send):
        await trio.sleep(5.0)
        await send({"type": "http.response.start", "status": 200, "headers": [(b"content-length", b"0")]})
        await send({"type": "http.response.body", "body": b""})

    async with serving(app=slow) as server:
        client = server.connect()
        with trio.fail_after(1000):
            for _ in range(2):
                asked = request_bytes("PUT", "/", chunked(1000, 1), Transfer_Encoding="chunked")
                assert (await client.ask(asked)).status == 200


@pytest.mark.parametrize("has_end", [True, False])
async def test_a_body_that_is_too_large_is_refused(has_end, autojump_clock):
    """One that is somewhat too large is read to its end, so that the client, still writing, sees the refusal."""
    pieces = limits.BODY_DRAIN_MAX_BYTES // 65_536 + 2
    endless = chunked(pieces, 65_536).removesuffix(b"0\r\n\r\n")
    path = "/v1/chats/9/messages/t"
    async with serving() as server:
        client = server.connect()
        answer = await client.ask(
            request_bytes("PUT", path, b" " * (limits.BODY_MAX_BYTES + 1))
            if has_end
            else request_bytes("PUT", path, endless, Transfer_Encoding="chunked")
        )
        assert (answer.status, answer.json["type"]) == (413, PROBLEM + "body-too-large")
        assert await client.is_closed()


@pytest.mark.parametrize("part", ["head", "body"])
async def test_a_request_that_trickles_is_given_up(part, autojump_clock):
    head = request_bytes("PUT", "/v1/chats/9/messages/t", Content_Length="1000")
    async with serving() as server, trio.open_nursery() as nursery:
        client = server.connect()

        async def trickle():
            if part == "body":
                await client.stream.send_all(head)
            for byte in head[:-4] if part == "head" else b" " * 1000:
                await client.stream.send_all(bytes([byte]))
                await trio.sleep(1)

        nursery.start_soon(trickle)
        if part == "head":
            assert await client.is_closed()
            assert trio.current_time() == pytest.approx(LIMITS.keep_alive_timeout_s)
        else:
            assert (await client.answer()).status == 408
            assert trio.current_time() == pytest.approx(limits.BODY_TIMEOUT_S)
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(("pause_s", "status"), [(4, 201), (8, 408)])
async def test_a_body_may_take_as_long_as_the_slowest_link_needs(pause_s, status, autojump_clock):
    pieces = [b" " * 4 * limits.MIN_BYTES_PER_S] * 10 + [b'{"text": "a"}']
    head = request_bytes("PUT", "/v1/chats/9/messages/t", Content_Length=str(sum(map(len, pieces))))
    async with serving() as server, trio.open_nursery() as nursery:
        client = server.connect()

        async def send():
            for piece in head, *pieces:
                await client.stream.send_all(piece)
                await trio.sleep(pause_s)

        nursery.start_soon(send)
        assert (await client.answer()).status == status
        nursery.cancel_scope.cancel()


# --- time --------------------------------------------------------------------------------------------------------


async def test_a_client_that_leaves_frees_its_slot(autojump_clock):
    async with serving(server_limits=replace(LIMITS, connections_max=1)) as server:
        for _ in range(3):
            stream, side = server.listener.connect()
            assert (await PlainClient(stream).ask(STATUS)).status == 200
            await stream.aclose()
            await trio.testing.wait_all_tasks_blocked()
            assert side.closed_at == pytest.approx(0.0)
        assert server.counters.statistics().evicted_connections == 0


async def test_a_slow_reader_of_a_long_answer_is_not_dropped(autojump_clock):
    """The deadline is for one piece, not for the whole."""
    cluster = FakeCluster()
    async with serving(cluster=cluster) as server, trio.open_nursery() as nursery:
        client, _ = server.listener.connect_lockstep()
        nursery.start_soon(client.send_all, request_bytes("GET", "/v1/cluster/snapshot"))
        received = 0
        while received < len(cluster.content):
            received += len(bytes(await client.receive_some(65_536)))
            await trio.sleep(LIMITS.send_timeout_s * 0.9)
        assert trio.current_time() > 10 * LIMITS.send_timeout_s


# --- the bounds of connections -----------------------------------------------------------------------------------


async def busy(server, count, nursery):
    """Clients whose requests are in progress."""
    clients = [server.connect() for _ in range(count)]
    for client in clients:
        nursery.start_soon(client.stream.send_all, SEND)
    await trio.testing.wait_all_tasks_blocked()
    return clients


@pytest.mark.parametrize(
    ("bounds", "words"),
    [
        ({"connections_max": 2}, "The node has 2 connections open"),
        ({"address_connections_max": 2}, "The address of this client has 2 connections open"),
    ],
)
async def test_a_connection_without_a_slot_gets_an_error(bounds, words, autojump_clock):
    async with serving(FakeService(takes_s=5.0), Limits(**bounds)) as server, trio.open_nursery() as nursery:
        clients = await busy(server, 2, nursery)
        refused = server.connect()
        answer = await refused.ask(SEND)
        assert (answer.status, answer.json["type"]) == (503, PROBLEM + "not-done")
        assert (answer.json["reason"], answer.headers["retry-after"]) == ("overloaded", "1")
        assert answer.headers["cache-control"] == "no-store"
        assert words in answer.json["detail"]
        assert await refused.is_closed()

        assert (await clients[0].answer()).status == 201
        await clients[0].stream.aclose()
        await trio.testing.wait_all_tasks_blocked()
        assert (await server.connect().ask(STATUS)).status == 200


@pytest.mark.long
async def test_idle_connections_make_room_the_oldest_first(autojump_clock):
    """Those that have asked before, and those that never did."""
    server_limits = replace(LIMITS, connections_max=100, address_connections_max=100)
    async with serving(server_limits=server_limits) as server:
        idle = [server.listener.connect() for _ in range(100)]
        await trio.testing.wait_all_tasks_blocked()
        await trio.sleep(1.0)
        await PlainClient(idle[0][0]).ask(STATUS)
        for _ in range(3):
            assert (await server.connect().ask(STATUS)).status == 200
        assert [n for n, (_, side) in enumerate(idle) if side.closed_at is not None] == [1, 2, 3]
        counted = server.counters.statistics()
        assert (counted.evicted_connections, counted.refused_connections) == (3, 0)
        assert (counted.open_connections, counted.address_connections) == (100, 100)
        assert (counted.connections_max, counted.address_connections_max) == (100, 100)


async def test_a_connection_that_has_just_become_idle_is_left_a_moment(autojump_clock):
    """Its next request may be on the way: the new client waits."""
    async with serving(server_limits=replace(LIMITS, connections_max=1)) as server:
        first = server.connect()
        await trio.sleep(10.0)
        assert (await first.ask(STATUS)).status == 200
        second = server.connect()
        await trio.sleep(IDLE_MIN_S / 2)
        assert (await first.ask(STATUS)).status == 200
        assert (await second.ask(STATUS)).status == 200
        assert 10 + IDLE_MIN_S * 1.5 <= trio.current_time() <= 10 + IDLE_MIN_S * 1.5 + POLL_S
        assert await first.is_closed()


@pytest.mark.long
async def test_connections_without_a_slot_do_not_pile_up(autojump_clock):
    """Hundreds of clients that neither read nor leave: each is gone after two seconds, or at once."""
    one = Limits(connections_max=1)
    async with serving(FakeService(takes_s=5.0), one) as server, trio.open_nursery() as nursery:
        (client,) = await busy(server, 1, nursery)
        refused = [server.listener.connect_lockstep()[1] for _ in range(200)]
        await trio.sleep(2.5)
        assert all(side.closed_at is not None for side in refused)
        assert (await client.answer()).status == 201


@pytest.mark.parametrize("number", [errno.EMFILE, errno.ENFILE, errno.ENOMEM])
async def test_server_without_descriptors_closes_idle_connections_and_continues(number, autojump_clock):
    """accept() fails until an idle connection has been closed."""
    taken = []

    class Full(MemoryListener):
        async def accept(self):
            if len(taken) == 2 and taken[0][1].closed_at is None:
                raise OSError(number, "no room")
            return await super().accept()

    async with serving(listener=Full()) as server:
        for _ in range(2):
            taken.append(server.listener.connect())
            await PlainClient(taken[-1][0]).ask(STATUS)
        with capture_logs() as logged:
            for _ in range(2):
                assert (await server.connect().ask(STATUS)).status == 200
        assert taken[1][1].closed_at is None
        assert len(logged) <= 1


@pytest.mark.parametrize(
    ("open_files", "connections", "for_address"), [(65_536, 1024, 512), (1024, 832, 416), (256, 64, 32), (64, 1, 1)]
)
def test_connections_stay_within_what_the_process_may_have_open(open_files, connections, for_address):
    fitting = within_open_files(Limits(backlog=7), open_files)
    assert (fitting.connections_max, fitting.address_connections_max, fitting.backlog) == (connections, for_address, 7)
    assert connections + DEFAULT_LIMITS.refusals_max + RESERVED_FILES <= max(
        open_files, 1 + DEFAULT_LIMITS.refusals_max + RESERVED_FILES
    )


# --- what is counted ---------------------------------------------------------------------------------------------


async def test_server_counts_connections_and_responses(autojump_clock):
    async def counted():
        """Bounds apart, once nothing goes on: a response arrives before its request has ended."""
        await trio.testing.wait_all_tasks_blocked()
        statistics = server.counters.statistics()
        assert statistics.slots == statistics.open_connections
        return msgspec.structs.replace(
            statistics, connections_max=0, address_connections=0, address_connections_max=0, slots=0
        )

    two = replace(LIMITS, connections_max=2)
    async with serving(FakeService(takes_s=2.0), two) as server, trio.open_nursery() as nursery:
        assert await counted() == HttpCounters(0, 0, 0, 0, 0, 0, {})
        client = server.connect()
        assert (await client.ask(STATUS)).status == 200
        assert (await client.ask(request_bytes("GET", "/v1/nothing"))).status == 404
        assert await counted() == HttpCounters(1, 1, 0, 0, 0, 0, {200: 1, 404: 1})

        nursery.start_soon(client.ask, SEND)
        assert await counted() == HttpCounters(1, 1, 0, 0, 0, 1, {200: 1, 404: 1})
        await trio.sleep(2.5)
        assert await counted() == HttpCounters(1, 1, 0, 0, 0, 0, {200: 1, 201: 1, 404: 1})

        await server.stall(nursery)
        nursery.start_soon(client.ask, SEND)
        await trio.testing.wait_all_tasks_blocked()
        assert (await server.connect().ask(STATUS)).status == 503
        assert await counted() == HttpCounters(2, 2, 1, 0, 0, 2, {200: 2, 201: 1, 404: 1}, waiting_connections=1)
        await trio.sleep(LIMITS.send_timeout_s + 0.1)
        assert await counted() == HttpCounters(1, 2, 1, 1, 0, 0, {200: 2, 201: 2, 404: 1})

        await client.stream.aclose()
        assert (await counted()).open_connections == 0


# --- the end -----------------------------------------------------------------------------------------------------


async def test_shutdown_lets_a_request_in_progress_finish(autojump_clock):
    async with serving(FakeService(takes_s=2.0)) as server, trio.open_nursery() as nursery:
        busy, idle = server.connect(), server.connect()
        await idle.ask(STATUS)

        async def stop():
            await trio.sleep(1.0)
            server.shutdown.set()
            assert await idle.is_closed()
            assert trio.current_time() == pytest.approx(1.0)

        nursery.start_soon(stop)
        answer = await busy.ask(SEND)
        assert (answer.status, answer.headers["connection"]) == (201, "close")
        await busy.stream.aclose()
    assert server.stopped_at == pytest.approx(2.0)


async def test_shutdown_without_connections_is_immediate(autojump_clock):
    async with serving() as server:
        pass
    assert server.stopped_at == pytest.approx(0.0)


async def test_shutdown_ends_in_time_with_a_reader_that_stalls(autojump_clock):
    async with trio.open_nursery() as nursery:
        async with serving(server_limits=Limits(send_timeout_s=1e6, graceful_timeout_s=3.0)) as server:
            stalled = [await server.stall(nursery) for _ in range(3)]
            server.shutdown.set()
        assert server.stopped_at == pytest.approx(3.0)
        assert all(side.closed_at == pytest.approx(3.0) for side in stalled)
        nursery.cancel_scope.cancel()


async def test_shutdown_cuts_a_request_that_takes_too_long(autojump_clock):
    async with serving(FakeService(takes_s=1000.0)) as server, trio.open_nursery() as nursery:
        (client,) = await busy(server, 1, nursery)
        server.shutdown.set()
        with pytest.raises(h11.RemoteProtocolError):
            await client.answer()
    assert server.stopped_at == pytest.approx(LIMITS.graceful_timeout_s)


async def test_cancelling_ends_at_once_also_with_a_reader_that_stalls(autojump_clock):
    running = Running(MemoryListener())
    async with trio.open_nursery() as clients:
        async with trio.open_nursery() as nursery:
            await nursery.start(partial(serve_on, create_app(FakeService()), [running.listener], limits=LIMITS))
            side = await running.stall(clients)
            nursery.cancel_scope.cancel()
        assert trio.current_time() == side.closed_at == pytest.approx(0.0)
        clients.cancel_scope.cancel()
