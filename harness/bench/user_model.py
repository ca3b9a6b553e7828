"""Two-phase commit as a user would write it: a model file with plain functions, whose steps the explorer cannot cache.

It has the states of Gray and Lamport's TwoPhase specification: 50,816 with six participants.
"""

import itertools
from collections.abc import Iterator
from typing import NamedTuple

from telegraft.spec.language import Always


class State(NamedTuple):
    phases: tuple[str, ...]
    votes_sent: frozenset[int]
    votes_counted: frozenset[int]
    decision: str


class Action(NamedTuple):
    name: str
    participant: int = -1


def initial(size: int) -> Iterator[State]:
    yield State(("Work",) * size, frozenset(), frozenset(), "")


def actions(size: int, state: State) -> Iterator[Action]:
    for participant, phase in enumerate(state.phases):
        if phase == "Work":
            yield Action("Vote", participant)
            yield Action("Refuse", participant)
        if state.decision:
            yield Action("Learn", participant)
        elif participant in state.votes_sent:
            yield Action("Count", participant)

    if not state.decision:
        yield Action("Abort")
        if len(state.votes_counted) == size:
            yield Action("Commit")


def step(size: int, state: State, action: Action) -> State:
    if action.name in ("Abort", "Commit"):
        return state._replace(decision=action.name)
    if action.name == "Count":
        return state._replace(votes_counted=state.votes_counted | {action.participant})

    phases = list(state.phases)
    if action.name == "Vote":
        phases[action.participant] = "Wait"
        return state._replace(phases=tuple(phases), votes_sent=state.votes_sent | {action.participant})
    phases[action.participant] = "Abort" if action.name == "Refuse" else state.decision
    return state._replace(phases=tuple(phases))


def properties(size: int) -> Iterator[Always]:
    yield Always("agreement", "TwoPhase", lambda size, state: not {"Abort", "Commit"}.issubset(state.phases))


def within(size: int, state: State) -> None:
    return None


def permutations(size: int) -> Iterator[tuple[int, ...]]:
    return itertools.permutations(range(size))


def permute(size: int, order: tuple[int, ...], state: State) -> State:
    return State(
        tuple(state.phases[participant] for participant in order),
        frozenset(map(order.index, state.votes_sent)),
        frozenset(map(order.index, state.votes_counted)),
        state.decision,
    )
