"""Writes to a standard stream that may be a full disk or a closed pipe.

By default a failed write ends in a traceback and exit code 1, which would be mistaken for the verdict *invalid*. Python
also retries the write at exit, which would replace the exit code. Characters that the stream cannot encode are written
as escapes.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from io import TextIOWrapper
from typing import TextIO

from linearizability.values import elide

MAX_LINE_CHARACTERS = 10_000
"""Values are shortened long before this. The name of an operation, or the text of a user's model, may not be."""

KEPT_CHARACTERS = 500


class OutputLost(Exception):
    """The output could not be written; the message says why."""


def error_line(message: str) -> str:
    """Return an error message with the prefix that all commands use."""
    return f"error: {message}"


def escaped_line(line: str) -> str:
    """Escape line breaks and control characters, with which a file's name could pass for another line."""
    if line.isprintable():
        return line
    return "".join(character if character.isprintable() else ascii(character)[1:-1] for character in line)


def displayed(text: str) -> str:
    """Return lines that may quote a history, such that none is endless, controls a terminal or cannot be encoded."""
    lines = (line if len(line) <= MAX_LINE_CHARACTERS else elide(line, KEPT_CHARACTERS) for line in text.split("\n"))
    return "\n".join(map(escaped_line, lines))


@contextmanager
def writing_to(stream: TextIO) -> Iterator[None]:
    """Flush ``stream`` when the block ends. If a write fails, raise ``OutputLost`` and discard all later output."""
    try:
        if isinstance(stream, TextIOWrapper):
            stream.reconfigure(errors="backslashreplace")
        yield
        stream.flush()
    except OSError as error:
        with suppress(OSError, ValueError), open(os.devnull, "wb") as nowhere:  # ValueError: closed, or no descriptor
            os.dup2(nowhere.fileno(), stream.fileno())
        raise OutputLost(error.strerror or str(error)) from error
