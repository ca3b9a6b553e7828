"""On random small graphs, the explorer agrees with brute force."""

import random
from collections import Counter
from itertools import combinations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from telegraft.dev.sizes import sampled, sized
from telegraft.model_checks.counterexamples.property_results import Outcome, evaluate_properties
from telegraft.model_checks.explorer.audit import audited_search, model_audit
from telegraft.model_checks.explorer.explore import explore
from telegraft.model_checks.explorer.limits import Limits
from telegraft.model_checks.explorer.result import Verdict, to_behavior
from telegraft.model_checks.explorer.search.search_plan import Search
from telegraft.model_checks.explorer.tests.toys import Walk, replays
from telegraft.spec.language import Always, Eventually

pytestmark = pytest.mark.long


STATES = 5

Edges = dict[int, tuple[tuple[str, int], ...]]

graphs = st.dictionaries(
    st.integers(0, STATES - 1),
    st.lists(st.tuples(st.sampled_from(("a", "b", "idle")), st.integers(0, STATES - 1)), max_size=4, unique=True).map(
        tuple
    ),
)


@pytest.fixture(autouse=True)
def no_confusable_classes(monkeypatch: pytest.MonkeyPatch) -> None:
    """The states are numbers, and looking at every named tuple of the process would take most of the time."""
    for module in (audited_search, model_audit):
        monkeypatch.setattr(module, "confusable_classes", lambda *given: set())


def reachable(edges: Edges, starts: set[int], inside: set[int]) -> set[int]:
    found, todo = set(starts), list(starts)
    while todo:
        for _, target in edges.get(todo.pop(), ()):
            if target in inside and target not in found:
                found.add(target)
                todo.append(target)
    return found


def is_fair(edges: Edges, cycle: set[int], strong: str) -> bool:
    for fair in ("a", "b"):
        enabled = [any(name == fair and target != n for name, target in edges.get(n, ())) for n in cycle]
        taken = any(name == fair and t in cycle and t != n for n in cycle for name, t in edges.get(n, ()))
        is_required = any(enabled) if fair in strong else all(enabled)
        if is_required and not taken:
            return False
    return True


def broken_by(edges: Edges, goal: int, premise: int, strong: str = "") -> bool:
    """Whether some fair cycle avoids the goal and can be reached from the premise without it: by trying all sets."""
    everything = set(range(STATES))
    starts = ({premise} & reachable(edges, {0}, everything)) - {goal}
    candidates = reachable(edges, starts, everything - {goal})
    for size in range(1, len(candidates) + 1):
        for chosen in combinations(sorted(candidates), size):
            cycle = set(chosen)
            if all(reachable(edges, {n}, cycle) == cycle for n in cycle) and is_fair(edges, cycle, strong):
                return True
    return False


@settings(max_examples=sized(200, 300), deadline=None, derandomize=True)
@given(graphs, st.integers(0, STATES - 1), st.integers(0, STATES - 1))
def test_liveness_verdicts_match_brute_force(edges: Edges, goal: int, premise: int) -> None:
    promise = Eventually(
        "Goal",
        "",
        lambda c, state: state == premise,
        lambda c, state: state == goal,
        lambda c, action: None if action.name == "idle" else action.name,
    )
    walk = Walk(edges, judged=(promise,))
    result = explore(walk, None)
    assert (result.violated == "Goal") == broken_by(edges, goal, premise)
    if result.path is not None:
        path = result.path
        assert path.loop is not None
        assert replays(walk, None, path)
        assert goal not in path.states[path.loop :]
        assert premise in path.states
        last_premise = max(n for n, state in enumerate(path.states) if state == premise)
        assert goal not in path.states[last_premise:] or last_premise >= path.loop
        inside = set(path.states[path.loop :])
        for fair in ("a", "b"):
            off = any(all(name != fair or t == n for name, t in edges.get(n, ())) for n in inside)  # type: ignore[call-overload]
            assert off or any(a is not None and a.name == fair for a in path.actions[path.loop :])  # type: ignore[attr-defined]


def reaches_last_state(strong: str) -> Eventually:
    return Eventually(
        "Goal",
        "",
        after=lambda c, state: state == 0,
        holds=lambda c, state: state == STATES - 1,
        fair=lambda c, action: action.name not in ("idle", *strong) and action.name,
        strongly_fair=lambda c, action: action.name in strong and action.name,
    )


@sampled("ab-250")
@pytest.mark.parametrize(("strong", "seeds"), [("ab", 250), ("a", 600), ("ab", 600)])
def test_strong_fairness_matches_brute_force(strong: str, seeds: int) -> None:
    steps = [(name, target) for name in ("a", "b", "idle") for target in range(STATES)]
    cases: Counter[tuple[bool, bool]] = Counter()
    for seed in range(seeds):
        rng = random.Random(seed)
        edges = {n: tuple(rng.sample(steps, rng.randint(2, 4))) for n in range(STATES)}
        walk = Walk(edges, judged=(reaches_last_state(strong),))
        is_broken = broken_by(edges, STATES - 1, 0, strong)

        result = explore(walk, None)
        assert result.verdict is (Verdict.INVALID if is_broken else Verdict.VALID), seed
        if result.path is not None:
            assert replays(walk, None, result.path)
            assert evaluate_properties(walk, None, to_behavior(result.path))[0].outcome is Outcome.VIOLATED, seed

        weak_path = explore(walk, None, properties=(reaches_last_state(""),)).path
        if weak_path is not None and not is_broken:
            assert evaluate_properties(walk, None, to_behavior(weak_path))[0].outcome is Outcome.OPEN, seed
        cases[weak_path is not None, is_broken] += 1
    assert min(cases[True, True], cases[True, False], cases[False, False]) >= 10


@pytest.mark.parametrize("capacities", [(), ("fence",)])
def test_strongly_fair_step_out_of_the_bounds_leaves_the_property_undecided(capacities: tuple[str, ...]) -> None:
    promise = reaches_last_state("a")._replace(capacities=capacities)
    walk = Walk({0: (("b", 1),), 1: (("b", 0), ("a", 9))}, judged=(promise,), fence=8)
    assert explore(walk, None).verdict is Verdict.UNKNOWN


@pytest.mark.parametrize("search", ["breadth-first", "depth-first", "bounded memory"])
def test_reached_states_match_brute_force(search: str) -> None:
    @settings(max_examples=sized(80, 150), deadline=None, derandomize=True)
    @given(graphs, st.integers(0, STATES - 1))
    def check(edges: Edges, wrong: int) -> None:
        levels = [{0}]
        seen = {0}
        while levels[-1]:
            after = {t for n in levels[-1] for _, t in edges.get(n, ())} - seen
            seen |= after
            levels.append(after)
        how: Search = "depth-first" if search == "depth-first" else "breadth-first"
        limits = Limits(memory_bytes=1 << 14) if search == "bounded memory" else None
        walk = Walk(edges, judged=(Always("Right", "", lambda c, state: state != wrong),))
        everything = explore(walk, None, properties=(), search=how, limits=limits)
        assert everything.distinct == len(seen)
        assert everything.exhaustive
        result = explore(walk, None, search=how, limits=limits)
        assert (result.verdict is Verdict.INVALID) == (wrong in seen)
        if result.path is not None:
            assert replays(walk, None, result.path)
            assert result.path.states[-1] == wrong
            if how == "breadth-first":
                assert len(result.path.states) == 1 + next(n for n, level in enumerate(levels) if wrong in level)

    check()
