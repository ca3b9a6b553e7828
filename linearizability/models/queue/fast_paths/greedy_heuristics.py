"""Single-pass heuristics that find a linearization for a priority queue, bag or stack. Failure proves nothing.

Each value is put as late and taken as early as possible, so that it blocks few others. It is *inside* from the return
of its put. An operation that found the collection empty waits until nothing is inside. A blocking value that no
response reports as taken is assigned to a take without a response, once one has been called. The result must be
validated by ``replay``, because a take may have waited past its return.

In a priority queue or bag, a take waits while a value of lower rank is inside.

In a stack, the push-to-pop spans of two values are disjoint or nested. A value whose pop is called before its push
returns is pushed and popped at once. When any other value is popped, all others inside must lie below it: their pushes
move to the start of its span, and the pop waits while one of them was called after that. Among waiting pops, that of
the latest value proceeds first.
"""

from bisect import bisect_right
from collections.abc import Callable, Sequence
from heapq import heappop, heappush
from operator import itemgetter

from linearizability.history import Operation
from linearizability.limits import ticking
from linearizability.models.queue.fast_paths.value_lifetimes import ValueHistory

PUT_CALLED, TAKE_CALLED, EMPTY_CALLED, UNANSWERED_CALLED, PUT_RETURNED = range(5)
"""The kinds of events, in their order within one instant. A take counts as called when its put has been, too."""

NOT_YET, INSIDE, GONE = range(3)
"""The states of a value in a priority queue."""

NOTHING = -1
"""Placeholder for a value or an event index; sorts first."""


def _events(grouped: ValueHistory) -> list[tuple[int, int, int]]:
    """Return a history's calls and put returns in time order, as (time, kind, index of the value or operation)."""
    events = [(op.call, EMPTY_CALLED, number) for number, op in enumerate(grouped.empty)]
    events += [(op.call, UNANSWERED_CALLED, number) for number, op in enumerate(grouped.unanswered)]
    for number, lifetime in enumerate(grouped.lifetimes):
        put = lifetime.put
        take = lifetime.take
        events.append((put.call, PUT_CALLED, number))
        if put.ret is not None:
            events.append((put.ret, PUT_RETURNED, number))
        if take is not None:
            events.append((take.call if take.call > put.call else put.call, TAKE_CALLED, number))
    events.sort()
    return events


def priority_queue_order(
    grouped: ValueHistory, ranks: Sequence[int], tick: Callable[[], None]
) -> list[Operation] | None:
    """Guess a linearization in one pass; the caller must verify it. Return None on peeks or a blocked dequeue."""
    lifetimes = grouped.lifetimes
    if any(lifetime.peeks for lifetime in lifetimes):
        return None

    order: list[Operation] = []
    states = [NOT_YET] * len(lifetimes)
    inside: list[tuple[int, int]] = []  # a heap by rank; may hold values that are gone
    waiting: list[tuple[int, int]] = []  # a heap by rank
    waiting_empty: list[Operation] = []
    spare = 0  # takes without a response

    for _, kind, number in ticking(_events(grouped), tick):
        if kind == PUT_RETURNED:
            # A put takes effect as late as possible, so that its value blocks the fewest takes.
            if states[number] == NOT_YET:
                states[number] = INSIDE
                order.append(lifetimes[number].put)
                heappush(inside, (ranks[number], number))
            continue
        if kind == TAKE_CALLED:
            heappush(waiting, (ranks[number], number))
        elif kind == EMPTY_CALLED:
            waiting_empty.append(grouped.empty[number])
        elif kind == UNANSWERED_CALLED:
            spare += 1

        # Apply every waiting take that no value in the queue blocks.
        while waiting or waiting_empty:
            while inside and states[inside[0][1]] == GONE:
                heappop(inside)
            if waiting and (not inside or waiting[0][0] <= inside[0][0]):
                value = heappop(waiting)[1]
                put = lifetimes[value].put
                take = lifetimes[value].certain_take
                if states[value] == NOT_YET:
                    order.append(put)
                if take is not None:
                    order.append(take)
                states[value] = GONE
            elif not inside:
                order += waiting_empty
                waiting_empty.clear()
            elif spare and lifetimes[inside[0][1]].take is None:
                spare -= 1
                states[inside[0][1]] = GONE
            else:
                break

    if waiting_empty or any(lifetimes[value].certain_take for _, value in waiting):
        return None
    return order


