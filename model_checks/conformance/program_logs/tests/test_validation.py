"""The check of a log agrees with a brute force, and does the same work for every line."""

import json
import random
from collections import Counter, namedtuple

import pytest

from model_checks.conformance.program_logs.model import LogModel
from model_checks.conformance.program_logs.search import SHOWN_STEPS
from model_checks.conformance.program_logs.validation import validate
from model_checks.counterexamples.spec_introspection import ModelInstance
from model_checks.explorer.tests.toys import Walk
from spec.language import Always

BAD = 5


class QuietWalk(Walk):
    SILENT = frozenset({"quiet"})
    MAX_SILENT_STEPS = 2


def check(walk, steps, folder):
    log = folder / "log.jsonl"
    log.write_text("".join(json.dumps({"action": f"{name}(_)", "state": state}) + "\n" for name, state in steps))
    return validate(LogModel(ModelInstance("walk", walk, None)), log, lambda text: None)


def longest_prefix(edges, state, steps, silent=0):
    """Return how many steps any safe path explains, by trying all paths."""
    if not steps:
        return 0
    lengths = [0]
    for name, target in edges[state]:
        if target == BAD:
            continue
        if steps[0] in ((name, target), (name, None)):
            lengths.append(1 + longest_prefix(edges, target, steps[1:]))
        if name == "quiet" and silent < QuietWalk.MAX_SILENT_STEPS:
            lengths.append(longest_prefix(edges, target, steps, silent + 1))
    return max(lengths)


@pytest.mark.long
def test_verdict_and_line_match_brute_force(tmp_path):
    every = [(name, target) for name in ("a", "b", "quiet") for target in range(BAD + 1)]
    safe = Always("safe", "", lambda c, state: state != BAD)
    cases = Counter()
    for seed in range(500):
        rng = random.Random(seed)
        edges = {state: tuple(rng.sample(every, 4)) for state in range(BAD + 1)}
        steps = [(rng.choice("ab"), rng.choice([None, None, rng.randrange(BAD)])) for _ in range(4)]
        explained = max(longest_prefix(edges, start, steps) for start in (0, 1))

        result = check(QuietWalk(edges, starts=(0, 1), judged=(safe,)), steps, tmp_path)
        expected = ("valid", None) if explained == len(steps) else ("invalid", explained + 1)
        assert (result.verdict, result.line) == expected, seed
        cases[result.verdict, result.violated] += 1
    assert len(cases) == 3
    assert min(cases.values()) >= 30


def test_deterministic_model_takes_one_step_per_line_and_keeps_only_the_last(tmp_path):
    calls = []

    class CountedWalk(Walk):
        def step(self, constants, state, action):
            calls.append(action)
            return action.target

    result = check(CountedWalk({0: (("a", 1),), 1: (("a", 0),)}), [("a", None)] * 500, tmp_path)
    assert (result.verdict, result.most_states) == ("valid", 1)
    assert len(calls) == 500 + 2  # the search for the names of actions takes each edge once
    assert len(result.shown.trail) == SHOWN_STEPS + 1


@pytest.mark.parametrize("outcome", ["Yes", "No"])
def test_states_that_differ_only_in_a_class_are_both_kept(tmp_path, outcome):
    votes = [namedtuple(name, "round")(1) for name in ("Yes", "No")]

    class Announcement(Walk):
        def actions(self, constants, state):
            return [f"{type(state).__name__}(_)"]

        def step(self, constants, state, action):
            return state

        def within(self, constants, state):
            return None

    assert check(Announcement({}, starts=votes), [(outcome, None)], tmp_path).verdict == "valid"
