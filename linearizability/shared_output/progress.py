"""Shows what a long command is doing, on one line of a terminal.

A command that gets callbacks passes their text to a ``StatusLine``. That starts no thread, so the command may fork.

In a check of a history, a phase announces itself once, with a function that measures how far it has got. A thread calls
that function a few times a second, so no loop has to count or read a clock. Without a terminal there is no thread.
"""

import os
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import IO, Self
lazy import threading

DELAY_S = 1.0
"""A check that ends sooner shows nothing."""

INTERVAL_S = 0.25
LOG_INTERVAL_S = 5.0
DEFAULT_COLUMNS = 80


class StatusLine:
    """The last line of standard error, if that is a terminal. As a context manager, it erases itself at the end.

    It changes at most once in ``interval_s``. Without a terminal, ``log`` gets a text once in ``LOG_INTERVAL_S``.
    """

    def __init__(self, interval_s: float = 0.0, log: Callable[[str], None] | None = None) -> None:
        self.terminal = _terminal()
        self._log = log if self.terminal is None else None
        self._interval_s = LOG_INTERVAL_S if self._log else interval_s
        self._due_s = time.monotonic() + (LOG_INTERVAL_S if self._log else 0.0)
        self._width = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.erase()

    def is_due(self) -> bool:
        """Return whether ``show`` would use its text now."""
        return (self.terminal is not None or self._log is not None) and time.monotonic() >= self._due_s

    def show(self, text: str) -> None:
        if self.is_due():
            self._due_s = time.monotonic() + self._interval_s
            (self._log or self._draw)(text)

    def erase(self) -> None:
        """Make room for other output."""
        if self._width:
            self._draw("")

    def _draw(self, text: str) -> None:
        """Overwrite the line. It must not wrap, since a carriage return goes back only one row."""
        if self.terminal is None or _is_in_background(self.terminal):
            return
        with suppress(OSError):  # the command goes on without its terminal
            columns = os.get_terminal_size(self.terminal).columns or DEFAULT_COLUMNS
            os.write(self.terminal, f"\r{text.ljust(self._width)[: columns - 1]}\r".encode(errors="replace"))
            self._width = len(text)


def _terminal() -> int | None:
    with suppress(OSError, ValueError, AttributeError):  # there is no stream, or a caller has replaced it
        if sys.stderr.isatty() and os.environ.get("TERM") != "dumb":
            return sys.stderr.fileno()
    return None


def _is_in_background(terminal: int) -> bool:
    with suppress(OSError, AttributeError):  # not the controlling terminal, or Windows
        return os.tcgetpgrp(terminal) != os.getpgrp()
    return False


_phases: list[tuple[str, Callable[[], str]]] = []
"""The current phase, while one is shown."""


def report_phase(phase: str, measure: Callable[[], str] = str) -> None:
    """Announce a phase. Another thread may call ``measure`` until the next phase begins."""
    if _phases:
        _phases[-1] = (phase, measure)


def share_read(file: IO[bytes]) -> str:
    """Return how much of a file has been read, or "" if that is not known. The file's buffer is not touched."""
    try:
        descriptor = file.fileno()
        return f"{os.lseek(descriptor, 0, os.SEEK_CUR) / os.fstat(descriptor).st_size:.0%}"
    except OSError, ValueError, AttributeError, ZeroDivisionError:  # a pipe, or closed meanwhile
        return ""


@contextmanager
def shown(prefix: str, started_s: float) -> Iterator[None]:
    """Show the phases of the block on a status line."""
    line = StatusLine()
    if line.terminal is None:
        yield
        return

    def draw_until_ended() -> None:
        with suppress(MemoryError), line:
            while not ended.wait(INTERVAL_S):
                if (elapsed_s := time.monotonic() - started_s) >= DELAY_S:
                    phase, measure = _phases[-1]
                    line.show(prefix + ", ".join(filter(None, [phase, measure(), f"{elapsed_s:.0f} s"])))

    ended = threading.Event()
    thread = threading.Thread(target=draw_until_ended, daemon=True)
    _phases.append(("reading", str))
    try:
        with suppress(RuntimeError):  # a limit on threads or memory must not cost the verdict
            thread.start()
        yield
    finally:
        ended.set()
        if thread.is_alive():
            thread.join()
        _phases.pop()
