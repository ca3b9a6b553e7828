"""A client waits for a slow link, and no longer than it must for a silent node."""

import json
import socket
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from queue import SimpleQueue
from random import Random

import anyio
import httpx2
import msgspec
import pytest
import trio

from telegraft import Client, NotDone, OutcomeUnknown, SyncClient
from telegraft.impl.api.tests.fake_service import FakeService
from telegraft.impl.chat.commands import CHUNK_BYTES, PutChunk, ReadChunk
from telegraft.impl.client.operator import NodeApi
from telegraft.impl.client.tests.batch_outcomes import DONE
from telegraft.impl.client.tests.threaded import PATIENCE_S, PATIENT
from telegraft.impl.client.timeouts import (
    ATTEMPT_TIMEOUT_S,
    CALL_TIMEOUT_S,
    CONNECT_TIMEOUT_S,
    AttemptTimer,
    CallTimer,
    Timeouts,
)


class Link(httpx2.AsyncBaseTransport):
    """Nodes that need a new connection for each request. A response has a piece of padding before each pause."""

    def __init__(self, round_trip_s=0.001, pauses_s=(), piece_bytes=10_000, silent="", upload_s=0):
        self.round_trip_s = round_trip_s
        self.pauses_s = pauses_s
        self.piece_bytes = piece_bytes
        self.silent = silent
        self.upload_s = upload_s
        self.stalled_until_s = 0  # the nodes accept connections meanwhile
        self.proxy_delay_s = 0  # of each response, but not of connecting
        self.attempts_s = []  # the duration of each, up to its headers

    def client(self, hosts="abc", **options):
        return Client([f"http://{host}" for host in hosts], transport=self, rng=Random(1), user_id=7, **options)

    async def handle_async_request(self, request):
        began_s = trio.current_time()
        try:
            with trio.move_on_after(request.extensions["timeout"]["connect"]) as connecting:
                await trio.sleep(self.round_trip_s)
            if connecting.cancelled_caught:
                raise httpx2.ConnectTimeout("")
            await trio.sleep(self.upload_s if len(request.content) == CHUNK_BYTES else 0)
            await trio.sleep_until(self.stalled_until_s)
            await trio.sleep(1e6 if request.url.host in self.silent else self.round_trip_s + self.proxy_delay_s)
        finally:
            self.attempts_s.append(round(trio.current_time() - began_s, 3))

        if request.url.path == "/v1/events":
            return httpx2.Response(200, content="event: position\nid: 1\ndata: {}\n\n")
        outcomes = [DONE] * request.content.count(b'"text"')
        body = json.dumps({"items": [], "file_id": "1", "outcomes": outcomes, **DONE}).encode()
        size_bytes = len(self.pauses_s) * self.piece_bytes + len(body)
        headers = {"Content-Disposition": "attachment", "Content-Length": str(size_bytes)}
        return httpx2.Response(200, headers=headers, content=self._pieces(body))

    async def _pieces(self, body):
        for pause_s in self.pauses_s:
            yield b" " * self.piece_bytes
            await trio.sleep(pause_s)
        yield body


async def subscribe(client):
    async with client.events() as events:
        await events.begin()


async def send_concurrently(client):
    async with trio.open_nursery() as nursery:
        for _ in range(3):
            nursery.start_soon(client.send, 1, "a")


CALLS = {
    "read": lambda client: client.read(1),
    "send": lambda client: client.send(1, "a"),
    "coalesced sends": send_concurrently,
    "batch": lambda client: client.send_many([(1, "a"), (1, "b")]),
    "download": lambda client: client.execute(ReadChunk(7, 1, 1, 0)),
    "subscription": subscribe,
}


@pytest.mark.parametrize("round_trip_s", [0.6, 1.5])
@pytest.mark.parametrize("kind", CALLS)
async def test_long_round_trip_is_learned_once(kind, round_trip_s, autojump_clock):
    link = Link(round_trip_s)
    client = link.client()
    await CALLS[kind](client)

    link.attempts_s.clear()
    await CALLS[kind](client)
    assert link.attempts_s == [2 * round_trip_s]


@pytest.mark.parametrize("pauses_s", [[1.5] * 240, [1, 1, 1, 5]], ids=["steady", "lost packet"])
@pytest.mark.parametrize("kind", [kind for kind in CALLS if kind != "subscription"])
async def test_response_that_keeps_arriving_is_requested_once(kind, pauses_s, autojump_clock):
    link = Link(pauses_s=pauses_s, piece_bytes=160)
    await CALLS[kind](link.client())
    assert len(link.attempts_s) == 1


