"""The comparison with Porcupine: rows, targets, messages about missing inputs, and the comparison of verdicts."""

import json
from dataclasses import replace
from pathlib import Path

import pytest
from typer.testing import CliRunner

from telegraft.harness.bench import framework
from telegraft.harness.bench.checker import polylin, porcupine, whole_command
from telegraft.harness.bench.checker.porcupine import (
    CORPORA,
    Row,
    TimedVerdict,
    figures,
    find_corpora,
    measure,
    read_corpora,
    require_same_verdicts,
)
from telegraft.harness.bench.cli import bench_app
from telegraft.harness.bench.framework import BenchmarkError

LOG = """INFO  jepsen.util - 0\t:invoke\t:write\t1
INFO  jepsen.util - 0\t:ok\t:write\t1
INFO  jepsen.util - 1\t:invoke\t:read\tnil
INFO  jepsen.util - 1\t:ok\t:read\t{read}
"""
STORE = """{:process 0, :type :invoke, :f :append, :key "a", :value "x"}
{:process 0, :type :ok, :f :append, :key "a", :value "x"}
{:process 0, :type :invoke, :f :get, :key "a", :value nil}
{:process 0, :type :ok, :f :get, :key "a", :value "x"}
"""
KNOWN = {"jepsen/etcd_000.log": "valid", "jepsen/etcd_001.log": "invalid", "kv/c01-ok.txt": "valid"}


@pytest.fixture
def recorded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A folder of recorded histories, named by the environment."""
    folder = tmp_path / "porcupine"
    (folder / "jepsen").mkdir(parents=True)
    (folder / "kv").mkdir()
    for number, read in enumerate((1, 2)):
        (folder / "jepsen" / f"etcd_00{number}.log").write_text(LOG.format(read=read))
    (folder / "kv" / "c01-ok.txt").write_text(STORE)
    (folder / "kv" / "c10-ok.txt").write_text(STORE)
    (folder / "expected.json").write_text(json.dumps(KNOWN))
    monkeypatch.setenv(CORPORA, str(tmp_path))
    return folder


def test_one_row_for_each_history(recorded: Path) -> None:
    rows = measure(read_corpora(find_corpora(None), quick=False), None, rounds=2, log=lambda line: None)
    assert [(row.corpus, row.model, row.operations, row.verdict) for row in rows] == [
        ("jepsen/etcd_000", "cas-register", 2, "valid"),
        ("jepsen/etcd_001", "cas-register", 2, "invalid"),
        ("kv/c01-ok", "kv", 2, "valid"),
        ("kv/c10-ok", "kv", 2, "valid"),
        ("kv/c10-ok, not split", "kv-whole", 2, "valid"),
    ]
    assert all(row.ours_ms > 0 and row.porcupine_ms is None and row.ratio is None for row in rows)


def test_the_command_prints_one_object(recorded: Path) -> None:
    done = CliRunner().invoke(bench_app, ["check", "--json", "--quick", "--only", "recorded"])
    assert done.exit_code == 0
    answer = json.loads(done.stdout)
    assert set(answer["rows"][0]) == {"corpus", "model", "operations", "verdict", "ours_ms", "porcupine_ms", "ratio"}
    assert answer["growth"] == []
    assert answer["compared_with_porcupine"] is False
    assert "--porcupine-program" in done.stderr


def test_an_empty_log_is_skipped_and_a_damaged_one_is_named(recorded: Path) -> None:
    (recorded / "jepsen" / "etcd_095.log").write_text("")
    assert len(read_corpora(recorded, quick=False)) == 5
    (recorded / "jepsen" / "etcd_095.log").write_text("?\n")
    done = CliRunner().invoke(bench_app, ["check", "--only", "recorded"])
    assert done.exit_code == 2
    assert "etcd_095.log, line 1: not recognised" in done.stderr


@pytest.mark.long
def test_a_wrong_verdict_is_an_error(recorded: Path) -> None:
    (recorded / "expected.json").write_text(json.dumps({**KNOWN, "jepsen/etcd_001.log": "valid"}))
    with pytest.raises(BenchmarkError, match=r"jepsen/etcd_001: invalid .* expected valid"):
        measure(read_corpora(recorded, quick=False), None, rounds=1, log=lambda line: None)
    done = CliRunner().invoke(bench_app, ["check", "--json"])
    assert done.exit_code == 1
    assert done.stdout == ""


def test_verdicts_of_porcupine_are_compared(recorded: Path) -> None:
    corpora = read_corpora(recorded, quick=False)[:2]
    ours = [TimedVerdict(True, 0.1), TimedVerdict(False, 0.1)]
    require_same_verdicts(corpora, ours, ours)
    with pytest.raises(BenchmarkError, match="jepsen/etcd_001: the verdicts differ: valid=False, Porcupine True"):
        require_same_verdicts(corpora, ours, [TimedVerdict(True, 0.1), TimedVerdict(True, 0.1)])


def test_missing_histories_are_reported_with_their_source(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(CORPORA, str(tmp_path))
    done = CliRunner().invoke(bench_app, ["check"])
    assert done.exit_code == 2
    assert "there are no recorded histories to check" in done.stderr
    assert "--only growth" in done.stderr


def test_ratios_to_porcupine_are_compared_with_targets() -> None:
    rows = [
        Row("jepsen/etcd_000", "cas-register", 80, "valid", 1.0, 20.0),
        Row("jepsen/etcd_001", "cas-register", 80, "valid", 1.0, 5.0),
        Row("kv/c50-ok", "kv", 1_712, "valid", 90.0, 100.0),
        Row("kv/c10-ok, not split", "kv-whole", 337, "valid", 50.0, 100.0),
        Row("kv/c01-ok", "kv", 58, "valid", 2.0, 0.1),
    ]
    judged = {figure.name: figure.met for figure in figures(rows) if figure.met is not None}
    assert judged == {
        "2 etcd logs, ours / Porcupine": True,
        "kv/c50-ok, ours / Porcupine": True,
        "kv/c10-ok, not split, ours / Porcupine": False,
    }


STAND_IN = """
verdict() { case "$1" in *etcd_001.log) echo invalid;; *) echo valid;; esac; }
mode=$1
shift
echo progress >&2
case $mode in
check)
    for file; do echo "$file: $(verdict "$file")"; done
    exit 1;;
