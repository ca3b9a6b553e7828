"""The load generator: request pacing, error counts and latency accuracy."""

import random
import socket
import threading
from collections import Counter
from itertools import pairwise

import pytest

from telegraft.harness.bench.load import generator
from telegraft.harness.bench.load.generator import Generator, Histogram, RawRequest, Workload
from telegraft.harness.bench.tests.small_server import answer, served
from telegraft.harness.http1 import InvalidHttp, encode_http, message_body, message_length


class FixedWorkload(Workload):
    """The same request from all clients; ``made`` counts them by client."""

    def __init__(self, nodes=1):
        self.made = Counter()
        self._nodes = nodes

    def next_request(self, client):
        self.made[client] += 1
        node = self.made[client] % self._nodes
        return RawRequest(node, encode_http("PUT", f"/{client}", {"Host": "x"}, b"body"), (client, self.made[client]))


@pytest.fixture(autouse=True)
def _no_drain(monkeypatch):
    monkeypatch.setattr(generator, "DRAIN_S", 0.0)
    monkeypatch.setattr(generator, "TICK_S", 0.01)


@pytest.mark.long
@pytest.mark.parametrize("headers", [(), ("Retry-After: 1000",)])
def test_a_client_that_was_refused_comes_back_after_retry_after(headers):
    asks = FixedWorkload()
    with served(lambda request: answer(503, headers=headers)) as address:
        Generator([address], asks, 1).run(0.3)
    assert (asks.made[0] == 1) == bool(headers)


def test_times_are_exact_to_one_percent():
    rng = random.Random(1)
    times = sorted(int(10 ** rng.uniform(1, 8)) for _ in range(5_000))
    histogram = Histogram()
    for us in times:
        histogram.record(us)
    for share in (0.001, 0.1, 0.5, 0.9, 0.99, 0.999, 1.0):
        assert histogram.percentile(share) == pytest.approx(times[round(share * 5_000) - 1], rel=0.01)
    assert histogram.longest_us == times[-1]
    assert Histogram().percentile(0.5) == 0


def test_a_time_beyond_the_range_is_clamped():
    histogram = Histogram()
    histogram.record(1 << 40)
    assert histogram.percentile(0.5) == pytest.approx(1 << 32, rel=0.01)


CHUNKED = b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n3\r\nabc\r\n5;x=y\r\nde\r\nf\r\n0\r\n\r\n"


@pytest.mark.parametrize(("whole", "body"), [(answer(body=b"\r\n\r\n0"), b"\r\n\r\n0"), (CHUNKED, b"abcde\r\nf")])
def test_a_response_ends_at_its_length_and_not_before(whole, body):
    assert [message_length(whole[:length]) for length in range(len(whole))] == [0] * len(whole)
    assert message_length(whole) == message_length(whole + b"HTTP/1.1") == len(whole)
    assert message_body(whole) == body


def test_a_response_without_a_length_is_refused():
    with pytest.raises(InvalidHttp, match="no Content-Length"):
        message_length(b"HTTP/1.1 200 OK\r\n\r\n")


class Reached(Exception):
    """Raised when the condition that a test waits for holds."""


def until(enough, load):
    """Run a load until the condition holds for its statistics, and return them."""

    def on_tick(stats):
        if enough(stats):
            raise Reached

    with pytest.raises(Reached):
        load.run(60, on_tick=on_tick)
    return load.stats


def test_every_client_sends_again_after_its_response():
    asks, exchanges = FixedWorkload(nodes=2), []
    with served(lambda request: answer(201)) as one, served(lambda request: answer(200)) as other:
        load = Generator([one, other], asks, 5, on_exchange=exchanges.append)
        stats = until(lambda stats: min((asks.made[client] for client in range(5)), default=0) > 5, load)
    assert sorted(asks.made) == [0, 1, 2, 3, 4]
    assert stats.responses == len(exchanges) >= stats.times.count > 0
    assert sum(asks.made.values()) - stats.responses <= 5  # one of each client was under way
    assert stats.errors == {}
    for client in range(5):  # one after the other, each after the answer before
        own = [exchange for exchange in exchanges if exchange.client == client]
        assert [exchange.command for exchange in own] == [(client, n) for n in range(1, len(own) + 1)]
        assert all(then.ended_s <= now.began_s for then, now in pairwise(own))
        assert {exchange.response for exchange in own} == {answer(201), answer(200)}


