"""The interface of every format: a reader that takes a file line by line, and so can follow one still being written.

Theory of operation
-------------------
A ``Reader`` takes the lines of one file in their order, each with its newline, and returns for each the operations that
began or ended with it. At any time it can give the history so far. To read a whole file, pass all its lines; to follow
one, pass them as they are written.

*The end-of-run mark* is a record of process ``cluster`` with the name ``end-of-run``, as the last one of a file: a
recorder writes it so that a program that follows the file can stop waiting. Formats that have no such process have no
mark.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import IO, Protocol

from linearizability.formats.lines import lines_of, opened
from linearizability.history import History, HistoryError, Operation

NEMESIS, CLUSTER = "nemesis", "cluster"
"""The processes that are not clients: one injects faults, the other observes the system."""

END_OF_RUN = "end-of-run"


class Reader(Protocol):
    """Reads one file.

    ``is_over``: no record can follow, because the end-of-run mark or the end of the list of all records was read.
    ``next_instant``: the earliest instant of the next record, if the records are in the order of their times.
    """

    is_over: bool
    next_instant: int

    def take(self, line: int, text: str) -> Sequence[Operation]:
        """Take one line. Returns the operations that began (pending) or ended with it, in that order.

        Raises ``HistoryError`` naming the line if it is damaged.
        """

    def finish(self) -> None:
        """The file ends here. Raises ``HistoryError`` if it ends within a record."""

    def history(self) -> History:
        """The history so far."""


def read_with(reader_of: Callable[[str], Reader], path: str | Path) -> History:
    """The history in this file. Raises ``HistoryError`` naming the line, ``OSError`` if it cannot be read."""
    with opened(Path(path)) as file:
        return told(reader_of, file, str(path))


def told(reader_of: Callable[[str], Reader], file: IO[bytes], source: str) -> History:
    """The history in this file from here on. Raises as ``read_with`` does."""
    reader = reader_of(source)
    for line, text in lines_of(file, source):
        reader.take(line, text)
    reader.finish()
    return reader.history()


def after_the_end(source: str, line: int) -> HistoryError:
    """The error for a record after the end-of-run mark."""
    return HistoryError(
        "a record comes after the end-of-run mark",
        source=source,
        line=line,
        advice="The mark is the last record of a file: two recordings were joined, or the recorder wrote it too early",
    )
