"""The two-phase commit of ``user_model``, with the groups that let the explorer cache its steps."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from harness.bench.user_model import Action, State, actions, initial, properties, step, within
from spec.language import Group

__all__ = ["actions", "initial", "properties", "step", "within"]

Parts = tuple[Any, ...]

VOTES_SENT, VOTES_COUNTED, DECISION, FIRST_PHASE = range(4)

COORDINATOR = "coordinator"
OF_PARTICIPANTS = ("Vote", "Refuse", "Learn")


def split(size: int, state: State) -> Parts:
    return state.votes_sent, state.votes_counted, state.decision, *state.phases


def join(size: int, parts: Parts) -> State:
    return State(parts[FIRST_PHASE:], *parts[:FIRST_PHASE])


def groups(size: int) -> list[Group]:
    participants = [Group(str(number), (VOTES_SENT, DECISION, FIRST_PHASE + number)) for number in range(size)]
    return [Group(COORDINATOR, (VOTES_SENT, VOTES_COUNTED, DECISION)), *participants]


def group_steps(size: int, group: Group, parts: Parts) -> Iterator[tuple[Action, Parts]]:
    """The group's actions ignore the other parts, so those of the initial state can stand in for them."""
    known = dict(enumerate(split(size, next(initial(size))))) | dict(zip(group.parts, parts, strict=True))
    state = join(size, tuple(known.values()))
    for action in actions(size, state):
        owner = str(action.participant) if action.name in OF_PARTICIPANTS else COORDINATOR
        if owner == group.name:
            after = split(size, step(size, state, action))
            yield action, tuple(after[position] for position in group.parts)


def part_within(size: int, position: int, part: Any) -> None:
    return None
