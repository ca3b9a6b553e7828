"""A profile is valid only if it reaches its subject: its situations, the end of its prefix, its liveness goals."""

import pytest

from telegraft.model_checks.explorer.explore import explore
from telegraft.model_checks.explorer.result import Verdict
from telegraft.model_checks.profiles import PROFILES
from telegraft.model_checks.profiles.directed import DIRECTED
from telegraft.spec import raft
from telegraft.spec.language import Eventually, Sometimes, SometimesStep
from telegraft.spec.raft import commitment, elections
from telegraft.spec.raft.prefix import prefix_steps


def test_every_profile_declares_situations():
    for profile in PROFILES.values():
        for constants in (profile.ci, profile.deep):
            properties = profile.specification.properties(constants)
            assert any(isinstance(each, Sometimes | SometimesStep) for each in properties), profile.name
            assert profile.specification is not raft or constants.reaches, profile.name


def test_bounds_too_small_for_a_declared_situation_give_unknown():
    result = explore(raft, PROFILES["figure-8"].constants("ci", {"max_term": 4}))
    assert result.verdict is Verdict.UNKNOWN
    assert "never reached: leader lacks an entry of a quorum" in result.reason
    assert "max_term=4" in result.reason


@pytest.mark.parametrize("name", DIRECTED)
def test_prefix_is_a_behavior_from_the_empty_cluster(name):
    directed = PROFILES[name].ci
    plain = directed._replace(prefix="", standing=(), links=(), features=directed.features._replace(losses=True))
    (state,) = raft.initial(plain)
    for _, action, _ in prefix_steps(directed):
        state = raft.step(plain, state, action)
    (start,) = raft.initial(directed)
    assert start == state._replace(history=state.history._replace(restarts=0, losses=0, requests=0))


@pytest.mark.parametrize("grouped", [False, True])
def test_prefix_with_a_disabled_step_gives_unknown(grouped):
    constants = PROFILES["figure-8"].ci._replace(prefix="Timeout 1; ClientRequest 1 1")
    result = explore(raft, constants, grouped=grouped)
    assert result.verdict is Verdict.UNKNOWN
    assert "step 2 of the prefix, ClientRequest 1 1, is not enabled: only a leader" in result.reason


def check_liveness(name):
    """Check only liveness, so that a situation that is not reached cannot explain the verdict."""
    constants = PROFILES[name].ci
    properties = [each for each in raft.properties(constants) if isinstance(each, Eventually)]
    return explore(raft, constants, properties=properties)


@pytest.mark.long
@pytest.mark.parametrize("name", ["liveness", "liveness-elections", "liveness-repair", "liveness-membership"])
def test_liveness_is_not_valid_when_the_last_term_grants_no_vote(name, monkeypatch):
    last_term = PROFILES[name].ci.max_term
    grants_vote = elections.grants_vote
    monkeypatch.setattr(elections, "grants_vote", lambda term, *rest: term < last_term and grants_vote(term, *rest))
    result = check_liveness(name)
    assert result.verdict is not Verdict.VALID
    assert "a leader emerges" in (result.violated, *result.undecided)


@pytest.mark.long
@pytest.mark.parametrize("name", ["liveness-elections", "liveness-repair"])
def test_liveness_is_violated_when_only_the_first_leader_commits(name, monkeypatch):
    rule = commitment.next_commit_index
    monkeypatch.setattr(commitment, "next_commit_index", lambda old, *rest: rule(old, *rest) if rest[-1] == 2 else old)
    assert check_liveness(name).violated == "what is accepted commits"
