"""Wraps the system calls for Linux namespaces and mounts. All functions raise ``OSError``."""

import ctypes
import os
from enum import IntFlag
from pathlib import Path

SYS_MOUNT_SETATTR = 442
AT_FDCWD = -100
AT_RECURSIVE = 0x8000
MOUNT_ATTR_RDONLY = 1
MNT_DETACH = 2

_libc = ctypes.CDLL(None, use_errno=True)


class Namespace(IntFlag):
    MOUNT = 0x0002_0000
    HOST_NAME = 0x0400_0000
    IPC = 0x0800_0000
    USER = 0x1000_0000
    NETWORK = 0x4000_0000


class Mount(IntFlag):
    BIND = 1 << 12
    RECURSIVE = 1 << 14
    PRIVATE = 1 << 18


def unshare(kinds: Namespace) -> None:
    """Move the calling thread into new namespaces. Its later mounts stay in them."""
    try:
        os.unshare(kinds)
    except OSError as error:  # users read the message where namespaces are forbidden
        raise OSError(error.errno, f"unshare: {error.strerror}") from None
    if Namespace.MOUNT in kinds:
        mount("", "/", flags=Mount.RECURSIVE | Mount.PRIVATE)


def become_only_user(uid: int, gid: int) -> None:
    """Enter a user namespace in which the caller has these ids, and all capabilities until its next exec.

    The process must have only one thread.
    """
    maps = {"setgroups": "deny", "uid_map": f"{uid} {os.geteuid()} 1", "gid_map": f"{gid} {os.getegid()} 1"}
    unshare(Namespace.USER)
    for name, line in maps.items():
        Path("/proc/self", name).write_bytes(line.encode())


def mount(source: str | Path, target: str | Path, *, kind: str = "", flags: int = 0, options: str = "") -> None:
    if _libc.mount(*map(os.fsencode, (source, target, kind)), ctypes.c_ulong(flags), os.fsencode(options)):
        raise _error(f"mount on {target}")


def bind(source: str | Path, target: str | Path) -> None:
    mount(source, target, flags=Mount.BIND | Mount.RECURSIVE)


def make_read_only(target: Path) -> None:
    """Make a mount and those below it read-only."""
    attributes = (ctypes.c_uint64 * 4)(MOUNT_ATTR_RDONLY)
    size = ctypes.c_size_t(ctypes.sizeof(attributes))
    if _libc.syscall(SYS_MOUNT_SETATTR, AT_FDCWD, bytes(target), AT_RECURSIVE, attributes, size):
        raise _error(f"mount_setattr (Linux 5.12) on {target}")


def change_root(root: Path) -> None:
    """Make a mount the root, and drop all outside it. After ``chroot``, no user namespace could be created."""
    os.chdir(root)
    if _libc.pivot_root(b".", b".") or _libc.umount2(b".", MNT_DETACH):
        raise _error("pivot_root")
    os.chdir("/")


def _error(call: str) -> OSError:
    code = ctypes.get_errno()
    return OSError(code, f"{call}: {os.strerror(code)}")
