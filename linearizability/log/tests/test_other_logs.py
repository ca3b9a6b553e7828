"""Compares the checks of the sparse-log, joined-logs and group-log models with brute force."""

from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from typing import NamedTuple

import pytest

from linearizability import UNKNOWN, HistoryError, Operation, Outcome, Verdict, check
from linearizability.explanation.tests.cores import contradict_each_other
from linearizability.log.tests.seeded_histories import (
    group_history,
    joined_history,
    sparse_history,
)
from linearizability.models import find
from linearizability.models.log import EMPTY, Entries
from linearizability.models.log.group_log import GroupLog
from linearizability.models.log.joined_logs import JoinedLogs
from linearizability.models.log.sparse_log import SparseLog
from linearizability.models.monitoring import run_monitor
from linearizability.search import ENGINES
from linearizability.search.tests.comparison import MANY_HISTORIES, seed_ranges
from linearizability.tests.brute_force import explainable
from telegraft.dev.sizes import sized


class Case(NamedTuple):
    history: Callable[[int], list[Operation]]
    method: str
    histories: int  # at the small size
    classes: tuple[str, ...] = ()  # that many of them show


CASES = {
    "sparse-log": Case(sparse_history, "sparse log", 400, ("gap", "diverged")),
    "joined-logs": Case(joined_history, "product of logs", 800, ("torn-read", "stale-read")),
    "group-log": Case(group_history, "group log", 800),
}


def compare(name: str, seeds: range) -> Counter[str]:
    """Assert that the fast check, the search and brute force agree, and that every core is invalid."""
    model, case = find(name), CASES[name]
    seen: Counter[str] = Counter()
    for seed in seeds:
        operations = case.history(seed)
        if all(op.outcome is Outcome.UNKNOWN for op in operations):
            continue
        (projected,) = model.partition(operations).values()
        expected = Verdict.VALID if explainable(model, projected) else Verdict.INVALID
        for engine in ENGINES:
            assert (
                check(model, operations, fast=False, explain=False, engine=engine, allow_vacuous=True).verdict
                is expected
            ), (
                seed,
                engine,
            )
        result = check(model, operations, allow_vacuous=True)
        assert result.verdict is expected, (seed, result.reason)
        seen[f"{result.verdict} by {result.partitions[0].method}"] += 1
        seen[result.anomaly or ""] += 1
        if result.anomaly is not None:
            assert contradict_each_other(model, projected, result.core), seed
    return seen


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "seeds"), [(name, seeds) for name, case in CASES.items() for seeds in seed_ranges(case.histories)], ids=str
)
def test_the_log_check_agrees_with_the_search_and_brute_force(name: str, seeds: range) -> None:
    case = CASES[name]
    seen = compare(name, seeds)
    invalid = sum(times for how, times in seen.items() if how.startswith("invalid"))
    assert min(seen[f"valid by {case.method}"], invalid) > len(seeds) // 20, seen
    assert all(seen[kind] > 5 for kind in case.classes), seen


def monitored(name: str, seeds: range) -> None:
    """Assert that the monitor has no false positives and finds many violations."""
    model, found = find(name), 0
    for seed in seeds:
        (operations,) = model.partition(CASES[name].history(seed)).values()
        contradiction = run_monitor(model, operations, lambda: None)
        if contradiction is not None:
            found += 1
            assert not explainable(model, operations), (seed, contradiction.words)
    assert found > len(seeds) // 100


