"""Checks transactions on registers: each anomaly, the search for an order of the writes, and its cost."""

from dataclasses import replace

import pytest

from linearizability import HistoryError, Verdict, check
from linearizability.history import by_call
from linearizability.models import find
from linearizability.models.transactions.dependency_graph import findings, version_order
from linearizability.models.transactions.dependency_graph.accesses import Schedule
from linearizability.models.transactions.register_inference import RegisterInference
from linearizability.models.transactions.tests.brute_force import BASES
from linearizability.models.transactions.tests.notation import checked_registers as checked
from linearizability.models.transactions.tests.notation import concurrent, history
from linearizability.models.transactions.tests.stores import as_registers, run_store, transaction
from linearizability.tests.register_transactions import misread, simulate
from telegraft.dev.sizes import sized

RU, RC, MAV, RA, SI, SER = BASES

ANOMALIES = [
    ("G0", "x+1 y=2 y+1 | y+2 x=1 x+2", RU, "T0 wrote 1 to key 'x', and T1 read it and then wrote 2"),
    ("garbage-read", "x+1 | x=9", RU, "T1 read key 'x' as 9, but no transaction wrote that"),
    ("internal-inconsistency", "x+1 x=", RU, "T0 wrote 1 to key 'x', but then read null"),
    ("future-read", "x=1 x+1", RU, "T0 read key 'x' as 1 before it wrote that"),
    ("G1a", "x+1 ! | x=1", RC, "T0 wrote 1 and failed, but T1 read key 'x' as 1"),
    ("G1b", "x+1 x+2 | x=1", RC, "T1 read key 'x' as 1, but T0 wrote 2 after that"),
    ("G1c", "x+1 y=2 | y+2 x=1", RC, "T0 wrote 1 to key 'x', and T1 read it"),
    ("OTV", "x+1 y+2 | x=1 y=", MAV, "T1 saw the 1 of T0 in key 'x', but then read key 'y' as null, without the 2"),
    ("OTV", "x+1 | x=1 x+2 | x=2 x=1", MAV, "T2 saw the 2 of T1 in key 'x' and then read key 'x' as 1, so T0 overw"),
    ("fractured-read", "x+1 y+2 | y= x=1", RA, "T1 saw the 1 of T0 in key 'x', but had read key 'y' as null"),
    ("fractured-read", "x+1 y+1 | x+2 y+2 | x=1 y=2", RA, "T2 saw the 2 of T1 in key 'y' and had read key 'x' as 1"),
    ("non-repeatable-read", "x+1 | x= x=1", RA, "T1 read key 'x' as null and then as 1"),
    ("G-single", "x+1 | x=1 y+2 | y=2 x=", SI, "T2 read key 'x' as null, without the 1 that T0 wrote"),
    ("G-single", "x+1 y= z+1 | x+2 z= y+1", SI, "T1 wrote 2 to key 'x' later (assumed: T0 before T1)"),
    ("G-nonadjacent", "x+1 | y+2 | x=1 y= | x= y=2", SI, "T3 read key 'x' as null, without the 1 that T0 wrote"),
    ("lost-update", "x+1 | x=1 x+2 | x=1 x+3", SI, "T1 and T2 read key 'x' as 1 from T0, and both then wrote to it"),
    ("G2-item", "x= y+1 | y= x+2", SER, "T0 read key 'x' as null, without the 2 that T1 wrote"),
    ("G2-item", "x+1 y+1 | x=1 y+2 | y=1 x+3", SER, "T1 read key 'x' as 1 from T0, and T2 wrote 3 to key 'x' later"),
]


@pytest.mark.parametrize(("name", "text", "weakest", "sentence"), ANOMALIES)
def test_an_anomaly_is_forbidden_from_its_level_on(name: str, text: str, weakest: str, sentence: str) -> None:
    for level in BASES[: BASES.index(weakest)]:
        assert checked(text, level).verdict is Verdict.VALID
    for level in (*BASES[BASES.index(weakest) :], "strict-serializable"):
        result = checked(text, level)
        assert (result.verdict, result.weakest_violated) == (Verdict.INVALID, weakest)
    result = checked(text, weakest)
    assert result.anomaly == name
    assert sentence in result.reason


def test_a_stale_read_says_why_the_writes_are_in_that_order() -> None:
    result = checked("x+1 | y+1 | x+2 | y=1 | x=1", order="realtime")
    assert (result.anomaly, result.weakest_violated) == ("G-single-realtime", f"strong-{SI}")
    assert [op.index for op in result.core] == [0, 2, 4]
    assert [edge.sentence for edge in result.cycle] == [
        "T2 returned before T4 was called.",
        "T4 read key 'x' as 1 from T0, and T2 wrote 2 to key 'x' later, since T0 returned before T2 was called.",
    ]