time)
    while test -s "$2"; do echo "$1" >> models; echo "$(verdict "$2") 0.002"; shift 2; done;;
esac
"""

OPTIONS = {"command": "--porcupine-program", "recorded": "--porcupine-program", "polylin": "--polylin"}


def bench(part: str, *options: str):
    return CliRunner(env={"COLUMNS": "300"}).invoke(bench_app, ["check", "--quick", "--json", "--only", part, *options])


@pytest.fixture
def compare(recorded: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """A function that runs one part of the benchmark against a script, on tiny histories."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("gc.collect", lambda: 0)  # it is slow in a process that holds all tests
    monkeypatch.setattr(whole_command, "CASES", ())
    monkeypatch.setattr(whole_command, "THIS_COMMAND", ["/bin/sh", "-c", STAND_IN, "sh", "check"])
    monkeypatch.setattr(polylin, "QUICK", replace(polylin.QUICK, operations=10))

    def run(part: str, script: str, first_line: str = "#!/bin/sh"):
        program = Path("my program")
        program.write_text(f"{first_line}\n{script}\n")
        program.chmod(0o755)
        return bench(part, OPTIONS[part], str(program))

    return run


@pytest.mark.long
def test_the_program_times_each_history_with_its_model(compare) -> None:
    answer = json.loads(compare("recorded", STAND_IN).stdout)

    assert Path("models").read_text().split() == ["cas-register", "cas-register", "kv", "kv", "kv-whole"]
    assert answer["compared_with_porcupine"] is True
    assert [row["porcupine_ms"] for row in answer["rows"]] == [2.0] * 5
    assert all(row["ratio"] == row["ours_ms"] / 2.0 for row in answer["rows"])


@pytest.mark.long
def test_the_program_is_timed_as_a_whole_command(compare) -> None:
    answer = json.loads(compare("command", STAND_IN).stdout)
    assert answer["figures"][-1]["name"] == "whole command, 2 etcd logs, ours / Porcupine"


