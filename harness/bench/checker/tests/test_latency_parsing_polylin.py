"""The benchmarks of explanations, parsing, --follow and PolyLin; a wrong verdict is an error."""

import json
from dataclasses import replace

import pytest
from typer.testing import CliRunner

from linearizability import Operation, Verdict, check
from linearizability.models import find
from telegraft.dev.sizes import sized
from telegraft.harness.bench.checker import parsing, polylin, violation_latency
from telegraft.harness.bench.cli import bench_app
from telegraft.harness.bench.framework import BenchmarkError
from telegraft.harness.bench.histories.concurrent_clients import Shape
from telegraft.harness.bench.histories.violations import MODELS, QUICK_MODELS, with_violation


def figures(*options):
    done = CliRunner().invoke(bench_app, ["check", "--quick", "--json", *options])
    assert done.exit_code == 0, done.output
    return {figure["name"]: figure for figure in json.loads(done.stdout)["figures"]}


@pytest.mark.parametrize("model", MODELS)
def test_only_the_last_call_is_wrong(model):
    valid, last = with_violation(model, Shape(60, clients=3, unknown=0.0))
    assert check(find(model), valid + last[:-1]).verdict is Verdict.VALID
    assert check(find(model), valid + last).verdict is Verdict.INVALID


def test_explanations_are_measured_against_their_target():
    assert figures("--only", "reasons")["queue, 300 calls, explanation / check"]["bound"] == 3


def test_parsing_is_measured_against_its_target(monkeypatch):
    monkeypatch.setattr(parsing, "QUICK", replace(parsing.QUICK, operations=50))
    found = figures("--only", "reading")
    assert found["cas-register, parsing EDN / JSON Lines"]["bound"] == 1.5
    for model in ("list-append", "cas-register"):
        assert found[f"{model}, parsing JSON Lines / json.loads"]["bound"] == 2


@pytest.mark.long
def test_registers_are_measured_against_lists():
    found = figures("--only", "isolation")
    for quantity in ("CPU time", "peak RSS"):
        assert found[f"default level, {quantity}, registers / lists"]["bound"] == 2


@pytest.mark.long
def test_following_is_measured_against_its_target(monkeypatch):
    monkeypatch.setattr(violation_latency, "QUICK_MODELS", sized(["counter"], QUICK_MODELS))
    found = figures("--only", "follow")
    assert found["counter, time from violation to exit"]["bound"] == 1
    assert all(figure["value"] < violation_latency.FOLLOW_TIMEOUT_S for figure in found.values())


@pytest.mark.long
@pytest.mark.parametrize(
    "bench",
    [violation_latency.explanation_figures, violation_latency.follow_figures],
)
def test_a_violation_that_is_not_the_injected_one_is_an_error(bench, monkeypatch):
    def earlier(model, shape):
        valid, last = with_violation(model, shape)
        wrong = Operation(-1, 10**6, -5, -4, ("dequeue", None), -7)
        return [wrong, *valid], last

    monkeypatch.setattr(violation_latency, "with_violation", earlier)
    with pytest.raises(BenchmarkError, match="queue"):
        list(bench(quick=True, rounds=1, log=print))


def test_polylin_gets_the_same_history():
    operations = [
        Operation(0, 0, 0, 1, ("enqueue", 70), None),
        Operation(1, 1, 1, 2, ("enqueue", 30), None),
        Operation(2, 0, 3, 4, ("dequeue", None), 30),
        Operation(3, 0, 5, 6, ("dequeue", None), None),
    ]
    assert polylin.to_polylin_format("priority-queue", operations).splitlines() == [
        "# pqueue", "insert 1 1 4", "insert 2 3 6", "poll 2 7 10", "poll -1 11 14"
    ]  # fmt: skip


@pytest.mark.long
def test_polylin_is_asked_for_its_time_alone(tmp_path, monkeypatch):
    monkeypatch.setattr(polylin, "QUICK", replace(polylin.QUICK, operations=50))
    program = tmp_path / "polylin"
    program.write_text('#!/bin/sh\ntest "$1" = -t && test -s "$2" && echo 0 1000\n')
    program.chmod(0o755)
    found = figures("--only", "polylin", "--polylin", str(program))
    assert [(figure["met"], "PolyLin 1000.000 s" in figure["detail"]) for figure in found.values()] == [
        (True, True)
    ] * 4
    program.write_text("#!/bin/sh\necho something else\n")
    done = CliRunner().invoke(bench_app, ["check", "--quick", "--only", "polylin", "--polylin", str(program)])
    assert (done.exit_code, "did not print a verdict and a time" in done.stderr) == (1, True)


@pytest.mark.parametrize("given", [[], ["--polylin", "nowhere"]])
def test_missing_polylin_is_a_usage_error_that_cites_the_manual(given):
    done = CliRunner(env={"COLUMNS": "300"}).invoke(bench_app, ["check", "--only", "polylin", *given])
    assert (done.exit_code, "reference/benchmarks" in done.output) == (2, True)


@pytest.mark.long
def test_lost_replies_are_measured_for_both_models():
    found = figures("--only", "lost")
    assert found["stream, 1% lost, correct: decided"]["bound"] == 0.95
    assert "store, 1% lost, stale read, with hooks: decided" in found
    assert found["store, 1% lost, wrong contents, with versions: decided"]["bound"] == 0.9
    assert found["list, outage, some shuffled: decided"]["value"] == 1
    assert found["outages that only wing-gong-lowe decides"]["met"]
