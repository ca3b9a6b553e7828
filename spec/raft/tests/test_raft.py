"""The Raft specification: small examples, symmetry, and agreement of its plain and decomposed forms."""

import doctest
import functools
import random
from itertools import islice

import pytest

from telegraft.dev.sizes import sampled
from telegraft.spec import raft
from telegraft.spec.language import Disabled
from telegraft.spec.raft import state as values
from telegraft.spec.raft.constants import Constants, Features
from telegraft.spec.raft.state import Action, AppendEntriesResponse, RequestVoteResponse

SMALL = Constants(servers=2, max_term=3, max_log=2, max_messages=2, features=Features(reordering=True, losses=True))
FSYNC = Constants(servers=2, max_term=2, max_log=1, max_messages=2, features=Features(fsync=True, restarts=True))


@functools.cache
def reachable(constants: Constants) -> dict[values.State, tuple[Action, ...]]:
    """Every state within the bounds, and the actions that are offered in it."""
    found: dict[values.State, tuple[Action, ...]] = {}
    todo = list(raft.initial(constants))
    while todo:
        state = todo.pop()
        if state in found:
            continue
        found[state] = tuple(raft.actions(constants, state))
        after = (raft.step(constants, state, action) for action in found[state])
        todo += [each for each in after if each not in found and raft.within(constants, each) is None]
    return found


def test_the_introductory_example_runs() -> None:
    assert doctest.testmod(raft).attempted >= 5
    assert doctest.testmod(raft).failed == 0


def test_messages_of_two_kinds_are_never_equal() -> None:
    """NamedTuples compare as tuples: without a tag these two would."""
    answer = AppendEntriesResponse(1, 2, 2, True, 2, 0)
    vote = RequestVoteResponse(1, 2, 2, True, 2, False)
    assert answer != vote  # type: ignore[comparison-overlap]
    assert answer[:-1] == vote[:-1]
    assert "mtype" not in repr(vote)


@pytest.mark.long
@sampled("losses")
@pytest.mark.parametrize("constants", [SMALL, FSYNC], ids=["losses", "fsync"])
def test_every_action_that_is_offered_is_enabled_and_every_state_is_its_parts(constants: Constants) -> None:
    states = reachable(constants)
    assert len(states) > 300
    for state, offered in states.items():
        assert len(set(offered)) == len(offered)
        assert raft.join(constants, raft.split(constants, state)) == state
    assert {action.name for offered in states.values() for action in offered} >= {"Timeout", "Receive"}


def alike(constants: Constants, state: values.State, renaming: tuple[int, ...]) -> bool:
    renamed = raft.permute(constants, renaming, state)
    one = {raft.permute(constants, renaming, raft.step(constants, state, a)) for a in raft.actions(constants, state)}
    return one == {raft.step(constants, renamed, a) for a in raft.actions(constants, renamed)}


@pytest.mark.long
def test_renaming_servers_gives_states_that_behave_alike() -> None:
    states = reachable(SMALL)
    for state in islice(states, 0, None, max(len(states) // 200, 1)):
        assert all(alike(SMALL, state, renaming) for renaming in raft.permutations(SMALL))


@pytest.mark.long
@pytest.mark.parametrize("without", Features._fields)
def test_symmetry_holds_with_every_feature(without: str) -> None:
    """A random walk with all of them but one, and others left out by chance."""
    chance = random.Random(without)
    features = Features(*(name != without and chance.random() < 0.8 for name in Features._fields))
    constants = Constants(max_term=6, max_log=6, max_messages=8, groups=((1, 2, 3),), features=features)
    (state,) = raft.initial(constants)
    for number in range(80):
        assert raft.permute(constants, (1, 2, 3), state) == state
        if number % 8 == 0:
            renaming = chance.choice(list(raft.permutations(constants)))
            assert alike(constants, state, renaming), (features, renaming, state)
        inside = [
            after
            for action in raft.actions(constants, state)
            if raft.within(constants, after := raft.step(constants, state, action)) is None
        ]
        if not inside:
            break
        state = chance.choice(inside)


def test_a_disabled_action_names_its_guard() -> None:
    (state,) = raft.initial(SMALL)
    with pytest.raises(Disabled, match="only a leader takes requests"):
        raft.step(SMALL, state, Action("ClientRequest", 1, (1,)))
    with pytest.raises(Disabled, match="there is no such message"):
        raft.step(SMALL, state, Action("Receive", 1, (AppendEntriesResponse(2, 1, 1, True, 0),)))
    with pytest.raises(Disabled, match="no server has an action Vote"):
        raft.step(SMALL, state, Action("Vote", 1))
    with pytest.raises(Disabled, match="there is no server 3"):
        raft.step(SMALL, state, Action("Timeout", 3))
    with pytest.raises(Disabled, match="no server crashes in this model"):
        raft.step(SMALL, state, Action("Restart", 1, (0, 0)))


def test_in_turn_restricts_which_server_campaigns() -> None:
    constants = Constants(standing=(1, 2), in_turn=True, max_term=3, max_log=0, max_messages=2)
    states = reachable(constants)
    assert {leader for state in states for leader in state.history.elections} == {(2, 1), (3, 2)}
    assert [*raft.permutations(constants)] == [(1, 2, 3)]  # their turns tell them apart
    assert [*raft.permutations(constants._replace(in_turn=False))] == [(1, 2, 3), (2, 1, 3)]
    with pytest.raises(Disabled, match="another server stands"):
        raft.step(constants, raft.initial(constants)[0], Action("Timeout", 2))
