"""raft.tla in Python: guards with names, dead variables, the one deviation, and renaming."""

import functools
from itertools import islice
from typing import Any, TypeAlias

import pytest

from telegraft.dev.sizes import sized
from telegraft.model_checks.explorer.explore import explore
from telegraft.model_checks.explorer.result import Verdict
from telegraft.spec import raft_tla
from telegraft.spec.language import Disabled, EachServerStep, Group
from telegraft.spec.raft_tla import state_space_reduction
from telegraft.spec.raft_tla.state_and_actions import Action, AppendEntriesRequest, Constants, Entry, Server, State

TWO = Constants(servers=2, values=1, max_term=2, max_log=1, max_messages=2)

Behavior: TypeAlias = dict[State, dict[Action, State]]
"""Each state, and what each enabled action leads to."""


@functools.cache
def steps_of_parts(c: Constants, group: Group, parts: tuple[Any, ...]) -> tuple[tuple[Action, tuple[Any, ...]], ...]:
    return tuple(raft_tla.group_steps(c, group, parts))


def steps(c: Constants, state: State) -> dict[Action, State]:
    """What each enabled action leads to, worked out once for all states that have the same parts."""
    parts = raft_tla.split(c, state)
    found = {}
    for group in raft_tla.groups(c):
        for action, after in steps_of_parts(c, group, tuple(parts[k] for k in group.parts)):
            assert action not in found, "two groups have it"
            changed = dict(zip(group.parts, after, strict=True))
            found[action] = raft_tla.join(c, tuple(changed.get(k, part) for k, part in enumerate(parts)))
    return found


def behavior(c: Constants) -> Behavior:
    """Every state within the bounds, with its steps."""
    todo = list(raft_tla.initial(c))
    found: Behavior = {state: {} for state in todo}
    while todo:
        state = todo.pop()
        found[state] = steps(c, state)
        for after in found[state].values():
            if after not in found and raft_tla.within(c, after) is None:
                found[after] = {}
                todo.append(after)
    return found


@pytest.fixture(scope="module")
def states() -> Behavior:
    return behavior(TWO)


@pytest.mark.long
def test_parts_make_the_state(states: Behavior) -> None:
    """The steps of the parts, which the other tests go by, are those of whole states."""
    for state, ours in islice(states.items(), 0, None, 7):
        assert raft_tla.join(TWO, raft_tla.split(TWO, state)) == state
        assert ours == {action: raft_tla.step(TWO, state, action) for action in raft_tla.actions(TWO, state)}


@pytest.mark.long
def test_normal_is_a_bisimulation(states: Behavior) -> None:
    """A state and its normal form enable the same actions, which lead to states of the same normal form."""
    every = sized(4, 1)
    changed, normal = 0, functools.cache(state_space_reduction.normal)
    for state, ours in islice(states.items(), 0, None, every):
        if normal(state) == state:
            continue
        changed += 1
        assert normal(normal(state)) == normal(state)
        assert raft_tla.within(TWO, normal(state)) is None
        theirs = steps(TWO, normal(state))
        assert ours.keys() == theirs.keys()
        for action, after in ours.items():
            assert normal(after) == normal(theirs[action])
            assert raft_tla.within(TWO, after) == raft_tla.within(TWO, theirs[action])
    assert len(states) == 13479
    assert changed > 1000 / every, "and it says something"


@pytest.mark.long
def test_a_variable_that_is_not_dead_is_detected(states: Behavior) -> None:
    """Forgetting the votes of candidates, too, would be no bisimulation."""

    def too_much(state: State) -> State:
        return state._replace(servers=tuple(s._replace(votes_granted=frozenset()) for s in state.servers))

    assert any(ours.keys() != steps(TWO, too_much(state)).keys() for state, ours in states.items())


@pytest.mark.long
def test_renaming_keeps_behavior(states: Behavior) -> None:
    c = TWO._replace(values=2)
    for state in islice(states, 0, None, 29):
        ours = steps(c, state).values()
        for permutation in raft_tla.permutations(c):
            theirs = steps(c, raft_tla.permute(c, permutation, state)).values()
            assert {raft_tla.permute(c, permutation, after) for after in ours} == set(theirs)


def test_guards_have_names() -> None:
    (state,) = raft_tla.initial(TWO)
    for action, guard in (
        (Action("BecomeLeader", 1), "candidate"),
        (Action("ClientRequest", 1, value=1), "leader"),
        (Action("RequestVote", 1, peer=2), "candidate"),
        (Action("AppendEntries", 1, peer=2), "leader"),
        (Action("DropMessage", message=request(0)), "no such message"),
    ):
        with pytest.raises(Disabled, match=guard):
            raft_tla.step(TWO, state, action)
    candidate = raft_tla.step(TWO, state, Action("Timeout", 1))
    with pytest.raises(Disabled, match="quorum"):
        raft_tla.step(TWO, candidate, Action("BecomeLeader", 1))


def request(commit_index: int) -> AppendEntriesRequest:
    return AppendEntriesRequest("AppendEntriesRequest", 1, 1, 1, (), commit_index, msource=2, mdest=1)


def test_an_old_request_takes_the_commit_index_back_as_published() -> None:
    """Unless the option says otherwise."""
    (state,) = raft_tla.initial(TWO)
    follower: Server = state.servers[0]._replace(log=(Entry(1, 1),), commit_index=1)
    old = request(commit_index=0)
    state = State((follower, state.servers[1]), ((old, 1),))
    handle = Action("HandleAppendEntriesRequest", 1, message=old)
    assert raft_tla.step(TWO, state, handle).servers[0].commit_index == 0
    assert raft_tla.step(TWO._replace(monotonic_commit=True), state, handle).servers[0].commit_index == 1


@pytest.mark.long
def test_monotonic_commit_never_goes_back() -> None:
    """As published, it does: in a model of two servers, by a request that was overtaken."""
    kept = EachServerStep(
        "commit index", "", lambda c, i, a, action, b: action.name == "Restart" or a.commit_index <= b.commit_index
    )
    assert explore(raft_tla, TWO, properties=(kept,)).violated == kept.name
    monotonic = explore(raft_tla, TWO._replace(monotonic_commit=True), properties=(kept,))
    assert (monotonic.verdict, monotonic.distinct) == (Verdict.VALID, 13479)
