"""Generates the emoji picker's table from the package ``emoji``."""

import json
import re
import unicodedata
from typing import Final

lazy import emoji  # reads its data, which a node's start should not wait for

GROUPS: Final = {
    "Smileys": "[😀-🙄🤐-🤗🤠-🤯🥰-🥺🧐🫠-🫯☹☺]",
    "Hearts": "[❣❤💓-💟🖤🤍🤎🧡🩵-🩷]",
    "People": "[👀-👐🙅-🙏🤘-🤟🤰-🤾🫰-\U0001faff☝✊-✍💪👦-💇🧑-🧟]",
    "Animals and nature": "[🐀-🐿🦀-🦮🌰-🍄🪰-🪿🌀-🌬☀-☄☔⚡⛄⛅❄]",
    "Food and drink": "[🍅-🍿🌭-🌯🥐-🥯🫐-🫟☕]",
    "Activities": "[🎀-🏓🤿-🥏⚽⚾⛳⛷-⛹]",
    "Travel and places": "[🚀-\U0001f6ff🏔-🏰⛪⛰-⛵⛺⛽✈]",
    "Objects and symbols": "[^🇦-🇿🏳🏴]",
    "Flags": ".",
}
"""The package has no groups. An emoji belongs to the first group whose pattern matches its first character."""


def emoji_module() -> bytes:
    """Return a JavaScript module that exports ``EMOJI``: group -> emoji -> its name, then its other names."""
    table: dict[str, dict[str, list[str]]] = {group: {} for group in GROUPS}
    for text in sorted(emoji.EMOJI_DATA, key=_pictures_first):
        facts = emoji.EMOJI_DATA[text]
        if facts["status"] != emoji.STATUS["fully_qualified"] or "skin_tone" in facts["en"]:  # the picker adds tones
            continue
        group = next(group for group, pattern in GROUPS.items() if re.match(pattern, text))
        codes = [facts["en"], *facts.get("alias", ())]
        if len(text.removesuffix("\ufe0f")) == 1:  # the character's own name may be another word, such as "aubergine"
            codes.append(unicodedata.name(text[0], facts["en"]).lower())
        table[group][text] = [*dict.fromkeys(code.strip(":").replace("_", " ") for code in codes)]
    return f"export const EMOJI = {json.dumps(table, ensure_ascii=False, separators=(',', ':'))};\n".encode()


def _pictures_first(text: str) -> tuple[bool, str]:
    """Sort by code point, which keeps related emoji together, but put the older typographic symbols last."""
    return text < "🌀", text
