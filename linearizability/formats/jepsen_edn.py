"""Reads the EDN histories of Jepsen and Knossos: a sequence or a vector of maps, interpreted as in ``reader``.

    {:type :invoke, :f :cas, :value [1 2], :process 0, :time 12345, :index 0}
    {:type :ok, :f :cas, :value [1 2], :process 0, :time 20010, :index 1}

A record's tag, as in ``#jepsen.history.Op{...}``, is ignored.
"""

import re
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Any

from linearizability.formats.fields import KEYS
from linearizability.formats.reader import SHOWN_CHARACTERS, Notation, RecordReader, read_with
from linearizability.history import Operation
from linearizability.values import literal
lazy from linearizability.formats.edn import Scanner

NAME = "edn"

STRICT_KEYS = frozenset((*KEYS, "rebalance-log"))
"""The fields on which a verdict can depend, whose values must be well-formed."""

FILE_START = re.compile(r"(?:[\s,]|;[^\n]*\n)*(?:[\[(](?:[\s,]|;[^\n]*\n)*)?(?:#[A-Za-z][\w.$/-]*\s*)?\{[\s,]*:[a-z]")
"""Matches a map whose first key is a keyword, optionally tagged or inside a vector."""


def _format_value(value: Any) -> str:
    return "nil" if value is None else literal(value)


NOTATION = Notation(":{}".format, _format_value, "{:process 0, :type :invoke, :f :read, :value nil}")


def recognises(head: str) -> bool:
    """Return whether a file that starts with ``head`` is a Jepsen history in EDN."""
    return FILE_START.match(head) is not None


class Reader(RecordReader):
    """Reads EDN records line by line. A record may span several lines."""

    def __init__(self, source: str) -> None:
        super().__init__(source, NAME, NOTATION)
        self._scanner = Scanner(source, STRICT_KEYS)

    def take(self, line: int, text: str) -> Sequence[Operation]:
        return [op for began, record in self._records(line, text) for op in self.add(began, record)]

    def take_lines(self, first_line: int, text: str) -> None:
        self.add_all(self._records(first_line, text))

    def _records(self, line: int, text: str) -> Iterator[tuple[int, dict[Any, Any]]]:
        for form in self._scanner.take(line, text):
            began, record = form
            if type(record) is not dict:
                fault = f"a record is a map, and this is {_format_value(record)[:SHOWN_CHARACTERS]}"
                raise self.error(began, fault, f"Expected {NOTATION.example}")
            yield form
        self.is_over |= self._scanner.is_closed

    def finish(self) -> None:
        self._scanner.finish()


read = partial(read_with, Reader)
