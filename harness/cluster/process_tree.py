"""Starts one command of a node, and signals it together with all processes that it has started."""

from __future__ import annotations

import os
import re
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from harness.cluster.reaper import STANDARD_OUTPUT, fork_below_reaper
from impl.runtime.supervisor import Process, children_of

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
        """Start the command through ``spawn``, which takes ``before_exec``. Raises ``OSError``."""
        if not with_reaper and enter_machine is None:
            process = spawn(before_exec=before_exec)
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

    def terminate(self) -> Callable[[], bool]:
        """Send SIGTERM to the command, which is to stop its own children. Return a test of whether it has finished.

        A shell without a trap would exit at once, and its servers would be killed with it. So it is paused, and its
        children get the signal in its place. In a pipeline, as in ``server | tee log``, only the first command does.
        """
        pids = [self.process.pid] if self.process.poll() is None else []
        programs = []
        for pid in pids:  # the list grows during the loop
            if _is_shell_without_trap(pid) and children_of(pid):
                _signal(pid, signal.SIGSTOP)
                pids += children_of(pid)
            else:
                programs.append(pid)

        outputs = {_pipe(pid, STANDARD_OUTPUT) for pid in programs} - {""}
        for pid in programs:
            if _pipe(pid, STANDARD_INPUT) not in outputs:
                _signal(pid, signal.SIGTERM)

        has_shell = programs != pids
        return lambda: self.process.poll() is not None or (has_shell and all(map(_has_exited, programs)))


def _signal(pid: int, number: signal.Signals) -> None:
    with suppress(ProcessLookupError):
        os.kill(pid, number)


def _pipe(pid: int, descriptor: int) -> str:
    """Return the name of the pipe behind a descriptor of a process, or ""."""
    try:
        name = os.readlink(f"/proc/{pid}/fd/{descriptor}")
    except OSError:
        return ""
    return name if name.startswith("pipe:") else ""


def _has_exited(pid: int) -> bool:
    try:
        return b"\nState:\tZ" in Path(f"/proc/{pid}/status").read_bytes()
    except OSError:
        return True


def _is_shell_without_trap(pid: int) -> bool:
    try:
        program = Path(f"/proc/{pid}/exe").readlink().name
        caught = re.findall(rb"SigCgt:\s*(\w+)", Path(f"/proc/{pid}/status").read_bytes())
    except OSError:
        return False
    return program in SHELLS and not any(int(mask, 16) & 1 << (signal.SIGTERM - 1) for mask in caught)
