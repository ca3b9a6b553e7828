"""Lists the system calls that change files or make them durable, and decodes their arguments."""

import ctypes
import errno
import os
import stat
import sys
from collections.abc import Iterator
from typing import NamedTuple

from telegraft.harness.cluster.tracer.files.open_file import KERNEL_FILE_SYSTEMS, OpenFile
from telegraft.harness.cluster.tracer.files.path_lookup import open_as
from telegraft.harness.cluster.tracer.system_calls.ptrace import Call
from telegraft.harness.cluster.tracer.system_calls.seccomp import ALLOW, NUMBERS, TRACE, ByFlags, Rules

# Linux's values on x86-64 and aarch64; some builds of Python do not define them.
O_CREAT = 0o100
O_TRUNC = 0o1000
O_DSYNC = 0o10000  # also set in O_SYNC
RWF_DSYNC = 2
RWF_SYNC = 4
RWF_APPEND = 0x10
RWF_NOAPPEND = 0x20
FALLOC_FL_KEEP_SIZE = 0x01
FALLOC_FL_ZEROES = 0x02 | 0x10 | 0x80  # PUNCH_HOLE, ZERO_RANGE and WRITE_ZEROES
FALLOC_FL_SHIFTS = 0x08 | 0x20  # COLLAPSE_RANGE and INSERT_RANGE
MS_SYNC = 4
MAP_SHARED = 1
MAP_ANONYMOUS = 0x20
RENAME_EXCHANGE = 2
AT_FDCWD = -100
PATH_MAX = 4096

FOR_WRITING = os.O_WRONLY | os.O_RDWR | O_CREAT | O_TRUNC

OPENS = ("creat", "open", "openat", "openat2")
RENAMES = ("rename", "renameat", "renameat2")

PROC_FILE_BYTES = 4096
"""Enough for the first lines of a file in /proc/PID/fdinfo."""

RULES: Rules = {
    **dict.fromkeys(NUMBERS, TRACE),
    "msync": ByFlags(2, MS_SYNC),
    "mmap": ByFlags(3, MAP_ANONYMOUS, if_set=ALLOW, if_clear=TRACE),
    "open": ByFlags(1, O_CREAT | O_TRUNC),
    "openat": ByFlags(2, O_CREAT | O_TRUNC),
}
"""``sync_file_range`` is absent because it flushes neither metadata nor the disk's cache."""

IMAGE_RULES: Rules = {**RULES, "msync": TRACE}
"""``MS_ASYNC`` saves nothing, but may be the only call between the stores into a mapping, and so their only place."""

WATCHING_RULES: Rules = {
    **dict.fromkeys((*OPENS, *RENAMES), TRACE),
    "open": ByFlags(1, FOR_WRITING),
    "openat": ByFlags(2, FOR_WRITING),
}
"""The further stops that ``written_path`` needs."""

FOREIGN_PROGRAM = "it makes 32-bit system calls, which the harness does not decode; use a 64-bit build"

WRITTEN_DESCRIPTOR = {
    **dict.fromkeys(("write", "writev", "pwrite64", "pwritev", "pwritev2", "sendfile", "fallocate", "ftruncate"), 0),
    **dict.fromkeys(("splice", "copy_file_range"), 2),
}
"""The calls that change a file's content, and which of their arguments is its descriptor."""


class PathArgument(NamedTuple):
    """The positions of a path among a call's arguments, and of the directory that it is relative to."""

    path: int
    directory: int | None = None


class NameCall(NamedTuple):
    """The name that a call creates or changes, and the name that it removes."""

    changed: PathArgument | None = None
    removed: PathArgument | None = None


NAME_CALLS = {
    "rename": NameCall(PathArgument(1), PathArgument(0)),
    "renameat": NameCall(PathArgument(3, 2), PathArgument(1, 0)),
    "renameat2": NameCall(PathArgument(3, 2), PathArgument(1, 0)),
    "link": NameCall(PathArgument(1)),
    "linkat": NameCall(PathArgument(3, 2)),
    "symlink": NameCall(PathArgument(1)),
    "symlinkat": NameCall(PathArgument(2, 1)),
    "mkdir": NameCall(PathArgument(0)),
    "mkdirat": NameCall(PathArgument(1, 0)),
    "mknod": NameCall(PathArgument(0)),
    "mknodat": NameCall(PathArgument(1, 0)),
    "unlink": NameCall(removed=PathArgument(0)),
    "unlinkat": NameCall(removed=PathArgument(1, 0)),
    "rmdir": NameCall(removed=PathArgument(0)),
}

