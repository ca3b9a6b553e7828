"""Copies the names and the file contents of a directory tree into memory, and writes them back."""

import ctypes
import errno
import os
import stat
import struct
import time
from collections.abc import Iterator, Mapping, Sequence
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
STATX = struct.Struct("=I28xQ40xqI44xII112x")  # mask, inode, birth in s and ns, major and minor device number
STATFS_WORDS = 15
INOTIFY_EVENT = struct.Struct("=iI4xI")  # watch, mask, length of the name that follows
EVENTS_DROPPED = -1  # in place of a watch


class FileId(NamedTuple):
    """Identifies a file across renames. Inode numbers alone do not, since they are reused."""

    device: int
    inode: int
    born_ns: int  # 0 if the file system does not record it


@dataclass(frozen=True)
class Entry:
    """What a name refers to, and its metadata."""

    file: FileId
    mode: int
    owner: tuple[int, int]
    attributes: Mapping[str, bytes]  # extended attributes, which include access control lists
    link_target: str
    special_device: int
    modified_ns: int = field(compare=False)


Tree = dict[Path, Entry]
"""A directory and everything below it, parents first."""


@dataclass
class Content:
    """The bytes of a file, as blocks by offset. Whatever no block covers is zero."""

    size: int = 0
    blocks: dict[int, bytes] = field(default_factory=dict)
    modified_ns: int = field(default=0, compare=False)  # 0 if unknown

    @property
    def held_bytes(self) -> int:
        return sum(map(len, self.blocks.values()))

    def resized(self, size: int) -> Content:
        blocks = {at: block[: size - at] for at, block in self.blocks.items() if at < size}
        return Content(size, blocks, self.modified_ns)

    def zeroed(self, spans: Sequence[range]) -> Content:
        blocks = dict(self.blocks)
        for span in spans:
            for at, block in list(blocks.items()):
                start = max(span.start - at, 0)
                stop = min(span.stop - at, len(block))
                if start < stop:
                    blocks[at] = block[:start] + bytes(stop - start) + block[stop:]
                    if blocks[at] == ZERO_BLOCK:
                        del blocks[at]
        return Content(self.size, blocks, self.modified_ns)

    def page(self, offset: int) -> bytes:
        within = offset % BLOCK_BYTES
        return self.blocks.get(offset - within, b"")[within : within + PAGE_BYTES].ljust(PAGE_BYTES, b"\0")

    def pages_unlike(self, other: Content) -> list[int]:
        """Return the offsets of the pages that differ, in order."""
        blocks = sorted(at for at in self.blocks | other.blocks if self.blocks.get(at) != other.blocks.get(at))
        pages = (offset for at in blocks for offset in range(at, at + BLOCK_BYTES, PAGE_BYTES))
        return [offset for offset in pages if self.page(offset) != other.page(offset)]

    def with_pages(self, other: Content, offsets: Sequence[int], size: int) -> Content:
        """Return a copy of the given size that has ``other``'s pages at these offsets."""
        starts = {offset - offset % BLOCK_BYTES for offset in offsets}
        blocks = {at: bytearray(self.blocks.get(at, b"").ljust(BLOCK_BYTES, b"\0")) for at in starts}
        for offset in offsets:
            within = offset % BLOCK_BYTES
            blocks[offset - within][within : within + PAGE_BYTES] = other.page(offset)
        changed = {at: bytes(block) for at, block in blocks.items()}
        return Content(size, self.blocks | changed, other.modified_ns).resized(size)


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


def identify(file: Path | int) -> FileId:
    """Identify the file of an open descriptor, or of a path without following a last link. Raises ``OSError``."""
    found = ctypes.create_string_buffer(STATX.size)
    where = (file, b"", AT_EMPTY_PATH) if isinstance(file, int) else (AT_FDCWD, bytes(file), AT_SYMLINK_NOFOLLOW)
    _checked(_libc().statx(*where, STATX_ALL, found), file)
    mask, inode, born_s, born_ns, major, minor = STATX.unpack(found)
    return FileId(os.makedev(major, minor), inode, born_s * 10**9 + born_ns if mask & STATX_BTIME else 0)