def test_lost_writes_are_mentioned_where_the_level_allows_them() -> None:
    (warning,) = checked("x+1 | x+2 | y+1 | y+2 | x=1 y=2", SER, "realtime").warnings
    assert "lack 1 of the acknowledged writes" in warning
    assert "T4 missed the 2 of T1 in key 'x'" in warning
    assert "this level allows stale reads" in warning


@pytest.mark.parametrize("text", ["x+1 ! | x=", "x+1 ? | x=", "x+1 | y+1"])
def test_a_history_without_effective_writes_or_without_reads_is_unknown(text: str) -> None:
    assert checked(text, RC).verdict is Verdict.UNKNOWN


def test_a_repeated_value_is_refused_only_if_a_read_is_ambiguous() -> None:
    assert checked("x+1 | x+1 | x+2 | x=2").verdict is Verdict.VALID
    assert checked("x+1 ! | x+1 | x=1").verdict is Verdict.VALID
    with pytest.raises(HistoryError, match=r"operation 2: it read 1 from key 'x', which was written to it more than"):
        checked("x+1 | x+1 | x=1")
    with pytest.raises(HistoryError, match="is also its initial value"):
        check(find("multi-register", level=SER), concurrent([[["w", "x", None]], [["r", "x", None]]]))
    assert check(find("multi-register"), as_registers(history("x+1 | x+1 | x=1"))).verdict is Verdict.VALID


def test_initial_values_precede_every_write_at_every_level() -> None:
    skew = as_registers(history("x=7 y+1 | y=7 x+2"))
    assert check(find("multi-register", level=SI), skew, initial={"x": 7, "y": 7}).verdict is Verdict.VALID
    assert check(find("multi-register", level=SER), skew, initial={"x": 7, "y": 7}).anomaly == "G2-item"
    assert check(find("multi-register", level=SI), skew).anomaly == "garbage-read"


@pytest.mark.parametrize(
    ("text", "order", "level", "schedule"),
    [
        ("x+1 | x=1", "", SER, Schedule({0: 1, 1: 0}, {0: 1, 1: 0})),
        ("x+1 y= | x+2 y=", "", SI, Schedule({0: 0, 1: 1}, {0: 2, 1: 3})),
        ("x+1 | y=", "realtime", f"strong-{SER}", Schedule({0: 1, 1: 0}, {0: 1, 1: 0})),
        ("x+1 | y=", "process", f"strong-session-{SER}", Schedule({0: 1, 1: 0}, {0: 1, 1: 0})),
    ],
    ids=["wrong value", "overlapping writers", "real time", "session"],
)
def test_a_wrong_schedule_is_not_valid(text, order, level, schedule, monkeypatch: pytest.MonkeyPatch) -> None:
    assert checked(text, level, order).verdict is Verdict.VALID
    monkeypatch.setattr(findings, "search", lambda *_: schedule)
    assert "failed its replay" in checked(text, level, order).reason


def test_a_transaction_that_the_search_leaves_out_is_not_valid(monkeypatch: pytest.MonkeyPatch) -> None:
    assert checked("x+1 | x=1", SER, "").verdict is Verdict.VALID
    accesses = RegisterInference.accesses
    monkeypatch.setattr(RegisterInference, "accesses", lambda inference: accesses(inference).only([0]))
    assert checked("x+1 | x=1", SER, "").verdict is Verdict.UNKNOWN


