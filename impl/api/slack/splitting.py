"""Splits Markdown that is too long for one message."""

import re
from collections.abc import Callable
from typing import Final

from telegraft.impl.http.limits import TEXT_MAX_CHARACTERS

MAX_FENCE_CHARACTERS: Final = 20

_ROOM: Final = TEXT_MAX_CHARACTERS - MAX_FENCE_CHARACTERS - 1
_FENCE: Final = re.compile(rf"^(`{{3,{MAX_FENCE_CHARACTERS}}}|~{{3,{MAX_FENCE_CHARACTERS}}})([^`\n]*)$", re.MULTILINE)
_OPEN_LABEL: Final = re.compile(r"\[[^\[\]]*\Z")


def split(text: str, escape: Callable[[str], str] = str) -> list[str]:
    """Return the texts of the messages. A code block that spans two is closed in one and reopened in the next.

    ``escape`` rewrites each message, and must leave its own result unchanged.
    """
    parts = []
    while text:
        is_last = len(text) <= TEXT_MAX_CHARACTERS
        end = len(text) if is_last else _end_of_part(text)
        part = escape(text[:end])
        if len(part) > end:  # it may no longer fit
            text = part + text[end:]
            continue

        text = text[end:].removeprefix("\n")
        if not is_last and (fence := _open_fence(part)):
            part = f"{part}\n{fence}"
            text = f"{fence}\n{text}"
        parts.append(part)
    return [part for part in parts if part.strip()]


def _end_of_part(text: str) -> int:
    """Choose where to cut: between lines if possible, or else between words and outside inline code and links."""
    earliest = _ROOM // 4  # bounds the number of parts
    line_break = text.rfind("\n", earliest, _ROOM)
    if line_break > 0:
        return line_break

    space = text.rfind(" ", earliest, _ROOM)
    if space < 0:
        return _ROOM
    line_start = text.rfind("\n", 0, space) + 1
    backtick = text.rfind("`", earliest, space)
    if backtick > 0 and text.count("`", line_start, space) % 2:
        return backtick
    label = _OPEN_LABEL.search(text, earliest, space)
    return label.start() if label else space + 1


def _open_fence(text: str) -> str:
    """Return the fence of the code block in which a text ends, or an empty string."""
    opened = ""
    for fence, language in _FENCE.findall(text):
        if not opened:
            opened = fence
        elif fence.startswith(opened) and not language.strip():
            opened = ""
    return opened
