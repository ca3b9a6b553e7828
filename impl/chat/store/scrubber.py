"""Removes the copies of deleted rows that ``secure_delete`` does not reach, while the database is in use.

They are in the -wal file, and in the unused space of b-tree pages: when SQLite rearranges a page, it leaves the old
bytes of the rows that it moved. No statement clears that space except ``VACUUM``, which would hold the state machine
for a time that grows with the data, and needs space for two more copies. So a *pass* writes zeros there itself.

Each step of a pass runs between two transactions. It empties the -wal file, clears the next pages, and drops SQLite's
cache, from which the old bytes would be written again.

*Safety.* Only bytes that a page's header declares unused are written (https://www.sqlite.org/fileformat2.html, "B-tree
Pages"), and nothing else writes meanwhile. SQLite never interprets these bytes. So readers see the same rows, and so
does a restart after any part of the writes. A page whose header contradicts its cell pointers is left alone.

*Completeness.* SQLite can give a page another number, and so move old bytes into the part that is done. Each step
therefore clears again the pages that were in the -wal file, and during a pass no other checkpoint runs. After the last
step, the whole file is clean.
"""

import os
import sqlite3
import struct
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

from telegraft.impl.chat.store.database import Checkpoints, read_pragma
from telegraft.impl.storage.disk import RealDisk, RealFile
from telegraft.impl.storage.errors import StorageFailed, is_out_of_space

HEADER_BYTES_BY_KIND: Final = {2: 12, 5: 12, 10: 8, 13: 8}
"""By the first byte of a b-tree page. Page 1, which holds only the schema, begins with another."""

MAX_PAGES: Final = min(HEADER_BYTES_BY_KIND) << 24
"""Overflow and freelist pages begin with a page number, which from here on (128 GiB) could pass for a b-tree page."""

MAX_PAGE_BYTES: Final = 65536
WAL_HEADER_BYTES: Final = 32
FRAME_HEADER_BYTES: Final = 24

MIN_WAIT_MS: Final = 10
MAX_WAIT_MS: Final = 1000
"""How long a step waits for readers of the -wal file. The time doubles while they keep the pass from advancing."""

_HEADER: Final = struct.Struct(">xHHH")  # the first freeblock, the number of cells, the start of their content
_FREEBLOCK: Final = struct.Struct(">HH")  # the next freeblock, the size


def stale_ranges(page: bytes) -> list[range]:
    """Return the unused parts of a b-tree page that are not all zeros. Other pages, and damaged ones, have none."""
    header_bytes = HEADER_BYTES_BY_KIND.get(page[0])
    if header_bytes is None:
        return []
    freeblock, cells, content_start = _HEADER.unpack_from(page)
    gap = range(header_bytes + 2 * cells, content_start or MAX_PAGE_BYTES)
    if not gap.start <= gap.stop <= len(page):
        return []

    # Freeblocks have old bytes only if an earlier release wrote the page without ``secure_delete``.
    unused = [gap]
    while freeblock:
        if not unused[-1].stop <= freeblock <= len(page) - _FREEBLOCK.size:
            return []
        following, size = _FREEBLOCK.unpack_from(page, freeblock)
        if not _FREEBLOCK.size <= size <= len(page) - freeblock:
            return []
        unused.append(range(freeblock + _FREEBLOCK.size, freeblock + size))
        freeblock = following

    stale = [part for part in unused if not page.startswith(bytes(len(part)), part.start)]
    if not stale:
        return []
    cell_starts = struct.unpack_from(f">{cells}H", page, header_bytes)
    if any(start in part for part in stale for start in cell_starts):
        return []
    return stale


