"""The table of mentions: derived from the messages, so that mentions are found without reading all messages.

Theory of operation
-------------------
A mention is ``@`` and a username, in a text or a reply. The table has a row for each, under the *username* and not the
user's id: so it depends on the messages alone, whatever users exist, and is not part of the logical state. Nodes of
earlier releases in the same group lack the table, and still have the same state.

Rows are written together with their messages, because every list of chats counts mentions. A trigger of SQLite could
write them, too, but it would cost each message 4 to 8 us, with a mention or without; Python finds out in less than
0.1 us that a text has no ``@``.

``follows`` holds the applied index at which the table is up to date. An earlier release that uses the file does not
update that index. The next start of this release then rebuilds the table (``catch_up``), as it does for a state from a
snapshot.
"""

from __future__ import annotations

import re
import sqlite3
from collections.abc import Iterable
from itertools import islice
from typing import Final

MAX_MENTIONS: Final = 50
"""Mentions in one message; further ones do not count."""

WITH_MENTIONS: Final = ("text", "reply")
"""Kinds of messages in which a mention counts."""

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
    "CREATE TABLE IF NOT EXISTS follows (applied_index INTEGER NOT NULL) STRICT",
)

INSERT_MENTION: Final = "INSERT INTO mentions (username, message_id, chat_id, seq) VALUES (?, ?, ?, ?)"

FOLLOW: Final = "UPDATE follows SET applied_index = ?"
"""A part of each transaction that applies entries."""

_MENTION = re.compile(r"(?<![a-z0-9._-])@([a-z0-9][a-z0-9._-]*)", re.ASCII | re.IGNORECASE)


def names_in(text: str) -> Iterable[str]:
    """The usernames that a text mentions, each once. Dots and dashes at the end of a name belong to the sentence."""
    return islice(dict.fromkeys(match[1].rstrip("._-").lower() for match in _MENTION.finditer(text)), MAX_MENTIONS)


def catch_up(connection: sqlite3.Connection) -> None:
    """Rebuild the table from all messages if it is not up to date; within the caller's transaction."""
    (index,) = connection.execute("SELECT applied_index FROM progress").fetchone()
    if connection.execute("SELECT applied_index FROM follows").fetchall() == [(index,)]:
        return
    connection.execute("DELETE FROM mentions")
    with_mentions = connection.execute(
        "SELECT message_id, chat_id, seq, text FROM messages WHERE kind IN ('text', 'reply') AND instr(text, '@')"
    )
    connection.executemany(
        INSERT_MENTION, ((name, *place) for *place, text in with_mentions for name in names_in(text))
    )
    connection.execute("DELETE FROM follows")
    connection.execute("INSERT INTO follows VALUES (?)", (index,))
