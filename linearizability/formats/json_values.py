"""JSON objects that are not written one per line: elements of one array, or spread over several lines.

Theory of operation
-------------------
The text is scanned from bracket to bracket, without those in strings, and cut where an object of the outermost level
ends. This module does not parse the objects: it only checks that nothing but commas and space stands between them.
"""

from __future__ import annotations

import re

from linearizability.history import HistoryError

TOKEN = re.compile(r'"(?:[^"\\]|\\.)*"|[\[\]{}]')
BETWEEN = re.compile(r"[\s,]*")

SHOWN_CHARACTERS = 60


def is_spread(text: str) -> bool:
    """Whether the first line of a file begins an array, or an object that continues in the next line."""
    if text.lstrip().startswith("["):
        return True
    brackets = [token for token in TOKEN.findall(text) if token in "[]{}"]
    return text.endswith("\n") and sum(1 if token in "[{" else -1 for token in brackets) > 0


class Objects:
    """Takes a text line by line. ``source`` is for errors."""

    def __init__(self, source: str) -> None:
        self.source = source
        self._is_array = self._is_begun = self.is_closed = False
        self._depth = 0  # of brackets within the object that is open
        self._parts: list[str] = []
        self._line = 0  # where that object began

    def take(self, line: int, text: str) -> list[tuple[int, str]]:
        """The objects that end in this line, each with the line at which it began. Raises ``HistoryError``."""
        found: list[tuple[int, str]] = []
        place = 0  # the text before it is done
        for token in TOKEN.finditer(text):
            if self._depth == 0:
                place = self._between(line, text, place, token)
                continue
            self._depth += {"{": 1, "[": 1, "}": -1, "]": -1}.get(token[0], 0)
            if self._depth == 0:
                found.append((self._line, "".join((*self._parts, text[place : token.end()], "\n"))))
                self._parts.clear()
                place = token.end()
        if self._depth:
            self._parts.append(text[place:])
        else:
            self._require_nothing(line, text[place:])
        return found

    def finish(self) -> None:
        """The text ends here. Raises ``HistoryError`` if something is not complete."""
        if self._depth or (self._is_array and not self.is_closed):
            fault = "the record that begins here has no end" if self._depth else "the list of records has no end"
            advice = "The file was cut off: record again"
            raise HistoryError(fault, source=self.source, line=self._line if self._depth else 0, advice=advice)

    def _between(self, line: int, text: str, place: int, token: re.Match[str]) -> int:
        """Take a token outside of all objects. Returns the place from which to continue."""
        self._require_nothing(line, text[place : token.start()])
        if token[0] == "{" and not self.is_closed:
            self._depth, self._line, self._is_begun = 1, line, True
            return token.start()
        if token[0] == "[" and not self._is_begun:
            self._is_array = self._is_begun = True
        elif token[0] == "]" and self._is_array and not self.is_closed:
            self.is_closed = True
        else:
            self._refuse(line, text[token.start() :])
        return token.end()

    def _require_nothing(self, line: int, text: str) -> None:
        if not BETWEEN.fullmatch(text):
            self._refuse(line, text)

    def _refuse(self, line: int, text: str) -> None:
        where = "behind the list of records" if self.is_closed else "where a record should begin"
        shown = BETWEEN.sub("", text, count=1).rstrip()[:SHOWN_CHARACTERS]
        raise HistoryError(
            f"this stands {where}: {shown!r}",
            source=self.source,
            line=line,
            advice="A record is an object. Two files may have been joined",
        )
