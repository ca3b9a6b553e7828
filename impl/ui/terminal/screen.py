"""Renders the view as terminal lines. Only the rows from the visible ones down are laid out."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from io import StringIO
from typing import NamedTuple

from rich.cells import cell_len, set_cell_size, split_graphemes
from rich.console import Console
from rich.text import Text

from impl.ui.terminal.text_layout import CODE_POINTS_PER_CELL, sanitize, shorten, wrap

NAME_CELLS = 10
"""The least width of the name column. A longer name may take a third of the line."""

TAB_NAME_CELLS = 20
MAX_BADGE = 99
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
    has_mention: bool = False


class View(NamedTuple):
    """The content to display on the screen, before it is rendered as lines."""

    title: str
    state: str  # connection status
    rows: Sequence[Row]
    tabs: Sequence[Tab]
    text: str  # the input line
    at: int  # cursor position in the input line
    hint: str = ""  # about the input line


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

    def adjust(self, newest_first: Iterable[Height], page: int) -> None:
        """Adjust the position to the current rows and a message area of ``page`` lines. Rows above that area are not
        consumed, so they need no layout."""
        heights: list[Height] = []
        lines, anchor = 0, self._last if self.scrolled else None
        for height in newest_first:
            if anchor is not None and height.at <= anchor:
                self.scrolled, anchor = self.scrolled + lines - self._lines_below, None
            heights.append(height)
            lines += height.lines
            if anchor is None and lines >= self.scrolled + page:
                break
        self.scrolled = max(min(self.scrolled, lines - page), 0)
        self._last = _last_visible(heights, self.scrolled) if self.scrolled else None
        self._lines_below = 0 if self._last is None else _lines_after(heights, self._last)


def _lines_after(heights: Sequence[Height], at: datetime) -> int:
    """Return the number of screen lines taken by the rows whose timestamp is later than ``at``."""
    return sum(height.lines for height in heights if height.at > at)


def _last_visible(heights: Sequence[Height], scrolled: int) -> datetime | None:
    """Return the timestamp of the last row that is at least partly visible. ``heights`` are newest first."""
    below = 0
    for height in heights:
        below += height.lines
        if below > scrolled:
            return height.at
    return None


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
        laid_out: list[tuple[Row, Sequence[str]]] = []

        def heights() -> Iterator[Height]:
            for row in reversed(view.rows):
                parts = wrap(row.text, self.width - cell_len(self._prefix(row)))
                laid_out.append((row, parts))
                yield Height(row.at, len(parts))

        scroll.adjust(heights(), self.page)
        shown: list[Text] = []
        hidden = scroll.scrolled  # lines of this row and of older ones that are below the message area
        for row, parts in laid_out:
            visible = range(len(parts) - hidden)[::-1][: self.page - len(shown)]
            shown += [self._line(row, number, parts[number]) for number in visible]
            hidden = max(hidden - len(parts), 0)
        note = f"{scroll.scrolled} lines below, Page Down" if scroll.scrolled else view.hint
        input_line, column = self._input_line(view)
        lines = [
            self._title_bar(view.title, view.state),
            *[Text()] * (self.page - len(shown)),
            *reversed(shown),
            self._tabs(view.tabs, note),
            input_line,
        ]
        return [self._to_ansi(line) for line in lines], column

    def _to_ansi(self, line: Text) -> str:
        with self._console.capture() as captured:
            self._console.print(line, end="", soft_wrap=True, crop=False)
        return captured.get()

    def _title_bar(self, title: str, state: str) -> Text:
        state = shorten(state, self.width - 3)
        available = self.width - cell_len(state) - 3
        return Text(f" {set_cell_size(shorten(title, available), available)} {state} ", style="reverse")

    def _tabs(self, tabs: Sequence[Tab], note: str) -> Text:
        """Return the tab bar, scrolled to keep the open chat visible."""
        line = Text.assemble((f" {note} " if note else "", "reverse"))
        labels = [_label(number, tab) for number, tab in enumerate(tabs, 1)]
        first = current = next((index for index, tab in enumerate(tabs) if tab.is_open), 0)
        while first and line.cell_len + cell_len("".join(labels[first - 1 : current + 1])) + 2 <= self.width:
            first -= 1
        line.append("…" if first else "", style="dim")
        for index, label in enumerate(labels[first : first + self.width], first):
            line.append(label, style="bold underline" if tabs[index].is_open else "dim")
        line.truncate(self.width, overflow="ellipsis")
        return line

    def _prefix(self, row: Row) -> str:
        """Return the time and the author, which precede the first line of a row."""
        name = shorten(row.name, max(self.width // 3, NAME_CELLS))
        return f"{row.at:%H:%M} {set_cell_size(name, max(cell_len(name), NAME_CELLS)) if name else '*'} "

    def _line(self, row: Row, number: int, text: str) -> Text:
        """Return one line of a row."""
        time, space, name = self._prefix(row).partition(" ")
        color = NAME_COLORS[sum(row.name.encode()) % len(NAME_COLORS)] if row.name else "dim"
        prefix = Text.assemble((time + space, "dim"), (name, color))
        style = "dim" if row.is_pending or not row.name else ""
        return Text.assemble(" " * prefix.cell_len if number else prefix, (text, style))

    def _input_line(self, view: View) -> tuple[Text, int]:
        """Return the input line, scrolled to keep the cursor visible, and the cursor's column."""
        available = self.width - len(PROMPT) - 1
        before = sanitize(view.text[max(view.at - available * CODE_POINTS_PER_CELL, 0) : view.at])
        spans, cells = split_graphemes(before)
        if cells >= available:
            while cells >= available - 1:
                cells -= spans.pop(0)[2]
            before, cells = "…" + before[spans[0][0] :], cells + 1
        after = shorten(view.text[view.at :], available - cells)
        return Text(PROMPT + before + after), len(PROMPT) + cells


def _label(number: int, tab: Tab) -> str:
    unread = f" ({MAX_BADGE}+)" if tab.unread > MAX_BADGE else f" ({tab.unread})" if tab.unread else ""
    return f" {number} {shorten(tab.name, TAB_NAME_CELLS)}{unread}{' @' if tab.has_mention else ''} "
