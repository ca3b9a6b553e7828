"""Checks published histories against their known verdicts. A test is skipped without its files; see ``corpora.py``."""

import pytest

from linearizability import Verdict, check
from linearizability.models import find
from linearizability.models.transactions.list_append import ListAppend
from linearizability.search import DEFAULT_ENGINE, ENGINES
from linearizability.tests.corpora import ETCD_LOGS, KV_HISTORIES, read_or_skip
from telegraft.dev.sizes import sized

VALID_ETCD_LOGS = {2, 5, 7, 18, 25, 31, 38, 45, 48, 49, 51, 53, 56, 67, 75, 76, 80, 87, 92, 98, 100, 101, 102}
"""The logs that are linearizable according to Porcupine's tests."""


@pytest.mark.long
@pytest.mark.parametrize("engine", ENGINES)
def test_porcupine_histories_have_their_known_verdicts(engine: str) -> None:
    cases = [(file, "cas-register", number in VALID_ETCD_LOGS) for number, file in ETCD_LOGS.items()]
    cases += [(file, "kv", file.endswith("-ok.txt")) for file in KV_HISTORIES]
    assert len(cases) == 108

    stride = 1 if engine == DEFAULT_ENGINE else sized(5, 1)
    for file, model, is_valid in cases[::stride]:
        result = check(find(model), read_or_skip("porcupine", file).operations, explain=False, engine=engine)
        assert result.verdict is (Verdict.VALID if is_valid else Verdict.INVALID), file


@pytest.mark.long
def test_explanations_of_the_etcd_logs_are_short() -> None:
    for number in sorted(set(range(30)) - VALID_ETCD_LOGS):
        result = check(find("cas-register"), read_or_skip("porcupine", ETCD_LOGS[number]).operations)
        assert result.core_is_minimal, number
        assert 1 <= len(result.core) <= 4, number


@pytest.mark.parametrize("clients", ["01", pytest.param("10", marks=pytest.mark.long)])
@pytest.mark.parametrize(("ending", "verdict"), [("ok", Verdict.VALID), ("bad", Verdict.INVALID)])
def test_verdicts_are_the_same_without_partitions(clients: str, ending: str, verdict: Verdict) -> None:
    history = read_or_skip("porcupine", f"kv/c{clients}-{ending}.txt")
    assert check(find("kv-whole"), history.operations, explain=False).verdict is verdict


@pytest.mark.parametrize(
    ("source", "file", "holds", "violated", "anomaly"),
    [
        pytest.param(
            "elle",
            "huge-scc.edn",
            "serializable",
            "strong-snapshot-isolation",
            "G-single-realtime",
            marks=pytest.mark.long,
        ),
        ("elle", "si-without-g-single.edn", "snapshot-isolation", "serializable", "G2-item"),
        ("elle", "paper-example.edn", "read-committed", "snapshot-isolation", "G-single"),
        ("elle-cli", "elle/paper-example.edn", "read-committed", "snapshot-isolation", "G-single"),
        ("elle-cli", "elle/paper-example.json", "read-committed", "snapshot-isolation", "G-single"),
        ("elle-cli", "elle/list-append-gh-30.edn", "read-committed", "serializable", "G2-item"),
    ],
)
def test_elle_histories_have_their_known_anomalies(
    source: str, file: str, holds: str, violated: str, anomaly: str
) -> None:
    history = read_or_skip(source, f"histories/{file}")
    operations = history.operations + history.failed
    assert check(ListAppend(holds), operations).verdict is Verdict.VALID

    result = check(ListAppend(violated), operations)
    assert (result.verdict, result.weakest_violated, result.anomaly) == (Verdict.INVALID, violated, anomaly)
