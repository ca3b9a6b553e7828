"""Lists the system calls that make data durable, and finds the files that their arguments refer to."""

from __future__ import annotations

import ctypes
import os
import re
from collections.abc import Iterator
from pathlib import Path

from harness.cluster.seccomp import FOREIGN_CALL, Call, Rules

# Linux's values on x86-64 and aarch64; some builds of Python do not define them.
O_DSYNC = 0o10000  # also set in O_SYNC
O_TMPFILE = 0o20000000  # without O_DIRECTORY
RWF_DSYNC = 2
RWF_SYNC = 4
MS_SYNC = 4
AT_FDCWD = -100
PATH_MAX = 4096

OWN_MOUNTS = "/proc/self/ns/mnt"

RULES: Rules = {
    **dict.fromkeys(("fsync", "fdatasync", "sync", "syncfs", "io_setup", "io_uring_setup")),
    "msync": (2, MS_SYNC),
    "pwritev2": (5, RWF_DSYNC | RWF_SYNC),
    "open": (1, O_DSYNC),
    "openat": (2, O_DSYNC),
    "openat2": None,  # its flags are in memory, which a filter cannot read
    # These sync nothing, but a file that was created with O_DSYNC must be identified before it gets another name.
    **dict.fromkeys(("rename", "renameat", "renameat2", "link", "linkat")),
}
"""``sync_file_range`` is absent because it flushes neither metadata nor the disk's cache."""

INVISIBLE_SYNCS = {
    "io_uring_setup": "it uses io_uring, whose syncs the harness cannot see; turn io_uring off in its settings",
    "io_setup": "it uses kernel AIO, whose syncs the harness cannot see; turn native AIO off in its settings",
    FOREIGN_CALL: "it makes 32-bit system calls, which the harness does not decode; use a 64-bit build",
}


def descriptor_path(call: Call) -> Path:
    """Return a path to the file whose descriptor is the call's first argument."""
    number = ctypes.c_int(call.arguments[0]).value
    return Path(f"/proc/{call.thread}", "cwd" if number == AT_FDCWD else f"fd/{number}")


def _require_same_paths(call: Call) -> None:
    """Raise ``OSError`` if a path may name another file for the caller than for this process."""
    caller = f"/proc/{call.thread}"
    if os.readlink(f"{caller}/root") != "/" or not os.path.samefile(f"{caller}/ns/mnt", OWN_MOUNTS):
        raise OSError("it uses msync, O_SYNC or O_DSYNC in a chroot or another mount namespace; run it without one")


def mapped_paths(call: Call) -> Iterator[Path]:
    """Yield the paths of the files that are mapped in the address range of an ``msync``."""
    _require_same_paths(call)
    start, length = call.arguments[:2]
    for line in Path(f"/proc/{call.thread}/maps").read_bytes().split(b"\n")[:-1]:
        addresses, *_, name = line.split(maxsplit=5)
        low, high = (int(address, 16) for address in addresses.split(b"-"))
        if low < start + length and start < high and name.startswith(b"/"):
            yield Path(os.fsdecode(name.replace(b"\\012", b"\n")))


def path_opened_for_sync(call: Call) -> Path | None:
    """Return the path in an ``open``, ``openat`` or ``openat2`` call, or None if it lacks O_SYNC and O_DSYNC."""
    with open(f"/proc/{call.thread}/mem", "rb", buffering=0) as memory:
        address, flags = call.arguments[:2] if call.name == "open" else call.arguments[1:3]
        if call.name == "openat2":
            flags = int.from_bytes(os.pread(memory.fileno(), 8, flags), "little")
        if not flags & O_DSYNC:
            return None
        _require_same_paths(call)
        if flags & O_TMPFILE:
            raise OSError("a file without a name (O_TMPFILE) was opened with O_SYNC or O_DSYNC")
        name = os.fsdecode(os.pread(memory.fileno(), PATH_MAX, address).partition(b"\0")[0])
    name = re.sub(r"^/(proc/self|proc/thread-self|dev(?=/fd))/", f"/proc/{call.thread}/", name)
    base = Path(f"/proc/{call.thread}/cwd") if call.name == "open" else descriptor_path(call)
    return Path(os.path.realpath(base / name))
