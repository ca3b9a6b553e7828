"""The workload ``http-clients``: clients that are slow, pipelined, malformed, too many, or that vanish.

A request that arrives whole is executed once and answered in its turn. Any other is not executed, and neither is what
follows it. The server drops or refuses a client exactly when one of its limits says so.
"""

from __future__ import annotations

import ssl
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import NamedTuple

import trio

from harness.simulation.runtime.network import ERRORS
from harness.simulation.workloads.connections.http_site import (
    ADDRESS,
    LARGE_BODY,
    LIMITS,
    NAME,
    PROXY,
    Response,
    Site,
    open_site,
    parse_responses,
    receipt,
)
from harness.simulation.workloads.connections.testbed import PROMPT_S, Suite, host_of
from harness.simulation.workloads.connections.wire import Wire, dial
from impl.http.connection_limiter import SLOT_TIMEOUT_S
from impl.http.limits import BATCH_MAX_BYTES
from impl.http.server import SWEEP_PAUSE_S, AddressInUse, CannotListen

PATHS = ("/fast", "/fast", "/plain", "/pieces", "/unread", "/error", "/fast-error")
BODY_SIZES = (0, 0, 1, 40, 300, 3000, 20_000, 40_000, BATCH_MAX_BYTES + 1)

MALFORMED = "malformed HTTP request refused"
NO_SLOT = "HTTP connection refused for lack of a slot"

COVERAGE = (MALFORMED, NO_SLOT)


class Request(NamedTuple):
    data: bytes
    response: Response  # of an error, without its body


def _request(site: Site, path: str, size_bytes: int = 20, header: bytes = b"") -> Request:
    """Return a request with a random body, which is sent with a length or in chunks."""
    random = site.bed.random
    target = b"%b?%d" % (path.encode(), random.getrandbits(30))
    body = random.randbytes(size_bytes)
    data = random.choice((b"", b"", b"\r\n")) + b"POST %b HTTP/1.1\r\nHost: site\r\n%b" % (target, header)
    if random.random() < 0.5:
        data += b"Content-Length: %d\r\n\r\n%b" % (len(body), body)
    else:
        data += b"Transfer-Encoding: chunked\r\n\r\n"
        middle = random.randint(0, len(body))
        for piece in filter(None, (body[:middle], body[middle:])):
            data += b"%x%b\r\n%b\r\n" % (len(piece), random.choice((b"", b";note=1")), piece)
        data += random.choice((b"0\r\n\r\n", b"0\r\nTrailer: 1\r\n\r\n"))

    if path in ("/error", "/fast-error"):
        return Request(data, Response(500, b""))
    return Request(data, Response(200, receipt(target, b"" if path == "/unread" else body)))


def _responses(wire: Wire) -> list[Response]:
    return [Response(status, body if status == 200 else b"") for status, body in parse_responses(wire.received)]


def _expect_executed(site: Site, requests: Sequence[Request]) -> None:
    expected = [request.response.body for request in requests if request.response.status == 200]
    site.bed.expect("http-execution", "the executed requests", site.executed, expected)
    site.executed.clear()


async def _expect_answered(site: Site, wire: Wire, requests: Sequence[Request], *, ends: bool = False) -> None:
    await trio.sleep(PROMPT_S)
    site.bed.expect("http-response", "the responses", _responses(wire), [request.response for request in requests])
    wire.received = b""
    _expect_executed(site, requests)
    site.bed.expect("http-connection", "whether the server has ended the connection", wire.has_ended, ends)
    if wire.tls is not None:
        site.bed.expect("http-connection", "whether TLS has ended in order", wire.has_close_notify, ends)
        site.bed.expect("http-connection", "the negotiated protocol", wire.tls.selected_alpn_protocol(), "http/1.1")


async def _pipeline(site: Site, wire: Wire, last: Request | None = None) -> None:
    """Send a few requests without waiting. ``last`` ends the connection, so the request behind it must be ignored."""
    random = site.bed.random
    count = random.randint(0, 1) if last else random.randint(2, 4)
    requests = [_request(site, random.choice(PATHS), random.choice(BODY_SIZES)) for _ in range(count)]
    ignored = b""
    if last is not None:
        requests.append(last)
        ignored = _request(site, "/fast").data
    site.bed.note(f"a client sends {[request.data[:70] for request in requests]}")
    await wire.send_in_pieces(b"".join(request.data for request in requests) + ignored)
    await _expect_answered(site, wire, requests, ends=last is not None)


