"""Tracks each message along a path, from the step that sends it to the step that removes it from the network.

A step's traffic is the difference between the networks before and after it. Equal messages are indistinguishable, so
the oldest arrives first. A message that is received but stays in flight counts as *read*; this happens in
specifications that receive in several steps or never remove messages.
"""

from collections import Counter
from dataclasses import dataclass, field
from typing import Any

from telegraft.model_checks.counterexamples.spec_introspection import Fate, Narration
from telegraft.model_checks.explorer.notation import text_of
from telegraft.model_checks.explorer.result import Behavior


@dataclass(frozen=True, slots=True)
class Traffic:
    """The messages that one step sent, received, lost or duplicated. Each copy of a message is listed."""

    sent: tuple[Any, ...] = ()
    received: tuple[Any, ...] = ()
    read: tuple[Any, ...] = ()  # received, and still in flight: it may be received again
    lost: tuple[Any, ...] = ()
    duplicated: tuple[Any, ...] = ()


@dataclass(slots=True)
class Flight:
    """The steps at which one message entered and left the network. They count from 1; 0 is the initial state."""

    message: Any
    sent_at: int
    copy_of: int | None = None  # index of the flight that this one duplicates
    readings: list[int] = field(default_factory=list)  # steps that received it and left it in flight
    arrived_at: int | None = None
    lost_at: int | None = None


def traffic(narration: Narration, before: Any, action: Any, after: Any) -> Traffic:
    """Return the messages that one step sent, received, lost or duplicated."""
    old = narration.in_flight(before)
    new = narration.in_flight(after)
    sent = new - old
    gone = old - new
    subject = narration.message_of(action, old)
    fate = narration.fate(action)
    if subject is not None and fate is Fate.DUPLICATED:
        copies = max(sent.pop(subject, 0), 1)
        return Traffic(_in_order(sent), lost=_in_order(gone), duplicated=(subject,) * copies)
    if fate is Fate.LOST:
        return Traffic(_in_order(sent), lost=_in_order(gone))
    read = (subject,) if subject is not None and not gone[subject] else ()
    return Traffic(_in_order(sent), received=_in_order(gone), read=read)


def _in_order(counted: Counter[Any]) -> tuple[Any, ...]:
    return tuple(sorted(counted.elements(), key=text_of))


def flights(narration: Narration, path: Behavior) -> tuple[list[Traffic], list[Flight]]:
    """Return the messages that each step of a path sent or removed, and each message's lifetime, in sending order."""
    found = [Flight(message, 0) for message in _in_order(narration.in_flight(path.states[0]))]
    by_step = [traffic(narration, *path.step_to(number)) for number in range(1, len(path.states))]
    for number, step in enumerate(by_step, 1):
        for message in step.read:
            if flight := _oldest(found, message):
                flight.readings.append(number)
        for message in step.received:
            if flight := _oldest(found, message):
                flight.arrived_at = number
        for message in step.lost:
            if flight := _oldest(found, message):
                flight.lost_at = number
        for message in step.duplicated:
            position = next((at for at, flight in enumerate(found) if flight.message == message), None)
            found.append(Flight(message, number, copy_of=position))
        found.extend(Flight(message, number) for message in step.sent)
    return by_step, found


def _oldest(found: list[Flight], message: Any) -> Flight | None:
    in_flight = (flight for flight in found if flight.arrived_at is None and flight.lost_at is None)
    return next((flight for flight in in_flight if flight.message == message), None)
