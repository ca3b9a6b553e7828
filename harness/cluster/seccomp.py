"""Stops a program at chosen system calls, with seccomp user notification (Linux 5.7; see ``seccomp_unotify(2)``).

A seccomp filter belongs to the thread that installs it, and to every process that descends from that thread. So one
thread installs the filter and starts the programs, and a second thread handles their calls. The programs need no
wrapper, and the rest of this process stays unfiltered.
"""

from __future__ import annotations

import ctypes
import fcntl
import os
import platform
import select
import struct
import sys
import threading
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import NamedTuple, TypeVar

T = TypeVar("T")

ARCHITECTURES = {"x86_64": (0, 0xC000003E), "aarch64": (1, 0xC00000B7)}
"""The column of ``NUMBERS`` and the ``AUDIT_ARCH`` value, by machine."""

NUMBERS: Mapping[str, tuple[int, int | None]] = {
    "fsync": (74, 82),
    "fdatasync": (75, 83),
    "msync": (26, 227),
    "sync": (162, 81),
    "syncfs": (306, 267),
    "open": (2, None),
    "openat": (257, 56),
    "openat2": (437, 437),
    "pwritev2": (328, 287),
    "rename": (82, None),
    "renameat": (264, 38),
    "renameat2": (316, 276),
    "link": (86, None),
    "linkat": (265, 37),
    "io_setup": (206, 0),
    "io_uring_setup": (425, 425),
    "seccomp": (317, 277),
}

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

ALLOW = 0x7FFF0000
NOTIFY = 0x7FC00000

PR_SET_NO_NEW_PRIVS = 38
SET_MODE_FILTER = 1
NEW_LISTENER = 8
TSYNC_ESRCH = 16
WAIT_KILLABLE_RECV = 32

RECEIVE = 0xC0502100
SEND = 0xC0182101
ID_VALID = 0x80082102
CONTINUE = 1
NOTIFICATION = struct.Struct("=QI4xiI8x6Q")
RESPONSE = struct.Struct("=Q12xI")

Rules = Mapping[str, tuple[int, int] | None]
"""The calls to stop at: always (None), or if an argument has any bit of a mask, given as (index, mask)."""


class Call(NamedTuple):
    """A system call that has not yet been executed."""

    name: str
    thread: int
    arguments: tuple[int, ...]


def filter_program(rules: Rules, machine: str) -> bytes:
    """Compile ``rules`` to a BPF program."""
    column, architecture = ARCHITECTURES[machine]
    allow = (RETURN, 0, 0, ALLOW)
    notify = (RETURN, 0, 0, NOTIFY)
    # An instruction is (code, instructions to skip if true, instructions to skip if false, constant).
    program = [(LOAD, 0, 0, ARCHITECTURE_AT), (IF_EQUAL, 1, 0, architecture), notify]
    program += [(LOAD, 0, 0, NUMBER_AT), (IF_ANY_BIT, 0, 1, X32_BIT), notify]
    for name, condition in rules.items():
        body = [notify]
        if condition is not None:
            index, mask = condition
            body = [(LOAD, 0, 0, ARGUMENTS_AT + 8 * index), (IF_ANY_BIT, 0, 1, mask), notify, allow]
        if (number := NUMBERS[name][column]) is not None:
            program += [(IF_EQUAL, 0, len(body), number), *body]
    return b"".join(struct.pack("=HBBI", *instruction) for instruction in [*program, allow])


def _install_filter(rules: Rules) -> int:
    """Filter the calling thread, and return the descriptor that receives the notifications. Raises ``OSError``."""
    machine = platform.machine()
    if sys.platform != "linux" or machine not in ARCHITECTURES:
        raise OSError(f"this is {platform.system()} on {machine}")
    libc = ctypes.CDLL(None, use_errno=True)
    program = filter_program(rules, machine)
    instructions = ctypes.create_string_buffer(program)
    header = struct.pack("HP", len(program) // 8, ctypes.addressof(instructions))
    libc.prctl(PR_SET_NO_NEW_PRIVS, *map(ctypes.c_ulong, (1, 0, 0, 0)))  # lets any user install a filter
    # TSYNC_ESRCH does nothing here, except that kernels too old to continue a call reject it. WAIT_KILLABLE_RECV
    # (Linux 5.19) keeps signals from restarting a call that is being handled.
    for flags in (NEW_LISTENER | TSYNC_ESRCH | WAIT_KILLABLE_RECV, NEW_LISTENER | TSYNC_ESRCH):
        if (
            listener := libc.syscall(NUMBERS["seccomp"][ARCHITECTURES[machine][0]], SET_MODE_FILTER, flags, header)
        ) > 0:
            return int(listener)
    raise OSError(f"seccomp: {os.strerror(ctypes.get_errno())}")


class Interceptor:
    """Calls ``handle`` before each call that matches ``rules``, one at a time, for the programs that ``run`` starts.

    If ``handle`` raises while the caller is still waiting, ``on_error`` gets the exception. The call proceeds in any
    case. The constructor raises ``OSError`` if this machine lacks the feature.
    """

    def __init__(self, rules: Rules, handle: Callable[[Call], None], on_error: Callable[[Exception], None]) -> None:
        self._handle = handle
        self._on_error = on_error
        self._is_closed = False
        self._filtered = ThreadPoolExecutor(1, "seccomp-filtered")
        self._listener = self.run(lambda: _install_filter(rules))
        self._stop_reader, self._stop_writer = os.pipe()
        self._server = threading.Thread(target=self._serve, name="seccomp-listener", daemon=True)
        self._server.start()

    def run(self, function: Callable[[], T]) -> T:
        """Call ``function`` in the filtered thread, which lives until ``close``."""
        return self._filtered.submit(function).result()

    def close(self) -> None:
        """Finish the call that is being handled, and stop. Matching calls of any remaining process fail afterwards."""
        if self._is_closed:
            return
        self._is_closed = True
        self._filtered.shutdown()
        os.write(self._stop_writer, b".")
        self._server.join()
        for descriptor in (self._listener, self._stop_reader, self._stop_writer):
            os.close(descriptor)

    def _serve(self) -> None:
        column, own_architecture = ARCHITECTURES[platform.machine()]
        names = {(own_architecture, numbers[column]): name for name, numbers in NUMBERS.items()}
        poller = select.poll()
        for descriptor in (self._listener, self._stop_reader):
            poller.register(descriptor, select.POLLIN)
        while poller.poll() == [(self._listener, select.POLLIN)]:
            with suppress(FileNotFoundError, InterruptedError):  # ENOENT from an ioctl: the caller no longer waits
                notification = bytearray(NOTIFICATION.size)
                fcntl.ioctl(self._listener, RECEIVE, notification)
                call_id, thread, number, architecture, *arguments = NOTIFICATION.unpack(notification)
                try:
                    self._handle(Call(names.get((architecture, number), FOREIGN_CALL), thread, tuple(arguments)))
                except Exception as error:
                    self._control(ID_VALID, struct.pack("=Q", call_id))
                    self._on_error(error)
                self._control(SEND, RESPONSE.pack(call_id, CONTINUE))

    def _control(self, request: int, argument: bytes) -> None:
        """Execute an ioctl, again if a signal interrupts it: a caller that gets no response waits forever."""
        while True:
            with suppress(InterruptedError):
                fcntl.ioctl(self._listener, request, argument)
                return
