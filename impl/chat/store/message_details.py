"""Completes messages with what few of them have, and other tables therefore hold: files, or the label of a bot.

A query takes one statement for all its messages.
"""

import sqlite3
from collections.abc import Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from telegraft.impl.chat.commands import Event, File, Found, Message

# Both statements select a key of the message, and then the arguments of ``_with``.
_OF_PAGE: Final = """
    SELECT seq, position, NULL, file_id, name, size
    FROM files WHERE chat_id = :chat AND seq BETWEEN :first AND :last
    UNION ALL SELECT seq, -1, label, NULL, NULL, NULL
    FROM bot_messages WHERE chat_id = :chat AND seq BETWEEN :first AND :last
"""
_NAMED: Final = "json_each(:ids) CROSS JOIN messages ON message_id = value"
_OF_IDS: Final = f"""
    SELECT key, position, NULL, file_id, name, size
    FROM (SELECT 1 FROM files LIMIT 1) CROSS JOIN {_NAMED} CROSS JOIN files USING (chat_id, seq)
    UNION ALL SELECT key, -1, label, NULL, NULL, NULL
    FROM (SELECT 1 FROM bot_messages LIMIT 1) CROSS JOIN {_NAMED} CROSS JOIN bot_messages USING (chat_id, seq)
"""
"""The first subquery of each part saves its lookups if the table is empty."""


def add_to_page(connection: sqlite3.Connection, chat_id: int, page: list[Message]) -> tuple[Message, ...]:
    """Return consecutive messages of a chat with their details."""
    if not page:
        return ()
    rows = connection.execute(_OF_PAGE, {"chat": chat_id, "first": page[0].seq, "last": page[-1].seq}).fetchall()
    if not rows:
        return tuple(page)

    by_seq = {message.seq: message for message in page}
    for seq, *detail in sorted(rows):
        if seq in by_seq:  # only a damaged page has gaps
            by_seq[seq] = _with(by_seq[seq], *detail)
    return tuple(by_seq.values())


def add_to_each[InChat: (Event, Found)](connection: sqlite3.Connection, items: Sequence[InChat]) -> tuple[InChat, ...]:
    """Return events or results from any chats with the details of their messages, which some may have already."""
    if not items:
        return ()
    message_ids = msgspec.json.encode([item.message.message_id for item in items]).decode()

    complete = list(items)
    for index, *detail in sorted(connection.execute(_OF_IDS, {"ids": message_ids})):
        item = complete[index]
        complete[index] = replace(item, message=_with(item.message, *detail))
    return tuple(complete)


def _with(message: Message, position: int, label: str | None, file_id: int, name: str, size: int) -> Message:
    """Return the message with a label, or else with its files up to this one. A bot sends no files."""
    if label is not None:
        return replace(message, bot=label)
    return replace(message, files=(*message.files[:position], File(file_id, name, size)))