BAD_ARGUMENT = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.ENAMETOOLONG)
"""Errors of a lookup with which the traced call will fail too."""


class Name(NamedTuple):
    """A name in a directory. It need not exist."""

    directory: OpenFile
    name: str

    @property
    def path(self) -> str:
        return os.path.join(self.directory.name, self.name)

    @property
    def link(self) -> str:
        """A path by which the tracer reaches it. ``path`` is the node's."""
        return f"{self.directory.link}/{self.name}"

    def is_socket(self) -> bool:
        try:
            return stat.S_ISSOCK(os.lstat(self.link).st_mode)
        except OSError:  # the traced call will fail too
            return False


class Position(NamedTuple):
    """The state of a descriptor."""

    offset: int
    flags: int


class Mapped(NamedTuple):
    """The bytes of a file that a shared mapping covers."""

    inode: int
    span: range
    path: str  # as the node sees it


def _link(call: Call, argument: int) -> str:
    number = ctypes.c_int(call.arguments[argument]).value
    return f"/proc/{call.thread}/cwd" if number == AT_FDCWD else f"/proc/{call.thread}/fd/{number}"


def file_at(path: str) -> OpenFile | None:
    try:
        return OpenFile(path)
    except OSError as error:
        if error.errno not in BAD_ARGUMENT:
            raise
        return None


def any_file(call: Call, argument: int) -> OpenFile | None:
    """Return the file of a descriptor among the arguments, or None if it is not open."""
    return file_at(_link(call, argument))


def stored_file(thread: int, descriptor: int) -> OpenFile | None:
    """Return the file of a descriptor if it stores data, and None for a socket, a pipe and the like."""
    link = f"/proc/{thread}/fd/{ctypes.c_int(descriptor).value}"
    try:
        mode = os.stat(link).st_mode
    except FileNotFoundError:
        return None
    if not stat.S_ISREG(mode) and not stat.S_ISBLK(mode):
        return None

    file = file_at(link)
    return None if file is None or file.file_system in KERNEL_FILE_SYSTEMS else file


def position(thread: int, descriptor: int) -> Position | None:
    """Return None if another thread has closed the descriptor."""
    try:
        with open(f"/proc/{thread}/fdinfo/{ctypes.c_int(descriptor).value}", "rb", buffering=0) as info:
            _, offset, _, flags, *_ = info.read(PROC_FILE_BYTES).split()
    except FileNotFoundError:
        return None
    return Position(int(offset), int(flags, 8))


def _memory(call: Call, address: int, size: int) -> bytes:
    """Return up to ``size`` bytes of the caller's memory; none if the address is invalid."""
    with open(f"/proc/{call.thread}/mem", "rb", buffering=0) as memory:
        try:
            return os.pread(memory.fileno(), size, address)
        except OSError, OverflowError:
            return b""


def _word(call: Call, address: int) -> int:
    return int.from_bytes(_memory(call, address, 8), sys.byteorder)


def path_text(call: Call, argument: PathArgument) -> str:
    return os.fsdecode(_memory(call, call.arguments[argument.path], PATH_MAX).partition(b"\0")[0])


def _look_up(call: Call, argument: PathArgument, path: str) -> OpenFile | None:
    """Return the file at a result of ``path_text``, which has shown that the caller may be inspected."""
    start = f"/proc/{call.thread}/cwd" if argument.directory is None else _link(call, argument.directory)
    try:
        return open_as(call.thread, start, path)
    except PermissionError:  # the caller may not search the directory either
        return None
    except OSError as error:
        if error.errno not in BAD_ARGUMENT:
            raise
        return None


