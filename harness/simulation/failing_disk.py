"""Gives one process a view of a simulated disk on which every call can fail, with every error of its system calls.

``call_sites`` chooses the errors. A lack of space has call names of its own, such as ``space.write`` next to
``disk.write``, because the product must survive it, and so each site needs both kinds. ENOENT and EEXIST are never
invented: they would lie about the disk's content.

Checks use the ``SimulatedDisk`` itself, where no error is injected.
"""

import errno
import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

from telegraft.harness.simulation.call_sites import CallSites
from telegraft.harness.simulation.disk import SimulatedDisk, SimulatedFile, SimulatedLock

LATE = "EIO after its effect"
NO_SPACE = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)

_LOOKUP = ("EIO", "EACCES", "ENOMEM", "ESTALE")
_OPEN = (*_LOOKUP, "EMFILE", "ENFILE")
_CHANGE = (*_LOOKUP, "EROFS", "EPERM", LATE)
_WRITE = ("EIO", "EROFS", "EPERM", LATE)
_FULL = ("ENOSPC", "EDQUOT")


class CallErrors(NamedTuple):
    failures: tuple[str, ...] = ()
    no_space: tuple[str, ...] = ()


ERRORS = {
    "list_directory": CallErrors(_OPEN),
    "make_directory": CallErrors((*_CHANGE, "EMLINK"), _FULL),
    "remove_tree": CallErrors((*_CHANGE, "EBUSY")),
    "read_file": CallErrors(_OPEN),
    "read_at": CallErrors(_OPEN),
    "file_size": CallErrors(_LOOKUP),
    "file_id": CallErrors(_LOOKUP),
    "open_file": CallErrors((*_OPEN, "EROFS", "EPERM")),
    "create": CallErrors((*_CHANGE, "EMFILE", "ENFILE"), _FULL),
    "rename": CallErrors((*_CHANGE, "EBUSY"), _FULL),
    "remove": CallErrors((*_CHANGE, "EBUSY"), _FULL),  # with copy-on-write, a removal needs space
    "sync_directory": CallErrors((*_OPEN, "EROFS", "EINVAL"), _FULL),
    "lock": CallErrors((*_OPEN, "EROFS", "ENOLCK"), _FULL),
    "write": CallErrors(_WRITE, (*_FULL, "EFBIG")),
    "truncate": CallErrors(_WRITE, _FULL),
    "allocate": CallErrors(_WRITE, (*_FULL, "EFBIG")),
    "sync": CallErrors(("EIO", "EROFS", LATE), _FULL),
    "close": CallErrors((LATE,)),  # the descriptor is released in any case
    # These are hints, which never fail.
    "read_ahead": CallErrors(),
    "write_ahead": CallErrors(),
    "write_back": CallErrors(),
}
"""The errors of each method of ``Disk`` and ``DiskFile``. ``create`` is ``open_file`` of a new file."""


class FailedCall(NamedTuple):
    """A call that has raised an injected error or has found the disk full."""

    call: str
    path: Path
    error: OSError

    @property
    def lacks_space(self) -> bool:
        return self.error.errno in NO_SPACE

    @property
    def is_fatal(self) -> bool:
        """Whether a node may stop. It must wait for space, unless it cannot free any or a sync has lost data."""
        if not self.lacks_space:
            return True
        if self.call == "sync":
            return self.path.suffix == ".segment"
        if self.call == "remove":
            return self.path.suffix != ".segment"
        return self.call in ("sync_directory", "truncate")

    def __str__(self) -> str:
        return f"{errno.errorcode[self.error.errno or 0]} from {self.call} of {self.path.name}"


