"""Starts one command of a node, and signals it together with all processes that it has started."""

import ctypes
import os
import re
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

lazy import psutil

from telegraft.harness.cluster.reaper import HOLD, STANDARD_OUTPUT, fork_below_reaper, reset_signals
from telegraft.impl.runtime.processes.supervisor import Process, children_of

STANDARD_INPUT = 0

SHELLS = ("sh", "ash", "bash", "dash", "ksh", "zsh", "busybox")


class _ReapedCommand(subprocess.Popen[bytes]):
    """A command that already runs below a reaper. Signals go to the command, and its status comes from the reaper."""

    def __init__(self, reaper: Process, pid: int) -> None:
        self._reaper = reaper
        self.args = reaper.args
        self.pid = pid
        self.returncode = None

    def poll(self) -> int | None:
        self.returncode = self._reaper.poll()
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        self.returncode = self._reaper.wait(timeout)
        return self.returncode


@dataclass(frozen=True)
class ProcessTree:
    """A command and its descendants."""

    process: Process  # the command
    root_pid: int  # the harness's child: the command, or its reaper, which exits last and with the same code

    @classmethod
    def start(
        cls,
        spawn: Callable[..., Process],
        *,
        with_reaper: bool,
        enter_machine: Callable[[], None] | None = None,
        before_exec: Callable[[], None] | None = None,
    ) -> ProcessTree:
        """Start the command through ``spawn``, which takes ``before_exec``. Raises ``OSError``.

        The command inherits no ignored or blocked signal.
        """
        _keep_exit_statuses()

        def prepare_alone() -> None:
            reset_signals()
            if before_exec is not None:
                before_exec()

        if not with_reaper and enter_machine is None:
            process = spawn(before_exec=prepare_alone)
            return cls(process, process.pid)

        harness = os.getpid()
        reader, writer = os.pipe()

        def prepare() -> None:
            fork_below_reaper(harness)
            os.write(writer, b"%d\n" % os.getpid())
            if enter_machine is not None:
                enter_machine()
            if before_exec is not None:
                before_exec()

        with open(reader, "rb") as pipe:
            try:
                reaper = spawn(before_exec=prepare)
            finally:
                os.close(writer)
            return cls(_ReapedCommand(reaper, int(pipe.readline())), reaper.pid)

    def members(self) -> Iterator[int]:
        """Yield the PIDs of the command and its descendants, parents first.

        A process is yielded before its children are listed, so a caller that stops it misses none of them.
        """
        if self.process.poll() is not None:  # the ids may have been reused
            return
        found = [self.process.pid]
        for pid in found:  # the list grows during the loop
            yield pid
            found += [child for child in children_of(pid) if child not in found]
            if pid == found[-1]:
                found += [orphan for orphan in children_of(self.root_pid) if orphan not in found]

    def send_signal(self, number: signal.Signals) -> None:
        members = self.members()
        if number == signal.SIGKILL:
            members = iter(list(members))  # a process that has exited no longer lists its children
        elif number == signal.SIGCONT:
            members = reversed(list(members))  # su and shells with job control react if they see a stopped child
        for pid in members:
            _signal(pid, number)

    def signal_reaper(self, number: int) -> None:
        if self.root_pid != self.process.pid and self.process.poll() is None:
            _signal(self.root_pid, number)

    def terminate(self, number: int = signal.SIGTERM) -> Shutdown:
        """Send a stop signal to the command, which is to stop its own children. The caller must close the result.

        A shell without a trap would exit at once, and its servers would be killed with it. So it is paused, and its
        children get the signal in its place. In a pipeline, as in ``server | tee log``, only the first command does.
        """
        pids = [self.process.pid] if self.process.poll() is None else []
        programs = []
        for pid in pids:  # the list grows during the loop
            if _is_shell_without_trap(pid, number) and children_of(pid):
                _signal(pid, signal.SIGSTOP)
                pids += children_of(pid)
            else:
                programs.append(pid)

        # A server may leave helpers behind. A launcher uses no network itself.
        is_launcher = not any(map(_uses_tcp, programs))
        others = [pid for pid in self.members() if pid not in pids] if is_launcher else []
        servers = {pid: _name(pid) for pid in others if _uses_tcp(pid) or _catches(pid, number)}

        self.signal_reaper(HOLD)
        outputs = {_pipe(pid, STANDARD_OUTPUT) for pid in programs} - {""}
        for pid in programs:
            if _pipe(pid, STANDARD_INPUT) not in outputs:
                _signal(pid, number)
        return Shutdown(self, programs, servers)


@dataclass(frozen=True)
class Shutdown:
    """A command that has been sent its stop signal."""

    tree: ProcessTree
    programs: list[int]  # those that are to exit
    servers: dict[int, str]  # the names of the processes that rely on a launcher to stop them, by PID

    def has_finished(self) -> bool:
        if self.tree.process.poll() is not None:
            return True
        return self.programs != [self.tree.root_pid] and all(map(_has_exited, self.programs))

    def abandoned_servers(self) -> set[str]:
        """Return the names of the servers that have outlived their launcher."""
        return {name for pid, name in self.servers.items() if self.has_finished() and not _has_exited(pid)}

    def close(self) -> None:
        """Let the reaper kill what is left, and exit."""
        self.tree.signal_reaper(signal.SIGTERM)


def _keep_exit_statuses() -> None:
    """If the harness's caller ignores SIGCHLD, the kernel discards them, and every command seems to exit with 0."""
    if signal.getsignal(signal.SIGCHLD) == signal.SIG_IGN:
        ctypes.CDLL(None).signal(int(signal.SIGCHLD), None)  # Python allows that only in the main thread


def _signal(pid: int, number: int) -> None:
    with suppress(ProcessLookupError):
        os.kill(pid, number)


def _pipe(pid: int, descriptor: int) -> str:
    """Return the name of the pipe behind a descriptor of a process, or ""."""
    try:
        name = os.readlink(f"/proc/{pid}/fd/{descriptor}")
    except OSError:
        return ""
    return name if name.startswith("pipe:") else ""


def _name(pid: int) -> str:
    with suppress(psutil.Error, OSError):
        return psutil.Process(pid).name()
    return ""


def _has_exited(pid: int) -> bool:
    with suppress(psutil.Error, OSError):
        process = psutil.Process(pid)
        is_main_thread_gone = process.status() in (psutil.STATUS_ZOMBIE, psutil.STATUS_DEAD)
        return is_main_thread_gone and process.num_threads() <= 1
    return True


def _catches(pid: int, number: int) -> bool:
    with suppress(OSError):
        if caught := re.search(rb"^SigCgt:\t(.*)", Path(f"/proc/{pid}/status").read_bytes(), re.MULTILINE):
            return bool(int(caught[1], 16) & 1 << (number - 1))
    return False


def _uses_tcp(pid: int) -> bool:
    with suppress(OSError):
        for descriptor in Path(f"/proc/{pid}/fd").iterdir():
            with suppress(OSError):  # it is closed by now, or is no socket
                if os.getxattr(descriptor, "system.sockprotoname").startswith((b"TCP", b"MPTCP")):
                    return True
    return False


def _is_shell_without_trap(pid: int, number: int) -> bool:
    try:
        program = Path(f"/proc/{pid}/exe").readlink().name
    except OSError:
        return False
    # Shells catch SIGINT even without a trap. A script that traps it usually traps SIGTERM too.
    return program in SHELLS and not _catches(pid, signal.SIGTERM if number == signal.SIGINT else number)
