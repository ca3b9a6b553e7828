"""The two-phase commit of ``user_model``, defined only by groups, which let the explorer cache its steps."""

from collections.abc import Iterator
from typing import Any

from telegraft.harness.bench.user_model import Action, State, initial, properties
from telegraft.spec.language import Group

__all__ = ["initial", "properties"]

Parts = tuple[Any, ...]

VOTES_SENT, VOTES_COUNTED, DECISION, FIRST_PHASE = range(4)

COORDINATOR = "coordinator"


def split(size: int, state: State) -> Parts:
    return state.votes_sent, state.votes_counted, state.decision, *state.phases


def join(size: int, parts: Parts) -> State:
    return State(parts[FIRST_PHASE:], *parts[:FIRST_PHASE])


def groups(size: int) -> list[Group]:
    participants = [Group(str(number), (VOTES_SENT, DECISION, FIRST_PHASE + number)) for number in range(size)]
    return [Group(COORDINATOR, (VOTES_SENT, VOTES_COUNTED, DECISION)), *participants]


def group_steps(size: int, group: Group, parts: Parts) -> Iterator[tuple[Action, Parts]]:
    if group.name == COORDINATOR:
        return _coordinator_steps(size, *parts)
    return _participant_steps(int(group.name), *parts)


def _coordinator_steps(
    size: int, sent: frozenset[int], counted: frozenset[int], decision: str
) -> Iterator[tuple[Action, Parts]]:
    if decision:
        return
    for participant in sorted(sent):
        yield Action("Count", participant), (sent, counted | {participant}, decision)
    yield Action("Abort"), (sent, counted, "Abort")
    if len(counted) == size:
        yield Action("Commit"), (sent, counted, "Commit")


def _participant_steps(number: int, sent: frozenset[int], decision: str, phase: str) -> Iterator[tuple[Action, Parts]]:
    if phase == "Work":
        yield Action("Vote", number), (sent | {number}, decision, "Wait")
        yield Action("Refuse", number), (sent, decision, "Abort")
    if decision:
        yield Action("Learn", number), (sent, decision, decision)


def part_within(size: int, position: int, part: Any) -> None:
    return None