def attributes_of(path: Path | str, *, follows_link: bool = False) -> dict[str, bytes]:
    """Return the extended attributes of a file. Raises ``OSError``."""
    attributes = {}
    try:
        for name in os.listxattr(path, follow_symlinks=follows_link):
            attributes[name] = os.getxattr(path, name, follow_symlinks=follows_link)
    except OSError as error:
        if error.errno not in (errno.ENOTSUP, errno.ENODATA):  # one that was just removed causes an event
            raise
    return attributes


def file_system_type(path: Path | str) -> int:
    """Return the magic number of the file system that holds a file (see ``statfs(2)``). Raises ``OSError``."""
    found = (ctypes.c_long * STATFS_WORDS)()
    _checked(_libc().statfs(os.fsencode(path), found), path)
    return int(found[0])


def read_blocks(descriptor: int, size: int, span: range) -> Iterator[tuple[int, bytes]]:
    """Yield the blocks that overlap ``span`` with their offsets, without reading holes or merely reserved space."""
    os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_RANDOM)  # reserved space counts as data once it is read ahead
    at = span.start - span.start % PAGE_BYTES
    stop = min(size, span.stop + -span.stop % PAGE_BYTES)
    try:
        while at < stop:
            at = os.lseek(descriptor, at, os.SEEK_DATA)
            end = min(os.lseek(descriptor, at, os.SEEK_HOLE), stop)
            at -= at % BLOCK_BYTES
            while at < end:
                yield at, os.pread(descriptor, min(BLOCK_BYTES, size - at), at)
                at += BLOCK_BYTES
    except OSError as error:
        if error.errno != errno.ENXIO:  # no more data
            raise


class Inotify:
    """Reports events on files, whichever process causes them (see ``inotify(7)``)."""

    def __init__(self) -> None:
        self._events = _checked(_libc().inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC), "inotify")

    def watch(self, path: Path | str, events: int) -> int:
        """Return the number of the watch. Raises ``OSError``."""
        return _checked(_libc().inotify_add_watch(self._events, os.fsencode(path), ctypes.c_uint32(events)), path)

    def unwatch(self, watch: int) -> None:
        """The watch may have ended by itself."""
        _libc().inotify_rm_watch(self._events, watch)

    def take_events(self, only: int = -1) -> set[tuple[int, str]]:
        """Return the watch of each event since the last call, and the name if it is about one in a directory.

        ``only`` is a mask of events. Without it, the end of a watch is one too, as when its file is deleted.
        """
        found = set()
        with suppress(BlockingIOError):
            while events := os.read(self._events, BLOCK_BYTES):
                at = 0
                while at < len(events):
                    watch, mask, name_bytes = INOTIFY_EVENT.unpack_from(events, at)
                    at += INOTIFY_EVENT.size
                    if mask & only:
                        found.add((watch, os.fsdecode(events[at : at + name_bytes].rstrip(b"\0"))))
                    at += name_bytes
        return found

    def close(self) -> None:
        os.close(self._events)


class Rewrite(NamedTuple):
    """The content that a file is to have, and the offsets of the pages in which it differs now."""

    content: Content
    pages: Sequence[int]


