"""The process between the harness and a node's command, which lets nothing that the command starts escape (Linux).

The reaper is a child subreaper: it adopts the command's orphans, so a server stays among its descendants even if it
daemonizes, starts a session or changes its user. It kills them all once the command exits or the harness dies, and
then exits as the command did. It has its own process group and is never paused, so it survives what kills the harness.

The reaper also copies the command's output from a pipe to the log. If the command had the file itself, a script's
``> /dev/stderr`` would open it again, and truncate it.

A log that outgrows ``MAX_LOG_BYTES`` loses its middle. A note at a fixed place then counts the omitted bytes, so that
an offset in all that was written stays valid (``telegraft.harness.cluster.log_reading``). A log may have several
writers. They and its readers hold a shared lock, and the writer that cuts it holds an exclusive one.

This file also runs as a script, and imports little so that it starts quickly.
"""

import ctypes
import fcntl
import os
import resource
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress

PR_SET_PDEATHSIG = 1
PR_SET_CHILD_SUBREAPER = 36

OUTPUT_PIPE = 0  # in the reaper, it takes the place of the standard input
STANDARD_OUTPUT = 1
LOG = 2

READ_BYTES = 1 << 20
"""As much as a process without privileges can make a pipe hold. One read empties the pipe, and so splits no line."""

MAX_LOG_BYTES = 64 << 20

KEPT_BYTES = 16 << 20
"""What a cut keeps of the beginning of a log, and of its end."""

CUT_NOTE = b"\n[Telegraft has omitted %020d bytes of this log]\n"
CUT_NOTE_BYTES = len(CUT_NOTE % 0)

SIGNALS = {signal.SIGCHLD, signal.SIGTERM, signal.SIGIO}

HOLD = signal.SIGUSR1
"""After this signal, the command's exit kills nothing until SIGTERM, so that the harness can see what it has left."""

DAEMON_NOTE = (
    b"error: the command exited with status 0 while processes that it had started were running, so Telegraft killed "
    b"them. Turn off the program's daemon mode, or use a wrapper that stays: sh -c 'server && exec sleep infinity'\n"
)


def adopt_orphans() -> None:
    """Make this process the parent of each descendant whose own parent exits."""
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def kill_descendants() -> None:
    """Kill and wait for all descendants of this process, which has one thread and has called ``adopt_orphans``."""
    while killed := _kill_children():
        for child in killed:
            os.waitpid(child, 0)


def _kill_children() -> list[int]:
    killed = []
    with suppress(FileNotFoundError), open("/proc/thread-self/children", "rb") as listing:
        for child in map(int, listing.read().split()):
            with suppress(PermissionError):
                os.kill(child, signal.SIGKILL)
                killed.append(child)
    return killed


def reset_signals() -> None:
    """Give a newly forked process the signals of a container: default actions, and none blocked.

    A shell ignores SIGINT and SIGQUIT in a background job, nohup ignores SIGHUP, and an exec keeps all that.
    """
    for number in signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}:
        signal.signal(number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())


def fork_below_reaper(harness: int) -> None:
    """Turn a newly forked child of ``harness`` into the reaper, and return in a child of the reaper.

    As part of a ``preexec_fn``, this leaves the exec and its errors to ``subprocess``, and does not delay the command.
    """
    signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())  # they stay pending through the exec
    adopt_orphans()
    _signal_at_exit_of(harness, signal.SIGTERM)
    reaper = os.getpid()
    reader, writer = os.pipe()
    if command := os.fork():
        os.dup2(reader, OUTPUT_PIPE)
        os.execv(sys.executable, [sys.executable, "-P", "-S", __file__, str(command)])

    if os.path.sameopenfile(STANDARD_OUTPUT, LOG):  # a client program's carries its answers
        os.dup2(writer, STANDARD_OUTPUT)
        with suppress(OSError):  # Node.js makes the pipe non-blocking for all its writers, so it should rarely be full
            fcntl.fcntl(writer, fcntl.F_SETPIPE_SZ, READ_BYTES)
    os.dup2(writer, LOG)
    _signal_at_exit_of(reaper, signal.SIGKILL)
    os.setpgid(0, 0)  # a script may signal its whole group
    reset_signals()


