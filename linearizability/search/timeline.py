"""Prepares a partition for the default engine: the operations that are open at each return."""

import math
from collections.abc import Sequence
from itertools import filterfalse
from typing import Any, TypeAlias

from linearizability.history import OK, Operation, by_call
from linearizability.model import Model
from linearizability.search.step_cache import Steps

type Trail = tuple[Trail | None, int, Configuration | None]
"""An order as a linked list, last operation first. An entry has a place and, for a branch, the configuration before."""

type Configuration = tuple[int, int, int, int, Trail | None]
"""A return number, a mask, a state and the used unknown operations, with the order that led there."""

MIN_RETURNS_PER_SWEEP = 8
MAX_RETURNS_PER_SWEEP = 128
"""Sweeps grow as the search advances: short ones waste little if it fails early, and long ones amortize resuming."""

Move: TypeAlias = tuple[int, int, int, int]
"""An open operation: its slot bit, class, index, and the slots of equal operations that must go first.

This and ``Return`` are plain tuples because the search unpacks them at every step.
"""

Return: TypeAlias = tuple[int, tuple[Move, ...], tuple[Move, ...], int]
"""A return: its operation's slot bit, the moves to branch on, the eager moves, and the unknown operations called."""


class Timeline:
    """For each return of a partition, the operations that are open at that time.

    The timeline sweeps the partition in time order, calls before returns at equal instants. It advances only as far as
    the search gets, because an invalid history is often refuted long before its end.

    * Each operation with a return holds the lowest free *slot* from its call to its return. So a mask over slots is as
      wide as the concurrency, not as long as the history.
    * An *expiring* operation has an unknown outcome and a return: it took effect by then or never, and may be skipped.
    * An *unknown* operation has no return and may take effect at any time after its call, or never. It has a permanent
      bit in a separate mask. Uncertain read-only operations are dropped.
    * An *eager* operation is read-only, and the search does not branch on it.

    An operation's *place* is its index in ``operations``, which are in call order. ``returning`` has the places of all
    operations that return, in return order, and ``returns`` those returns that are prepared so far. ``expiring`` and
    ``unknown`` have the places of such operations; entry *i* of ``unknown`` has the bit ``1 << i`` and the class
    ``unknown_classes[i]``. ``unknown_by_class`` has the mask of each class's unknown operations. ``is_certain`` means
    that there are none of either kind.
    """

    def __init__(self, model: Model[Any], operations: Sequence[Operation], steps: Steps) -> None:
        calls = [op.call for op in operations]
        if calls != sorted(calls):
            operations = sorted(operations, key=by_call)
            calls.sort()
        self._unknown_updates: set[int] = set()  # the places of the unknown operations
        self.expiring: set[int] = set()
        ends: list[Any] = [op.ret for op in operations]  # None for those that hold no slot
        uncertain = [place for place, op in enumerate(operations) if op.outcome is not OK]
        for place in uncertain:
            if model.only_reads(operations[place].input, operations[place].output):
                ends[place] = None
            elif ends[place] is None:
                self._unknown_updates.add(place)
            else:
                self.expiring.add(place)
        self.is_certain = not self.expiring and not self._unknown_updates

        self.operations = operations
        endless = {place for place in uncertain if ends[place] is None}
        self.returning = sorted(filterfalse(endless.__contains__, range(len(ends))), key=ends.__getitem__)
        self.returns: list[Return] = []
        self.unknown: list[int] = []
        self.unknown_classes: list[int] = []
        self.unknown_by_class: dict[int, int] = {}

        self._steps = steps
        self._calls = [*calls, math.inf]
        self._ends = ends
        # The state of the sweep:
        self._next = 0  # the place of the next call
        self._taken = 0  # the slots in use, as a mask
        self._open: dict[int, Move] = {}  # the open operations by place
        self._branching: list[Move] = []  # each of them is in one of these lists, in call order
        self._eager: list[Move] = []
        self._open_by_class: dict[int, list[int]] = {}  # the places in ``_branching``

    def prepare(self, count: int) -> None:
        """Compute which operations are in progress at each of the first ``count`` returns, if not yet known."""
        while len(self.returns) < count:
            self.advance()

    def advance(self) -> None:
        """Compute which operations are in progress at each of the next few returns, and append that to ``returns``."""
        steps = self._steps
        operations = self.operations
        calls = self._calls
        ends = self._ends
        branching = self._branching
        eager = self._eager
        place = self._next
        taken = self._taken
        opened = self._open
        open_by_class = self._open_by_class
        returns = self.returns
        read_only = steps.read_only

        steps.tick()
        begin = len(returns)
        count = min(MIN_RETURNS_PER_SWEEP + 3 * begin, MAX_RETURNS_PER_SWEEP)
        called = (1 << len(self.unknown)) - 1
        moves: tuple[Move, ...] | None = None  # None after a change of ``branching``
        for returning in self.returning[begin : begin + count]:
            # Open every operation that was called by this return. One that will return takes the lowest free slot.
            end = ends[returning]
            while calls[place] <= end:
                if ends[place] is not None:
                    class_number = steps.class_of(operations[place])
                    slot_bit = (taken | (taken + 1)) - taken
                    taken += slot_bit
                    move = opened[place] = (slot_bit, class_number, place, 0)
                    if read_only[class_number]:
                        eager.append(move)
                    else:
                        branching.append(move)
                        moves = None
                        if class_number in open_by_class:
                            open_by_class[class_number].append(place)
                            self._order_equal_moves(open_by_class[class_number])
                        else:
                            open_by_class[class_number] = [place]
                elif place in self._unknown_updates:
                    class_number = steps.class_of(operations[place])
                    own_bit = called + 1
                    self.unknown_by_class[class_number] = self.unknown_by_class.get(class_number, 0) | own_bit
                    called |= own_bit
                    self.unknown.append(place)
                    self.unknown_classes.append(class_number)
                place += 1

            if moves is None:
                moves = tuple(branching)
            move = opened.pop(returning)
            slot_bit, class_number, _, _ = move
            returns.append((slot_bit, moves, tuple(eager), called))
            if read_only[class_number]:
                eager.remove(move)
            else:
                branching.remove(move)
                moves = None
                equal = open_by_class.pop(class_number)
                if len(equal) > 1:
                    equal.remove(returning)
                    open_by_class[class_number] = equal
                    self._order_equal_moves(equal)
            taken -= slot_bit

        self._next = place
        self._taken = taken

    def _order_equal_moves(self, places: list[int]) -> None:
        """Make identical ok operations take effect in return order. They are interchangeable, so this is safe."""
        places.sort(key=self._ends.__getitem__)
        before = 0
        for place in places:
            if place not in self.expiring:
                move = self._open[place]
                slot_bit, class_number, _, earlier = move
                if earlier != before:
                    changed = self._open[place] = (slot_bit, class_number, place, before)
                    self._branching[self._branching.index(move)] = changed
                before |= slot_bit
