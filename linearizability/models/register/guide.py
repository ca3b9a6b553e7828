"""Guides a greedy sweep (``search.greedy``) through a register with compare-and-set, or one key of a map.

A value that has a single writer is *unique*. Its write happened before the first reply that shows it, even if the
write's own reply was lost. Nothing may overwrite it before the last such operation is called. Unique values that follow
each other by compare-and-set form a *chain*, which the register holds without interruption. So before the guide starts
a chain, it places everything else that is due before the chain can end.

Other values, such as the null of a deleted key, can come from any of their writers. Lost writes that no reply shows are
interchangeable: they can only explain why a compare-and-set did not find its value.
"""

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import chain, count, islice
from typing import Any

from linearizability.history import OK, UNKNOWN, Operation, Outcome, rewrite
from linearizability.model import Model
from linearizability.models.guided_check import Projection
from linearizability.models.intervals import end
from linearizability.models.register import is_mismatch
from linearizability.search.greedy import NEVER, Plan, Sweep, deadlines_of
from linearizability.values import as_value

NONE = -1
"""In place of the number of a value."""

MAX_DETOURS = 64
"""The operations that one plan may consider on the way to a goal."""

MAX_SUSPECTS = 8
"""The operations near a dead end whose chains are searched for a violation."""

OTHER = sentinel("OTHER")
"""A value that no operation of a history has."""