async def _hold(site: Site, host: str, header: bytes = b"", path: str = "/held") -> tuple[Wire, Request]:
    """Open a connection with a request that stays in progress."""
    wire = await site.connect(host)
    request = _request(site, path, header=header)
    wire.send(request.data)
    await trio.sleep(PROMPT_S)
    _expect_executed(site, [request])
    return wire, request


# --- single clients --------------------------------------------------------------------------------------------------


async def _converse(site: Site, *, half_closes: bool) -> None:
    wire = await site.connect()
    for _ in range(3):
        await _pipeline(site, wire)
    if half_closes:
        request = _request(site, "/plain")
        wire.send(request.data)
        await wire.finish()
        await _expect_answered(site, wire, [request], ends=True)
    else:
        await _pipeline(site, wire, _request(site, "/plain", header=b"Connection: close\r\n"))


async def _send_malformed(site: Site, *, data: bytes, status: int) -> None:
    await _pipeline(site, await site.connect(), Request(data, Response(status, b"")))
    site.bed.cover(MALFORMED)


async def _send_slowly(site: Site, *, is_late: bool) -> None:
    """Wait for 100 Continue, and then pause. The second body is malformed."""
    site.bed.note("a client is slow to send its bodies")
    wire = await site.connect()
    expect = b"Expect: 100-continue\r\n"
    malformed = Request(_POST + expect + _CHUNKED + b"\r\nxyz\r\n", Response(400, b""))
    for request in (_request(site, "/fast", header=expect), malformed):
        head, separator, body = request.data.partition(b"\r\n\r\n")
        wire.send(head + separator)
        await _expect_answered(site, wire, [Request(b"", Response(100, b""))])
        await trio.sleep(site.bed.around(LIMITS.send_timeout_s, is_longer=is_late))
        wire.send(body)
        await _expect_answered(site, wire, [request], ends=request is malformed)


async def _use_other_protocol(site: Site) -> None:
    site.bed.note("a client sends lines without CR, and waits")
    wire = await site.connect()
    request = Request(b"GET / HTTP/1.1\n\n", Response(400, b""))
    wire.send(request.data)
    await _expect_answered(site, wire, [request], ends=True)


async def _vanish(site: Site) -> None:
    random = site.bed.random
    for missing_bytes, wait_s in (random.randint(1, 300), PROMPT_S), (random.randint(1, 200), 1.5):
        site.bed.note(f"a client leaves with {missing_bytes} bytes unsent")
        wire = await site.connect()
        wire.send(_request(site, "/fast", 250).data[:-missing_bytes])
        await trio.sleep(wait_s)
        random.choice((wire.socket.close, wire.socket.reset))()
    wire, _ = await _hold(site, host_of(3), path="/until-disconnect")
    wire.socket.reset()


async def _read_slowly(site: Site, *, is_late: bool) -> None:
    bed = site.bed
    wire = await site.connect()
    await _pipeline(site, wire)
    stalled = site.counters.stalled_connections
    wire.reads_from_s = bed.clock.now + bed.around(LIMITS.send_timeout_s, is_longer=is_late)
    bed.note(f"a client reads nothing until {wire.reads_from_s:.3f} s")
    request = _request(site, "/large")
    wire.send(request.data)

    await trio.sleep_until(wire.reads_from_s + PROMPT_S)
    _expect_executed(site, [request])
    bed.expect("http-response", "whether the response is whole", _responses(wire) == [(200, LARGE_BODY)], not is_late)
    bed.expect("http-connection", "whether the connection is reset", wire.was_reset, is_late)
    bed.expect("http-connection", "the count of stalls", site.counters.stalled_connections - stalled, int(is_late))


async def _idle(site: Site) -> None:
    """Only the time without a request in progress counts toward the timeout."""
    site.bed.note("one client idles while another waits for its response")
    busy, _ = await _hold(site, host_of(3))
    wire = await site.connect()
    for _ in range(2):
        await trio.sleep(site.bed.around(LIMITS.keep_alive_timeout_s, is_longer=False))
        await _pipeline(site, wire)
    await trio.sleep(LIMITS.keep_alive_timeout_s + SWEEP_PAUSE_S)
    await _expect_answered(site, wire, [], ends=True)
    await _expect_answered(site, busy, [])


