"""Guided search for a linearization of a bounded queue with rejected enqueues and unique values.

The general search is slow here: it exhausts one guess of the capacity before trying the next, and it tries every order
of concurrent enqueues although only later dequeues reveal the right one. This module interleaves one search per
possible capacity. It never enqueues a value behind one whose dequeue was called after its own returned, or behind one
whose calls and returns are all later (the two could be swapped). These rules are only heuristics: if the budget runs
out, the general search decides.
"""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from operator import le
from typing import Any, NamedTuple

from linearizability.fast_check import FastResult
from linearizability.history import OK, UNKNOWN, Operation
from linearizability.limits import Exhausted, Limits
from linearizability.model import Model
from linearizability.model_wrappers import ModelWrapper
from linearizability.models.intervals import NEVER, end
from linearizability.search.just_in_time import Search
from linearizability.verdict import Verdict

METHOD = "bounded-queue"

# The budget of all searches together.
CONFIGURATIONS_PER_OPERATION = 1_000
MAX_CONFIGURATIONS = 1_000_000

MOVES_PER_TURN = 500

MAX_CAPACITIES = 32
"""Maximum number of searches after the first. The capacity is uncertain by about the number of concurrent calls."""


class _Times(NamedTuple):
    """The call and return times of one value's enqueue and dequeue."""

    put_call: float
    put_end: float
    take_call: float
    take_end: float


class _PrunedQueue(ModelWrapper):
    """Model wrapper that starts with a known capacity and prunes enqueues that the dequeues rule out."""

    def __init__(self, model: Model[Any], start: Any, times: dict[Any, _Times]) -> None:
        super().__init__(model)
        self._start = start
        self._times = times

    def init(self) -> Any:
        return self._start

    def step(self, state: Any, input: Any, output: Any) -> Iterable[Any]:
        own = self._times.get(input[1]) if input[0] == "enqueue" else None
        if own is not None:
            for ahead in filter(None, map(self._times.get, state.values)):
                if own.take_end < ahead.take_call or (own != ahead and all(map(le, own, ahead))):
                    return ()
        return self.model.step(state, input, output)


def check(
    model: Model[Any], operations: Sequence[Operation], tick: Callable[[], None], empty: Callable[[int], Any]
) -> FastResult | None:
    """Search for a linearization of a bounded queue; return the verdict valid if it finds one, otherwise None.
    ``empty(capacity)`` returns the state of an empty queue."""
    puts = [op for op in operations if op.input[0] == "enqueue"]
    takes = [op for op in operations if op.input[0] == "dequeue"]
    if len({op.input[1] for op in puts}) < len(puts):
        return None

    def clock() -> float:
        tick()  # the deadline and the memory cap are the caller's
        return 0.0

    budget = min(MAX_CONFIGURATIONS, CONFIGURATIONS_PER_OPERATION * len(operations))
    limits = Limits(clock, math.inf, budget, max_bytes=None)
    times = _times_by_value(puts, takes)
    capacities = _capacities(operations, puts, takes)
    searches = [Search(_PrunedQueue(model, empty(capacity), times), operations, limits) for capacity in capacities]

    with suppress(Exhausted):
        while searches:
            furthest = max(searches, key=lambda search: search.explained)  # it gets half of the moves
            for search in searches:
                moves = MOVES_PER_TURN * (len(searches) if search is furthest else 1)
                if search.run(moves) and search.verdict is Verdict.VALID:
                    return FastResult(Verdict.VALID, METHOD, search.order())
            searches = [search for search in searches if search.verdict is Verdict.UNKNOWN]
    tick()  # raises again if the limit that was reached is the caller's
    return None


def _times_by_value(puts: Sequence[Operation], takes: Sequence[Operation]) -> dict[Any, _Times]:
    """Return the intervals in which each accepted value can have entered and left the queue."""
    taken = {op.output: op for op in takes if op.outcome is OK}
    unanswered = min((op.call for op in takes if op.outcome is not OK or op.output is UNKNOWN), default=NEVER)

    times = {}
    for put in puts:
        if put.outcome is OK and put.output is not UNKNOWN:
            take = taken.get(put.input[1])
            span = (unanswered, NEVER) if take is None else (take.call, end(take))
            times[put.input[1]] = _Times(put.call, end(put), *span)
    return times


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
    refusals = (op for op in certain if op.input[0] == "full")
    most = min((bisect_right(put_calls, end(op)) - bisect_left(take_ends, op.call) for op in refusals), default=0)
    return range(max(least, 1), min(most, least + MAX_CAPACITIES) + 1)
