"""Computes bounds on the instant at which each position was written.

Let t(p) be that instant for position p. It is not before the call of the append at p or of any observation of fewer
than p entries, and not after the return of that append or of any observation of at least p entries. Because t never
decreases, ``earliest`` is the running maximum of the lower bounds and ``latest`` the running minimum, from the end, of
the upper bounds. A schedule exists if and only if ``earliest[p] <= latest[p]`` for every p, and then both lists are
schedules. Ties are allowed, because intervals are closed.
"""

from collections.abc import Hashable, Mapping
from copy import copy
from itertools import accumulate
from operator import gt

from linearizability.log.claims import NO_BOUND, NO_POSITION, Append, Claims, Observation


class Bounds:
    """The earliest and latest write times of log positions 1 to ``size``. Index 0 stands for the empty log."""

    def __init__(self, size: int) -> None:
        self.size = size
        self.not_before = [-NO_BOUND] * (size + 1)
        self.not_after = [NO_BOUND] * (size + 1)
        self.earliest: list[int] = []
        self.latest: list[int] = []

    def copy(self) -> Bounds:
        other = copy(self)  # ``earliest`` and ``latest`` are never changed in place
        other.not_before = self.not_before[:]
        other.not_after = self.not_after[:]
        return other

    def written_after(self, position: int, instant: int) -> None:
        """Record that the position was written no earlier than ``instant``."""
        if position <= self.size and instant > self.not_before[position]:
            self.not_before[position] = instant

    def written_by(self, position: int, instant: int) -> None:
        """Record that the position was written no later than ``instant``."""
        if 0 < position <= self.size and instant < self.not_after[position]:
            self.not_after[position] = instant

    def add(self, claims: Claims, position_of: Mapping[Hashable, int]) -> None:
        """Narrow the write times using every read of the log and every append whose position is known."""
        not_before = self.not_before
        not_after = self.not_after
        size = self.size
        for op, message, position in claims.appends:
            if position == NO_POSITION:
                position = position_of.get(message, NO_POSITION)
                if position == NO_POSITION:
                    continue
            if op.call > not_before[position]:
                not_before[position] = op.call
            if op.ret is not None and op.ret < not_after[position]:
                not_after[position] = op.ret
        for op, least, most, _, _, _ in claims.observations:
            if most < size and op.call > not_before[most + 1]:
                not_before[most + 1] = op.call
            if least and op.ret is not None and op.ret < not_after[least]:
                not_after[least] = op.ret

    def place(self, position: int, append: Append) -> None:
        """Record that ``position`` was written between the call and the return of ``append``."""
        self.written_after(position, append.op.call)
        if append.op.ret is not None:
            self.written_by(position, append.op.ret)

    def observe(self, observation: Observation) -> None:
        """Record that the entries an operation saw were written by its return, and later ones after its call."""
        self.written_after(observation.most + 1, observation.op.call)
        if observation.op.ret is not None:
            self.written_by(observation.least, observation.op.ret)

    def propagate(self) -> bool:
        """Tighten the bounds, given that positions are written in order. Return whether they can all be met."""
        self.earliest = list(accumulate(self.not_before, max))
        self.latest = list(accumulate(reversed(self.not_after), min))
        self.latest.reverse()
        return not any(map(gt, self.earliest, self.latest))

    def excess(self) -> int:
        """Return the most by which any position's earliest write time exceeds its latest; positive means a conflict."""
        return max(map(int.__sub__, self.earliest, self.latest))
