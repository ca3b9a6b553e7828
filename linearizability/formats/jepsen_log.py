"""Reads Jepsen's text logs, which have one operation per line in one of three layouts.

    INFO  jepsen.util - 3<TAB>:invoke<TAB>:cas<TAB>[3 0]                                       early etcd tests
    2024-03-30 15:28:17,400{GMT}<TAB>INFO<TAB>[...] jepsen.util: 3<TAB>:invoke<TAB>:cas<TAB>[3 0]   jepsen.log
    3<TAB>:invoke<TAB>:cas<TAB>[3 0]                                                           history.txt

The first operation determines the layout. Line order is event order; timestamps are ignored. The logger may have any
name. Other log messages are skipped, but a malformed operation is rejected, and so is any other line in
``history.txt``. Operations are interpreted as in ``reader``. An error after the value is skipped, and may span lines.

In early logs the line number is both index and instant, and completions differ: the ``:ok`` of a write or cas repeats
the request, ``:fail :cas`` happened and found a mismatch, and ``:fail :read :timed-out`` happened with an unknown
value.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace
from functools import lru_cache, partial
from typing import Any

from linearizability.formats.edn import Scanner
from linearizability.formats.jepsen_edn import NOTATION
from linearizability.formats.reader import SHOWN_CHARACTERS, RecordReader, read_with
from linearizability.history import UNKNOWN, History, HistoryError, Operation
from linearizability.values import MISMATCH

NAME = "jepsen-log"

EARLY = re.compile(r"INFO\s+jepsen\.util - ")

OPERATION = re.compile(
    r"""
    (?P<prefix>
        INFO\s+jepsen\.util\ -\s             # the early layout
      |                                      # nothing
      | .*?\s(?=\S+\ *\t:\w+\ *\t)           # anything, if tabs separate the fields
      | .*?\w\.[A-Za-z][\w$-]*\]?[\s:-]*\s   # anything that ends with the name of a logger
    )
    \s* (\d+|:[\w./-]+) \s+ :(invoke|ok|fail|info) \s+ :([^\s,()\[\]{}";]+) \s+ (\S.*)$
    """,
    re.VERBOSE,
)
LIKE_OPERATION = re.compile(r"\t:(?:invoke|ok|fail|info) *\t|\s\d+ *\t:\S* *\t|jepsen\.(?:util|print)[\s:-]+\d+\s+:")

STARTS_LIKE_OPERATION = re.compile(r"\s*\d+(?: *\t|\s+:|\s*$)")
"""Tells a damaged line of ``history.txt`` from the continuation of an error."""

CACHED_CHARACTERS = 40
"""Most logs repeat a few short values, which are parsed once. Maps are not, because they are mutable."""

REPLACEMENT = "\N{REPLACEMENT CHARACTER}"

COLOR = re.compile(r"\x1b\[[\d;]*m")
"""ANSI escapes, in a log that was captured from a terminal."""

MESSAGE = re.compile(r"\b(?:INFO|WARN)\b.*\bjepsen\.[a-z]")
"""Matches any Jepsen log message, since test setup can fill the whole head of the file."""


def recognises(head: str) -> bool:
    """Return whether a file that starts with ``head`` is a Jepsen text log."""
    return any(MESSAGE.search(line) or OPERATION.match(line) for line in COLOR.sub("", head).splitlines())


class Reader(RecordReader):
    """Reads a Jepsen log line by line."""

    def __init__(self, source: str) -> None:
        super().__init__(source, NAME, NOTATION)
        self._is_early = False
        self._is_bare = False  # whether the file holds nothing but operations
        self._is_in_error = False  # whether the last operation had an error, whose text may continue

    def take(self, line: int, text: str) -> Sequence[Operation]:
        if "\x1b" in text:
            text = COLOR.sub("", text)
        match = OPERATION.match(text)
        if match is None or (self._is_bare and match["prefix"]):
            continues_error = self._is_in_error and not STARTS_LIKE_OPERATION.match(text)
            if (self._is_bare and text.strip() and not continues_error) or LIKE_OPERATION.search(text):
                raise self.error(
                    line,
                    f"not an operation: {text.strip()[-SHOWN_CHARACTERS:]!r}",
                    "Expected a process, :invoke, :ok, :fail or :info, a name and a value, with tabs between them",
                )
            return ()

        prefix, process, kind, f, message = match.groups()
        if not self._count:  # the first record decides the layout of the file
            self._is_early = EARLY.match(prefix) is not None
            self._is_bare = not prefix

        is_client = not process.startswith(":")
        message, _, error_text = message.partition("\t")
        message = message.rstrip()
        self._is_in_error = kind in ("info", "fail") and bool(error_text.strip())
        try:
            parse = _cached_value if len(message) <= CACHED_CHARACTERS and "{" not in message else _value
            value = parse(message, "\t" in text)
        except HistoryError as error:
            if is_client and kind in ("invoke", "ok"):
                raise self.error(line, error.fault, error.advice) from None
            value = message  # no verdict depends on it

        record = {"process": int(process) if is_client else process[1:], "type": kind, "f": f, "value": value}
        if not self._is_early:
            return self.add(line, record)
        operations = self.add(line, _from_early(line, record) if is_client else record | {"index": line, "time": line})
        self.next_instant = line + 1
        return operations

    def decode_damaged(self, line: int, raw: bytes, position: int) -> str:
        """Allow any bytes outside of operations: messages and errors quote the output of nodes."""
        text = raw.decode("utf-8", errors="replace")
        match = OPERATION.match(COLOR.sub("", text))
        if match is not None:
            _, _, _, f, message = match.groups()
            if REPLACEMENT in f + message.partition("\t")[0]:
                return super().decode_damaged(line, raw, position)
        return text

    def finish(self) -> None:
        """Raise ``HistoryError`` if the file had no operation."""
        if not self._count:
            raise self.error(
                0,
                "no line has the form 'INFO  jepsen.util - 3 :invoke :read nil' or '3 :invoke :read nil'",
                "If it is a history of another format, name that one with --format",
            )

    def history(self) -> History:
        return replace(super().history(), counts_lines=True)


def _value(text: str, is_alone: bool) -> Any:
    """Parse an operation's value. Without tabs between the fields (``is_alone`` False), an error may follow it."""
    return Scanner("").value(0, text, is_alone=is_alone)


_cached_value = lru_cache(maxsize=256)(_value)


def _from_early(line: int, record: dict[str, Any]) -> dict[str, Any]:
    """Convert a client's record from the early etcd log layout to the standard form, in place, and return it."""
    record["index"] = record["time"] = line
    kind = record["type"]
    f = record["f"]
    if kind == "ok" and f in ("write", "cas"):
        record["value"] = {"request": record["value"], "reply": record["value"]}
    elif kind == "fail" and f in ("cas", "read"):
        record["type"] = "ok"
        record["value"] = MISMATCH if f == "cas" else UNKNOWN
    return record


read = partial(read_with, Reader)
