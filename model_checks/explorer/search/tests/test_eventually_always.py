"""``EventuallyAlways``: a brute force on random graphs, and the kinds of systems and searches."""

import os
import random
import subprocess
import sys
from collections import Counter
from itertools import combinations
from typing import Any, NamedTuple
from unittest import mock

import pytest

from telegraft.model_checks.counterexamples.property_results import Outcome, evaluate_properties
from telegraft.model_checks.explorer.explore import explore
from telegraft.model_checks.explorer.limits import Limits
from telegraft.model_checks.explorer.result import Path, Verdict, to_behavior
from telegraft.model_checks.explorer.tests.single_threaded import single_threaded
from telegraft.model_checks.explorer.tests.toys import Counting, Edge, Walk, replays
from telegraft.model_checks.explorer.transitions.transition_system import ExplorerError
from telegraft.spec.language import EventuallyAlways

NAMES = ("a", "b", "c", "fault")

without_audit = mock.patch("telegraft.model_checks.explorer.explore._is_built_in", mock.Mock(return_value=True))
"""The audit of a user's model takes far longer than the search of a tiny graph."""

Step = tuple[int, str, int]  # source, action name, target


class Case(NamedTuple):
    """A graph that starts at state 0. The states above ``fence`` are out of bounds."""

    steps: tuple[Step, ...]
    fence: int
    good: frozenset[int]
    weak: dict[str, str]  # fairness class by action name
    strong: dict[str, str]
    faults_stop: bool
    is_capacity: bool

    def walk(self) -> Walk:
        converges = EventuallyAlways(
            "converges",
            "",
            lambda c, state: state in self.good,
            fair=lambda c, action: self.weak.get(action.name),
            strongly_fair=lambda c, action: self.strong.get(action.name),
            assumes=lambda c, state, action: action.name != "fault" or not self.faults_stop,
            capacities=("fence",) if self.is_capacity else (),
        )
        sources = {source for source, _, _ in self.steps}
        edges = {n: tuple((name, target) for source, name, target in self.steps if source == n) for n in sources}
        return Walk(edges, judged=(converges,), fence=self.fence)


def random_case(rng: random.Random) -> Case:
    size = rng.randint(2, 6)
    choices = [(name, target) for name in NAMES for target in range(size)]
    steps = {(n, *step) for n in range(size) for step in rng.sample(choices, rng.randint(1, 4))}
    return Case(
        steps=tuple(sorted({(0, "a", 1), *steps})),
        fence=max(1, size - rng.choice((1, 1, 2))),
        good=frozenset(n for n in range(size) if rng.random() < 0.7),
        weak={name: rng.choice("xyz") for name in NAMES if rng.random() < 0.85},
        strong={name: rng.choice("xyz") for name in NAMES if rng.random() < 0.35},
        faults_stop=rng.random() < 0.4,
        is_capacity=rng.random() < 0.5,
    )


def reachable(steps: list[Step], start: int) -> set[int]:
    found = {start}
    while more := {target for source, _, target in steps if source in found} - found:
        found |= more
    return found


def late_steps(case: Case) -> list[Step]:
    """Return the steps that change the state and may be taken infinitely often."""
    return [step for step in case.steps if step[0] != step[2] and not (case.faults_stop and step[1] == "fault")]


def is_fair(case: Case, states: set[int], taken: list[Step]) -> bool:
    """Return whether it is fair to visit exactly these states, and take exactly these steps, infinitely often."""
    for classes, quantifier in ((case.weak, all), (case.strong, any)):
        for each in set(classes.values()) - {classes.get(name) for _, name, _ in taken}:
            enabled_in = {source for source, name, _ in late_steps(case) if classes.get(name) == each}
            if quantifier(n in enabled_in for n in states):
                return False
    return True


def diverges(case: Case, fence: int, *, postpones: bool = False) -> bool:
    """Try every set of states as the one that a behavior visits infinitely often."""
    visited = reachable([step for step in case.steps if step[2] <= fence], 0)
    for size in range(1, len(visited) + 1):
        for states in map(set, combinations(visited, size)):
            inside = [step for step in late_steps(case) if {step[0], step[2]} <= states]
            attempts = [step for step in late_steps(case) if postpones and step[0] in states and step[2] > fence]
            is_cycle = all(reachable(inside, n) == states for n in states)
            if is_cycle and not states <= case.good and is_fair(case, states, inside + attempts):
                return True
    return False


def brute_force(case: Case) -> Verdict:
    if diverges(case, case.fence):
        return Verdict.INVALID
    if case.is_capacity:
        return Verdict.UNKNOWN if diverges(case, case.fence, postpones=True) else Verdict.VALID
    return Verdict.UNKNOWN if max(reachable(list(case.steps), 0)) > case.fence else Verdict.VALID


def check_lasso(case: Case, path: Any) -> None:
    walk = case.walk()
    assert replays(walk, None, path)
    cycle = path.states[path.loop :]
    pairs = zip(cycle, path.actions[path.loop :], strict=True)
    taken = [(state, *action) for state, action in pairs if action is not None]
    assert set(taken) <= set(late_steps(case))
    assert is_fair(case, set(cycle), taken)

    (status,) = evaluate_properties(walk, None, to_behavior(path))
    assert status.outcome is Outcome.VIOLATED
    assert status.since >= path.loop
    assert path.states[status.since] not in case.good


