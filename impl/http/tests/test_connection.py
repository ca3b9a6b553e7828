"""One in-memory connection: complete responses, request bodies, streaming and invalid responses."""

from contextlib import asynccontextmanager
from itertools import pairwise
from random import Random

import h11
import pytest
import trio
from structlog.testing import capture_logs

from telegraft.impl.http.counters import HttpCounters
from telegraft.impl.http.limits import BATCH_MAX_BYTES, BODY_DRAIN_MAX_BYTES
from telegraft.impl.http.responses import CompleteResponse
from telegraft.impl.http.server import serve_on
from telegraft.impl.http.tests.applications import Responding
from telegraft.impl.http.tests.assertions import assert_only_get_has_a_body
from telegraft.impl.http.tests.memory_net import MemoryListener, PlainClient, request_bytes
from telegraft.impl.runtime.limits import Limits
from telegraft.impl.transport.stream import LINGER_TIMEOUT_S, READ_BYTES

START = {"type": "http.response.start", "status": 200, "headers": []}


@asynccontextmanager
async def serving(app=None, **options):
    """Gives a function that makes connections to an application."""
    listener = MemoryListener()
    async with trio.open_nursery() as nursery:
        await nursery.start(lambda task_status: serve_on(app, [listener], task_status=task_status, **options))
        yield lambda: PlainClient(listener.connect()[0])
        nursery.cancel_scope.cancel()


async def echo(scope, receive, send):
    """Answers the method and the body; by its target, it leaves the body alone."""
    body = b"" if scope["path"] == "/unread" else (await receive())["body"]
    body = scope["method"].encode() + b" " + body
    await send({**START, "headers": [(b"content-length", b"%d" % len(body))]})
    await send({"type": "http.response.body", "body": body})


# --- complete responses ------------------------------------------------------------------------------------------


async def complete(head, body):
    if head.target == b"/bug":
        raise RuntimeError("a bug")
    return CompleteResponse(201, b"X-Quick: %b\r\n" % dict(head.fields.headers)[b"host"], head.method.encode() + body)


def mixed(asgi):
    return Responding(complete, ["/", "/bug"], asgi)


async def test_complete_and_streamed_responses_alternate_on_one_connection(autojump_clock):
    counters = HttpCounters()
    async with serving(mixed(echo), counters=counters) as connect:
        client = connect()
        answer = await client.ask(request_bytes("PUT", "/", b"hello"))
        assert (answer.status, answer.headers["x-quick"], answer.body) == (201, "test", b"PUThello")
        assert (answer.headers["content-length"], "date" in answer.headers) == ("8", True)
        assert "server" not in answer.headers
        assert (await client.ask(request_bytes("PUT", "/slow-way", b"hello"))).body == b"PUT hello"
        with capture_logs() as logged:
            answer = await client.ask(request_bytes("GET", "/bug"))
        assert (answer.status, answer.headers["content-type"]) == (500, "application/problem+json")
        assert [entry["event"] for entry in logged] == ["request failed"]
        assert (await client.ask(request_bytes("GET", "/"))).status == 201
    assert counters.statistics().responses == {201: 2, 200: 1, 500: 1}


# --- requests and their bodies -----------------------------------------------------------------------------------


@pytest.mark.long
async def test_pipelined_requests_are_answered_in_order(autojump_clock):
    async with serving(echo) as connect:
        client = connect()
        await client.stream.send_all(b"".join(request_bytes("PUT", "/", b"%d" % i) for i in range(500)))
        assert [(await client.answer()).body for _ in range(500)] == [b"PUT %d" % i for i in range(500)]


@pytest.mark.long
@pytest.mark.parametrize("is_mixed", [False, True])
async def test_each_connection_gets_its_own_answers_however_its_requests_are_cut(is_mixed, autojump_clock):
    async def slow_echo(scope, receive, send):
        await trio.sleep(0.01)
        await echo(scope, receive, send)

    async def talk(client, random):
        bodies = [b"%x" % random.getrandbits(64 * random.randrange(1, 40)) for _ in range(10)]
        sent = b""
        for body in bodies:
            target = random.choice(["/", "/slow-way"])
            if random.random() < 0.5:
                sent += request_bytes("PUT", target, body)
            else:
                chunked = b"%x\r\n%b\r\n0\r\n\r\n" % (len(body), body)
                sent += request_bytes("PUT", target, chunked, Transfer_Encoding="chunked")
        ends = sorted(random.choices(range(len(sent)), k=20))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(send_pieces, client.stream, [sent[i:j] for i, j in pairwise([0, *ends, len(sent)])])
            for body in bodies:
                assert (await client.answer()).body.removeprefix(b"PUT").strip() == body

    async def send_pieces(stream, pieces):
        for piece in pieces:
            await stream.send_all(piece)
            await trio.sleep(0.02)

    async with serving(mixed(slow_echo) if is_mixed else slow_echo) as connect, trio.open_nursery() as nursery:
        for seed in range(20):
            nursery.start_soon(talk, connect(), Random(seed))