def _signal_at_exit_of(parent: int, number: int) -> None:
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, int(number), 0, 0, 0)
    if os.getppid() != parent:
        os._exit(1)


def _wait_for(command: int) -> int:
    """Copy output and reap children until the command exits, and return its return code. SIGTERM kills it."""
    fcntl.fcntl(OUTPUT_PIPE, fcntl.F_SETOWN, os.getpid())
    fcntl.fcntl(OUTPUT_PIPE, fcntl.F_SETFL, os.O_NONBLOCK | os.O_ASYNC)  # output raises SIGIO
    is_terminated = False
    while True:
        child = os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)  # a held command keeps its PID
        if child is not None:
            if child.si_pid == command and _is_held() and not is_terminated:
                signal.sigwait({signal.SIGTERM})
            _, status = os.waitpid(child.si_pid, 0)
            if child.si_pid == command:
                return os.waitstatus_to_exitcode(status)

        output = _take_output()
        _log(output)
        received = signal.sigtimedwait(SIGNALS, 0) if child or output else signal.sigwaitinfo(SIGNALS)
        if received is not None and received.si_signo == signal.SIGTERM:
            is_terminated = True
            os.kill(command, signal.SIGKILL)


def _is_held() -> bool:
    return HOLD in signal.sigpending()  # it is blocked, and never taken


def _take_output() -> bytes:
    try:
        return os.read(OUTPUT_PIPE, READ_BYTES)
    except BlockingIOError:
        return b""


def _log(output: bytes) -> None:
    with suppress(OSError):  # a full disk loses the output, but must not end the node
        if output:
            append_to_log(LOG, f"/proc/self/fd/{LOG}", output)


def append_to_log(log: int, path: str, output: bytes) -> None:
    """Write through a descriptor that appends to ``path``, and keep that file within its bound. Raises ``OSError``."""
    with locked(log, fcntl.LOCK_SH):
        _write(log, output)
    if os.fstat(log).st_size <= MAX_LOG_BYTES:
        return

    with locked(log, fcntl.LOCK_EX), open(path, "rb") as file:
        size = file.seek(0, os.SEEK_END)
        if size <= MAX_LOG_BYTES:  # another writer was faster
            return
        earlier = omitted_bytes(file.fileno())
        written = size + earlier - CUT_NOTE_BYTES if earlier else size
        end = os.pread(file.fileno(), KEPT_BYTES, size - KEPT_BYTES)
        os.ftruncate(log, KEPT_BYTES)
        _write(log, CUT_NOTE % (written - 2 * KEPT_BYTES))
        _write(log, end)


def omitted_bytes(log: int) -> int:
    """Return how much is missing after the first ``KEPT_BYTES`` of a log."""
    note = os.pread(log, CUT_NOTE_BYTES, KEPT_BYTES)
    count = int(bytes(byte for byte in note if byte in b"0123456789") or 0)
    return count if note == CUT_NOTE % count else 0


@contextmanager
def locked(log: int, mode: int) -> Iterator[None]:
    fcntl.flock(log, mode)
    try:
        yield
    finally:
        fcntl.flock(log, fcntl.LOCK_UN)


def _write(log: int, output: bytes) -> None:
    while output:
        output = output[os.write(log, output) :]


def _has_running_children() -> bool:
    try:
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass
    except ChildProcessError:
        return False
    return True


def _exit_with(returncode: int) -> None:
    if returncode < 0:
        number = -returncode
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # it would replace the command's core file
        if number != signal.SIGKILL:
            signal.signal(number, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {number})
        signal.raise_signal(number)
    os._exit(returncode)


def main(command: int) -> None:
    inherited = max(map(int, os.listdir("/proc/self/fd")))
    os.closerange(3, inherited + 1)
    returncode = _wait_for(command)
    has_daemonized = returncode == 0 and not _is_held() and _has_running_children()
    kill_descendants()
    _log(_take_output())
    if has_daemonized:
        _log(DAEMON_NOTE)
    _exit_with(returncode)


if __name__ == "__main__":
    main(int(sys.argv[1]))
