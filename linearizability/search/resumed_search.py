"""Continues a depth-first linearizability search from all the states that a ``Frontier`` has found possible.

A ``Frontier`` tracks all orders without knowing later events. Once those are known, a depth-first search from all of
its configurations is much cheaper, because it stops at the first order and looks ahead. It is still exhaustive.

With ``up_to``, the search instead advances return by return and collects all configurations. It drops those that cannot
explain a later reply, and those that another one reaches by a few operations, which can still take effect later. That
keeps them few even if many operations have an unknown outcome.
"""

from collections.abc import Sequence
from itertools import combinations
from typing import TypeAlias

from linearizability.history import Operation
from linearizability.limits import Limits
from linearizability.search.frontier import Frontier
from linearizability.search.just_in_time import UNLIMITED_MOVES, Search
from linearizability.search.timeline import Move, Trail
from linearizability.verdict import Verdict

MAX_DIFFERENCE = 3
"""Two configurations are compared only if they differ by at most this many operations."""

# A checkpoint needs at most ``NARROW`` configurations, or ``WIDE`` if the last one was ``GAP`` returns ago.
NARROW = 5
WIDE = 100
GAP = 20

MAX_COMPARISONS = 50
"""The maximum number of configurations with which each one is compared."""

Arrived: TypeAlias = dict[int, list[tuple[int, int]]]
"""The configurations at one return: for each mask, the pairs of state and used unknown operations."""


