"""Tests transformations of a history that must preserve its verdict, or may change it in only one direction."""

import random
from collections.abc import Callable
from dataclasses import replace
from functools import cache

import pytest

from linearizability import Operation, Outcome, Verdict, check
from linearizability.history import UNKNOWN
from linearizability.tests.histories import SUBJECTS, Subject, draw
from telegraft.dev.sizes import sized

pytestmark = pytest.mark.long

HISTORIES_PER_MODEL = sized(40, 80)

MOST_OPERATIONS = 12
"""More than brute force could do: here the checker is compared with itself."""


@cache
def checked_histories() -> list[tuple[Subject, list[Operation], Verdict]]:
    histories = []
    for name, subject in SUBJECTS.items():
        for seed in range(HISTORIES_PER_MODEL):
            operations = draw(random.Random(f"metamorphic {name} {seed}"), subject, MOST_OPERATIONS)
            histories.append((subject, operations, verdict(subject, operations)))
    return histories


def verdict(subject: Subject, operations: list[Operation]) -> Verdict:
    return check(subject.model(), operations, explain=False, max_bytes=None, allow_vacuous=True).verdict


def at_other_times(operations: list[Operation], moved: Callable[[int], int]) -> list[Operation]:
    return [replace(op, call=moved(op.call), ret=None if op.ret is None else moved(op.ret)) for op in operations]


def test_shifting_or_stretching_time_changes_nothing() -> None:
    for subject, operations, original in checked_histories():
        moved = at_other_times(operations, lambda t: t * 1000 - 10**15)
        assert verdict(subject, moved) is original


def test_names_of_processes_and_order_of_the_list_change_nothing() -> None:
    rng = random.Random(0)
    for subject, operations, original in checked_histories():
        renamed = [replace(op, index=100 - op.index, process=f"client {op.process}") for op in operations]
        rng.shuffle(renamed)
        assert verdict(subject, renamed) is original


def test_less_knowledge_never_turns_valid_into_invalid() -> None:
    """Wider intervals, forgotten replies and outcomes, and leaving out what only reads."""
    seen = 0
    rng = random.Random(0)
    for subject, operations, original in checked_histories():
        if original is not Verdict.VALID:
            continue
        seen += 1
        wider = [
            replace(op, call=op.call - rng.randint(0, 3), ret=None if op.ret is None else op.ret + rng.randint(0, 3))
            for op in operations
        ]
        assert verdict(subject, wider) is Verdict.VALID
        forgetful = [op if rng.random() < 0.7 else replace(op, output=UNKNOWN) for op in operations]
        assert verdict(subject, forgetful) is Verdict.VALID
        model = subject.model()
        updates = [op for op in operations if not model.is_read_only(op.input)]
        certain = any(op.outcome is Outcome.OK for op in updates)
        assert verdict(subject, updates) is (Verdict.VALID if certain else Verdict.UNKNOWN)
    assert seen > HISTORIES_PER_MODEL // 2


def test_later_operations_never_make_an_invalid_history_valid() -> None:
    seen = 0
    rng = random.Random(0)
    for subject, operations, original in checked_histories():
        if original is not Verdict.INVALID:
            continue
        seen += 1
        end = max(op.ret or op.call for op in operations) + 1
        later = [replace(op, index=op.index + 100) for op in draw(rng, subject, MOST_OPERATIONS)]
        later = at_other_times(later, lambda t, end=end: t + end)  # type: ignore[misc]
        assert verdict(subject, [*operations, *later]) is Verdict.INVALID
    assert seen > HISTORIES_PER_MODEL // 2
