"""The synchronous disk interface, its durability guarantees, and its implementation on real files.

All persistent data goes through ``Disk`` and ``DiskFile``. Tests substitute a simulated disk that loses and tears
writes, fails and fills up. All operations block (call them from a worker thread) and raise ``OSError``. As in POSIX:

- Data is durable once ``DiskFile.sync`` returns. Before that, a crash may leave any mix of old and new bytes.
- A file's name is durable only after ``Disk.sync_directory`` on its directory.
- ``rename`` is atomic: after a crash, the name refers to the old file or the new one.
- After a failed ``write`` or ``sync``, all bytes since the last successful ``sync`` are in an unknown state, even if a
  later ``sync`` succeeds: the kernel may have dropped the dirty pages.

*Read-ahead.* Touching newly allocated memory is as slow as reading from a fast disk. So a thread reads the next segment
while the caller decodes the current one, and the memory of decoded segments is reused for entries. This needs one heap
for all threads (``mallopt``; otherwise opening takes 1.4 times as long). The caller must hold each file's content until
the next is read, or the following file would take the memory meant for entries.
"""

import ctypes
import errno
import fcntl
import os
import shutil
import signal
import sys
from contextlib import suppress
from pathlib import Path
from threading import Thread
from typing import Protocol

from telegraft.impl.storage.errors import is_out_of_space

#: Chat logs are private: only the account that runs the node may read them.
FILE_MODE = 0o600
DIRECTORY_MODE = 0o700

ZEROS_BYTES = 128 * 1024
"""The size of the writes that fill a new file. Linux caches the file in units of this size (folios), and each later
write and sync visits all blocks of its unit: with 1 MiB, a small one takes a fifth more CPU time."""

FREE_STEP_BYTES = 16 * 1024 * 1024
"""The disk space that is freed at a time. Freeing a gigabyte at once can delay other files' syncs by 300 ms."""

_LIBC = ctypes.CDLL(None)

_SYNC_FILE_RANGE_WRITE = 2

_M_ARENA_MAX = -8
"""A parameter of glibc's ``mallopt``: the number of heaps that threads share."""


class AlreadyLocked(Exception):
    """Another process holds the lock. ``holder`` is the text it wrote into the lock file, if any."""

    def __init__(self, path: Path, holder: str) -> None:
        super().__init__(f"{path} is locked{f' by {holder}' if holder else ''}")
        self.path = path
        self.holder = holder


class DiskFile(Protocol):
    """An open file that can be written. All offsets and sizes are in bytes."""

    file_id: object
    """What ``Disk.file_id`` returns for a path that names this file."""

    def write(self, offset: int, data: bytes) -> None:
        """Write all of ``data`` at ``offset``, growing the file if needed. It is durable only after ``sync``."""
        ...

    def truncate(self, size_bytes: int) -> None:
        """Shorten the file to ``size_bytes``. The change is durable only after ``sync``."""
        ...

    def allocate(self, size_bytes: int) -> None:
        """Extend an empty file with zeros, and reserve their space, so that later writes need no more.

        Not durable yet. On a full disk this fails after adding an unknown number of zeros.
        """
        ...

    def write_ahead(self, offset: int, size_bytes: int) -> None:
        """Hint that this allocated part, which must hold only zeros, is about to get many small writes. Never fails."""
        ...

    def write_back(self) -> None:
        """Hint that the file's unsynced data can go to the disk now, which shortens a later ``sync``. Never fails."""
        ...

    def sync(self) -> None:
        """Make all writes and truncations so far durable (fdatasync)."""
        ...

    def close(self) -> None:
        """Close the file without syncing it."""
        ...


class DiskLock(Protocol):
    def release(self) -> None:
        """Release the lock. The operating system also releases it when the process ends."""
        ...


