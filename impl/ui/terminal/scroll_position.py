"""The place in a chat up to which the screen shows it.

Theory of operation
-------------------
A place is counted in lines up from the end of the chat. While the user reads back, lines are added at both ends: new
messages below, earlier ones above. So the place remembers the last row that was shown, by its time, and the number of
lines in later rows. If that number has changed by the next drawing, the place moves by the difference, and the text
stays where it is.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from typing import NamedTuple


class Height(NamedTuple):
    """The number of lines that a row takes on the screen."""

    at: datetime  # of the row
    lines: int


class Place:
    def __init__(self, scrolled: int = 0) -> None:
        self.scrolled = scrolled
        """Lines between the last one that is shown and the end; 0: new messages are shown as they arrive."""
        self._last: datetime | None = None  # the time of the last row that was shown; None: the end was shown
        self._later = 0  # lines in the rows after that

    def settle(self, heights: Sequence[Height], page: int) -> None:
        """Adapt to the rows that there are, the oldest first, on a screen with ``page`` lines for them."""
        if self.scrolled and self._last is not None:
            self.scrolled += _later(heights, self._last) - self._later
        self.scrolled = max(min(self.scrolled, sum(height.lines for height in heights) - page), 0)
        self._last = _last_shown(heights, self.scrolled) if self.scrolled else None
        self._later = 0 if self._last is None else _later(heights, self._last)


def _later(heights: Sequence[Height], at: datetime) -> int:
    """The lines in rows after this time."""
    return sum(height.lines for height in heights if height.at > at)


def _last_shown(heights: Sequence[Height], scrolled: int) -> datetime | None:
    """The time of the last row of which a line is shown."""
    below = 0
    for height in reversed(heights):
        below += height.lines
        if below > scrolled:
            return height.at
    return None
