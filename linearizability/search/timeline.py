"""Prepares a partition for the search: for each return, the operations that are open at that time.

The timeline sweeps the partition in time order, calls before returns at equal instants. It advances only as far as the
search gets, because an invalid history is often refuted long before its end.

* Each operation with a return holds the lowest free *slot* from its call to its return. So a mask over slots is as wide
  as the concurrency, not as long as the history.
* An *expiring* operation has an unknown outcome and a return: it took effect by then or never, and may be skipped.
* An *unknown* operation has no return and may take effect at any time after its call, or never. It has a permanent bit
  in a separate mask. Uncertain read-only operations are dropped.
* An *eager* operation is read-only, and the search does not branch on it.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from operator import itemgetter
from typing import Any, TypeAlias

from linearizability.history import OK, Operation, by_call
from linearizability.model import Model
from linearizability.search.steps import Steps

RETURNS_AT_ONCE = 8
"""The number of returns per sweep: enough to amortize resuming it, and few compared with most histories."""

Move: TypeAlias = tuple[int, int, int, int]
"""An open operation: its slot bit, class, index, and the slots of equal operations that must go first.

This and ``Return`` are plain tuples because the search unpacks them at every step.
"""

CLASS = itemgetter(1)

Return: TypeAlias = tuple[int, tuple[Move, ...], tuple[Move, ...], int]
"""A return: its operation's slot bit, the moves to branch on, the eager moves, and the unknown operations called."""


class Timeline:
    """One partition, prepared as far as the search has advanced.

    ``operations``  in call order; an operation's *place* is its index here.
    ``returning``   the places of all operations that return, in return order.
    ``expiring``    the places of the expiring operations.
    ``is_certain``  whether there are no expiring or unknown operations.
    ``returns``     the returns that are prepared so far.
    ``unknown``     the places of the unknown operations called so far; entry *i* has the bit ``1 << i``.
    ``alike``       for each class, the mask of its unknown operations.
    """

    def __init__(self, model: Model[Any], operations: Sequence[Operation], steps: Steps) -> None:
        calls = [op.call for op in operations]
        if calls != sorted(calls):
            operations = sorted(operations, key=by_call)
            calls.sort()
        self._lasting: set[int] = set()  # the places of the unknown operations
        self.expiring: set[int] = set()
        ends: list[Any] = [op.ret for op in operations]  # None for those that hold no slot
        for place in [place for place, op in enumerate(operations) if op.outcome is not OK]:
            if model.only_reads(operations[place].input, operations[place].output):
                ends[place] = None
            elif ends[place] is None:
                self._lasting.add(place)
            else:
                self.expiring.add(place)
        self.is_certain = not self.expiring and not self._lasting

        self.operations = operations
        self.returning = sorted([place for place, end in enumerate(ends) if end is not None], key=ends.__getitem__)
        self.returns: list[Return] = []
        self.unknown: list[int] = []
        self.alike: dict[int, int] = {}

        self._steps = steps
        self._calls = [*calls, math.inf]
        self._ends = ends
        # The state of the sweep:
        self._next = 0  # the place of the next call
        self._free = -1  # the free slots, as a mask: at first all
        self._branching: dict[int, Move] = {}  # the open operations by place, in the order of their calls
        self._eager: dict[int, Move] = {}

    def complete(self) -> None:
        """Prepare all remaining returns."""
        while len(self.returns) < len(self.returning):
            self.advance()

    def advance(self) -> None:
        """Prepare the next few returns."""
        steps, operations, calls, ends = self._steps, self.operations, self._calls, self._ends
        branching, eager, place, free = self._branching, self._eager, self._next, self._free
        steps.tick()
        begin = len(self.returns)
        called = (1 << len(self.unknown)) - 1
        for returning in self.returning[begin : begin + RETURNS_AT_ONCE]:
            end = ends[returning]
            while calls[place] <= end:
                if ends[place] is not None:
                    class_number = steps.class_of(operations[place])
                    slot_bit = free & -free
                    free ^= slot_bit
                    kind = eager if steps.read_only[class_number] else branching
                    kind[place] = (slot_bit, class_number, place, 0)
                elif place in self._lasting:
                    class_number = steps.class_of(operations[place])
                    own_bit = called + 1
                    self.alike[class_number] = self.alike.get(class_number, 0) | own_bit
                    called |= own_bit
                    self.unknown.append(place)
                place += 1
            moves = tuple(branching.values())
            if len(moves) > 1 and len(set(map(CLASS, moves))) < len(moves):
                moves = self._in_turn(moves)
            kind = branching if returning in branching else eager
            slot_bit = kind[returning][0]
            self.returns.append((slot_bit, moves, tuple(eager.values()), called))
            del kind[returning]
            free |= slot_bit
        self._next, self._free = place, free

    def _in_turn(self, moves: tuple[Move, ...]) -> tuple[Move, ...]:
        """Constrain equal ok operations to take effect in return order. Exchanging them invalidates no order."""
        before: dict[int, int] = {}  # by place
        alike: dict[int, int] = {}  # by class
        for slot_bit, class_number, place, _ in sorted(moves, key=lambda move: self._ends[move[2]]):
            if place not in self.expiring:
                before[place] = alike.get(class_number, 0)
                alike[class_number] = before[place] | slot_bit
        return tuple([(bit, number, place, before.get(place, 0)) for bit, number, place, _ in moves])
