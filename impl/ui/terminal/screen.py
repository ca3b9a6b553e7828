"""Renders the view as terminal lines. Only the rows from the visible ones down are laid out."""

from __future__ import annotations

from collections.abc import Sequence
from io import StringIO
from typing import NamedTuple

from rich.cells import cell_len, set_cell_size, split_graphemes
from rich.console import Console
from rich.text import Text

from telegraft.impl.ui.terminal.scroll_position import Row, ScrollPosition
from telegraft.impl.ui.terminal.text_layout import CODE_POINTS_PER_CELL, sanitize, shorten, wrap

NAME_CELLS = 10
"""The least width of the name column. A longer name may take a third of the line."""

TAB_NAME_CELLS = 20
MAX_BADGE = 99
NAME_COLORS = ("cyan", "green", "magenta", "yellow", "blue", "bright_red")
PROMPT = "> "

MAX_MESSAGE_LINES = 150
"""With the spare rows for scrolling, this many messages fit into the largest page of a timeline."""


class Tab(NamedTuple):
    """A chat in the tab bar."""

    name: str
    unread: int
    is_open: bool
    has_mention: bool = False
    notifies: bool = False


class View(NamedTuple):
    """The content to display on the screen, before it is rendered as lines."""

    title: str
    state: str  # connection status
    rows: Sequence[Row]
    tabs: Sequence[Tab]
    text: str  # the input line
    at: int  # cursor position in the input line
    hint: str = ""  # about the input line
    has_newer: bool = False  # whether the chat continues after the rows
    note: str = ""  # about the rows
    problem: str = ""  # why the rows may be out of date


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
        return min(self.height - 3, MAX_MESSAGE_LINES)

    def draw(self, view: View, scroll: ScrollPosition | None = None) -> tuple[list[str], int]:
        """Return one string per terminal line, and the cursor's column in the last.

        ``scroll`` is adjusted to the view's rows; by default the newest rows are shown.
        """
        scroll = scroll or ScrollPosition()
        scroll.adjust(view.rows, self._wrap, self.page, has_newer=view.has_newer)
        shown: list[Text] = []
        for row, numbers, _ in scroll.visible:
            parts = self._wrap(row)
            shown += [self._line(row, number, parts[number]) for number in numbers]

        input_line, column = self._input_line(view)
        lines = [
            self._title_bar(view.title, view.state),
            *[Text()] * (self.height - 3 - len(shown)),
            *shown,
            self._tabs(view.tabs, _note(view, scroll)),
            input_line,
        ]
        return [self._to_ansi(line) for line in lines], column

    def _wrap(self, row: Row) -> Sequence[str]:
        return wrap(row.text, self.width - cell_len(self._prefix(row)))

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
            before = "…" + before[spans[0][0] :]
            cells += 1
        after = shorten(view.text[view.at :], available - cells)
        return Text(PROMPT + before + after), len(PROMPT) + cells


def _note(view: View, scroll: ScrollPosition) -> str:
    """Return the text that precedes the tabs."""
    if urgent := view.hint or view.problem:
        return urgent
    if scroll.follows:
        return view.note
    return "more below, Page Down" if view.has_newer else f"{scroll.scrolled} lines below, Page Down"


def _label(number: int, tab: Tab) -> str:
    unread = ""
    if tab.unread > MAX_BADGE:
        unread = f" ({MAX_BADGE}+)"
    elif tab.unread:
        unread = f" ({tab.unread})"

    mark = ""
    if tab.has_mention:
        mark = " @"
    elif tab.notifies:
        mark = " !"
    return f" {number} {shorten(tab.name, TAB_NAME_CELLS)}{unread}{mark} "