class Disk(Protocol):
    def list_directory(self, path: Path) -> list[str]:
        """Return the sorted names in a directory. Raises ``FileNotFoundError``."""
        ...

    def make_directory(self, path: Path) -> None:
        """Create a directory whose parent exists. Raises ``FileExistsError``."""
        ...

    def read_file(self, path: Path) -> bytes:
        """Return the content of a file. Raises ``FileNotFoundError``."""
        ...

    def read_ahead(self, path: Path) -> None:
        """Hint that this file will be read next and will not change until then, so that it can be prefetched."""
        ...

    def read_at(self, path: Path, offset: int, size_bytes: int) -> bytes:
        """Read ``size_bytes`` from ``offset``, fewer only at the end of the file. Raises ``FileNotFoundError``."""
        ...

    def file_size(self, path: Path) -> int:
        """Return the size of a file in bytes. Raises ``FileNotFoundError``."""
        ...

    def file_id(self, path: Path) -> object:
        """Return a value that tells this file from all others that exist or are open. Raises ``FileNotFoundError``."""
        ...

    def open_file(self, path: Path, *, create: bool = False) -> DiskFile:
        """Open an existing file for writing, or with ``create`` a new one (``FileExistsError`` if it exists)."""
        ...

    def rename(self, old: Path, new: Path) -> None:
        """Give a file another name in the same directory, atomically replacing what had that name.

        A file or directory may also move to another directory of the same file system, where the name must be free.
        """
        ...

    def remove(self, path: Path) -> None:
        """Remove a file. Raises ``FileNotFoundError``."""
        ...

    def remove_tree(self, path: Path) -> None:
        """Remove a file, or a directory with all that it holds. Raises ``FileNotFoundError``."""
        ...

    def sync_directory(self, path: Path) -> None:
        """Make the creation, renaming and removal of this directory's files and subdirectories durable."""
        ...

    def lock(self, path: Path) -> DiskLock:
        """Lock a file exclusively without waiting, creating it if needed.

        Raises ``AlreadyLocked`` if another process, or another caller in this one, holds the lock.
        """
        ...


def find_file(disk: Disk, path: Path) -> object:
    """Return the id of the file at ``path``, or None if there is none. Raises ``OSError`` if the disk does not tell."""
    try:
        return disk.file_id(path)
    except FileNotFoundError, NotADirectoryError:
        return None


def file_exists(path: Path) -> bool:
    """Like ``Path.exists``, which takes every error for absence. Raises ``OSError``."""
    return find_file(RealDisk(), path) is not None


def sync_output_directory(disk: Disk, path: Path) -> None:
    """Sync a directory that a command has written to, unless it cannot be read or its file system has no such call."""
    try:
        disk.sync_directory(path)
    except OSError as error:
        if error.errno not in (errno.EINVAL, errno.ENOTSUP, errno.ENOSYS, errno.EBADF, errno.EACCES, errno.EPERM):
            raise


def full_sync(descriptor: int) -> None:
    """Make a file or directory durable. Use it instead of ``os.fsync``, which on macOS stops at the drive's cache."""
    if sys.platform == "darwin":
        try:
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
            return
        except OSError as error:
            # Network file systems may lack the request. After any other error, a second sync would prove nothing.
            if error.errno not in (errno.ENOTSUP, errno.ENOTTY, errno.EINVAL):
                raise
    os.fsync(descriptor)


class RealFile:
    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        status = os.fstat(descriptor)
        self.file_id: object = (status.st_dev, status.st_ino)

    def write(self, offset: int, data: bytes) -> None:
        written = os.pwrite(self._descriptor, data, offset)
        while written < len(data):  # the system may write only a part, for example near a full disk
            written += os.pwrite(self._descriptor, data[written:], offset + written)

    def truncate(self, size_bytes: int) -> None:
        os.ftruncate(self._descriptor, size_bytes)

    def allocate(self, size_bytes: int) -> None:
        if hasattr(os, "posix_fallocate"):  # reserves all the space, or fails before anything is written
            os.posix_fallocate(self._descriptor, 0, size_bytes)
            return
        for offset in range(0, size_bytes, ZEROS_BYTES):
            self.write(offset, bytes(min(ZEROS_BYTES, size_bytes - offset)))

    def write_ahead(self, offset: int, size_bytes: int) -> None:
        # The first write to a merely reserved block changes metadata, which fdatasync has to flush. With the zeros
        # written now, one sync does that for all of these blocks.
        with suppress(OSError):
            os.pwrite(self._descriptor, bytes(size_bytes), offset)

    def write_back(self) -> None:
        with suppress(AttributeError):  # only Linux has the call; ``sync`` reports the errors of the writes
            whole = ctypes.c_int64(0)
            _LIBC.sync_file_range(self._descriptor, whole, whole, _SYNC_FILE_RANGE_WRITE)

    def sync(self) -> None:
        if sys.platform == "darwin":  # which has no fdatasync
            full_sync(self._descriptor)
        else:
            os.fdatasync(self._descriptor)

    def close(self) -> None:
        os.close(self._descriptor)


class RealLock:
    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor

    def release(self) -> None:
        os.close(self._descriptor)


