"""A state one step beyond a bound is reachable, so the invariants apply to it."""

import json

import pytest
from typer.testing import CliRunner

from telegraft.model_checks.cli import model_app
from telegraft.model_checks.explorer.audit.tests.test_model_audit import BASE, LONG, SEARCHES, check
from telegraft.model_checks.explorer.explore import explore
from telegraft.model_checks.explorer.tests.single_threaded import single_threaded
from telegraft.model_checks.explorer.tests.toys import Counting, Walk
from telegraft.model_checks.profiles import PROFILES
from telegraft.spec.language import Always, EachPair, EachServer, EachServerStep, EachStep, Sometimes

BOUNDED = LONG + "def within(c, s): return 'size' if s[0] == FAR else None\n"
OVERFLOW = BOUNDED + "def good(s): return s[0] < FAR\n"
ALL_SEARCHES = [*SEARCHES, {"search": "simulation", "runs": 20}]


@pytest.mark.parametrize("options", ALL_SEARCHES)
def test_violation_beyond_a_bound_is_invalid_with_its_path(options):
    result = check(OVERFLOW, **options)
    assert (result.verdict, result.reason) == ("invalid", "good is violated just beyond the bound size")
    assert (result.path.states[-1], len(result.path.actions), result.warnings) == ((60, 0), 60, ())
    assert not result.exhaustive


INVARIANTS = [
    Always("low", "", lambda c, state: all(each.number < 2 for each in state.servers)),
    EachServer("low", "", lambda c, i, server: server.number < 2),
    EachPair("low", "", lambda c, i, one, j, other: one.number + other.number < 3),
    EachStep("low", "", lambda c, before, action, after: after.servers[action.server - 1].number < 2),
    EachServerStep("low", "", lambda c, i, before, action, after: (before.number, after.number) != (1, 2)),
]


@pytest.mark.long
@pytest.mark.parametrize("invariant", INVARIANTS, ids=lambda each: type(each).__name__)
@pytest.mark.parametrize(
    "options", [{}, {"grouped": False}, {"symmetry": True}, {"search": "depth-first"}], ids=lambda each: str(each)
)
def test_each_kind_of_invariant_applies(invariant, options):
    model = Counting(most=1, judged=(Always("true", "", lambda c, state: True), invariant))
    result = explore(model, None, **options)
    assert (result.verdict, result.violated, result.exceeded_bound) == ("invalid", "low", "most")
    assert model.step(None, result.path.states[-2], result.path.actions[-1]) == result.path.states[-1]


def test_path_ends_with_the_step_that_violates():
    model = Walk({0: (("a", 7), ("b", 8), ("c", 9))}, fence=5, judged=(Always("not 8", "", lambda c, n: n != 8),))
    assert explore(model, None).path.states == (0, 8)


def test_first_property_is_reported_whichever_step_violates_it():
    judged = tuple(Always(f"not {n}", "", lambda c, state, n=n: state != n) for n in (9, 8))
    result = explore(Walk({0: (("a", 8), ("b", 9))}, fence=5, judged=judged), None)
    assert (result.violated, result.path.states) == ("not 9", (0, 9))


def test_pair_invariant_gets_the_constants_and_the_servers_in_order():
    low = EachPair("low", "", lambda c, i, one, j, other: (c, i, one.number, j, other.number) != ("c", 1, 2, 2, 0))
    assert explore(Counting(most=1, judged=(low,)), "c").verdict == "invalid"


def test_step_invariant_sees_each_step_into_the_same_state():
    only_a = EachStep("only a", "", lambda c, before, action, after: action.name == "a")
    assert explore(Walk({0: (("a", 9), ("b", 9))}, fence=5, judged=(only_a,)), None).verdict == "invalid"


def test_initial_state_beyond_a_bound_is_checked():
    model = Walk({0: (("a", 1),)}, starts=(0, 8, 9), fence=5, judged=(Always("not 9", "", lambda c, n: n != 9),))
    assert explore(model, None).path.states == (9,)


@pytest.mark.parametrize(
    ("checked", "verdict"),
    [(Always("not 9", "", lambda c, n: n != 9), "valid"), (Sometimes("8", "", lambda c, n: n == 8), "unknown")],
)
def test_state_beyond_a_bound_is_not_followed_and_meets_no_goal(checked, verdict):
    result = explore(Walk({0: (("a", 8),), 8: (("a", 9),)}, fence=5, judged=(checked,)), None)
    assert (result.verdict, result.distinct) == (verdict, 1)


def test_further_property_of_a_built_in_model_applies_beyond_its_bounds():
    profile = PROFILES["raft-tla"]
    low = EachServer("low", "", lambda c, i, server: server.current_term <= c.max_term)
    result = explore(profile.specification, profile.ci, properties=[low])
    assert (result.violated, result.exceeded_bound) == ("low", "max_term")


def test_state_beyond_a_bound_is_tested_once():
    text = """
tested = []
def actions(c, s): return range(1000 if s[0] == FAR - 1 else 1)
def within(c, s): return "size" if s[0] == FAR else None
def good(s): tested.append(s); return s[0] < FAR or tested.count(s) < 100
"""
    assert check(text).verdict == "valid"


def test_state_beyond_a_bound_need_not_be_hashable():
    assert check(OVERFLOW + "def step(c, s, a): return s[0] + 1, [] if s[0] == FAR - 1 else 0").verdict == "invalid"


def test_invariant_may_raise_beyond_a_bound():
    text = BOUNDED + "def good(s): return 1 / (FAR - s[0]) > 0\n"
    text += "P = [*properties(0), EachStep('rule', '', lambda c, s, a, t: good(t))]\nproperties = lambda c: P"
    result = check(text)
    assert (result.verdict, result.warnings) == ("valid", ())


def test_invariant_that_is_not_symmetric_beyond_a_bound_is_not_valid():
    for last in (0, 1):
        low = Always("low", "", lambda c, state, last=last: state.servers[last].number < 2)
        assert explore(Counting(most=1, judged=(low,)), None, symmetry=True).verdict != "valid"


@pytest.mark.parametrize("start", [0, 3])
def test_counterexample_replays_although_other_properties_raise_at_its_end(tmp_path, start):
    text = f"""
FAR = 3
def initial(c): yield {start}, 0
def properties(c):
    yield Always("defined", "", lambda c, s: 1 / (FAR - s[0]) > 0)
    yield Always("good", "", lambda c, s: good(s))
"""
    model = tmp_path / "model.py"
    model.write_text(BASE + OVERFLOW + text, "utf-8")
    saved = str(tmp_path / "path.json")
    checked = CliRunner().invoke(model_app, ["check", str(model), "--save", saved])
    assert checked.exit_code == 1
    assert checked.stdout.splitlines()[1].startswith("good is violated just beyond the bound size")

    replayed = CliRunner().invoke(model_app, ["replay", saved, "--model", str(model), "--json"])
    standings = [each["standing"] for each in json.loads(replayed.stdout)["properties"]]
    assert standings == ["not evaluated" if start else "holds", "violated"]


@pytest.mark.long
@single_threaded
def test_any_worker_finds_a_violation_beyond_a_bound():
    for far in range(60, 64):  # so that each worker owns the decisive state at some time
        assert check(f"FAR = {far}\n{OVERFLOW}", workers=2, fork_threshold=1).path.states[-1] == (far, 0)
