"""Compares both engines and the fast checks with brute force on thousands of small histories."""

import pytest

from linearizability import Operation, Outcome, Verdict, check
from linearizability.models import find
from linearizability.search import ENGINES
from linearizability.search.tests.comparison import compare_with_brute_force, seed_ranges
from linearizability.tests.histories import SUBJECTS
from linearizability.tests.support import long_except
from linearizability.values import MISMATCH


@pytest.mark.parametrize("seeds", seed_ranges(200), ids=str)
@pytest.mark.parametrize("name", long_except("cas-register", SUBJECTS))
def test_engines_match_brute_force_on_random_histories(name: str, seeds: range) -> None:
    compare_with_brute_force(name, seeds)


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


@pytest.mark.parametrize("engine", ENGINES)
def test_the_first_called_of_two_equal_updates_may_take_effect_last(engine: str) -> None:
    operations = [
        Operation(0, 0, 0, 9, ("write", 1), None),
        Operation(1, 1, 1, 2, ("write", 1), None),
        Operation(2, 1, 3, 4, ("write", 2), None),
        Operation(3, 1, 5, 6, ("read", None), 1),
    ]
    assert check(find("register"), operations, fast=False, engine=engine).verdict is Verdict.VALID
