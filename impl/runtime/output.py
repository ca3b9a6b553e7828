"""Writes to standard output and standard error without failing on a full disk or a broken pipe, and defines the exit
codes.

A node must survive being unable to log: the log file is often on the disk that has just filled up, and the node keeps
running in that case (``telegraft.impl.node.threads.disk_io``). So nodes and supervisors write through a ``Stream``,
which drops and counts lines that cannot be written. It bypasses Python's buffers, so a failed write is not retried at
interpreter exit. A truncated line is terminated before the next one, so that a reader of JSON lines loses only that
line.

A command whose purpose is its output fails if that cannot be written (``print_result``). A command that has changed
something falls back to standard error (``print_confirmation``).

A stream without a file descriptor, such as one captured by a test, is written through its ``write`` method.
"""

import io
import os
import re
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TextIO


def without_ci_commands(text: str) -> str:
    """Escape what GitHub Actions takes for a command: ``::`` at the start of a line, and ``##[`` anywhere.

    Both can come from a user's text. JSON keeps its value.
    """
    if "::" in text:
        text = re.sub(r"(?m)(^|\r)([^\S\n]*)::", r"\1\2\\::", text)
    return text.replace("##[", "#\\u0023[")


class Stream:
    """A standard stream that drops what it cannot write. ``name`` is ``stdout`` or ``stderr``, looked up in ``sys`` at
    each write unless ``stream`` is given."""

    def __init__(self, name: str, stream: TextIO | None = None) -> None:
        self._name = name
        self._stream = stream
        self._truncated = False
        self.lost = 0
        """Lines, or parts of lines, that could not be written."""
        self.why = ""
        """The reason for the last loss."""
        self.enqueue: Callable[[str], None] | None = None
        """If set, it takes the lines and writes them later; see ``telegraft.impl.runtime.output_queue``."""

    def write(self, text: str) -> int:
        """Write complete lines, or drop them. Never raises."""
        length = len(text)
        if self._name == "stderr":  # standard output may be data, such as the messages of a chat
            text = without_ci_commands(text)
        if self.enqueue is not None:
            self.enqueue(text)
        elif not self.write_now(text):
            self.lost += 1
        return length

    def write_now(self, text: str) -> bool:
        """Write complete lines, which may block. Return whether that succeeded."""
        try:
            self._write(text)
        except (OSError, ValueError) as error:  # the disk is full, the pipe has no reader, or the stream is closed
            self.why = getattr(error, "strerror", None) or str(error)
            return False
        return True

    def _write(self, text: str) -> None:
        stream: TextIO | None = self._stream or getattr(sys, self._name)
        if stream is None:
            raise ValueError("the stream does not exist")
        try:
            descriptor = stream.fileno()
        except io.UnsupportedOperation:
            stream.write(text)
            return
        data = text.encode("utf-8", "backslashreplace")
        if self._truncated:
            data = b"\n" + data
        while data:
            written = os.write(descriptor, data)
            self._truncated = data[written - 1 : written] != b"\n"
            data = data[written:]

    def flush(self) -> None:
        """Do nothing, since the stream is unbuffered."""

    def write_line(self, line: str) -> None:
        self.write(line + "\n")

    def write_status(self, text: str) -> None:
        """Replace the current line of a terminal. Erase it with an empty ``text`` before writing anything else."""
        self.write(f"\r\x1b[K{text}")
        self._truncated = False


OUT = Stream("stdout")
ERROR = Stream("stderr")

# The exit codes of ``telegraft``. They agree with ``linearizability.verdict.ExitCode``, which ``impl`` cannot import.
EXIT_FAILED = 1
EXIT_USAGE = 2
"""The command line or the input is invalid, or the result cannot be written."""
EXIT_CRASHED = 3
EXIT_INTERRUPTED = 130

ERROR_PREFIX = "error: "
"""Begins every error message. ``linearizability.shared_output.streams``, which ``impl`` cannot import, has the same."""


def print_error(error: object, status: int = EXIT_USAGE) -> int:
    """Print an error message on standard error and return ``status``."""
    ERROR.write_line(f"{ERROR_PREFIX}{error}")
    return status


def print_warning(warning: object) -> None:
    """Print a warning on standard error."""
    ERROR.write_line(f"warning: {warning}")


def print_result(text: str, status: int = 0) -> int:
    """Print a command's result. Return ``status``, or ``EXIT_USAGE`` if the result cannot be written."""
    lost = OUT.lost
    OUT.write_line(text)
    if OUT.lost == lost:
        return status
    return print_error(f"cannot write the result to standard output: {OUT.why}")


def print_confirmation(text: str) -> None:
    """Print a confirmation on standard output, or on standard error if that fails."""
    lost = OUT.lost
    OUT.write_line(text)
    if OUT.lost > lost:
        ERROR.write_line(text)


Errors = tuple[type[BaseException], ...]


def report_errors(raised: BaseException, usage_errors: Errors, failures: Errors) -> int:
    """Print the errors that ended a process, and return its exit code: ``EXIT_FAILED`` if any is an interrupt or of a
    type in ``failures``, or ``EXIT_USAGE`` if all are of types in ``usage_errors``. Re-raise any other error."""
    errors = leaf_exceptions(raised)
    if not all(isinstance(error, (*usage_errors, *failures, KeyboardInterrupt)) for error in errors):
        raise raised
    for error in errors:
        if not isinstance(error, KeyboardInterrupt):
            print_error(error)
    return EXIT_FAILED if any(isinstance(error, (*failures, KeyboardInterrupt)) for error in errors) else EXIT_USAGE


def leaf_exceptions(raised: BaseException) -> list[BaseException]:
    """Flatten nested exception groups into a list of exceptions."""
    if isinstance(raised, BaseExceptionGroup):
        return [leaf for inner in raised.exceptions for leaf in leaf_exceptions(inner)]
    return [raised]


@contextmanager
def crash_guard() -> Iterator[None]:
    """Exit with code 3 on an unexpected exception. Python's default, 1, would read as a failed check."""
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
            print_error(f"{cause}; the command ended without a result")
        finally:  # printing can fail for the same reason as the command
            sys.exit(EXIT_CRASHED)