class RealDisk:
    """The implementation of ``Disk`` on the operating system's file system."""

    def __init__(self) -> None:
        self._ahead: dict[Path, _ReadAhead] = {}

    def list_directory(self, path: Path) -> list[str]:
        return sorted(os.listdir(path))

    def make_directory(self, path: Path) -> None:
        os.mkdir(path, DIRECTORY_MODE)

    def read_file(self, path: Path) -> bytes:
        ahead = self._ahead.pop(path, None)
        content = ahead.content() if ahead is not None else None
        return path.read_bytes() if content is None else content

    def read_ahead(self, path: Path) -> None:
        # POSIX_FADV_WILLNEED does not help: on Linux it blocks about as long as the read itself.
        _share_one_heap()
        self._ahead = {}
        with suppress(OSError, RuntimeError):  # ``read_file`` then reads the file itself
            self._ahead[path] = _ReadAhead(path)

    def read_at(self, path: Path, offset: int, size_bytes: int) -> bytes:
        with path.open("rb", buffering=0) as file:
            file.seek(offset)
            chunks = []
            while size_bytes and (chunk := file.read(size_bytes)):
                chunks.append(chunk)
                size_bytes -= len(chunk)
            return b"".join(chunks)

    def file_size(self, path: Path) -> int:
        return path.stat().st_size

    def file_id(self, path: Path) -> object:
        status = os.stat(path)
        return status.st_dev, status.st_ino

    def open_file(self, path: Path, *, create: bool = False) -> RealFile:
        flags = os.O_RDWR | os.O_CLOEXEC | (os.O_CREAT | os.O_EXCL if create else 0)
        return RealFile(os.open(path, flags, FILE_MODE))

    def rename(self, old: Path, new: Path) -> None:
        os.replace(old, new)

    def remove(self, path: Path) -> None:
        descriptor = _open_if_large(path)
        if descriptor is None:
            os.unlink(path)
            return

        try:
            os.unlink(path)
            if _is_last_reference(descriptor):
                sync_output_directory(self, path.parent)  # or a crash could bring the file back shortened
                _free_in_steps(descriptor)
        finally:
            os.close(descriptor)

    def remove_tree(self, path: Path) -> None:
        if path.is_dir():
            shutil.rmtree(path)
        else:
            self.remove(path)

    def sync_directory(self, path: Path) -> None:
        descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            full_sync(descriptor)
        finally:
            os.close(descriptor)

    def lock(self, path: Path) -> RealLock:
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, FILE_MODE)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            try:
                os.ftruncate(descriptor, 0)
                os.pwrite(descriptor, f"pid {os.getpid()}".encode(), 0)
            except OSError as error:
                if not is_out_of_space(error):  # the lock holds without this text
                    raise
        except BlockingIOError:
            holder = os.pread(descriptor, 64, 0).decode(errors="replace")
            os.close(descriptor)
            raise AlreadyLocked(path, holder) from None
        except BaseException:
            os.close(descriptor)
            raise
        return RealLock(descriptor)


def _open_if_large(path: Path) -> int | None:
    """Return a descriptor of a writable file that is worth freeing in steps, or else None."""
    with suppress(OSError):
        if os.lstat(path).st_size > 2 * FREE_STEP_BYTES:
            return os.open(path, os.O_RDWR | os.O_CLOEXEC | os.O_NOFOLLOW)
    return None


def _is_last_reference(descriptor: int) -> bool:
    """Return whether a file certainly has no name and no other reader, such as a program that is copying it."""
    if sys.platform == "linux":
        with suppress(OSError):
            fcntl.fcntl(descriptor, fcntl.F_SETSIG, signal.SIGURG)  # the default for a broken lease ends the process
            fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_WRLCK)  # fails if the file is open elsewhere
            return os.fstat(descriptor).st_nlink == 0
    return False


def _free_in_steps(descriptor: int) -> None:
    with suppress(OSError):  # closing the file frees the rest
        for size_bytes in reversed(range(0, os.fstat(descriptor).st_size, FREE_STEP_BYTES)):
            os.ftruncate(descriptor, size_bytes)
            full_sync(descriptor)


def _share_one_heap() -> None:
    """Make new threads allocate from the heap of the main thread. Only glibc gives them heaps of their own."""
    with suppress(AttributeError):
        _LIBC.mallopt(_M_ARENA_MAX, 1)


class _ReadAhead:
    """Reads one file in a background thread. The constructor raises ``OSError``, or ``RuntimeError`` without one."""

    def __init__(self, path: Path) -> None:
        self._content: bytes | None = None
        self._descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        self._thread = Thread(target=self._read, name=f"read ahead {path.name}", daemon=True)
        try:
            self._size_bytes = os.fstat(self._descriptor).st_size
            self._thread.start()  # returns once the thread releases the GIL: it has its buffer and waits for the disk
        except OSError, RuntimeError:
            os.close(self._descriptor)
            raise

    def _read(self) -> None:
        """Read the file in one system call, because this thread waits a long time for the GIL after each call."""
        try:
            with suppress(OSError):
                content = os.read(self._descriptor, self._size_bytes)
                if len(content) == self._size_bytes:
                    self._content = content
        finally:
            os.close(self._descriptor)

    def content(self) -> bytes | None:
        """Wait for the content. Return None if the read failed; ``read_file`` then repeats it."""
        self._thread.join()
        return self._content