class ResumedSearch(Search):
    """A search that starts from a ``Frontier``'s possible states and orders the later operations ``since``."""

    def __init__(
        self, frontier: Frontier, since: Sequence[Operation], limits: Limits, up_to: int | None = None
    ) -> None:
        self._frontier = frontier
        self._up_to = up_to
        self._arrived: Arrived = {}
        self._checkpoint: tuple[int, Arrived, int] = (0, {}, 0)  # the returns, the configurations, and their number
        super().__init__(frontier.steps.model, [*frontier.pending(), *since], limits, frontier.steps)

    def _start(self) -> None:
        timeline = self.timeline
        if not self._until:
            self.verdict = Verdict.VALID
            return
        timeline.advance()
        index_of = [op.index for op in timeline.operations]
        bits = {index_of[place]: bit for bit, _, place, _ in self._open_at(0)}
        unknown = {index_of[place]: 1 << number for number, place in enumerate(timeline.unknown)}
        for state, taken, used in self._frontier.configurations():
            mask = sum(bits[index] for index in taken)
            spent = sum(unknown[index] for index in used)
            if self._up_to is None:
                self._enter(0, mask, state, spent, None)
            else:
                self._arrived.setdefault(mask, []).append((state, spent))

    def run_up_to(self) -> bool:
        """Compute all search states that are possible after ``up_to`` returns, and return whether there are any.

        After ``Exhausted``, ``checkpoint`` still returns the last checkpoint.
        """
        assert self._up_to is not None
        for position in range(min(self._up_to, self.events)):
            self._advance(position)
            if not self._arrived:
                return False
            if position + 1 < self.events and self._return_time(position) == self._return_time(position + 1):
                continue  # events of one instant stay together
            count = sum(map(len, self._arrived.values()))
            if count <= max(NARROW, self._checkpoint[2]) or (count <= WIDE and position >= self._checkpoint[0] + GAP):
                self._checkpoint = position + 1, self._arrived, count
        return True

    def _open_at(self, position: int) -> tuple[Move, ...]:
        """Return the operations in progress at return number ``position``; none if that is past the last return."""
        if position == self.events:
            return ()
        self.timeline.prepare(position + 1)
        _, moves, eager, _ = self.timeline.returns[position]
        return (*moves, *eager)

    def _return_time(self, position: int) -> int | None:
        """Return the timestamp of return number ``position``."""
        return self.timeline.operations[self.timeline.returning[position]].ret

    def longest_order(self, max_moves: int) -> tuple[list[Operation], Operation]:
        """Return a legal order for the longest possible prefix of the returns, and the operation that returns next.

        Each attempt is limited to ``max_moves`` moves. Requires that no order explains all returns.
        """
        explained = 0
        unexplained = self.events
        order = self._find_order(0, max_moves) or []
        while unexplained - explained > 1:
            middle = (explained + unexplained) // 2
            longer = self._find_order(middle, max_moves)
            if longer is None:
                unexplained = middle
            else:
                explained = middle
                order = longer
        return order, self.timeline.operations[self.timeline.returning[explained]]

    def _find_order(self, returns: int, max_moves: int) -> list[Operation] | None:
        """Return a legal order for the first ``returns`` returns, or None if ``max_moves`` search steps find none."""
        self._up_to = None
        self._restart(returns)
        self.run(max_moves)
        return self.order() if self.verdict is Verdict.VALID else None

    def _advance(self, position: int) -> None:
        """Replace the possible search states before return number ``position`` with those possible after it."""
        before = self._arrived
        self._arrived = {}
        self._until = position + 1
        self._seen.clear()
        for mask, group in before.items():
            for state, used in group:
                self._enter(position, mask, state, used, None)
        self.run(UNLIMITED_MOVES)
        self.verdict = Verdict.UNKNOWN
        if len(self._arrived) > 1 or any(len(group) > 1 for group in self._arrived.values()):
            self._drop_dominated()

    def _dive(self) -> int:
        """Dive only for one order. To collect all configurations, the search must visit each of them anyway."""
        return super()._dive() if self._up_to is None else 0

    def _on_complete(self, mask: int, state: int, used: int, trail: Trail | None) -> bool:
        if self._up_to is None:
            return super()._on_complete(mask, state, used, trail)
        if self._lookahead is None or not self._lookahead.hopeless_read(self._until, mask, state, used):
            group = self._arrived.setdefault(mask, [])
            if (state, used) not in group:
                group.append((state, used))
        return False

    def _drop_dominated(self) -> None:
        """Drop each redundant search state: one that another can still reach by applying a few operations."""
        if self._until == self.events:
            return

        open_classes = {bit: number for bit, number, _, _ in self._open_at(self._until)}
        kept: Arrived = {}
        for mask in sorted(self._arrived, key=int.bit_count):
            taken = [bit for bit in open_classes if mask & bit]
            rivals = self._rivals(mask, taken)
            group = []
            for state, used in self._arrived[mask]:
                for left, (before, spent) in rivals:
                    is_behind = spent & used == spent and (left or spent != used)
                    if not is_behind:
                        continue
                    missing = [open_classes[bit] for bit in taken if left & bit]
                    if self._reaches(before, state, missing, used ^ spent):
                        break
                else:
                    group.append((state, used))
            if group:
                kept[mask] = group
        self._arrived = kept

    def _rivals(self, mask: int, taken: Sequence[int]) -> list[tuple[int, tuple[int, int]]]:
        """Return the search states that lack at most two of the bits ``taken``, as pairs (missing bits, state)."""
        fewer = [(0, mask), *((bit, mask ^ bit) for bit in taken)]
        fewer += [(one | other, mask ^ one ^ other) for one, other in combinations(taken, 2)]
        rivals = [(left, rival) for left, less in fewer if less in self._arrived for rival in self._arrived[less]]
        return rivals[:MAX_COMPARISONS]

    def _reaches(self, before: int, state: int, classes: Sequence[int], unknown: int) -> bool:
        """Return whether one operation of each of ``classes``, in some order and with any of the operations in the mask
        ``unknown``, can lead from ``before`` to ``state``."""
        self.limits.count_configuration()
        if not classes and before == state:
            return True
        if len(classes) + unknown.bit_count() > MAX_DIFFERENCE:
            return False
        for place, number in enumerate(classes):
            rest = [*classes[:place], *classes[place + 1 :]]
            if any(self._reaches(after, state, rest, unknown) for after in self.steps.after(number, before)):
                return True
        for number, group in self.timeline.unknown_by_class.items():
            if spare := unknown & group:
                fewer = unknown ^ (spare & -spare)
                if any(self._reaches(after, state, classes, fewer) for after in self.steps.after(number, before)):
                    return True
        return False

    def checkpoint(self) -> tuple[int, list[tuple[int, list[int], list[int]]]]:
        """Return a point to resume from: a number of returns after which few search states remain, and those states.

        The format is that of ``Frontier.configurations``. The number is 0 if there are many after every return.
        """
        timeline = self.timeline
        returns, arrived, _ = self._checkpoint
        index_of = [op.index for op in timeline.operations]
        bits = [(bit, index_of[place]) for bit, _, place, _ in self._open_at(returns)]
        unknown = [index_of[place] for place in timeline.unknown]

        configurations = []
        for mask, group in arrived.items():
            for state, used in group:
                applied_open = [index for bit, index in bits if mask & bit]
                applied_unknown = [index for place, index in enumerate(unknown) if used >> place & 1]
                configurations.append((state, applied_open, applied_unknown))
        return returns, configurations