@pytest.mark.parametrize("offer", ["h2c", "websocket"])
async def test_body_of_an_upgrade_request_is_not_parsed_as_a_request(offer, autojump_clock):
    """As Java's client sends it."""
    inner = request_bytes("DELETE", "/")
    async with serving(echo) as connect:
        client = connect()
        asked = request_bytes("PUT", "/", inner, Connection="Upgrade, HTTP2-Settings", Upgrade=offer)
        assert (await client.ask(asked)).body == b"PUT " + inner
        assert (await client.ask(request_bytes("GET", "/"))).body == b"GET "


async def test_continue_is_sent_when_the_body_is_needed(autojump_clock):
    async with serving(echo) as connect:
        client = connect()
        head = request_bytes("PUT", "/", Content_Length="5", Expect="100-continue")
        await client.stream.send_all(head)
        assert bytes(await client.stream.receive_some()) == b"HTTP/1.1 100 Continue\r\n\r\n"
        assert (await client.ask(b"hello")).body == b"PUT hello"

        answer = await client.ask(head.replace(b" / ", b" /unread "))
        assert (answer.body, answer.headers["connection"]) == (b"PUT ", "close")
        assert await client.is_closed()


@pytest.mark.long
async def test_a_large_body_reaches_an_application_complete(autojump_clock):
    async def reading(scope, receive, send):
        pieces, more = [], True
        while more:
            message = await receive()
            pieces.append(message["body"])
            more = message["more_body"]
        assert max(map(len, pieces)) <= BATCH_MAX_BYTES + READ_BYTES
        await send(START)
        await send({"type": "http.response.body", "body": b"".join(pieces)})

    body = bytes(range(256)) * 3 * 2048
    assert len(body) > BATCH_MAX_BYTES
    for app in (reading, Responding(complete, ["/other"], reading)):
        async with serving(app) as connect:
            client = connect()
            for repeated in (1, 2):
                assert (await client.ask(request_bytes("PUT", "/", body * repeated))).body == body * repeated


async def test_unread_request_body_is_drained(autojump_clock):
    async with serving(echo) as connect:
        client = connect()
        for size in (BODY_DRAIN_MAX_BYTES, 3):
            assert (await client.ask(request_bytes("PUT", "/unread", b"x" * size))).body == b"PUT "
        assert (await client.ask(request_bytes("GET", "/"))).body == b"GET "


async def test_undrained_body_is_not_parsed_as_a_request(autojump_clock):
    async with serving(echo) as connect:
        client = connect()
        body = b"x" * (BODY_DRAIN_MAX_BYTES + READ_BYTES) + request_bytes("DELETE", "/")
        assert (await client.ask(request_bytes("PUT", "/unread", body))).body == b"PUT "
        assert await client.is_closed()


async def test_http_1_0_connection_closes_after_the_response(autojump_clock):
    async with serving(echo) as connect:
        client = connect()
        answer = await client.ask(b"GET / HTTP/1.0\r\n\r\n")
        assert (answer.body, answer.headers["connection"]) == (b"GET ", "close")
        assert await client.is_closed()
        client = connect()
        for _ in range(2):
            answer = await client.ask(b"GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n")
            assert (answer.body, answer.headers["connection"]) == (b"GET ", "keep-alive")


async def test_a_client_that_sends_more_behind_its_last_request_sees_the_response_and_no_reset(autojump_clock):
    async with serving(echo) as connect:
        client = connect()
        assert (await client.ask(request_bytes("GET", "/", Connection="close"))).body == b"GET "
        await client.stream.send_all(request_bytes("GET", "/"))
        assert await client.is_closed()
        await trio.sleep(LINGER_TIMEOUT_S + 0.1)
        with pytest.raises(trio.BrokenResourceError):
            await client.stream.send_all(b"x")


async def test_a_client_is_asked_to_reconnect_after_many_requests(autojump_clock):
    async with serving(echo, limits=Limits(keep_alive_max_requests=3)) as connect:
        client = connect()
        answers = [await client.ask(request_bytes("GET", "/")) for _ in range(3)]
        assert [answer.headers.get("connection") for answer in answers] == [None, None, "close"]
        assert await client.is_closed()


async def test_each_answer_has_the_date_of_its_second(autojump_clock):
    clock_s = [0.0]
    async with serving(echo, wall_clock_s=lambda: clock_s[0]) as connect:
        client = connect()
        for now_s, expected in ((59.9, "Thu, 01 Jan 1970 00:00:59 GMT"), (60.0, "Thu, 01 Jan 1970 00:01:00 GMT")):
            clock_s[0] = now_s
            assert (await client.ask(request_bytes("GET", "/"))).headers["date"] == expected


async def test_a_response_to_head_has_no_body(autojump_clock):
    for app in (echo, mixed(echo)):
        async with serving(app) as connect:
            stream = connect().stream
            await stream.send_all(request_bytes("HEAD", "/"))
            answer = bytes(await stream.receive_some())
            assert (b"content-length: " in answer, answer.endswith(b"\r\n\r\n")) == (True, True)


# --- applications ------------------------------------------------------------------------------------------------


def streaming(pieces, headers=()):
    async def app(scope, receive, send):
        await send({**START, "headers": headers})
        for piece in pieces:
            await send({"type": "http.response.body", "body": piece, "more_body": True})
        await send({"type": "http.response.body"})

    return app


