"""Builds the annotated trace of a path: for each step, who acted, what changed and which messages moved.

The text, the HTML page and the state browser only lay out this trace. The same path gives the same trace in every
process.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from telegraft.model_checks.counterexamples.message_tracking import Flight, Traffic, flights
from telegraft.model_checks.counterexamples.property_results import Outcome, Status, evaluate_properties, violations
from telegraft.model_checks.counterexamples.spec_introspection import Narration
from telegraft.model_checks.counterexamples.state_diff import Change, difference
from telegraft.model_checks.explorer.derived_functions import with_derived_functions
from telegraft.model_checks.explorer.notation import action_text
from telegraft.model_checks.explorer.result import Behavior, Path, Verdict, to_behavior
from telegraft.spec.language import Liveness


@dataclass(frozen=True, slots=True)
class Arrow:
    """One event of a message: "sends", "receives", "reads" (received but still in flight), "lost" or "doubled"."""

    what: str
    source: str
    dest: str
    content: str

    def text(self) -> str:
        """Format as ``sends     server 1 -> server 2: RequestVote(term=2)``."""
        return f"{self.what:<9} {self.source} -> {self.dest}: {self.content}"


@dataclass(frozen=True, slots=True)
class Step:
    """One step of a trace. ``number`` counts from 1; ``actor`` is empty if the network acts."""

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
        """Format as ``server 2: BecomeLeader(2)``."""
        return f"{self.actor}: {self.words}" if self.actor else self.words


@dataclass(frozen=True, slots=True)
class Conclusion:
    """The verdict of a check that concerns more than the path. The first of ``lines`` is its headline."""

    verdict: Verdict
    lines: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Trace:
    """A path annotated with its steps, message lifetimes and property statuses."""

    name: str  # of the profile or the specification
    constants: Any
    path: Behavior
    steps: tuple[Step, ...]
    statuses: tuple[Status, ...]
    lanes: tuple[tuple[Any, str], ...]  # id and name of each participant
    flights: tuple[Flight, ...]
    narration: Narration
    origin: str = "initial state"  # what the first state is
    conclusion: Conclusion | None = None  # shown in place of the violated properties

    @property
    def violated(self) -> list[Status]:
        return violations(self.statuses)


def build_trace(specification: Any, constants: Any, path: Path, name: str) -> Trace:
    """Return the annotated trace of a path. ``name`` is displayed as the name of the model."""
    specification = with_derived_functions(specification)
    unrolled = to_behavior(path)
    narration = Narration(specification, constants, unrolled.states[0])
    statuses = tuple(evaluate_properties(specification, constants, unrolled))
    by_step, lifetimes = flights(narration, unrolled)
    steps = tuple(_step(narration, unrolled, number, moved, statuses) for number, moved in enumerate(by_step, 1))
    return Trace(
        name=name,
        constants=constants,
        path=unrolled,
        steps=steps,
        statuses=statuses,
        lanes=tuple((id_, narration.server_name(id_)) for id_ in _lanes(narration, steps, lifetimes)),
        flights=tuple(lifetimes),
        narration=narration,
    )


def _step(narration: Narration, path: Behavior, number: int, moved: Traffic, statuses: tuple[Status, ...]) -> Step:
    before, action, after = path.step_to(number)
    subject = narration.message_of(action, narration.in_flight(before))
    actor = narration.actor(action, subject)
    return Step(
        number=number,
        action=action,
        text=action_text(action),
        words=narration.describe(action, subject),
        actor_id=actor,
        actor="" if actor is None else narration.server_name(actor),
        changes=tuple(changes(narration, before, after)),
        arrows=tuple(arrows(narration, moved)),
        violated=_names(statuses, Outcome.VIOLATED, number),
        reached=_names(statuses, Outcome.REACHED, number),
    )


def _names(statuses: Iterable[Status], outcome: Outcome, since: int) -> tuple[str, ...]:
    """Return the names of the properties whose status became ``outcome`` at step number ``since``. Liveness properties
    are excluded, because a loop violates them, not a single step."""
    return tuple(
        status.checked.name
        for status in statuses
        if status.outcome is outcome and status.since == since and not isinstance(status.checked, Liveness)
    )


def changes(narration: Narration, before: Any, after: Any) -> list[Change]:
    """Return the state changes of a step, except those of the network, which are shown as arrows."""
    message_fields = narration.message_fields()
    has_messages = narration.in_flight(before) or narration.in_flight(after)
    return [
        change
        for change in difference(before, after)
        if not (has_messages and change.where and change.where[0] in message_fields)
    ]


def arrows(narration: Narration, moved: Traffic) -> list[Arrow]:
    """Return a step's message events in display order: incoming, lost and duplicated messages, then sent ones."""
    ordered = (
        ("reads", moved.read),
        ("receives", moved.received),
        ("lost", moved.lost),
        ("doubled", moved.duplicated),
        ("sends", moved.sent),
    )
    return [arrow(narration, what, message) for what, messages in ordered for message in messages]


def arrow(narration: Narration, what: str, message: Any) -> Arrow:
    source, dest = narration.ends(message) or (None, None)
    return Arrow(what, narration.server_name(source), narration.server_name(dest), narration.content(message))


def _lanes(narration: Narration, steps: tuple[Step, ...], lifetimes: list[Flight]) -> list[Any]:
    """Return the ids of the sequence diagram's participants: servers first, then others in order of appearance."""
    ends = [end for flight in lifetimes for end in narration.ends(flight.message) or ()]
    actors = [step.actor_id for step in steps if step.actor_id is not None]
    return list(dict.fromkeys([*narration.servers(), *ends, *actors]))