@pytest.mark.long
def test_a_time_of_zero_has_a_ratio(compare) -> None:
    answer = json.loads(compare("recorded", STAND_IN.replace("0.002", "0")).stdout)
    assert answer["rows"][0]["ratio"] > 0


@pytest.mark.long
@pytest.mark.parametrize(
    ("part", "script", "cause"),
    [
        *((part, "echo no license >&2; exit 7", "exited with 7") for part in OPTIONS),
        *((part, "echo no license >&2; kill -9 $$", "was killed by signal 9: no license") for part in OPTIONS),
        *((part, "head -c 20000 /dev/zero", "printed more than 10,000 bytes") for part in OPTIONS),
        ("command", "echo hello; exit 1", "etcd_000.log: hello"),
        ("recorded", "", "one line for each of 5 files, but printed 0"),
        ("recorded", r"printf 'hello\377'", "did not print `valid SECONDS` or `invalid SECONDS`: hello"),
        ("recorded", "echo unknown 1", "SECONDS`: unknown 1"),
        ("recorded", "echo valid -1", "SECONDS`: valid -1"),
        ("recorded", "echo valid inf", "SECONDS`: valid inf"),
        ("recorded", "yes valid 1 | head -n 5", "etcd_001: the verdicts differ: valid=False, Porcupine True"),
        ("polylin", "echo 1 nan", "did not print a verdict and a time: 1 nan"),
    ],
)
def test_the_failure_of_a_program_is_named(compare, monkeypatch, part, script, cause) -> None:
    monkeypatch.setattr(framework, "MAX_OUTPUT_BYTES", 10_000)
    done = compare(part, script)
    assert (done.exit_code, done.stdout) == (1, "")
    assert cause in done.stderr


@pytest.mark.long
@pytest.mark.parametrize("part", OPTIONS)
@pytest.mark.parametrize("script", ["exec sleep 10", "exec sleep 10 >&- 2>&-"], ids=["open pipes", "closed pipes"])
def test_a_program_that_hangs_is_stopped(compare, monkeypatch, part, script) -> None:
    monkeypatch.setattr(porcupine, "TIMEOUT_S", 0.03)
    monkeypatch.setattr(polylin, "TIMEOUT_S", 0.03)
    done = compare(part, script)
    assert done.exit_code == 1
    assert "did not finish within 0.03 s" in done.stderr


@pytest.mark.long
@pytest.mark.parametrize("part", OPTIONS)
def test_a_program_that_cannot_start_is_named(compare, part) -> None:
    done = compare(part, "", first_line="for another machine")
    assert done.exit_code == 1
    assert "cannot run" in done.stderr
    assert "Exec format error" in done.stderr


@pytest.mark.parametrize("part", ["recorded", "polylin"])
@pytest.mark.parametrize(
    ("name", "cause"),
    [("absent", "does not exist"), ("kv", "is not an executable file"), ("expected.json", "is not an executable file")],
)
def test_a_missing_program_is_a_usage_error(recorded, monkeypatch, part, name, cause) -> None:
    monkeypatch.chdir(recorded)
    done = bench(part, OPTIONS[part], name)
    assert done.exit_code == 2
    assert f"{name} {cause}" in done.stderr


def test_a_program_that_would_not_run_is_a_usage_error() -> None:
    done = bench("reading", "--porcupine-program", "/bin/sh")
    assert done.exit_code == 2
    assert "does not compare with Porcupine" in done.stderr


def test_a_checkout_supplies_only_the_test_data(recorded, tmp_path, monkeypatch) -> None:
    data = tmp_path / "checkout" / "test_data"
    (data / "jepsen").mkdir(parents=True)
    (data / "kv").mkdir()
    (data / "kv" / "c50-ok.txt").write_text(STORE)
    monkeypatch.setattr("subprocess.Popen", lambda command, **_: pytest.fail(f"started {command}"))

    done = bench("recorded", "--porcupine", str(data.parent))

    answer = json.loads(done.stdout)
    assert [row["corpus"] for row in answer["rows"]] == ["kv/c50-ok"]
    assert answer["compared_with_porcupine"] is False
    assert "--porcupine-program" in done.stderr


def test_a_checkout_without_test_data_leaves_the_environment_in_effect(recorded, tmp_path) -> None:
    assert find_corpora(tmp_path) == recorded
