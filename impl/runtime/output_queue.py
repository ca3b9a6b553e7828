"""Writes a server's output on a thread, so that a reader that stops reading cannot block the server.

``O_NONBLOCK`` would not do: it also affects the other processes that share a pipe or a terminal, and not a file on a
hung disk. A full queue drops its oldest lines, because the newest may explain why the process exits.
"""

import io
import json
import os
import sys
import threading
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stderr
from datetime import UTC, datetime
from typing import IO, TextIO, cast

from telegraft.impl.runtime.output import ERROR, EXIT_CRASHED, OUT, Stream, crash_guard

MAX_QUEUED_CHARACTERS = 1024 * 1024

ATOMIC_WRITE_BYTES = 4096
"""Linux does not interleave pipe writes up to this size with those of other processes."""

MAX_LINE_BYTES = 64 * 1024
"""A longer line of a child process is split."""

EXIT_TIMEOUT_S = 2.0
"""How long an exiting process waits for the reader of a stream."""

EXIT_CHARACTERS = 32 * 1024
"""What is kept of the queue after half of that time, so that a slow reader gets the last lines."""


class OutputQueue:
    """The lines that wait to be written to one stream. Thread-safe."""

    def __init__(self, stream: Stream) -> None:
        self._stream = stream
        self._lines: deque[str] = deque()
        self._characters = 0
        self._changed = threading.Condition()
        self._is_writing = False
        self._reported = stream.lost
        threading.Thread(target=self._run, name="output", daemon=True).start()

    def put(self, text: str) -> None:
        with self._changed:
            self._lines.append(text)
            self._characters += len(text)
            self._trim(MAX_QUEUED_CHARACTERS)
            self._changed.notify_all()

    def drain(self) -> None:
        """Wait until all lines are written, but at most ``EXIT_TIMEOUT_S``."""
        with self._changed:
            if not self._changed.wait_for(self._is_drained, EXIT_TIMEOUT_S / 2):
                self._trim(EXIT_CHARACTERS)
                self._changed.wait_for(self._is_drained, EXIT_TIMEOUT_S / 2)

    def _is_drained(self) -> bool:
        return not self._lines and not self._is_writing

    def _trim(self, characters: int) -> None:
        while self._characters > characters and len(self._lines) > 1:
            self._stream.lost += self._pop().count("\n")
            self._stream.why = "the output is not read fast enough"

    def _pop(self) -> str:
        text = self._lines.popleft()
        self._characters -= len(text)
        return text

    def _run(self) -> None:
        while True:
            with self._changed:
                self._is_writing = False
                self._changed.notify_all()
                self._changed.wait_for(lambda: self._lines)
                self._is_writing = True
                lost = self._stream.lost
                text = self._pop()
                # After each write this thread waits for the GIL, so it joins lines, as far as a pipe keeps them whole.
                while self._lines and len(text) + len(self._lines[0]) <= ATOMIC_WRITE_BYTES:
                    text += self._pop()

            if lost > self._reported and self._stream.write_now(self._report(lost - self._reported)):
                self._reported = lost
            if not self._stream.write_now(text):
                with self._changed:
                    self._stream.lost += text.count("\n")

    def _report(self, count: int) -> str:
        now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
        fields = {"lines": count, "why": self._stream.why, "event": "log lines dropped", "level": "warning"}
        return json.dumps(fields | {"timestamp": now}) + "\n"


class _QueuedStandardError(io.TextIOBase):
    """Stands in for ``sys.stderr``, to which Python writes warnings and tracebacks in pieces."""

    def __init__(self, original: TextIO) -> None:
        self._original = original
        self._unfinished = ""
        self.is_muted = False

    def write(self, text: str) -> int:
        lines, newline, self._unfinished = (self._unfinished + text).rpartition("\n")
        if newline and not self.is_muted:
            ERROR.write_line(lines)
        return len(text)

    def fileno(self) -> int:
        return self._original.fileno()

    def isatty(self) -> bool:
        return self._original.isatty()


@contextmanager
def queued_output() -> Iterator[None]:
    """Run a server whose standard streams never block it, not even for the traceback of a crash.

    After a crash, the process exits without finalizing the interpreter. That would run the cleanup code of any tasks
    that a failed event loop has abandoned, in no order and while their threads still use the files.
    """
    original = sys.stderr
    if original is None or sys.stderr is not sys.__stderr__:  # there is none, or the caller captures it
        yield
        return
    output = OutputQueue(OUT)
    errors = OutputQueue(ERROR)
    OUT.enqueue = output.put
    ERROR.enqueue = errors.put
    standard_error = _QueuedStandardError(original)
    has_crashed = False
    with redirect_stderr(cast("TextIO", standard_error)):
        try:
            with crash_guard():
                yield
        except SystemExit as ended:
            has_crashed = ended.code == EXIT_CRASHED
            standard_error.is_muted = has_crashed  # the tracebacks of abandoned threads would bury the cause
            raise
        finally:
            errors.drain()
            output.drain()
            if has_crashed:
                os._exit(EXIT_CRASHED)


def relay_lines(pipe: IO[bytes]) -> threading.Thread:
    """Start a thread that copies a child's output to standard error, and closes the pipe at its end."""

    def relay() -> None:
        with pipe:
            while line := pipe.readline(MAX_LINE_BYTES):
                ERROR.write_line(line.decode(errors="backslashreplace").removesuffix("\n"))

    thread = threading.Thread(target=relay, name="child output", daemon=True)
    thread.start()
    return thread
