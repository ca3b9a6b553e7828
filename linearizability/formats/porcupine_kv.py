"""Reads the key-value histories of Porcupine's test suite.

    {:process 0, :type :invoke, :f :append, :key "0", :value "x 0 0 y"}

Each line has these keys in this order. The line number is the instant, and a completion repeats the request.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from linearizability.formats.jepsen_edn import NOTATION
from linearizability.formats.reader import SHOWN_CHARACTERS, RecordReader, read_with
from linearizability.history import History, Operation

NAME = "porcupine-kv"

LINE = re.compile(
    r'^\{:process (\d+), :type :(invoke|ok|fail|info), :f :(get|put|append), :key "([^"]*)", :value (nil|"([^"]*)")\}$'
)


def recognises(head: str) -> bool:
    """Return whether a file that starts with ``head`` is a Porcupine key-value history."""
    return LINE.match(head.partition("\n")[0].strip()) is not None


class Reader(RecordReader):
    """Reads a Porcupine history line by line. The format has no end-of-run mark."""

    def __init__(self, source: str) -> None:
        super().__init__(source, NAME, NOTATION)

    def take(self, line: int, text: str) -> Sequence[Operation]:
        text = text.strip()
        if not text:
            return ()

        match = LINE.match(text)
        if match is None:
            advice = 'Expected {:process 0, :type :invoke, :f :get, :key "0", :value nil}'
            raise self.error(line, f"not a record of a key-value history: {text[:SHOWN_CHARACTERS]!r}", advice)

        process = int(match[1])
        kind = match[2]
        f = match[3]
        key = match[4]
        value = match[6]
        request = key if f == "get" else (key, value or "")
        record = {"index": line, "time": line, "process": process, "type": kind, "f": f, "value": request}
        if kind == "ok":
            record["value"] = {"request": request, "reply": (value or "") if f == "get" else None}
        operations = self.add(line, record)
        self.next_instant = line + 1
        return operations

    def history(self) -> History:
        return replace(super().history(), counts_lines=True)


read = partial(read_with, Reader)
