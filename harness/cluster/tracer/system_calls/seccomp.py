"""Builds and installs the seccomp filter that hands chosen system calls to a tracer (see ``seccomp(2)``).

All other calls run at full speed. The filter passes to every descendant of the process that installs it.
"""

import ctypes
import os
import platform
import struct
from collections.abc import Mapping
from typing import NamedTuple

ARCHITECTURES = {"x86_64": (0, 0xC000003E), "aarch64": (1, 0xC00000B7)}
"""The column of ``NUMBERS`` and the ``AUDIT_ARCH`` value, by machine."""

NUMBERS: Mapping[str, tuple[int, int | None]] = {
    "fsync": (74, 82),
    "fdatasync": (75, 83),
    "msync": (26, 227),
    "sync": (162, 81),
    "syncfs": (306, 267),
    "write": (1, 64),
    "writev": (20, 66),
    "pwrite64": (18, 68),
    "pwritev": (296, 70),
    "pwritev2": (328, 287),
    "sendfile": (40, 71),
    "splice": (275, 76),
    "copy_file_range": (326, 285),
    "fallocate": (285, 47),
    "ftruncate": (77, 46),
    "truncate": (76, 45),
    "mmap": (9, 222),
    "getdents64": (217, 61),
    "creat": (85, None),
    "open": (2, None),
    "openat": (257, 56),
    "openat2": (437, 437),
    "rename": (82, None),
    "renameat": (264, 38),
    "renameat2": (316, 276),
    "link": (86, None),
    "linkat": (265, 37),
    "symlink": (88, None),
    "symlinkat": (266, 36),
    "mkdir": (83, None),
    "mkdirat": (258, 34),
    "mknod": (133, None),
    "mknodat": (259, 33),
    "unlink": (87, None),
    "unlinkat": (263, 35),
    "rmdir": (84, None),
    "setxattr": (188, 5),
    "lsetxattr": (189, 6),
    "fsetxattr": (190, 7),
    "removexattr": (197, 14),
    "lremovexattr": (198, 15),
    "fremovexattr": (199, 16),
    "io_setup": (206, 0),
    "io_uring_setup": (425, 425),
    "ptrace": (101, 117),
}

READING_NUMBERS: Mapping[str, tuple[int, int | None]] = {
    "read": (0, 63),
    "readv": (19, 65),
    "pread64": (17, 67),
    "preadv": (295, 69),
    "preadv2": (327, 286),
    "stat": (4, None),
    "lstat": (6, None),
    "newfstatat": (262, 79),
    "statx": (332, 291),
    "access": (21, None),
    "faccessat": (269, 48),
    "faccessat2": (439, 439),
}
"""These are frequent and change nothing, so they are traced only in a start that may get a fault."""

ALL_NUMBERS = {**NUMBERS, **READING_NUMBERS}

FOREIGN_CALL = "foreign"
"""The name of every call of a 32-bit program, whose numbers differ."""

X32_BIT = 0x40000000

# Instructions of classic BPF
LOAD = 0x20
IF_EQUAL = 0x15
IF_ANY_BIT = 0x45
RETURN = 0x06

# Offsets in struct seccomp_data
NUMBER_AT = 0
ARCHITECTURE_AT = 4
ARGUMENTS_AT = 16

# What a filter returns
ALLOW = 0x7FFF0000
TRACE = 0x7FF00000

PR_SET_SECCOMP = 22
PR_SET_NO_NEW_PRIVS = 38
MODE_FILTER = 2


class ByFlags(NamedTuple):
    """An action that depends on whether an argument has any bit of a mask."""

    argument: int
    mask: int
    if_set: int = TRACE
    if_clear: int = ALLOW


Rules = Mapping[str, int | ByFlags]
"""The action for each call that is not simply allowed."""


def filter_program(rules: Rules, machine: str) -> bytes:
    """Compile ``rules`` to a BPF program. ``FOREIGN_CALL`` is traced unless they allow it."""
    column, architecture = ARCHITECTURES[machine]
    foreign = (RETURN, 0, 0, ALLOW if rules.get(FOREIGN_CALL) == ALLOW else TRACE)
    # An instruction is (code, instructions to skip if true, instructions to skip if false, constant).
    program = [(LOAD, 0, 0, ARCHITECTURE_AT), (IF_EQUAL, 1, 0, architecture), foreign]
    program += [(LOAD, 0, 0, NUMBER_AT), (IF_ANY_BIT, 0, 1, X32_BIT), foreign]
    for name, rule in rules.items():
        if isinstance(rule, ByFlags):
            body = [(LOAD, 0, 0, ARGUMENTS_AT + 8 * rule.argument), (IF_ANY_BIT, 0, 1, rule.mask)]
            body += [(RETURN, 0, 0, rule.if_set), (RETURN, 0, 0, rule.if_clear)]
        else:
            body = [(RETURN, 0, 0, rule)]
        if name != FOREIGN_CALL and (number := ALL_NUMBERS[name][column]) is not None:
            program += [(IF_EQUAL, 0, len(body), number), *body]
    return b"".join(struct.pack("=HBBI", *instruction) for instruction in [*program, (RETURN, 0, 0, ALLOW)])


def install_filter(rules: Rules) -> None:
    """Filter the calling thread, which must already have a tracer. Raises ``OSError``."""
    libc = ctypes.CDLL(None, use_errno=True)
    program = filter_program(rules, platform.machine())
    instructions = ctypes.create_string_buffer(program)
    header = struct.pack("HP", len(program) // 8, ctypes.addressof(instructions))

    libc.prctl(PR_SET_NO_NEW_PRIVS, *map(ctypes.c_ulong, (1, 0, 0, 0)))  # lets any user install a filter
    if libc.prctl(PR_SET_SECCOMP, ctypes.c_ulong(MODE_FILTER), header) < 0:
        raise OSError(f"seccomp: {os.strerror(ctypes.get_errno())}")