class Scrubber:
    """Makes the passes over one database file. Use it from the thread of the writing ``connection``."""

    def __init__(self, path: Path, connection: sqlite3.Connection, checkpoints: Checkpoints) -> None:
        self._path = path
        self._wal_path = path.with_name(path.name + "-wal")
        self._connection = connection
        self._checkpoints = checkpoints
        self._descriptor: int | None = None
        self._last_page = 0  # that this pass has cleared; 0 between passes
        self._changed_pages: set[int] = set()  # up to that page, since they were cleared
        self._wait_ms = MIN_WAIT_MS

    def is_due(self, now_ms: int, period_ms: int) -> bool:
        """Return whether a pass is unfinished, or the last one is older than ``period_ms`` or dated in the future."""
        if self._last_page:
            return True
        select = "SELECT 1 FROM origin WHERE syncs BETWEEN ? AND ?"
        return not self._connection.execute(select, (now_ms - period_ms, now_ms)).fetchall()

    def step(self, now_ms: int, pages: int) -> bool:
        """Advance by ``pages`` unless readers prevent it, and return whether the pass is complete.

        Raises ``sqlite3.Error``, ``OSError`` and ``StorageFailed``. The caller must then call ``end_pass``.
        """
        if not self._advance(pages):
            return False
        self.end_pass()

        with closing(RealDisk().open_file(self._wal_path)) as wal:
            _sync(wal, self._wal_path)  # SQLite does not sync the truncation
        with self._connection:
            self._connection.execute("UPDATE origin SET syncs = ?", (now_ms,))
        return True

    def end_pass(self) -> None:
        """Forget the progress of the pass, if any, and let other checkpoints run again."""
        self._last_page = 0
        self._changed_pages.clear()
        self._checkpoints.is_suspended = False

    def close(self) -> None:
        """Call this only after closing the connection: closing any descriptor of a file drops SQLite's lock on it.

        SQLite does not notice that. It locks the file again only if all readers are closed before it is reopened.
        """
        descriptor = self._descriptor
        self._descriptor = None
        if descriptor is not None:
            with suppress(OSError):  # nothing depends on an unsynced write
                os.close(descriptor)

    def _advance(self, pages: int) -> bool:
        page_bytes = read_pragma(self._connection, "page_size")
        if self._last_page:
            assert self._checkpoints.is_suspended, "no checkpoint hides a changed page from a pass"
            self._changed_pages.update(page for page in self._pages_in_wal(page_bytes) if 0 < page <= self._last_page)
        if not self._checkpoints.truncate(self._connection, self._wait_ms):
            self._wait_ms = min(2 * self._wait_ms, MAX_WAIT_MS)
            return False
        self._wait_ms = MIN_WAIT_MS
        self._checkpoints.is_suspended = True

        page_count = read_pragma(self._connection, "page_count")
        if page_count >= MAX_PAGES:
            raise sqlite3.OperationalError(f"{self._path} has too many pages to tell their kinds apart")
        if read_pragma(self._connection, "auto_vacuum"):  # its pointer maps could pass for b-tree pages
            raise sqlite3.OperationalError(f"{self._path} uses auto_vacuum: turn that off while the node is stopped")

        last_page = min(self._last_page + pages, page_count)
        self._clear([*sorted(self._changed_pages), *range(self._last_page + 1, last_page + 1)], page_bytes)
        self._connection.execute("PRAGMA shrink_memory")
        self._changed_pages.clear()
        self._last_page = last_page
        return last_page == page_count

    def _pages_in_wal(self, page_bytes: int) -> Iterator[int]:
        """Yield the page number of each frame. SQLite has no lock on the -wal file that closing it could drop."""
        with self._wal_path.open("rb", buffering=0) as wal:
            for offset in range(WAL_HEADER_BYTES, wal.seek(0, os.SEEK_END), FRAME_HEADER_BYTES + page_bytes):
                yield int.from_bytes(os.pread(wal.fileno(), 4, offset))

    def _clear(self, numbers: list[int], page_bytes: int) -> None:
        """Durably overwrite the stale bytes of these pages."""
        if self._descriptor is None:
            self._descriptor = os.open(self._path, os.O_RDWR | os.O_CLOEXEC)
        file = RealFile(self._descriptor)

        for number in numbers:
            offset = (number - 1) * page_bytes
            page = os.pread(self._descriptor, page_bytes, offset)
            if len(page) < page_bytes:
                raise sqlite3.OperationalError(f"page {number} of {self._path} cannot be read")
            for part in stale_ranges(page):
                assert 0 < part.start < part.stop <= page_bytes, "a write stays inside its page"
                file.write(offset + part.start, bytes(len(part)))
        _sync(file, self._path)


def _sync(file: RealFile, path: Path) -> None:
    """Sync a file. A failure is fatal unless the disk is only full, because a later sync would hide it."""
    try:
        file.sync()
    except OSError as error:
        if is_out_of_space(error):
            raise
        raise StorageFailed("sync", path, error) from error
