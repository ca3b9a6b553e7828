"""Tracks the content that a node has left unsynced at its first start, such as a line appended to its settings.

Depending on ``keeps_startup_names``, a power loss spares that content or discards it. The run names the file in either
case, unless the node has synced the content since. For example, the entry point of the official PostgreSQL image
appends a line to ``pg_hba.conf`` without a sync.

What a node creates for its first client comes too late to be spared, such as the log of a standalone ZooKeeper 3.8.
"""

from __future__ import annotations

from collections.abc import Sequence

from harness.cluster.tracer.file_tree import PAGE_BYTES, Content, FileId


class StartupContent:
    def __init__(self) -> None:
        self._pages: dict[FileId, set[int]] = {}  # their offsets; none if only the size of the file has changed

    def __contains__(self, file: FileId) -> bool:
        return file in self._pages

    def add(self, file: FileId, durable: Content, latest: Content) -> None:
        pages = latest.pages_unlike(durable)
        if pages or latest.size != durable.size:
            self._pages[file] = set(pages)

    def note_sync(self, file: FileId, size: int, spans: Sequence[range] | None) -> None:
        """Note that the node has synced the size of a file and these byte ranges; None stands for the whole file."""
        if spans is None:
            self._pages.pop(file, None)
        if file not in self._pages:
            return

        pages = self._pages[file]
        for span in spans or ():
            first = span.start - span.start % PAGE_BYTES
            pages.difference_update(range(first, min(span.stop, size), PAGE_BYTES))
        if all(offset >= size for offset in pages):
            del self._pages[file]

    def is_lost(self, file: FileId, before: Content, after: Content) -> bool:
        """Return whether a power loss that has changed a file in this way has discarded content of the first start."""
        if file not in self._pages:
            return False
        if not self._pages[file]:
            return before.size != after.size
        return not self._pages[file].isdisjoint(before.pages_unlike(after))
