"""Defines the line-by-line ``Reader`` that every format implements, and opens and decodes history files."""

from __future__ import annotations

import codecs
import gzip
import zlib
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from io import BytesIO
from pathlib import Path
from typing import IO, Protocol, cast

from linearizability.history import History, HistoryError, Operation

NEMESIS, CLUSTER = "nemesis", "cluster"
"""The processes that are not clients: one injects faults, the other observes the system."""

END_OF_RUN = "end-of-run"


class Reader(Protocol):
    """Parses one file incrementally, so that it can also be followed while it grows.

    ``is_over`` means that no record can follow: the enclosing list was closed, or the *end-of-run mark* was read, a
    record ``end-of-run`` of the process ``cluster``. ``next_instant`` is the earliest possible instant of the next
    record, if records are in time order.
    """

    is_over: bool
    next_instant: int

    def take(self, line: int, text: str) -> Sequence[Operation]:
        """Parse a line, including its newline, and return the operations that it invoked (as pending) or completed.

        Raise ``HistoryError`` if it is malformed.
        """

    def finish(self) -> None:
        """Raise ``HistoryError`` if the file ends inside a record."""

    def history(self) -> History:
        """Return the history so far."""


def read_with(reader_of: Callable[[str], Reader], path: str | Path) -> History:
    """Read a history file with a new reader. Raise ``HistoryError`` if it is malformed, or ``OSError``."""
    with open_history(Path(path)) as file:
        return read_stream(reader_of, file, str(path))


def read_stream(reader_of: Callable[[str], Reader], file: IO[bytes], source: str) -> History:
    """Like ``read_with``, for the rest of an open file."""
    reader = reader_of(source)
    for line, text in numbered_lines(file, source):
        reader.take(line, text)
    reader.finish()
    return reader.history()


def record_after_end_error(source: str, line: int) -> HistoryError:
    """Return the error for a record after the end-of-run mark."""
    return HistoryError(
        "a record comes after the end-of-run mark",
        source=source,
        line=line,
        advice="The mark is the last record of a file: two recordings were joined, or the recorder wrote it too early",
    )


HEAD_BYTES = 64 * 1024
"""Bytes used to detect the format. A log may start with many lines that are not operations."""

GZIP_MAGIC = b"\x1f\x8b"
UTF_8_BOM = codecs.BOM_UTF8
UTF_16_BOMS = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)


@contextmanager
def open_history(path: Path) -> Iterator[IO[bytes]]:
    """Open a file or pipe as seekable UTF-8, handling gzip, byte-order marks, UTF-16 and CR line endings.

    Raise ``HistoryError`` for corrupt gzip or UTF-16, and ``OSError`` if the file cannot be read.
    """
    try:
        with path.open("rb") as raw:
            file: IO[bytes] = raw if raw.seekable() else BytesIO(raw.read())
            if _magic_bytes(file) == GZIP_MAGIC:
                file = cast("IO[bytes]", gzip.GzipFile(fileobj=file))
            if _magic_bytes(file) in UTF_16_BOMS:
                file = BytesIO(file.read().decode("utf-16").encode())
            start = len(UTF_8_BOM) if file.read(len(UTF_8_BOM)) == UTF_8_BOM else 0
            file.seek(start)
            head = file.read(HEAD_BYTES)
            file.seek(start)
            if b"\r" in head and b"\n" not in head:  # CR line endings
                file = BytesIO(file.read().replace(b"\r", b"\n"))
            yield file
    except (EOFError, zlib.error, gzip.BadGzipFile) as error:
        raise HistoryError(
            f"the compressed file is corrupt: {error}", source=str(path), advice="Was it copied or closed too early?"
        ) from None
    except UnicodeError as error:
        raise HistoryError(
            f"the file has a UTF-16 byte-order mark but is not valid UTF-16: {error}",
            source=str(path),
            advice="Write it as UTF-8",
        ) from None


def numbered_lines(file: IO[bytes], source: str) -> Iterator[tuple[int, str]]:
    """Yield the remaining lines with their newlines, numbered from 1. Raise ``HistoryError`` for invalid UTF-8."""
    for number, raw in enumerate(file, start=1):
        try:
            yield number, raw.decode("utf-8")
        except UnicodeDecodeError as error:
            raise encoding_error(source, number, error.start) from None


def encoding_error(source: str, line: int, position: int) -> HistoryError:
    """Return the error for invalid UTF-8 at a zero-based byte position in a line."""
    return HistoryError(
        f"byte {position + 1} of the line is not UTF-8 text",
        source=source,
        line=line,
        advice="If the file is in another encoding, save it as UTF-8; else it is damaged: record it again",
    )


def _magic_bytes(file: IO[bytes]) -> bytes:
    """Return the first two bytes of a file, and rewind it."""
    first = file.read(2)
    file.seek(0)
    return first
