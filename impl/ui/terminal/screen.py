"""Renders the view as terminal lines, replacing control characters in user text."""

from __future__ import annotations

import unicodedata
from collections.abc import Sequence
from datetime import datetime
from io import StringIO
from typing import NamedTuple

from rich.cells import cell_len, set_cell_size
from rich.console import Console
from rich.text import Text

NAME_CELLS = 10
NAME_COLORS = ("cyan", "green", "magenta", "yellow", "blue", "bright_red")
PROMPT = "> "


class Row(NamedTuple):
    """One item in the message area: a message, a chat event or a local notice."""

    at: datetime
    name: str  # the author; empty for events and notices
    text: str
    is_pending: bool = False


class Tab(NamedTuple):
    """A chat in the tab bar."""

    name: str
    unread: int
    is_open: bool


class View(NamedTuple):
    """The content to display on the screen, before it is rendered as lines."""

    title: str
    state: str  # connection status
    rows: Sequence[Row]
    tabs: Sequence[Tab]
    text: str  # the input line
    at: int  # cursor position in the input line


class Height(NamedTuple):
    """The number of lines that a row takes on the screen."""

    at: datetime  # the row's timestamp
    lines: int


class ScrollPosition:
    """A scroll position that stays on the same text while messages are added.

    It counts lines up from the end, and remembers the timestamp of the last visible row and the number of lines after
    that row. If that number changes before the next redraw, the position moves by the difference.
    """

    def __init__(self, scrolled: int = 0) -> None:
        self.scrolled = scrolled
        """Lines below the visible area; at 0 the view follows new messages."""
        self._last: datetime | None = None  # timestamp of the last visible row; None at the end
        self._lines_below = 0  # lines in the rows after that

    def adjust(self, heights: Sequence[Height], page: int) -> None:
        """Adjust the position to the current rows (oldest first) and a message area of ``page`` lines."""
        if self.scrolled and self._last is not None:
            self.scrolled += _lines_after(heights, self._last) - self._lines_below
        self.scrolled = max(min(self.scrolled, sum(height.lines for height in heights) - page), 0)
        self._last = _last_visible(heights, self.scrolled) if self.scrolled else None
        self._lines_below = 0 if self._last is None else _lines_after(heights, self._last)


def _lines_after(heights: Sequence[Height], at: datetime) -> int:
    """Return the number of screen lines taken by the rows whose timestamp is later than ``at``."""
    return sum(height.lines for height in heights if height.at > at)


def _last_visible(heights: Sequence[Height], scrolled: int) -> datetime | None:
    """Return the timestamp of the last row that is at least partly visible."""
    below = 0
    for height in reversed(heights):
        below += height.lines
        if below > scrolled:
            return height.at
    return None


def sanitize(text: str) -> str:
    """Replace control characters and bidirectional formatting characters with U+FFFD."""
    return "".join("�" if unicodedata.category(one) == "Cc" or one in _BIDI_CONTROLS else one for one in text)


_BIDI_CONTROLS = frozenset("\u202a\u202b\u202c\u202d\u202e\u2066\u2067\u2068\u2069")


class Screen:
    """Renders the chat view as lines for a terminal of fixed size. Without ``colors``, the lines are plain text."""

    def __init__(self, width: int, height: int, *, colors: bool = True) -> None:
        self.width = max(width, 20)
        self.height = max(height, 5)
        self._console = Console(
            file=StringIO(),
            width=self.width,
            color_system="standard" if colors else None,
            force_terminal=colors,
            highlight=False,
            legacy_windows=False,
        )

    @property
    def page(self) -> int:
        """The height of the message area, in lines."""
        return self.height - 3

    def draw(self, view: View, scroll: ScrollPosition | None = None) -> tuple[list[str], int]:
        """Return one string per terminal line, and the cursor's column in the last.

        ``scroll`` is adjusted to the view's rows; by default the newest rows are shown.
        """
        scroll = scroll or ScrollPosition()
        drawn = [self._row(row) for row in view.rows]
        scroll.adjust([Height(row.at, len(lines)) for row, lines in zip(view.rows, drawn, strict=True)], self.page)
        rows = [line for lines in drawn for line in lines]
        end = len(rows) - scroll.scrolled
        shown = rows[max(end - self.page, 0) : end]
        below = f" {len(rows) - end} lines below, Page Down " if end < len(rows) else ""
        input_line, column = self._input_line(view)
        lines = [
            self._title_bar(view.title, view.state),
            *[Text()] * (self.page - len(shown)),
            *shown,
            self._tabs(view.tabs, below),
            input_line,
        ]
        return [self._to_ansi(line) for line in lines], column

    def _to_ansi(self, line: Text) -> str:
        with self._console.capture() as captured:
            self._console.print(line, end="", soft_wrap=True, crop=False)
        return captured.get()

    def _title_bar(self, title: str, state: str) -> Text:
        available = self.width - cell_len(state) - 3
        return Text(f" {set_cell_size(sanitize(title), max(available, 0))} {state} "[: self.width], style="reverse")

    def _tabs(self, tabs: Sequence[Tab], below: str) -> Text:
        line = Text(below, style="reverse") if below else Text()
        for number, tab in enumerate(tabs, 1):
            unread = f" ({tab.unread})" if tab.unread else ""
            line.append(
                f" {number} {sanitize(tab.name)[:20]}{unread} ", style="bold underline" if tab.is_open else "dim"
            )
        line.truncate(self.width, overflow="ellipsis")
        return line

    def _row(self, row: Row) -> list[Text]:
        time = f"{row.at:%H:%M} "
        name = set_cell_size(sanitize(row.name), NAME_CELLS) + " " if row.name else "* "
        color = NAME_COLORS[sum(row.name.encode()) % len(NAME_COLORS)] if row.name else "dim"
        first = Text.assemble((time, "dim"), (name, color))
        style = "dim" if row.is_pending or not row.name else ""
        available = max(self.width - first.cell_len, 10)
        lines: list[Text] = []
        for paragraph in row.text.split("\n"):
            for part in Text(sanitize(paragraph), style=style).wrap(self._console, available) or [Text()]:
                part.rstrip()
                lines.append(Text.assemble(Text(" " * first.cell_len) if lines else first, part))
        return lines

    def _input_line(self, view: View) -> tuple[Text, int]:
        """Return the input line, scrolled to keep the cursor visible, and the cursor's column."""
        text, available = sanitize(view.text), self.width - len(PROMPT) - 1
        begin = 0
        while cell_len(text[begin : view.at]) > available:
            begin += 1
        end = len(text)
        while cell_len(text[begin:end]) > available:
            end -= 1
        return Text(PROMPT + text[begin:end]), len(PROMPT) + cell_len(text[begin : view.at])
