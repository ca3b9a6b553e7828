"""Stops programs before and after the system calls that their seccomp filter selects (Linux 5.3; see ``ptrace(2)``).

Only SIGKILL ends such a stop, so a traced call never fails with EINTR where it otherwise would not. Seccomp's user
notification cannot promise that, and does not show when a call returns.

A tracer must be a process of its own: any ``waitpid`` of the programs' parent would consume their stops.
"""

import ctypes
import errno
import os
import platform
import signal
import struct
from collections.abc import Collection, Iterator
from contextlib import suppress
from functools import cache
from typing import NamedTuple

from telegraft.harness.cluster.tracer.system_calls.seccomp import ALL_NUMBERS, ARCHITECTURES, FOREIGN_CALL, X32_BIT

# Requests
TRACEME = 0
CONT = 7
ATTACH = 16
SYSCALL = 24
GETREGSET = 0x4204
SETREGSET = 0x4205
SEIZE = 0x4206
INTERRUPT = 0x4207
LISTEN = 0x4208
GET_SYSCALL_INFO = 0x420E

OPTIONS = 0x10009F  # PTRACE_O_TRACESYSGOOD, TRACEFORK, TRACEVFORK, TRACECLONE, TRACEEXEC, TRACESECCOMP and EXITKILL

EVENT_EXEC = 4
EVENT_SECCOMP = 7
EVENT_STOP = 128
SYSCALL_STOP = signal.SIGTRAP | 0x80
STOP_SIGNALS = (signal.SIGSTOP, signal.SIGTSTP, signal.SIGTTIN, signal.SIGTTOU)
WAIT_ALL = 0x40000000  # __WALL: also threads

PR_SET_PTRACER = 0x59616D61
NT_PRSTATUS = 1
NT_ARM_SYSTEM_CALL = 0x404
NO_CALL = -1
ERESTARTNOHAND = 514

SYSCALL_INFO_BYTES = 88
CALL_INFO = struct.Struct("=4xI16xQ6Q")  # architecture, number, arguments
RETURN_INFO = struct.Struct("=24xq")

MAX_REGISTERS = 34
RESULT_REGISTER = {"x86_64": 10, "aarch64": 0}  # rax and x0
X86_CALL_REGISTER = 15  # orig_rax, which is negative outside a system call

MAX_EVENTS = 64
"""The most stops that one call of ``Tracer.events`` handles, so that busy programs do not starve its caller."""


class Call(NamedTuple):
    """A thread has stopped before a system call."""

    name: str
    thread: int
    arguments: tuple[int, ...]


class Return(NamedTuple):
    """A thread has stopped after a system call. A negative result is an error number."""

    thread: int
    result: int


class Exit(NamedTuple):
    """A thread has ended, and its last call will not return."""

    thread: int


class Exec(NamedTuple):
    """A process has stopped before the first instruction of a new program. Its other threads have ended.

    If the main thread was among them, the caller has taken over its id.
    """

    thread: int


Event = Call | Return | Exit | Exec


@cache
def _libc() -> ctypes.CDLL:
    libc = ctypes.CDLL(None, use_errno=True)
    libc.ptrace.argtypes = (ctypes.c_long, ctypes.c_long, ctypes.c_void_p, ctypes.c_void_p)
    libc.ptrace.restype = ctypes.c_long
    return libc


def _request(request: int, thread: int, address: int = 0, data: object = 0) -> None:
    """Raise ``ProcessLookupError`` if the thread has been killed."""
    if _libc().ptrace(request, thread, address, data) < 0:
        raise OSError(ctypes.get_errno(), f"ptrace: {os.strerror(ctypes.get_errno())}")


def allow_tracer(tracer: int) -> None:
    """Let a process that is not an ancestor trace this one, where the Yama security module would forbid it."""
    _libc().prctl(PR_SET_PTRACER, *map(ctypes.c_ulong, (tracer, 0, 0, 0)))


def _ignores(thread: int, number: int) -> bool:
    """Return whether a thread's process has set this signal to SIG_IGN."""
    with open(f"/proc/{thread}/status", "rb") as status:
        ignored = next(int(line.split()[1], 16) for line in status if line.startswith(b"SigIgn:"))
    return bool(ignored >> (number - 1) & 1)


