"""Words a notification, as the JSON that the web UI's service worker displays."""

import unicodedata
from bisect import bisect_right
from collections.abc import Iterable
from functools import lru_cache
from typing import Final, NamedTuple

import msgspec

from telegraft.impl.chat import markdown
from telegraft.impl.chat.commands import Activity, Invitation, Message, OwnChat, User
from telegraft.impl.chat.text import clean_line

MAX_PAYLOAD_BYTES: Final = 2048 - 103
"""Encryption adds 103 bytes. RFC 8030 promises room for 4,096, but Mozilla's service relays under 3,000 to phones."""

MAX_CHAT_CHARACTERS: Final = 80

MAX_AUTHOR_CHARACTERS: Final = 30
"""Devices cut off long titles, and the username must stay in view."""

ELLIPSIS: Final = "\N{HORIZONTAL ELLIPSIS}"

_LINES: Final = frozenset({"p", "pre"})
_BRACKETS: Final = frozenset({"Ps", "Pe"})  # Unicode categories


class Notification(NamedTuple):
    user_id: int  # the recipient
    chat: OwnChat | Invitation
    activity: Activity
    author: User | None
    message: Message | None = None  # an invitation has none


def encode_payload(notification: Notification, *, is_minimal: bool = False) -> bytes:
    """Return at most ``MAX_PAYLOAD_BYTES``. A minimal payload has no names and no text. Call it on a worker thread."""
    user_id, chat, activity, _, message = notification
    fields = {
        "user_id": str(user_id),
        "chat_id": str(chat.chat_id),
        "message_id": str(activity.message_id),
        "seq": activity.seq,
        "count": chat.notifications if isinstance(chat, OwnChat) else 1,
        "title": "New message" if is_minimal else _title(notification),
    }
    if message is None:
        # A notification with a ``chat_id`` opens the chat, which would accept the invitation.
        fields["invited_to"] = fields.pop("chat_id")
        return msgspec.json.encode(fields | {"kind": "invitation", "body": "Open Telegraft to accept or decline."})

    body = "" if is_minimal else _body(message)

    def encoded(characters: int) -> bytes:
        return msgspec.json.encode(fields | {"body": _cut(body, characters)})

    whole = encoded(len(body))
    if len(whole) <= MAX_PAYLOAD_BYTES:
        return whole
    first_too_long = bisect_right(range(len(body)), MAX_PAYLOAD_BYTES, key=lambda count: len(encoded(count)))
    return encoded(first_too_long - 1)


def _title(notification: Notification) -> str:
    _, chat, _, author, message = notification
    name = _author_name(message, author)
    chat_name = _one_line(chat.name, MAX_CHAT_CHARACTERS)
    if isinstance(chat, Invitation):
        return f"{name} invited you to {chat_name}"
    is_direct = bool(chat.user_id)
    return name if is_direct else f"{name} in {chat_name}"


def _author_name(message: Message | None, author: User | None) -> str:
    """Return a name with a suffix that says who has chosen it. Only a username needs none."""
    if message and message.bot:
        return f"{_chosen_name(message.bot) or 'webhook'} (bot)"
    if author is None:
        return "A closed account"

    name = _chosen_name(author.name) or author.username
    return name if name.lower() == author.username.lower() else f"{name} (@{author.username})"


def _chosen_name(text: str) -> str:
    """Return a display name or a label without brackets, with which it could imitate a suffix."""
    plain = "".join(" " if unicodedata.category(character) in _BRACKETS else character for character in text)
    return _one_line(plain, MAX_AUTHOR_CHARACTERS)


def _one_line(text: str, characters: int) -> str:
    return _cut(" ".join(clean_line(text).split()), characters)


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
