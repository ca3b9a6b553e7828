"""Formats text, numbers and times for reports, and makes untrusted text visible.

Text in a history comes from clients and may contain anything. ``visible`` escapes every character that could hide,
reorder or break text. Widths are in columns, not characters: East Asian wide characters and emoji take two.
"""

import unicodedata
from dataclasses import dataclass
from functools import lru_cache
from itertools import accumulate, takewhile
from math import floor, log10

from linearizability.history import History
from linearizability.values import head

HIDDEN_CATEGORIES = frozenset({"Cc", "Cf", "Cs", "Co", "Cn", "Zl", "Zp"})
"""Unicode categories that are shown as escapes: controls, direction marks, surrogates, unassigned, line ends."""

JOINER = "\u200d"
"""Zero-width joiner: a format character that emoji are built with; it reorders nothing."""


def visible(text: str) -> str:
    """Escape each character that hides or reorders text, or cannot be encoded."""
    if text.isprintable():  # then there is none: Python counts all hidden categories as not printable
        return text
    return "".join(
        char
        if char == JOINER or unicodedata.category(char) not in HIDDEN_CATEGORIES
        else char.encode("unicode_escape").decode()
        for char in text
    )


@lru_cache(maxsize=1 << 16)
def _width(char: str) -> int:
    if unicodedata.combining(char):
        return 0
    return 2 if unicodedata.east_asian_width(char) in ("W", "F") else 1


def _is_narrow(text: str) -> bool:
    """Return True only if each character takes one column. Abbreviated ASCII text is the usual case."""
    return text.replace("…", "").isascii()


def columns(text: str) -> int:
    """Return the width of ``text`` in a fixed-width font."""
    return len(text) if _is_narrow(text) else sum(map(_width, text))


def prefix(text: str, limit: int) -> str:
    """Return the longest prefix of ``text`` that fits in ``limit`` columns."""
    if _is_narrow(text):
        return text[: max(limit, 0)]
    fitting = list(takewhile(limit.__ge__, accumulate(map(_width, text))))
    return text[: len(fitting)]


def shortened(text: str, limit: int) -> str:
    """Truncate ``text`` to ``limit`` columns, with an ellipsis. A number is not cut in two."""
    if 2 * len(text) <= limit or columns(text) <= limit:  # no character takes more than two
        return text
    return head(text, len(prefix(text, limit - 1))).rstrip() + "…"


def wrapped(text: str, limit: int, lines: int) -> list[str]:
    """Wrap ``text`` into at most ``lines`` lines of ``limit`` columns, truncating the last."""
    rows: list[str] = []
    rest = text.strip()
    while rest and len(rows) < lines - 1 and columns(rest) > limit:
        head = prefix(rest, limit)
        space = (head + rest[len(head)]).rfind(" ")
        # A word longer than the line is broken inside; a short first word is not worth a line of its own.
        at = space if space > limit // 3 else max(len(head), 1)
        rows.append(rest[:at].rstrip())
        rest = rest[at:].lstrip()
    if rest:
        rows.append(shortened(rest, limit))
    return rows


def duration(ns: float) -> str:
    """Format nanoseconds in a suitable unit: ``70 ns``, ``380 µs``, ``12.4 ms``, ``1.24 s``, ``2 min 05 s``."""
    if 0 < ns < 1e3:
        return f"{ns:.0f} ns"
    if ns < 1e6:
        return f"{ns / 1e3:.0f} µs"
    if ns < 1e7:
        return f"{ns / 1e6:.2f} ms"
    if ns < 1e8:
        return f"{ns / 1e6:.1f} ms"
    if ns < 1e9:
        return f"{ns / 1e6:.0f} ms"
    if ns < 120e9:
        return f"{ns / 1e9:.2f} s"
    whole_s = round(ns / 1e9)
    return f"{whole_s // 60} min {whole_s % 60:02d} s"


def count(number: int) -> str:
    """Format a number with thousands separators."""
    return f"{number:,}"


def plural(number: int, one: str, many: str | None = None) -> str:
    """Format a count with its noun: ``1 fault``, ``2 faults``."""
    return f"{number:,} {one if number == 1 else many or one + 's'}"


NS_PER_S = 1_000_000_000

MIN_DECIMALS = 3
MAX_DECIMALS = 9


@dataclass(frozen=True, slots=True)
class Clock:
    """Formats a history's times. Without timestamps, ``tick_ns`` is 0 and time is counted in lines or records."""

    tick_ns: int = 1
    unit: str = "line"

    def duration(self, ticks: int) -> str:
        """Format a duration: ``12.4 ms``, ``3 lines``."""
        return duration(ticks * self.tick_ns) if self.tick_ns else plural(ticks, self.unit)

    def instant(self, at: int, decimals: int = MIN_DECIMALS) -> str:
        """Format a time: ``12.203 s``, ``line 17``."""
        return f"{at * self.tick_ns / NS_PER_S:.{decimals}f} s" if self.tick_ns else f"{self.unit} {at}"

    def decimals_for(self, span: int) -> int:
        """Return how many decimal places of a second (at least 3) resolve a thousandth of ``span`` ticks."""
        span_s = max(span, 1) * (self.tick_ns or 1) / NS_PER_S
        return min(MAX_DECIMALS, max(MIN_DECIMALS, 2 - floor(log10(span_s))))

    @property
    def axis(self) -> str:
        """The label for a chart's time axis, which names this clock's unit."""
        return "time, to scale" if self.tick_ns else f"{self.unit}s of the recording"


NANOSECONDS = Clock(1)
LINES = Clock(0)
RECORDS = Clock(0, "record")
"""Records count from 0, like operations, and need not be one to a line."""


def clock_of(history: History) -> Clock:
    if not history.counts_lines:
        return NANOSECONDS
    return LINES if history.format in ("jepsen-log", "porcupine-kv") else RECORDS
