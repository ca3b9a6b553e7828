"""Quotes outputs around the places where they differ, so that no two that differ look alike."""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import NamedTuple

BYTES_BEFORE = 40
BYTES_AFTER = 70
"""How much of a line is quoted on each side of a difference."""

BLOCK_BYTES = 4096

ESCAPES = {"\\": "\\\\", "\n": "\\n", "\r": "\\r", "\t": "\\t"}

UNDECODED = range(0xDC80, 0xDD00)
"""The code points with which ``surrogateescape`` stands for bytes that are not UTF-8."""


class Difference(NamedTuple):
    """The first place at which some outputs differ."""

    line: int  # from 1
    quotations: dict[int, str]  # of that line, by node; empty for an output that has ended before the line


def differences(outputs: Mapping[int, bytes]) -> Iterator[Difference]:
    """Yield the first difference, and then those among the outputs that still look alike."""
    distinct = set(outputs.values())
    if len(distinct) < 2:
        return
    lowest = min(distinct)
    offset = _shared_length(lowest, max(distinct))  # all others lie between these two
    quotations = {node: _quote(output, offset) for node, output in outputs.items()}
    yield Difference(lowest.count(b"\n", 0, offset) + 1, quotations)

    alike: defaultdict[str, dict[int, bytes]] = defaultdict(dict)
    for node, output in outputs.items():
        alike[quotations[node]][node] = output
    for group in alike.values():
        yield from differences(group)


def _shared_length(one: bytes, other: bytes) -> int:
    """The two must differ."""
    offset = 0
    for step in (BLOCK_BYTES, 1):
        while one[offset : offset + step] == other[offset : offset + step]:
            offset += step
    return offset


def _quote(output: bytes, offset: int) -> str:
    """Return the part of a line around an offset. White space at the offset is escaped, since it would not show."""
    line_start = output.rfind(b"\n", 0, offset) + 1
    line_end = output.find(b"\n", offset)
    if line_end < 0:
        line_end = len(output)
    elif line_end == offset:
        line_end += 1

    start = _character_start(output, max(offset - BYTES_BEFORE, line_start), line_start)
    end = _character_start(output, min(offset + BYTES_AFTER, line_end), offset + 1)
    text = _escaped(output[start:end])
    if output[offset : offset + 1] == b" ":
        text = _escaped(output[start:offset]) + "\\x20" + _escaped(output[offset + 1 : end])
    return ("…" if start > line_start else "") + text + ("…" if end < line_end else "")


def _character_start(output: bytes, offset: int, lowest: int) -> int:
    """Move an offset back out of a character of UTF-8, which has up to three bytes after its first."""
    lowest = max(lowest, offset - 3)
    while lowest < offset < len(output) and 0x80 <= output[offset] < 0xC0:
        offset -= 1
    return offset


def _escaped(text: bytes) -> str:
    return "".join(map(_escaped_character, text.decode(errors="surrogateescape")))


def _escaped_character(character: str) -> str:
    code = ord(character)
    if character in ESCAPES:
        return ESCAPES[character]
    if character.isprintable():
        return character
    if code < 0x80 or code in UNDECODED:
        return f"\\x{code & 0xFF:02x}"
    return f"\\u{code:04x}" if code <= 0xFFFF else f"\\U{code:08x}"
