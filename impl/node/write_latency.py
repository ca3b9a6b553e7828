"""How long writes take at the leader, from their arrival there until they are applied.

Some writes a second are measured, one at a time. The others cost two comparisons for all that the driver hands to the
core together, and for all that are applied together.
"""

from __future__ import annotations

import math

PAUSE_S = 0.05
"""The time from the end of a measurement to the next one: enough of them for a view that is renewed each second."""

KEPT_S = 10.0
"""The latest time says nothing of the present after that."""


class WriteTime:
    """Times in seconds of one clock."""

    def __init__(self) -> None:
        self.index = 0  # in the log, of the write that is being measured; 0: none is
        self.due_s = 0.0  # when the next may be measured
        self.measured = 0
        self.total_s = 0.0
        self._since_s = 0.0
        self._latest_s: float | None = None
        self._ended_s = -math.inf

    def begin(self, index: int, since_s: float) -> None:
        """The write has arrived at ``since_s``, and is in the log."""
        self.index, self._since_s, self.due_s = index, since_s, math.inf

    def end(self, now_s: float) -> None:
        """The write has been applied."""
        self._latest_s = now_s - self._since_s
        self.total_s += self._latest_s
        self.measured += 1
        self.index, self.due_s, self._ended_s = 0, now_s + PAUSE_S, now_s

    def forget(self) -> None:
        """Leadership has changed: the write may never be applied, and the next ones go elsewhere."""
        self.index, self.due_s, self._latest_s = 0, 0.0, None

    def latest_s(self, now_s: float) -> float | None:
        """The time of the latest write, or of the one that is being measured if that has waited for longer; None: there
        was none for ``KEPT_S``, or none since this node leads."""
        if self.index and now_s - self._since_s > (self._latest_s or 0.0):
            return now_s - self._since_s
        return self._latest_s if now_s - self._ended_s < KEPT_S else None
