"""Every model is explored to its end, in its small size, and everything holds."""

import pytest

from telegraft.dev.sizes import sampled
from telegraft.model_checks import profiles
from telegraft.model_checks.explorer.explore import explore
from telegraft.model_checks.explorer.result import Verdict
from telegraft.model_checks.profiles import PROFILES
from telegraft.model_checks.profiles.directed import DIRECTED
from telegraft.spec import raft
from telegraft.spec.raft.constants import Constants, Features
from telegraft.spec.raft.state import State

pytestmark = pytest.mark.long


IDLE = {
    "raft-tla": ("DropStaleResponse",),  # an answer of an older term: this small, there is none
    "liveness": ("Disregard",),  # only one server stands
    "liveness-membership": ("StepDown",),  # who leads stays in the cluster
}
"""What a model has and never comes to."""


@sampled("liveness-membership", "lease-reads")
@pytest.mark.parametrize("name", PROFILES)
def test_a_model_holds(name: str) -> None:
    profile = PROFILES[name]
    result = explore(profile.specification, profile.ci)
    assert result.verdict == Verdict.VALID, result.reason
    assert result.exhaustive
    assert all(witness.reached for witness in result.sometimes)
    if profile.name not in DIRECTED:  # those take some actions only in their prefix
        assert result.idle_actions == IDLE.get(profile.name, ())
    assert result.sometimes
    assert not result.deadlocks


ORBITS = {
    "messages that wait for the disk": profiles.CRASH._replace(standing=(), max_log=0),
    "two classes of servers": Constants(servers=4, standing=(1, 2), max_term=2, max_log=0, max_messages=3),
    "one special server": Constants(standing=(2,), max_term=2, max_log=1, max_messages=2),
}


@sampled("two classes of servers", "one special server")
@pytest.mark.parametrize("constants", ORBITS.values(), ids=ORBITS)
def test_symmetry_counts_orbits(constants: Constants) -> None:
    """Against all renamings of all states."""
    states = dict.fromkeys(raft.initial(constants))
    order = list(states)
    for state in order:
        for action in raft.actions(constants, state):
            after = raft.step(constants, state, action)
            if raft.within(constants, after) is None and after not in states:
                states[after] = None
                order.append(after)
    renamings = list(raft.permutations(constants))
    orbits: set[frozenset[State]] = {
        frozenset(raft.permute(constants, to, state) for to in renamings) for state in order
    }
    assert len(orbits) < len(states)
    for grouped in (False, True):
        found = explore(raft, constants, symmetry=True, grouped=grouped)
        assert found.exhaustive
        assert found.distinct == len(orbits)


def test_symmetry_and_both_compilations_agree() -> None:
    """The model of membership changes names no server as special but two: few renamings are left, and they count."""
    profile = PROFILES["prevote"]
    constants = profile.ci._replace(refinement=False, features=Features())
    plain = explore(profile.specification, constants, grouped=False)
    grouped = explore(profile.specification, constants)
    folded = explore(profile.specification, constants, symmetry=True)
    assert (plain.distinct, plain.generated, plain.depth) == (grouped.distinct, grouped.generated, grouped.depth)
    assert grouped.distinct / 2 <= folded.distinct < grouped.distinct
    assert folded.depth == grouped.depth