@pytest.mark.parametrize("options", [{}, {"attempt_timeout_s": 2}])
async def test_time_for_a_buffered_body_is_remembered_across_small_requests(options, autojump_clock):
    link = Link(upload_s=3)
    client = link.client(**options)
    for _ in range(2):
        await client.execute(PutChunk(7, 1, 1, 0, bytes(CHUNK_BYTES)))
        await client.read(1)
    assert link.attempts_s == [2, 2, 3.002, 0.002, 3.002, 0.002]


async def test_call_allows_for_the_queue_that_a_transfer_has_built(autojump_clock):
    link = Link(pauses_s=[1] * 30)
    client = link.client()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(client.read, 1)
        await trio.sleep(20)
        link.round_trip_s = 3
        await client.send(1, "a")
    assert len(link.attempts_s) == 2


async def test_silent_minority_costs_one_short_timeout_each_once_the_link_is_fast_again(autojump_clock):
    link = Link(0.6)
    client = link.client("abcde")
    await client.read(1)
    link.round_trip_s = 0.001
    await client.read(1)

    link.silent = "de"
    link.attempts_s.clear()
    await client.read(1)
    assert link.attempts_s == [ATTEMPT_TIMEOUT_S, ATTEMPT_TIMEOUT_S, 0.002]


@pytest.mark.parametrize(
    "fault", [{"silent": "abc"}, {"pauses_s": [0.01, 1e6]}, {"pauses_s": [1] * 999, "piece_bytes": 1}]
)
async def test_silent_or_trickling_nodes_do_not_prolong_calls(fault, autojump_clock):
    client = Link(**fault).client()
    for _ in range(2):
        with pytest.raises(NotDone), trio.fail_after(CALL_TIMEOUT_S + 0.1):
            await client.read(1)


async def stall(link, client, call=CALLS["read"]):
    link.stalled_until_s = trio.current_time() + 7.9
    await call(client)


async def stall_twice(link, client):
    await stall(link, client)
    await stall(link, client)


async def connect_slowly(link, client):
    """An outage or a stalled TLS handshake looks like a long link."""
    link.round_trip_s = 1.5
    await client.read(1)
    link.round_trip_s = 0.001


async def transfer(link, client, pauses_s):
    link.pauses_s = pauses_s
    await client.read(1)
    link.pauses_s = ()


def put_chunk(client):
    return client.execute(PutChunk(7, 1, 1, 0, bytes(CHUNK_BYTES)))


DELAYS = {
    "stall": stall,
    "two stalls": stall_twice,
    "stall while connecting": connect_slowly,
    "stalled chunk": partial(stall, call=put_chunk),
    "stalled sends": partial(stall, call=send_concurrently),
    "stalled subscription": partial(stall, call=subscribe),
    "stall within a response": partial(transfer, pauses_s=[1.9]),
    "long transfer": partial(transfer, pauses_s=[1] * 30),
}


@pytest.mark.parametrize("hosts", ["a", "abc"])
@pytest.mark.parametrize("delay", DELAYS)
async def test_past_delay_does_not_prolong_a_call_to_silent_nodes(delay, hosts, autojump_clock):
    for call in (CALLS["read"], put_chunk):
        link = Link()
        client = link.client(hosts)
        await DELAYS[delay](link, client)

        link.silent = hosts
        with pytest.raises((NotDone, OutcomeUnknown)), trio.fail_after(CALL_TIMEOUT_S + 0.1):
            await call(client)


@pytest.mark.parametrize("delay", DELAYS)
@pytest.mark.parametrize("working", "abcde")
async def test_past_delay_leaves_time_to_pass_a_silent_minority(delay, working, autojump_clock):
    link = Link()
    client = link.client("abcde")
    await DELAYS[delay](link, client)

    link.silent = (2 * "abcde").partition(working)[2][:2]
    with trio.fail_after(CALL_TIMEOUT_S):
        await client.read(1)


async def test_one_stall_hardly_delays_the_next_attempt(autojump_clock):
    link = Link()
    client = link.client("a")
    await stall(link, client, send_concurrently)

    link.attempts_s.clear()
    await stall(link, client)
    assert link.attempts_s[0] <= 1.5 * ATTEMPT_TIMEOUT_S


async def test_slow_link_behind_a_local_proxy_is_learned_in_a_few_calls(autojump_clock):
    link = Link()
    link.proxy_delay_s = 3.5
    client = link.client()
    for _ in range(3):
        link.attempts_s.clear()
        await client.read(1)
    assert len(link.attempts_s) == 1


@pytest.mark.parametrize(("round_trip_s", "proxy_delay_s"), [(0.001, 3.5), (1, 5), (1.5, 3.5)])
async def test_delay_that_one_call_has_overcome_fails_no_later_call(round_trip_s, proxy_delay_s, autojump_clock):
    link = Link(round_trip_s)
    link.proxy_delay_s = proxy_delay_s
    client = link.client("abcde")
    await client.read(1)

    link.attempts_s.clear()
    for _ in range(3):
        await client.read(1)
    assert len(link.attempts_s) == 3


