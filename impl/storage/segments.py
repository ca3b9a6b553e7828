"""Create the log's segment files and track when they can be removed.

A segment is created as a draft (a temporary file): allocated to its full size, given its header, synced, and only
then renamed. So a named segment is always complete, and a full disk fails only the draft. Later writes need no more
space, except on copy-on-write file systems (see ``reserved_space``).

Entries are replaced only at the end of the log, so segments hold ascending index ranges. Each range's end is tracked.
Segments are removed oldest first, once their range ends at or below the base.

A sparse index of *extents* locates entries, so that those that are no longer in memory can be read again.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import msgspec

from telegraft.impl.raft.messages import Entry
from telegraft.impl.storage.disk import Disk, DiskFile
from telegraft.impl.storage.errors import DiskFull, StorageFailed, disk_operation, is_out_of_space

DRAFT_NAME = "log.draft"

#: Room for frames without entries at the end of each segment: a thousand votes.
RESERVE_BYTES = 64 * 1024

#: The reserve is at most one eighth of a segment.
RESERVE_PART = 8

#: An extent ends once it covers this fraction of its segment: 256 KiB by default.
EXTENT_PART = 64


class Segment(msgspec.Struct):
    """The name, size and range of entries of one segment file of the log."""

    name: str
    first_sequence: int
    size_bytes: int  # of the file; frames may fill it
    used_bytes: int  # header and frames
    previous_crc: int  # the CRC that its header chains to
    frames: int = 0
    first_index: int = 0  # the least index of an entry that was ever written here; 0: there was none
    last_index: int = 0  # upper bound for the entries of the log that are in this segment
    reserve_offset: int = 0  # where its reserve begins

    def __post_init__(self) -> None:
        self.reserve_offset = self.size_bytes - min(RESERVE_BYTES, self.size_bytes // RESERVE_PART)


class Extent(msgspec.Struct, gc=False):
    """Adjacent frames of one segment that hold the entries ``first_index`` to ``last_index``. Any further entries in
    them have been replaced."""

    name: str  # of the segment
    offset: int
    end: int
    first_index: int
    last_index: int


class Segments:
    """The in-memory list of the log's segment files, oldest first."""

    def __init__(self) -> None:
        self.files: list[Segment] = []
        self._extents: list[Extent] = []
        self.newest: Segment
        """The last segment; unset before the first ``begin``."""

    def check_invariants(self, base_index: int, last_index: int) -> None:
        """Assert that the index fits a log with these bounds. Only its ends change, so only those are checked."""
        newest = self.newest
        assert newest is self.files[-1], "the newest segment is the last"
        assert newest.used_bytes <= newest.size_bytes, "frames lie within their segment"
        assert newest.last_index <= last_index, "no segment is kept for replaced entries"
        if len(self.files) > 1:
            previous = self.files[-2]
            assert previous.frames, "only the newest segment can be empty"
            assert previous.first_sequence + previous.frames == newest.first_sequence, "segments are contiguous"

        extents = self._extents
        if last_index > base_index:
            assert extents[0].first_index <= base_index + 1, "the first entry can be read back"
            assert extents[-1].last_index == last_index, "the last entry can be read back"
            assert extents[0].name >= self.files[0].name, "no extent lies in a removed segment"
        if len(extents) > 1:
            assert extents[-2].last_index + 1 == extents[-1].first_index, "extents are contiguous"

    def begin(self, segment: Segment) -> None:
        """Add a new, empty segment to the list. If the last segment has no frames, the new one replaces it."""
        if self.files and not self.newest.frames:
            self.files.pop()
        self.files.append(segment)
        self.newest = segment

    def follow(self, size_bytes: int, entries: Sequence[Entry], *, drops: bool) -> None:
        """Record that a frame of ``size_bytes`` was appended to the newest segment."""
        newest = self.newest
        if drops:
            self._cut(0)
            self._extents = []
        if entries:
            self._index(newest.used_bytes + size_bytes, entries[0].index, entries[-1].index)
            if not 0 < newest.last_index < entries[0].index:
                self._cut(entries[0].index - 1)
            newest.last_index = entries[-1].index
            if not 0 < newest.first_index <= entries[0].index:
                newest.first_index = entries[0].index
        newest.used_bytes += size_bytes
        newest.frames += 1

    def _index(self, end: int, first_index: int, last_index: int) -> None:
        """Add the newest frame, which ends at offset ``end``, to the last extent or to a new one."""
        newest = self.newest
        extents = self._extents
        if extents and (last := extents[-1]).last_index >= first_index:
            self._extents = extents = [extent for extent in extents if extent.first_index < first_index]
            for extent in extents[-1:]:
                extent.last_index = first_index - 1
        elif extents and last.name == newest.name and last.end - last.offset < newest.size_bytes // EXTENT_PART:
            # In this order, for a reader in another thread.
            last.end = end
            last.last_index = last_index
            return
        extents.append(Extent(newest.name, newest.used_bytes, end, first_index, last_index))

    def extents(self, first: int, last: int) -> list[Extent]:
        """Return the extents with any of the entries from ``first`` to ``last``. Any thread may call this."""
        extents = self._extents  # only ever appended to, or replaced
        start = bisect_left(extents, first, key=lambda extent: extent.last_index)
        return extents[start : bisect_right(extents, last, key=lambda extent: extent.first_index)]

    def forget_oldest(self) -> None:
        """Record that the oldest segment was removed."""
        name = self.files.pop(0).name
        self._extents = [extent for extent in self._extents if extent.name != name]

    def _cut(self, last_index: int) -> None:
        for segment in reversed(self.files):
            if 0 < segment.last_index <= last_index:
                return  # nonempty ranges ascend, so no older segment extends further
            segment.last_index = min(segment.last_index, last_index)

    def removable(self, base_index: int) -> int:
        """Return how many of the oldest segments can be deleted once the log is compacted up to ``base_index``."""
        count = 0
        while count + 1 < len(self.files) and self.files[count].last_index <= base_index:
            count += 1
        return count


