"""Tracks the pages that a failed sync has dropped.

Linux marks such pages clean. Reads still see them, but no later sync writes them, unless the program writes them again.

A store through a mapping that repeats a page's bytes shows only in the file's modification time. If that time has
changed at the next sync, but a dropped page has not, the page is kept and the run is unknown. On tmpfs not even the
time changes, so any retry on a mapped file has that result.
"""

from collections.abc import Iterable

from telegraft.harness.cluster.tracer.files.file_tree import PAGE_BYTES, Content


class DroppedPages:
    """The dropped pages of one file."""

    def __init__(self) -> None:
        self._pages: dict[int, bytes] = {}  # what the page cache holds, by offset
        self._modified_ns = 0  # of the file, at its last failed sync
        self.skipped: set[int] = set()
        """The pages without which the last successful sync has returned."""

    def drop(self, content: Content, offsets: Iterable[int]) -> None:
        for offset in offsets:
            self._pages[offset] = content.page(offset)
        self._modified_ns = content.modified_ns

    def note_write(self, span: range) -> None:
        self._pages = {at: page for at, page in self._pages.items() if not touches(span, at)}

    def note_stores(self, content: Content) -> bool:
        """Call this when a sync of a mapped file begins. Return whether it is unclear if a page was written again.

        A store that repeats a page's bytes shows only in the file's time. So if that has changed, any page may have
        been written again.
        """
        if content.modified_ns == self._modified_ns:
            return False
        unchanged = self.still_clean(content)
        self._pages.clear()
        return bool(unchanged)

    def still_clean(self, content: Content) -> list[int]:
        """Return the offsets of the dropped pages that are unchanged in ``content``."""
        return [at for at, page in self._pages.items() if at < content.size and content.page(at) == page]


def touches(span: range, page: int) -> bool:
    """Return whether a span has a byte of the page at this offset."""
    return max(span.start, page) < min(span.stop, page + PAGE_BYTES)