async def test_repeated_late_responses_prolong_a_call_with_a_buffered_body(autojump_clock):
    link = Link(upload_s=3)
    link.proxy_delay_s = 2.2
    client = link.client()
    for _ in range(2):
        await client.read(1)

    link.attempts_s.clear()
    await put_chunk(client)
    assert sum(link.attempts_s) > CALL_TIMEOUT_S


async def test_long_link_prolongs_a_call_that_meets_a_silent_node(autojump_clock):
    link = Link(1.5)
    client = link.client()
    for silent in ("", "", "a", "b", "c"):
        link.silent = silent
        await client.read(1)
    assert max(link.attempts_s) + 2 * link.round_trip_s > CALL_TIMEOUT_S


async def test_given_deadline_ends_a_response_that_keeps_arriving(autojump_clock):
    client = Link(pauses_s=[1] * 30).client(timeout_s=CALL_TIMEOUT_S)
    with pytest.raises(OutcomeUnknown):
        await client.send(1, "a")
    assert trio.current_time() == pytest.approx(CALL_TIMEOUT_S)


@pytest.mark.parametrize("given", [{"attempt_timeout_s": 1.9}, {"connect_timeout_s": CONNECT_TIMEOUT_S}])
async def test_given_timeouts_do_not_grow(given, autojump_clock):
    link = Link(0.6, silent="abc")
    with pytest.raises(NotDone):
        await link.client(**given).read(1)
    assert [max(link.attempts_s)] == list(given.values())


@pytest.mark.parametrize("leader_id", [0, 2])
async def test_operator_chooses_among_distant_nodes_and_passes_a_silent_one(leader_id, autojump_clock):
    async def respond(request):
        await trio.sleep(1e6 if request.url.host == "a" else 3)
        return httpx2.Response(200, content=msgspec.json.encode(status))

    status = msgspec.structs.replace(FakeService().status(), leader_id=leader_id)
    async with httpx2.AsyncClient(transport=httpx2.MockTransport(respond)) as http:
        api = NodeApi(["http://a", "http://b"], http)
        assert await api.status() == status
        assert await api.probe("http://c") == status


def test_socket_is_watched_unless_the_link_has_shown_that_it_carries_the_body_quickly():
    call = CallTimer(Timeouts(lambda: 0, None, None, None), nodes=3)
    assert call.start_attempt(5000).may_be_slow
    call.record_reply(0.2)
    assert [call.start_attempt(size_bytes).may_be_slow for size_bytes in (5000, CHUNK_BYTES)] == [False, True]
    call.record_timeout()
    assert call.start_attempt(5000).may_be_slow


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="needs the counters of Linux")
@pytest.mark.parametrize("backend", ["trio", "asyncio", "blocking"])
def test_bytes_that_leave_the_kernel_are_progress_on_new_and_reused_connections(backend, monkeypatch):
    def recording(timer, total_bytes, record=AttemptTimer.record_socket):
        record(timer, total_bytes)
        if total_bytes is not None:
            polls.put((timer, timer.is_progressing()))

    def serve():
        """Read each body only after the client has found it stuck, and respond once it has seen it move."""
        timer = None
        with listener.accept()[0] as connection, connection.makefile("rb") as reader:
            for _ in range(2):
                timer = next(polled for polled, _ in reports if polled is not timer)
                while reader.readline().strip():
                    pass
                reader.read(CHUNK_BYTES)
                assert (timer, True) in reports
                body = b'{"file_id": "1", "as_of": 1}'
                connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body))

    async def upload():
        async with Client(urls, **PATIENT) as client:
            await client.execute(chunk)
            await client.execute(chunk)

    polls = SimpleQueue()
    reports = iter(lambda: polls.get(timeout=PATIENCE_S), None)
    chunk = PutChunk(7, 1, 1, 0, bytes(CHUNK_BYTES))
    monkeypatch.setattr(CallTimer, "record_reply", lambda *_: None)  # or it would learn that this link is fast
    monkeypatch.setattr(AttemptTimer, "record_socket", recording)
    monkeypatch.setattr("telegraft.impl.client.http.async_exchange.SOCKET_POLL_S", 0.01)
    monkeypatch.setattr("telegraft.impl.client.http.blocking_sockets.SOCKET_POLL_S", 0.01)
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as pool:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 8192)
        urls = [f"http://127.0.0.1:{listener.getsockname()[1]}"]
        served = pool.submit(serve)
        if backend == "blocking":
            with SyncClient(urls, **PATIENT) as client:
                client.execute(chunk)
                client.execute(chunk)
        else:
            anyio.run(upload, backend=backend)
        served.result()
