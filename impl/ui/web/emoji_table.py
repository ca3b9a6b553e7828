"""Generates the emoji picker's table from Python's Unicode database."""

from __future__ import annotations

import json
import unicodedata
from typing import Final

GROUPS: Final = {
    "Smileys": "1F600-1F644 1F910-1F917 1F920-1F92F 1F970-1F97A 1F9D0 1FAE0-1FAEF 2639-263A",
    "People": (
        "1F440-1F450 1F645-1F64F 1F918-1F91F 1F930-1F93E 1FAF0-1FAF8 261D 270A-270D 1F4AA 1F466-1F487 1F9D1-1F9DF"
    ),
    "Animals and nature": (
        "1F400-1F43F 1F980-1F9AE 1F330-1F344 1FAB0-1FABF 1F300-1F32C 2600-2604 2614 26A1 26C4-26C5 2744"
    ),
    "Food and drink": "1F345-1F37F 1F32D-1F32F 1F950-1F96F 1FAD0-1FADF 2615",
    "Activities": "1F380-1F3D3 1F93F-1F94F 26BD-26BE 26F3 26F7-26F9",
    "Travel and places": "1F680-1F6FF 1F3D4-1F3F0 26EA 26F0-26F5 26FA 26FD 2708",
    "Objects and symbols": (
        "2764 1F493-1F49F 2705 2714 274C 2753-2757 2795-2797 2728 2B50 26A0 26D4 267B 2699 231A-231B "
        "23F0-23F3 260E 2702 2709 270F 27A1 2B05-2B07 1F191-1F19A 1F3F3-1F3FA 1F451-1F5FF 1F7E0-1F7F0 "
        "1F90C-1F9FF 1FA70-1FAFF"
    ),
}
"""Ranges of code points. A character belongs to the first group that has it. Python does not know which characters are
emoji, so the browser filters them."""


def emoji_module() -> bytes:
    """Return a JavaScript module that exports ``EMOJI``: group -> character -> name."""
    seen: set[str] = set()
    table = {}
    for group, ranges in GROUPS.items():
        bounds = ([int(bound, 16) for bound in one.split("-")] for one in ranges.split())
        characters = [chr(code) for ends in bounds for code in range(ends[0], ends[-1] + 1) if chr(code) not in seen]
        seen.update(characters)
        table[group] = {one: name.lower() for one in characters if (name := unicodedata.name(one, ""))}
    return f"export const EMOJI = {json.dumps(table, ensure_ascii=False, separators=(',', ':'))};\n".encode()
