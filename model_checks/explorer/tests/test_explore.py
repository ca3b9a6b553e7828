"""The model checker's state counts, verdicts and counterexamples, on published and small models."""

from typing import Any

import pytest

from telegraft.dev.sizes import sized
from telegraft.model_checks.explorer.explore import explore
from telegraft.model_checks.explorer.limits import Limits
from telegraft.model_checks.explorer.result import Result, Verdict
from telegraft.model_checks.explorer.tests.single_threaded import single_threaded
from telegraft.model_checks.explorer.tests.toys import (
    NO_LEADER,
    SMALL,
    TWO_PHASE,
    Count,
    Counting,
    Dealing,
    Pointing,
    Walk,
    at_two,
    replays,
    shape,
)
from telegraft.model_checks.profiles import two_phase
from telegraft.spec import raft_tla
from telegraft.spec.language import (
    Always,
    EachPair,
    EachServer,
    EachServerStep,
    EachStep,
    Property,
    Sometimes,
    SometimesStep,
)
from telegraft.spec.raft_tla import state_and_actions as tla

RAFT_TLA = {
    # servers, values, max_term, max_log, max_messages: distinct, generated, with symmetry both, depth
    (2, 1, 2, 1, 2): (13479, 134721, 6763, 67577, 32),
    (2, 1, 2, 2, 1): (2431, 18727, 1224, 9408, 33),
    (2, 2, 2, 1, 2): (19217, 195853, 6763, 69068, 32),
    (2, 1, 3, 1, 1): (18575, 147375, 9313, 73821, 41),
    (1, 1, 3, 2, 2): (365, 2047, 365, 2047, 18),
    (2, 2, 2, 2, 1): (5133, 41173, 1617, 12923, 33),
}
"""What TLC 2.15 finds in raft.tla without history variables (with one worker, whose depth is exact)."""

MANAGERS = sized((5,), (5, 7))


@pytest.mark.long
def test_two_phase_commit_has_the_known_state_counts():
    for grouped in (True, False):
        result = explore(two_phase, two_phase.Constants(3), grouped=grouped)
        assert (*shape(result), result.verdict) == (288, 1146, 11, Verdict.VALID)
        assert result.exhaustive
    for managers in MANAGERS:
        result = explore(two_phase, two_phase.Constants(managers))
        assert (*shape(result), result.verdict) == (*TWO_PHASE[managers][:3], Verdict.VALID)


@pytest.mark.long
def test_symmetry_gives_the_known_state_counts():
    for grouped in (True, False):
        assert explore(two_phase, two_phase.Constants(3), symmetry=True, grouped=grouped).distinct == 80
    for managers in MANAGERS:
        assert explore(two_phase, two_phase.Constants(managers), symmetry=True).distinct == TWO_PHASE[managers][3]
    assert explore(raft_tla, SMALL, symmetry=True).distinct == 6763


@pytest.mark.long
def test_symmetry_counts_each_shape_of_a_mapping_once():
    for servers, shapes in ((1, 2), (2, 6), (3, 16), (4, 45)):
        for grouped in (True, False):
            assert explore(Pointing(servers), None, grouped=grouped).distinct == (servers + 1) ** servers
            assert explore(Pointing(servers), None, grouped=grouped, symmetry=True).distinct == shapes


@pytest.mark.long
@pytest.mark.parametrize("bounds", [bounds for bounds, found in RAFT_TLA.items() if found[0] < sized(15_000, 20_000)])
def test_raft_tla_has_the_known_state_counts(bounds):
    distinct, generated, orbits, generated_orbits, depth = RAFT_TLA[bounds]
    constants = raft_tla.Constants(*bounds)
    plain = explore(raft_tla, constants)
    assert shape(plain) == (distinct, generated, depth)
    assert plain.verdict is Verdict.VALID
    symmetric = explore(raft_tla, constants, symmetry=True)
    assert shape(symmetric) == (orbits, generated_orbits, depth)