async def test_a_response_without_a_length_comes_in_chunks(autojump_clock):
    async with serving(streaming([b"one ", b"", b"two"])) as connect:
        client = connect()
        for _ in range(2):
            assert (await client.ask(request_bytes("GET", "/"))).body == b"one two"
        old = connect()
        await old.stream.send_all(b"GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n")
        received = b"".join([bytes(piece) async for piece in old.stream])
        assert received.endswith(b"\r\n\r\none two")


@pytest.mark.parametrize("size", [b"6", b"8"])
async def test_a_response_with_another_length_than_it_states_is_cut(size, autojump_clock):
    async with serving(streaming([b"one ", b"two"], [(b"content-length", size)])) as connect:
        with capture_logs() as logged, pytest.raises((h11.RemoteProtocolError, trio.BrokenResourceError)):
            await connect().ask(request_bytes("GET", "/"))
        assert [entry["event"] for entry in logged] == ["request failed"]


async def test_an_application_may_end_the_connection(autojump_clock):
    async with serving(streaming([b"one"], [(b"Connection", b"Close")])) as connect:
        client = connect()
        answer = await client.ask(request_bytes("GET", "/"))
        assert (answer.body, answer.headers["connection"]) == (b"one", "close")
        assert await client.is_closed()


async def test_a_header_cannot_have_a_line_break(autojump_clock):
    async with serving(streaming([], [(b"x", b"a\r\nset-cookie: b")])) as connect:
        with capture_logs() as logged:
            assert (await connect().ask(request_bytes("GET", "/"))).status == 500
        assert len(logged) == 1


async def test_requests_that_arrive_while_an_application_listens_are_answered(autojump_clock):
    async def listening(scope, receive, send):
        await receive()
        with trio.move_on_after(5):
            await receive()
        await echo(scope, receive, send)

    async with serving(listening) as connect:
        client = connect()
        for at in range(3):
            await client.stream.send_all(request_bytes("GET", f"/unread?{at}", X=str(at)))
            await trio.sleep(1)
        for _ in range(3):
            assert (await client.answer()).body == b"GET "


@pytest.mark.parametrize("listens", [True, False])
async def test_an_application_learns_that_its_client_has_left(listens, autojump_clock):
    """It asks, or it goes on writing until it is canceled."""
    ended = trio.Event()

    async def endless(scope, receive, send):
        try:
            await receive()
            await send(START)
            await send({"type": "http.response.body", "body": b"x", "more_body": True})
            if listens:
                assert await receive() == {"type": "http.disconnect"}
                return
            while True:
                await trio.sleep(1)
                await send({"type": "http.response.body", "body": b"x", "more_body": True})
        finally:
            ended.set()

    with capture_logs() as logged:
        async with serving(endless) as connect:
            client = connect()
            await client.stream.send_all(request_bytes("GET", "/"))
            await trio.sleep(5)
            assert not ended.is_set()
            await client.stream.aclose()
            with trio.fail_after(2):
                await ended.wait()
    assert logged == []


# --- rejections before there is a request ------------------------------------------------------------------------

REJECTED = {
    "no host": (b" / HTTP/1.1\r\n\r\n", 400),
    "bare line feeds": (b" / HTTP/1.1\nHost: a\n\n", 400),
    "bad chunk": (b" / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\nx\r\n", 400),
    "long target": (b" /" + b"x" * 20_000, 414),
    "long header": (b" / HTTP/1.1\r\nX: " + b"x" * 20_000, 431),
    "unknown coding": (b" / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: gzip, chunked\r\n\r\n", 501),
}


@pytest.mark.parametrize("split", [0, 2])
@pytest.mark.parametrize("case", REJECTED)
async def test_a_rejection_of_head_has_no_body(case, split, autojump_clock):
    async with serving(echo) as connect:
        await assert_only_get_has_a_body(lambda: connect().stream, *REJECTED[case], split=split)


async def test_a_refusal_of_head_at_the_connection_limit_has_no_body(autojump_clock):
    async def hang(scope, receive, send):
        await trio.sleep_forever()

    async with serving(hang, limits=Limits(connections_max=1)) as connect:
        await connect().stream.send_all(request_bytes("GET", "/"))
        await trio.sleep(0.01)
        await assert_only_get_has_a_body(lambda: connect().stream, request_bytes("", "/"), 503)
        assert (await connect().answer()).status == 503, "a client that sends nothing is told too"


@pytest.mark.parametrize(
    ("coding", "status"),
    [("foo", 501), ("GZIP, Chunked", 501), ("chunked, gzip", 400), ("chunked, chunked", 400), ("", 400)],
)
async def test_an_unknown_transfer_coding_is_not_implemented_unless_the_framing_is_invalid(coding, status):
    async with serving(echo) as connect:
        assert (await connect().ask(request_bytes("PUT", "/", Transfer_Encoding=coding))).status == status
        both = request_bytes("PUT", "/", Transfer_Encoding=coding, Content_Length="0")
        assert (await connect().ask(both)).status == 400
