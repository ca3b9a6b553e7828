"""Compares the log check with the general search and brute force on small random histories.

``python -m linearizability.log.tests.test_agreement 100000`` does as many as it is told.
"""

import sys
from collections import Counter

import pytest

from linearizability import Operation, Outcome, Verdict, check
from linearizability.explanation.minimal_core import until
from linearizability.log.check import METHOD, check_log
from linearizability.log.diagnosis import prefix_through
from linearizability.log.tests.corners import CORNERS
from linearizability.log.tests.seeded_histories import history
from linearizability.models.log import Log
from linearizability.recording_mistakes.other_readings import AmbiguousHistory
from linearizability.search import ENGINES
from linearizability.search.tests.comparison import seed_ranges
from linearizability.search.witness import replay_error
from linearizability.tests.brute_force import explainable
from linearizability.tests.support import no_tick


def compare(seeds: range) -> Counter[str]:
    """Compare on these histories. Returns how often the check decided which way; raises at the first difference."""
    model = Log()
    seen: Counter[str] = Counter()
    for seed in seeds:
        operations = history(seed)
        expected = Verdict.VALID if explainable(model, operations) else Verdict.INVALID
        for engine in ENGINES:
            general = check(model, operations, fast=False, explain=False, engine=engine, allow_vacuous=True)
            assert general.verdict is expected, f"history {seed}: {engine} says {general.verdict}"
        fast = check_log(operations, no_tick)
        if fast is None:
            seen["left to the search"] += 1
            continue
        assert fast.verdict is expected, f"history {seed}: the check of the log says {fast.verdict}"
        seen[str(fast.verdict)] += 1
        if fast.verdict is Verdict.VALID:
            fault = replay_error(model, operations, fast.order, no_tick)
            assert fault is None, f"history {seed}: {fault}"
        elif fast.contradiction is not None:
            seen[fast.contradiction.anomaly or ""] += 1
            offending = fast.contradiction.offending
            assert offending is not None
            _is_first(model, seed, operations, offending)
        else:
            seen["without a contradiction"] += 1
    return seen


def _is_first(model: Log, seed: int, operations: list[Operation], offending: Operation) -> None:
    """The general search finds no order up to this return, and one up to the return before it."""
    places = {op.index: n for n, op in enumerate(operations)}
    returns = [op for op in operations if op.ret is not None and op.outcome is Outcome.OK]
    returns.sort(key=lambda op: (op.ret or 0, places[op.index]))
    place = returns.index(offending)
    at_it = check(model, prefix_through(operations, offending), fast=False, explain=False)
    assert at_it.verdict is Verdict.INVALID, f"history {seed}: the offending return is too early"
    if place > 0:
        before = check(
            model, prefix_through(operations, returns[place - 1]), fast=False, explain=False, allow_vacuous=True
        )
        assert before.verdict is Verdict.VALID, f"history {seed}: the offending return is too late"


@pytest.mark.long
@pytest.mark.parametrize("seeds", seed_ranges(1_500), ids=str)
def test_the_log_check_agrees_with_the_search_and_brute_force(seeds: range) -> None:
    seen = compare(seeds)
    assert seen["valid"] > len(seeds) // 3
    assert seen["invalid"] > len(seeds) // 5
    assert seen["left to the search"] < len(seeds) // 10
    assert seen["without a contradiction"] < seen["invalid"] // 20


@pytest.mark.parametrize("name", CORNERS)
def test_the_log_check_agrees_in_corner_cases(name: str) -> None:
    model, operations = Log(), CORNERS[name]
    expected = Verdict.VALID if explainable(model, operations) else Verdict.INVALID
    result = check(model, operations, allow_vacuous=True)
    assert result.verdict is expected
    assert result.partitions[0].method == ("search" if name == "the same message twice" else METHOD)


@pytest.mark.long
def test_the_general_explanation_also_uses_only_the_prefix() -> None:
    """Its prefix keeps the replies of pending operations, so it never ends later than that of the log check."""

    def searched(operations):
        try:
            return check(Log(), operations, fast=False, explain=False)
        except AmbiguousHistory as error:  # its positions may count from 0
            return error.as_recorded

    compared = 0
    for seed in range(1_000):
        operations = history(seed)
        fast = check_log(operations, no_tick)
        if fast is None or fast.contradiction is None or fast.contradiction.offending is None:
            continue
        general = searched(operations).offending
        assert general is not None
        assert general.ret is not None
        assert general.ret <= (fast.contradiction.offending.ret or 0)
        assert searched(until(operations, general)).verdict is Verdict.INVALID
        compared += 1
    assert compared > 100


def test_the_log_model_uses_the_fast_check() -> None:
    operations = [Operation(0, 0, 0, 1, ("append", "a"), 1), Operation(1, 1, 2, 3, ("read", None), ["a"])]
    assert check(Log(), operations).partitions[0].method == METHOD
    twice = [*operations, Operation(2, 0, 4, 5, ("append", "a"), 2)]
    result = check(Log(), twice)
    assert (result.verdict, result.partitions[0].method) == (Verdict.VALID, "search")


if __name__ == "__main__":
    print(dict(sorted(compare(range(int(sys.argv[1]))).items())))