def stack_order(grouped: ValueHistory, tick: Callable[[], None]) -> list[Operation] | None:
    """Guess a linearization in one pass; the caller must verify it. Return None on peeks or a blocked pop."""
    if any(lifetime.peeks for lifetime in grouped.lifetimes):
        return None
    sweep = _StackSweep(grouped)
    for now, (_, kind, number) in enumerate(ticking(_events(grouped), tick)):
        sweep.process(now, kind, number)
    return sweep.order()


class _StackSweep:
    """The state of the single pass over a stack's events, whose indices serve as times. The heaps hold negated times,
    so that the latest comes first."""

    def __init__(self, grouped: ValueHistory) -> None:
        self._lifetimes = grouped.lifetimes
        self._empty = grouped.empty
        self._called = [NOTHING] * len(self._lifetimes)  # the push, by value
        self._returned = [NOTHING] * len(self._lifetimes)
        self._is_gone = [False] * len(self._lifetimes)
        self._inside: list[tuple[int, int]] = []  # a heap by the call of the push; may hold values that are gone
        self._waiting: list[tuple[int, int]] = []  # a heap by the return of the push
        self._waiting_empty: list[Operation] = []
        self._spare = 0  # pops without a response
        self._begins: list[int] = []  # of the outermost spans
        self._ends: list[int] = []
        self._placed: list[tuple[int, int, Operation]] = []  # by time; then the outer push first, the outer pop last

    def process(self, now: int, kind: int, number: int) -> None:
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
        """Add to the order every waiting operation that the values on the stack no longer block."""
        inside = self._inside
        waiting = self._waiting
        while waiting or self._waiting_empty:
            while inside and self._is_gone[inside[0][1]]:
                heappop(inside)
            if not inside:
                self._placed += [(now, len(self._placed), op) for op in self._waiting_empty]
                self._waiting_empty.clear()
                return
            last = inside[0][1]
            if waiting and self._called[last] < self._push_time(waiting[0][1]):
                self._pop(heappop(waiting)[1], now)
            elif self._spare and self._lifetimes[last].take is None:
                self._spare -= 1
                self._pop(last, now)
            else:
                return

    def _push_time(self, value: int) -> int:
        """Return the latest time at which a value on the stack can be pushed outside all other push-to-pop spans."""
        time = self._returned[value]
        span = bisect_right(self._begins, time) - 1
        return self._begins[span] if span >= 0 and time < self._ends[span] else time

    def _pop(self, value: int, now: int) -> None:
        pushed = self._push_time(value)
        while self._begins and self._begins[-1] >= pushed:
            del self._begins[-1], self._ends[-1]
        self._begins.append(pushed)
        self._ends.append(now)
        self._place(value, pushed, -len(self._placed), now)

    def _place(self, value: int, pushed: int, rank: int, popped: int) -> None:
        lifetime = self._lifetimes[value]
        placed = self._placed
        self._is_gone[value] = True
        placed.append((pushed, rank, lifetime.put))
        if lifetime.certain_take is not None:
            placed.append((popped, len(placed), lifetime.certain_take))

    def order(self) -> list[Operation] | None:
        """Return the order after the last event, or None if an operation is still blocked."""
        staying = [value for value, is_gone in enumerate(self._is_gone) if not is_gone]
        if self._waiting_empty or any(self._lifetimes[value].certain_take for value in staying):
            return None
        for value in staying:
            self._place(value, self._push_time(value), -len(self._placed), NOTHING)
        self._placed.sort(key=itemgetter(0, 1))
        return [op for _, _, op in self._placed]
