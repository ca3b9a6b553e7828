"""Event stream of a collection's history, for single-pass checks."""

from __future__ import annotations

from linearizability.fast_paths.value_lifetimes import ValueHistory

PUT_CALLED, TAKE_CALLED, EMPTY_CALLED, UNANSWERED_CALLED, PUT_RETURNED = range(5)
"""The kinds of events, in their order within one instant. A take counts as called when its put has been, too."""


def events_of(grouped: ValueHistory) -> list[tuple[int, int, int]]:
    """Return the sorted events as (instant, kind, index of the value or operation)."""
    events = [(op.call, EMPTY_CALLED, number) for number, op in enumerate(grouped.empty)]
    events += [(op.call, UNANSWERED_CALLED, number) for number, op in enumerate(grouped.unanswered)]
    for number, lifetime in enumerate(grouped.lifetimes):
        put, take = lifetime.put, lifetime.take
        events.append((put.call, PUT_CALLED, number))
        if put.ret is not None:
            events.append((put.ret, PUT_RETURNED, number))
        if take is not None:
            events.append((take.call if take.call > put.call else put.call, TAKE_CALLED, number))
    events.sort()
    return events
