"""Packs the requests and responses that the charts abbreviate, so that a page can search them and show them whole.

They are most of a history, so they are compressed. Deflate sees only 32 KB, and each read of a large set repeats more
than that. So the elements of long lists are stored once, and a list is a few runs in that table. The order of a
shuffled list would take nearly as much room as the history, so the page shows such a list sorted, and says so.

``assets/whole_values.js`` reads the result. It is deflated text in base64, with two kinds of line:

    TAB 7                     the next element of the table
    12 TAB TAB [|0,3,8,9|]    the position of an operation, its request and its response; empty if not abbreviated

Here ``|`` stands for ``RUNS_MARK``. Each run has a start and an end: the example has the elements 0, 1, 2 and 8.
"""

import base64
import json
import zlib
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from itertools import chain, compress, count, islice, pairwise, repeat
from json.encoder import encode_basestring
from operator import is_, ne, sub
from typing import Any, NamedTuple

from linearizability.history import Operation
from linearizability.report.history_view import JSON_CONSTANTS, number_text
from linearizability.shared_output.formatting import visible
from linearizability.values import ByContent, sorted_for_display

MAX_PACKED_BYTES = 8_000_000
MAX_TEXT_CHARACTERS = 200_000_000
"""Once either is reached, the remaining operations stay abbreviated, and the page says how many."""

MIN_SHARED_ELEMENTS = 100
MAX_UNSHARED_CHARACTERS = 4_000
"""Deflate does well enough on shorter lists, and on the lists in a shorter value."""

MAX_ORDERED_RUNS = 16
"""A list that would take more runs loses its order, unless it is part of the contradiction."""

MAX_DEPTH = 100
"""The levels of nested lists and objects that are kept."""

RUNS_MARK = "\x01"
"""No other text has it, since ``visible`` escapes control characters."""

UNORDERED_MARK = "~"
"""Precedes the runs of a list that has lost its order, and of a set."""

OWN_KEYS = frozenset({int, str})
"""The types whose equal values have the same text."""

_ENCODER = json.JSONEncoder(ensure_ascii=False, check_circular=False)


class Abbreviated(NamedTuple):
    """An operation, its position in the charts' columns, and which of its two texts are abbreviated there."""

    position: int
    op: Operation
    is_request_cut: bool
    is_response_cut: bool


def pack_whole(abbreviated: Sequence[Abbreviated], core: Collection[int]) -> dict[str, Any]:
    """Return the packed ``text``, and the number of operations ``omitted`` from it. ``core`` holds positions."""
    formatter = _Formatter()
    deflater = zlib.compressobj(level=4)  # half the time of the default, and nearly its size
    packed = bytearray()
    characters = 0
    omitted = len(abbreviated)

    for each in sorted(abbreviated, key=lambda each: each.position not in core):
        if len(packed) > MAX_PACKED_BYTES or characters > MAX_TEXT_CHARACTERS:
            break
        lines = formatter.lines(each, may_share=each.position not in core)
        packed += deflater.compress(lines.encode())
        characters += len(lines)
        omitted -= 1

    packed += deflater.flush()
    return {"text": base64.b64encode(packed).decode(), "omitted": omitted}


