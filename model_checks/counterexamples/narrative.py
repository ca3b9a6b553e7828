"""The story of a path: numbered steps, each with who did what, what changed, and what went over the network.

Theory of operation
-------------------
``tell`` computes everything that text, page and browser show, once; they only lay it out. A story is a value: the same
path gives the same story in every process.

Changes of the network are shown as arrows, so the fields that hold nothing but messages are left out of the changes.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from model_checks.counterexamples.behavior import Behaviour, behaviour
from model_checks.counterexamples.message_tracking import Flight, Traffic, flights
from model_checks.counterexamples.notation import action_text
from model_checks.counterexamples.property_results import Standing, Status, broken, judge
from model_checks.counterexamples.spec_introspection import Narration
from model_checks.counterexamples.state_diff import Change, difference
from model_checks.explorer.result import Path
from spec.language import Eventually


@dataclass(frozen=True, slots=True)
class Arrow:
    """A message in words. ``what`` is "sends", "receives", "reads" (and it stays in flight), "lost" or "doubled"."""

    what: str
    source: str
    dest: str
    content: str

    def text(self) -> str:
        """``sends     server 1 -> server 2: RequestVote(term=2)``."""
        return f"{self.what:<9} {self.source} -> {self.dest}: {self.content}"


@dataclass(frozen=True, slots=True)
class Step:
    """One step. ``number`` counts from 1; ``actor`` is a name, or empty when the network acts."""

    number: int
    action: Any
    text: str
    words: str
    actor_id: Any
    actor: str
    changes: tuple[Change, ...]
    arrows: tuple[Arrow, ...]
    violated: tuple[str, ...]
    reached: tuple[str, ...]

    def headline(self) -> str:
        """``server 2: BecomeLeader(2)``."""
        return f"{self.actor}: {self.words}" if self.actor else self.words


@dataclass(frozen=True, slots=True)
class Story:
    """The story of a path."""

    name: str  # of the profile or the specification
    constants: Any
    path: Behaviour
    steps: tuple[Step, ...]
    statuses: tuple[Status, ...]
    lanes: tuple[tuple[Any, str], ...]  # id and name of everybody who acts, sends or receives
    flights: tuple[Flight, ...]
    narration: Narration

    @property
    def violated(self) -> list[Status]:
        return broken(self.statuses)


def tell(specification: Any, constants: Any, path: Path, name: str) -> Story:
    """The story of a path of this specification; ``name`` is shown as the name of the model."""
    told = behaviour(path)
    narration = Narration(specification, constants, told.states[0])
    statuses = tuple(judge(specification, constants, told))
    by_step, under_way = flights(narration, told)
    steps = tuple(_step(narration, told, number, moved, statuses) for number, moved in enumerate(by_step, 1))
    return Story(
        name=name,
        constants=constants,
        path=told,
        steps=steps,
        statuses=statuses,
        lanes=tuple((id_, narration.server_name(id_)) for id_ in _lanes(narration, steps, under_way)),
        flights=tuple(under_way),
        narration=narration,
    )


def _step(narration: Narration, path: Behaviour, number: int, moved: Traffic, statuses: tuple[Status, ...]) -> Step:
    before, action, after = path.states[number - 1], path.actions[number - 1], path.states[number]
    about = narration.message_of(action, narration.in_flight(before))
    actor = narration.actor(action, about)
    return Step(
        number=number,
        action=action,
        text=action_text(action),
        words=narration.describe(action, about),
        actor_id=actor,
        actor="" if actor is None else narration.server_name(actor),
        changes=tuple(changes(narration, before, after)),
        arrows=tuple(arrows(narration, moved)),
        violated=_names(statuses, Standing.VIOLATED, number),
        reached=_names(statuses, Standing.REACHED, number),
    )


def _names(statuses: Iterable[Status], standing: Standing, since: int) -> tuple[str, ...]:
    """The properties with this standing since this step. Without liveness: a whole loop violates that, never a step."""
    return tuple(
        status.checked.name
        for status in statuses
        if status.standing is standing and status.since == since and not isinstance(status.checked, Eventually)
    )


def changes(narration: Narration, before: Any, after: Any) -> list[Change]:
    """The changes without those of the messages, which are shown as arrows."""
    told_as_arrows = narration.message_fields()
    network_speaks = narration.in_flight(before) or narration.in_flight(after)
    return [
        change
        for change in difference(before, after)
        if not (network_speaks and change.where and change.where[0] in told_as_arrows)
    ]


def arrows(narration: Narration, moved: Traffic) -> list[Arrow]:
    """The traffic of a step, in the order in which it reads: what arrived, was lost or doubled, then what was sent."""
    ordered = (
        ("reads", moved.read),
        ("receives", moved.received),
        ("lost", moved.lost),
        ("doubled", moved.duplicated),
        ("sends", moved.sent),
    )
    return [arrow(narration, what, message) for what, messages in ordered for message in messages]


def arrow(narration: Narration, what: str, message: Any) -> Arrow:
    ends = narration.ends(message)
    source, dest = ends if ends is not None else (None, None)
    return Arrow(what, narration.server_name(source), narration.server_name(dest), narration.content(message))


def _lanes(narration: Narration, steps: tuple[Step, ...], under_way: list[Flight]) -> list[Any]:
    """Servers first; then all others that act, send or receive, in the order of appearance."""
    seen = list(narration.servers())
    for flight in under_way:
        seen.extend(end for end in narration.ends(flight.message) or () if end not in seen)
    seen.extend(step.actor_id for step in steps if step.actor_id is not None and step.actor_id not in seen)
    return list(dict.fromkeys(seen))
