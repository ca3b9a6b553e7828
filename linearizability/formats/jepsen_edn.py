"""Histories of Jepsen and Knossos: EDN maps, one after the other or in one vector.

    {:type :invoke, :f :cas, :value [1 2], :process 0, :time 12345, :index 0}
    {:type :ok, :f :cas, :value [1 2], :process 0, :time 20010, :index 1}

Theory of operation
-------------------
``records`` says what the records mean, and ``edn`` how Python represents their values. The tag of a record
(``#jepsen.history.Op{...}``) is ignored.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from linearizability.formats.edn import CONSTANTS, Scanner, Tagged
from linearizability.formats.reader import read_with
from linearizability.formats.records import KEYS, SHOWN_CHARACTERS, Notation, RecordReader
from linearizability.history import History, Operation
from linearizability.values import literal

NAME = "edn"

BEGINNING = re.compile(r"(?:[\s,]|;[^\n]*\n)*(?:[\[(](?:[\s,]|;[^\n]*\n)*)?(?:#[A-Za-z][\w.$/-]*\s*)?\{[\s,]*:[a-z]")
"""A map whose first key is a keyword, perhaps tagged, perhaps the first one of a vector."""


def _shown(value: Any) -> str:
    return next((name for name, constant in CONSTANTS.items() if value is constant), literal(value))


NOTATION = Notation(":{}".format, _shown, "{:process 0, :type :invoke, :f :read, :value nil}")


def recognises(head: str) -> bool:
    """Whether a file that begins like this is of this format."""
    return BEGINNING.match(head) is not None


def read(path: str | Path) -> History:
    """The history in this file. Raises ``HistoryError`` naming the line, ``OSError`` if it cannot be read."""
    return read_with(Reader, path)


class Reader(RecordReader):
    """Takes a file line by line; see ``reader``. A record may span several lines."""

    def __init__(self, source: str) -> None:
        super().__init__(source, NAME, NOTATION)
        self._scanner = Scanner(source, KEYS)

    def take(self, line: int, text: str) -> Sequence[Operation]:
        found: list[Operation] = []
        for began, value in self._scanner.take(line, text):
            record = value.value if isinstance(value, Tagged) else value
            if not isinstance(record, dict):
                fault = f"a record is a map, and this is {_shown(record)[:SHOWN_CHARACTERS]}"
                raise self.refusal(began, fault, f"Expected {NOTATION.example}")
            found += self.add(began, record)
        self.is_over |= self._scanner.is_closed
        return found

    def finish(self) -> None:
        self._scanner.finish()
