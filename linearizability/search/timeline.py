"""The preparation of a search: one partition, seen return by return.

Theory of operation
-------------------
What must be explained is a sequence of *returns*: when an operation returns, it must have taken effect. The timeline
sweeps the partition once in time, calls before returns at the same instant (closed intervals: ties are concurrent),
and notes for each return which operations are open then, that is called and not returned.

*Slots.* Every operation with a return holds a slot, the lowest that is free, from its call to its return. Which of the
open operations have taken effect is a bit mask over slots: as wide as the concurrency, not as long as the history.

*Expiring operations* have an unknown outcome and a return: they took effect by then, or never. At their return they
are the only ones that may be passed over.

*Unknown operations* without a return may happen at any time. They hold a bit of their own for good, apart from the
slots, and may be used at any return at or after their call, or never. Uncertain operations that only read are dropped.
from the start.

*Eager operations* are those that the model declares read-only. They are not branched on: see ``just_in_time``.

*Only as far as needed.* An invalid history is often found to be so long before its end. So the sweep continues
(``advance``) only when the search gets to where it stopped.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from operator import itemgetter
from typing import Any, TypeAlias

from linearizability.history import OK, Operation, by_call
from linearizability.model import Model
from linearizability.search.interning import Steps

RETURNS_AT_ONCE = 8
"""Returns that the sweep prepares at once: enough to make the cost of resuming it negligible, few compared with most
histories."""

Move: TypeAlias = tuple[int, int, int, int]
"""One open operation: its slot bit, its class, its place in ``Timeline.operations``, and the slot bits of equal ones
that take effect before it. A plain tuple, as ``Return`` is: there is one for each operation, and the search takes it
apart at every step."""

CLASS = itemgetter(1)
"""The class of a move."""

Return: TypeAlias = tuple[int, tuple[Move, ...], tuple[Move, ...], int]
"""One return, as the search meets it: the slot bit of the operation that returns; the open operations that the search
branches on, in the order of their calls; those that are eager; and the unknown operations that have been called, as a
mask over their bits."""


class Timeline:
    """One partition, prepared as far as the search has got.

    ``operations``  in the order of their calls; the *place* of an operation is its index here.
    ``returning``   the places of the operations that return, in the order of their returns. Complete from the start.
    ``expiring``    the places of the expiring operations.
    ``is_certain``  whether there is no expiring and no unknown operation.
    ``returns``     the returns in the same order, as far as the sweep has got.
    ``unknown``     the places of the unknown operations that were called by then; entry *i* has the bit ``1 << i``.
    ``alike``       the bits of the unknown operations of each class, by class.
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
        """Sweep to the end."""
        while len(self.returns) < len(self.returning):
            self.advance()

    def advance(self) -> None:
        """Sweep on, by some returns."""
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
        """The same, but of equal operations that certainly happen the one that returns first takes effect first:
        exchanging the two makes no order wrong."""
        before: dict[int, int] = {}  # by place
        alike: dict[int, int] = {}  # by class
        for slot_bit, class_number, place, _ in sorted(moves, key=lambda move: self._ends[move[2]]):
            if place not in self.expiring:
                before[place] = alike.get(class_number, 0)
                alike[class_number] = before[place] | slot_bit
        return tuple([(bit, number, place, before.get(place, 0)) for bit, number, place, _ in moves])
