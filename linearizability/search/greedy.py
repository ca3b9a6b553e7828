"""Builds a linearization greedily, as a model's *guide* directs, and backtracks only a little where it gets stuck.

Theory of operation
-------------------
The general search proves that no order exists, so it must keep every alternative: each order of concurrent updates,
and each lost call until the end. To show that an order does exist takes only one. A sweep builds it from left to right:

* An operation is *required* if it has a deadline. That is its return, or an earlier instant that the guide has
  inferred. A lost call whose effect a reply shows gets a deadline too. The other lost calls are *spare*, and cost
  nothing until the guide asks for one.
* The *horizon* is the earliest deadline of an operation that is not placed. Required operations that were called by
  then are *open*, and any of them may go next.
* An open read is placed as soon as it is legal. Otherwise the sweep follows the guide's first *plan*, a few updates.
* At a dead end, it takes another plan at an earlier point. It prefers recent points, and orders that deviate least
  from the first plans (limited discrepancy search, Harvey and Ginsberg 1995). It forgets points that are long past.

A sweep that gives up proves nothing, and its caller replays an order before it trusts it. So a guide may guess.
"""

import math
from bisect import bisect_right
from collections.abc import Callable, Hashable, Iterator, Sequence
from heapq import heappop, heappush, nsmallest
from itertools import islice
from random import Random
from typing import Any, NamedTuple, Protocol

from linearizability.history import OK, Operation

NEVER = math.inf

MAX_CHOICES = 4_096
"""The points of choice that a sweep keeps when it has twice as many."""

DEVIATION_COST = 6
DEVIATION_COST_PER_OPEN = 1.5
"""What the second plan at a point costs, in deadlines that the sweep would rather go back. Each open operation adds to
that, since a mistake shows later among more clients."""

COST_PER_DOUBLING = 0.5
SKIP_COST = 2
"""What each doubling of the plans tried adds, and what an empty plan adds, as multiples of that cost."""

MAX_SPARES_SCANNED = 256
"""How many of the latest spare calls of one kind are searched for an unused one."""

ATTEMPTS_PER_TICK = 64

type Plan = list[int]
"""Updates to place next, the most urgent first. An empty plan says that those after it are far less likely."""

type Path = tuple[Path | None, int, list[int]]
"""An order as a linked list: the path before, its length in operations, and the operations that follow it."""


class Guide(Protocol):
    """A model's state during a sweep, and its strategy. A *place* is the position of an operation in call order."""

    deadlines: list[float]
    """By place. ``NEVER`` for an operation that is not required."""

    is_read: list[bool]
    """By place, whether the operation never changes the state."""

    def is_legal(self, place: int) -> bool:
        """Return whether the operation can take effect in the present state."""

    def apply(self, place: int) -> None:
        """Let a legal update take effect."""

    def undo(self, place: int) -> None:
        """Take back the update that was applied last."""

    def fingerprint(self) -> Hashable:
        """Return what tells the present state from those that the same updates reach in other orders."""

    def plans(self, sweep: Sweep[Any]) -> Iterator[Plan]:
        """Yield the ways to go on, the likeliest first. The sweep is at the same point whenever it asks for one."""


def deadlines_of(operations: Sequence[Operation]) -> list[float]:
    """Return the deadlines that need no inference: the returns of the operations that certainly happened."""
    return [op.ret if op.outcome is OK and op.ret is not None else NEVER for op in operations]


class _Point(NamedTuple):
    """Where a sweep stands."""

    path: Path
    digest: int  # of the placed operations
    passed: int
    opened: int
    updates: list[int]
    reads: list[int]


class _Choice(NamedTuple):
    """A point with its untried plans. ``debt`` is the cost of the deviations on the way there."""

    priority: float  # the lowest goes first
    tie_breaker: int
    debt: float
    tried: int
    point: _Point
    plans: Iterator[Plan]


