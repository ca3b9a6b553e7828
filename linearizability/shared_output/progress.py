"""Shows what a long check is doing, on one line of a terminal.

A phase announces itself once, with a function that measures how far it has got. A thread calls that function a few
times a second, so no loop of the checker has to count or read a clock. Without a terminal there is no thread.
"""

import os
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import IO, TextIO
lazy import threading

DELAY_S = 1.0
"""A command that ends sooner shows nothing."""

INTERVAL_S = 0.25
DEFAULT_COLUMNS = 80


class _StatusLine:
    def __init__(self, terminal: int, prefix: str, started_s: float) -> None:
        self.activity: tuple[str, Callable[[], str]] = ("reading", str)
        self._terminal = terminal
        self._prefix = prefix
        self._started_s = started_s
        self._width = 0

    def draw_until(self, wait_for_end: Callable[[float], bool]) -> None:
        with suppress(OSError, MemoryError):  # the check goes on without its terminal
            while not wait_for_end(INTERVAL_S):
                self._draw()
            if self._width:
                self._write("")

    def _draw(self) -> None:
        elapsed_s = time.monotonic() - self._started_s
        is_in_background = False
        with suppress(OSError, AttributeError):  # not the controlling terminal, or Windows
            is_in_background = os.tcgetpgrp(self._terminal) != os.getpgrp()
        if elapsed_s < DELAY_S or is_in_background:
            return

        phase, measure = self.activity
        self._write(self._prefix + ", ".join(filter(None, [phase, measure(), f"{elapsed_s:.0f} s"])))

    def _write(self, text: str) -> None:
        """Overwrite the line. It must not wrap, since a carriage return goes back only one row."""
        columns = os.get_terminal_size(self._terminal).columns or DEFAULT_COLUMNS
        os.write(self._terminal, f"\r{text.ljust(self._width)[: columns - 1]}\r".encode())
        self._width = len(text)


_lines: list[_StatusLine] = []


def report_phase(phase: str, measure: Callable[[], str] = str) -> None:
    """Announce a phase. Another thread may call ``measure`` until the next phase begins."""
    for line in _lines:
        line.activity = (phase, measure)


def share_read(file: IO[bytes]) -> str:
    """Return how much of a file has been read, or "" if that is not known. The file's buffer is not touched."""
    try:
        descriptor = file.fileno()
        return f"{os.lseek(descriptor, 0, os.SEEK_CUR) / os.fstat(descriptor).st_size:.0%}"
    except OSError, ValueError, AttributeError, ZeroDivisionError:  # a pipe, or closed meanwhile
        return ""


@contextmanager
def shown(stream: TextIO | None, prefix: str, started_s: float) -> Iterator[None]:
    """Show the progress of the block if ``stream`` is a terminal, and erase it when the block ends."""
    terminal = _terminal_of(stream)
    if terminal is None:
        yield
        return

    line = _StatusLine(terminal, prefix, started_s)
    ended = threading.Event()
    thread = threading.Thread(target=line.draw_until, args=(ended.wait,), daemon=True)
    _lines.append(line)
    try:
        with suppress(RuntimeError):  # a limit on threads or memory must not cost the verdict
            thread.start()
        yield
    finally:
        ended.set()
        _lines.remove(line)
        if thread.is_alive():
            thread.join()


def _terminal_of(stream: TextIO | None) -> int | None:
    with suppress(OSError, ValueError, AttributeError):  # a caller's replacement for the stream
        if stream is not None and stream.isatty() and os.environ.get("TERM") != "dumb":
            return stream.fileno()
    return None
