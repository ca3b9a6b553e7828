"""Gives the tracer its own reference to a file that a traced program uses."""

import errno
import fcntl
import os
import stat
import sys
from contextlib import suppress
from functools import cached_property
from pathlib import Path

from telegraft.harness.cluster.tracer.files.file_tree import Entry, attributes_of, file_system_type, identify

FS_IOC_GETFLAGS = 0x80086601
FS_SYNC_FL = 0x8
FS_DIRSYNC_FL = 0x10000

MEMORY_FILE_SYSTEMS = frozenset({0x01021994, 0x858458F6, 0x958458F6})  # tmpfs, ramfs, hugetlbfs

PROC_FILE_SYSTEM = 0x9FA0
KERNEL_FILE_SYSTEMS = frozenset(
    {PROC_FILE_SYSTEM, 0x62656572, 0x27E0EB, 0x63677270, 0x64626720, 0x74726163, 0x09041934}
)
"""Their files store nothing: proc, sysfs, cgroup, cgroup2, debugfs, tracefs and anonymous inodes."""


class OpenFile:
    """A file, whatever names it has or loses. The constructor raises ``OSError``.

    The descriptor is closed with the last reference, since calls in progress and records of writes share it.
    """

    _handle = -1

    def __init__(self, path: Path | str, *, follows_link: bool = True) -> None:
        self._handle = os.open(path, os.O_PATH if follows_link else os.O_PATH | os.O_NOFOLLOW)
        self.link = f"/proc/self/fd/{self._handle}"
        """A path that always leads to this file."""
        self.id = identify(self._handle)
        self.mode = self.status().st_mode

    def __del__(self) -> None:
        if self._handle >= 0:
            os.close(self._handle)

    def identify_again(self) -> None:
        """Call this after a change. An overlay copies a file at its first one, which gives it a new birth time."""
        self.id = identify(self._handle)

    def status(self) -> os.stat_result:
        return os.fstat(self._handle)

    def entry(self) -> Entry:
        status = self.status()
        owner = (status.st_uid, status.st_gid)
        attributes = attributes_of(self.link, follows_link=True)
        target = os.readlink("", dir_fd=self._handle) if stat.S_ISLNK(self.mode) else ""
        return Entry(self.id, status.st_mode, owner, attributes, target, status.st_rdev, status.st_mtime_ns)

    @property
    def name(self) -> str:
        """The current absolute path, without symbolic links, in the mount namespace in which it was opened."""
        return os.readlink(self.link)

    @cached_property
    def file_system(self) -> int:
        return file_system_type(self.link)

    def is_below(self, directory: Path) -> bool:
        """Return whether the file was opened as ``directory`` or by a name that it still has below it."""
        return self.path_below(directory) is not None

    def path_below(self, directory: Path) -> str | None:
        """Return the tracer's path for such a name. A node's volume ``/data`` is ``data`` in its directory."""
        name = self.name
        if f"{name}/".startswith(f"{directory}/"):
            return name if self.is_at(name) else None

        in_volume = f"{directory}{name}"
        with suppress(FileNotFoundError, NotADirectoryError):  # another thread has renamed it
            if self.is_at(in_volume) and OpenFile(in_volume).name == in_volume:  # not by a link that leads outside
                return in_volume
        return None

    def is_at(self, path: str) -> bool:
        """Return whether the tracer finds this file at a path. Another mount namespace has other files there."""
        try:
            return os.path.samestat(os.lstat(path), self.status())
        except OSError:
            return False

    def has_sync_attribute(self) -> bool:
        """Return whether ``chattr +S`` or ``+D`` makes changes to this file or directory synchronous."""
        if not stat.S_ISREG(self.mode) and not stat.S_ISDIR(self.mode):
            return False
        try:
            descriptor = os.open(self.link, os.O_RDONLY | os.O_NONBLOCK)
        except PermissionError, BlockingIOError:  # write-only, or leased
            return False

        try:
            flags = fcntl.ioctl(descriptor, FS_IOC_GETFLAGS, bytes(4))
        except OSError as error:
            if error.errno not in (errno.ENOTTY, errno.ENOTSUP, errno.EINVAL, errno.ENOSYS):
                raise
            return False
        finally:
            os.close(descriptor)
        return bool(int.from_bytes(flags, sys.byteorder) & (FS_SYNC_FL | FS_DIRSYNC_FL))