class RegisterGuide:
    """A ``Guide``. Values have numbers, and each operation ``_needs`` one, ``_avoids`` one, ``_writes`` one, or not."""

    def __init__(self, model: Model[Any], operations: Sequence[Operation]) -> None:
        self._model = model
        self._operations = operations[:]
        self._numbers: dict[Hashable, int] = defaultdict(count().__next__)
        self._value = self._numbers[model.init()]
        self._earlier_values: list[int] = []
        accesses = [self._accesses(op) for op in operations]
        self._needs = [needed for needed, _, _ in accesses]
        self._avoids = [avoided for _, avoided, _ in accesses]
        self._writes = [written for _, _, written in accesses]
        self.is_read = [value == NONE for value in self._writes]
        self.deadlines = deadlines_of(operations)

        writers = Counter([self._value, *self._writes])
        del writers[NONE]
        self._is_unique = [writers[value] <= 1 for value in range(len(self._numbers))]
        self._writer = {value: place for place, value in enumerate(self._writes) if writers[value] == 1}
        self._tighten_deadlines()

        self._held_until = [-NEVER] * len(self._numbers)  # the last call that needs a unique value
        self._successor: dict[int, int] = {}  # the compare-and-set that replaces it
        self._spares: dict[tuple[int, int], list[int]] = defaultdict(list)  # by what they need and write
        self._needed_by: dict[int, list[int]] = defaultdict(list)  # the required operations of the other values
        self._written_by: dict[int, list[int]] = defaultdict(list)
        self._classify()

        self._head = list(range(len(self._numbers)))  # the first value of each value's chain
        self._chain_until = self._held_until[:]  # the last call that needs a value of the chain from here on
        self._link_chains()

    def _accesses(self, op: Operation) -> tuple[int, int, int]:
        """Return the value that an operation needs, the one that it must not find, and the one that it writes."""
        f, value = op.input
        if f == "read":
            return NONE if op.output is UNKNOWN else self._numbers[as_value(op.output)], NONE, NONE
        if f == "write":
            return NONE, NONE, self._numbers[as_value(value)]
        if f == "delete":
            null = self._numbers[None]
            return NONE, NONE if op.output is UNKNOWN else null, null
        old = self._numbers[as_value(value[0])]
        if is_mismatch(op.output):
            return NONE, old, NONE
        return old, NONE, self._numbers[as_value(value[1])]

    def _tighten_deadlines(self) -> None:
        """Make the writer of each unique value due no later than the operations that need it."""
        deadlines = self.deadlines
        for first in sorted(range(len(deadlines)), key=deadlines.__getitem__):
            user = first
            while (writer := self._writer.get(self._needs[user])) is not None and deadlines[writer] > deadlines[user]:
                deadlines[writer] = min(deadlines[user], end(self._operations[writer]))
                user = writer

    def _classify(self) -> None:
        """Note what the required operations need of unique values, and sort the spare updates by their effect."""
        for place, (needed, written) in enumerate(zip(self._needs, self._writes, strict=True)):
            if self.deadlines[place] == NEVER:
                if written != NONE:
                    self._spares[needed, NONE if self._is_unique[written] else written].append(place)
                continue

            if written != NONE and not self._is_unique[written]:
                self._written_by[written].append(place)
            if needed != NONE and not self._is_unique[needed]:
                self._needed_by[needed].append(place)
            elif needed != NONE:
                self._held_until[needed] = self._operations[place].call
                if written != NONE:
                    self._successor.setdefault(needed, place)

    def _link_chains(self) -> None:
        following = {old: self._writes[place] for old, place in self._successor.items()}
        following = {old: new for old, new in following.items() if self._is_unique[new]}
        for head in following.keys() - following.values():
            values = [head]
            while values[-1] in following:
                values.append(following[values[-1]])
            until = -NEVER
            for value in reversed(values):
                until = max(until, self._held_until[value])
                self._head[value] = head
                self._chain_until[value] = until

    # --- the state -------------------------------------------------------------------------------------------------

    def is_legal(self, place: int) -> bool:
        needed = self._needs[place]
        return needed == self._value or (needed == NONE and self._avoids[place] != self._value)

    def apply(self, place: int) -> None:
        self._earlier_values.append(self._value)
        self._value = self._writes[place]

    def undo(self, place: int) -> None:
        self._value = self._earlier_values.pop()

    def fingerprint(self) -> int:
        return self._value

    # --- the strategy ----------------------------------------------------------------------------------------------

    def plans(self, sweep: Sweep[Any]) -> Iterator[Plan]:
        if self._held_until[self._value] > sweep.horizon:
            return
        if self._value in self._successor:
            yield [self._successor[self._value]]
            return

        likeliest = self._toward(sweep, sweep.urgent, set())
        yield [] if likeliest is None else [likeliest]
        for goal in sweep.by_deadline(sweep.reads + sweep.updates):
            if not self.is_legal(goal):
                yield from ([place] for place in self._spares_for(sweep, goal))
            elif goal != likeliest and self._rival(sweep, goal, self._chain_until[self._writes[goal]]) is None:
                yield [goal]

    def _toward(self, sweep: Sweep[Any], goal: int, tried: set[int]) -> int | None:
        """Return the required update to place next so that ``goal`` can be placed, or None if there is none."""
        if goal in tried or len(tried) > MAX_DETOURS or not sweep.is_open(goal):
            return None
        tried.add(goal)

        if self.is_legal(goal):
            rival = self._rival(sweep, goal, self._needed_until(sweep, goal))
            if rival is None:
                return goal
            update = self._toward(sweep, rival, tried)
            return goal if update is None and not self._is_unique[self._writes[goal]] else update
        for enabler in self._enablers(sweep, goal):
            update = self._toward(sweep, enabler, tried)
            if update is not None:
                return update
        return None

    def _needed_until(self, sweep: Sweep[Any], update: int) -> float:
        """Return the last call of an operation that depends on ``update``, as far as the required writers tell."""
        value = self._writes[update]
        if self._is_unique[value]:
            return self._chain_until[value]
        others = (place for place in sweep.updates if self._writes[place] == value and place != update)
        if any(self.deadlines[place] >= self.deadlines[update] for place in others):
            return -NEVER

        writers = self._written_by[value]
        position = bisect_right(writers, sweep.horizon, key=sweep.calls.__getitem__)
        next_write = sweep.calls[writers[position]] if position < len(writers) else NEVER

        until = -NEVER
        users = self._needed_by[value]
        position = bisect_right(users, sweep.horizon, key=sweep.calls.__getitem__)
        for place in users[position : position + MAX_DETOURS]:
            if sweep.calls[place] >= next_write:
                break
            if self.deadlines[place] < next_write:
                until = sweep.calls[place]
                if not self.is_read[place]:
                    break
        return until

    def _rival(self, sweep: Sweep[Any], update: int, until: float) -> int | None:
        """Return an operation that cannot wait while the register holds what ``update`` starts until that instant."""
        if until <= sweep.horizon:
            return None
        head = self._head[self._writes[update]]
        for place in sweep.due_before(until):
            own = self._writes[place] if self._needs[place] == NONE else self._needs[place]
            if own != NONE and self._head[own] != head and place != update:
                return place
        return None

    def _enablers(self, sweep: Sweep[Any], goal: int) -> list[int]:
        """Return the required updates that may make ``goal`` legal, the likeliest first."""
        needed = self._needs[goal]
        if needed == NONE:
            return sweep.by_deadline([place for place in sweep.updates if self._writes[place] != self._value])
        if not self._is_unique[needed]:
            return sweep.by_deadline([place for place in sweep.updates if self._writes[place] == needed])
        writer = self._writer.get(self._head[needed])
        return [] if writer is None else [writer]

    def _spares_for(self, sweep: Sweep[Any], goal: int) -> Iterator[int]:
        """Yield lost calls that make ``goal`` legal. One that needs the present value has no other use."""
        needed = self._needs[goal]
        kinds = [(self._value, needed), (NONE, needed)]
        if needed == NONE:
            kinds += [(NONE, value) for value in islice(self._written_by, MAX_DETOURS) if value != self._value]
        for kind in kinds:
            place = sweep.spare(self._spares.get(kind, ()))
            if place is not None:
                yield place

    # --- violations ------------------------------------------------------------------------------------------------

    def projections(self, sweep: Sweep[Any]) -> Iterable[Projection]:
        """Yield the history of only the chains that meet at the dead end."""
        near = chain([sweep.urgent], islice(sweep.due_before(NEVER), MAX_SUSPECTS))
        values = {self._value}
        for place in near:
            values |= {self._needs[place], self._avoids[place], self._writes[place]}
        heads = {self._head[value] for value in values if value != NONE and self._is_unique[value]}
        kept = {value for value, head in enumerate(self._head) if head in heads}

        projected = filter(None, (self._project(place, kept) for place in range(len(self._operations))))
        recorded = {op.index: op for op in self._operations}
        describe = self._model.describe_operation
        yield Projection("the value", self._model, list(projected), lambda op: describe(recorded[op.index]))

    def _project(self, place: int, kept: set[int]) -> Operation | None:
        """Return what an operation says about the ``kept`` values, which are unique, or None.

        Whenever the real register holds one of them, so does the projected one. Otherwise, it may hold anything.
        """
        op = self._operations[place]
        if self._needs[place] in kept:
            return op
        if self._avoids[place] in kept and self.is_read[place]:  # if it finds the value, an omitted write came first
            return rewrite(op, ("cas", (op.input[1][0], OTHER)), UNKNOWN)
        if self._writes[place] not in kept:
            return None
        if op.input[0] != "cas":
            return op
        write = rewrite(op, ("write", op.input[1][1]), None)
        return replace(write, outcome=Outcome.UNKNOWN) if op.outcome is OK and op.output is UNKNOWN else write
