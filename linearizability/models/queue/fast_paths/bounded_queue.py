"""Guides a greedy sweep (``search.greedy``) through a bounded queue with rejected enqueues and unique values.

The general search is slow here: it exhausts one guess of the capacity before trying the next, and it tries every order
of concurrent enqueues although only later dequeues reveal the right one. There is one guide for each possible capacity.
It enqueues the values in the order in which they are dequeued, and fills the queue before a dequeue if a refusal waits.
An enqueue whose reply was lost happened before its value was dequeued. The other lost calls are interchangeable.
"""

from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Hashable, Iterable, Iterator, Sequence
from itertools import accumulate, islice
from typing import Any

from linearizability.history import OK, UNKNOWN, Operation
from linearizability.models.guided_check import Projection
from linearizability.models.intervals import end
from linearizability.search.greedy import NEVER, Plan, Sweep, deadlines_of

MAX_CAPACITIES = 32
"""The guides after the first. The capacity is uncertain by about the number of concurrent calls."""

MAX_LOOKAHEAD = 128
"""The later calls that are searched for a value that must be enqueued first."""


def guides(operations: Sequence[Operation]) -> Iterator[BoundedQueueGuide]:
    """Yield a guide for each capacity that the history allows; none if a value is enqueued twice."""
    puts = [op for op in operations if op.input[0] == "enqueue"]
    takes = [op for op in operations if op.input[0] == "dequeue"]
    if len({op.input[1] for op in puts}) == len(puts):
        yield from (BoundedQueueGuide(operations, capacity) for capacity in _capacities(operations, puts, takes))


class BoundedQueueGuide:
    """A ``Guide`` for one ``capacity``. The queue holds the places of the enqueues."""

    def __init__(self, operations: Sequence[Operation], capacity: int) -> None:
        self._operations = operations[:]
        self._capacity = capacity
        self._queue: deque[int] = deque()
        self._moved: list[int | None] = []  # for each applied update, the value that it has added or removed
        self.deadlines = deadlines_of(operations)
        self.is_read = [op.input[0] not in ("enqueue", "dequeue") for op in operations]

        self._put_of = {op.input[1]: place for place, op in enumerate(operations) if op.input[0] == "enqueue"}
        self._take_of: dict[int, int] = {}  # by the place of the enqueue
        self._blind_takes: list[int] = []  # those without a reply
        for place, op in enumerate(operations):
            if op.input[0] == "dequeue" and op.output is UNKNOWN:
                self._blind_takes.append(place)
            elif op.input[0] in ("dequeue", "peek") and (put := self._put_of.get(op.output)) is not None:
                if op.input[0] == "dequeue":
                    self._take_of.setdefault(put, place)
                if op.outcome is OK:
                    self.deadlines[put] = min(self.deadlines[put], end(operations[put]), end(op))
        for take in self._take_of.values():  # one of unknown outcome has most likely happened, if it has a return
            self.deadlines[take] = end(operations[take])
        self._spare_puts = [put for put in self._put_of.values() if self.deadlines[put] == NEVER]

    # --- the state -------------------------------------------------------------------------------------------------

    def is_legal(self, place: int) -> bool:
        op = self._operations[place]
        f = op.input[0]
        if f == "enqueue":
            return len(self._queue) < self._capacity or op.output is UNKNOWN
        if f == "full":
            return len(self._queue) == self._capacity
        if f == "empty":
            return not self._queue
        if f == "capacity":
            return op.output in (UNKNOWN, self._capacity)
        if op.output is UNKNOWN:
            return True
        return bool(self._queue) and self._queue[0] == self._put_of.get(op.output)

    def apply(self, place: int) -> None:
        """Without a reply, an enqueue may find the queue full, and a dequeue may find it empty."""
        if not self._is_put(place):
            self._moved.append(self._queue.popleft() if self._queue else None)
        elif len(self._queue) < self._capacity:
            self._queue.append(place)
            self._moved.append(place)
        else:
            self._moved.append(None)

    def undo(self, place: int) -> None:
        moved = self._moved.pop()
        if moved is not None and self._is_put(place):
            self._queue.pop()
        elif moved is not None:
            self._queue.appendleft(moved)

    def fingerprint(self) -> Hashable:
        return hash(tuple(self._queue))

    def _is_put(self, place: int) -> bool:
        return bool(self._operations[place].input[0] == "enqueue")

    # --- the strategy ----------------------------------------------------------------------------------------------

    def plans(self, sweep: Sweep[Any]) -> Iterator[Plan]:
        puts = self._next_puts(sweep)
        take = self._next_take(sweep)
        takes = [] if take is None else [take]
        has_room = len(self._queue) < self._capacity
        moves = (puts + takes if self._prefers_put(sweep, puts) else takes + puts) if has_room else takes
        yield from ([place] for place in moves)
        if not has_room or not self._queue:
            idle = (place for place in sweep.updates if self._is_put(place) != has_room and place not in self._take_of)
            yield from ([place] for place in idle if self._operations[place].output is UNKNOWN)

        spare = sweep.spare(self._spare_puts) if has_room else None
        if spare is not None and any(self._operations[place].input[0] == "full" for place in sweep.reads):
            yield []
            yield [spare]

    def _next_puts(self, sweep: Sweep[Any]) -> list[int]:
        """Return the open enqueues whose values need not wait for another's, the first to be dequeued first."""
        puts = [place for place in sweep.updates if self._is_put(place)]
        if not puts:
            return []
        first_exit = min(map(self._exit, puts))
        last_end = max(map(self.deadlines.__getitem__, puts))
        for place in islice(sweep.upcoming(), MAX_LOOKAHEAD):
            if sweep.calls[place] > min(first_exit, last_end):
                break
            first_exit = min(first_exit, self._exit(place))
        free = [put for put in puts if put not in self._take_of or sweep.calls[self._take_of[put]] <= first_exit]
        return sorted(free, key=lambda put: (self._exit(put), self.deadlines[put]))

    def _exit(self, put: int) -> float:
        """Return the instant by which a value has been dequeued."""
        return self.deadlines[self._take_of[put]] if put in self._take_of else NEVER

    def _next_take(self, sweep: Sweep[Any]) -> int | None:
        """Return the dequeue of the first value, if it may go next. Any without a reply will do if none shows it."""
        if not self._queue:
            return None
        take = self._take_of.get(self._queue[0])
        if take is None:
            required = (place for place in sweep.by_deadline(sweep.updates) if not self._is_put(place))
            blind = next((place for place in required if self._operations[place].output is UNKNOWN), None)
            return sweep.spare(self._blind_takes) if blind is None else blind
        return take if sweep.is_open(take) else None

    def _prefers_put(self, sweep: Sweep[Any], puts: list[int]) -> bool:
        waiting = {self._operations[place].input[0] for place in sweep.reads}
        if "full" in waiting and len(self._queue) + len(puts) >= self._capacity:
            return True
        return "empty" not in waiting and self._operations[sweep.urgent].input[0] in ("enqueue", "full")

    def projections(self, sweep: Sweep[Any]) -> Iterable[Projection]:
        return ()