def create_draft(disk: Disk, path: Path, content: bytes, size_bytes: int) -> DiskFile:
    """Make a file of ``size_bytes``: ``content``, then zeros. It is durable except for its name.

    Raises ``StorageFailed``, or ``DiskFull`` after removing the file.
    """
    operation = "create"
    file: DiskFile | None = None
    try:
        file = disk.open_file(path, create=True)
        operation = "allocation"
        if size_bytes > len(content):
            file.allocate(size_bytes)
        operation = "write"
        file.write(0, content)
        operation = "sync"
        file.sync()
    except OSError as error:
        if file is not None:
            with suppress(OSError):
                file.close()
        if not is_out_of_space(error):
            raise StorageFailed(operation, path, error) from error
        remove_draft(disk, path)
        raise DiskFull(path, size_bytes, error) from error
    return file


def write_draft(disk: Disk, path: Path, content: bytes, size_bytes: int) -> None:
    """Like ``create_draft``, but close the file."""
    file = create_draft(disk, path, content, size_bytes)
    with disk_operation("close", path):
        file.close()


def rename_draft(disk: Disk, draft: Path, path: Path) -> None:
    """Rename a temporary file to ``path``. Raises ``StorageFailed``, or ``DiskFull`` after removing the file."""
    try:
        disk.rename(draft, path)
    except OSError as error:
        if not is_out_of_space(error):
            raise StorageFailed("rename", draft, error) from error
        remove_draft(disk, draft)
        raise DiskFull(path, 0, error) from error


def remove_draft(disk: Disk, path: Path) -> None:
    """Remove the temporary file that a crash or a full disk left behind, if any. Raises ``StorageFailed``."""
    with disk_operation("remove", path), suppress(FileNotFoundError):
        disk.remove(path)


def sync_directory(disk: Disk, directory: Path) -> None:
    """Make the names in a directory durable. Raises ``StorageFailed``."""
    with disk_operation("sync", directory):
        disk.sync_directory(directory)