@pytest.mark.long
@pytest.mark.parametrize("name", CASES)
def test_the_monitor_has_no_false_positives(name: str) -> None:
    monitored(name, range(sized(1_000, MANY_HISTORIES // 5)))


def test_a_refusal_that_held_at_no_possible_length_is_explained() -> None:
    operations = [
        Operation(0, 0, 0, 1, ("join", ["ann", "e0"]), 1),
        Operation(1, 0, 2, 3, ("append", ["ann", "e1"]), {"refused": None}),
        Operation(2, 0, 4, 5, ("leave", ["ann", "e2"]), 2),
    ]
    result = check(GroupLog(), operations)
    assert result.verdict is Verdict.INVALID
    assert [op.index for op in result.core] == [0, 1]
    concurrent = [*operations[:2], replace(operations[2], call=3)]
    assert check(GroupLog(), concurrent).verdict is Verdict.VALID


def test_two_torn_reads_make_a_cycle() -> None:
    """Each saw one of two concurrent messages and not the other; each log by itself is fine."""
    operations = [
        Operation(0, 0, 0, 100, ("append", ["x", "a"]), 1),
        Operation(1, 1, 0, 100, ("append", ["y", "b"]), 1),
        Operation(2, 2, 0, 100, ("sizes", ["x", "y"]), {"x": 1, "y": 0}),
        Operation(3, 3, 0, 100, ("sizes", ["x", "y"]), {"x": 0, "y": 1}),
    ]
    result = check(JoinedLogs(), operations)
    assert (result.verdict, result.anomaly) == (Verdict.INVALID, "torn-read")
    assert [op.index for op in result.core] == [0, 1, 2, 3]
    assert "the last before the first" in result.reason
    assert check(JoinedLogs(), operations[:3]).verdict is Verdict.VALID


@pytest.mark.parametrize(("second_call", "verdict"), [(30, Verdict.VALID), (50, Verdict.INVALID)])
def test_lost_appends_fill_the_holes_of_joined_logs_in_call_order(second_call: int, verdict: Verdict) -> None:
    operations = [
        Operation(0, 0, 0, None, ("append", ["x", "a"]), outcome=Outcome.UNKNOWN),
        Operation(1, 1, 0, 100, ("sizes", ["x", "y"]), {"x": 2, "y": 0}),
        Operation(2, 2, 0, 40, ("append", ["y", "b"]), 1),
        Operation(3, 3, second_call, None, ("append", ["x", "c"]), outcome=Outcome.UNKNOWN),
        Operation(4, 4, 60, None, ("append", ["x", "d"]), outcome=Outcome.UNKNOWN),
    ]
    result = check(JoinedLogs(), operations)
    assert (result.verdict, result.partitions[0].method) == (verdict, "product of logs")


def test_time_bounds_propagate_between_logs() -> None:
    operations = [
        Operation(0, 0, 50, 60, ("append", ["x", "a"]), 1),
        Operation(1, 1, 0, 100, ("sizes", ["x", "y"]), {"x": 1, "y": 0}),
        Operation(2, 2, 0, 40, ("append", ["y", "b"]), 1),
    ]
    result = check(JoinedLogs(), operations)
    assert (result.verdict, result.anomaly) == (Verdict.INVALID, "torn-read")
    assert "had returned before the first" in result.reason


def test_a_message_omitted_from_a_window_is_a_gap() -> None:
    operations = [
        Operation(0, 0, 0, 1, ("append", "a"), 3),
        Operation(1, 0, 2, 3, ("append", "b"), 9),
        Operation(2, 1, 4, 5, ("read", None), [[9, "b"]]),
    ]
    result = check(SparseLog(), operations)
    assert (result.verdict, result.anomaly) == (Verdict.INVALID, "gap")
    assert check(SparseLog(), [*operations[:2], replace(operations[2], output=[[3, "a"], [9, "b"]])]).reason


def test_a_read_of_an_old_page_compares_few_positions() -> None:
    compared = []

    class Position(int):
        __hash__ = int.__hash__

        def __ge__(self, other: int) -> bool:
            compared.append(self)
            return super().__ge__(other)

    entries = EMPTY
    for number in range(1, 1_001):
        entries = Entries(entries, (Position(3 * number), number))
    for start in (28, 30):
        read = ("read", {"from": start, "limit": 2}, 3_000)
        assert list(SparseLog().step((3_000, entries), read, [[30, 10], [33, 11]]))
    assert len(compared) < 100


def test_a_decreasing_index_is_invalid_even_without_messages() -> None:
    late = {"messages": [], "as_of": 7}
    early = {"messages": [], "as_of": 5}
    operations = [Operation(0, 0, 0, 1, ("read", None), late), Operation(1, 0, 2, 3, ("read", None), early)]
    assert check(SparseLog(), operations).verdict is Verdict.INVALID
    assert check(SparseLog(), operations[::-1]).verdict is Verdict.INVALID
    swapped = [replace(operations[0], output=early), replace(operations[1], output=late)]
    assert check(SparseLog(), swapped).verdict is Verdict.VALID


@pytest.mark.parametrize(
    ("name", "input", "output"),
    [
        ("sparse-log", ("push", 1), UNKNOWN),
        ("sparse-log", ("append", "a"), 0),
        ("sparse-log", ("read", 3), []),
        ("sparse-log", ("read", None), ["a"]),
        ("sparse-log", ("read", {"from": 0}), []),
        ("sparse-log", ("read", None), {"messages": [], "as_of": -1}),
        ("joined-logs", ("sizes", "x"), UNKNOWN),
        ("joined-logs", ("sizes", ["x"]), {"y": 1}),
        ("joined-logs", ("append", "a"), 1),
        ("joined-logs", ("append", [1, "a"]), 1),
        ("joined-logs", ("push", ["x", "a"]), 1),
        ("group-log", ("push", 1), UNKNOWN),
        ("group-log", ("join", "ann"), 1),
        ("group-log", ("join", ["ann", "e0"]), 0),
        ("group-log", ("is_member", "ann"), "yes"),
        ("group-log", ("members", None), {"members": ["ann"]}),
        ("group-log", ("size", None), "x"),
    ],
)
def test_malformed_operations_are_rejected_by_name(name: str, input: object, output: object) -> None:
    with pytest.raises(HistoryError, match="operation 7"):
        check(find(name), [Operation(7, 0, 0, 1, input, output)])
