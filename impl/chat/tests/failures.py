"""Decides which of a replica's calls fail: those of SQLite, of the file system, and to a separate process."""

import errno
import sys
import traceback
from collections import Counter, deque
from contextlib import ExitStack, contextmanager
from itertools import islice
from pathlib import Path
from typing import NamedTuple
from unittest.mock import patch

from telegraft.impl.chat.store.snapshots import NEW_SUFFIX
from telegraft.impl.storage.disk import RealDisk, RealFile

DEATH = "machine."
"""Begins the names of the calls at which a separate process can die."""

CLEANUPS = (".rollback", "file.remove")
SITE_FRAMES = 3


class Injected(NamedTuple):
    call: str
    error: str


class Failures:
    """Stands in for the simulator's ``CallSites``. It fails the calls in ``schedule``."""

    def __init__(self):
        self.schedule = deque()
        """For each of the next calls, None or a number that selects its error."""
        self.injected = []
        """The errors since ``armed`` was last entered."""
        self.total = 0
        self.armings = []

    @contextmanager
    def armed(self, on_error):
        self.injected = []
        self.armings.append(on_error)
        try:
            yield
        finally:
            self.armings.clear()

    def draw(self, call, errors, path=None):
        if not self.armings or not errors:
            return ""
        # If one operation had both a death and an error, its outcome could not be attributed.
        if self.injected and self.injected[0].call.startswith(DEATH) != call.startswith(DEATH):
            return ""
        number = self._select(call, errors)
        if number is None:
            return ""

        injected = Injected(call, errors[number % len(errors)])
        self.injected.append(injected)
        self.total += 1
        self.armings[0](injected)
        return injected.error

    def _select(self, call, errors):
        return self.schedule.popleft() if self.schedule else None


class EverySite(Failures):
    """Fails each place that makes one of ``calls``: with each of its errors, or with one, which they take in turn."""

    def __init__(self, *, with_each_error):
        super().__init__()
        self.calls = ()
        self._with_each_error = with_each_error
        self._by_site = Counter()
        self._by_call = Counter()

    def _select(self, call, errors):
        if not call.startswith(self.calls) or (self.injected and not call.endswith(CLEANUPS)):
            return None
        site = (call, *islice(_product_lines(), SITE_FRAMES))
        if self._by_site[site] >= (len(errors) if self._with_each_error else 1):
            return None
        self._by_site[site] += 1
        self._by_call[call] += 1
        return self._by_site[site] if self._with_each_error else self._by_call[call]


def _product_lines():
    for frame, line in traceback.walk_stack(sys._getframe()):
        module = frame.f_globals["__name__"]
        if module.startswith("telegraft.impl.") and ".tests." not in module:
            yield module, line


class FileOperations:
    """Fails the operations on SQLite's files that do not go through SQLite, and checks their order."""

    def __init__(self, failures):
        self.has_unsynced_names = False
        self._failures = failures
        self._last_synced_id = None

    @contextmanager
    def observed(self):
        with ExitStack() as patches:
            for kind, name, observe in (
                (RealDisk, "rename", self._on_rename),
                (RealDisk, "remove", self._on_remove),
                (RealDisk, "sync_directory", self._on_directory_sync),
                (RealFile, "sync", self._on_sync),
            ):
                patches.enter_context(patch.object(kind, name, self._wrapped(getattr(kind, name), observe)))
            yield self

    def _wrapped(self, method, observe):
        def call(*arguments):
            if name := self._failures.draw(f"file.{method.__name__}", ("EIO", "ENOSPC")):
                raise OSError(getattr(errno, name), name)
            observe(*arguments)
            method(*arguments)

        return call

    def _on_sync(self, file):
        self._last_synced_id = file.file_id

    def _on_directory_sync(self, disk, path):
        self.has_unsynced_names = False

    def _on_remove(self, disk, path):
        self.has_unsynced_names = True  # even if the file is missing: SQLite may just have removed it

    def _on_rename(self, disk, old, new):
        if old.suffix == NEW_SUFFIX:
            assert disk.file_id(old) == self._last_synced_id, "an unsynced database replaces the state"
            assert not Path(f"{new}-wal").exists()
            assert not self.has_unsynced_names, "a power loss could leave the old -wal file with the new state"
        self.has_unsynced_names = True
