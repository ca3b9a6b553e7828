"""Notices when a file that was truncated to nothing is closed, since ext4 flushes its new data only then.

Any process's close counts, even that of a reader (``ext4_release_file``). inotify reports the same moment, and unlike
a seccomp filter it also sees the closes in an exit or an exec. It does not tell who has closed a file, so the tracer
must announce its own reads. Before Linux 6.10 it also reports the tracer's ``O_PATH`` descriptors. The data is then
flushed too early, which the kernel's write-back can do as well.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from telegraft.harness.cluster.tracer.files.file_tree import EVENTS_DROPPED, FileId, Inotify
from telegraft.harness.cluster.tracer.files.open_file import OpenFile

IN_CLOSE_WRITE = 0x08
IN_CLOSE_NOWRITE = 0x10
IN_Q_OVERFLOW = 0x4000

ANY_CLOSE = IN_CLOSE_WRITE | IN_CLOSE_NOWRITE


class EmptiedFiles:
    def __init__(self) -> None:
        self._events: Inotify | None = None  # a user has few of these, and most nodes need none
        self._watched: dict[int, FileId] = {}
        self._closed: set[FileId] = set()

    def add(self, file: OpenFile) -> bool:
        """Wait for the next close of a file. Return False if it cannot be watched."""
        try:
            self._events = self._events or Inotify()
            self._watched[self._events.watch(file.link, ANY_CLOSE)] = file.id
        except OSError:
            return False
        return True

    def take_closed(self) -> set[FileId]:
        """Return the files that have been closed since the last call. They are no longer watched."""
        self._read_events(ANY_CLOSE)
        closed = self._closed
        self._closed = set()
        return closed

    @contextmanager
    def reading(self) -> Iterator[None]:
        """Ignore the files that the block opens for reading, and closes."""
        self._read_events(ANY_CLOSE)
        try:
            yield
        finally:
            self._read_events(IN_CLOSE_WRITE)

    def _read_events(self, closes: int) -> None:
        if self._events is None or not self._watched:
            return
        watches = {watch for watch, _ in self._events.take_events(closes | IN_Q_OVERFLOW)}
        for watch in list(self._watched) if EVENTS_DROPPED in watches else watches & self._watched.keys():
            self._closed.add(self._watched.pop(watch))
            self._events.unwatch(watch)

    def close(self) -> None:
        if self._events is not None:
            self._events.close()
        self._events = None