def _all_counted(result: Result) -> Any:
    return shape(result), result.cut, result.actions, result.sometimes, result.verdict, result.violated, result.path


@pytest.mark.long
def test_compilations_agree():
    constants = raft_tla.Constants(servers=2, values=1, max_term=2, max_log=2, max_messages=1)
    assert _all_counted(explore(raft_tla, constants)) == _all_counted(explore(raft_tla, constants, grouped=False))
    assert _all_counted(explore(two_phase, two_phase.Constants(4))) == _all_counted(
        explore(two_phase, two_phase.Constants(4), grouped=False)
    )


@pytest.mark.long
@single_threaded
def test_workers_agree():
    constants = raft_tla.Constants(servers=2, values=1, max_term=2, max_log=2, max_messages=1)
    for symmetry in (False, True):
        alone = explore(raft_tla, constants, symmetry=symmetry)
        for workers in (2, 3):
            crew = explore(raft_tla, constants, symmetry=symmetry, workers=workers, fork_threshold=50)
            assert crew.workers == workers
            assert _all_counted(crew) == _all_counted(alone)
    direct = explore(two_phase, two_phase.Constants(4), grouped=False, workers=2, fork_threshold=20)
    assert direct.workers == 2
    assert _all_counted(direct) == _all_counted(explore(two_phase, two_phase.Constants(4)))


@pytest.mark.long
@single_threaded
def test_a_counterexample_is_shortest_and_real():
    found = [
        explore(raft_tla, SMALL, properties=(NO_LEADER,), **how)
        for how in (
            {},
            {"grouped": False},
            {"workers": 2, "fork_threshold": 50},
            {"symmetry": True},
            {"limits": Limits(memory_bytes=1 << 20)},
            {"search": "depth-first"},
            {"search": "simulation", "seed": 1},
        )
    ]
    for result in found:
        assert result.verdict is Verdict.INVALID
        assert result.violated == "NoLeader"
        assert result.path is not None
        assert replays(raft_tla, SMALL, result.path)
        assert any(server.state == tla.LEADER for server in result.path.states[-1].servers)  # type: ignore[attr-defined]
    for result in found[:5]:
        assert result.path is not None
        assert len(result.path.states) == result.depth == 10
    assert found[0].path == found[1].path == found[2].path


def test_states_beyond_the_bounds_are_neither_counted_nor_followed():
    model = Counting(2, 3, (EachServer("AtMostFour", "", lambda c, i, server: server.number <= 4),))
    for how in ({}, {"grouped": False}, {"search": "depth-first"}, {"limits": Limits(memory_bytes=1 << 16)}):
        result = explore(model, None, **how)
        assert result.verdict is Verdict.VALID
        assert result.exhaustive
        assert result.distinct == 33  # 4 * 4 counters, and either may have been the last; at (0, 0) nobody, too
        assert {each.bound: each.steps for each in result.cut} == {"most": 16}


@pytest.mark.long
@single_threaded
def test_every_kind_of_property_is_checked():
    wrong: dict[str, Property] = {
        "state": Always("state", "", lambda c, state: sum(server.number for server in state.servers) < 5),
        "server": EachServer("server", "", lambda c, i, server: not (i == 2 and server.number == 3)),
        "pair": EachPair("pair", "", lambda c, i, s, j, t: not (s.number == 2 and t.number == 3)),
        "step": EachStep("step", "", lambda c, a, action, b: not (action.name == "Reset" and a.servers[0].number == 3)),
        "server step": EachServerStep(
            "server step", "", lambda c, i, a, action, b: not (a.number == 3 and b.number == 0 and i == 1)
        ),
    }
    steps = {"state": 5, "server": 3, "pair": 5, "step": 4, "server step": 4}
    for kind, each in wrong.items():
        for how in (
            {},
            {"grouped": False},
            {"workers": 2, "fork_threshold": 3},
            {"limits": Limits(memory_bytes=1 << 16)},
        ):
            result = explore(Counting(2, 3), None, properties=(each,), **how)
            assert (result.verdict, result.violated) == (Verdict.INVALID, kind)
            assert result.path is not None
            assert replays(Counting(2, 3), None, result.path)
            assert len(result.path.actions) == steps[kind]
        for search in ("depth-first", "simulation"):
            result = explore(Counting(2, 3), None, properties=(each,), search=search, seed=1)
            assert (result.verdict, result.violated) == (Verdict.INVALID, kind)
            assert result.path is not None
            assert replays(Counting(2, 3), None, result.path)


