"""Monitors logs: once an operation has returned, no operation called later may see a shorter log than it did.

This finds stale reads, entries lost from the end of a log, and reused positions. Contents are not checked.
"""

import math
from bisect import bisect_left
from collections.abc import Callable, Hashable, Mapping
from dataclasses import dataclass
from operator import itemgetter
from typing import NamedTuple

from linearizability.fast_check import Contradiction
from linearizability.history import OK, UNKNOWN, Operation
from linearizability.values import name_operation


class LengthBounds(NamedTuple):
    """A reply's bounds on a log's last position: ``at_most`` before the operation, and ``at_least`` after it."""

    at_most: float = math.inf
    at_least: int = 0


@dataclass(eq=False)
class LogLengths:
    """Detects a log that appears to shrink. ``length_bounds`` returns the bounds that a reply puts on each log."""

    length_bounds: Callable[[Operation], Mapping[Hashable, LengthBounds]]
    describe: Callable[[Operation], str]

    def __post_init__(self) -> None:
        self._reached: dict[Hashable, list[tuple[int, int, Operation]]] = {}  # (return, length, operation)
        self._found: Contradiction | None = None

    def called(self, operation: Operation) -> None:
        """Do nothing; only completions matter."""

    def ended(self, operation: Operation) -> None:
        if operation.outcome is not OK or operation.ret is None or operation.output is UNKNOWN:
            return
        for name, extent in self.length_bounds(operation).items():
            reached = self._reached.setdefault(name, [])
            earlier = bisect_left(reached, operation.call, key=itemgetter(0))
            if earlier and reached[earlier - 1][1] > extent.at_most and self._found is None:
                self._found = self._shrunk_log(*reached[earlier - 1][1:], operation)
            if extent.at_least > (reached[-1][1] if reached else 0):
                reached.append((operation.ret, extent.at_least, operation))

    def contradiction(self, tick: Callable[[], None]) -> Contradiction | None:
        return self._found

    def _shrunk_log(self, position: int, first: Operation, later: Operation) -> Contradiction:
        before = name_operation(first, self.describe)
        after = name_operation(later, self.describe)
        text = f"{before} shows that the log had reached position {position}, but the later {after} found it shorter"
        return Contradiction((first, later), text, is_minimal=False)
