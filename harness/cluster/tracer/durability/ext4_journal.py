"""Tracks what ext4 makes durable beyond the promises of fsync(2), with data=ordered and auto_da_alloc.

A sync that has metadata to write commits the journal. That saves all earlier changes of names, metadata, explicit
sizes and punched holes, and the data of files that have replaced others by a rename, or were emptied and then closed.
The journal's timer commits too, after 5 s, whereas other data follows only after 30 s. So a power loss may find new
names without their data.

An ``fdatasync``, ``msync`` or ``O_DSYNC`` write that only overwrites existing data commits nothing.

Losing more is not always harsher: undoing a compaction's rename brings back the old file, and hides that its copy was
never synced. So some power losses follow the timer.
"""

from collections.abc import Callable
from typing import NamedTuple

from telegraft.harness.cluster.tracer.files.file_tree import Content, FileId


class Extra(NamedTuple):
    """Something of a file that the next commit saves."""

    number: int  # its place among the node's writes and syncs
    size: int | None  # None for all of its data
    is_emptied: bool = False  # before it got that size
    before_close: Extra | None = None  # the one that it has replaced, which a commit in progress may still save
    holes: tuple[range, ...] = ()  # the bytes that ``fallocate`` has zeroed


class Commit(NamedTuple):
    number: int
    contents: dict[FileId, tuple[Extra, Content]]


class Ext4Journal:
    """``synced`` returns the synced content of a file, and ``latest`` its current content if it still has a name."""

    def __init__(self, synced: Callable[[FileId], Content], latest: Callable[[FileId], Content | None]) -> None:
        self._synced = synced
        self._latest = latest
        self._extras: dict[FileId, Extra] = {}
        self.committed = 0
        """The changes of names up to this number are in the journal."""
        self.contents: dict[FileId, Content] = {}
        """Of the files of which more is on disk than was synced."""

    def content(self, file: FileId) -> Content:
        return self.contents.get(file) or self._synced(file)

    def note_replacement(self, file: FileId, number: int) -> None:
        self._extras[file] = Extra(number, None)

    def note_emptied(self, file: FileId, number: int) -> None:
        self._extras[file] = Extra(number, 0, is_emptied=True)

    def note_close(self, file: FileId, number: int) -> None:
        """Note the first close of a file that was emptied, and has new data."""
        earlier = self._extras.get(file)
        self._extras[file] = Extra(number if earlier is None else earlier.number, None, before_close=earlier)

    def flushes(self, file: FileId) -> bool:
        """Return whether the next commit saves all data of this file."""
        return file in self._extras and self._extras[file].size is None

    def note_size(self, file: FileId, size: int, number: int) -> None:
        if not self.flushes(file):
            earlier = self._extras.get(file, Extra(number, size))
            self._extras[file] = Extra(number, size, earlier.is_emptied, holes=earlier.holes)

    def note_hole(self, file: FileId, span: range, number: int) -> None:
        if not self.flushes(file):
            earlier = self._extras.get(file, Extra(number, self.content(file).size))
            self._extras[file] = earlier._replace(number=number, holes=(*earlier.holes, span))

    def has_hole(self, file: FileId) -> bool:
        """Return whether the next commit frees or zeroes blocks of this file."""
        return file in self._extras and bool(self._extras[file].holes)

    def note_sync(self, file: FileId) -> None:
        """Note that a sync of a file has returned, which outdates the copies of commits in progress."""
        if extra := self._extras.get(file):
            # The sync may have overlapped the truncation. A later commit must not discard what it has saved.
            self._extras[file] = Extra(extra.number, None if extra.is_emptied or extra.holes else extra.size)

    def forget(self, file: FileId, before: int) -> None:
        """Note that all earlier changes of a file have been synced, or no longer matter."""
        self.contents.pop(file, None)
        if file in self._extras and self._extras[file].number < before:
            del self._extras[file]

    def begin_commit(self, number: int) -> Commit:
        contents = {}
        for file, extra in list(self._extras.items()):
            if extra.number > number:
                continue
            saved = Content() if extra.is_emptied else self.content(file)
            content = self._latest(file) if extra.size is None else saved.resized(extra.size).zeroed(extra.holes)
            if content is None:
                del self._extras[file]
            else:
                contents[file] = (extra, content)
        return Commit(number, contents)

    def finish_commit(self, commit: Commit) -> None:
        self.committed = max(self.committed, commit.number)
        for file, (extra, content) in commit.contents.items():
            current = self._extras.get(file)
            if current is extra:
                self.contents[file] = content
                del self._extras[file]
            elif current is not None and current.before_close is extra:
                self.contents[file] = content
