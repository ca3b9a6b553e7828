"""Looking ahead: states from which a reply that must still be explained can never come.

Theory of operation
-------------------
A search notices a wrong order of updates only when a read returns that this order does not explain, and by then it may
have tried every order of all later operations. Many models can tell sooner. A key-value store that holds "xa" will
never again answer "ya" if from now on only appends happen, however many are still to come.

A model that can tell overrides three methods (see ``Model``): ``leads_to``, whether a state can still become one in
which a certain read is legal, and ``rescues`` with ``may_rescue``, for those updates (a put, say) that ``leads_to``
ignores. A configuration is *dead* if its state does not lead to some read that certainly happened and is not yet
linearised, and if every operation that could rescue that read has already taken effect, has expired, or is called only
after the read returned. A dead configuration cannot explain the history, so it is dropped.

A read is watched only once all its rescuers with a return have been called, because it cannot be lost earlier. So only
those rescuers matter that are open at that point: the others have returned.

Only the next few reads are watched, except those that many updates might rescue, so that the time and memory for
looking ahead do not grow with the length of the history. Watching fewer reads is never wrong. The reads to watch at a
return are determined when the search first gets there.

``until`` is the number of returns that a search has to explain; reads that return later are left out.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from typing import Any, TypeAlias

from linearizability.history import OK, Operation
from linearizability.model import Model
from linearizability.overrides import can_look_ahead
from linearizability.search.interning import Steps
from linearizability.search.timeline import Timeline

WATCHED_AT_MOST = 64
"""The number of reads, of those that return next, that are watched: some for each of a dozen keys."""

UPDATES_AT_MOST = 1_000
"""A read is not watched if the model would have to be asked about more updates than this."""


class Read:
    """A read that certainly happened, watched from the return ``first`` on.

    ``rescuers``  the operations with a return that may make it legal again: the return at which each ends, and its slot
                  bit.
    ``unknown``   the unknown ones that may, as a mask over their bits.
    ``led_to``    whether a state leads to it, for the states that the model was asked about.
    """

    __slots__ = ("first", "led_to", "operation", "rescuers", "unknown")

    def __init__(self, operation: Operation, first: int, rescuers: list[tuple[int, int]], unknown: int) -> None:
        self.operation = operation
        self.first = first
        self.rescuers = rescuers
        self.unknown = unknown
        self.led_to: dict[int, bool] = {}


Watched: TypeAlias = tuple[tuple[int, int, Read], ...]
"""Reads to look at, each with its slot bit, if it is open, and the slots of the operations that may still rescue it."""


def looks_ahead(model: Model[Any]) -> bool:
    """Whether this model has a ``leads_to`` for its ``step``."""
    return type(model).leads_to is not Model.leads_to and can_look_ahead(model, type(model).leads_to)


class Lookahead:
    """Looks ahead in one timeline. Only for models that override ``leads_to``."""

    def __init__(self, model: Model[Any], timeline: Timeline, steps: Steps, until: int) -> None:
        timeline.complete()
        self._model = model
        self._timeline = timeline
        self._tick = steps.tick
        self._leads_to = model.leads_to
        self._states = steps.states
        operations, returning = timeline.operations, timeline.returning
        self._ends = [operations[place].ret or 0 for place in returning]
        self._closing = {place: n for n, place in enumerate(returning)}
        # Reads that need not have happened are not in the timeline.
        self._closed = [n for n in range(until) if self._is_expected(operations[returning[n]])]
        self._reads: list[Read | None] = []  # as far as they were needed, in the order of ``_closed``
        self._watched: list[Watched | None] = [None] * (until + 1)
        unknown_bits = {place: 1 << n for n, place in enumerate(timeline.unknown)}
        updates = [place for place, op in enumerate(operations) if model.may_rescue(op.input)]
        self._lasting = [(place, unknown_bits[place]) for place in updates if place in unknown_bits]
        self._passing = [place for place in updates if place in self._closing]
        self._passing_calls = [operations[place].call for place in self._passing]

    def _is_expected(self, op: Operation) -> bool:
        return op.outcome is OK and self._model.is_expected(op.input)

    def is_dead(self, position: int, mask: int, state: int, used: int) -> bool:
        """Whether no continuation of this configuration explains all reads. Raises ``Exhausted``."""
        watched = self._watched[position]
        if watched is None:
            watched = self._watched[position] = self._watched_at(position)
        for slot_bit, rescuers, read in watched:
            if mask & slot_bit or rescuers & ~mask or read.unknown & ~used:
                continue
            led_to = read.led_to.get(state)
            if led_to is None:
                led_to = read.led_to[state] = self._leads_to(self._states[state], read.operation)
            if not led_to:
                return True
        return False

    def _watched_at(self, position: int) -> Watched:
        """The reads to look at in the configurations of this return, in the order of their returns."""
        timeline = self._timeline
        next_one = bisect_left(self._closed, position)
        last = min(next_one + WATCHED_AT_MOST, len(self._closed))
        while len(self._reads) < last:
            self._reads.append(self._read(self._closed[len(self._reads)]))
        found: list[tuple[int, int, Read]] = []
        for closed, read in zip(self._closed[next_one:last], self._reads[next_one:last], strict=True):
            if read is not None and read.first <= position:
                place = timeline.returning[closed]
                is_open = timeline.operations[place].call <= self._ends[position]
                rescuers = 0
                for ends, slot_bit in read.rescuers:
                    if ends >= position:
                        rescuers |= slot_bit
                found.append((timeline.returns[closed][0] if is_open else 0, rescuers, read))
        return tuple(found)

    def _read(self, closed: int) -> Read | None:
        """The read that ends at this return, with what can rescue it; None if too many operations might."""
        timeline, rescues, operations = self._timeline, self._model.rescues, self._timeline.operations
        op = operations[timeline.returning[closed]]
        assert op.ret is not None
        self._tick()
        if len(self._lasting) > UPDATES_AT_MOST:
            return None
        unknown = 0
        for place, bit in self._lasting:
            if operations[place].call <= op.ret and rescues(operations[place], op):
                unknown |= bit
        called = bisect_right(self._passing_calls, op.ret)
        oldest = max(0, called - UPDATES_AT_MOST)
        last = next((n for n in range(called - 1, oldest - 1, -1) if rescues(operations[self._passing[n]], op)), None)
        if last is None:
            return Read(op, 0, [], unknown) if oldest == 0 else None
        first = bisect_left(self._ends, self._passing_calls[last])
        rescuers = [
            (self._closing[place], slot_bit)
            for slot_bit, _, place, _ in timeline.returns[first][1]
            if rescues(operations[place], op)
        ]
        return Read(op, first, rescuers, unknown)
