"""The benchmark of whole processes: its verdicts, ratios and targets."""

import json

import pytest
from typer.testing import CliRunner

from linearizability import Verdict
from telegraft.dev.sizes import sized
from telegraft.harness.bench.checker import whole_command
from telegraft.harness.bench.checker.whole_command import BASELINE, CASES, OURS, PORCUPINE, Case, comparison, measure
from telegraft.harness.bench.cli import bench_app
from telegraft.harness.bench.framework import BenchmarkError, Usage

ONE = Case("one", {"invalid.log": Verdict.INVALID}, {PORCUPINE: 2.5}, target_rss_mb=300)
TWO = Case("two", {"a.log": Verdict.VALID, "b.log": Verdict.INVALID}, {PORCUPINE: 1.0})


def shell(script):
    return ["/bin/sh", "-c", script]


def test_a_loss_is_reported_as_the_ratio_of_medians():
    ours = [Usage("", seconds, 2.0, 200_000_000) for seconds in (2.0, 3.0, 40.0)]
    theirs = [Usage("", seconds, 4.0, 1) for seconds in (9.0, 0.5, 1.0)]
    elapsed, ratio, memory = comparison(ONE, {OURS: ours, PORCUPINE: theirs}, 1.0)

    assert elapsed.value == 3.0
    assert (ratio.value, ratio.met) == (3.0, False)
    assert "CPU time 4.000 s, ratio 0.50" in ratio.detail
    assert (memory.value, memory.met) == (200, True)


@pytest.mark.long
def test_the_programs_of_a_case_take_turns(tmp_path):
    script = "echo {} >> $0; echo a.log: valid; echo b.log: invalid; exit 1"
    measure(TWO, {name: shell(script.format(name)) for name in (OURS, PORCUPINE, BASELINE)}, tmp_path, rounds=2)
    assert (tmp_path / "a.log").read_text().split() == [OURS, PORCUPINE] * 2


@pytest.mark.long
@pytest.mark.parametrize(
    ("case", "script", "error"),
    [
        (ONE, "echo valid", "exited with 0, not 1"),
        (ONE, "echo cannot open $0; exit 1", "did not report invalid"),
        (TWO, "echo a.log: invalid; echo b.log: invalid; exit 1", "did not report valid for a.log"),
        (TWO, "echo a.log: valid; exit 1", "did not report invalid for b.log"),
    ],
)
def test_a_wrong_or_missing_verdict_is_an_error(tmp_path, case, script, error):
    with pytest.raises(BenchmarkError, match=error):
        measure(case, {PORCUPINE: shell(script)}, tmp_path, rounds=1)


@pytest.mark.long
def test_the_quick_benchmark_measures_every_case(monkeypatch):
    cases = sized([case for case in CASES if case.name in ("keyed cas-register, invalid", "set")], CASES)
    monkeypatch.setattr(whole_command, "CASES", cases)
    done = CliRunner().invoke(bench_app, ["check", "--quick", "--json", "--only", "command"])
    assert done.exit_code == 0, done.output
    names = {figure["name"] for figure in json.loads(done.stdout)["figures"]}
    assert names >= {f"whole command, {case.name}" for case in cases} != set()