def _reply_times(operations: Sequence[Operation]) -> list[float]:
    return sorted(end(op) for op in operations if op.outcome is OK and op.output is not UNKNOWN)


def _capacities(operations: Sequence[Operation], puts: Sequence[Operation], takes: Sequence[Operation]) -> range:
    """Return the capacities to try: at least the greatest length that the queue certainly reached, and at most the
    length that it can have had whenever it rejected an enqueue."""
    certain = [op for op in operations if op.outcome is OK]
    for op in certain:
        if op.input[0] == "capacity" and op.output is not UNKNOWN:
            return range(op.output, op.output + 1)

    put_calls = sorted(op.call for op in puts)
    take_calls = sorted(op.call for op in takes)
    put_ends = _reply_times(puts)
    take_ends = _reply_times(takes)

    least = max((count - bisect_right(take_calls, instant) for count, instant in enumerate(put_ends, 1)), default=1)
    least = max(least, _most_values_present(puts, takes), 1)
    refusals = (op for op in certain if op.input[0] == "full")
    lengths = (bisect_right(put_calls, end(op)) - bisect_left(take_ends, op.call) for op in refusals)
    most = min(lengths, default=len(puts))
    return range(least, min(most, least + MAX_CAPACITIES) + 1)


def _most_values_present(puts: Sequence[Operation], takes: Sequence[Operation]) -> int:
    """Return the most values that were certainly in the queue together, judging by those that a reply shows leaving."""
    taken_from = {op.output: op.call for op in takes if op.outcome is OK}
    stays = [(end(op), taken_from[op.input[1]]) for op in puts if end(op) < taken_from.get(op.input[1], -NEVER)]
    changes = sorted([(begin, 1) for begin, _ in stays] + [(until, -1) for _, until in stays])
    return max(accumulate(change for _, change in changes), default=0)