def test_nothing_explored_is_unknown():
    assert explore(Walk({}), None).verdict is Verdict.UNKNOWN  # a state, and no step
    assert explore(Walk({0: (("go", 1),)}, starts=()), None).verdict is Verdict.UNKNOWN
    assert explore(Walk({0: (("go", 1),)}, starts=(7,), fence=5), None).verdict is Verdict.UNKNOWN


def test_an_unreached_goal_is_unknown():
    wanted = Sometimes("nine", "", lambda c, state: state == 9)
    path = {n: (("go", n + 1),) for n in range(9)}
    result = explore(Walk(path, judged=(wanted,)), None, witnesses=True)
    assert result.verdict is Verdict.VALID
    assert result.sometimes[0].path is not None
    assert result.sometimes[0].path.states == tuple(range(10))
    result = explore(Walk(path, judged=(wanted,), fence=8), None)
    assert result.verdict is Verdict.UNKNOWN
    assert result.exhaustive
    assert "nine" in result.reason


@pytest.mark.long
@single_threaded
def test_steps_to_be_taken_are_found():
    """A step is what is to be reached: the witness ends with it, and is the same however it was found."""
    wanted = SometimesStep("back from two", "", lambda c, i, a, action, b: i == 2 and a.number == 2 and b.number == 0)
    never = SometimesStep("back from four", "", lambda c, i, a, action, b: a.number == 4 and b.number == 0)
    model = Counting(2, 3)
    paths = []
    for how in (
        {},
        {"grouped": False},
        {"workers": 2, "fork_threshold": 3},
        {"limits": Limits(memory_bytes=1 << 16)},
        {"search": "depth-first"},
        {"search": "simulation", "seed": 1, "runs": 100},
    ):
        result = explore(model, None, properties=(wanted, never), witnesses=True, **how)
        found, missed = result.sometimes
        assert (found.reached, missed.reached, result.verdict) == (True, False, Verdict.UNKNOWN)
        assert found.path is not None
        assert replays(model, None, found.path)
        assert found.path.actions[-1] == Count("Reset", 2)
        assert found.path.states[-2].servers[1].number == 2  # type: ignore[attr-defined]
        paths.append(found.path)
    assert paths[0] == paths[1] == paths[2]
    assert [len(path.actions) for path in paths[:4]] == [3] * 4


def test_the_reported_step_is_the_violating_one():
    """Under symmetry, too, where another step of the same name may lead into the same orbit."""
    kept = EachStep(
        "kept", "", lambda c, before, action, after: all(a <= b for a, b in zip(before, after, strict=True))
    )
    for how in ({}, {"symmetry": True}, {"symmetry": True, "limits": Limits(memory_bytes=1 << 16)}):
        path = explore(Dealing(), None, properties=(kept,), **how).path
        assert path is not None
        assert not kept.holds(None, path.states[-2], path.actions[-1], path.states[-1])


@pytest.mark.long
def test_an_incomplete_search_is_unknown():
    path = Walk({n: (("go", n + 1),) for n in range(50)})
    for how in (
        {"limits": Limits(max_states=10)},
        {"limits": Limits(max_depth=10)},
        {"limits": Limits(deadline_s=0.0)},
        {"limits": Limits(max_depth=10), "search": "depth-first"},
        {"limits": Limits(max_states=10), "search": "depth-first"},
        {"limits": Limits(max_depth=10, memory_bytes=1 << 16)},
        {"search": "simulation", "runs": 3},
    ):
        result = explore(path, None, **how)
        assert result.verdict is Verdict.UNKNOWN
        assert result.stopped
        assert not result.exhaustive
    for limits in (Limits(max_states=1), Limits(max_depth=1)):
        for search in ("breadth-first", "depth-first"):
            assert explore(path, None, search=search, limits=limits).distinct == 1


