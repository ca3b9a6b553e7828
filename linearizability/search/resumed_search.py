"""A search that goes on from the configurations of a frontier.

Theory of operation
-------------------
A ``Frontier`` tries all orders up to an event and knows nothing of what comes after it. Where that is known already,
``just_in_time`` finds out with much less work whether one of them goes on, because it ends at the first that does and
looks ahead. An ``Onward`` search begins with all configurations of a frontier at once. So if it finds no order there is
none.

With ``up_to`` it goes on return by return instead and collects all configurations. Those are left out from which a
later reply can never come, and those to which another one leads by a few operations: these can take effect later as
well. So the configurations stay few, also if many operations have an unknown outcome.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import combinations
from typing import TypeAlias

from linearizability.history import Operation
from linearizability.limits import Limits
from linearizability.search.frontier import Frontier
from linearizability.search.just_in_time import MOVES_AT_ONCE, Search, Trail
from linearizability.verdict import Verdict

DIFFERENT_MOST = 3
"""Operations that two configurations may differ by to be compared."""

NARROW, WIDE, GAP = 5, 100, 20
"""Configurations from which it is good to go on, and from which it is possible: then only if there were no fewer for
that many returns."""

COMPARED_MOST = 50
"""Configurations with which each one is compared."""

Arrived: TypeAlias = dict[int, list[tuple[int, int]]]
"""Configurations at one return: by the slots of the operations that took effect, the state and the unknown operations
used."""


class Onward(Search):
    """``since`` are the operations that were called after the events of the frontier."""

    def __init__(
        self, frontier: Frontier, since: Sequence[Operation], limits: Limits, up_to: int | None = None
    ) -> None:
        self._frontier = frontier
        self._up_to = up_to
        self._arrived: Arrived = {}
        self._narrow: tuple[int, Arrived, int] = (0, {}, 0)  # the returns, the configurations, and their number
        super().__init__(frontier.steps.model, [*frontier.held(), *since], limits, frontier.steps)

    def _start(self) -> None:
        timeline = self.timeline
        if not self._until:
            self.verdict = Verdict.VALID
            return
        timeline.advance()
        _, moves, eager, _ = timeline.returns[0]
        index_of = [op.index for op in timeline.operations]
        bits = {index_of[place]: bit for bit, _, place, _ in (*moves, *eager)}
        unknown = {index_of[place]: 1 << number for number, place in enumerate(timeline.unknown)}
        for state, taken, used in self._frontier.configurations():
            mask = sum(bits[index] for index in taken)
            spent = sum(unknown[index] for index in used)
            if self._up_to is None:
                self._enter(0, mask, state, spent, None)
            else:
                self._arrived.setdefault(mask, []).append((state, spent))

    def run_up_to(self) -> bool:
        """Find the configurations after ``up_to`` returns, return by return. Returns whether there are any. Raises
        ``Exhausted``; then some that were met on the way are still ``narrow``."""
        assert self._up_to is not None
        for position in range(min(self._up_to, self.events)):
            self._pass(position)
            if not self._arrived:
                return False
            if position + 1 < self.events and self._end(position) == self._end(position + 1):
                continue  # events of one instant stay together
            count = sum(map(len, self._arrived.values()))
            if count <= max(NARROW, self._narrow[2]) or (count <= WIDE and position >= self._narrow[0] + GAP):
                self._narrow = position + 1, self._arrived, count
        return True

    def _end(self, position: int) -> int | None:
        """The instant of a return."""
        return self.timeline.operations[self.timeline.returning[position]].ret

    def furthest(self, tries: int) -> tuple[list[Operation], Operation]:
        """The order that explains the most returns, as far as a search of ``tries`` moves finds it, and the operation
        that returns next. Only if there is no order for all returns."""
        explained, refused, order = 0, self.events, self._ordered(0, tries) or []
        while refused - explained > 1:
            middle = (explained + refused) // 2
            found = self._ordered(middle, tries)
            if found is None:
                refused = middle
            else:
                explained, order = middle, found
        return order, self.timeline.operations[self.timeline.returning[explained]]

    def _ordered(self, returns: int, tries: int) -> list[Operation] | None:
        """An order that explains this number of returns; None if ``tries`` moves find none."""
        self._up_to = None
        self._begin(returns)
        self.run(tries)
        return self.order() if self.verdict is Verdict.VALID else None

    def _pass(self, position: int) -> None:
        """Go on from the configurations before this return to those after it."""
        before, self._arrived = self._arrived, {}
        self._until = position + 1
        self._seen.clear()
        for mask, alike in before.items():
            for state, used in alike:
                self._enter(position, mask, state, used, None)
        self.run(MOVES_AT_ONCE)
        self.verdict = Verdict.UNKNOWN
        if len(self._arrived) > 1 or any(len(alike) > 1 for alike in self._arrived.values()):
            self._leave_out_dominated()

    def _arrive(self, mask: int, state: int, used: int, trail: Trail | None) -> bool:
        if self._up_to is None:
            return super()._arrive(mask, state, used, trail)
        if self._lookahead is None or not self._lookahead.is_dead(self._until, mask, state, used):
            alike = self._arrived.setdefault(mask, [])
            if (state, used) not in alike:
                alike.append((state, used))
        return False

    def _leave_out_dominated(self) -> None:
        """Leave out the configurations to which another one leads by a few operations: those can take effect later."""
        timeline = self.timeline
        if self._until == len(timeline.returns) < self.events:
            timeline.advance()
        if self._until == self.events:
            return
        _, moves, eager, _ = timeline.returns[self._until]
        open_classes = {bit: number for bit, number, _, _ in (*moves, *eager)}
        kept: Arrived = {}
        for mask in sorted(self._arrived, key=int.bit_count):
            taken = [bit for bit in open_classes if mask & bit]
            fewer = [(0, mask), *((bit, mask ^ bit) for bit in taken)]
            fewer += [(one | other, mask ^ one ^ other) for one, other in combinations(taken, 2)]
            rivals = [(left, rival) for left, less in fewer if less in self._arrived for rival in self._arrived[less]]
            del rivals[COMPARED_MOST:]
            alike = [
                (state, used)
                for state, used in self._arrived[mask]
                if not any(
                    spent & used == spent
                    and (left or spent != used)
                    and self._leads(before, state, [open_classes[bit] for bit in taken if left & bit], used ^ spent)
                    for left, (before, spent) in rivals
                )
            ]
            if alike:
                kept[mask] = alike
        self._arrived = kept

    def _leads(self, before: int, state: int, classes: Sequence[int], unknown: int) -> bool:
        """Whether operations of these classes, and any of these unknown ones, lead from one state to another."""
        self.limits.claim()
        if not classes and before == state:
            return True
        if len(classes) + unknown.bit_count() > DIFFERENT_MOST:
            return False
        for place, number in enumerate(classes):
            rest = [*classes[:place], *classes[place + 1 :]]
            if any(self._leads(after, state, rest, unknown) for after in self._after(number, before)):
                return True
        for number, alike in self.timeline.alike.items():
            if unknown & alike:
                rest_unknown = unknown & ~(unknown & alike & -(unknown & alike))
                if any(self._leads(after, state, classes, rest_unknown) for after in self._after(number, before)):
                    return True
        return False

    def narrow(self) -> tuple[int, list[tuple[int, list[int], list[int]]]]:
        """A number of returns after which there are few configurations, and these, as ``Frontier.configurations`` has
        them. The number is 0 if there are many after each."""
        timeline = self.timeline
        returns, arrived, _ = self._narrow
        if returns == len(timeline.returns) < self.events:
            timeline.advance()
        index_of = [op.index for op in timeline.operations]
        bits: list[tuple[int, int]] = []
        if returns < self.events:
            _, moves, eager, _ = timeline.returns[returns]
            bits = [(bit, index_of[place]) for bit, _, place, _ in (*moves, *eager)]
        unknown = [index_of[place] for place in timeline.unknown]
        return returns, [
            (
                state,
                [index for bit, index in bits if mask & bit],
                [index for place, index in enumerate(unknown) if used >> place & 1],
            )
            for mask, alike in arrived.items()
            for state, used in alike
        ]