class FailingDisk:
    """Implements ``Disk`` for one process, and records its errors and open files."""

    def __init__(self, disk: SimulatedDisk, call_sites: CallSites, random: Random) -> None:
        self.disk = disk
        self.random = random
        self.failed_calls: list[FailedCall] = []
        self.open_files: list[FailingFile] = []
        self.on_failed_read: list[Callable[[Path, int], None]] = []
        """Observers of the path and the offset of each ``read_at`` that gets an injected error."""
        self._call_sites = call_sites

    def list_directory(self, path: Path) -> list[str]:
        return self.call("list_directory", path, self.disk.list_directory, path)

    def make_directory(self, path: Path) -> None:
        self.call("make_directory", path, self.disk.make_directory, path)

    def read_file(self, path: Path) -> bytes:
        return self.call("read_file", path, self.disk.read_file, path)

    def read_ahead(self, path: Path) -> None:
        self.disk.read_ahead(path)

    def read_at(self, path: Path, offset: int, size_bytes: int) -> bytes:
        try:
            return self.call("read_at", path, self.disk.read_at, path, offset, size_bytes)
        except OSError as error:
            if self.failed_calls and self.failed_calls[-1].error is error:
                for observer in self.on_failed_read:
                    observer(path, offset)
            raise

    def file_size(self, path: Path) -> int:
        return self.call("file_size", path, self.disk.file_size, path)

    def file_id(self, path: Path) -> object:
        return self.call("file_id", path, self.disk.file_id, path)

    def open_file(self, path: Path, *, create: bool = False) -> FailingFile:
        file = self.call("create" if create else "open_file", path, lambda: self.disk.open_file(path, create=create))
        self.open_files.append(FailingFile(self, path, file))
        return self.open_files[-1]

    def rename(self, old: Path, new: Path) -> None:
        self.call("rename", old, self.disk.rename, old, new)
        for file in self.open_files:
            if file.path == old:
                file.path = new

    def remove(self, path: Path) -> None:
        self.call("remove", path, self.disk.remove, path)

    def remove_tree(self, path: Path) -> None:
        self.call("remove_tree", path, self.disk.remove_tree, path)

    def sync_directory(self, path: Path) -> None:
        self.call("sync_directory", path, self.disk.sync_directory, path)

    def lock(self, path: Path) -> SimulatedLock:
        return self.call("lock", path, self.disk.lock, path)

    def call[T](self, name: str, path: Path, function: Callable[..., T], *arguments: Any) -> T:
        """Call a method of the disk or of a file, unless an error is drawn for it."""
        try:
            if self._call_sites.armings and (code := self._draw(name, path)):
                with suppress(OSError):
                    self._take_partial_effect(name, code, function, arguments)
                self.disk.failures += 1
                number = getattr(errno, code.split()[0])
                raise OSError(number, os.strerror(number), str(path))
            return function(*arguments)
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.EEXIST, errno.EBADF, errno.EISDIR, errno.ENOTDIR):
                self.failed_calls.append(FailedCall(name, path, error))
            raise

    def _draw(self, name: str, path: Path) -> str:
        errors = ERRORS[name]
        if code := self._call_sites.draw(f"disk.{name}", errors.failures, path):
            return code
        # A call that has nothing to do needs no space.
        if name == "remove" and not self.disk.exists(path):
            return ""
        if name == "make_directory" and self.disk.exists(path):
            return ""
        return self._call_sites.draw(f"space.{name}", errors.no_space, path)

    def _take_partial_effect(
        self, name: str, code: str, function: Callable[..., object], arguments: tuple[Any, ...]
    ) -> None:
        if code == LATE:
            function(*arguments)
        elif name == "write":
            offset, data = arguments
            lost_bytes = self.random.choice((1, len(data), self.random.randint(0, len(data))))
            function(offset, data[: len(data) - lost_bytes])
        elif name == "allocate":
            function(self.random.randrange(arguments[0]))
        elif name == "sync":
            self.disk.fail_nth_sync(1)
            function()


class FailingFile:
    """An open file of a ``FailingDisk``."""

    def __init__(self, disk: FailingDisk, path: Path, file: SimulatedFile) -> None:
        self.path = path
        self.file_id = file.file_id
        self._disk = disk
        self._file = file

    def write(self, offset: int, data: bytes) -> None:
        self._disk.call("write", self.path, self._file.write, offset, data)

    def truncate(self, size_bytes: int) -> None:
        self._disk.call("truncate", self.path, self._file.truncate, size_bytes)

    def allocate(self, size_bytes: int) -> None:
        self._disk.call("allocate", self.path, self._file.allocate, size_bytes)

    def write_ahead(self, offset: int, size_bytes: int) -> None:
        self._file.write_ahead(offset, size_bytes)

    def write_back(self) -> None:
        self._file.write_back()

    def sync(self) -> None:
        self._disk.call("sync", self.path, self._file.sync)

    def close(self) -> None:
        if self not in self._disk.open_files:
            raise SystemError(f"{self.path} is closed twice, although its descriptor may be another file's by now")
        self._disk.open_files.remove(self)
        self._disk.call("close", self.path, self._file.close)
