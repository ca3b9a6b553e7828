"""A request that arrives whole is executed once and answered in its turn, whatever its client and socket do."""

import ssl
from random import Random

import pytest
import trio
from hypothesis import example, given, settings
from hypothesis import strategies as st

from telegraft.harness.simulation.cluster.tls import AUTHORITY, client_context, use_fixed_size_tickets, write_files
from telegraft.harness.simulation.runtime.certificates import Certificate
from telegraft.harness.simulation.runtime.network import ERRORS
from telegraft.impl.http.connection_limiter import SLOT_TIMEOUT_S
from telegraft.impl.http.https import Https
from telegraft.impl.http.limits import BATCH_MAX_BYTES
from telegraft.impl.http.server import SWEEP_PAUSE_S
from telegraft.impl.http.tests.memory_net import request_bytes
from telegraft.impl.http.tests.receipts import LARGE_BODY, LIMITS, NAME, PROXY, receipt, responses, serving
from telegraft.impl.tests.budget import examples
from telegraft.impl.transport.tests.simulated_hosts import PROMPT_S, host_of, run_virtually
from telegraft.impl.transport.tls.certificates import CertificateFiles

pytestmark = pytest.mark.long

PATHS = ("/fast", "/plain", "/pieces", "/unread", "/error", "/fast-error")
POST = b"POST /plain HTTP/1.1\r\nHost: site\r\n"
CHUNKED = b"Transfer-Encoding: chunked\r\n"


@pytest.fixture(scope="module", params=[None, "TLSv1_2", "TLSv1_3"])
def tls(request, tmp_path_factory):
    """The TLS settings of the server and of its clients, if any."""
    if request.param is None:
        return ()
    file, key, _ = write_files(tmp_path_factory.mktemp("site"), Certificate("site", AUTHORITY, (NAME,)))
    https = Https(CertificateFiles(file, key), allow_plain=False)
    use_fixed_size_tickets(https)
    context = client_context()
    context.set_alpn_protocols(["h2", "http/1.1"])
    context.maximum_version = ssl.TLSVersion[request.param]
    return https, context


@pytest.fixture
async def site(tls):
    async with serving(*tls) as site:
        yield site


def post(path, body=b"", **headers):
    return request_bytes("POST", path, body, **headers)


def exchange(path, size_bytes, is_chunked):
    """Return a request and its expected response."""
    body = Random(size_bytes).randbytes(size_bytes)
    expected = 500 if path.endswith("error") else receipt(path, b"" if path == "/unread" else body)
    if not is_chunked:
        return post(path, body), expected
    chunks = b"".join(b"%x;note=1\r\n%b\r\n" % (len(piece), piece) for piece in (body[:30], body[30:]) if piece)
    return b"\r\n" + post(path, chunks + b"0\r\nTrailer: 1\r\n\r\n", Transfer_Encoding="chunked"), expected


@settings(max_examples=examples(15))
@given(
    st.lists(
        st.tuples(st.sampled_from(PATHS), st.sampled_from([0, 1, 300, BATCH_MAX_BYTES + 1]), st.booleans()), max_size=6
    ),
    st.lists(st.integers(1, 400), max_size=5),
    st.lists(st.sampled_from(["", "EAGAIN"])),
    st.booleans(),
)
@example([(path, 40_000, True) for path in PATHS], [1, 70], ["EAGAIN", ""] * 40, True)
@example([(path, 300, False) for path in PATHS], [100] * 5, ["", "EAGAIN"] * 40, False)
@example([("/fast", BATCH_MAX_BYTES + 1, is_chunked) for is_chunked in (False, True)], [], [], False)
def test_pipelined_requests_are_executed_once_and_in_order(tls, requests, pieces, spurious_wakeups, half_closes):
    exchanges = [exchange(*request) for request in requests]
    expected = [*(response for _, response in exchanges), receipt("/held")]

    async def main():
        async with serving(*tls) as site:
            site.hosts.errors["socket.not-ready"] = list(spurious_wakeups)
            wire = await site.connect(b"".join(data for data, _ in exchanges), pieces)
            assert responses(wire) == expected[:-1]

            if half_closes:
                site.hosts.errors.clear()  # closing does not wait for room for the closure alert
                await wire.send(post("/held"))
                wire.finish()
            else:
                await wire.send(post("/held", Connection="close") + post("/fast"))
            await trio.sleep(PROMPT_S)
            site.release.set()
            await trio.sleep(PROMPT_S)

            assert responses(wire) == expected
            assert site.executed == [response for response in expected if response != 500]
            assert wire.has_ended
            if tls:
                assert wire.has_close_notify
                assert wire.tls.selected_alpn_protocol() == "http/1.1"

    run_virtually(main)


