"""Reads the key-value histories of Porcupine's test suite.

    {:process 0, :type :invoke, :f :append, :key "0", :value "x 0 0 y"}

Each line has these keys in this order. The line number is the instant, and a completion repeats the request.
"""

import re
from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from linearizability.formats.jepsen_edn import NOTATION
from linearizability.formats.reader import MIXED_UP, SHOWN_CHARACTERS, RecordReader, read_with
from linearizability.history import History, Operation
from linearizability.values import NIL_STRING
lazy from linearizability.formats.edn_values import parse_string

NAME = "porcupine-kv"

TEXT = r'"([^"\\]*(?:\\.[^"\\]*)*)"'
LINE = re.compile(
    rf"\s*\{{:process (\d+), :type :(invoke|ok|fail|info), :f :(get|put|append), "
    rf":key {TEXT}, :value (?:nil|{TEXT})\}}\s*$"
)

EXPECTED = (
    'Expected {:process 0, :type :invoke, :f :get, :key "0", :value nil}. If it is a Jepsen history, use --format edn'
)


def recognises(head: str) -> bool:
    """Return whether a file that starts with ``head`` is a Porcupine key-value history, and not other EDN."""
    first, *others = head.split("\n")
    complete = [text for text in others[:-1] if text.strip()]
    return all(map(LINE.match, (first, *complete)))


class Reader(RecordReader):
    """Reads a Porcupine history line by line. The format has no end-of-run mark."""

    def __init__(self, source: str) -> None:
        super().__init__(source, NAME, NOTATION)
        self._requests: dict[str, object] = {}  # the open one of each process

    def take(self, line: int, text: str) -> Sequence[Operation]:
        if not text.strip():
            return ()
        operations = self.add(line, self._parse(line, text))
        self.next_instant = line + 1
        return operations

    def take_lines(self, first_line: int, text: str) -> None:
        lines = enumerate(text.split("\n"), first_line)
        self.add_all((line, self._parse(line, part)) for line, part in lines if part.strip())

    def _parse(self, line: int, text: str) -> dict[str, object]:
        """Return a line as a standard record. Raise ``HistoryError`` if it is malformed."""
        match = LINE.match(text)
        if match is None:
            raise self.error(
                line, f"not a record of a key-value history: {text.strip()[:SHOWN_CHARACTERS]!r}", EXPECTED
            )

        process, kind, f, key, value = match.groups(NIL_STRING)
        if "\\" in text:
            key = _unescaped(key)
            value = value and _unescaped(value)

        request = key if f == "get" else (key, value)
        record: dict[str, object]
        record = {"index": line, "time": line, "process": int(process), "type": kind, "f": f, "value": request}
        if kind == "invoke":
            self._requests[process] = request
        elif self._requests.pop(process, request) != request:
            raise self.error(line, f"the reply is to a different request than process {process} made", MIXED_UP)
        elif kind == "ok":
            record["value"] = {"request": request, "reply": value if f == "get" else None}
        return record

    def history(self) -> History:
        return replace(super().history(), counts_lines=True)


def _unescaped(content: str) -> str:
    try:
        return parse_string(content)
    except ValueError:  # the recorder does not escape backslashes
        return content


read = partial(read_with, Reader)
