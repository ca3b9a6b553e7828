"""Builds HTML and SVG from template strings, and escapes every value that is not already markup.

    items = html(t"<li>{name}</li>" for name in names)
    html(t'<ul style="width:{share:.0%}">{items}</ul>')

``Html`` is not a ``str``, so mypy refuses text where markup is expected. Put quotes around the value of an attribute.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from functools import lru_cache
from string.templatelib import Template, convert
from typing import NoReturn
lazy from html import escape

from linearizability.shared_output.formatting import visible

QUOTED = r"""(?<![\w\\])'(?:\\.|[^'\\])*+'|(?<!\\)"(?:\\.|[^"\\])*+"|“[^“”]*”"""
"""An escaped quote opens no value. Otherwise, each one in a truncated string would begin a scan to the end."""

QUOTED_OR_CODE = rf"{QUOTED}|(?<![\w`])`(?P<code>[^`]+)`(?![\w`])"


@dataclass(frozen=True, slots=True)
class Html:
    """Markup that is inserted as it is. Get one from ``html``, because the constructor escapes nothing."""

    source: str

    def __add__(self, other: Html) -> Html:
        return Html(self.source + other.source)

    def __bool__(self) -> bool:
        return bool(self.source)

    def __format__(self, format_spec: str) -> NoReturn:
        raise TypeError("an f-string would turn Html into text; use a t-string")

    def join(self, parts: Iterable[Html | Template]) -> Html:
        return Html(self.source.join(map(_source, parts)))


type Markup = Html | Template | Iterable[Html | Template]

EMPTY = Html("")
NEWLINE = Html("\n")


def html(*parts: Markup) -> Html:
    """Concatenate ``parts``. In a template, markup and iterables of markup are kept, and other values are escaped."""
    return Html("".join(map(_source, parts)))


def _source(value: object) -> str:
    if isinstance(value, Template):
        source = ""
        for part in value:
            if isinstance(part, str):
                source += part
            elif part.conversion or part.format_spec:
                source += _source(format(convert(part.value, part.conversion), part.format_spec))
            else:
                source += _source(part.value)
        return source
    if isinstance(value, Html):
        return value.source
    if isinstance(value, str) or not isinstance(value, Iterable):
        return _escaped(format(value))
    return "".join(map(_source, value))


@lru_cache(maxsize=1 << 10)  # a page repeats its names and coordinates
def _escaped(text: str) -> str:
    return escape(visible(text))


def block(text: str) -> Html:
    """Return text with its line breaks, which ``html`` would show as escapes."""
    return NEWLINE.join(t"{line}" for line in text.split("\n"))


def prose(text: str) -> Html:
    """Return sentences with their `code` formatted. A quoted value is a user's text, and keeps its backticks."""
    text = visible(text)
    parts = []
    start = 0
    for match in re.finditer(QUOTED_OR_CODE, text):
        if match["code"]:
            parts.append(t"{text[start : match.start()]}<code>{match['code']}</code>")
            start = match.end()
    return html(parts, t"{text[start:]}")
