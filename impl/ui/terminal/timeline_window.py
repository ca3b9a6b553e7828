"""The part of a chat that the terminal holds: one page of its timeline, around what is on screen.

The page is never patched. It is replaced when the chat changes, or when the screen comes near one of its ends.
"""

from typing import NamedTuple

from telegraft.impl.chat.commands import Timeline, TimelineItem
from telegraft.impl.ui.terminal.screen import MAX_MESSAGE_LINES
from telegraft.impl.ui.terminal.scroll_position import ScrollPosition

SPARE_ROWS = 50
"""The rows of a page beyond those that can be on screen."""

MIN_SPARE_ROWS = 15
"""With fewer rows than this left on one side of the screen, the page is centered again."""


class PageRequest(NamedTuple):
    around: int | None  # None: the newest rows
    limit: int


class TimelineWindow:
    """Decides which page of a chat to load, and holds it."""

    def __init__(self) -> None:
        self.page: Timeline | None = None
        self.scroll = ScrollPosition()
        self.is_stale = True
        self.wants_jump = False
        self.jump_seq = 0  # the message to jump to; 0 for the first unread one
        self._loaded: PageRequest | None = None
        self._center: int | None = None  # the message in the middle of the screen

    @property
    def items(self) -> tuple[TimelineItem, ...]:
        return () if self.page is None else self.page.items

    @property
    def has_older(self) -> bool:
        return self.page is not None and bool(self.page.previous)

    @property
    def has_newer(self) -> bool:
        return self.page is not None and bool(self.page.next)

    @property
    def is_jumping(self) -> bool:
        """Whether the rows on screen only stand in until the page for a jump arrives."""
        return self.wants_jump or (self.scroll.follows and self.has_newer)

    def show_end(self) -> None:
        self.wants_jump = False
        self.scroll.show_end()

    def show_unread(self) -> None:
        self.show_message(0)

    def show_message(self, seq: int) -> None:
        self.wants_jump = True
        self.jump_seq = seq
        self.is_stale = True

    def on_entry(self, seq: int) -> None:
        """Note a new entry of the chat's log, which may change any row."""
        if self.page is None or seq > self.page.as_of:
            self.is_stale = True

    def on_drawn(self) -> None:
        """Mark the page as stale if the screen needs rows that it lacks."""
        shown = [one.row.seq for one in self.scroll.visible if one.row.seq]
        lacks_rows = self.scroll.follows and self.has_newer
        if shown:
            self._center = shown[len(shown) // 2]
            rows_above = sum(item.seq < shown[0] for item in self.items)
            rows_below = sum(item.seq > shown[-1] for item in self.items)
            lacks_rows |= self.has_older and rows_above < MIN_SPARE_ROWS
            lacks_rows |= self.has_newer and rows_below < MIN_SPARE_ROWS

        if lacks_rows and self.request() != self._loaded:
            self.is_stale = True

    def request(self, target: int = 0) -> PageRequest:
        """Return the page to load for the scroll position, or for a jump to the message ``target``."""
        if target:  # it goes to the top, so a whole screen must follow it
            return PageRequest(target, min(2 * self.scroll.height, MAX_MESSAGE_LINES) + SPARE_ROWS)
        center = None if self.scroll.follows else self._center
        return PageRequest(center, self.scroll.height + SPARE_ROWS)

    def replace(self, page: Timeline, request: PageRequest, target: int = 0) -> None:
        """Take the response to a request, unless the user has meanwhile scrolled to rows that it lacks."""
        if target and self.wants_jump:
            self.wants_jump = False
            self.scroll.show_from(target)
            self._center = target
        elif request != self.request() and not self._covers_screen(page):
            self.is_stale = True
            return

        self.page = page
        self._loaded = request

    def _covers_screen(self, page: Timeline) -> bool:
        if self.scroll.follows:
            return not page.next
        return {one.row.seq for one in self.scroll.visible if one.row.seq} <= {item.seq for item in page.items}