@pytest.fixture
def scheduled(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Collect every event that the search schedules, also again after undoing it."""
    events, append = [], version_order._Search._append
    monkeypatch.setattr(
        version_order._Search, "_append", lambda self, event: events.append(event) or append(self, event)
    )
    return events


@pytest.mark.long
@pytest.mark.parametrize(("store", "stronger"), [(SER, None), (SI, SER), (RC, SI)])
def test_a_simulated_database_keeps_its_level_and_no_more(store: str, stronger: str | None, scheduled) -> None:
    operations = as_registers(run_store(1, 2_000, store, clients=10))
    for level in (store, f"strong-{store}"):
        assert check(find("multi-register", level=level), operations).verdict is Verdict.VALID
    assert len(scheduled) < 2 * 4 * len(operations)
    if stronger:
        assert check(find("multi-register", level=stronger), operations).verdict is Verdict.INVALID


@pytest.mark.long
def test_stale_readers_do_not_slow_the_search(scheduled) -> None:
    operations = as_registers(run_store(1, 2_000, keys=50, steps=3))
    is_reader = [all(f == "r" for f, _, _ in op.input[1]) and op.ret is not None for op in operations]
    delayed = [
        replace(op, process=-op.index - 1, call=op.call + 10**6, ret=op.ret + 10**6) if is_reader[op.index] else op
        for op in operations
    ]
    delayed.sort(key=by_call)
    assert check(find("multi-register", level=SER), delayed).verdict is Verdict.VALID
    assert len(scheduled) < 3 * len(operations)
    assert check(find("multi-register", level="strict-serializable"), delayed).anomaly == "G-single-realtime"


@pytest.mark.long
def test_without_a_level_unique_values_need_no_states() -> None:
    operations = simulate(1, 2_000, clients=20, lost=0.01)
    (part,) = check(find("multi-register"), operations).partitions
    assert (part.verdict, part.configurations) == (Verdict.VALID, 0)
    result = check(find("multi-register"), misread(operations, 3, 500))
    assert result.reason.startswith("strict serializability is violated by G")


@pytest.mark.long
def test_a_violation_that_spans_the_history_takes_linear_work(monkeypatch: pytest.MonkeyPatch) -> None:
    searches, run = [], version_order._Search.run
    monkeypatch.setattr(version_order._Search, "run", lambda self, limit: searches.append(self) or run(self, limit))
    steps = [[["w", "x", n]] for n in range(3_000)] + [[["w", "y", 1]]]
    operations = [transaction(n, each, 2 * n, 2 * n + 1, 0) for n, each in enumerate(steps)]
    operations.append(transaction(3_001, [["r", "y", 1], ["r", "x", 0]], 7_000, 7_001, 1))
    result = check(find("multi-register", level=f"strong-session-{SI}"), operations)
    assert (result.anomaly, len(result.core)) == ("G-single-process", 4)
    assert max(search.work for search in searches) < 10 * len(operations)


def test_a_violation_stands_if_the_deadline_ends_the_search_for_weaker_levels(monkeypatch: pytest.MonkeyPatch) -> None:
    now = []
    monkeypatch.setattr(findings, "search", lambda *arguments: now.append(0) or arguments[-1]())
    operations = as_registers(history("x= y+1 | y= x+2"))
    result = check(find("multi-register", level=SER), operations, deadline_s=1, clock=now.__len__)
    assert (now, result.anomaly) == ([0], "G2-item")


def test_a_refutation_stands_if_the_deadline_ends_its_reduction(monkeypatch: pytest.MonkeyPatch) -> None:
    now, explain = [], findings.explain_refutation
    monkeypatch.setattr(findings, "explain_refutation", lambda *arguments: now.append(0) or explain(*arguments))
    operations = as_registers(history("x+1 | x+2 | x=1", "realtime"))
    result = check(find("multi-register", level="strict-serializable"), operations, deadline_s=1, clock=now.__len__)
    assert (now, result.anomaly) == ([0], "G-single-realtime")


@pytest.mark.parametrize(("level", "verdict"), [(SER, Verdict.INVALID), (RA, Verdict.UNKNOWN)])
def test_a_wrong_read_stands_if_the_deadline_ends_the_search_for_cycles(monkeypatch, level, verdict):
    now = []
    monkeypatch.setattr(findings, "find_cycles", lambda *arguments: now.append(0) or arguments[-1]())
    operations = as_registers(history("x= x+1 | x= x+2"))
    result = check(find("multi-register", level=level), operations, deadline_s=1, clock=now.__len__)
    assert (now, result.verdict) == ([0], verdict)


def test_without_a_level_a_cycle_among_dozens_of_transactions_is_named():
    others = " | ".join(f"x+{n}" for n in range(2, 40))
    result = check(find("multi-register"), as_registers(history(f"x= y+1 | y= x+1 | {others}")))
    assert "strict serializability is violated by" in result.reason
    assert len(result.core) == 2


def compare_with_linearizability(seeds: range) -> int:
    """Assert that the general search gives the same verdicts on histories beyond brute force. Count invalid ones."""
    invalid = 0
    for seed in seeds:
        operations = misread(simulate(seed, 60, clients=8, keys=4, lost=0.05), seed, 6)
        operations = [replace(op, process=op.index) for op in operations]  # linearizability knows no sessions
        expected = check(find("multi-register"), operations, fast=False, explain=False).verdict
        assert check(find("multi-register", level="strict-serializable"), operations).verdict is expected, seed
        invalid += expected is Verdict.INVALID
    return invalid


@pytest.mark.long
def test_strict_serializability_agrees_with_the_linearizability_search() -> None:
    count = sized(50, 5_000)
    assert count / 4 < compare_with_linearizability(range(count)) < sized(0.93, 0.96) * count
