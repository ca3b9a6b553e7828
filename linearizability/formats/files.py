"""Opens history files in any of the encodings in which people save them."""

import json
import os
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from io import BytesIO, TextIOWrapper
from pathlib import Path
from typing import IO, cast
lazy import gzip
lazy import zlib

from linearizability.history import HistoryError

HEAD_BYTES = 64 * 1024
"""Bytes used to detect the format. A log may start with many lines that are not operations."""

BATCH_BYTES = 64 * 1024
"""The lines that are parsed together. Their records fit the processor's cache."""

MAX_LINE_BYTES = 256 * 1024**2
"""A line is held in memory as a whole. This includes its newline, and allows an array of millions of records."""

GZIP_MAGIC = b"\x1f\x8b"

MARK_BYTES = 3
"""Enough for a byte-order mark. From more, the NUL bytes that begin a truncated log would pass for UTF-32."""

KEEP_DAMAGE = "surrogateescape"
"""Passes invalid UTF-8 on to the reader, which knows its line, and whether it matters."""


@contextmanager
def open_history(path: Path) -> Iterator[IO[bytes]]:
    """Open a file or pipe as seekable UTF-8, handling gzip, byte-order marks, UTF-16 and CR line endings.

    Raise ``HistoryError`` for corrupt gzip or UTF-16, or too long a line, and ``OSError`` if the file cannot be read.
    """
    try:
        with path.open("rb") as raw, ExitStack() as stack:
            file = raw if raw.seekable() else _in_memory(batch for _, batch, _ in batches(raw, b"\n", str(path)))
            if _head(file).startswith(GZIP_MAGIC):
                file = stack.enter_context(_decompressed(file, path))
            head = _head(file)
            encoding = json.detect_encoding(head[:MARK_BYTES])
            has_cr_endings = b"\r" in head and b"\n" not in head
            if encoding != "utf-8" or has_cr_endings:  # otherwise, the readers are faster on the file's own bytes
                newline = None if has_cr_endings else "\n"
                lines = stack.enter_context(TextIOWrapper(file, encoding, KEEP_DAMAGE, newline))
                file = _in_memory(text.encode("utf-8", KEEP_DAMAGE) for _, text, _ in batches(lines, "\n", str(path)))
            yield file
    except UnicodeError as error:
        fault = f"the file begins like {encoding.upper()}, but is damaged or binary: {error}"
        raise HistoryError(fault, source=str(path), advice="Write it as UTF-8") from None


@contextmanager
def _decompressed(file: IO[bytes], path: Path) -> Iterator[IO[bytes]]:
    try:
        yield cast("IO[bytes]", gzip.GzipFile(fileobj=file))
    except (EOFError, zlib.error, gzip.BadGzipFile) as error:
        advice = "It may have been truncated: copy or record it again"
        raise HistoryError(f"the compressed file is corrupt: {error}", source=str(path), advice=advice) from None


def _in_memory(parts: Iterable[bytes]) -> IO[bytes]:
    file = BytesIO()
    file.writelines(parts)
    file.seek(0)
    return file


def batches[Text: (str, bytes)](file: IO[Text], newline: Text, source: str) -> Iterator[tuple[int, Text, int]]:
    """Yield the rest of a file in batches of whole lines, as (first line number, text, number of newlines).

    Raise ``HistoryError`` for a line that exceeds ``MAX_LINE_BYTES``.
    """
    first_line = 1
    while start := file.read(BATCH_BYTES):
        newlines = len(start) - len(start.replace(newline, newline[:0]))  # twice as fast as ``count``
        begun = len(start) - start.rfind(newline) - 1
        end = file.readline(MAX_LINE_BYTES - begun + 1)
        if begun + len(end) > MAX_LINE_BYTES:
            raise long_line_error(source, first_line + newlines)

        if end.endswith(newline):
            newlines += 1
        yield first_line, start + end, newlines
        first_line += newlines


def long_line_error(source: str, line: int) -> HistoryError:
    return HistoryError(
        f"the line is longer than {MAX_LINE_BYTES // 1024**2} MiB",
        source=source,
        line=line,
        advice="Write one record per line. If a crash has left zeros or other damage at the end, remove them",
    )


def numbered_lines(
    file: IO[bytes], source: str, decode_damaged: Callable[[int, bytes, int], str] | None = None, first: int = 1
) -> Iterator[tuple[int, str]]:
    """Yield the remaining lines with their newlines, numbered from ``first``.

    Invalid UTF-8 raises ``HistoryError``, unless ``decode_damaged`` accepts it (see ``RecordReader``).
    """
    for number, raw in enumerate(file, start=first):
        try:
            yield number, raw.decode("utf-8")
        except UnicodeDecodeError as error:
            if decode_damaged is None:
                raise encoding_error(source, number, error.start) from None
            yield number, decode_damaged(number, raw, error.start)


def stored_bytes(file: IO[bytes]) -> int:
    """Return the size of an open file on the disk, or 0 if it has none."""
    try:
        return os.fstat(file.fileno()).st_size
    except OSError:
        return 0


def encoding_error(source: str, line: int, position: int) -> HistoryError:
    """Return the error for invalid UTF-8 at a zero-based byte position in a line."""
    return HistoryError(
        f"byte {position + 1} of the line is not UTF-8 text",
        source=source,
        line=line,
        advice="If the file is in another encoding, save it as UTF-8; else it is damaged: record it again",
    )


def _head(file: IO[bytes]) -> bytes:
    """Return the first bytes of a file, and rewind it."""
    first = file.read(HEAD_BYTES)
    file.seek(0)
    return first
