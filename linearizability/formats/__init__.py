"""Recorded histories as files: the formats by name, and how to tell them apart.

Theory of operation
-------------------
Each format is a module with ``NAME``, ``recognises(head)``, ``read(path)`` and a ``Reader`` that takes a file line by
line (``reader``). The head of a file is enough to tell them apart; if the guess would be wrong, the caller names the
format.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO, NamedTuple

from linearizability.formats import jepsen_edn, jepsen_log, jsonl, porcupine_kv
from linearizability.formats.lines import HEAD_BYTES as HEAD_BYTES
from linearizability.formats.lines import lines_of, opened
from linearizability.formats.reader import Reader, told
from linearizability.history import History, HistoryError, Operation


class Format(NamedTuple):
    recognises: Callable[[str], bool]
    reader: Callable[[str], Reader]


FORMATS: dict[str, Format] = {
    jsonl.NAME: Format(jsonl.recognises, jsonl.Reader),
    porcupine_kv.NAME: Format(porcupine_kv.recognises, porcupine_kv.Reader),
    jepsen_edn.NAME: Format(jepsen_edn.recognises, jepsen_edn.Reader),
    jepsen_log.NAME: Format(jepsen_log.recognises, jepsen_log.Reader),
}


def read(path: str | Path, format: str | None = None) -> History:
    """The history in this file, read in the format of this name, or else in the recognised one.

    Raises ``HistoryError`` for a file that is empty, of no known format or damaged, and for an unknown name of a
    format; ``OSError`` if the file cannot be read.
    """
    with _opened_as(Path(path), format) as (file, name):
        return told(FORMATS[name].reader, file, str(path))


def line_of(path: Path, format: str | None, is_wanted: Callable[[Operation], bool]) -> int:
    """The line at which the first operation that is wanted begins or ends; 0 if there is none. Raises as ``read``."""
    with _opened_as(path, format) as (file, name):
        reader = FORMATS[name].reader(str(path))
        for line, text in lines_of(file, str(path)):
            if any(map(is_wanted, reader.take(line, text))):
                return line
    return 0


@contextmanager
def _opened_as(path: Path, format: str | None) -> Iterator[tuple[IO[bytes], str]]:
    """The file from its first character on, and the name of its format."""
    if format is not None and format not in FORMATS:
        raise unknown_format(format)
    with opened(path) as file:
        beginning = file.tell()
        head = file.read(HEAD_BYTES).decode("utf-8", errors="replace")
        if not head.strip():
            raise HistoryError(
                "the file is empty", source=str(path), advice="Nothing was recorded: look at what the recorder says"
            )
        name = format or recognised(head)
        if name is None:
            raise unknown_format(None, str(path))
        file.seek(beginning)
        yield file, name


def recognised(head: str) -> str | None:
    """The name of the format of a file that begins like this; None if it is none of them."""
    return next((name for name, found in FORMATS.items() if found.recognises(head)), None)


def unknown_format(name: str | None, source: str = "") -> HistoryError:
    """The error for an unknown name of a format, or (``name`` None) for a file of no known format."""
    known = ", ".join(FORMATS)
    if name is not None:
        return HistoryError(f"no format is called {name!r}", advice=f"Known formats: {known}")
    return HistoryError(
        f"not recognised as any of the formats {known}",
        source=source,
        line=1,
        advice="Remove any text before the first record, or name the format with --format",
    )
