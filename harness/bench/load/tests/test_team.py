"""The workloads of browsers: their mix, their effects, and the deliveries to their subscribers."""

import json
import os
import re
from collections import Counter, defaultdict

import pytest
import trio
from typer.testing import CliRunner

from telegraft.harness.bench.cli import bench_app
from telegraft.harness.bench.framework import BenchmarkError
from telegraft.harness.bench.load import browser, generator, systems, team
from telegraft.harness.bench.load.codecs import EventStreamCodec
from telegraft.harness.bench.load.generator import Generator, RawRequest, Workload
from telegraft.harness.bench.load.registry import WORKLOADS
from telegraft.harness.bench.tests.fake_setup import ENDPOINTS, FakeSetup
from telegraft.harness.bench.tests.small_server import answer, served
from telegraft.impl.client.http.connections import CA_VARIABLE
from telegraft.impl.http.responses import chunk

OPENING = b"HTTP/1.1 200 OK\r\n\r\n" + chunk(b"event: position\nid: 1\ndata: {}\n\n")


def events(*seqs, chat=7):
    return b"".join(chunk(b'id: 1\ndata: {"chat_id":"%d","seq":%d,"text":""}\n\n' % (chat, seq)) for seq in seqs)


def assert_markers_move(requests):
    markers = defaultdict(list)
    for request in requests:
        if found := re.search(rb'(\d+)/marker .*Bearer (\w+).*"read":(\d+)', request.data, re.DOTALL):
            markers[found[1], found[2]].append(int(found[3]))
    assert markers
    assert all(seqs == sorted(set(seqs)) for seqs in markers.values())


@pytest.mark.parametrize("clients", [1, 64])
def test_team_keeps_its_mix_with_any_number_of_clients(clients):
    setup = FakeSetup()
    workload = team.TeamOnLog(ENDPOINTS, "run-12345")
    trio.run(workload.prepare, setup, clients)
    trio.run(workload.before_run, setup, clients, 1)
    requests = []
    for number in range(3 * sum(team.MIX.values())):
        requests.append(request := workload.next_request(number % clients))
        if request.command is not None:
            chat = int(request.data.split(b"/")[3])
            setup.lengths[chat] += 1
            workload.note_outcome(request.command, b'{"seq":%d}' % setup.lengths[chat])

    for kind, sign in {"marker": b"/marker ", "typing": b"/typing ", "reply": b'"reply"', "names": b"?ids="}.items():
        assert sum(sign in request.data for request in requests) == pytest.approx(3 * team.MIX[kind], rel=0.04)
    assert_markers_move(requests)
    assert Counter(node for node, _ in workload.new_streams()) == {0: 8, 1: 8, 2: 8}


def test_every_browser_marker_moves_and_none_is_repeated_when_messages_run_out():
    setup = FakeSetup()
    workload = browser.BrowserMarker(ENDPOINTS, "run-12345")
    trio.run(workload.prepare, setup, 50)
    requests = []
    for clients in (25, 50, 50):
        trio.run(workload.before_run, setup, clients, 0.004)
        requests += [workload.next_request(number % clients) for number in range(4 * clients)]
    assert_markers_move(requests)
    with pytest.raises(BenchmarkError, match="used up"):
        workload.next_request(49)


@pytest.mark.parametrize("size", [1, 7, 1000])
def test_event_stream_reports_skipped_repeated_foreign_and_outstanding_entries(size):
    lengths = {7: 8}
    stream = EventStreamCodec(b"", [7], lengths)
    data = OPENING + events(9, 11, 11, 12) + events(13, chat=8)
    for at in range(0, len(data), size):
        stream.receive(data[at : at + size])
    lengths[7] = 13
    assert (stream.is_open, stream.deliveries, stream.unexpected) == (True, 3, 2)
    assert stream.missing() == [(7, 10), (7, 13)]


class SendsWithSubscriber(Workload):
    def __init__(self):
        self.lengths = {7: 0}

    def new_streams(self):
        return [(0, EventStreamCodec(b"GET / HTTP/1.1\r\n\r\n", [7], self.lengths))]

    def next_request(self, client):
        return RawRequest(0, b"PUT / HTTP/1.1\r\n\r\n", "send")

    def note_outcome(self, command, response):
        self.lengths[7] += response is not None


@pytest.mark.long
def test_undelivered_write_is_an_error_and_no_throughput(monkeypatch):
    monkeypatch.setattr(generator, "DRAIN_S", 0.3)
    with served(lambda request: OPENING if request.startswith(b"GET") else answer(201)) as address:
        stats = Generator([address], SendsWithSubscriber(), 1).run(0.1)
    assert stats.errors["missing delivery"] == stats.responses > 0
    assert stats.per_s == 0


def test_refused_event_stream_fails_the_run():
    with served(lambda request: answer(401)) as address, pytest.raises(BenchmarkError, match="event stream"):
        Generator([address], SendsWithSubscriber(), 1, timeout_s=0.02).run(1)


@pytest.mark.long
def test_browser_workloads_succeed_on_a_real_node_with_tls(tmp_path, monkeypatch):
    monkeypatch.setattr(team, "PEOPLE", 2)
    monkeypatch.setattr(team, "CHAT_SHARES", {2: 1})
    monkeypatch.setattr(team, "MIX", dict.fromkeys(team.MIX, 1))
    monkeypatch.setattr(systems, "IDLE_S", 0.02)
    monkeypatch.delenv(CA_VARIABLE, raising=False)
    names = [name for name, workload in WORKLOADS.items() if workload.needs_tls]
    # The first request of each client is sent however slow the machine is.
    loads = [f"{name}:{2 * len(team.MIX)}" if name.startswith("team") else name for name in names]
    options = f"--nodes 1 --clients 1 --duration 0.1 --warm-up 0 --json --workload send,{','.join(loads)}"
    result = CliRunner().invoke(bench_app, ["load", *options.split(), "--dir", str(tmp_path)])
    assert result.exit_code == 0, result.output

    report = json.loads(result.stdout)
    assert report["cluster"][0].startswith("https:")
    assert CA_VARIABLE not in os.environ
    for run in report["runs"]:
        assert run["errors"] == {}
        assert (run["deliveries"] > 0) == run["step"]["workload"].startswith("team")
        assert min(run["generator_cpu_us"], run["nodes"][0]["cpu_us"]) > 0
        assert run["leftover_ms"] >= 0
    assert [figure["bound"] for figure in report["figures"]] == [1.3, 1.3, 1.3, 1.3, 300]
