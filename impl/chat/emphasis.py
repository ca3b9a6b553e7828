"""Decides which asterisks, underscores and tildes of a text mark emphasis.

CommonMark also finds emphasis in ``2*3*4``, ``__init__.py`` and ``*.tar.*``. Here, two equal markers must enclose whole
words. In doubt they stay text, because a visible marker does less harm than a missing operator.
"""

import re
from collections.abc import Collection, Iterable, Iterator
from typing import Final, TypeAlias

Run: TypeAlias = re.Match[str]

RUN: Final = re.compile(r"(?:\\?\*)+|(?:\\?_)+|(?:\\?~)+")
"""A run of one marker character, with any backslashes that escape it."""

MAX_PUNCTUATION: Final = 8
"""The most punctuation marks between a marker and the space that separates it from the next word."""

_SPACE: Final = r"\s\u2013\u2014\u2026\u3001\u3002\uff01\uff08\uff09\uff0c\uff1a\uff1b\uff1f"
_QUOTES: Final = r"\u00ab\u00bb\u2018-\u201f\u300c-\u3011"  # not the straight ones, which enclose a shell's patterns
_WORD_START: Final = re.compile(rf"(?<![^{_SPACE}])(?:[(\[_\u00a1\u00bf{_QUOTES}]|\*\*|~~)*\Z")
_WORD_END: Final = re.compile(
    rf"""(?:[)\]_.,;:!?"'\u060c\u061f\u0964{_QUOTES}]|\*\*|~~){{0,{MAX_PUNCTUATION}}}(?:[{_SPACE}]|\Z|\]\()"""
)

# A single marker is also an operator, a wildcard or part of a name, so the text inside must look like prose.
_PROSE_START: Final = re.compile(r"""[a-zA-Z0-9@#$"'(\[<`]|[^\x00-\x7f\s]|\*\*|~~|\\@|:[a-z_]+:""")
_PROSE_END: Final = re.compile(r"""[a-zA-Z0-9.,:!?%"')\]>`]|[^\x00-\x7f\s]|(?<=\*)\*|(?<=~)~""")

# A longer marker may also touch a quotation mark, a suffix, an emoji, or a script without spaces between its words.
_UNSPACED: Final = r"\u0e00-\u0eff\u1000-\u109f\u1780-\u17ff\u2600-\u27bf\u3040-\ud7a3\ufe0f\U0001f000-\U0003ffff"
_PREFIX: Final = re.compile(rf'["{_UNSPACED}]')
_SUFFIX: Final = re.compile(rf"[{_UNSPACED}]|['\u2019-][a-zA-Z]")
_NO_PATH_START: Final = re.compile(r"[^\s/\\.,)]|\\@")
_NO_PATH_END: Final = re.compile(r"[^\s/\\(]")


def pairs(runs: Iterable[Run], markers: Collection[str]) -> Iterator[tuple[Run, Run]]:
    """Yield the opening and the closing run of each emphasis, escaped or not, inner ones first.

    ``runs`` are the matches of ``RUN`` in one text, outside its code and URLs.
    """
    openers: dict[str, Run] = {}
    for run in runs:
        marker = marker_of(run)
        if marker not in markers:
            continue

        opener = openers.pop(marker, None)  # only the next such run can close it, so *a*b* is a pattern
        if opener is not None and _closes(run, opener):
            yield opener, run
            # Emphases cannot overlap, so the openers inside this one stay unclosed.
            openers = {key: outer for key, outer in openers.items() if outer.start() < opener.start()}
        elif _opens(run):
            openers[marker] = run


def marker_of(run: Run) -> str:
    return run[0].replace("\\", "")


def is_escaped(run: Run) -> bool:
    return "\\" in run[0]


def _opens(run: Run) -> bool:
    """Return whether a run can begin an emphasis."""
    text = run.string
    start, end = run.span()
    starts_word = _WORD_START.search(text, max(start - MAX_PUNCTUATION, 0), start)
    if len(marker_of(run)) == 1:
        return bool(starts_word and _PROSE_START.match(text, end))
    return bool((starts_word or _PREFIX.match(text, start - 1)) and _NO_PATH_START.match(text, end))


def _closes(run: Run, opener: Run) -> bool:
    """Return whether a run can end the emphasis that ``opener`` began."""
    text = run.string
    start, end = run.span()
    inside = text[opener.end() : start]
    if is_escaped(run) and not is_escaped(opener):  # as in C:\logs\*
        return False
    if inside.count("(") != inside.count(")"):  # as in *p = (char*) q
        return False

    ends_word = _WORD_END.match(text, end)
    if len(marker_of(run)) == 1:
        return bool(ends_word and _PROSE_END.match(text, start - 1) and "\n" not in inside)
    return bool((ends_word or _SUFFIX.match(text, end)) and _NO_PATH_END.match(text, start - 1))
