"""How the processes of a command end: in order, and no later than the process that has started them.

SIGTERM ends a Python process at once: no ``finally`` block runs, so its children go on and its temporary files stay.
``ended_in_order`` makes it the same as Ctrl-C. Nothing can be done at SIGKILL, but a child that has called
``end_with_parent`` is killed, too: by the kernel on Linux, and by a thread of its own elsewhere.
"""

from __future__ import annotations

import ctypes
import os
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial

PR_SET_PDEATHSIG = 1  # from <sys/prctl.h>

PARENT_POLL_S = 0.5
"""Time between two looks for the parent where the kernel does not tell of its end."""


@contextmanager
def ended_in_order() -> Iterator[None]:
    """Within this block SIGTERM ends the command as Ctrl-C does. For the main thread.

    A background command of a shell script ignores Ctrl-C, and continues to do so. But trio ends its tasks in order only
    if it finds Python's handler for Ctrl-C. So this handler is there in any case, and Ctrl-C is blocked instead.
    """
    interrupts = {signal.SIGINT}
    is_ignored = signal.getsignal(signal.SIGINT) is signal.SIG_IGN
    if is_ignored:
        signal.pthread_sigmask(signal.SIG_BLOCK, interrupts)
        signal.signal(signal.SIGINT, signal.default_int_handler)

    def interrupt(*signal_and_frame: object) -> None:
        signal.pthread_sigmask(signal.SIG_UNBLOCK, interrupts)
        signal.raise_signal(signal.SIGINT)

    before = signal.signal(signal.SIGTERM, interrupt)
    try:
        yield
    finally:
        signal.signal(signal.SIGTERM, before)
        if is_ignored:
            signal.signal(signal.SIGINT, signal.SIG_IGN)
            signal.pthread_sigmask(signal.SIG_UNBLOCK, interrupts)


def ending_with_this_process() -> Callable[[], None]:
    """A ``preexec_fn`` of ``subprocess`` for any program: on Linux, it then ends with this process."""
    return partial(_ask_kernel, os.getpid())


def end_with_parent(parent_id: int | None = None) -> None:
    """Have this process killed when its parent ends, so that it does not outlive one that was killed.

    On Linux the parent is the *thread* that forked: a supervisor has to start its nodes from a thread that lasts.
    ``parent_id`` is the process id of the parent, which may be 1 in a container; None: that of the present one. If this
    process has another parent by now, the expected one has ended. Windows does not tell, and nothing happens there.
    """
    expected = parent_id or os.getppid()
    if sys.platform not in ("linux", "win32"):
        threading.Thread(target=_end_after, args=[expected], daemon=True).start()
    _ask_kernel(expected)


def _ask_kernel(expected: int) -> None:
    if sys.platform != "linux":
        return
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, int(signal.SIGKILL), 0, 0, 0)
    if os.getppid() != expected:
        sys.exit("telegraft: the process that started this one has ended")


def _end_after(parent_id: int) -> None:
    """A process whose parent has ended gets another one."""
    while os.getppid() == parent_id:
        time.sleep(PARENT_POLL_S)
    os.kill(os.getpid(), signal.SIGKILL)