class _Formatter:
    """Formats values as the charts do, but whole, and numbers the elements of long lists."""

    def __init__(self) -> None:
        self._by_text: dict[str, int] = {}
        self._by_value: dict[Any, int] = {}
        self._by_identity: dict[Any, int] = {}  # the reader makes equal elements one object
        self._numbered: list[Any] = []  # kept alive, so that their ids are not reused
        self._new_lines: list[str] = []

    def lines(self, each: Abbreviated, *, may_share: bool) -> str:
        """Return the line of an operation, after those of the elements that are new."""
        request = self._request(each.op.input, may_share) if each.is_request_cut else ""
        response = self._value(each.op.output, may_share) if each.is_response_cut else ""
        lines = "".join([*self._new_lines, f"{each.position}\t{request}\t{response}\n"])
        self._new_lines.clear()
        return lines

    def _request(self, given: Any, may_share: bool) -> str:
        if isinstance(given, tuple) and len(given) == 2 and isinstance(given[0], str):
            f, value = given
            return visible(f) if value is None else f"{visible(f)} {self._value(value, may_share)}"
        return self._value(given, may_share)

    def _value(self, value: Any, may_share: bool) -> str:
        if isinstance(value, (list, tuple)) and len(value) < MIN_SHARED_ELEMENTS:
            with suppress(TypeError, ValueError, RecursionError):  # the JSON encoder is far faster, and mostly fits
                text = _ENCODER.encode(value)
                if len(text) <= MAX_UNSHARED_CHARACTERS:
                    return visible(text)
        return self._text(value, MAX_DEPTH, may_share)

    def _text(self, value: Any, depth: int, may_share: bool) -> str:
        if type(value) is int:
            return number_text(value)
        if isinstance(value, str):
            return visible(encode_basestring(value))
        if value is None or type(value) is bool:
            return JSON_CONSTANTS[value]
        if depth == 0:
            return "…"
        if isinstance(value, (list, tuple, set, frozenset)):
            return f"[{self._elements(value, depth - 1, may_share)}]"
        if isinstance(value, ByContent):
            return self._text(value.value, depth, may_share)
        if isinstance(value, Mapping):
            texts = [self._text(part, depth - 1, may_share) for part in chain.from_iterable(value.items())]
            return "{" + ", ".join(map("{}: {}".format, texts[::2], texts[1::2])) + "}"
        if isinstance(value, Sequence) and not isinstance(value, bytes):
            return f"[{self._elements(value, depth - 1, may_share)}]"
        return visible(repr(value))

    def _elements(self, items: Collection[Any], depth: int, may_share: bool) -> str:
        is_set = isinstance(items, (set, frozenset))
        if not may_share or len(items) < MIN_SHARED_ELEMENTS:
            listed = sorted_for_display(items) if is_set else items
            return ", ".join([self._text(item, depth, may_share) for item in listed])

        numbers = self._numbers(list(items), depth, is_set=is_set)
        if not is_set and (runs := _runs(numbers, MAX_ORDERED_RUNS)):
            return f"{RUNS_MARK}{runs}{RUNS_MARK}"
        return f"{RUNS_MARK}{UNORDERED_MARK}{_runs(sorted(numbers), len(numbers))}{RUNS_MARK}"

    def _numbers(self, items: list[Any], depth: int, *, is_set: bool) -> list[int]:
        """Return the number of each item in the table, after adding the new ones."""
        known = self._by_value
        keys = items
        if not OWN_KEYS.issuperset(map(type, items)):
            known = self._by_identity
            keys = list(map(id, items))

        numbers: list[Any] = list(map(known.get, keys))
        new = list(compress(count(), map(is_, numbers, repeat(None))))
        texts = {at: self._text(items[at], depth, may_share=False) for at in new}
        if is_set:  # the page must not depend on hash order
            new.sort(key=texts.__getitem__)
        for at in new:
            numbers[at] = known[keys[at]] = self._number(texts[at])
            self._numbered.append(items[at])
        return numbers

    def _number(self, text: str) -> int:
        if text not in self._by_text:
            self._by_text[text] = len(self._by_text)
            self._new_lines.append(f"\t{text}\n")
        return self._by_text[text]


def _runs(numbers: list[int], max_runs: int) -> str:
    """Format numbers as runs of consecutive ones; "" if there are more than ``max_runs``."""
    steps = map(sub, islice(numbers, 1, None), numbers)
    breaks = list(islice(compress(count(1), map(ne, steps, repeat(1))), max_runs))
    if len(breaks) == max_runs:
        return ""
    return ",".join(f"{numbers[start]},{numbers[end - 1] + 1}" for start, end in pairwise([0, *breaks, len(numbers)]))
