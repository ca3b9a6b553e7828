"""Renders the view as terminal lines. Only the rows from the visible ones down are laid out."""

from collections.abc import Sequence
from typing import NamedTuple

from rich.cells import cell_len, set_cell_size, split_graphemes

from telegraft.impl.ui.terminal.scroll_position import Row, ScrollPosition
from telegraft.impl.ui.terminal.text_layout import CODE_POINTS_PER_CELL, sanitize, shorten, wrap

NAME_CELLS = 10
"""The least width of the name column. A longer name may take a third of the line."""

TAB_NAME_CELLS = 20
MAX_BADGE = 99
NAME_COLORS = ("ansicyan", "ansigreen", "ansimagenta", "ansiyellow", "ansiblue", "ansibrightred")
PROMPT = "> "

MAX_MESSAGE_LINES = 150
"""With the spare rows for scrolling, this many messages fit into the largest page of a timeline."""

Line = list[tuple[str, str]]
"""Pieces of sanitized text, each after its prompt_toolkit style."""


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
    query: str | None = None  # while the history of the input line is searched
    hint: str = ""  # about the input line
    has_newer: bool = False  # whether the chat continues after the rows
    note: str = ""  # about the rows
    problem: str = ""  # why the rows may be out of date


class Screen:
    """Renders the chat view as lines for a terminal of fixed size."""

    def __init__(self, width: int, height: int) -> None:
        self.width = max(width, 20)
        self.height = max(height, 5)

    @property
    def page(self) -> int:
        """The height of the message area, in lines."""
        return min(self.height - 3, MAX_MESSAGE_LINES)

    def draw(self, view: View, scroll: ScrollPosition | None = None) -> tuple[list[Line], int]:
        """Return the terminal's lines, and the cursor's column in the last.

        ``scroll`` is adjusted to the view's rows; by default the newest rows are shown.
        """
        scroll = scroll or ScrollPosition()
        scroll.adjust(view.rows, self._wrap, self.page, has_newer=view.has_newer)
        shown: list[Line] = []
        for row, numbers, _ in scroll.visible:
            parts = self._wrap(row)
            shown += [self._line(row, number, parts[number]) for number in numbers]

        input_line, column = self._input_line(view)
        lines = [
            self._title_bar(view.title, view.state),
            *([] for _ in range(self.height - 3 - len(shown))),
            *shown,
            self._tabs(view.tabs, _note(view, scroll)),
            input_line,
        ]
        return lines, column

    def _wrap(self, row: Row) -> Sequence[str]:
        return wrap(row.text, self.width - cell_len(self._prefix(row)))

    def _title_bar(self, title: str, state: str) -> Line:
        state = shorten(state, self.width - 3)
        available = self.width - cell_len(state) - 3
        return [("reverse", f" {set_cell_size(shorten(title, available), available)} {state} ")]

    def _tabs(self, tabs: Sequence[Tab], note: str) -> Line:
        """Return the tab bar, scrolled to keep the open chat visible."""
        note = f" {sanitize(note)} " if note else ""
        labels = [_label(number, tab) for number, tab in enumerate(tabs, 1)]
        first = current = next((index for index, tab in enumerate(tabs) if tab.is_open), 0)
        while first and cell_len(note) + cell_len("".join(labels[first - 1 : current + 1])) + 2 <= self.width:
            first -= 1
        line = [("reverse", note), ("dim", "…" if first else "")]
        for index, label in enumerate(labels[first : first + self.width], first):
            line.append(("bold underline" if tabs[index].is_open else "dim", label))
        return _truncate(line, self.width)

    def _prefix(self, row: Row) -> str:
        """Return the time and the author, which precede the first line of a row."""
        name = shorten(row.name, max(self.width // 3, NAME_CELLS))
        return f"{row.at:%H:%M} {set_cell_size(name, max(cell_len(name), NAME_CELLS)) if name else '*'} "

    def _line(self, row: Row, number: int, text: str) -> Line:
        """Return one line of a row."""
        time, space, name = self._prefix(row).partition(" ")
        color = NAME_COLORS[sum(row.name.encode()) % len(NAME_COLORS)] if row.name else "dim"
        prefix = [("", " " * cell_len(time + space + name))] if number else [("dim", time + space), (color, name)]
        return [*prefix, ("dim" if row.is_pending or not row.name else "", text)]

    def _input_line(self, view: View) -> tuple[Line, int]:
        """Return the input line, scrolled to keep the cursor visible, and the cursor's column."""
        prompt = PROMPT if view.query is None else f"search '{shorten(view.query, self.width // 4)}'{PROMPT}"
        available = self.width - cell_len(prompt) - 1
        before = sanitize(view.text[max(view.at - available * CODE_POINTS_PER_CELL, 0) : view.at])
        spans, cells = split_graphemes(before)
        if cells >= available:
            while cells >= available - 1:
                cells -= spans.pop(0)[2]
            before = "…" + (before[spans[0][0] :] if spans else "")
            cells += 1
        after = shorten(view.text[view.at :], available - cells)
        return [("", prompt + before + after)], cell_len(prompt) + cells


def _truncate(line: Line, cells: int) -> Line:
    """Return the line, ending in an ellipsis if it had to be cut to fit."""
    rest = shorten("".join(text for _, text in line), cells)
    pieces = []
    for style, text in line:
        pieces.append((style, rest[: len(text)]))
        rest = rest[len(text) :]
    return pieces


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