async def _break_response(site: Site) -> None:
    for path in ("/late-error", "/stream-error"):
        site.bed.note(f"the application fails in the response to {path}")
        wire, _ = await _hold(site, host_of(2), path=path)
        is_evident = wire.was_reset and not wire.has_close_notify and not _responses(wire)
        site.bed.require(is_evident, "http-response", "a client cannot tell that its response is incomplete")


async def _fail_calls(site: Site) -> None:
    """Whichever socket call fails, the responses and the executions are a prefix of the requests."""
    bed = site.bed
    for _ in range(3 if site.tls else 10):
        requests = [_request(site, path) for path in ("/fast", "/pieces", "/until-disconnect")]
        with bed.call_sites.arming(ADDRESS[0], "socket.", bed.random, lambda error: bed.note(str(error[:3])), limit=3):
            wire = await site.connect()
            await wire.send_in_pieces(b"".join(request.data for request in requests))
            await trio.sleep(0.5)
        responses = _responses(wire)
        due = len(responses) if wire.has_ended else max(len(responses), 2)
        bed.expect("http-response", "the responses", responses, [request.response for request in requests[:due]])
        _expect_executed(site, requests[: max(len(site.executed), due)])
        wire.socket.close()
        await trio.sleep(PROMPT_S)


async def _wake_spuriously(site: Site) -> None:
    site.bed.note("the server's socket is often not ready")
    with site.bed.call_sites.arming(ADDRESS[0], "socket.not-ready", site.bed.random, limit=50, repeats=50):
        await _converse(site, half_closes=False)


async def _misuse_tls(site: Site) -> None:
    bed = site.bed
    assert site.https is not None
    bed.note("a client uses plain HTTP")
    wire = await dial(bed, host_of(2), ADDRESS)
    request = _request(site, "/fast")
    if not site.https.allow_plain:
        request = Request(request.data, Response(400, b""))
    wire.send(request.data)
    await _expect_answered(site, wire, [request], ends=not site.https.allow_plain)
    wire.socket.close()

    bed.note("the server cannot write its part of a handshake")
    with bed.failing("socket.write", "ENOBUFS"):
        wire = await site.connect()
        await trio.sleep(PROMPT_S)
    bed.require(wire.is_dropped, "http-connection", "a connection whose handshake cannot go on stays open")

    bed.note("one client does not trust the CA, and the record of another is corrupted")
    distrustful = await dial(bed, host_of(3), ADDRESS, ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), NAME)
    corrupted, _ = await _hold(site, host_of(4), path="/until-disconnect")
    corrupted.socket.flips_bit = bed.random.randrange(200, 400)
    corrupted.send(_request(site, "/fast").data)
    await trio.sleep(PROMPT_S)
    bed.require(distrustful.is_dropped and corrupted.is_dropped, "http-connection", "a connection outlives its TLS")
    events = [line["event"] for line in site.program.take_lines()]
    bed.expect("http-connection", "the logged lines", events, ["TLS with a client failed"] * 2)


# --- many clients, and the server's life -----------------------------------------------------------------------------


async def _crowd(site: Site, *, hosts: Sequence[str], header: bytes = b"") -> None:
    """Fill a limit with busy connections. The last host is refused until one of them is idle or abandoned."""
    bed = site.bed
    bed.note(f"clients connect from {', '.join(hosts)}")
    busy = [(await _hold(site, host, header))[0] for host in hosts[:-1]]
    refused = site.counters.refused_connections

    for has_room in (False, True):
        wire = await site.connect(hosts[-1])
        request = _request(site, "/fast", header=header)
        wire.send(request.data)
        await trio.sleep(SLOT_TIMEOUT_S)
        expected = request if has_room else Request(request.data, Response(503, b""))
        await _expect_answered(site, wire, [expected], ends=not has_room)
        wire.socket.close()
        if not has_room:
            bed.require(not any(one.has_ended for one in busy), "http-connection", "a busy connection is evicted")
            bed.random.choice((site.release.set, busy[0].socket.close))()
            await trio.sleep(PROMPT_S)
    bed.expect("http-connection", "the count of refusals", site.counters.refused_connections - refused, 1)
    bed.cover(NO_SLOT)


