"""Messages along a path: from the step that sends one to the step that takes it out of the network.

Theory of operation
-------------------
The messages in the network before and after a step are counted: the difference is what the step sent and took out. The
message that the action is about is received, lost or doubled even where the network does not show it (specifications
may leave a received message in flight, as it may come again).

Equal messages cannot be told apart, so the oldest is the one that arrives. A message that stays in flight although it
was received was *read*: this happens in specifications that receive a message in several steps, or whose network never
removes one.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from typing import Any

from model_checks.counterexamples.behavior import Behaviour
from model_checks.counterexamples.notation import text_of
from model_checks.counterexamples.spec_introspection import Fate, Narration


@dataclass(frozen=True, slots=True)
class Traffic:
    """The messages that one step sent, received, lost or duplicated, each as often as that happened."""

    sent: tuple[Any, ...] = ()
    received: tuple[Any, ...] = ()
    read: tuple[Any, ...] = ()  # received, and still in flight: it may be received again
    lost: tuple[Any, ...] = ()
    duplicated: tuple[Any, ...] = ()


@dataclass(slots=True)
class Flight:
    """One message. Steps count from 1; ``sent_at`` 0 means that it was there at the beginning."""

    message: Any
    sent_at: int
    copy_of: int | None = None  # the position of the flight that was doubled, in the list of flights
    readings: list[int] = field(default_factory=list)  # steps that received it and left it in flight
    arrived_at: int | None = None
    lost_at: int | None = None
    ended: bool = False  # received for good, or lost


def traffic(narration: Narration, before: Any, action: Any, after: Any) -> Traffic:
    """The traffic of one step."""
    old, new = narration.in_flight(before), narration.in_flight(after)
    sent, gone = new - old, old - new
    about = narration.message_of(action, old)
    fate = narration.fate(action)
    received: Counter[Any] = Counter()
    read: Counter[Any] = Counter()
    lost: Counter[Any] = Counter()
    duplicated: Counter[Any] = Counter()
    if about is not None and fate is Fate.DUPLICATED:
        duplicated[about] = max(sent.pop(about, 0), 1)
        lost = gone
    elif fate is Fate.LOST:
        lost = gone
    else:
        received = gone
        if about is not None and not gone[about]:
            read[about] = 1
    return Traffic(*(_in_order(counted) for counted in (sent, received, read, lost, duplicated)))


def _in_order(counted: Counter[Any]) -> tuple[Any, ...]:
    return tuple(sorted(counted.elements(), key=text_of))


def flights(narration: Narration, path: Behaviour) -> tuple[list[Traffic], list[Flight]]:
    """The traffic of each step, and every message that was ever in flight, in the order of departure."""
    found = [Flight(message, 0) for message in _in_order(narration.in_flight(path.states[0]))]
    by_step = [
        traffic(narration, before, action, after)
        for before, action, after in zip(path.states, path.actions, path.states[1:], strict=False)
    ]
    for number, step in enumerate(by_step, 1):
        for message in step.read:
            flight = _oldest(found, message)
            if flight is not None:
                flight.readings.append(number)
        for message in step.received:
            flight = _oldest(found, message)
            if flight is not None:
                flight.arrived_at, flight.ended = number, True
        for message in step.lost:
            flight = _oldest(found, message)
            if flight is not None:
                flight.lost_at, flight.ended = number, True
        for message in step.duplicated:
            position = next((at for at, flight in enumerate(found) if flight.message == message), None)
            found.append(Flight(message, number, copy_of=position))
        found.extend(Flight(message, number) for message in step.sent)
    return by_step, found


def _oldest(found: list[Flight], message: Any) -> Flight | None:
    return next((flight for flight in found if not flight.ended and flight.message == message), None)
