"""The position of the message area within a list of rows."""

from collections.abc import Callable, Sequence
from datetime import datetime
from typing import NamedTuple

STEP_LINES = 10
"""How far one key press scrolls, unless the message area is smaller."""


class Row(NamedTuple):
    """One item in the message area: a message, a chat event or a local notice."""

    at: datetime
    name: str  # the author; empty for events and notices
    text: str
    is_pending: bool = False
    seq: int = 0  # 0 for notices and pending messages


Wrap = Callable[[Row], Sequence[str]]
"""Returns the lines of a row."""


class VisibleRow(NamedTuple):
    row: Row
    lines: range  # the numbers of its visible lines
    height: int  # in lines


class ScrollPosition:
    """A scroll position that stays on the same text while rows are added, changed or dropped.

    It counts lines up from the last row, and remembers the last visible row (the anchor) and the number of lines after
    it. If that number changes before the next redraw, the position moves by the difference.
    """

    def __init__(self, scrolled: int = 0) -> None:
        self.scrolled = scrolled
        """Lines below the message area."""
        self.visible: list[VisibleRow] = []
        """The rows of the last redraw, from the top."""
        self.height = STEP_LINES
        """The lines of the message area at the last redraw."""
        self._anchor: int | Row | None = None  # a sequence number, or a notice
        self._lines_below = 0  # in the rows after the anchor
        self._is_in_history = False  # the user is reading rows that end before the chat does
        self._target = 0  # the message to put at the top at the next redraw

    @property
    def follows(self) -> bool:
        """Whether the view follows new messages."""
        return not (self.scrolled or self._is_in_history or self._target)

    def move(self, steps_up: int) -> None:
        self.scrolled = max(self.scrolled + steps_up * min(STEP_LINES, self.height), 0)

    def show_end(self) -> None:
        self.scrolled = 0
        self._is_in_history = False
        self._target = 0

    def show_from(self, seq: int) -> None:
        """Put a message at the top, or as near to it as the rows after it allow."""
        self._target = seq

    def adjust(self, rows: Sequence[Row], wrap: Wrap, height: int, *, has_newer: bool) -> None:
        """Fit the position to the rows and a message area of ``height`` lines. Rows above it need no layout."""
        self.height = height
        if not self.follows:
            self._is_in_history = has_newer
            self._keep_place(rows, wrap)

        lines = 0
        laid_out = []  # each row with its height and the lines after it, from the bottom
        for row in reversed(rows):
            row_height = len(wrap(row))
            laid_out.append((row, row_height, lines))
            lines += row_height
            if lines >= self.scrolled + height:
                break
        self.scrolled = max(min(self.scrolled, lines - height), 0)

        self.visible = []
        self._anchor = None
        for row, row_height, lines_below in reversed(laid_out):
            bottom = row_height + lines_below - self.scrolled  # of the message area, in lines from the top of the row
            if shown := range(max(bottom - height, 0), min(bottom, row_height)):
                self.visible.append(VisibleRow(row, shown, row_height))
            if shown and not row.is_pending:
                self._anchor = row.seq or row
                self._lines_below = lines_below

    def _keep_place(self, rows: Sequence[Row], wrap: Wrap) -> None:
        keys = [row.seq or row for row in rows]
        if self._target in keys:
            self.scrolled = sum(len(wrap(row)) for row in rows[keys.index(self._target) :]) - self.height
        elif self._anchor in keys:
            self.scrolled += sum(len(wrap(row)) for row in rows[keys.index(self._anchor) + 1 :]) - self._lines_below
        self.scrolled = max(self.scrolled, 0)
        self._target = 0
