"""A scroll position that stays on the same text while messages are added.

The position counts lines up from the end. It also stores the timestamp of the last visible row and the number of lines
after that row; if that number changes before the next redraw, the position moves by the difference.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from typing import NamedTuple


class Height(NamedTuple):
    """The number of lines that a row takes on the screen."""

    at: datetime  # the row's timestamp
    lines: int


class ScrollPosition:
    def __init__(self, scrolled: int = 0) -> None:
        self.scrolled = scrolled
        """Lines below the visible area; at 0 the view follows new messages."""
        self._last: datetime | None = None  # timestamp of the last visible row; None at the end
        self._later = 0  # lines in the rows after that

    def settle(self, heights: Sequence[Height], page: int) -> None:
        """Adjust the position to the current rows (oldest first) and a message area of ``page`` lines."""
        if self.scrolled and self._last is not None:
            self.scrolled += _later(heights, self._last) - self._later
        self.scrolled = max(min(self.scrolled, sum(height.lines for height in heights) - page), 0)
        self._last = _last_shown(heights, self.scrolled) if self.scrolled else None
        self._later = 0 if self._last is None else _later(heights, self._last)


def _later(heights: Sequence[Height], at: datetime) -> int:
    """Return the number of lines in rows after ``at``."""
    return sum(height.lines for height in heights if height.at > at)


def _last_shown(heights: Sequence[Height], scrolled: int) -> datetime | None:
    """Return the timestamp of the last row that is at least partly visible."""
    below = 0
    for height in reversed(heights):
        below += height.lines
        if below > scrolled:
            return height.at
    return None
