"""Finds the records of a JSON history that does not have one per line: an array, or objects that span lines.

The standard library's decoder reads one record at a time, which works for any layout and finds every error. That also
shows how the file's records open, such as ``{"index"``. From then on, a batch is cut wherever such an opening follows a
closing brace, and rewritten as JSON Lines, which are decoded much faster. A cut inside a record gives lines that are
not JSON, and a missed cut gives too few lines. Either way, that batch is read one record at a time.
"""

import json
import re
from collections.abc import Callable, Iterator, Sequence
from itertools import accumulate, repeat
from typing import Any

from linearizability.formats.reader import SHOWN_CHARACTERS
from linearizability.history import HistoryError

MAX_OPENINGS = 16
"""How many openings of records are remembered. The search for cuts tries each."""

OPENING = re.compile(r'\{\s*"[^"]*"')
SEPARATOR = re.compile(r"[\s,]*")
STRING = re.compile(r'"(?:[^"\\\n]+|\\.)*+"?')
BRACE = re.compile("[{}]")
LAST_TOKEN = re.compile(r"[\w.+\\-]*\s*")
STRAY_TEXT = re.compile(r'[^\[\]{}"\n]+|.*')

DEPTH_CHANGES = {"{": 1, "}": -1}


class Splitter:
    """Is given all text from ``first_line`` on, and keeps what is not yet returned as records.

    ``reject`` gets the line and the text of a malformed record, and raises ``HistoryError``.
    """

    def __init__(
        self, source: str, first_line: int, decoder: json.JSONDecoder, reject: Callable[[int, str], object]
    ) -> None:
        self.is_closed = False
        self._source = source
        self._decoder = decoder
        self._reject = reject
        self._is_array = False
        self._has_started = False
        self._openings: dict[str, None] = {}
        self._cut: re.Pattern[str] | None = None

        self._parts: list[str] = []  # the kept text
        self._line = first_line  # on which it begins
        self._depth = 0  # how many braces it leaves open
        self._awaited = 0  # how many more characters it needs before it is worth another try

    def add_line(self, text: str) -> bool:
        """Keep a line, and return whether a record or the array may end on it."""
        self._parts.append(text)
        if "{" not in text and "}" not in text:
            return self._depth <= 0
        depths = _depths(text, self._depth)
        self._depth = depths[-1]
        return min(depths[1:], default=self._depth) <= 0

    def add_text(self, text: str) -> bool:
        """Keep any text. Return whether the kept text has doubled, so that a long record is tried only a few times."""
        self._parts.append(text)
        self._awaited -= len(text)
        return self._awaited <= 0

    def offer_lines(self, accept: Callable[[Sequence[int], str], bool]) -> bool:
        """Offer all kept records but the last as JSON Lines, with the lines on which they begin in the file.

        ``accept`` returns whether each line is one record, and so does this method.
        """
        if self._cut is None or self.is_closed:
            return False
        text = "".join(self._parts)
        start = _matched(SEPARATOR, text, 0).end()

        # Records, without their closing braces, alternate with separators.
        *pieces, rest = self._cut.split(text[start:])
        if not pieces:
            return False
        first_line = self._line + text.count("\n", 0, start)
        *lines, last_line = list(accumulate(map(str.count, pieces, repeat("\n")), initial=first_line))[::2]

        # Like a newline, a carriage return is white space outside a string, and an error inside one.
        records = map(str.replace, pieces[::2], repeat("\n"), repeat("\r"))
        if not accept(lines, "}\n".join(records) + "}"):
            return False
        self._keep(last_line, rest)
        return True

    def records(self) -> Iterator[tuple[int, dict[str, Any]]]:
        """Yield each complete record of the kept text with its first line. May raise ``HistoryError``."""
        text = "".join(self._parts)
        line = self._line
        start = 0
        end = 0
        while True:
            previous = start
            start = _matched(SEPARATOR, text, end).end()
            line += text.count("\n", previous, start)
            if start == len(text):
                break
            if text[start] != "{" or self.is_closed:
                self._take_bracket(line, text, start)
                end = start + 1
                continue

            self._has_started = True
            try:
                record, end = self._decoder.raw_decode(text, start)
            except ValueError as error:
                if not (isinstance(error, json.JSONDecodeError) and _may_continue(text, error.pos)):
                    self._reject(line, text[start:] + "\n")
                break
            self._note_opening(text, start)
            yield line, record
        self._keep(line, text[start:])

    def finish(self) -> None:
        """Raise ``HistoryError`` if the text ends inside a record or the array.

        It requires that the last line has its newline, and that ``records`` has returned all that it can.
        """
        advice = "The file was truncated: record again"
        if any(self._parts):
            fault = "the record that begins here is incomplete"
            raise HistoryError(fault, source=self._source, line=self._line, advice=advice)
        if self._is_array and not self.is_closed:
            raise HistoryError("the list of records is not closed", source=self._source, advice=advice)

    def _keep(self, line: int, text: str) -> None:
        self._parts = [text]
        self._line = line
        self._depth = open_braces(text) if text else 0
        self._awaited = len(text)

    def _note_opening(self, text: str, start: int) -> None:
        opening = OPENING.match(text, start)
        if opening is None or opening[0] in self._openings or len(self._openings) == MAX_OPENINGS:
            return
        self._openings[opening[0]] = None
        self._cut = re.compile(rf"\}}([\s,]*+)(?={'|'.join(map(re.escape, self._openings))})")

    def _take_bracket(self, line: int, text: str, position: int) -> None:
        """Take the bracket that opens or closes the array. Raise ``HistoryError`` for any other text."""
        if text[position] == "[" and not self._has_started:
            self._is_array = True
            self._has_started = True
        elif text[position] == "]" and self._is_array and not self.is_closed:
            self.is_closed = True
        else:
            where = "after the list of records" if self.is_closed else "where a record should begin"
            shown = _matched(STRAY_TEXT, text, position)[0].rstrip()[:SHOWN_CHARACTERS]
            advice = "A record is an object. Two files may have been joined"
            raise HistoryError(f"unexpected text {where}: {shown!r}", source=self._source, line=line, advice=advice)


def _matched(pattern: re.Pattern[str], text: str, position: int) -> re.Match[str]:
    match = pattern.match(text, position)
    assert match is not None  # the pattern matches the empty string
    return match


def _depths(text: str, initial: int = 0) -> list[int]:
    """Return how many braces are open at first, and after each brace outside the strings."""
    braces = BRACE.findall(STRING.sub("", text) if '"' in text else text)
    return list(accumulate(map(DEPTH_CHANGES.__getitem__, braces), initial=initial))


def open_braces(text: str) -> int:
    return _depths(text)[-1]


def _may_continue(text: str, error_at: int) -> bool:
    """Return whether an error of the decoder is in an unfinished line, or in the text's last token."""
    return text.find("\n", error_at) < 0 or LAST_TOKEN.fullmatch(text, error_at) is not None
