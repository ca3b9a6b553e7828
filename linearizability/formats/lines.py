"""The numbered lines of a text file, with clear errors for damaged files.

Theory of operation
-------------------
Histories come compressed, with a byte-order mark, in UTF-16 from a Windows shell, with the line ends of another system,
or through a pipe, which can be read only once. ``opened`` turns all of them into UTF-8 that can be read again from its
beginning.
"""

from __future__ import annotations

import codecs
import gzip
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from io import BytesIO
from pathlib import Path
from typing import IO, cast

from linearizability.history import HistoryError

HEAD_BYTES = 64 * 1024
"""Bytes of a file from which its format is recognised: a log may begin with many lines that are not operations."""

GZIP = b"\x1f\x8b"
UTF_8_MARK = codecs.BOM_UTF8
UTF_16_MARKS = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)


@contextmanager
def opened(path: Path) -> Iterator[IO[bytes]]:
    """The text of this file as UTF-8, from its first character on; it can be read again from there.

    Raises ``HistoryError`` for a damaged archive and for damaged UTF-16, ``OSError`` if the file cannot be read.
    """
    try:
        with path.open("rb") as raw:
            file: IO[bytes] = raw if raw.seekable() else BytesIO(raw.read())
            if _begins(file) == GZIP:
                file = cast("IO[bytes]", gzip.GzipFile(fileobj=file))
            if _begins(file) in UTF_16_MARKS:
                file = BytesIO(file.read().decode("utf-16").encode())
            start = len(UTF_8_MARK) if file.read(len(UTF_8_MARK)) == UTF_8_MARK else 0
            file.seek(start)
            head = file.read(HEAD_BYTES)
            file.seek(start)
            if b"\r" in head and b"\n" not in head:  # lines as old spreadsheets end them
                file = BytesIO(file.read().replace(b"\r", b"\n"))
            yield file
    except (EOFError, zlib.error, gzip.BadGzipFile) as error:
        raise HistoryError(
            f"the compressed file is damaged: {error}", source=str(path), advice="Was it copied or closed too early?"
        ) from None
    except UnicodeError as error:
        raise HistoryError(
            f"the file begins as UTF-16 and is none: {error}", source=str(path), advice="Write it as UTF-8"
        ) from None


def lines_of(file: IO[bytes], source: str) -> Iterator[tuple[int, str]]:
    """The lines from here on with their numbers from 1, each with its newline if it has one.

    Raises ``HistoryError`` for bytes that are not UTF-8, naming the line, and ``OSError`` if the file cannot be read.
    """
    for number, raw in enumerate(file, start=1):
        try:
            yield number, raw.decode("utf-8")
        except UnicodeDecodeError as error:
            raise not_text(source, number, error.start) from None


def not_text(source: str, line: int, place: int) -> HistoryError:
    """The error for a line whose byte at ``place``, from 0, is not UTF-8."""
    return HistoryError(
        f"byte {place + 1} of the line is not UTF-8 text",
        source=source,
        line=line,
        advice="If the file is in another encoding, save it as UTF-8; else it is damaged: record it again",
    )


def _begins(file: IO[bytes]) -> bytes:
    """The first two bytes."""
    first = file.read(2)
    file.seek(0)
    return first
