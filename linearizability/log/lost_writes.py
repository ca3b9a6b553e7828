"""Assigns the writes of unknown outcome in the log of a group to the holes that ``membership`` has to fill.

This is a bipartite matching that grows by one hole at a time. If no suitable write is free, an augmenting path moves
earlier holes to other writes. So a hole is refused only if no assignment serves it together with all earlier ones.
"""

import heapq
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from linearizability.history import Operation


class Effect(NamedTuple):
    """What a write does if it is accepted: ``f`` is "join", "leave" or "append"."""

    f: str
    user: int


class _Need(NamedTuple):
    """A hole needs a write with one of ``effects`` that was called by ``instant``."""

    effects: Sequence[Effect]
    instant: int


class LostWrites:
    """The lost writes, given in call order, and a stack of the holes for which one is reserved.

    ``shortages`` counts the refusals that depended on earlier reservations, and ``moves`` the work of reassigning.
    """

    def __init__(self, writes: Sequence[tuple[Operation, Effect]]) -> None:
        self._writes = writes
        self._free: dict[Effect, list[int]] = {}  # heaps of the numbers of writes
        for number, (_, effect) in enumerate(writes):
            self._free.setdefault(effect, []).append(number)
        self._holders: dict[Effect, dict[int, int]] = {effect: {} for effect in self._free}  # the hole of each write
        self._needs: list[_Need] = []  # by hole, like the next
        self._write_of: dict[int, int] = {}

        self.appending_users = [user for f, user in self._free if f == "append"]
        self.changing_users = list(dict.fromkeys(user for f, user in self._free if f != "append"))
        self.shortages = 0
        self.moves = 0

    def reserve(self, effects: Sequence[Effect], instant: int) -> bool:
        """Add a hole that needs a write with one of ``effects``, called by ``instant``. Return whether one is left."""
        queue = [len(self._needs)]
        self._needs.append(_Need([effect for effect in effects if effect in self._free], instant))
        displaced_by: dict[int, int] = {}
        for hole in queue:
            write = self._take_free(self._needs[hole])
            if write is not None:
                self._reassign(hole, write, displaced_by)
                return True
            for other in self._rivals(self._needs[hole]):
                if other not in displaced_by:
                    displaced_by[other] = hole
                    queue.append(other)

        self._needs.pop()
        self.shortages += bool(displaced_by)
        return False

    def release_last(self) -> None:
        """Remove the last hole, and free its write."""
        self._needs.pop()
        write = self._write_of.pop(len(self._needs))
        _, effect = self._writes[write]
        del self._holders[effect][write]
        heapq.heappush(self._free[effect], write)

    def reserved(self) -> list[Operation]:
        """Return the write of each hole."""
        return [self._writes[self._write_of[hole]][0] for hole in range(len(self._needs))]

    def _take_free(self, need: _Need) -> int | None:
        for effect in need.effects:
            free = self._free[effect]
            if free and self._is_called(free[0], need.instant):
                return heapq.heappop(free)
        return None

    def _rivals(self, need: _Need) -> Iterator[int]:
        """Yield the holes whose writes would meet ``need``."""
        for effect in need.effects:
            holders = self._holders[effect]
            self.moves += len(holders)
            yield from (hole for write, hole in holders.items() if self._is_called(write, need.instant))

    def _reassign(self, hole: int, write: int, displaced_by: dict[int, int]) -> None:
        """Give ``write`` to ``hole``, its former write to the hole that displaced it, and so on up to the new hole."""
        while True:
            former = self._write_of.get(hole)
            self._write_of[hole] = write
            _, effect = self._writes[write]
            self._holders[effect][write] = hole
            if former is None:
                return
            hole = displaced_by[hole]
            write = former

    def _is_called(self, write: int, instant: int) -> bool:
        return self._writes[write][0].call <= instant
