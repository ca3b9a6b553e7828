"""Standard output and standard error, which may fail: a full disk under a log file, a pipe without a reader.

Theory of operation
-------------------
A node must not end because it cannot write its log: the log file is often on the disk that has just become full, and
the node continues without it (``impl.node.disk_io``). So all output of a running node or a supervisor goes through a
``Stream``, which drops lines that cannot be written, and counts them. It bypasses Python's buffers, so a failed write
is not repeated when the interpreter ends. A truncated line is ended before the next one begins, so that a reader of
JSON lines loses only that line.

A command whose purpose is its answer fails if the answer cannot be written (``answer``). A command that has changed
something reports it on standard error instead (``done``).

A standard stream without a file descriptor (a test that captures it) is written through its own method.
"""

from __future__ import annotations

import io
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TextIO


class Stream:
    """A standard stream, with the methods that ``structlog`` and this project use. ``name``: ``stdout`` or ``stderr``
    of ``sys``, looked up at each use, unless ``stream`` is given."""

    def __init__(self, name: str, stream: TextIO | None = None) -> None:
        self._name = name
        self._stream = stream
        self._cut = False
        self.lost = 0
        """Lines, or parts of lines, that could not be written."""
        self.why = ""
        """The reason for the last loss."""

    def write(self, text: str) -> int:
        """Write one or more whole lines, or drop them. Raises nothing."""
        try:
            self._write(text)
        except (OSError, ValueError) as error:  # the disk is full, the pipe has no reader, or the stream is closed
            self.lost += 1
            self.why = getattr(error, "strerror", None) or str(error)
        return len(text)

    def _write(self, text: str) -> None:
        stream: TextIO | None = self._stream or getattr(sys, self._name)
        if stream is None:
            raise ValueError("there is no such stream")
        try:
            descriptor = stream.fileno()
        except io.UnsupportedOperation:
            stream.write(text)
            return
        data = text.encode("utf-8", "backslashreplace")
        if self._cut:
            data = b"\n" + data
        while data:
            written = os.write(descriptor, data)
            self._cut = data[written - 1 : written] != b"\n"
            data = data[written:]

    def flush(self) -> None:
        """Does nothing: there is no buffer."""

    def say(self, line: str) -> None:
        """Write one line."""
        self.write(line + "\n")


OUT = Stream("stdout")
ERROR = Stream("stderr")

# The exit codes of ``telegraft``. They agree with ``linearizability.verdict.ExitCode``, which ``impl`` cannot import.
EXIT_FAILED = 1
EXIT_USAGE = 2
"""The command line or the input is invalid, or the result cannot be written."""
EXIT_CRASHED = 3
EXIT_INTERRUPTED = 130


def answer(words: str, status: int = 0) -> int:
    """Print the answer of a command. Returns its exit status: ``status``, or ``EXIT_USAGE``."""
    lost = OUT.lost
    OUT.say(words)
    if OUT.lost == lost:
        return status
    ERROR.say(f"telegraft: the answer cannot be written to standard output: {OUT.why}")
    return EXIT_USAGE


def done(words: str) -> None:
    """Report what a command has done; on standard error, if standard output fails."""
    lost = OUT.lost
    OUT.say(words)
    if OUT.lost > lost:
        ERROR.say(words)


Errors = tuple[type[BaseException], ...]


def explain(raised: BaseException, mendable: Errors, stopping: Errors) -> int:
    """Print why a process ends, and return its exit status: ``EXIT_FAILED`` if one of the errors is ``stopping``,
    otherwise ``EXIT_USAGE``. Re-raises an error that is neither ``mendable`` nor ``stopping``."""
    errors = leaves(raised)
    if not all(isinstance(error, (*mendable, *stopping, KeyboardInterrupt)) for error in errors):
        raise raised
    for error in errors:
        if not isinstance(error, KeyboardInterrupt):
            ERROR.say(f"telegraft: {error}")
    return EXIT_FAILED if any(isinstance(error, (*stopping, KeyboardInterrupt)) for error in errors) else EXIT_USAGE


def leaves(raised: BaseException) -> list[BaseException]:
    """The exceptions inside a group, however deep; the exception itself if it is none."""
    if isinstance(raised, BaseExceptionGroup):
        return [leaf for inner in raised.exceptions for leaf in leaves(inner)]
    return [raised]


@contextmanager
def crash_guard() -> Iterator[None]:
    """Make an unexpected exception exit with code 3 (unknown). Python's own code is 1, which means *invalid*."""
    try:
        yield
    except KeyboardInterrupt:
        raise
    except SystemExit as ended:
        if ended.code == 1 and isinstance(ended.__context__, BrokenPipeError):  # how typer and rich handle it
            sys.exit(EXIT_USAGE)
        raise
    except BaseException as error:
        try:
            sys.excepthook(type(error), error, error.__traceback__)
            cause = "out of memory" if isinstance(error, MemoryError) else "internal error"
            print(f"telegraft: {cause}; the command ended without a result", file=sys.stderr)
        finally:  # printing can fail for the same reason as the command
            sys.exit(EXIT_CRASHED)
