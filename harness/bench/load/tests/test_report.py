"""The page, the comparison and the checked history of a load."""

import io
import json
import re
import xml.etree.ElementTree as ElementTree

import msgspec
import pytest
from msgspec.structs import replace
from typer.testing import CliRunner

from telegraft.harness.bench.cli import bench_app
from telegraft.harness.bench.framework import InputError
from telegraft.harness.bench.load import report, results
from telegraft.harness.bench.load.accounts import CONCURRENCY
from telegraft.harness.bench.load.cluster import (
    Counters,
)
from telegraft.harness.bench.load.generator import Exchange, Stats
from telegraft.harness.bench.load.report import render
from telegraft.harness.bench.load.results import Load, summarize_run
from telegraft.harness.bench.load.runner import (
    ReplayClock,
    completion_of,
    record_exchanges,
)
from telegraft.harness.bench.tests.small_server import answer
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.workloads.recorder import Recorder
from telegraft.impl.chat.commands import ReadMessages, Send

runner = CliRunner(env={"COLUMNS": "400", "NO_COLOR": "1"})


def run(load, per_s, errors=(), busy=0.0):
    stats = Stats(seconds=1.0, responses=per_s, busy=busy, over_time=[(0.5, per_s // 2), (1.0, per_s)])
    for number in range(per_s):
        stats.times.record(1000 + number)
    stats.errors.update(errors)
    return summarize_run(load, stats, 1, 1.0, [(1, True, Counters(1.0, 5e7, 1, 1, 1), Counters(1.5, 5e7, 3, 5, 1))])


RUNS = [run(Load("send", 4), 100), run(Load("send", 16), 300, busy=0.9), run(Load("read", 4, 50.0), 0, ["<b>&timeout"])]


def test_the_page_is_complete_and_escaped_and_runs_nothing():
    page = render(results.make_report(["http://x/<i>"], RUNS, HistoryCheck("valid", "explained")))
    assert "<b>&timeout" not in page
    assert "1 &lt;b&gt;&amp;timeout" in page
    assert ">per second</th>" in page
    assert "<i>" not in page
    assert "<script" not in page
    assert re.findall(r"(?:src|href)=|url\((?!#)", page) == []
    for heading in ("Results", "send", "read at 50/s", "Nodes"):
        assert f"<h2>{heading}</h2>" in page
    assert "the generator was the bottleneck: it was busy 90% of the time" in page
    assert "The history of a short load is valid" in page
    drawings = [ElementTree.fromstring(svg) for svg in re.findall(r"<svg.*?</svg>", page)]
    assert len([one for one in drawings if one.get("role") == "img"]) == 3  # of sends; no read was done
    assert "No request succeeded" in page


def test_token_cost_is_reported_against_the_same_load_without_tokens():
    runs = [run(Load("send", 4), 100), run(Load("send-token", 4), 80), run(Load("send-token", 16), 100)]
    assert report.token_costs(results.make_report([], runs).rows) == [
        "4 clients: a message with a token costs the leader +25% CPU time."
    ]


def test_login_impact_is_reported_against_the_same_load_without_logins():
    log_ins_ms = [[40.0, 60.0], [80.0]]
    background_logins = [replace(run(Load("send-beside-log-ins", 4), 200), log_ins_ms=one) for one in log_ins_ms]
    assert report.login_costs(results.make_report([], background_logins).rows) == []
    assert report.login_costs(results.make_report([], [run(Load("send", 4), 100), *background_logins]).rows) == [
        "4 clients: during logins of 60.0 ms, a message takes 1.04 times as long (p50), and 1.09 times (p99)."
    ]


def test_two_reports_are_compared_where_they_have_the_same_loads(tmp_path):
    files = []
    for name, runs in (("a", RUNS[:2]), ("b", [run(Load("send", 4), 250), RUNS[2]])):
        files.append(tmp_path / f"{name}.json")
        files[-1].write_bytes(msgspec.json.encode(results.make_report([], runs)))
    result = runner.invoke(bench_app, ["compare", *map(str, files)])
    assert result.exit_code == 0, result.output
    rows = [line.split() for line in result.output.splitlines() if line.startswith(("send", "read"))]
    assert [row[:5] for row in rows] == [["send", "4", "100", "250", "2.50"]]


def test_reports_without_a_common_load_name_theirs_and_no_pipe_cuts_a_name(tmp_path):
    for name, load in (("a", Load("send-beside-log-ins", 4)), ("b", Load("send", 4, 100))):
        (tmp_path / name).write_bytes(msgspec.json.encode(results.make_report([], [run(load, 250)])))

    def notes(*names):
        return runner.invoke(bench_app, ["compare", *(str(tmp_path / name) for name in names)], env={"COLUMNS": "80"})

    assert "A: send-beside-log-ins, 4 clients\nB: send at 100/s, 4 clients" in notes("a", "b").output
    assert "A leader µs" in notes("a", "a").output
    assert "…" not in notes("a", "a").output


@pytest.mark.parametrize(
    ("content", "words"),
    [("{}", "is not the output of"), (None, "cannot be read"), ('{"format":99}', "is not the output of")],
)
def test_an_invalid_report_is_named(content, words, tmp_path):
    file = tmp_path / "x.json"
    if content is not None:
        file.write_text(content)
    result = runner.invoke(bench_app, ["compare", str(file), str(file)])
    assert result.exit_code == 2
    assert f"{file} {words}" in result.output


def test_a_report_of_another_format_is_refused(tmp_path):
    fields = json.loads(msgspec.json.encode(results.make_report([], RUNS)))
    (tmp_path / "x.json").write_text(json.dumps(fields | {"format": 2}))
    with pytest.raises(InputError, match="measure again"):
        results.read_report(tmp_path / "x.json")


SEND = Send(1, 2, "t", "text")
POSTED = json.dumps({"seq": 1, "message_id": "7", "as_of": 1}).encode()
NOT_DONE = json.dumps({"type": "urn:telegraft:problem:not-done", "reason": "no-leader"}).encode()


@pytest.mark.parametrize(
    ("command", "response", "sent", "outcome"),
    [
        (SEND, answer(201, POSTED), True, "ok"),
        (SEND, answer(403, b'{"reason":"not-a-member","as_of":3}'), True, "ok"),
        (SEND, answer(503, NOT_DONE), True, "fail"),
        (SEND, answer(504), True, "info"),
        (SEND, answer(422), True, "fail"),
        (SEND, b"", True, "info"),
        (SEND, b"", False, "fail"),
        (ReadMessages(1, 2, 0, 5), b"", True, "fail"),
        (ReadMessages(1, 2, 0, 5), answer(504), True, "fail"),
    ],
)
def test_load_outcomes_match_those_of_the_client(command, response, sent, outcome):
    assert completion_of(Exchange(0, command, 0.0, 1.0, response, sent)).outcome == outcome


def test_a_load_is_recorded_in_the_order_of_its_times():
    stream, clocks = io.BytesIO(), ReplayClock()
    exchanges = [
        Exchange(1, SEND, 5.0, 7.0, b""),
        Exchange(0, SEND, 5.5, 6.0, answer(201, POSTED)),
        Exchange(0, SEND, 6.0, 6.5, answer(201, POSTED)),
        Exchange(1, SEND, 7.0, 8.0, answer(201, POSTED)),
    ]
    clocks.fixed_ns = 0
    recorder = Recorder(stream, lanes=100, clock_ns=clocks.monotonic_ns, wall_clock=clocks.wall)
    record_exchanges(exchanges, recorder, clocks)
    found = [json.loads(line) for line in stream.getvalue().splitlines()]
    zero, one = CONCURRENCY, CONCURRENCY + 1
    assert [(record["time"] / 1e9, record["process"], record["type"]) for record in found] == [
        (5.0, one, "invoke"),
        (5.5, zero, "invoke"),
        (6.0, zero, "ok"),
        (6.0, zero, "invoke"),
        (6.5, zero, "ok"),
        (7.0, one, "info"),
        (7.0, one + 100, "invoke"),
        (8.0, one + 100, "ok"),
    ]
    assert [record["utc"] for record in found] == sorted(record["utc"] for record in found)


def test_a_check_needs_a_cluster_of_its_own():
    result = runner.invoke(bench_app, ["load", "--check", "--cluster", "http://127.0.0.1:1"])
    assert result.exit_code == 2
    assert "omit --cluster" in result.output
