"""The benchmark of all models: its figures, its handling of verdicts, and its command."""

import json
import math
from collections import Counter
from pathlib import Path

import pytest
from typer.testing import CliRunner

from linearizability import Verdict
from telegraft.harness.bench.checker import models, timed_check
from telegraft.harness.bench.checker.models import FLOOR, MIN_SHOWN, VARIANTS, Case, Plan, Row, Variant
from telegraft.harness.bench.checker.timed_check import Measurement
from telegraft.harness.bench.cli import bench_app
from telegraft.harness.bench.framework import BenchmarkError, InputError
from telegraft.harness.bench.histories import workload_files
from telegraft.harness.bench.histories.concurrent_clients import Shape
from telegraft.harness.bench.histories.workload_files import HistoryFile

LOST = Variant(has_lost_replies=True, has_wrong_reply=False)
WRONG = Variant(has_lost_replies=False, has_wrong_reply=True)


def rows_of(model: str, variant: Variant, small_s: float, large_s: float, last: Verdict = Verdict.VALID) -> list[Row]:
    return [
        Row(Case(model, variant, 100), Measurement(Verdict.VALID, "", small_s, 1)),
        Row(Case(model, variant, 400), Measurement(last, "", large_s, 1)),
    ]


def test_ratios_and_growths_come_worst_first_with_their_targets() -> None:
    rows = rows_of("set", FLOOR, 1, 4) + rows_of("set", LOST, 2, 4) + rows_of("set", WRONG, 2, 32)
    assert [(figure.name, round(figure.value, 6), figure.met) for figure in models.figures(rows)] == [
        ("models, checks without a verdict", 0, True),
        ("set, wrong reply / floor", 8, False),
        ("set, lost replies / floor", 2, True),
        ("set, wrong reply, growth per call", 4, False),
        ("set, valid, growth per call", 1, True),
        ("set, lost replies, growth per call", 0.5, True),
    ]


def test_a_fast_check_without_a_verdict_is_the_worst_miss() -> None:
    rows = rows_of("set", FLOOR, 1, 4) + rows_of("set", WRONG, 9, 99) + rows_of("set", LOST, 1, 4, Verdict.UNKNOWN)
    count, ratio, _, growth, *_ = models.figures(rows)
    assert (count.value, count.met) == (1, False)
    for figure in (ratio, growth):
        assert figure.name.startswith("set, lost replies")
        assert figure.met is False
        assert "UNKNOWN" in figure.detail


@pytest.mark.parametrize(("lost_s", "shown"), [(1, MIN_SHOWN), (9, 2 * MIN_SHOWN)])
def test_only_figures_that_meet_their_target_are_left_out(lost_s: int, shown: int) -> None:
    rows = []
    for number in range(2 * MIN_SHOWN):
        rows += rows_of(str(number), FLOOR, 1, 4) + rows_of(str(number), LOST, lost_s, 4 * lost_s)
    assert sum(figure.name.endswith("/ floor") for figure in models.figures(rows)) == shown


def test_the_plan_shapes_the_history_of_each_variant() -> None:
    plan = Plan(clients=4, lost=0.2, late=0.6, wrong_at=0.5, seed=9)
    files = [models.history_file(Case("set", variant, 70), plan, Path("file")) for variant in VARIANTS]
    assert [(file.shape, file.wrong_at) for file in files] == [
        (Shape(70, clients=4, unknown=lost, seed=9, late=0.6), wrong_at)
        for wrong_at in (None, 0.5)
        for lost in (0, 0.2)
    ]


def answer_every_check_with(verdict: Verdict, monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """Return the number of checks of each file, which rises as they are made."""
    checks: Counter[str] = Counter()

    def measure(path: str, *rest: object) -> Measurement:
        checks[path] += 1
        return Measurement(verdict, "", 1.0, 1)

    monkeypatch.setattr(workload_files, "generate", lambda files: None)
    monkeypatch.setattr(timed_check, "measure", measure)
    return checks


@pytest.mark.parametrize(("verdict", "case"), [(Verdict.VALID, "set, wrong reply"), (Verdict.INVALID, "set, valid")])
def test_a_wrong_verdict_is_an_error(verdict: Verdict, case: str, monkeypatch: pytest.MonkeyPatch) -> None:
    answer_every_check_with(verdict, monkeypatch)
    with pytest.raises(BenchmarkError, match=f"{case}, 100 calls: .* but got {verdict}"):
        models.measure(Plan(models=["set"], sizes=[100]))


def test_a_check_without_a_verdict_is_kept_and_not_repeated(monkeypatch: pytest.MonkeyPatch) -> None:
    checks = answer_every_check_with(Verdict.UNKNOWN, monkeypatch)
    rows = models.measure(Plan(models=["set"], sizes=[100]), rounds=3)
    assert [row.is_decided for row in rows] == [False] * len(VARIANTS)
    assert list(checks.values()) == [1] * len(VARIANTS)


def test_a_model_without_a_workload_is_an_error() -> None:
    with pytest.raises(InputError, match="no workload for sett"):
        models.measure(Plan(models=["sett"]))


@pytest.mark.long
@pytest.mark.parametrize(("script", "reason"), [("kill -9 $$", "killed by signal 9"), ("exec sleep 9", "not finish")])
def test_a_process_that_dies_or_hangs_gives_no_verdict(
    script: str, reason: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(timed_check, "python", lambda *arguments: ["/bin/sh", "-c", script])
    monkeypatch.setattr(timed_check, "GRACE_S", 0.0)
    measured = timed_check.measure("file", "warm-up", [], deadline_s=0.02 if "sleep" in script else 60)
    assert measured.verdict is Verdict.UNKNOWN
    assert reason in measured.reason
    assert math.isnan(measured.cpu_s)


@pytest.mark.long
def test_a_deadline_gives_no_verdict_and_a_missing_file_is_an_error(tmp_path: Path) -> None:
    path = str(tmp_path / "history.jsonl")
    workload_files.generate([HistoryFile(path, "counter", Shape(200, clients=3), None)])

    measured = timed_check.measure(path, path, ["--model", "counter"], deadline_s=1e-9)
    assert measured.verdict is Verdict.UNKNOWN
    assert "deadline" in measured.reason
    with pytest.raises(BenchmarkError, match="exited with 2"):
        timed_check.measure(f"{path}.missing", path, ["--model", "counter"], deadline_s=60)


@pytest.mark.long
def test_the_command_reports_every_row(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(models, "QUICK", Plan(models=["bank"], sizes=[100], clients=3))  # a bank needs --initial
    done = CliRunner().invoke(bench_app, ["check", "--json", "--quick", "--only", "models"])
    assert done.exit_code == 0, done.stderr

    answer = json.loads(done.stdout)
    assert [(row["has_lost_replies"], row["has_wrong_reply"], row["verdict"]) for row in answer["models"]] == [
        (False, False, "valid"),
        (True, False, "valid"),
        (False, True, "invalid"),
        (True, True, "invalid"),
    ]
    assert len(answer["figures"]) == len(VARIANTS)
