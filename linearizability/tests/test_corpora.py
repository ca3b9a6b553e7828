"""Checks the 108 histories of Porcupine's test data, if available, against their known verdicts."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest

from linearizability import Verdict, check, formats
from linearizability.models import find
from linearizability.search import DEFAULT_ENGINE, ENGINES

PROJECT = Path(__file__).parents[2]
CORPORA = Path(os.environ.get("TELEGRAFT_CORPORA", PROJECT / ".." / "shared" / "corpora"))
MODELS = {"jepsen": "cas-register", "kv": "kv"}


@pytest.mark.parametrize(
    ("engine", "stride"),
    [
        (DEFAULT_ENGINE, 1),
        *((engine, 5) for engine in ENGINES if engine != DEFAULT_ENGINE),
        *(pytest.param(engine, 1, marks=pytest.mark.slow) for engine in ENGINES if engine != DEFAULT_ENGINE),
    ],
)
def test_all_verdicts_are_right(engine: str, stride: int, capsys: pytest.CaptureFixture[str]) -> None:
    folder = CORPORA / "porcupine"
    if not (folder / "expected.json").is_file():
        with capsys.disabled():
            print(f"\nnote: no recorded histories at {folder}, nothing compared; TELEGRAFT_CORPORA names their folder")
        return
    expected: dict[str, str] = json.loads((folder / "expected.json").read_text())
    wrong: list[str] = []
    for name, verdict in list(expected.items())[::stride]:
        model = find(MODELS[name.partition("/")[0]])
        found = check(model, formats.read(folder / name).operations, explain=False, engine=engine)
        if found.verdict is not Verdict(verdict):
            wrong.append(f"{name}: {found.verdict}, not {verdict}. {found.reason}")
    assert wrong == []
    assert len(expected) == 108


def test_explanations_of_the_etcd_logs_are_short() -> None:
    for path in sorted((CORPORA / "porcupine" / "jepsen").glob("etcd_0[0-2]*.log")):
        result = check(find("cas-register"), formats.read(path).operations)
        if result.verdict is Verdict.INVALID:
            assert result.core_is_minimal, path
            assert len(result.core) <= 4, path


@pytest.mark.parametrize("name", ["c01-ok", "c01-bad", "c10-ok", "c10-bad"])
def test_verdicts_are_the_same_without_partitions(name: str) -> None:
    path = CORPORA / "porcupine" / "kv" / f"{name}.txt"
    if path.is_file():
        found = check(find("kv-whole"), formats.read(path).operations, explain=False)
        assert found.verdict is (Verdict.VALID if name.endswith("ok") else Verdict.INVALID)
