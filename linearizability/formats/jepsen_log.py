"""Reads Jepsen's text logs, which have one operation per line in one of three layouts.

    INFO  jepsen.util - 3<TAB>:invoke<TAB>:cas<TAB>[3 0]                                       early etcd tests
    2024-03-30 15:28:17,400{GMT}<TAB>INFO<TAB>[...] jepsen.util: 3<TAB>:invoke<TAB>:cas<TAB>[3 0]   jepsen.log
    3<TAB>:invoke<TAB>:cas<TAB>[3 0]                                                           history.txt

The first operation determines the layout. Line order is event order; timestamps are ignored. The logger may have any
name. Other log messages are skipped, but a malformed operation is rejected, and so is any other line in
``history.txt``. Operations are interpreted as in ``reader``. Text after the value is the field ``error``,
and may span lines. Columns before the process, unless they are those of a logger, are the field ``prefix``.

In early logs the line number is both index and instant, and completions differ: the ``:ok`` of a write or cas repeats
the request, ``:fail :cas`` happened and found a mismatch, and ``:fail :read :timed-out`` happened with an unknown
value.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from functools import cached_property, lru_cache, partial
from typing import Any

from linearizability.formats.edn import Scanner
from linearizability.formats.edn_templates import TemplateParser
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
      | (?:\S*+\s)+?(?=\S++\ *\t:\w+\ *\t)   # anything, if tabs separate the fields
      | .*?\w\.[A-Za-z][\w$-]*\]?[\s:-]*\s   # anything that ends with the name of a logger
    )
    \s* (\d+|:[\w./-]+) \s+ :(invoke|ok|fail|info) \s+ :([^\s,()\[\]{}";]+) \s+ (?P<value>\S[^\t]*) (.*)
    """,
    re.VERBOSE,
)

# These are compiled on first use, because a file of only operations needs none.
TYPE = r":(?:invoke|ok|fail|info)"
LOGGER = r"\w\.[A-Za-z][\w$-]*\]?[\s:-]*\s"
LEVEL = r"(?i)\b(?:TRACE|DEBUG|INFO|WARN)"

LIKE_OPERATION = rf"\t{TYPE} *\t|\s\d+ *\t:\S* *\t|jepsen\.(?:util|print)[\s:-]+\d+\s+:|{LOGGER}-?\d+\s+{TYPE}(?!\S)"

STARTS_LIKE_OPERATION = r"\s*(?:\d+(?: *\t|\s+:|\s*$)|(?:\d+\s+:?|[\w\"/-]+\s+:)(?:invoke|ok|fail|info)\s+:)"
"""Tells a damaged operation from another message of its logger, or from the continuation of an error."""

SECOND_OPERATION = rf"\t{TYPE} *\t:|(?<![\w\[(])\d+ +{TYPE} +:\S+ +\S"
"""Finds an operation in the rest of another's line, as after a lost newline."""

CACHED_CHARACTERS = 5
"""Most logs repeat a few keywords and values up to this size, which are parsed once. Longer ones use templates."""

MAX_EARLY_RECORDS = 5_000

