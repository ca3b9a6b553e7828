"""Tests that the single-pass heuristics find nearly every order, and that the exact checks work without them."""

import random

import pytest

from linearizability import UNKNOWN, Operation, Outcome, Verdict, check
from linearizability.models import find
from linearizability.models.queue.fast_paths import greedy_heuristics, unique_priority_queue, unique_stack
from linearizability.models.queue.fast_paths.tests.comparison import compare
from linearizability.models.set import element_fast_path
from linearizability.search.witness import replay_error
from linearizability.tests.collection_histories import KINDS, played

NAMES = ("stack", "priority-queue", "unordered-queue")


def disable_single_pass(patch):
    for function in ("stack_order", "priority_queue_order"):
        patch.setattr(greedy_heuristics, function, lambda *given: None)


def disable_exact_checks(patch):
    patch.setattr(unique_stack, "_by_elimination", lambda *given: None)
    patch.setattr(unique_priority_queue, "_by_levels", lambda *given: None)


@pytest.mark.long
@pytest.mark.parametrize("name", NAMES)
def test_the_exact_check_without_the_greedy_pass_matches_brute_force(name, monkeypatch):
    monkeypatch.setattr("linearizability.models.intervals.MAX_SHORT_HISTORY", 0)
    disable_single_pass(monkeypatch)
    compare(name, range(500))


@pytest.mark.long
@pytest.mark.parametrize("name", NAMES)
def test_the_greedy_pass_orders_valid_histories_without_peeks(name, monkeypatch):
    model, valid, missed = find(name), 0, []
    for seed in range(600):
        recorded = [op for op in played(random.Random(seed), name, 9) if op.input[0] != KINDS[name].peeks]
        if check(model, recorded, explain=False, fast=False, allow_vacuous=True).verdict is not Verdict.VALID:
            continue
        valid += 1
        (operations,) = model.partition(recorded).values()
        with monkeypatch.context() as patch:
            disable_exact_checks(patch)
            found = model.fast_check(operations, lambda: None)
        if found is None:
            missed.append(operations)
        else:
            assert replay_error(model, operations, found.order, lambda: None) is None, operations
    assert valid > 300
    assert len(missed) <= valid // 100, missed
    assert all(any(op.outcome is not Outcome.OK for op in operations) for operations in missed)


def test_the_common_order_of_a_set_element_is_replayed():
    add, found = Operation(0, 0, 2, 3, ("add", 1), None), Operation(1, 1, 4, 5, ("contains", 1), True)
    early, unseen = Operation(2, 1, 0, 1, ("contains", 1), True), Operation(3, 1, 0, 1, ("contains", 1), UNKNOWN)
    assert element_fast_path.check([add, found], lambda: None).is_replayed
    assert element_fast_path.check([early, add], lambda: None).verdict is Verdict.INVALID
    assert element_fast_path.check([add, Operation(1, 1, 4, 5, ("contains", 2), True)], lambda: None) is None
    assert element_fast_path.check([unseen, add], lambda: None).verdict is Verdict.VALID


def test_the_deadline_is_kept_between_the_elements_of_a_set():
    decided = []

    class Counted(type(find("set"))):
        def fast_check(self, operations, tick):
            decided.append(1)
            return super().fast_check(operations, tick)

    adds = [Operation(n, 0, 2 * n, 2 * n + 1, ("add", n), None) for n in range(100)]
    assert check(Counted(), adds, deadline_s=10, clock=lambda: len(decided)).verdict is Verdict.UNKNOWN
    assert len(decided) == 10