@pytest.mark.long
def test_a_full_table_ends_the_search():
    result = explore(raft_tla, SMALL, limits=Limits(memory_bytes=1 << 17))
    assert result.verdict is Verdict.UNKNOWN
    assert result.stopped is not None
    assert "memory" in result.stopped


@pytest.mark.long
def test_fingerprints_distinguish_states():
    bounds = sized((2, 1, 2, 2, 1), (2, 1, 2, 1, 2))
    states, _, orbits, _, _ = RAFT_TLA[bounds]
    for symmetry, distinct in ((False, states), (True, orbits)):
        result = explore(raft_tla, raft_tla.Constants(*bounds), symmetry=symmetry, limits=Limits(memory_bytes=1 << 20))
        assert shape(result)[0] == distinct
        assert 0.0 < result.collision_probability < 1e-9
    result = explore(two_phase, two_phase.Constants(4), grouped=False, limits=Limits(memory_bytes=1 << 20))
    assert result.distinct == explore(two_phase, two_phase.Constants(4)).distinct


ROUND = {0: (("turn", 1), ("idle", 3)), 1: (("back", 0), ("leave", 2)), 2: (), 3: (("idle", 0),)}
"""0 and 1 in turns, from 1 one may leave for 2; 3 is a way round that nobody owes."""


def test_fairness_is_kept():
    """In 0 and 1 ``leave`` is enabled now and then only, so weak fairness does not demand it."""
    result = explore(Walk(ROUND, judged=(at_two(fair=True),)), None)
    assert result.violated == "AtTwo"
    assert result.path is not None
    assert replays(Walk(ROUND), None, result.path)
    names = {action.name for action in result.path.actions[result.path.loop :]}  # type: ignore[attr-defined]
    assert "turn" in names or "idle" in names
    # Where one may leave from everywhere, fairness demands it.
    always = {0: (("turn", 1), ("leave", 2)), 1: (("turn", 0), ("leave", 2)), 2: (("idle", 0),)}
    assert explore(Walk(always, judged=(at_two(fair=True),)), None).verdict is Verdict.VALID
    lasso = explore(Walk(always, judged=(at_two(fair=False),)), None)
    assert lasso.verdict is Verdict.INVALID


def test_stuttering_is_a_behavior():
    """A state that one may leave, but need not; and one from which nothing leads on."""
    may_stay = {0: (("idle", 2),), 2: (("idle", 0),)}
    result = explore(Walk(may_stay, judged=(at_two(fair=True),)), None)
    assert result.violated == "AtTwo"
    assert result.path is not None
    assert (result.path.states, result.path.actions, result.path.loop) == ((0,), (None,), 0)
    must_go = {0: (("go", 2),), 2: (("idle", 0),)}
    assert explore(Walk(must_go, judged=(at_two(fair=True),)), None).verdict is Verdict.VALID


@pytest.mark.long
def test_the_seed_determines_a_simulation():
    def runs(seed: int) -> Result:
        return explore(raft_tla, SMALL, search="simulation", runs=30, seed=seed)

    assert _all_counted(runs(1)) == _all_counted(runs(1))
    assert _all_counted(runs(1)) != _all_counted(runs(2))


@pytest.mark.long
def test_weights_steer_a_simulation():
    never = explore(raft_tla, SMALL, search="simulation", runs=50, weights={"Restart": 0.0, "DropMessage": 0.0})
    counts = {each.name: each.generated for each in never.actions}
    assert counts["Restart"] == counts["DropMessage"] == 0
    assert counts["Timeout"] > 0
