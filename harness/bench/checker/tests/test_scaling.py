"""The scaling benchmark: its histories, results, plot and command."""

import json
import os
import subprocess
import sys
import xml.etree.ElementTree as ElementTree
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from linearizability import Operation, Outcome, Verdict, check
from linearizability.models import find
from telegraft.dev.sizes import sized
from telegraft.harness.bench.checker import scaling
from telegraft.harness.bench.checker.scaling import Case, Row, generate, measure_in_process
from telegraft.harness.bench.cli import bench_app
from telegraft.harness.bench.framework import BenchmarkError
from telegraft.harness.bench.histories.chat import chat_history
from telegraft.harness.bench.histories.concurrent_clients import Shape, history
from telegraft.harness.bench.histories.objects import COLLECTIONS, log_history
from telegraft.harness.chat.oracle.decision import METHOD

SVG = "{http://www.w3.org/2000/svg}"


@pytest.mark.parametrize("model", ["chat", "log"])
@pytest.mark.parametrize("shape", [Shape(400), Shape(400, clients=5, unknown=0.3, seed=2), Shape(400, unknown=0.0)])
def test_the_histories_are_valid_with_every_method(model: str, shape: Shape) -> None:
    operations = generate(model, shape)
    assert len(operations) >= shape.operations
    assert {op.outcome for op in operations} == ({Outcome.OK, Outcome.UNKNOWN} if shape.unknown else {Outcome.OK})
    # Of a log of which the reads do not tell the length the search would have to try who of the unknown ones it was.
    for fast in (True, False) if model == "chat" or shape.unknown < 0.1 else (True,):
        result = check(find(model), operations, fast=fast, deadline_s=60)
        assert result.verdict is Verdict.VALID, (result.reason, result.progress)


@pytest.mark.parametrize("model", COLLECTIONS)
def test_the_histories_of_collections_are_valid_with_every_method(model: str) -> None:
    for shape, fast in ((Shape(sized(300, 3_000), 20, 0.01), True), (Shape(40, 3, 0.0), False)):
        operations = history(COLLECTIONS[model](), shape)
        assert len(operations) == shape.operations
        result = check(find(model), operations, fast=fast, deadline_s=60)
        assert result.verdict is Verdict.VALID, (result.reason, result.progress)
        assert ("search" in {part.method for part in result.partitions}) != fast