@without_audit
def compare(seeds: range) -> Counter[str]:
    """Compare the explorer with the brute force, and count the kinds of cases."""
    counts: Counter[str] = Counter()
    for seed in seeds:
        rng = random.Random(seed)
        case = random_case(rng)
        expected = brute_force(case)
        result = explore(case.walk(), None)
        assert result.verdict is expected, seed
        counts[expected.name] += 1
        counts["strong fairness decides"] += brute_force(case._replace(strong={})) is not expected
        counts["assumes decides"] += brute_force(case._replace(faults_stop=False)) is not expected
        if expected is Verdict.INVALID or not case.is_capacity:
            unbounded = Verdict.INVALID if diverges(case, fence=1000) else Verdict.VALID
            assert expected in (unbounded, Verdict.UNKNOWN), seed
        if result.path is not None:
            check_lasso(case, result.path)
            counts["stutters" if result.path.actions[-1] is None else "cycles"] += 1

        interrupted = explore(case.walk(), None, limits=Limits(max_depth=rng.randint(1, 3)))
        assert interrupted.verdict in (expected, Verdict.UNKNOWN), seed
        if interrupted.path is not None:
            check_lasso(case, interrupted.path)
    return counts


@pytest.mark.long
def test_verdicts_and_lassos_match_brute_force() -> None:
    counts = compare(range(500))
    assert len(counts) == 7
    assert min(counts.values()) >= 5, counts


@pytest.mark.parametrize(
    ("path", "changes", "outcome"),
    [
        (Path((0, 1), (Edge("a", 1), Edge("fault", 0)), 0), {}, Outcome.VIOLATED),
        (Path((0, 1), (Edge("a", 1), Edge("fault", 0)), 0), {"faults_stop": True}, Outcome.OPEN),
        (Path((0, 1), (Edge("a", 1), Edge("fault", 0)), 0), {"strong": {"b": "x"}}, Outcome.OPEN),
        (Path((0, 1), (Edge("a", 1), None), 1), {}, Outcome.OPEN),
        (Path((0, 1), (Edge("a", 1), None), 1), {"weak": {}}, Outcome.VIOLATED),
        (Path((0, 1, 2), (Edge("a", 1), Edge("b", 2), None), 2), {}, Outcome.HOLDS),
        (Path((0, 1, 2), (Edge("a", 1), Edge("b", 2))), {}, Outcome.OPEN),
    ],
)
def test_only_a_fair_loop_through_a_false_state_is_confirmed(path: Path, changes: Any, outcome: Outcome) -> None:
    steps = ((0, "a", 1), (1, "fault", 0), (1, "b", 2))
    case = Case(steps, 2, frozenset({0, 2}), {"b": "x"}, {}, faults_stop=False, is_capacity=False)
    (status,) = evaluate_properties(case._replace(**changes).walk(), None, to_behavior(path))
    assert status.outcome is outcome


NOT_ONE = EventuallyAlways("not one", "", lambda c, state: state.servers[0].number != 1, lambda c, action: action)
ANYTHING = EventuallyAlways("anything", "", lambda c, state: True)


@pytest.mark.long
@single_threaded
@pytest.mark.parametrize("grouped", [False, True])
@pytest.mark.parametrize("workers", [1, 2])
def test_all_systems_and_workers_give_the_same_result(grouped: bool, workers: int) -> None:
    def check(checked: EventuallyAlways) -> Any:
        result = explore(Counting(2, 4, (checked,)), None, grouped=grouped, workers=workers, fork_threshold=5)
        assert result.workers == workers
        return result

    path = check(NOT_ONE).path
    assert path == explore(Counting(2, 4, (NOT_ONE,)), None).path
    assert evaluate_properties(Counting(2, 4, (NOT_ONE,)), None, to_behavior(path))[0].outcome is Outcome.VIOLATED
    assert "may not have converged when it ends at the bound most" in check(ANYTHING).reason
    assert check(ANYTHING._replace(capacities=("most",))).verdict is Verdict.VALID


@pytest.mark.parametrize("options", [{"symmetry": True}, {"search": "depth-first"}])
def test_searches_without_liveness_refuse_it(options: Any) -> None:
    with pytest.raises(ExplorerError, match="not one is a liveness property"):
        explore(Counting(2, 4, (NOT_ONE,)), None, **options)


@pytest.mark.parametrize("field", ["holds", "assumes", "fair", "strongly_fair"])
def test_a_callback_that_returns_a_generator_is_refused(field: str) -> None:
    checked = NOT_ONE._replace(**{field: lambda *arguments: (each for each in ())})
    with pytest.raises(ExplorerError, match="returned a value of type generator"):
        explore(Counting(2, 1, (checked,)), None)


@without_audit
def print_lassos() -> None:
    """Print the lassos of graphs whose states are strings, so that the order of sets depends on the hash seed."""

    class Named(Walk):
        def initial(self, constants: Any) -> Any:
            yield "0"

        def actions(self, constants: Any, state: Any) -> Any:
            return super().actions(constants, int(state))

        def step(self, constants: Any, state: Any, action: Edge) -> Any:
            return str(action.target)

        def within(self, constants: Any, state: Any) -> None:
            return None

    for seed in range(100):
        case = random_case(random.Random(seed))
        walk = case._replace(good=frozenset(map(str, case.good))).walk()
        print(explore(Named(walk.edges, judged=walk.judged), None).path)


@pytest.mark.long
def test_the_lasso_does_not_depend_on_the_hash_seed() -> None:
    command = [sys.executable, "-P", "-c", f"from {__name__} import print_lassos; print_lassos()"]
    outputs = {subprocess.check_output(command, env={**os.environ, "PYTHONHASHSEED": seed}) for seed in "123"}
    assert len(outputs) == 1
    assert b"loop=" in outputs.pop()
