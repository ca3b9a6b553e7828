"""Maintains the table of @mentions, an index that is derived from the messages.

A name in a text gets a row if it is another user's, and keeps it until the text is erased. The table is not part of the
logical state: nodes may differ in rows that queries ignore, such as those of a name that was registered later.

Rows are written together with their messages (``impl.chat.store.derived``), because every chat list counts mentions.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Sequence
from typing import Any, Final

import msgspec

from impl.chat.store.statements import MultiRow
from impl.chat.text import MAX_MENTIONS as MAX_MENTIONS
from impl.chat.text import names_in as names_in

WITH_MENTIONS: Final = ("text", "reply")
"""The kinds of messages that can mention users."""

TABLES: Final = (
    """
    CREATE TABLE IF NOT EXISTS mentions (
        username   TEXT NOT NULL,
        message_id INTEGER NOT NULL,
        chat_id    INTEGER NOT NULL,
        seq        INTEGER NOT NULL,
        PRIMARY KEY (username, message_id)
    ) STRICT, WITHOUT ROWID
    """,
    "CREATE INDEX IF NOT EXISTS mentions_by_chat ON mentions (username, chat_id, seq)",
)

insert_mentions: Final = MultiRow(
    """
    INSERT OR FAIL INTO mentions (message_id, chat_id, seq, username)
    SELECT column1, column2, column3, username
    FROM ({rows}) CROSS JOIN json_each(column4) CROSS JOIN users ON username = value AND user_id != column5
    """,
    5,
)
"""Takes one row for each message, however many names it has: its id, chat, number, names as JSON, and author."""


def names_as_json(kind: str, text: str) -> str:
    """Return the names that a stored message mentions, as a JSON array."""
    if kind != "text":
        _, _, text = text.partition(" ")  # drops the number of the message that it refers to
    return msgspec.json.encode(names_in(text)).decode()


def remove(connection: sqlite3.Connection, selection: str, values: Sequence[int]) -> None:
    """Delete the mentions in the messages that the SQL after ``FROM messages`` selects. Call it before erasing them."""
    texts = connection.execute(f"SELECT message_id, kind, text FROM messages {selection} AND instr(text, '@')", values)
    connection.executemany(
        "DELETE FROM mentions WHERE username IN (SELECT value FROM json_each(?)) AND message_id = ?",
        ((names_as_json(kind, text), message_id) for message_id, kind, text in texts if kind in WITH_MENTIONS),
    )


def add(connection: sqlite3.Connection, messages: Iterable[tuple[Any, ...]]) -> None:
    """Record the mentions in these rows of the table ``messages``."""
    mentions = (
        (message_id, chat_id, seq, names_as_json(kind, text), author)
        for message_id, chat_id, seq, kind, author, _, text in messages
        if "@" in text and kind in WITH_MENTIONS
    )
    insert_mentions(connection, mentions)
