"""Logs: a log is never shorter than a reply had shown before.

Theory of operation
-------------------
A reply tells how far a log had come at most when its operation took effect, and how far at least afterwards. No
operation may find a log shorter than one that had returned before its call has left it. That finds stale reads, lost
entries at the end of a log, and positions that are given out again. Contents are not looked at.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Callable, Hashable, Mapping
from operator import itemgetter
from typing import NamedTuple

from linearizability.descriptions import named
from linearizability.fast_check import Contradiction
from linearizability.history import OK, UNKNOWN, Operation


class Extent(NamedTuple):
    """What a reply says of one log: its last position was ``at_most`` before, and is ``at_least`` afterwards."""

    at_most: float = math.inf
    at_least: int = 0


class Lengths:
    """``extents`` tells what the known reply of an operation says of each log."""

    def __init__(
        self, extents: Callable[[Operation], Mapping[Hashable, Extent]], describe: Callable[[Operation], str]
    ) -> None:
        self._extents, self._describe = extents, describe
        self._reached: dict[Hashable, list[tuple[int, int, Operation]]] = {}  # each new last position, by its return
        self._found: Contradiction | None = None

    def called(self, operation: Operation) -> None:
        """Its end tells all."""

    def ended(self, operation: Operation) -> None:
        if operation.outcome is not OK or operation.ret is None or operation.output is UNKNOWN:
            return
        for name, extent in self._extents(operation).items():
            reached = self._reached.setdefault(name, [])
            earlier = bisect_left(reached, operation.call, key=itemgetter(0))
            if earlier and reached[earlier - 1][1] > extent.at_most and self._found is None:
                self._found = self._gone_back(*reached[earlier - 1][1:], operation)
            if extent.at_least > (reached[-1][1] if reached else 0):
                reached.append((operation.ret, extent.at_least, operation))

    def contradiction(self, tick: Callable[[], None]) -> Contradiction | None:
        return self._found

    def _gone_back(self, position: int, first: Operation, later: Operation) -> Contradiction:
        one, other = named(first, self._describe), named(later, self._describe)
        words = f"{one} shows that the log had come to {position}; {other} was called afterwards and found it shorter"
        return Contradiction((first, later), words)
