"""Single-pass heuristic that finds a linearization for a priority queue or bag. Failure proves nothing.

Each value is put as late and taken as early as possible, so that it blocks few others. It is *inside* from the return
of its put. A take waits while a value of lower rank is inside, and an operation that found the collection empty waits
while any value is. A blocking value that no response reports as taken is assigned to a take without a response, once
one has been called. The result must be validated by ``replay``, because a take may have waited past its return.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from heapq import heappop, heappush

from linearizability.fast_paths.events import EMPTY_CALLED, PUT_RETURNED, TAKE_CALLED, UNANSWERED_CALLED, events_of
from linearizability.fast_paths.value_lifetimes import ValueHistory
from linearizability.history import OK, Operation
from linearizability.limits import ticking

NOT_YET, INSIDE, GONE = range(3)
"""Where a value is."""


def in_order(grouped: ValueHistory, ranks: Sequence[int], tick: Callable[[], None]) -> list[Operation] | None:
    """Return a candidate order for replay, or None if there are peeks or a take stays blocked."""
    lifetimes = grouped.lifetimes
    if any(lifetime.looks for lifetime in lifetimes):
        return None
    order: list[Operation] = []
    where = [NOT_YET] * len(lifetimes)
    inside: list[tuple[int, int]] = []  # a heap by rank; may hold values that are gone
    waiting: list[tuple[int, int]] = []  # a heap by rank
    waiting_empty: list[Operation] = []
    spare = 0  # takes without a response
    for _, kind, number in ticking(events_of(grouped), tick):
        if kind == PUT_RETURNED:
            if where[number] == NOT_YET:
                where[number] = INSIDE
                order.append(lifetimes[number].put)
                heappush(inside, (ranks[number], number))
            continue
        if kind == TAKE_CALLED:
            heappush(waiting, (ranks[number], number))
        elif kind == EMPTY_CALLED:
            waiting_empty.append(grouped.empty[number])
        elif kind == UNANSWERED_CALLED:
            spare += 1
        while waiting or waiting_empty:
            while inside and where[inside[0][1]] == GONE:
                heappop(inside)
            if waiting and (not inside or waiting[0][0] <= inside[0][0]):
                value = heappop(waiting)[1]
                put, take = lifetimes[value].put, lifetimes[value].take
                if where[value] == NOT_YET:
                    order.append(put)
                if take is not None and take.outcome is OK:
                    order.append(take)
                where[value] = GONE
            elif not inside:
                order += waiting_empty
                waiting_empty.clear()
            elif spare and lifetimes[inside[0][1]].take is None:
                spare -= 1
                where[inside[0][1]] = GONE
            else:
                break
    takes = [lifetimes[value].take for _, value in waiting]
    return None if waiting_empty or any(take is not None and take.outcome is OK for take in takes) else order
