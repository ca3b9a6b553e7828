"""Copies the names and the file contents of a directory tree into memory, and writes them back."""

from __future__ import annotations

import ctypes
import errno
import os
import stat
import struct
import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import NamedTuple

BLOCK_BYTES = 256 * 1024
"""The unit in which files are read."""

PAGE_BYTES = 4096
"""The unit in which a write reaches the disk or is lost."""

ZERO_BLOCK = bytes(BLOCK_BYTES)

CLOCK_REALTIME_COARSE = 5
AT_FDCWD = -100
AT_SYMLINK_NOFOLLOW = 0x100
AT_EMPTY_PATH = 0x1000
STATX_ALL = 0xFFF
STATX_BTIME = 0x800
STATX = struct.Struct("=I16xIIH2xQ40xqI164x")  # mask, uid, gid, mode, inode, birth in s and ns
NAME_EVENTS = 0x3C4  # IN_ATTRIB, IN_MOVED_FROM, IN_MOVED_TO, IN_CREATE and IN_DELETE


class FileId(NamedTuple):
    """Identifies a file across renames. Inode numbers alone do not, since they are reused."""

    inode: int
    born_ns: int


class Entry(NamedTuple):
    """What a name refers to."""

    file: FileId
    mode: int
    owner: tuple[int, int]
    link_target: str = ""


Tree = dict[Path, Entry]
"""The directories, regular files and symbolic links below a directory, parents first."""


@dataclass
class Content:
    """The bytes of a file, as blocks by offset. Whatever no block covers is zero."""

    size: int = 0
    blocks: dict[int, bytes] = field(default_factory=dict)

    def page(self, offset: int) -> bytes:
        within = offset % BLOCK_BYTES
        return self.blocks.get(offset - within, b"")[within : within + PAGE_BYTES].ljust(PAGE_BYTES, b"\0")

    def pages_unlike(self, other: Content) -> list[int]:
        """Return the offsets of the pages that differ, in order."""
        blocks = sorted(at for at in self.blocks | other.blocks if self.blocks.get(at) != other.blocks.get(at))
        pages = (offset for at in blocks for offset in range(at, at + BLOCK_BYTES, PAGE_BYTES))
        return [offset for offset in pages if self.page(offset) != other.page(offset)]

    def with_pages(self, other: Content, offsets: list[int], size: int) -> Content:
        """Return a copy of the given size that has ``other``'s pages at these offsets."""
        starts = {offset - offset % BLOCK_BYTES for offset in offsets}
        blocks = {at: bytearray(self.blocks.get(at, b"").ljust(BLOCK_BYTES, b"\0")) for at in starts}
        for offset in offsets:
            within = offset % BLOCK_BYTES
            blocks[offset - within][within : within + PAGE_BYTES] = other.page(offset)
        return Content(size, self.blocks | {at: bytes(block[: size - at]) for at, block in blocks.items()})


@cache
def _libc() -> ctypes.CDLL:
    return ctypes.CDLL(None, use_errno=True)


def _checked(result: int, subject: object) -> int:
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), str(subject))
    return result


def file_clock_ns() -> int:
    """Return the time of the clock that gives files their birth times. It ticks every 1 to 10 ms."""
    return time.clock_gettime_ns(CLOCK_REALTIME_COARSE)


def entry_of(file: Path | int) -> Entry:
    """Describe a path or an open descriptor. Raises ``OSError``."""
    found = ctypes.create_string_buffer(STATX.size)
    where = (file, b"", AT_EMPTY_PATH) if isinstance(file, int) else (AT_FDCWD, bytes(file), AT_SYMLINK_NOFOLLOW)
    _checked(_libc().statx(*where, STATX_ALL, found), file)
    mask, user, group, mode, inode, born_s, born_ns = STATX.unpack(found)
    target = os.readlink(file) if isinstance(file, Path) and stat.S_ISLNK(mode) else ""
    return Entry(FileId(inode, born_s * 10**9 + born_ns if mask & STATX_BTIME else 0), mode, (user, group), target)


def read_blocks(descriptor: int, size: int) -> Iterator[tuple[int, bytes]]:
    """Yield a file's blocks with their offsets, without reading holes or space that is only reserved."""
    os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_RANDOM)  # reserved space counts as data once it is read ahead
    at = 0
    try:
        while at < size:
            at = os.lseek(descriptor, at, os.SEEK_DATA)
            end = min(os.lseek(descriptor, at, os.SEEK_HOLE), size)
            at -= at % BLOCK_BYTES
            while at < end:
                yield at, os.pread(descriptor, min(BLOCK_BYTES, size - at), at)
                at += BLOCK_BYTES
    except OSError as error:
        if error.errno != errno.ENXIO:  # no more data
            raise


class TreeWatcher:
    """Lists a directory tree, and tells whether a name in it has changed since (with inotify)."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._events = _checked(_libc().inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC), "inotify")

    def scan(self) -> Tree:
        tree: Tree = {}
        directories = [self._root]
        for directory in directories:  # the list grows during the loop
            with suppress(FileNotFoundError, NotADirectoryError):  # removed meanwhile, which ``has_changed`` reports
                _checked(_libc().inotify_add_watch(self._events, bytes(directory), NAME_EVENTS), directory)
                for path in sorted(directory.iterdir()):
                    with suppress(FileNotFoundError):
                        entry = entry_of(path)
                        if stat.S_IFMT(entry.mode) in (stat.S_IFDIR, stat.S_IFREG, stat.S_IFLNK):
                            tree[path] = entry
                        if stat.S_ISDIR(entry.mode):
                            directories.append(path)
        return tree

    def has_changed(self) -> bool:
        """Return whether a name has changed since the last call."""
        has_events = False
        with suppress(BlockingIOError):
            while os.read(self._events, BLOCK_BYTES):
                has_events = True
        return has_events

    def close(self) -> None:
        os.close(self._events)


def restore(current: Tree, wanted: Tree, contents: Mapping[FileId, Content]) -> None:
    """Turn the tree ``current`` into ``wanted``. The files in ``contents`` are written anew, and the others stay."""
    stays = {path for path, entry in current.items() if wanted.get(path) == entry and entry.file not in contents}

    # In reverse order, a directory comes after its content.
    for path, entry in reversed(current.items()):
        if not stat.S_ISDIR(entry.mode):
            if path not in stays:
                path.unlink()
        elif path not in wanted or not stat.S_ISDIR(wanted[path].mode):
            for special in path.iterdir():  # sockets and pipes
                special.unlink()
            path.rmdir()

    written: dict[FileId, Path] = {}
    for path, entry in wanted.items():
        if path in stays:
            continue
        if stat.S_ISDIR(entry.mode):
            path.mkdir(exist_ok=True)
        elif stat.S_ISLNK(entry.mode):
            path.symlink_to(entry.link_target)
        elif written.setdefault(entry.file, path) != path:
            path.hardlink_to(written[entry.file])
        else:
            _write(path, contents[entry.file])
        os.lchown(path, *entry.owner)
        if not stat.S_ISLNK(entry.mode):
            path.chmod(stat.S_IMODE(entry.mode))


def _write(path: Path, content: Content) -> None:
    with path.open("xb") as file:
        for at, block in content.blocks.items():
            file.seek(at)
            file.write(block)
        file.truncate(content.size)
