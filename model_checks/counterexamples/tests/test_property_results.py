"""The outcomes of each kind of property on a path, and weak fairness."""

import pytest

from telegraft.model_checks.counterexamples.property_results import Outcome, evaluate_properties
from telegraft.model_checks.counterexamples.tests import lock
from telegraft.model_checks.counterexamples.tests.lock import Ask, Constants, Drop, Duplicate
from telegraft.model_checks.counterexamples.tests.paths import (
    BUGGY,
    FORGETFUL,
    LOSSY,
    REQUEST,
    doubled,
    never_served,
    overwritten,
    two_holders,
    walk,
)
from telegraft.model_checks.explorer.result import Path, to_behavior


def outcomes(constants: Constants, path: Path) -> dict[str, tuple[Outcome, int | None]]:
    statuses = evaluate_properties(lock, constants, to_behavior(path))
    return {status.checked.name: (status.outcome, status.since) for status in statuses}


def test_invariants_of_states_and_pairs_are_evaluated() -> None:
    found = outcomes(BUGGY, two_holders())
    assert found["MutualExclusion"] == (Outcome.VIOLATED, 5)
    assert found["OneToken"] == (Outcome.VIOLATED, 2)
    assert found["HolderHasToken"] == (Outcome.HOLDS, None)
    assert found["LogOnlyGrows"] == (Outcome.HOLDS, None)
    assert found["Server2Holds"] == (Outcome.REACHED, 5)


def test_step_invariants_are_evaluated() -> None:
    found = outcomes(FORGETFUL, overwritten())
    assert found["LogOnlyGrows"] == (Outcome.VIOLATED, 3)
    assert found["OneWritesAtATime"] == (Outcome.HOLDS, None)
    first, *_, last = overwritten().states
    assert isinstance(first, lock.State)
    assert isinstance(last, lock.State)
    both = last._replace(servers=(last.servers[0], last.servers[1]._replace(log=(lock.Entry(1, 2),))))
    assert outcomes(FORGETFUL, Path((first, both), (lock.Use(1),)))["OneWritesAtATime"] == (Outcome.VIOLATED, 1)


def test_server_invariants_are_evaluated() -> None:
    start = next(lock.initial(Constants()))
    broken = start._replace(servers=(start.servers[0]._replace(role=lock.Role.HOLDING, uses=None), start.servers[1]))
    assert outcomes(Constants(), Path((broken,), ()))["HolderHasToken"] == (Outcome.VIOLATED, 0)


def test_liveness_is_broken_only_by_a_lasso() -> None:
    assert outcomes(LOSSY, never_served())["WaitingIsServed"] == (Outcome.VIOLATED, 1)
    finite = walk(LOSSY, Ask(2, 1), Drop(REQUEST), Ask(2, 1))
    assert outcomes(LOSSY, finite)["WaitingIsServed"] == (Outcome.OPEN, 1)
    assert outcomes(LOSSY, doubled())["WaitingIsServed"] == (Outcome.OPEN, 7)
    assert outcomes(LOSSY, walk(LOSSY, Ask(2, 1), Drop(REQUEST)))["Server2Holds"] == (Outcome.NOT_REACHED, None)


def test_a_loop_that_is_not_fair_breaks_nothing() -> None:
    """Give stays enabled all around the loop, and is never taken: weak fairness forbids this behavior."""
    unfair = walk(LOSSY, Ask(2, 1), Duplicate(REQUEST), Drop(REQUEST), Ask(2, 1), loop=2)
    assert outcomes(LOSSY, unfair)["WaitingIsServed"] == (Outcome.OPEN, 1)


@pytest.mark.parametrize("taken", [False, True])
def test_stuttering_is_fair_if_no_fair_action_is_enabled(taken: bool) -> None:
    lost = walk(LOSSY, Ask(2, 1), *([] if taken else [Drop(REQUEST)]))
    staying = Path(lost.states, (*lost.actions, None), len(lost.states) - 1)
    expected = Outcome.OPEN if taken else Outcome.VIOLATED  # with the request in flight, Give is enabled
    assert outcomes(LOSSY, staying)["WaitingIsServed"] == (expected, 1)
