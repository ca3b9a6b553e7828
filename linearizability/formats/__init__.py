"""Reads history files. Each format is a module with ``NAME``, ``recognises``, ``read`` and a ``Reader``."""

import math
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, Literal, NamedTuple, TypeAlias

from linearizability.formats.files import HEAD_BYTES, numbered_lines, open_history
from linearizability.formats.reader import NotPairs, RecordReader, read_stream
from linearizability.formats.shared_elements import may_have_long_lists
from linearizability.history import History, HistoryError, Operation
from linearizability.key_places import MovedHistory
lazy from linearizability.formats import jepsen_edn, jepsen_log, jsonl, porcupine_kv


class Format(NamedTuple):
    recognises: Callable[[str], bool]
    reader: Callable[[str], RecordReader]


FormatName: TypeAlias = Literal["jsonl", "porcupine-kv", "edn", "jepsen-log"]


FORMATS: dict[str, Format] = {
    # Functions, so that a module is loaded only once it is tried.
    "jsonl": Format(lambda head: jsonl.recognises(head), lambda source: jsonl.Reader(source)),
    "porcupine-kv": Format(lambda head: porcupine_kv.recognises(head), lambda source: porcupine_kv.Reader(source)),
    "edn": Format(lambda head: jepsen_edn.recognises(head), lambda source: jepsen_edn.Reader(source)),
    "jepsen-log": Format(lambda head: jepsen_log.recognises(head), lambda source: jepsen_log.Reader(source)),
}


def read(path: str | Path, format: FormatName | None = None) -> History:
    """Read a history file in the named format, or else in the detected one.

    Raise ``HistoryError`` for an empty or malformed file or an unknown format, and ``OSError`` if it cannot be read.
    """
    with _opened_as(Path(path), format) as (file, name):
        return read_stream(FORMATS[name].reader, file, str(path))


def _read_moving_keys(path: Path, format: FormatName | None, is_evident: Callable[[History], bool]) -> History:
    """Like ``read``, but return a ``MovedHistory`` if all keys can be moved, and ``is_evident`` accepts the result.

    It is for the command, and not part of the public interface.
    """
    with _opened_as(path, format) as (file, name):
        beginning = file.tell()
        with suppress(NotPairs, HistoryError):  # an error must be about the values as recorded
            history = read_stream(FORMATS[name].reader, file, str(path), moves_keys=True)
            if is_evident(history):
                return MovedHistory.of(history)
            del history

        file.seek(beginning)
        return read_stream(FORMATS[name].reader, file, str(path))


def line_of(path: Path, format: str | None, is_wanted: Callable[[Operation], bool]) -> int:
    """Return the first line that invokes or completes an operation for which ``is_wanted`` is true, or 0."""
    return next((line for line, op in _operations_by_line(path, format) if is_wanted(op)), 0)


def _operations_by_line(
    path: Path, format: str | None, max_characters: float = math.inf
) -> Iterator[tuple[int, Operation]]:
    """Yield each operation with the line that invokes it, as pending, and again with the line that completes it.

    Only the lines within the first ``max_characters`` are read.

    It is for the command, and not part of the public interface.
    """
    with _opened_as(path, format) as (file, name):
        reader = FORMATS[name].reader(str(path))
        for line, text in numbered_lines(file, str(path), reader.decode_damaged):
            max_characters -= len(text)
            if max_characters < 0:
                return

            reader.expects_long_lists = may_have_long_lists(text.encode(errors="replace"))
            for op in reader.take(line, text):
                yield line, op


@contextmanager
def _opened_as(path: Path, format: str | None) -> Iterator[tuple[IO[bytes], str]]:
    """Open a history file, and yield it with the name of its format."""
    if format is not None and format not in FORMATS:
        raise unknown_format(format)
    with open_history(path) as file:
        beginning = file.tell()
        head = file.read(HEAD_BYTES).decode("utf-8", errors="replace")
        if not head.strip():
            raise HistoryError(
                "the file is empty", source=str(path), advice="Nothing was recorded: check the recorder's output"
            )
        name = format or recognised(head)
        if name is None:
            raise unknown_format(None, str(path))
        file.seek(beginning)
        yield file, name


def recognised(head: str) -> str | None:
    """Return the name of the format of a file that starts with ``head``, or None."""
    return next((name for name, found in FORMATS.items() if found.recognises(head)), None)


def unknown_format(name: str | None, source: str = "") -> HistoryError:
    """Return the error for an unknown format name or, if ``name`` is None, for a file of unknown format."""
    known = ", ".join(FORMATS)
    if name is not None:
        return HistoryError(f"unknown format {name!r}", advice=f"Known formats: {known}")
    return HistoryError(
        f"not recognised as any of the formats {known}",
        source=source,
        line=1,
        advice="Remove any text before the first record, or name the format with --format",
    )
