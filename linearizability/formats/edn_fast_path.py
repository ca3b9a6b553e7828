"""The quick way through EDN: a line that is one whole map of plain values, as nearly all records are.

Theory of operation
-------------------
The line is cut into words at once. Whole numbers are converted, and other atoms are looked up among those that were met
before. A line with anything else, or with a mistake, is left to ``edn.Scanner``, which also says what is wrong.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from typing import Any

from linearizability.values import Keyword

WORD = re.compile(r'#\{|[^\s,\[\]{}"]+|"[^"\\]*"|[^\s,]')
"""The last part matches brackets, and the quote of a text that has escapes or no end, which is no atom."""

WORD_OR_NUMBERS = re.compile(rf"\[[0-9 ]{{40,}}\]|#\{{[0-9 ]{{40,}}\}}|{WORD.pattern}")
"""A long vector or set of whole numbers is one word: the reader of JSON converts it in one call."""

LONG_LINE = 200

OPENING = frozenset(("[", "{", "#{"))
OPENED_BY = {"]": ("[",), "}": ("{", "#{")}

ATOMS_MOST = 10_000
"""Atoms that are remembered: the keywords of a history are few, its texts may all differ."""

DEEPEST = 20

ABSENT = object()


class PlainMaps:
    """``atom`` returns the value of a word, or raises ``ValueError``."""

    def __init__(self, atom: Callable[[str], Any]) -> None:
        self._atom = atom
        self._atoms: dict[str, Any] = {}

    def of(self, text: str) -> dict[Any, Any] | None:
        """The map that is all of this text; None if it is not plain."""
        atoms = self._atoms
        items: list[Any] = []
        around: list[tuple[str, list[Any]]] = []
        try:
            for word in _words(text):
                value = atoms.get(word, ABSENT)
                if value is not ABSENT:
                    items.append(value)
                elif word in OPENING:
                    around.append((word, items))
                    items = []
                elif word in OPENED_BY:
                    opened, outer = around.pop()
                    if opened not in OPENED_BY[word] or len(around) > DEEPEST:
                        return None
                    outer.append(tuple(items) if opened == "[" else _collected(opened, items))
                    items = outer
                elif word.isdecimal() and word[0] != "0" and word.isascii():
                    items.append(int(word))
                elif word[-1] in OPENED_BY:
                    numbers = json.loads(f"[{word.strip('#{[]} ').replace(' ', ',')}]")
                    items.append(tuple(numbers) if word[0] == "[" else _collected("#{", numbers))
                else:
                    items.append(self._learned(word))
        except (ValueError, TypeError, IndexError):
            return None
        return items[0] if not around and len(items) == 1 and type(items[0]) is dict else None

    def _learned(self, word: str) -> Any:
        if len(self._atoms) >= ATOMS_MOST:
            self._atoms.clear()
        value = self._atoms[word] = self._atom(word)
        return value


def _words(text: str) -> list[str]:
    if len(text) > LONG_LINE:
        return WORD_OR_NUMBERS.findall(text)
    if '"' in text or "#" in text:
        return WORD.findall(text)
    spaced = text.replace(",", " ").replace("[", " [ ").replace("]", " ] ").replace("{", " { ").replace("}", " } ")
    return spaced.split()  # the same words, sooner


def _collected(opened: str, items: list[Any]) -> frozenset[Any] | dict[Any, Any]:
    """Raises ``ValueError`` if something is there twice, and ``TypeError`` if it cannot be a key."""
    if opened == "#{":
        elements = frozenset(items)
        if len(elements) == len(items):
            return elements
    else:
        pairs = iter(items)
        found = {}
        for key in pairs:
            found[key.name if type(key) is Keyword else key] = next(pairs, None)
        if 2 * len(found) == len(items):
            return found
    raise ValueError