_EARLY_RECORDS: dict[str, dict[str, Any]] = {}
"""Records by the text of their line. Early logs have no timestamps, so most lines recur, also between files."""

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
        self._has_more_columns = False  # whether the text before the process is not a logger's
        self._logger = ""  # the end of that text, from the logger's name on
        self._is_in_error = False  # whether the last operation had an error, whose text may continue

    @cached_property
    def _templates(self) -> TemplateParser:
        return TemplateParser()

    def take(self, line: int, text: str) -> Sequence[Operation]:
        operations: Sequence[Operation] = ()
        for _, record in self._records(line, text):
            operations = self.add(line, record)
            if self._is_early:
                self.next_instant = line + 1
        return operations

    def take_lines(self, first_line: int, text: str) -> None:
        self.add_all(self._records(first_line, text))

    def _records(self, first_line: int, text: str) -> Iterator[tuple[int, dict[str, Any]]]:
        """Yield the record of each line that has an operation. Raise ``HistoryError`` for a damaged one."""
        lines = COLOR.sub("", text).removesuffix("\n").split("\n")
        matches = {
            line: OPERATION.match(part) for line, part in enumerate(lines, first_line) if part not in _EARLY_RECORDS
        }
        long_values = self._parse_long_values(matches.items())

        for line, part in enumerate(lines, first_line):
            if self._is_early and (known := _EARLY_RECORDS.get(part)):
                yield line, {**known, "index": line, "time": line}
            elif match := matches[line] if line in matches else OPERATION.match(part):
                yield line, self._record(line, match, long_values.get(line))
            else:
                self._skip(line, part)

    def _record(self, line: int, match: re.Match[str], parsed: tuple[Any, str] | None) -> dict[str, Any]:
        """Return the record of an ``OPERATION``, whose value may be ``parsed`` already. May raise ``HistoryError``."""
        prefix, process, kind, f, value_text, error = match.groups()
        if not self._count:
            self._set_layout(prefix)
        if prefix and (self._is_bare or (("\t:" in prefix or " :" in prefix) and re.search(LIKE_OPERATION, prefix))):
            raise self._not_an_operation(line, match.string)

        is_client = process[0] != ":"
        parse = _value if "{" in value_text else _cached_value  # a map is mutable
        try:
            value, unparsed = parsed or parse(value_text)
            if unparsed and "\t" in match.string:
                raise self.error(line, f"not one value: {value_text.strip()[:SHOWN_CHARACTERS]!r}", "Fix the line")
        except HistoryError as malformed:
            if is_client and kind in ("invoke", "ok"):
                raise self.error(line, malformed.fault, malformed.advice) from None
            value = unparsed = value_text.rstrip()  # programs print arbitrary objects here

        record = {"process": int(process) if is_client else process[1:], "type": kind, "f": f, "value": value}
        self._is_in_error = False
        if unparsed or error:
            if re.search(SECOND_OPERATION, unparsed + error):
                raise self.error(line, "the line has a second operation", "Put each operation on its own line")
            record["error"] = (unparsed + error).strip()
            self._is_in_error = kind in ("info", "fail") and bool(error.strip())
        if self._has_more_columns:
            record["prefix"] = prefix.strip()
        if self._is_early:
            _convert_early(line, record)
            if parsed is None and parse is _cached_value and len(_EARLY_RECORDS) < MAX_EARLY_RECORDS:
                _EARLY_RECORDS[match.string] = record
        return record

    def _parse_long_values(self, matches: Iterable[tuple[int, re.Match[str] | None]]) -> dict[int, tuple[Any, str]]:
        """Parse values on the fast path of EDN. Return, by line, the result of ``_value`` where that succeeds."""
        maps = {
            line: f"{{:value {text}}}"
            for line, match in matches
            if match and len(text := match["value"]) > CACHED_CHARACTERS and text[0] != ":"
        }
        if not maps:
            return {}
        parse = self._templates.parse_lines
        parsed = parse("\n".join(maps.values())) or [(parse(text) or [{}])[0] for text in maps.values()]
        return {line: (fields["value"], "") for line, fields in zip(maps, parsed, strict=True) if len(fields) == 1}

    def _set_layout(self, prefix: str) -> None:
        self._is_early = EARLY.match(prefix) is not None
        self._is_bare = not prefix
        if prefix:
            name = prefix.rstrip(" \t:-").rpartition(" ")[2].rpartition("\t")[2]
            self._has_more_columns = (
                not self._is_early and not re.search(LEVEL, prefix) and not re.search(LOGGER, prefix)
            )
            self._logger = "" if self._has_more_columns else prefix[prefix.rindex(name) :]

    def _skip(self, line: int, text: str) -> None:
        """Raise ``HistoryError`` unless a line without an operation is blank, a message or part of an error."""
        if not text.strip():
            return
        message = text if self._is_bare else self._logger and text.partition(self._logger)[2]
        is_unexpected = self._is_bare and not self._is_in_error
        if is_unexpected or re.match(STARTS_LIKE_OPERATION, message) or re.search(LIKE_OPERATION, text):
            raise self._not_an_operation(line, text)

    def _not_an_operation(self, line: int, text: str) -> HistoryError:
        advice = "Expected a process, :invoke, :ok, :fail or :info, a name and a value, with tabs between them"
        return self.error(line, f"not an operation: {text.strip()[-SHOWN_CHARACTERS:]!r}", advice)

    def decode_damaged(self, line: int, raw: bytes, position: int) -> str:
        """Allow any bytes outside of operations: messages and errors quote the output of nodes."""
        text = raw.decode("utf-8", errors="replace")
        match = OPERATION.match(COLOR.sub("", text))
        if match is not None:
            _, _, _, f, value, _ = match.groups()
            if REPLACEMENT in f + value:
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


def _value(text: str) -> tuple[Any, str]:
    """Return an operation's value and the text after it, which is an error if no tabs separate the fields."""
    value, rest = Scanner("").first_value(0, text)
    return value, rest.strip(" ,\r")


_cached_value = lru_cache(maxsize=1024)(_value)


def _convert_early(line: int, record: dict[str, Any]) -> None:
    """Convert a record from the early etcd log layout to the standard form, in place."""
    record["index"] = record["time"] = line
    kind = record["type"]
    if kind == "invoke" or type(record["process"]) is not int:
        return

    f = record["f"]
    value = record["value"]
    if kind == "ok" and f in ("write", "cas"):
        record["value"] = {"request": value, "reply": value}
    elif kind == "fail" and f == "read":
        record.update(type="ok", value=UNKNOWN, error=None)
    elif kind == "fail" and f == "cas" and type(value) is tuple:
        record.update(type="ok", value={"request": value, "reply": MISMATCH})
    elif kind == "fail" and f == "cas":  # with a cause in place of the request, which casts doubt on the mismatch
        record.update(type="ok", value=MISMATCH, error=record.get("error") or value)


read = partial(read_with, Reader)