def _corrupted(operations: list[Operation], seed: int) -> list[Operation]:
    """Two answers to the same request exchanged that were given long after one another, and that differ."""
    answered = [op for op in operations if op.outcome is Outcome.OK and op.output is not None]
    early = answered[len(answered) // 3 + seed]
    later = answered[2 * len(answered) // 3 :]
    late = next(op for op in later if op.input[0] == early.input[0] and op.output != early.output)
    exchanged = {early.index: replace(early, output=late.output), late.index: replace(late, output=early.output)}
    return [exchanged.get(op.index, op) for op in operations]


@pytest.mark.parametrize("model", [model for model in COLLECTIONS if model != "mutex"])
def test_a_corrupted_history_of_a_collection_is_explained_by_few_operations(model: str) -> None:
    operations = history(COLLECTIONS[model](), Shape(sized(500, 2_000), 20, 0.01))
    results = [check(find(model), _corrupted(operations, seed), deadline_s=60) for seed in range(sized(2, 5))]
    for result in results:  # a set may have been asked while the element came or went
        assert result.verdict is Verdict.INVALID or (model == "set" and result.verdict is Verdict.VALID), result.reason
        assert len(result.core) <= 4, result.reason
    assert any(result.core for result in results)


@pytest.mark.parametrize("seed", range(sized(1, 6)))
def test_chat_histories_are_decided_by_the_fast_path(seed: int) -> None:
    for unknown in (0.0, 0.05, 0.2):
        result = check(find("chat"), chat_history(Shape(sized(600, 30_000), unknown=unknown, seed=seed)))
        assert [part.method for part in result.partitions] == [METHOD], unknown


def _stale(operations: list[Operation]) -> list[Operation]:
    """A read that comes long after everything, and knows less than it did."""
    last = operations[-1]
    reads = [op for op in operations if op.input[0] == "read" and (op.input[1]["limit"] == 200 or "as_of" in op.output)]
    old = reads[len(reads) // 2]
    return [*operations, replace(old, index=10**9, process=10**9, call=last.call + 10**12, ret=last.call + 10**12 + 1)]


@pytest.mark.parametrize("model", ["chat", "log"])
def test_injected_stale_read_is_found(model: str) -> None:
    result = check(find(model), _stale(generate(model, Shape(sized(500, 2_000)))))
    assert result.verdict is Verdict.INVALID
    assert result.anomaly in ("stale-read", "time-travel")
    assert len(result.core) <= 4
    assert 10**9 in [op.index for op in result.core]


@pytest.mark.long
def test_the_same_seed_gives_the_same_history_in_another_process() -> None:
    program = (
        "import hashlib; from telegraft.harness.bench.checker.scaling import Shape, generate; "
        "made = [generate(model, Shape(500, seed=3)) for model in ('chat', 'log')]; "
        "print(hashlib.sha256(repr(made).encode()).hexdigest())"
    )
    said = {
        subprocess.run(
            [sys.executable, "-P", "-c", program],
            env={**os.environ, "PYTHONHASHSEED": seed},
            capture_output=True,
            check=True,
        ).stdout
        for seed in ("1", "2")
    }
    assert len(said) == 1
    assert log_history(Shape(500, seed=3)) != log_history(Shape(500, seed=4))
    assert chat_history(Shape(500, seed=3)) != chat_history(Shape(500, seed=4))


def row(operations: int, us: float, **case: Any) -> Row:
    grown = operations * 700
    return Row(Case(case.pop("model", "chat"), operations, **case), us * operations / 1e6, grown, 2 * grown)


ROWS = [
    row(10_000, 8.0),
    row(1_000_000, 12.5),
    row(10_000, 5.0, model="log"),
    row(1_000_000, 7.0, model="log"),
    row(1_000, 100.0, method="search"),
    row(10_000, 200.0, method="search"),
    row(100_000, 9.0, clients=200),
]


def test_scaling_figures_are_compared_with_targets() -> None:
    judged = {figure.name: figure.met for figure in scaling.figures(ROWS) if figure.met is not None}
    assert judged == {
        "chat, 1,000,000 operations, 50 clients, 5% of writes unknown": False,
        "chat, time per operation, 10^6 / 10^4": False,
        "chat, 10^6, RSS growth": True,
        "log, time per operation, 10^6 / 10^4": True,
    }
    assert [figure.met for figure in scaling.figures(ROWS[:1])] == [None]
    queue = {"model": "queue", "clients": scaling.COLLECTION_CLIENTS, "unknown": scaling.COLLECTION_UNKNOWN}
    figures = list(scaling.figures([row(1_000, 10.0, **queue), row(100_000, 21.0, **queue)]))
    assert [figure.met for figure in figures] == [None, False, False]


def test_only_the_chats_times_say_that_they_leave_out_the_replay() -> None:
    chat, log = scaling.figures([row(10_000, 8.0), row(10_000, 5.0, model="log")])
    assert "requests.jsonl" in chat.detail
    assert "requests.jsonl" not in log.detail


def test_the_plot_has_a_line_for_each_series() -> None:
    root = ElementTree.fromstring(scaling.plot(ROWS))
    lines = [line.get("points", "").split() for line in root.iter(f"{SVG}polyline")]
    assert [len(line) for line in lines] == [2, 2, 2]
    places = [[tuple(map(float, point.split(","))) for point in line] for line in lines]
    (chat, log, search) = places
    assert chat[0][0] == log[0][0] == search[1][0] < chat[1][0]  # the same length at the same place
    assert search[1][1] < search[0][1] < chat[1][1] < chat[0][1] < log[0][1]  # what costs more is higher up
    words = ["".join(text.itertext()) for text in root.iter(f"{SVG}text")]
    assert {"chat", "log", "chat, general search", "operations", "1,000", "1,000,000"} <= set(words)


def test_empty_plot_is_reported() -> None:
    with pytest.raises(ValueError, match="nothing to plot"):
        scaling.plot(ROWS[:1])


def test_a_verdict_that_is_not_valid_is_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    assert measure_in_process(Case("chat", 500))[0] > 0
    monkeypatch.setattr(scaling, "chat_history", lambda shape: _stale(chat_history(shape)))
    with pytest.raises(BenchmarkError, match="invalid"):
        measure_in_process(Case("chat", 500))


def test_a_fast_path_that_gives_up_is_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("telegraft.harness.chat.oracle.model.ChatModel.fast_whole", lambda self, operations, tick: None)
    with pytest.raises(BenchmarkError, match="valid by search"):
        measure_in_process(Case("chat", 500))


@pytest.mark.long
def test_a_process_that_crashes_is_reported() -> None:
    with pytest.raises(BenchmarkError, match="no-such-model, 10 operations"):
        scaling.measure([Case("no-such-model", 10)], rounds=1, log=lambda line: None)


@pytest.mark.long
def test_scaling_command_reports_its_measurements(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scaling, "QUICK", (Case("chat", 300), Case("chat", 600)))  # each is a process of its own
    drawing = tmp_path / "growth.svg"
    done = CliRunner().invoke(bench_app, ["check", "--json", "--quick", "--only", "growth", "--plot", str(drawing)])
    assert done.exit_code == 0, done.stderr
    answer = json.loads(done.stdout)
    assert answer["rows"] == []
    assert [tuple(r[key] for key in Case._fields) for r in answer["growth"]] == [tuple(c) for c in scaling.QUICK]
    assert set(answer["growth"][0]) == {
        *Case._fields,
        "seconds",
        "us_per_operation",
        "grown_bytes",
        "peak_bytes",
    }
    ElementTree.parse(drawing)


@pytest.mark.parametrize(
    ("options", "words"),
    [
        (["--only", "recorded", "--plot", "x.svg"], "does not measure growth"),
        (["--only", "growth", "--plot", "no/such/folder/x.svg"], "is not a folder"),
        (["--only", "everything"], "'everything' is not one of"),
    ],
)
def test_invalid_options_are_usage_errors(options: list[str], words: str) -> None:
    done = CliRunner().invoke(bench_app, ["check", *options], env={"COLUMNS": "300"})
    assert done.exit_code == 2
    assert words in done.stderr


@pytest.mark.long
def test_a_set_whose_lookups_lose_their_replies_can_be_measured():
    seconds, _, _ = measure_in_process(Case("set", 1_000, clients=5, unknown=0.03))
    assert seconds > 0
