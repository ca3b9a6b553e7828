"""A file that is still being written, read line by line as it grows.

Theory of operation
-------------------
A line counts once its newline is there: the text after the last newline waits for the rest of its line. The format is
recognised as soon as enough of the file is there.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path
from types import TracebackType

from linearizability.formats import FORMATS, HEAD_BYTES, recognised, unknown_format
from linearizability.formats.lines import GZIP, UTF_8_MARK, UTF_16_MARKS, not_text
from linearizability.formats.reader import Reader
from linearizability.history import History, HistoryError, Operation

BYTES_AT_ONCE = 1 << 20
"""The most bytes read at once: a few thousand records, some tens of milliseconds of work."""


class Tail:
    """One file, followed. Raises ``OSError`` if it cannot be opened or read."""

    def __init__(self, path: Path, format: str | None = None) -> None:
        if format is not None and format not in FORMATS:
            raise unknown_format(format)
        self.source = str(path)
        self._file = path.open("rb")
        self._reader: Reader | None = FORMATS[format].reader(self.source) if format is not None else None
        self._waiting = b""
        self.taken = 0  # bytes
        self._line = 0

    def __enter__(self) -> Tail:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self._file.close()

    @property
    def is_over(self) -> bool:
        """Whether no record can follow."""
        return self._reader is not None and self._reader.is_over

    @property
    def next_instant(self) -> int:
        """The earliest instant of the next record, if the records are in the order of their times."""
        return self._reader.next_instant if self._reader is not None else 0

    def awaited(self) -> str:
        """Why some of the bytes that were read are not yet records, in words; "" if nothing is held back."""
        if not self._waiting.strip():
            return ""
        if self._reader is None and b"\n" in self._waiting:
            return "the format is not recognised yet: waiting for the first record"
        return f"line {self._line + 1} is not read yet: waiting for its newline"

    def grow(self) -> bool:
        """Read the newly written bytes, at most ``BYTES_AT_ONCE``. Returns whether there was anything.

        Raises ``HistoryError`` if the file became shorter.
        """
        size = self._file.seek(0, 2)
        if size < self.taken:
            raise HistoryError(
                f"the file shrank from {self.taken} bytes to {size} while it was followed",
                source=self.source,
                advice="Recorders only append: start again with the file as it is now",
            )
        self._file.seek(self.taken)
        found = self._file.read(BYTES_AT_ONCE)
        self.taken += len(found)
        self._waiting += found
        return bool(found)

    def lines(self) -> Iterator[tuple[int, Sequence[Operation]]]:
        """Take the complete lines: yields for each its number, and the operations that began or ended with it.

        Raises ``HistoryError`` for a damaged line, and if the format is still not recognised after ``HEAD_BYTES``.
        """
        if self._line == 0:
            if self._waiting.startswith((GZIP, *UTF_16_MARKS)):
                raise HistoryError(
                    "the file is compressed, or in UTF-16, so it cannot be followed",
                    source=self.source,
                    advice="Check it without --follow once it is complete",
                )
            self._waiting = self._waiting.removeprefix(UTF_8_MARK)
        if self._reader is None:
            head = self._waiting[: self._waiting.rfind(b"\n") + 1].decode("utf-8", errors="replace")
            name = recognised(head[:HEAD_BYTES])
            if name is None:
                if len(self._waiting) >= HEAD_BYTES:
                    raise unknown_format(None, self.source)
                return
            self._reader = FORMATS[name].reader(self.source)
        *complete, self._waiting = self._waiting.split(b"\n")
        for raw in complete:
            self._line += 1
            try:
                text = raw.decode("utf-8") + "\n"
            except UnicodeDecodeError as error:
                raise not_text(self.source, self._line, error.start) from None
            yield self._line, self._reader.take(self._line, text)

    def history(self) -> History | None:
        """Everything up to the last newline; None until the format is recognised."""
        return self._reader.history() if self._reader is not None else None
