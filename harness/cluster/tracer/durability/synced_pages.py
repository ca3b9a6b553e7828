"""Remembers what has been synced of a mapped file that has no name in the node's directory yet.

Stores into a mapping are no calls, so only the file's pages tell whether it has changed since. A digest of each is
enough, which keeps files that never enter the directory from filling the memory.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from telegraft.harness.cluster.tracer.files import file_tree
from telegraft.harness.cluster.tracer.files.file_tree import PAGE_BYTES, ZERO_BLOCK, Content
from telegraft.harness.cluster.tracer.files.open_file import OpenFile


class SyncedPages(NamedTuple):
    size: int
    spans: Sequence[range]  # of the latest sync
    digests: dict[int, int]  # by offset, of the pages that are not zero

    @classmethod
    def read(cls, file: OpenFile, spans: Sequence[range] | None) -> SyncedPages:
        """Return what a sync of these pages covers. None stands for the whole file. Raises ``OSError``."""
        size = file.status().st_size
        spans = [range(size)] if spans is None else spans
        digests: dict[int, int] = {}
        with open(file.link, "rb", buffering=0) as opened:
            for span in spans:
                pages = _digests(file_tree.read_blocks(opened.fileno(), size, span))
                digests.update((offset, digest) for offset, digest in pages if offset in span)
        return cls(size, spans, digests)

    def after(self, earlier: SyncedPages) -> SyncedPages:
        """Return what is durable once this sync has followed the earlier ones."""
        kept = {
            offset: digest
            for offset, digest in earlier.digests.items()
            if offset < self.size and not any(offset in span for span in self.spans)
        }
        return self._replace(digests=kept | self.digests)

    def covers(self, content: Content) -> bool:
        return content.size == self.size and dict(_digests(content.blocks.items())) == self.digests


def _digests(blocks: Iterable[tuple[int, bytes]]) -> Iterator[tuple[int, int]]:
    for at, block in blocks:
        for within in range(0, len(block), PAGE_BYTES):
            page = block[within : within + PAGE_BYTES].ljust(PAGE_BYTES, b"\0")
            if page != ZERO_BLOCK[:PAGE_BYTES]:
                yield at + within, hash(page)