async def _shut_down(site: Site, *, is_late: bool) -> None:
    bed = site.bed
    bed.note("the server shuts down during a request")
    idle = await site.connect()
    busy, request = await _hold(site, host_of(3))
    release_s = bed.clock.now + bed.around(LIMITS.graceful_timeout_s, is_longer=is_late)
    site.shutdown.set()
    await _expect_answered(site, idle, [], ends=True)

    await trio.sleep_until(release_s)
    site.release.set()
    await trio.sleep(PROMPT_S)
    bed.expect("http-response", "the responses", _responses(busy), [] if is_late else [request.response])
    bed.require(busy.has_ended, "http-connection", "a connection outlives the shutdown")
    await site.check_idle()

    for code in ERRORS["listener.bind"]:
        with bed.failing("listener.bind", code):
            site.start()
            await trio.sleep(PROMPT_S)
        expected = AddressInUse if code == "EADDRINUSE" else CannotListen
        bed.expect("http-connection", f"the errors for {code}", list(map(type, site.program.take_errors())), [expected])
    site.start()


_POST = b"POST /plain?0 HTTP/1.1\r\nHost: site\r\n"
_CHUNKED = b"Transfer-Encoding: chunked\r\n"

_MALFORMED = (
    (b"POST /plain\r\n\r\n", 400),
    (b"POST /plain?0 HTTP/1.1\r\n\r\n", 400),
    (b"POST /plain?0 HTTP/1.1\r\nHost: a/b\r\n\r\n", 400),
    (b"POST /plain?0 HTTP/1.0\r\n" + _CHUNKED + b"\r\n0\r\n\r\n", 400),
    (b"POST /" + b"x" * LIMITS.head_max_bytes, 414),
    (_POST + b"Long: " + b"x" * LIMITS.head_max_bytes, 431),
    (_POST + b"Name : value\r\n\r\n", 400),
    (_POST + b"Content-Length: -1\r\n\r\n", 400),
    (_POST + b"Content-Length: 0\r\nContent-Length: 1\r\n\r\n", 400),
    (_POST + b"Content-Length: 5\r\n" + _CHUNKED + b"\r\n0\r\n\r\n", 400),
    (_POST + b"Transfer-Encoding: gzip\r\n\r\n", 501),
    (_POST + _CHUNKED + b"\r\n1\r\ntoo long\r\n0\r\n\r\n", 400),
    (_POST + _CHUNKED + b"\r\n0\r\nTrailer: \0\r\n\r\n", 400),
    (_POST + _CHUNKED + b"\r\n" + b"0" * 2000, 400),
)

_COMMON_STEPS: tuple[Callable[[Site], Awaitable[None]], ...] = (
    *(partial(_converse, half_closes=half_closes) for half_closes in (False, True)),
    *(partial(step, is_late=is_late) for step in (_send_slowly, _read_slowly, _shut_down) for is_late in (False, True)),
    partial(_crowd, hosts=[host_of(2)] * 3),
    _use_other_protocol,
    _vanish,
    _idle,
    _break_response,
    _fail_calls,
    _wake_spuriously,
)

_PLAIN_STEPS: tuple[Callable[[Site], Awaitable[None]], ...] = (
    *_COMMON_STEPS,
    *(partial(_send_malformed, data=data, status=status) for data, status in _MALFORMED),
    partial(_crowd, hosts=[host_of(number) for number in range(2, 6)]),
    *(
        partial(_crowd, hosts=[PROXY] * 3, header=b"X-Forwarded-For: %b\r\n" % name)
        for name in (b"[::1]:80", b"hidden")
    ),
)

SUITES = (
    Suite(open_site, _PLAIN_STEPS, Site.check_idle, 11, (20_000, 50_000)),
    Suite(
        partial(open_site, tls_version=ssl.TLSVersion.TLSv1_3),
        (*_COMMON_STEPS, _misuse_tls),
        Site.check_idle,
        8,
        (20_000, 50_000),
    ),
    Suite(
        partial(open_site, tls_version=ssl.TLSVersion.TLSv1_2), (*_COMMON_STEPS[:2], _misuse_tls), Site.check_idle, 3
    ),
)
