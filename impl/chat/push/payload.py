"""Words a notification, as the JSON that the web UI's service worker displays."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable
from functools import lru_cache
from typing import Final, NamedTuple

import msgspec

from impl.chat import markdown
from impl.chat.commands import Message, OwnChat, User
from impl.chat.text import clean_line

MAX_PAYLOAD_BYTES: Final = 3993
"""Encryption adds 103 bytes, and every push service accepts 4,096 (RFC 8291, section 4)."""

MAX_NAME_CHARACTERS: Final = 80

ELLIPSIS: Final = "\N{HORIZONTAL ELLIPSIS}"

_LINES: Final = frozenset({"p", "pre"})


class Notification(NamedTuple):
    user_id: int  # the recipient
    chat: OwnChat
    message: Message
    author: User | None


def encode_payload(notification: Notification, *, is_minimal: bool = False) -> bytes:
    """Return at most ``MAX_PAYLOAD_BYTES``. A minimal payload has no names and no text. Call it on a worker thread."""
    message = notification.message
    fields = {
        "user_id": str(notification.user_id),
        "chat_id": str(notification.chat.chat_id),
        "message_id": str(message.message_id),
        "seq": message.seq,
        "title": "New message" if is_minimal else _title(notification),
    }
    body = "" if is_minimal else _body(message)

    def encoded(characters: int) -> bytes:
        return msgspec.json.encode(fields | {"body": _cut(body, characters)})

    whole = encoded(len(body))
    if len(whole) <= MAX_PAYLOAD_BYTES:
        return whole
    first_too_long = bisect_right(range(len(body)), MAX_PAYLOAD_BYTES, key=lambda count: len(encoded(count)))
    return encoded(first_too_long - 1)


def _title(notification: Notification) -> str:
    _, chat, message, author = notification
    if message.bot:
        name = f"{_name(message.bot)} (bot)"
    elif author is None:
        name = "Someone"
    else:
        name = _name(author.name) or author.username

    is_direct = bool(chat.user_id)
    return name if is_direct else f"{name} in {_name(chat.name)}"


def _name(text: str) -> str:
    return _cut(clean_line(text).strip(), MAX_NAME_CHARACTERS)


def _body(message: Message) -> str:
    return _plain_text(message.remark) or ", ".join(file.name for file in message.files)


@lru_cache(maxsize=8)  # a message is pushed to many browsers in a row
def _plain_text(text: str) -> str:
    blocks, _ = markdown.parse(_cut(text, 2 * MAX_PAYLOAD_BYTES))
    return _text_of(blocks).strip()


def _text_of(nodes: Iterable[markdown.MarkdownNode | str]) -> str:
    pieces = []
    for node in nodes:
        if isinstance(node, str):
            pieces.append(node)
        else:
            pieces.append(_text_of(node.children))
            if node.tag in _LINES:
                pieces.append("\n")
    return "".join(pieces)


def _cut(text: str, characters: int) -> str:
    return text if len(text) <= characters else text[:characters] + ELLIPSIS
