"""Every guard of ``telegraft.spec.raft`` is needed by a default profile, or documented as not needed for safety."""

import ast
import tomllib
from pathlib import Path

import pytest

from telegraft.dev.sizes import sampled
from telegraft.model_checks.explorer.explore import explore
from telegraft.model_checks.mutants import injected
from telegraft.model_checks.mutants.guards import MODULES, edits, guard_removals
from telegraft.model_checks.profiles import DEFAULT_PROFILES, PROFILES
from telegraft.spec import raft
from telegraft.spec.raft.server_actions import RECEIVERS, RULES

REMOVALS = guard_removals()

CAUGHT = [
    (guard, profile, outcome)
    for profile, outcomes in tomllib.loads(Path(__file__).with_name("caught_guards.toml").read_text("utf-8")).items()
    for outcome, guards in outcomes.items()
    for guard in guards
]

UNNEEDED = tomllib.loads(Path(__file__).with_name("unneeded_guards.toml").read_text("utf-8"))["group"]


def test_every_guard_is_classified_exactly_once():
    assert all(group["reason"] for group in UNNEEDED)
    not_needed = [guard for group in UNNEEDED for guard in group["guards"]]
    assert sorted([*not_needed, *(guard for guard, _, _ in CAUGHT)]) == sorted(REMOVALS)
    assert {profile for _, profile, _ in CAUGHT} <= set(DEFAULT_PROFILES)


def test_every_module_with_a_rule_is_searched_for_guards():
    assert {rule.__module__ for rule in (*RULES.values(), *RECEIVERS.values())} <= {each.__name__ for each in MODULES}


def test_each_conjunct_and_clamp_is_a_guard_but_a_feature_test_is_not():
    source = "require(step.features.reads, ''); require(a and b < min(c, d), '')"
    found = [description for description, _, _ in edits(ast.parse(source))]
    assert found == ["require a ...", "without a", "without b < min(c, d)", "unclamped c", "unclamped d"]


@pytest.mark.long
def test_figure_8_loses_an_entry_only_while_the_own_term_rule_is_removed():
    model = PROFILES["figure-8"].ci
    with injected(REMOVALS["next_commit_index: without agreed_term == current_term"]):
        assert explore(raft, model).violated == "leader completeness"
    assert explore(raft, model).verdict == "valid"


@pytest.mark.long
@sampled("timeout: require role != LEADER", "configuration_of: never index", "term_at: always index")
@pytest.mark.parametrize(("guard", "profile", "outcome"), CAUGHT)
def test_default_profile_fails_without_the_guard(guard, profile, outcome):
    with injected(REMOVALS[guard]):
        if outcome == "crash":
            with pytest.raises((AssertionError, AttributeError, IndexError, TypeError, ValueError)):
                explore(raft, PROFILES[profile].ci)
        else:
            assert explore(raft, PROFILES[profile].ci).verdict == outcome