class Tracer:
    """Traces processes and all their descendants. They are killed when this process exits."""

    def __init__(self) -> None:
        self._machine = platform.machine()
        column, self._architecture = ARCHITECTURES[self._machine]
        self._names = {numbers[column]: name for name, numbers in ALL_NUMBERS.items()}
        self._threads: set[int] = set()
        self._info = ctypes.create_string_buffer(SYSCALL_INFO_BYTES)
        self._registers = (ctypes.c_int64 * MAX_REGISTERS)()
        self.is_idle = True
        """Whether the last call of ``events`` has left no stop waiting."""

    def attach(self, process: int) -> None:
        """Raises ``OSError``."""
        _request(SEIZE, process, 0, OPTIONS)
        self._threads.add(process)

    def events(self) -> Iterator[Event]:
        """Yield what has happened, without waiting. Except after an ``Exit``, the thread needs ``resume``."""
        self.is_idle = False
        for _ in range(MAX_EVENTS):
            try:
                thread, status = os.waitpid(-1, WAIT_ALL | os.WNOHANG)
            except ChildProcessError:
                thread = 0
            if not thread:
                self.is_idle = True
                return

            event = None
            with suppress(ProcessLookupError):  # its exit follows
                event = self._decode(thread, status)
            if event is not None:
                yield event

    def _decode(self, thread: int, status: int) -> Event | None:
        """Return the event of a wait status, or resume the thread if the stop is of no interest."""
        if not os.WIFSTOPPED(status):
            self._threads.discard(thread)
            return Exit(thread)

        self._threads.add(thread)
        number = os.WSTOPSIG(status)
        event = status >> 16
        if event == EVENT_SECCOMP:
            return self._read_call(thread)
        if event == EVENT_EXEC:
            return Exec(thread)
        if number == SYSCALL_STOP:
            _request(GET_SYSCALL_INFO, thread, SYSCALL_INFO_BYTES, self._info)
            return Return(thread, *RETURN_INFO.unpack_from(self._info))

        if event == EVENT_STOP and number != signal.SIGTRAP:
            self._keep_interruption(thread)
            _request(LISTEN, thread)  # it stays paused until SIGCONT
        elif event:
            if event == EVENT_STOP:  # as after ``interrupt``
                self._restart_unless_handled(thread)
            _request(CONT, thread)
        else:
            if number in STOP_SIGNALS and not _ignores(thread, number):
                self._keep_interruption(thread)
            else:
                self._restart_unless_handled(thread)
            _request(CONT, thread, 0, number)
        return None

    def _read_call(self, thread: int) -> Call:
        _request(GET_SYSCALL_INFO, thread, SYSCALL_INFO_BYTES, self._info)
        architecture, number, *arguments = CALL_INFO.unpack_from(self._info)
        if architecture != self._architecture or number & X32_BIT:
            return Call(FOREIGN_CALL, thread, ())
        return Call(self._names.get(number, ""), thread, tuple(arguments))  # "": chosen by the program's own filter

    def _restart_unless_handled(self, thread: int) -> None:
        """Keep an ignored signal from interrupting calls such as ``epoll_wait``, as it does only under a tracer."""
        if self._is_interrupted(thread):
            self.set_error(thread, ERESTARTNOHAND)

    def _keep_interruption(self, thread: int) -> None:
        """Let such a call fail after a pause, as it does without a tracer (see ``signal(7)``).

        The thread stops again for SIGCONT before the call returns. It then no longer counts as being in a call.
        """
        if self._is_interrupted(thread):
            self._registers[X86_CALL_REGISTER] = NO_CALL
            self._transfer_registers(SETREGSET, thread)

    def _is_interrupted(self, thread: int) -> bool:
        """Read the registers, and return whether they show a call that fails with EINTR unless it is restarted."""
        if self._machine != "x86_64":  # aarch64 has decided about the restart before this stop
            return False
        self._transfer_registers(GETREGSET, thread)
        is_in_call = self._registers[X86_CALL_REGISTER] >= 0
        return bool(is_in_call and self._registers[RESULT_REGISTER[self._machine]] == -errno.EINTR)

    def _transfer_registers(self, request: int, thread: int) -> None:
        vector = (ctypes.c_size_t * 2)(ctypes.addressof(self._registers), ctypes.sizeof(self._registers))
        _request(request, thread, NT_PRSTATUS, vector)

    def set_error(self, thread: int, number: int) -> None:
        """Make the call at which a thread has stopped return this error."""
        with suppress(ProcessLookupError):
            self._transfer_registers(GETREGSET, thread)
            self._registers[RESULT_REGISTER[self._machine]] = -number
            self._transfer_registers(SETREGSET, thread)

    def refuse(self, thread: int, number: int) -> None:
        """Skip the call before which a thread has stopped, and make it fail with this error."""
        with suppress(ProcessLookupError):
            if self._machine == "x86_64":
                self._transfer_registers(GETREGSET, thread)
                self._registers[X86_CALL_REGISTER] = NO_CALL
                self._transfer_registers(SETREGSET, thread)
            else:
                call = ctypes.c_int(NO_CALL)
                vector = (ctypes.c_size_t * 2)(ctypes.addressof(call), ctypes.sizeof(call))
                _request(SETREGSET, thread, NT_ARM_SYSTEM_CALL, vector)
        self.set_error(thread, number)

    def resume(self, thread: int, *, until_return: bool = False) -> None:
        with suppress(ProcessLookupError):
            _request(SYSCALL if until_return else CONT, thread)

    def interrupt(self, spared: Collection[int]) -> None:
        """Make the running threads stop soon. ``events`` resumes them."""
        for thread in self._threads:
            if thread not in spared and not self.is_stopped(thread):
                with suppress(ProcessLookupError):
                    _request(INTERRUPT, thread)

    def is_stopped(self, thread: int) -> bool:
        """Return whether a thread is still at its stop, and has not been killed there."""
        try:
            self._transfer_registers(GETREGSET, thread)
        except ProcessLookupError:
            return False
        return True

    def kill_all(self) -> None:
        """Kill every traced process, daemons included, and wait until all have exited."""
        for thread in self._threads:
            with suppress(ChildProcessError, ProcessLookupError):
                # This raises for an id that is no longer traced: a thread gives up its own in an exec.
                os.waitid(os.P_PID, thread, os.WEXITED | os.WNOHANG | os.WNOWAIT | WAIT_ALL)
                os.kill(thread, signal.SIGKILL)
        self._threads.clear()

        with suppress(ChildProcessError):  # none is left
            while True:
                thread, status = os.waitpid(-1, WAIT_ALL)
                if os.WIFSTOPPED(status):  # a new process
                    os.kill(thread, signal.SIGKILL)
