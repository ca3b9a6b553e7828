"""Shuts a command down gracefully on SIGTERM, and keeps child processes from outliving their parent.

By default SIGTERM kills Python without running ``finally`` blocks, which leaves child processes and temporary files
behind. ``sigterm_as_interrupt`` turns it into Ctrl-C. SIGKILL cannot be handled, but a child that has called
``end_with_parent`` is killed too: by the kernel on Linux, and by a watchdog thread elsewhere.
"""

import ctypes
import os
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial

from telegraft.impl.runtime.output import EXIT_FAILED, print_error

PR_SET_PDEATHSIG = 1  # from <sys/prctl.h>

PARENT_POLL_S = 0.5
"""How often the watchdog thread checks for the parent, on systems where the kernel does not report its exit."""


def termination_signals() -> list[signal.Signals]:
    """Return SIGTERM, and SIGHUP unless it is already handled or is ignored, as under ``nohup``."""
    if hasattr(signal, "SIGHUP") and signal.getsignal(signal.SIGHUP) is signal.SIG_DFL:
        return [signal.SIGTERM, signal.SIGHUP]
    return [signal.SIGTERM]


@contextmanager
def sigterm_as_interrupt() -> Iterator[None]:
    """Handle the ``termination_signals`` like Ctrl-C within this block. Main thread only.

    A command that a shell script starts in the background inherits an ignored SIGINT. Because trio unwinds its tasks
    cleanly only with Python's default SIGINT handler, that handler is then installed, and SIGINT is blocked instead of
    ignored.
    """
    interrupts = {signal.SIGINT}
    is_ignored = signal.getsignal(signal.SIGINT) is signal.SIG_IGN
    if is_ignored:
        signal.pthread_sigmask(signal.SIG_BLOCK, interrupts)
        signal.signal(signal.SIGINT, signal.default_int_handler)

    def interrupt(*signal_and_frame: object) -> None:
        signal.pthread_sigmask(signal.SIG_UNBLOCK, interrupts)
        signal.raise_signal(signal.SIGINT)

    before = {number: signal.signal(number, interrupt) for number in termination_signals()}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
        if is_ignored:
            signal.signal(signal.SIGINT, signal.SIG_IGN)
            signal.pthread_sigmask(signal.SIG_UNBLOCK, interrupts)


def parent_death_hook() -> Callable[[], None]:
    """Return a ``preexec_fn`` that makes Linux kill the child when this process exits."""
    return partial(_set_parent_death_signal, os.getpid())


def end_with_parent(parent_id: int | None = None) -> None:
    """Arrange for this process to be killed when its parent exits. Does nothing on Windows.

    On Linux the parent is the *thread* that forked, so a supervisor must start its nodes from a long-lived thread.
    ``parent_id`` is the expected parent's process id (it may be 1 in a container), and defaults to the current parent.
    If the parent differs, the expected one has already exited.
    """
    expected = parent_id or os.getppid()
    if sys.platform not in ("linux", "win32"):
        threading.Thread(target=_watch_parent, args=[expected], daemon=True).start()
    _set_parent_death_signal(expected)


def _set_parent_death_signal(expected: int) -> None:
    if sys.platform != "linux":
        return
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, int(signal.SIGKILL), 0, 0, 0)
    if os.getppid() != expected:
        sys.exit(print_error("the Telegraft process that started this one has exited", EXIT_FAILED))


def _watch_parent(parent_id: int) -> None:
    """Kill this process once it has been reparented, which means that its parent has exited."""
    while os.getppid() == parent_id:
        time.sleep(PARENT_POLL_S)
    os.kill(os.getpid(), signal.SIGKILL)
