"""Builds the state ``reordered``: that of ``ext4-later``, and of all unsynced writes only the latest.

Without a sync between two writes, a disk may save the second alone. Its limits are those of ext4:

- Overwritten pages reach the disk in any order, and no page is torn.
- Appended data survives only as a prefix, so a write beyond the old size brings all that lies before it.
- A file that has shrunk is left alone, since its old and new pages do not share blocks.

Stores into a mapping cannot be seen. They count as older than any call, and the lowest page as the latest, because a
header is usually first in its file, and written last.
"""

from collections import defaultdict
from collections.abc import Mapping

from telegraft.harness.cluster.tracer.files.file_tree import PAGE_BYTES, Content, FileId

UNSEEN = 0
"""The number of a write without a call."""


class WriteOrder:
    def __init__(self) -> None:
        self._pages: defaultdict[FileId, dict[int, int]] = defaultdict(dict)  # the number of each one's last write

    def note_write(self, file: FileId, span: range, number: int) -> None:
        pages = range(span.start - span.start % PAGE_BYTES, span.stop, PAGE_BYTES)
        self._pages[file].update(dict.fromkeys(pages, number))

    def forget(self, file: FileId, before: int) -> None:
        """Note that the earlier writes to a file have been synced, or no longer matter."""
        if later := {page: number for page, number in self._pages.pop(file, {}).items() if number >= before}:
            self._pages[file] = later

    def with_latest_write(
        self, saved: Mapping[FileId, Content], live: Mapping[FileId, Content]
    ) -> dict[FileId, Content]:
        """Add to the ``saved`` files the latest write by which the ``live`` ones differ."""
        writes: defaultdict[tuple[int, FileId], list[int]] = defaultdict(list)  # the pages of each
        for file, old in saved.items():
            new = live.get(file, old)
            if new.size >= old.size:
                for page in new.pages_unlike(old):
                    writes[self._pages[file].get(page, UNSEEN), file].append(page)
        if not writes:
            return dict(saved)

        number, file = max(writes, key=lambda write: (write[0], len(writes[write])))
        pages = writes[number, file][:1] if number == UNSEEN else writes[number, file]
        old = saved[file]
        new = live[file]
        size = max(old.size, min(new.size, pages[-1] + PAGE_BYTES))
        if size > old.size:
            pages += range(old.size - old.size % PAGE_BYTES, size, PAGE_BYTES)
        return {**saved, file: old.with_pages(new, pages, size)}
