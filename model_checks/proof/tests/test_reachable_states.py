"""What the solver proves is also true in Python, in states that ``spec/raft`` reaches. This tests the translation."""

import random

import pytest

from telegraft.model_checks.explorer.explore import compile_specification
from telegraft.model_checks.profiles import PROFILES
from telegraft.model_checks.proof.evaluation import universe_of, violations
from telegraft.model_checks.proof.model_refinement import Histories
from telegraft.spec import raft
from telegraft.spec.raft.prefix import prefix_steps
from telegraft.spec.raft.state import Entry
from telegraft.spec.raft_protocol import invariants, theorems
from telegraft.spec.raft_protocol.notation import facts_of, implies

pytestmark = pytest.mark.long


WALKS = 12
STEPS_PER_WALK = 60


def protocol_states(profile):
    """Return the distinct protocol states along a profile's prefix and random walks from it."""
    constants = PROFILES[profile].ci
    histories = Histories(constants._replace(standing=()))
    visited = [histories.initial]
    for before, action, _ in prefix_steps(constants):
        visited.append(histories.after(visited[-1], before, action))
    start = visited[-1]

    system = compile_specification(raft, constants)
    rng = random.Random(1)
    for _ in range(WALKS):
        (key,) = system.initial()
        history = start
        for _ in range(STEPS_PER_WALK):
            steps = [step for step in system.steps(key) if step.key is not None]
            if not steps:
                break
            step = rng.choice(steps)
            history = histories.after(history, system.decode(key), step.action)
            visited.append(history)
            key = step.key
    return [history.state for history in dict.fromkeys(visited)]


@pytest.fixture(scope="module")
def states():
    profiles = ("figure-8", "joint-quorums", "deposed-reads", "conflicting-snapshot")
    return [state for profile in profiles for state in protocol_states(profile)]


@pytest.mark.parametrize("fact", facts_of(invariants), ids=lambda fact: fact.holds.__name__)
def test_invariant_holds_in_reachable_states(states, fact):
    for state in states:
        assert not list(violations(fact, universe_of(state)))


@pytest.mark.parametrize("fact", facts_of(theorems), ids=lambda fact: fact.holds.__name__)
def test_theorem_holds_in_reachable_states_and_its_premise_occurs(states, fact, monkeypatch):
    premises = set()

    def record(premise, conclusion):
        premises.add(premise)
        return implies(premise, conclusion)

    monkeypatch.setattr(theorems, "implies", record)
    for state in states:
        assert not list(violations(fact, universe_of(state)))
    assert True in premises


ENTRY = (Entry(2, "a"),)
RIVAL = (Entry(2, "b"),)

UNSAFE = {
    theorems.election_safety: {"elected": {(1, 2): True, (2, 2): True}},
    theorems.log_matching: {"log": {1: ENTRY, 2: RIVAL}},
    theorems.leader_completeness: {"committed": {2: ENTRY}, "elected": {(2, 3): True}},
    theorems.state_machine_safety: {"applied": {(1, ENTRY): True, (2, RIVAL): True}},
    theorems.durability: {"committed": {2: ENTRY}, "log": {1: ENTRY}},
    theorems.read_index_safety: {"served": {(2, 1): True}, "must_see": {(2, 1): ENTRY}},
}


@pytest.mark.parametrize("fact", facts_of(theorems), ids=lambda fact: fact.holds.__name__)
def test_theorem_is_false_in_a_state_that_it_should_exclude(states, fact):
    state = states[0].copy()
    state.term[1] = 3
    state.leader_log.update({2: ENTRY, 3: RIVAL})
    assert not list(violations(fact, universe_of(state)))

    for name, values in UNSAFE[fact].items():
        state.tables[name].update(values)
    assert list(violations(fact, universe_of(state)))
