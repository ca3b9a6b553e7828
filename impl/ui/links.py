"""Parses the web UI's links to chats and messages."""

import re
from typing import NamedTuple

_FRAGMENT = re.compile(r"(\d{1,30})(?:/(\d{1,18}))?")


class ChatLink(NamedTuple):
    url: str  # of the node; empty for a bare id
    chat_id: int
    seq: int  # 0 if it names no message


def parse_link(text: str) -> ChatLink | None:
    """Parse ``URL/#CHAT``, ``URL/#CHAT/SEQ``, or only the part after "#". Return None for any other text."""
    url, _, fragment = text.strip().rpartition("#")
    numbers = _FRAGMENT.fullmatch(fragment)
    if numbers is None or not int(numbers[1]):
        return None
    return ChatLink(url.rstrip("/"), int(numbers[1]), int(numbers[2] or 0))
