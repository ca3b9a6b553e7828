"""Versions refute no correct history, with right or wrong hooks, even if the search gives them no help."""

from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from linearizability import Verdict, check
from linearizability.limits import Limits
from linearizability.search.just_in_time import Furthest
from linearizability.tests.brute_force import explainable
from linearizability.version_monitor import PATIENCE_TURNS, TURN_MOVES, VersionMonitor
from linearizability.version_monitor.hooks import VersionHooks
from linearizability.version_monitor.tests.journals import (
    REQUESTS,
    WRONG,
    Journal,
    correct_history,
    with_changed_reply,
)
from telegraft.dev.sizes import sized


class StuckSearch:
    verdict = Verdict.UNKNOWN
    explained = 0
    offending = None

    def run(self, moves):
        return False

    def furthest(self):
        return Furthest((), (), None, 0)


def refute(model, operations):
    hooks = VersionHooks(model)
    monitor = VersionMonitor(hooks, operations, StuckSearch(), Limits(lambda: 0.0, max_bytes=None))
    return monitor.run((PATIENCE_TURNS + 2) * TURN_MOVES), hooks


def compare(seed):
    """Return whether a random history is invalid, and whether the versions say so, with or without enough evidence."""
    rng = Random(seed)
    operations = correct_history(Journal(), rng, rng.randint(2, 12), rng.choices(REQUESTS, k=5))
    if seed % 2:
        operations = with_changed_reply(operations, rng)
    found, hooks = refute(Journal(), operations)
    is_refuted = bool(found or hooks.doubt.startswith("not proven"))
    is_invalid = not explainable(Journal(), operations)
    assert not hooks.fault, seed
    assert is_invalid or not is_refuted, seed
    return is_invalid, is_refuted


def try_wrong_hooks(mistake, seed):
    rng = Random(seed)
    make, requests = WRONG[mistake]
    model = make(rng.choice((3, 1009)))
    found, hooks = refute(model, correct_history(model, rng, rng.randint(2, 25), REQUESTS + requests))
    assert found is None, (mistake, seed)
    return hooks.fault


@pytest.mark.long
def test_right_hooks_refute_most_incorrect_histories_and_no_other():
    invalid, refuted = map(sum, zip(*map(compare, range(300)), strict=True))
    assert refuted > 0.7 * invalid > 50


@pytest.mark.parametrize("mistake", WRONG)
def test_wrong_hooks_are_named_and_refute_nothing(mistake):
    faults = [try_wrong_hooks(mistake, seed) for seed in range(12)]
    hook = "reply_version" if "reply_version" in vars(WRONG[mistake][0]) and not WRONG[mistake][1] else "state_version"
    assert any(faults)
    assert all(hook in fault for fault in faults if fault)


@pytest.mark.parametrize("mistake", WRONG)
def test_an_easy_history_stays_valid_and_warns_of_wrong_hooks(mistake):
    make, requests = WRONG[mistake]
    result = check(make(), correct_history(make(), Random(1), 100, REQUESTS + requests, lost=0))
    assert result.verdict == "valid"
    assert "_version of model" in result.warnings[0]


@pytest.mark.long
@settings(max_examples=sized(5, 100) if settings().derandomize else 100)
@given(st.integers(0, 2**48))
def test_right_and_wrong_hooks_with_any_seed(seed):
    for offset, mistake in enumerate(WRONG):
        compare(seed + offset)
        try_wrong_hooks(mistake, seed)