def named_file(call: Call) -> OpenFile | None:
    """Return the file that the only path among the arguments names, or None if there is none."""
    argument = only_path(call)
    return _look_up(call, argument, path_text(call, argument))


def only_path(call: Call) -> PathArgument:
    return PathArgument(1, 0) if call.name in ("openat", "openat2") else PathArgument(0)


def written_path(call: Call) -> str | None:
    """Return the node's path of the file that a call opens for writing, or replaces by a rename."""
    if call.name in RENAMES:
        name = name_of(call, NAME_CALLS[call.name].changed)
    elif call.name not in OPENS or not open_flags(call) & FOR_WRITING:
        return None
    elif file := named_file(call):  # perhaps through a link
        return file.name
    else:
        name = name_of(call, only_path(call))
    return None if name is None else name.path


def name_of(call: Call, argument: PathArgument | None) -> Name | None:
    """Return the name that a path argument ends in, or None if there is no such argument or directory."""
    if argument is None:
        return None
    parent, name = os.path.split(path_text(call, argument).rstrip("/"))
    directory = _look_up(call, argument, parent)
    return None if directory is None else Name(directory, name)


def open_flags(call: Call) -> int:
    match call.name:
        case "creat":
            return O_CREAT | O_TRUNC
        case "open":
            return call.arguments[1]
        case "openat":
            return call.arguments[2]
        case _:
            return _word(call, call.arguments[2])  # the first field of struct open_how


def write_flags(call: Call, descriptor_flags: int) -> int:
    """Return the flags of a descriptor as they apply to one write, which may have flags of its own."""
    flags = descriptor_flags
    if call.name in ("ftruncate", "fallocate"):  # O_SYNC and O_DSYNC cover only writes
        flags &= ~os.O_SYNC
    own = call.arguments[5] if call.name == "pwritev2" else 0
    if own & (RWF_DSYNC | RWF_SYNC):
        flags |= O_DSYNC
    if own & RWF_APPEND:
        flags |= os.O_APPEND
    if own & RWF_NOAPPEND:
        flags &= ~os.O_APPEND
    return flags


def write_offset(call: Call) -> int | None:
    """Return the offset among the arguments of a write, or None if it uses the descriptor's."""
    if call.name in ("pwrite64", "pwritev", "pwritev2"):
        offset = ctypes.c_long(call.arguments[3]).value
        return None if offset < 0 else offset
    if call.name in ("splice", "copy_file_range") and call.arguments[3]:
        return _word(call, call.arguments[3])
    return None


def mapped_spans(call: Call) -> Iterator[Mapped]:
    """Yield the parts of files that an ``msync`` covers.

    It does nothing for a private mapping, or for one whose descriptor was open only for reading.
    """
    start, length = call.arguments[:2]
    with open(f"/proc/{call.thread}/maps", "rb") as maps:
        lines = maps.readlines()
    for line in lines:
        addresses, permissions, offset, _, inode, *path = line.split(maxsplit=5)
        low, high = (int(address, 16) for address in addresses.split(b"-"))
        first = max(low, start)
        end = min(high, start + length)
        if first < end and permissions.endswith(b"s") and _was_open_for_writing(call.thread, low, high):
            shift = int(offset, 16) - low
            name = b"".join(path).removesuffix(b"\n").replace(rb"\012", b"\n")
            yield Mapped(int(inode), range(first + shift, end + shift), os.fsdecode(name))


def _was_open_for_writing(thread: int, low: int, high: int) -> bool:
    """The link of a mapping has the mode of its descriptor, whatever the protection of its pages is."""
    try:
        return bool(os.lstat(f"/proc/{thread}/map_files/{low:x}-{high:x}").st_mode & stat.S_IWUSR)
    except FileNotFoundError:  # another thread has just changed the mapping, and a doubt must discard no data
        return True


def mapped_files(call: Call) -> Iterator[OpenFile]:
    """Yield the files that an ``msync`` covers, if they still have a name."""
    for mapped in mapped_spans(call):
        for root in (f"/proc/{call.thread}/root", ""):  # after a plain chroot, the name is still the host's
            if (file := file_at(f"{root}{mapped.path}")) and file.id.inode == mapped.inode:
                yield file
                break