def restore(current: Tree, wanted: Tree, rewrites: Mapping[FileId, Rewrite]) -> None:
    """Turn the tree ``current`` into ``wanted``. ``rewrites`` has each regular file that changes or gets a name back.

    A file that keeps one of its names keeps its inode, and so its reserved space and its hard links elsewhere.
    """
    if current == wanted and not rewrites:
        return
    stays = {path for path, entry in current.items() if path in wanted and _is_same_file(entry, wanted[path])}
    touched = {path for path in current | wanted if current.get(path) != wanted.get(path)}
    touched |= {path for path, entry in wanted.items() if entry.file in rewrites}
    touched |= {path.parent for path in touched if path not in stays}

    for path in touched & current.keys():
        if stat.S_ISDIR(current[path].mode) or (stat.S_ISREG(current[path].mode) and path in stays):
            _make_writable(path, current[path])
    for path, entry in reversed(current.items()):  # a directory comes after its content
        if path in stays:
            continue
        if stat.S_ISDIR(entry.mode):
            path.rmdir()
        else:
            path.unlink()

    names = {entry.file: path for path, entry in wanted.items() if path in stays}
    for file in rewrites.keys() & names.keys():
        _patch(names[file], rewrites[file])
    for path, entry in wanted.items():
        if path not in stays:
            _create(path, entry, names.setdefault(entry.file, path), rewrites)

    for path, entry in reversed(wanted.items()):  # a directory may forbid changes to its content
        if path in touched:
            _set_metadata(path, entry, rewrites.get(entry.file))


def _is_same_file(one: Entry, other: Entry) -> bool:
    return one.file == other.file or (stat.S_ISDIR(one.mode) and stat.S_ISDIR(other.mode))


def _make_writable(path: Path, entry: Entry) -> None:
    if not entry.mode & stat.S_IWUSR:
        path.chmod(stat.S_IMODE(entry.mode) | stat.S_IWUSR)


def _patch(path: Path, rewrite: Rewrite) -> None:
    with path.open("r+b") as file:
        for offset in rewrite.pages:
            if offset < rewrite.content.size:
                file.seek(offset)
                file.write(rewrite.content.page(offset)[: rewrite.content.size - offset])
        file.truncate(rewrite.content.size)


def _create(path: Path, entry: Entry, first_name: Path, rewrites: Mapping[FileId, Rewrite]) -> None:
    if stat.S_ISDIR(entry.mode):
        path.mkdir()
    elif first_name != path:
        os.link(first_name, path, follow_symlinks=False)
    elif stat.S_ISLNK(entry.mode):
        path.symlink_to(entry.link_target)
    elif stat.S_ISREG(entry.mode):
        _write(path, rewrites[entry.file].content)
    else:
        os.mknod(path, entry.mode, entry.special_device)


def _write(path: Path, content: Content) -> None:
    with path.open("xb") as file:
        for at, block in content.blocks.items():
            for within in range(0, len(block), PAGE_BYTES):
                page = block[within : within + PAGE_BYTES]
                if page != ZERO_BLOCK[: len(page)]:  # holes stay holes
                    file.seek(at + within)
                    file.write(page)
        file.truncate(content.size)


def _set_metadata(path: Path, entry: Entry, rewrite: Rewrite | None) -> None:
    found = path.lstat()
    if (found.st_uid, found.st_gid) != entry.owner:
        os.lchown(path, *entry.owner)  # first, because it clears the setuid bit and the file's capabilities

    attributes = attributes_of(path)
    for name in attributes.keys() - entry.attributes.keys():
        os.removexattr(path, name, follow_symlinks=False)
    for name, value in entry.attributes.items():
        if attributes.get(name) != value:
            os.setxattr(path, name, value, follow_symlinks=False)
    if not stat.S_ISLNK(entry.mode):
        path.chmod(stat.S_IMODE(entry.mode))

    if rewrite is None and stat.S_ISREG(entry.mode):
        return  # a write changes the time without an event, so the entry's may be older than the last sync
    modified_ns = entry.modified_ns
    if rewrite is not None and rewrite.content.modified_ns:
        modified_ns = rewrite.content.modified_ns
    os.utime(path, ns=(modified_ns, modified_ns), follow_symlinks=False)


def regular_files(tree: Tree) -> dict[FileId, Path]:
    return {entry.file: path for path, entry in tree.items() if stat.S_ISREG(entry.mode)}