@pytest.mark.parametrize(
    ("status", "data"),
    [
        (400, b"GET / HTTP/1.1\n\n"),
        (400, b"POST /plain\r\n\r\n"),
        (400, b"POST /plain HTTP/1.1\r\n\r\n"),
        (400, b"POST /plain HTTP/1.1\r\nHost: a/b\r\n\r\n"),
        (414, b"POST /" + b"x" * LIMITS.head_max_bytes),
        (431, POST + b"Long: " + b"x" * LIMITS.head_max_bytes),
        (400, POST + b"Name : value\r\n\r\n"),
        (400, POST + b"Content-Length: -1\r\n\r\n"),
        (400, POST + b"Content-Length: 0\r\nContent-Length: 1\r\n\r\n"),
        (400, POST + b"Content-Length: 5\r\n" + CHUNKED + b"\r\n0\r\n\r\n"),
        (400, POST + CHUNKED + b"\r\n1\r\ntoo long\r\n0\r\n\r\n"),
        (400, POST + CHUNKED + b"\r\n0\r\nTrailer: \0\r\n\r\n"),
        (400, POST + CHUNKED + b"\r\n" + b"0" * 2000),
    ],
    ids=lambda value: str(value)[-30:],
)
async def test_malformed_request_ends_its_connection_after_the_earlier_responses(status, data, virtual_clock):
    async with serving() as site:
        wire = await site.connect(post("/fast") + data)
        assert responses(wire) == [receipt("/fast"), status]
        assert wire.has_ended
        await wire.send(post("/fast"))
        assert site.executed == [receipt("/fast")]


@pytest.mark.parametrize("path", ["/fast", "/plain"])
async def test_malformed_body_after_continue_is_rejected(site, path, virtual_clock):
    wire = await site.connect(post(path, Expect="100-continue", Transfer_Encoding="chunked"))
    await trio.sleep(1.1 * LIMITS.send_timeout_s)
    await wire.send(b"xyz\r\n")
    assert responses(wire) == [100, 400]
    assert wire.has_ended


@pytest.mark.parametrize("ending", ["close", "reset"])
async def test_incomplete_request_of_a_client_that_leaves_is_not_executed(site, ending, virtual_clock):
    for data in (POST, post("/fast", b"body")[:-1], post("/plain", b"body")[:-1], post("/until-disconnect")):
        wire = await site.connect(data)
        getattr(wire.socket, ending)()
        await trio.sleep(PROMPT_S)
        assert wire.is_dropped
    assert site.executed == [receipt("/until-disconnect")]


@pytest.mark.parametrize("call", ["accept", "getpeername", "setsockopt", "read", "write", "shutdown"])
async def test_failing_socket_call_leaves_a_prefix_of_the_responses_and_no_open_connection(site, call, virtual_clock):
    errors = ERRORS[f"socket.{call}"]
    expected = [receipt("/fast"), receipt("/pieces")]
    for successes in range(4 if call in ("read", "write") else 1):
        for error in (errors[0], errors[-1]):  # the first breaks the connection, and the last may be a lack of memory
            site.executed.clear()
            site.hosts.errors = {f"socket.{call}": [""] * successes + [error] * 2}
            wire = await site.connect(post("/fast") + post("/pieces", Connection="close"), pieces=(20, 60))
            await trio.sleep(3)
            assert wire.is_dropped
            assert site.executed == expected[: len(site.executed)]
            assert responses(wire) == (expected if call == "accept" else site.executed[: len(responses(wire))])


@pytest.mark.parametrize("share", [0.9, 1.1])
async def test_client_that_reads_nothing_is_reset_at_the_timeout(site, share, virtual_clock):
    wire = await site.connect(b"")
    wire.reads_from_s = trio.current_time() + share * LIMITS.send_timeout_s
    await wire.send(post("/large"))
    await trio.sleep_until(wire.reads_from_s + PROMPT_S)
    assert responses(wire) == ([LARGE_BODY] if share < 1 else [])
    assert wire.was_reset == site.counters.stalled_connections == (share > 1)


@pytest.mark.parametrize("path", ["/late-error", "/stream-error"])
async def test_error_in_the_middle_of_a_response_resets_the_connection(site, path, virtual_clock):
    wire = await site.connect(post(path))
    assert wire.was_reset
    assert not wire.has_close_notify
    assert responses(wire) == []


async def test_only_the_time_without_a_request_counts_as_idle(site, virtual_clock):
    busy = await site.connect(post("/held"))
    idle = await site.connect(b"")
    for _ in range(2):
        await trio.sleep(0.9 * LIMITS.keep_alive_timeout_s)
        await idle.send(post("/fast"))
    await trio.sleep(LIMITS.keep_alive_timeout_s + SWEEP_PAUSE_S)
    assert responses(idle) == [receipt("/fast")] * 2
    assert idle.has_ended
    assert not busy.has_ended


@pytest.mark.parametrize("is_abandoned", [False, True])
@pytest.mark.parametrize(
    ("hosts", "client"),
    [
        ([host_of(2)] * 3, "ignored"),
        ([*map(host_of, range(2, 6))], "ignored"),
        ([PROXY] * 3, "[::1]:80"),
        ([PROXY] * 3, "hidden"),
    ],
)
async def test_client_over_a_limit_is_refused_until_another_is_idle_or_gone(hosts, client, is_abandoned, virtual_clock):
    async def ask(host, path):
        wire = await site.connect(post(path, X_Forwarded_For=client), host=host)
        await trio.sleep(SLOT_TIMEOUT_S + PROMPT_S)
        return wire

    async with serving() as site:
        busy = [await ask(host, "/held") for host in hosts[:-1]]
        assert responses(await ask(hosts[-1], "/fast")) == [503]
        assert receipt("/fast") not in site.executed
        assert not any(wire.has_ended for wire in busy)

        if is_abandoned:
            busy[0].socket.close()
        else:
            site.release.set()
        await trio.sleep(PROMPT_S)
        assert responses(await ask(hosts[-1], "/fast")) == [receipt("/fast")]
        assert site.counters.refused_connections == 1