def test_request_unanswered_after_the_run_is_an_error():
    exchanges, held = [], threading.Event()
    with served(lambda request: held.wait() and None) as address:
        stats = Generator([address], FixedWorkload(), 2, on_exchange=exchanges.append).run(0.01)
        held.set()
    assert [(exchange.client, exchange.response) for exchange in exchanges] == [(0, b""), (1, b"")]
    assert (stats.responses, stats.errors) == (0, {"no answer": 2})


def test_errors_are_counted_by_kind():
    kinds = iter(
        [answer(503), answer(504), answer(429), None, b"SMTP\r\n\r\n", answer(200, headers=["Connection: close"])]
    )
    with served(lambda request: next(kinds, answer(200))) as address:  # one client: one request at a time
        stats = until(lambda stats: stats.times.count > 2, Generator([address], FixedWorkload(), 1))
    wrong = ("not done", "unknown", "refused (429)", "broken connection", "no HTTP")
    assert stats.errors == dict.fromkeys(wrong, 1)


def test_absent_or_silent_server_counts_as_errors():
    with served(answer) as address:
        pass
    exchanges = []
    stats = until(lambda stats: stats.errors, Generator([address], FixedWorkload(), 1, on_exchange=exchanges.append))
    assert stats.errors.keys() == {"no connection"}
    assert not any(exchange.sent for exchange in exchanges)

    held = threading.Event()
    with served(lambda request: held.wait() and None) as address:
        exchanges.clear()
        load = Generator([address], FixedWorkload(), 1, timeout_s=0.02, on_exchange=exchanges.append)
        stats = until(lambda stats: stats.errors, load)
        held.set()
    assert stats.errors.keys() == {"timeout"}
    assert all(exchange.sent and exchange.response == b"" for exchange in exchanges)


def test_at_a_fixed_rate_no_client_has_two_requests_and_the_rest_is_counted(monkeypatch):
    monkeypatch.setattr(generator, "LATE_S", 0.02)
    asks, held = FixedWorkload(), threading.Event()
    with served(lambda request: held.wait() and None) as address:
        until(lambda stats: stats.late > 10, Generator([address], asks, 3, rate=1000))
        held.set()
    assert asks.made == {0: 1, 1: 1, 2: 1}


def test_at_a_fixed_rate_a_stall_is_charged_to_all_that_were_due_meanwhile():
    resumed, ticks = threading.Event(), []

    def enough(stats):
        ticks.append(stats)
        if len(ticks) == 20:  # a fifth of a second, in which 100 requests were due
            resumed.set()
        return stats.times.count > 50

    with served(lambda request: resumed.wait() and answer()) as address:
        stats = until(enough, Generator([address], FixedWorkload(), 1, rate=500))
    assert stats.times.percentile(0.5) > 20_000


@pytest.mark.long
def test_a_large_request_is_sent_in_pieces():
    body, bodies = b"x" * 8_000_000, []

    class SendLarge(Workload):
        def next_request(self, client):
            return RawRequest(0, encode_http("PUT", "/", {"Host": "x"}, body))

    def read(request):
        bodies.append(request.endswith(b"\r\n\r\n" + body))
        return answer()

    with served(read) as address:
        stats = until(lambda stats: stats.times.count, Generator([address], SendLarge(), 1))
    assert stats.errors == {}
    assert bodies[0]


@pytest.mark.parametrize(("rate", "nodes"), [(0, 1), (0, 2), (1000, 1)])
def test_tls_handshakes_end_before_the_run_starts(rate, nodes, monkeypatch):
    events = []

    def connect(address, tls):
        events.append("handshake")
        return socket.create_connection(address)

    monkeypatch.setattr(generator, "connect", connect)
    workload = FixedWorkload(nodes)
    workload.changes_nodes = nodes > 1
    with served(lambda request: answer()) as address:
        load = Generator([address] * nodes, workload, 2, rate=rate, tls=object())
        load.run(0.02, on_start=lambda: events.append("start"))
    assert events == ["handshake"] * 2 * nodes + ["start"]
