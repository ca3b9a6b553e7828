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

from impl.ui.terminal.scroll_position import Height, ScrollPosition

NAME_CELLS = 10
NAME_COLOURS = ("cyan", "green", "magenta", "yellow", "blue", "bright_red")
PROMPT = "> "


class Row(NamedTuple):
    """A message, event or notice."""

    at: datetime
    name: str  # the author; empty for events and notices
    text: str
    is_waiting: bool = False


class Tab(NamedTuple):
    """A chat in the tab bar."""

    name: str
    unread: int
    is_open: bool


class View(NamedTuple):
    """Everything on the screen."""

    title: str
    state: str  # connection status
    rows: Sequence[Row]
    tabs: Sequence[Tab]
    text: str  # the input line
    at: int  # cursor position in the input line
    scrolled: int = 0  # lines up from the end


def plain(text: str) -> str:
    """Replace control characters and bidirectional formatting characters with U+FFFD."""
    return "".join("�" if unicodedata.category(one) == "Cc" or one in _BIDI_CONTROLS else one for one in text)


_BIDI_CONTROLS = frozenset("\u202a\u202b\u202c\u202d\u202e\u2066\u2067\u2068\u2069")


class Screen:
    """Renders for a fixed terminal size. Without ``colours``, the lines are plain text."""

    def __init__(self, width: int, height: int, *, colours: bool = True) -> None:
        self.width = max(width, 20)
        self.height = max(height, 5)
        self._console = Console(
            file=StringIO(),
            width=self.width,
            color_system="standard" if colours else None,
            force_terminal=colours,
            highlight=False,
            legacy_windows=False,
        )

    @property
    def page(self) -> int:
        """The height of the message area, in lines."""
        return self.height - 3

    def draw(self, view: View, place: ScrollPosition | None = None) -> tuple[list[str], int]:
        """Return one string per terminal line, and the cursor's column in the last.

        If given, ``place`` overrides ``view.scrolled`` and is adjusted to the view's rows.
        """
        place = place or ScrollPosition(view.scrolled)
        drawn = [self._row(row) for row in view.rows]
        place.settle([Height(row.at, len(lines)) for row, lines in zip(view.rows, drawn, strict=True)], self.page)
        rows = [line for lines in drawn for line in lines]
        end = len(rows) - place.scrolled
        shown = rows[max(end - self.page, 0) : end]
        below = f" {len(rows) - end} lines below, Page Down " if end < len(rows) else ""
        written, column = self._written(view)
        lines = [
            self._bar(view.title, view.state),
            *[Text()] * (self.page - len(shown)),
            *shown,
            self._tabs(view.tabs, below),
            written,
        ]
        return [self._encoded(line) for line in lines], column

    def _encoded(self, line: Text) -> str:
        with self._console.capture() as captured:
            self._console.print(line, end="", soft_wrap=True, crop=False)
        return captured.get()

    def _bar(self, title: str, state: str) -> Text:
        room = self.width - cell_len(state) - 3
        return Text(f" {set_cell_size(plain(title), max(room, 0))} {state} "[: self.width], style="reverse")

    def _tabs(self, tabs: Sequence[Tab], below: str) -> Text:
        line = Text(below, style="reverse") if below else Text()
        for number, tab in enumerate(tabs, 1):
            unread = f" ({tab.unread})" if tab.unread else ""
            line.append(f" {number} {plain(tab.name)[:20]}{unread} ", style="bold underline" if tab.is_open else "dim")
        line.truncate(self.width, overflow="ellipsis")
        return line

    def _row(self, row: Row) -> list[Text]:
        time = f"{row.at:%H:%M} "
        name = set_cell_size(plain(row.name), NAME_CELLS) + " " if row.name else "* "
        colour = NAME_COLOURS[sum(row.name.encode()) % len(NAME_COLOURS)] if row.name else "dim"
        first = Text.assemble((time, "dim"), (name, colour))
        style = "dim" if row.is_waiting or not row.name else ""
        room = max(self.width - first.cell_len, 10)
        lines: list[Text] = []
        for paragraph in row.text.split("\n"):
            for part in Text(plain(paragraph), style=style).wrap(self._console, room) or [Text()]:
                part.rstrip()
                lines.append(Text.assemble(Text(" " * first.cell_len) if lines else first, part))
        return lines

    def _written(self, view: View) -> tuple[Text, int]:
        """Return the input line, scrolled to keep the cursor visible, and the cursor's column."""
        text, room = plain(view.text), self.width - len(PROMPT) - 1
        begin = 0
        while cell_len(text[begin : view.at]) > room:
            begin += 1
        end = len(text)
        while cell_len(text[begin:end]) > room:
            end -= 1
        return Text(PROMPT + text[begin:end]), len(PROMPT) + cell_len(text[begin : view.at])
