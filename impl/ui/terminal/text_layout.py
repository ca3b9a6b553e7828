"""Makes any text safe to print, and fits it into terminal cells without splitting a character from its marks."""

import re
from collections.abc import Iterator
from functools import lru_cache

from rich.cells import cell_len, chop_cells, split_graphemes

TAB_CELLS = 4

CODE_POINTS_PER_CELL = 16
"""More than a character with its marks, or an emoji sequence, has in real text. Bounds the text examined per key."""

CACHED_TEXTS = 2048
"""The number of wrapped texts that are kept between redraws."""

_UNSAFE = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]")
"""Control characters, line separators and bidirectional formatting characters."""

_NON_EMOJI_JOINER = re.compile(r"\u200d(?![\u2190-\u2bff\U0001f000-\U0001faff])")
"""``rich`` counts no cells for a character after a zero-width joiner, but terminals merge only emoji."""


def sanitize(text: str) -> str:
    """Return the text as one line, with symbols for line breaks and tabs, and U+FFFD for other unsafe characters."""
    return _UNSAFE.sub("�", _NON_EMOJI_JOINER.sub("", text).replace("\n", "↵").replace("\t", "⇥"))


def shorten(text: str, cells: int) -> str:
    """Return the sanitized text, ending in an ellipsis if it had to be cut to fit."""
    most = cells * CODE_POINTS_PER_CELL
    head = sanitize(text[:most])
    if len(text) <= most and cell_len(head) <= cells:
        return head
    return "".join(chop_cells(head, cells - 1)[:1]) + "…" if cells > 1 else "…" * cells


@lru_cache(CACHED_TEXTS)
def wrap(text: str, cells: int) -> tuple[str, ...]:
    """Return the text as sanitized lines of at most ``cells`` cells, keeping its line breaks and indentation."""
    return tuple(part for line in re.split(r"\r?\n", text) for part in _wrap_line(_expand_tabs(line), cells))


def _expand_tabs(line: str) -> str:
    """Sanitize a line and pad each tab to the next tab stop. ``str.expandtabs`` would miscount wide characters."""
    *columns, last = map(sanitize, line.split("\t"))
    return "".join(column + " " * (TAB_CELLS - cell_len(column) % TAB_CELLS) for column in columns) + last


def _wrap_line(line: str, cells: int) -> Iterator[str]:
    """Break a line after spaces, or within a word that is longer than a line."""
    indent = len(line) - len(line.lstrip(" "))
    start = used = 0  # of the current line
    word_start = used_before_word = 0
    for begin, end, width in split_graphemes(line)[0]:
        if line[begin:end] == " " and begin >= indent:
            word_start = end
            used_before_word = used + width
        else:
            while used + width > cells:
                cut, used = (word_start, used - used_before_word) if word_start > start else (begin, 0)
                yield line[start:cut].rstrip(" ")
                start = cut
        used += width
    yield line[start:].rstrip(" ")
