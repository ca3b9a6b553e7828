"""The comparison with Porcupine: rows, targets, messages about missing inputs, and the comparison of verdicts."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from typer.testing import CliRunner

from harness.bench.checker.porcupine import (
    CORPORA,
    Porcupine,
    Row,
    Task,
    TimedVerdict,
    figures,
    find_corpora,
    measure,
    read_corpora,
    require_same_verdicts,
)
from harness.bench.cli import bench_app
from harness.bench.framework import BenchmarkError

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


@pytest.mark.nightly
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


@pytest.mark.nightly
def test_the_command_prints_one_object(recorded: Path) -> None:
    done = CliRunner().invoke(bench_app, ["check", "--json", "--quick", "--only", "recorded"])
    assert done.exit_code == 0
    answer = json.loads(done.stdout)
    assert set(answer["rows"][0]) == {"corpus", "model", "operations", "verdict", "ours_ms", "porcupine_ms", "ratio"}
    assert answer["growth"] == []
    assert answer["compared_with_porcupine"] is False
    assert "git clone https://github.com/anishathalye/porcupine" in done.stderr


def test_an_empty_log_is_skipped_and_a_damaged_one_is_named(recorded: Path) -> None:
    (recorded / "jepsen" / "etcd_095.log").write_text("")
    assert len(read_corpora(recorded, quick=False)) == 5
    (recorded / "jepsen" / "etcd_095.log").write_text("?\n")
    done = CliRunner().invoke(bench_app, ["check", "--only", "recorded"])
    assert done.exit_code == 2
    assert "etcd_095.log, line 1: not recognised" in done.stderr


@pytest.mark.nightly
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


def test_missing_prerequisite_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("shutil.which", lambda name: None)
    with pytest.raises(BenchmarkError, match="go is not on the PATH"):
        Porcupine(tmp_path, tmp_path / "build")
    monkeypatch.setattr("shutil.which", lambda name: "/bin/true")
    with pytest.raises(BenchmarkError, match=r"has no go.mod and porcupine_test.go"):
        Porcupine(tmp_path, tmp_path / "build")


@pytest.fixture
def checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A checkout that looks like Porcupine, and a go that builds a program which answers each task."""
    folder = tmp_path / "checkout"
    folder.mkdir()
    for name in ("go.mod", "porcupine_test.go"):
        (folder / name).write_text("")
    go = tmp_path / "go"
    go.write_text(
        "#!/bin/sh\n"
        "test -f telegraft_timing_test.go || exit 3\n"
        'while [ "$1" != -o ]; do shift; done\n'
        'cat > "$2" <<"END"\n'
        "#!/bin/sh\n"
        'while read -r kind path; do echo \'{"valid": true, "ns": 2000000}\'; done'
        ' < "$TELEGRAFT_TASKS" > "$TELEGRAFT_ANSWERS"\n'
        "END\n"
        'chmod +x "$2"\n'
    )
    go.chmod(0o755)
    monkeypatch.setattr("shutil.which", lambda name: str(go))
    return folder


@pytest.mark.nightly
def test_porcupine_is_built_once_and_run_in_its_own_folder(checkout: Path, tmp_path: Path) -> None:
    (tmp_path / "build").mkdir()
    built = Porcupine(checkout, tmp_path / "build")
    tasks = [Task("kv", tmp_path / "a.txt"), Task("cas-register", tmp_path / "b.log")]
    assert built.check(tasks) == [TimedVerdict(True, 0.002), TimedVerdict(True, 0.002)]
    assert sorted(path.name for path in checkout.iterdir()) == ["go.mod", "porcupine_test.go"]


def test_a_build_that_fails_is_reported(checkout: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "build").mkdir()
    monkeypatch.setattr("shutil.which", lambda name: "/bin/false")
    with pytest.raises(BenchmarkError, match="go exited with 1"):
        Porcupine(checkout, tmp_path / "build")


@pytest.mark.nightly
def test_rounds_are_compared(checkout: Path, recorded: Path) -> None:
    with pytest.raises(BenchmarkError, match="etcd_001: the verdicts differ: valid=False, Porcupine True"):
        measure(read_corpora(recorded, quick=False), checkout, rounds=1, log=lambda line: None)
    rows = measure(read_corpora(recorded, quick=False)[:1], checkout, rounds=3, log=lambda line: None)
    assert rows[0].porcupine_ms == 2.0
    assert rows[0].ratio == rows[0].ours_ms / 2.0
