"""Compares both engines and the fast checks with brute force on thousands of small histories."""

from __future__ import annotations

import os
import random
from collections import Counter

import pytest

from linearizability import Model, Operation, Outcome, Verdict, check
from linearizability.models import find
from linearizability.search import ENGINES
from linearizability.tests.brute_force import all_partitions_explainable
from linearizability.tests.histories import SUBJECTS, draw
from linearizability.values import MISMATCH

HISTORIES_PER_MODEL = 300

MORE_HISTORIES = int(os.environ.get("TELEGRAFT_HISTORIES", "100000"))
"""Histories per model in the slow tier."""

PARTS = 10
"""Tests among which they are divided, so that shares of the slow tier take alike."""


def compare(name: str, seeds: range) -> None:
    """Assert that both engines, the fast checks and brute force agree."""
    subject = SUBJECTS[name]
    model = subject.model()
    is_fast = type(model).fast_check is not Model.fast_check
    seen: Counter[Verdict] = Counter()
    for seed in seeds:
        operations = draw(random.Random(f"{name} {seed}"), subject)
        expected = Verdict.VALID if all_partitions_explainable(model, operations) else Verdict.INVALID
        for engine in ENGINES:
            found = check(model, operations, explain=False, fast=False, engine=engine, max_bytes=None)
            assert found.verdict is expected, f"{engine}, seed {seed}: {operations}"
        if is_fast:
            found = check(model, operations, explain=False, max_bytes=None)
            assert found.verdict is expected, f"fast, seed {seed}: {operations}"
        seen[expected] += 1
    # The comparison is worth something only if both verdicts are common.
    assert min(seen[Verdict.VALID], seen[Verdict.INVALID]) > len(seeds) // 8, seen


@pytest.mark.parametrize("name", SUBJECTS)
def test_same_verdict_on_random_histories(name: str) -> None:
    compare(name, range(HISTORIES_PER_MODEL))


@pytest.mark.slow
@pytest.mark.parametrize("part", range(PARTS))
@pytest.mark.parametrize("name", SUBJECTS)
def test_same_verdict_on_more_histories(name: str, part: int) -> None:
    first = HISTORIES_PER_MODEL + part * MORE_HISTORIES // PARTS
    compare(name, range(first, first + MORE_HISTORIES // PARTS))


@pytest.mark.parametrize("engine", ENGINES)
def test_a_pending_operation_stays_available_after_backtracking(engine: str) -> None:
    """Valid, unless the search remembers a configuration in which the pending operation was used for the second return
    as one in which it is still free: random histories seldom tell."""
    operations = [
        Operation(0, 0, 3, 3, ("write", 1), None),
        Operation(1, 0, 6, 11, ("write", 0), None),
        Operation(2, 1, 11, 16, ("cas", (1, 0)), (1, 0)),
        Operation(3, 2, 16, None, ("cas", (0, 1)), outcome=Outcome.PENDING),
        Operation(4, 1, 18, 20, ("cas", (0, 1)), MISMATCH),
    ]
    assert check(find("cas-register"), operations, fast=False, engine=engine).verdict is Verdict.VALID


@pytest.mark.parametrize("name", ["queue", "stack", "priority-queue", "unordered-queue", "bounded-queue"])
def test_an_uncertain_take_may_get_a_value_that_is_put_in_again(name: str) -> None:
    puts, takes = ("push", "pop") if name == "stack" else ("enqueue", "dequeue")
    operations = [
        Operation(0, 0, 0, 1, (puts, 1), None),
        Operation(1, 0, 2, 3, (takes, None), 1),
        Operation(2, 1, 4, None, (takes, None), 1, Outcome.UNKNOWN),
        Operation(3, 0, 5, 6, (puts, 1), None),
        Operation(4, 0, 7, 8, (takes, None), None),
    ]
    assert check(find(name), operations).verdict is Verdict.VALID
    assert check(find(name), operations[:2] + operations[3:]).verdict is Verdict.INVALID