class Sweep[G: Guide]:
    """Orders the ``operations`` of one partition, which are in call order. ``tick`` may raise to end the sweep.

    ``updates`` and ``reads`` are the places of the open operations, and ``attempts`` counts the plans that were tried.
    """

    def __init__(self, operations: Sequence[Operation], guide: G, tick: Callable[[], None]) -> None:
        self.operations = operations[:]
        self.guide = guide
        self.calls = [op.call for op in operations]
        self.deadlines = guide.deadlines
        self.is_placed = bytearray(len(operations))
        self.updates: list[int] = []
        self.reads: list[int] = []
        self.horizon = -NEVER
        self.attempts = 0

        self._tick = tick
        self._next_tick = 0  # a number of attempts
        self._by_call = [place for place, deadline in enumerate(guide.deadlines) if deadline != NEVER]
        self._by_deadline = sorted(self._by_call, key=guide.deadlines.__getitem__)
        self._opened = 0  # a position in ``_by_call``
        self._passed = 0  # and one in ``_by_deadline``
        self._path: Path = (None, 0, [])
        self._digest = 0
        self._digests = memoryview(Random(0).randbytes(8 * len(operations))).cast("q")
        self._seen: set[tuple[int, Hashable]] = set()
        self._choices: list[_Choice] = []  # a heap

        self._settle(self._path[2])
        self._furthest = self._point()
        self._progress_at = 0  # the attempts until then
        self._postpone(0.0, 0, self._furthest, guide.plans(self))

    # --- for guides ------------------------------------------------------------------------------------------------

    @property
    def urgent(self) -> int:
        """The operation whose deadline is the horizon."""
        return self._by_deadline[self._passed]

    def count_attempts(self, count: int) -> None:
        """Add to ``attempts``, also for a guide's own work on plans that fail. This may raise at a limit."""
        self.attempts += count
        if self.attempts >= self._next_tick:
            self._next_tick = self.attempts + ATTEMPTS_PER_TICK
            self._tick()

    def is_open(self, place: int) -> bool:
        """Return whether real time lets this operation go next."""
        return self.calls[place] <= self.horizon and not self.is_placed[place]

    def by_deadline(self, places: Sequence[int]) -> list[int]:
        return sorted(places, key=self.deadlines.__getitem__)

    def upcoming(self) -> Iterator[int]:
        """Yield the required operations that are not yet open, in call order."""
        return map(self._by_call.__getitem__, range(self._opened, len(self._by_call)))

    def due_before(self, instant: float) -> Iterator[int]:
        """Yield the operations that are not placed and have a deadline before ``instant``, the earliest first."""
        for place in map(self._by_deadline.__getitem__, range(self._passed, len(self._by_deadline))):
            if self.deadlines[place] >= instant:
                return
            if not self.is_placed[place]:
                yield place

    def spares(self, places: Sequence[int], instant: float) -> Iterator[int]:
        """Yield those of some spare calls, given in call order, that can take effect at ``instant``, latest first."""
        called = bisect_right(places, instant, key=self.calls.__getitem__)
        for position in islice(reversed(range(called)), MAX_SPARES_SCANNED):
            place = places[position]
            end = self.operations[place].ret
            if not self.is_placed[place] and (end is None or end >= instant):
                yield place

    def spare(self, places: Sequence[int]) -> int | None:
        """Return one of some interchangeable spare calls that may go next, if there is any."""
        return next(self.spares(places, self.horizon), None)

    # --- the sweep -------------------------------------------------------------------------------------------------

    @property
    def progress(self) -> int:
        """The most deadlines that any order has met."""
        return self._furthest.passed

    def run(self, patience: int, max_attempts: int) -> list[Operation] | None:
        """Return an order, or None after ``patience`` attempts without progress or ``max_attempts`` in all.

        The sweep then stands at the furthest point that it has reached, and can be run again.
        """
        while self._furthest.passed < len(self._by_deadline):
            if not self._choices or self.attempts >= min(self._progress_at + patience, max_attempts):
                self._move_to(self._furthest)
                return None
            choice = heappop(self._choices)
            self._move_to(choice.point)
            self._descend(choice.debt, choice.tried, choice.point, choice.plans)
        return self.order()

    def order(self) -> list[Operation]:
        """Return the order that meets the most deadlines."""
        steps = []
        path: Path | None = self._furthest.path
        while path is not None:
            path, _, places = path
            steps.append(places)
        return [self.operations[place] for places in reversed(steps) for place in places]

    def _descend(self, debt: float, tried: int, point: _Point, plans: Iterator[Plan]) -> None:
        """Follow the next plan at the present point, and then the first plans, until a dead end or the end."""
        guide = self.guide
        while (plan := next(plans, None)) is not None:
            self.count_attempts(1)
            if not plan:
                self._postpone(debt + SKIP_COST * _cost(1, point), tried, point, plans)
                return
            self._postpone(debt, tried + 1, point, plans)
            if not self._follow(plan):
                return
            visit = self._digest, guide.fingerprint()
            if visit in self._seen:
                return
            self._seen.add(visit)

            debt += _cost(tried, point) if tried else 0
            point = self._point()
            if point.passed > self._furthest.passed:
                self._furthest = point
                self._progress_at = self.attempts
                debt = 0.0
            if self.horizon == NEVER:
                return
            tried = 0
            plans = guide.plans(self)

    def _postpone(self, debt: float, tried: int, point: _Point, plans: Iterator[Plan]) -> None:
        priority = debt + _cost(tried, point) - point.passed
        heappush(self._choices, _Choice(priority, -self.attempts, debt, tried, point, plans))
        if len(self._choices) > 2 * MAX_CHOICES:
            self._choices = nsmallest(MAX_CHOICES, self._choices)

    def _follow(self, plan: Plan) -> bool:
        """Place the planned updates, each time the first that is open and legal. Return whether all were placed."""
        guide = self.guide
        placed: list[int] = []
        self._path = (self._path, self._path[1] + len(self._path[2]), placed)
        while plan:
            for place in plan:
                if self.calls[place] <= self.horizon and guide.is_legal(place):
                    break
            else:
                return False
            plan.remove(place)
            guide.apply(place)
            placed.append(place)
            self.is_placed[place] = True
            self._digest ^= self._digests[place]
            self._settle(placed)
        return True

    def _settle(self, placed: list[int]) -> None:
        """Place the legal reads, move the horizon, and open the operations called by then, until nothing changes."""
        is_placed = self.is_placed
        is_legal = self.guide.is_legal
        is_read = self.guide.is_read
        calls = self.calls
        by_call = self._by_call
        by_deadline = self._by_deadline
        count = len(by_call)
        passed = self._passed
        opened = self._opened

        # Points share these lists, so they are replaced, and never changed.
        updates = [place for place in self.updates if not is_placed[place]]
        reads = []
        untested = self.reads
        while True:
            for place in untested:
                if is_legal(place):
                    is_placed[place] = True
                    placed.append(place)
                    self._digest ^= self._digests[place]
                else:
                    reads.append(place)
            while passed < count and is_placed[by_deadline[passed]]:
                passed += 1
            horizon = self.deadlines[by_deadline[passed]] if passed < count else NEVER

            untested = []
            while opened < count and calls[place := by_call[opened]] <= horizon:
                (untested if is_read[place] else updates).append(place)
                opened += 1
            if not untested:
                break

        self.updates = updates
        self.reads = reads
        self.horizon = horizon
        self._passed = passed
        self._opened = opened

    def _point(self) -> _Point:
        return _Point(self._path, self._digest, self._passed, self._opened, self.updates, self.reads)

    def _move_to(self, point: _Point) -> None:
        """Take back the present order as far as it differs from that of ``point``, and apply the rest of that."""
        guide = self.guide
        here: Path | None = self._path
        there: Path | None = point.path
        ahead = []
        while here is not there:
            assert here is not None
            assert there is not None
            if here[1] < there[1] or here[0] is None:
                there, _, places = there
                ahead.append(places)
                continue
            here, _, places = here
            for place in reversed(places):
                self.is_placed[place] = False
                if not guide.is_read[place]:
                    guide.undo(place)

        for places in reversed(ahead):
            for place in places:
                self.is_placed[place] = True
                if not guide.is_read[place]:
                    guide.apply(place)

        self._path, self._digest, self._passed, self._opened, self.updates, self.reads = point
        self.horizon = self.deadlines[self.urgent] if self._passed < len(self._by_deadline) else NEVER


def _cost(tried: int, point: _Point) -> float:
    """Return the cost of following a plan after ``tried`` others. It grows slowly, since their order is a guess."""
    if not tried:
        return 0.0
    crowd = len(point.updates) + len(point.reads)
    return (DEVIATION_COST + DEVIATION_COST_PER_OPEN * crowd) * (1 + COST_PER_DOUBLING * math.log2(tried))
