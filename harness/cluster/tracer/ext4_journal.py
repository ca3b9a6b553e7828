"""Tracks what ext4 makes durable beyond the promises of fsync(2), with data=ordered and auto_da_alloc.

A sync that has metadata to write commits the journal. That saves all earlier changes of names, metadata and explicit
sizes, and the data of files that have replaced others by a rename or a truncation. The journal's timer commits too,
after 5 s, whereas other data follows only after 30 s. So a power loss may find new names without their data.

An ``fdatasync``, ``msync`` or ``O_DSYNC`` write that only overwrites existing data commits nothing.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from harness.cluster.tracer.file_tree import Content, FileId


class Extra(NamedTuple):
    """Something of a file that the next commit saves."""

    number: int  # its place among the node's writes and syncs
    size: int | None  # None for all of its data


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

    def flushes(self, file: FileId) -> bool:
        """Return whether the next commit saves all data of this file."""
        return file in self._extras and self._extras[file].size is None

    def note_size(self, file: FileId, size: int, number: int) -> None:
        if file not in self._extras or self._extras[file].size is not None:
            self._extras[file] = Extra(number, size)

    def note_sync(self, file: FileId) -> None:
        """Note that a sync of a file has returned, which outdates the copies of commits in progress."""
        if file in self._extras:
            self._extras[file] = Extra(*self._extras[file])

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
            content = self._latest(file) if extra.size is None else self.content(file).resized(extra.size)
            if content is None:
                del self._extras[file]
            else:
                contents[file] = (extra, content)
        return Commit(number, contents)

    def finish_commit(self, commit: Commit) -> None:
        self.committed = max(self.committed, commit.number)
        for file, (extra, content) in commit.contents.items():
            if self._extras.get(file) is not extra:
                continue
            self.contents[file] = content
            if content.size or extra.size is not None:  # an emptied file is flushed once it has its new data
                del self._extras[file]
