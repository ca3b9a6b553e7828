"""Records which messages of a chat have been on screen."""

from collections.abc import Iterable

from telegraft.impl.ui.terminal.scroll_position import VisibleRow

MAX_REMEMBERED = 5000
"""The most messages after the read marker that are remembered. Newer ones stay unread until they are shown again."""


class SeenMessages:
    """The sequence numbers of the messages whose first line and last line have each been drawn."""

    def __init__(self) -> None:
        self._first_lines: set[int] = set()
        self._last_lines: set[int] = set()

    def __contains__(self, seq: int) -> bool:
        return seq in self._first_lines and seq in self._last_lines

    def add(self, visible: Iterable[VisibleRow], read: int) -> bool:
        """Record the rows of a redraw that follow the read marker. Return whether a message is newly seen."""
        unseen = [one for one in visible if one.row.seq > read and one.row.seq not in self]
        self._first_lines.update(one.row.seq for one in unseen if 0 in one.lines)
        self._last_lines.update(one.row.seq for one in unseen if one.height - 1 in one.lines)
        return any(one.row.seq in self for one in unseen)

    def trim(self, read: int) -> None:
        """Forget the messages up to the read marker, and those beyond ``MAX_REMEMBERED``."""
        for seqs in (self._first_lines, self._last_lines):
            seqs.intersection_update(sorted(seq for seq in seqs if seq > read)[:MAX_REMEMBERED])
