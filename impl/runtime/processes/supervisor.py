"""Starts, signals and stops node processes, for the development cluster, the harness and the benchmarks."""

import os
import signal
import subprocess
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, suppress
from pathlib import Path
from typing import TypeAlias

import trio

PROC = Path("/proc")

POLL_S = 0.01
"""Interval at which processes are polled; no exit notification works on every platform."""

REAP_TIMEOUT_S = 5.0
"""Time for the kernel to end a process after SIGKILL."""

Process: TypeAlias = subprocess.Popen[bytes]

TimeLimit: TypeAlias = Callable[[float], AbstractContextManager[trio.CancelScope]]
"""``trio.move_on_after``, or a variant that allows more time on a busy machine."""


def spawn(
    command: Sequence[str],
    log: Path,
    *,
    pipe_stdout: bool = False,
    environment: Mapping[str, str] | None = None,
    directory: Path | None = None,
    before_exec: Callable[[], None] | None = None,
) -> Process:
    """Start a process that appends its output to ``log``. Raises OSError.

    The process gets its own process group, so Ctrl-C reaches only the caller, which can then shut it down cleanly.
    ``before_exec`` is called in the new process.
    """
    # Not trio's open_process: it forks in a short-lived worker thread, and the kernel sends the parent-death signal
    # when the forking thread exits.
    with log.open("ab") as output:
        return subprocess.Popen(
            list(command),
            cwd=directory,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE if pipe_stdout else output,
            stderr=output,
            process_group=0,
            env=environment,
            preexec_fn=before_exec,
        )


def send_signal(processes: Iterable[Process], number: signal.Signals) -> None:
    """Signal the processes that are still running."""
    running = [process.pid for process in processes if process.poll() is None]  # a reaped id may have been reused
    for pid in running:
        with suppress(ProcessLookupError):
            os.kill(pid, number)


async def wait_for_exit(processes: Sequence[Process], poll_s: float = POLL_S) -> None:
    """Wait until all processes have exited."""
    while any(process.poll() is None for process in processes):  # noqa: ASYNC110
        await trio.sleep(poll_s)


async def terminate(
    processes: Sequence[Process], timeout_s: float, move_on_after: TimeLimit = trio.move_on_after
) -> bool:
    """Send SIGTERM, then SIGKILL after the timeout. Return whether SIGTERM was enough."""
    send_signal(processes, signal.SIGTERM)
    with move_on_after(timeout_s):
        await wait_for_exit(processes)
        return True
    send_signal(processes, signal.SIGKILL)
    with move_on_after(REAP_TIMEOUT_S):
        await wait_for_exit(processes)
    return False


def describe_exit(returncode: int) -> str:
    """Describe a return code as ``exit code 1`` or ``signal SIGKILL``."""
    if returncode >= 0:
        return f"exit code {returncode}"
    try:
        return f"signal {signal.Signals(-returncode).name}"
    except ValueError:
        return f"signal {-returncode}"


def children_of(pid: int) -> list[int]:
    """Return the ids of a process's children; empty on platforms without /proc."""
    children: list[int] = []
    threads = f"{PROC}/{pid}/task"  # the harness polls this, and pathlib is slow
    with suppress(OSError):
        for thread in os.listdir(threads):
            # A thread that has exited must not hide the children of the others.
            with suppress(OSError), open(f"{threads}/{thread}/children", "rb", buffering=0) as listing:
                children += map(int, listing.read().split())
    return children


def with_descendants(processes: Iterable[int]) -> list[int]:
    """Return the ids of these processes and their descendants, parents first."""
    found = list(processes)
    for pid in found:  # the list grows during the loop
        found += children_of(pid)
    return found
