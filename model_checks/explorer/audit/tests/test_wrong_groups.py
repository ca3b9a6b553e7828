"""A model's groups are compared with its plain functions."""

import pytest

from telegraft.model_checks.explorer.audit.tests.test_model_audit import SEARCHES, check
from telegraft.model_checks.explorer.tests.single_threaded import single_threaded
from telegraft.model_checks.explorer.transitions.transition_system import ExplorerError

COUNTERS = """
def enabled(i, count): return count < 12
def actions(c, s): return [("Add", i) for i in range(2) if enabled(i, s[i])]
def step(c, s, a): return tuple(count + (i == a[1]) for i, count in enumerate(s))

def split(c, s): return s
def join(c, parts): return parts
def groups(c): return [Group(str(i), (i,)) for i in range(2)]
def group_steps(c, group, parts): return [(("Add", *group.parts), (parts[0] + 1,))] * (parts[0] < 12)
def part_within(c, position, part): return None
"""

MISSING_LAST_STEP = "def enabled(i, count): return count < 12 + i"


@pytest.mark.long
@pytest.mark.parametrize("options", SEARCHES)
@pytest.mark.parametrize(
    ("mistake", "evidence"),
    [
        (MISSING_LAST_STEP, "only with `step`: Add(1) leads to"),
        ("def enabled(i, count): return count < 12 - i", "only in the groups: Add(1) leads to"),
        ("def within(c, s): return 'high' if s[0] > 11 else None", "Add(0) exceeds a bound"),
        ("def step(c, s, a): raise NotImplementedError", "raise NotImplementedError"),
        ("def initial(c): return [(0, 0), (0, 0, 1)]\ndef split(c, s): return s[:2]", "after both: (0, 0)"),
    ],
)
def test_wrong_groups_are_never_valid(options, mistake, evidence):
    result = check(COUNTERS + mistake, **options)
    assert result.verdict == "unknown"
    assert not result.exhaustive
    assert evidence in "\n".join(result.evidence)


@pytest.mark.long
@pytest.mark.parametrize("options", SEARCHES)
def test_right_groups_are_valid(options):
    bounded = "def within(c, s): return max(s) > 9 and 'high' or None\n"
    bounded += "def part_within(c, position, part): return part > 9 and 'high' or None"
    for model in (COUNTERS, COUNTERS + bounded):
        result = check(model, **options)
        assert (result.verdict, result.compilation, result.warnings) == ("valid", "grouped", ())


@pytest.mark.parametrize("options", SEARCHES)
def test_only_reachable_states_are_compared(options):
    model = """
class State(NamedTuple): servers: tuple
def initial(c): yield State((0, 0))
def actions(c, s): return [("Add", i) for i, n in enumerate(s.servers) if n == 0] + ["Both"] * (s.servers == (1, 1))
def step(c, s, a): return State((2, 2) if a == "Both" else tuple(n + (i == a[1]) for i, n in enumerate(s.servers)))
def properties(c): yield EachServerStep("grows", "", lambda c, i, before, action, after: after >= before)
def within(c, s): assert s.servers.count(2) != 1
def split(c, s): return s.servers
def join(c, parts): return State(parts)
def groups(c): return [Group("0", (0,)), Group("1", (1,)), Group("both", (0, 1))]
def group_steps(c, g, parts): return {(1, 1): [("Both", (2, 2))], (0,): [(("Add", g.parts[0]), (1,))]}.get(parts, [])
def part_within(c, position, part): return None
"""
    assert check(model, **options).verdict == "valid"


@pytest.mark.long
@single_threaded
def test_wrong_groups_are_found_by_any_worker():
    assert "groups differ" in check(COUNTERS + MISSING_LAST_STEP, workers=2, fork_threshold=1).reason


@pytest.mark.long
@pytest.mark.parametrize("options", SEARCHES)
@pytest.mark.parametrize("rare", [(0, 0), (7, 5), (12, 12)])
def test_every_state_is_compared(options, rare):
    model = f"{COUNTERS}grouped = actions\ndef actions(c, s): return grouped(c, s) + [('Rare', 0)] * (s == {rare})"
    result = check(model, **options)
    assert (result.verdict, result.evidence[0]) == ("unknown", f"state: {rare}")
    assert "Rare(0)" in result.evidence[1]


def test_states_beyond_a_bound_are_compared():
    model = """
def step(c, s, a): return tuple((count + (i == a[1])) * (1 + (count == 11 and i == a[1])) for i, count in enumerate(s))
def within(c, s): return "high" if max(s) > 11 else None
def part_within(c, position, part): return "high" if part > 11 else None
def good(s): return max(s) <= 12
"""
    assert "groups differ" in check(COUNTERS + model).reason


@pytest.mark.parametrize(("limit", "verdict"), [(5, "invalid"), (12, "unknown")])
def test_violation_stays_only_if_the_plain_functions_reach_it(limit, verdict):
    model = f"{COUNTERS}def enabled(i, count): return count < 11 * i\ndef good(s): return s[1] < {limit}"
    assert check(model).verdict == verdict


def test_lasso_that_is_fair_only_for_the_groups_is_no_violation():
    properties = (
        "\ndef properties(c): yield Eventually('13', '', lambda *_: True, lambda c, s: s[1] == 13, lambda c, a: a)"
    )
    assert check(COUNTERS + MISSING_LAST_STEP + properties).verdict == "unknown"


def test_incomplete_groups_get_a_warning():
    result = check(f"{COUNTERS}del part_within")
    assert result.warnings == ("the groups were not used, because the model does not define part_within",)


@pytest.mark.parametrize(
    ("mistake", "error"),
    [
        ("def groups(c): return [Group('all', (0, 2))]", "distinct positions from 0 to 1"),
        ("def groups(c): return [Group('one', 0)]", "a tuple of distinct positions"),
        ("def group_steps(c, group, parts): return [('Add', 1)]", "a tuple with the 1 parts"),
    ],
)
def test_malformed_group_is_refused(mistake, error):
    with pytest.raises(ExplorerError, match=error):
        check(COUNTERS + mistake)
