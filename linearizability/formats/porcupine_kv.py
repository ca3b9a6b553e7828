"""Reads the key-value histories of Porcupine's test suite.

    {:process 0, :type :invoke, :f :append, :key "0", :value "x 0 0 y"}

Each line has these keys in this order. The line number is the instant, and a completion repeats the request.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path

from linearizability.formats.reader import read_with
from linearizability.formats.records import OUTCOMES, Pairing
from linearizability.history import UNKNOWN, History, HistoryError, Operation

NAME = "porcupine-kv"

LINE = re.compile(
    r'^\{:process (\d+), :type :(invoke|ok|fail|info), :f :(get|put|append), :key "([^"]*)", :value (nil|"([^"]*)")\}$'
)


def recognises(head: str) -> bool:
    """Return whether a file that starts with ``head`` has this format."""
    return LINE.match(head.partition("\n")[0].strip()) is not None


def read(path: str | Path) -> History:
    """Read a history file. Raise ``HistoryError`` with the line number if it is malformed, or ``OSError``."""
    return read_with(Reader, path)


class Reader:
    """Reads a Porcupine history line by line. The format has no end-of-run mark."""

    def __init__(self, source: str) -> None:
        self.source = source
        self.is_over = False
        self.next_instant = 0
        self._pairing = Pairing(source)
        self._records = 0

    def take(self, line: int, text: str) -> Sequence[Operation]:
        text = text.strip()
        if not text:
            return ()
        self._records += 1
        self.next_instant = line + 1
        match = LINE.match(text)
        if match is None:
            raise HistoryError(
                f"not a record of a key-value history: {text[:60]!r}",
                source=self.source,
                line=line,
                advice='Expected {:process 0, :type :invoke, :f :get, :key "0", :value nil}',
            )
        process, kind, f, key, value = int(match[1]), match[2], match[3], match[4], match[6]
        request = key if f == "get" else (key, value or "")
        if kind == "invoke":
            return (self._pairing.invoke(line, line, line, process, f, (f, request)),)
        reply = (value or "") if kind == "ok" and f == "get" else None if kind == "ok" else UNKNOWN
        return (self._pairing.complete(line, line, process, f, OUTCOMES[kind], reply, request),)

    def finish(self) -> None:
        """Do nothing, since records never span lines."""

    def history(self) -> History:
        return self._pairing.history(self._records, NAME, counts_lines=True)
