"""Single-pass heuristic that finds a linearization for a stack. Failure proves nothing.

In a linearization, the push-to-pop spans of two values are disjoint or nested. The sweep keeps each span as short as
possible, so that it blocks few others. A value whose pop is called before its push returns is pushed and popped at
once. Any other value is *inside* from the return of its push. When a value is popped, all others inside must lie below
it: their pushes move to the start of its span, and the pop waits while one of them was called after that. Among waiting
pops, that of the latest value proceeds first. An operation that found the stack empty waits until nothing is inside.

A blocking value that no response reports as popped is assigned to a pop without a response, once one has been called.
The result must be validated by ``replay``, because a pop may have waited past its return.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable
from heapq import heappop, heappush
from operator import itemgetter

from linearizability.fast_paths.events import EMPTY_CALLED, PUT_CALLED, PUT_RETURNED, TAKE_CALLED, events_of
from linearizability.fast_paths.value_lifetimes import ValueHistory
from linearizability.history import OK, Operation
from linearizability.limits import ticking

NOTHING = -1
"""Placeholder for a value or an event index; sorts first."""


def in_order(grouped: ValueHistory, tick: Callable[[], None]) -> list[Operation] | None:
    """Return a candidate order for replay, or None if there are peeks or a pop stays blocked."""
    if any(lifetime.looks for lifetime in grouped.lifetimes):
        return None
    sweep = _Sweep(grouped)
    for now, (_, kind, number) in enumerate(ticking(events_of(grouped), tick)):
        sweep.take(now, kind, number)
    return sweep.order()


class _Sweep:
    """State of the sweep. Times are event indices; heaps hold negated times, so the latest comes first."""

    def __init__(self, grouped: ValueHistory) -> None:
        self._passages, self._empty = grouped.lifetimes, grouped.empty
        self._called = [NOTHING] * len(self._passages)  # the push, by value
        self._returned = [NOTHING] * len(self._passages)
        self._is_gone = [False] * len(self._passages)
        self._inside: list[tuple[int, int]] = []  # a heap by the call of the push; may hold values that are gone
        self._waiting: list[tuple[int, int]] = []  # a heap by the return of the push
        self._waiting_empty: list[Operation] = []
        self._spare = 0  # pops without a response
        self._begins: list[int] = []  # of the outermost spans
        self._ends: list[int] = []
        self._placed: list[tuple[int, int, Operation]] = []  # by time; then the outer push first, the outer pop last

    def take(self, now: int, kind: int, number: int) -> None:
        """Process the next event."""
        if kind == PUT_CALLED:
            self._called[number] = now
        elif kind == PUT_RETURNED:
            if not self._is_gone[number]:
                self._returned[number] = now
                heappush(self._inside, (-self._called[number], number))
        elif kind == TAKE_CALLED and self._returned[number] == NOTHING:
            self._place(number, now, len(self._placed), now)
        else:
            if kind == TAKE_CALLED:
                heappush(self._waiting, (-self._returned[number], number))
            elif kind == EMPTY_CALLED:
                self._waiting_empty.append(self._empty[number])
            else:
                self._spare += 1
            self._apply_waiting(now)

    def _apply_waiting(self, now: int) -> None:
        """Apply every waiting operation that is no longer blocked."""
        inside, waiting = self._inside, self._waiting
        while waiting or self._waiting_empty:
            while inside and self._is_gone[inside[0][1]]:
                heappop(inside)
            if not inside:
                self._placed += [(now, len(self._placed), op) for op in self._waiting_empty]
                self._waiting_empty.clear()
                return
            last = inside[0][1]
            if waiting and self._called[last] < self._pushed(waiting[0][1]):
                self._pop(heappop(waiting)[1], now)
            elif self._spare and self._passages[last].take is None:
                self._spare -= 1
                self._pop(last, now)
            else:
                return

    def _pushed(self, value: int) -> int:
        """Return the latest push time of a value that is inside, excluding the spans of other values."""
        time = self._returned[value]
        span = bisect_right(self._begins, time) - 1
        return self._begins[span] if span >= 0 and time < self._ends[span] else time

    def _pop(self, value: int, now: int) -> None:
        pushed = self._pushed(value)
        while self._begins and self._begins[-1] >= pushed:
            del self._begins[-1], self._ends[-1]
        self._begins.append(pushed)
        self._ends.append(now)
        self._place(value, pushed, -len(self._placed), now)

    def _place(self, value: int, pushed: int, rank: int, popped: int) -> None:
        lifetime, placed = self._passages[value], self._placed
        self._is_gone[value] = True
        placed.append((pushed, rank, lifetime.put))
        if lifetime.take is not None and lifetime.take.outcome is OK:
            placed.append((popped, len(placed), lifetime.take))

    def order(self) -> list[Operation] | None:
        """Return the order after the last event, or None if an operation is still blocked."""
        staying = [value for value, is_gone in enumerate(self._is_gone) if not is_gone]
        takes = [self._passages[value].take for value in staying]
        if self._waiting_empty or any(take is not None and take.outcome is OK for take in takes):
            return None
        for value in staying:
            self._place(value, self._pushed(value), -len(self._placed), NOTHING)
        self._placed.sort(key=itemgetter(0, 1))
        return [op for _, _, op in self._placed]
