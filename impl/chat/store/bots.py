"""Stores which messages a webhook has sent, and under which label.

The table ``messages`` does not say so, and names the webhook's creator as the author. Other messages thus pay nothing.
"""

import sqlite3
from collections.abc import Sequence
from typing import Final

from telegraft.impl.chat.commands import DEFAULT_BOT
from telegraft.impl.chat.store.statements import Insert

SCHEMA: Final = """
    CREATE TABLE bot_messages (
        chat_id INTEGER NOT NULL,
        seq     INTEGER NOT NULL,
        label   TEXT NOT NULL,
        PRIMARY KEY (chat_id, seq)
    ) STRICT, WITHOUT ROWID
"""

insert_labels: Final = Insert("bot_messages (chat_id, seq, label)", 3)


def is_from_bot(chat_id: str, seq: str) -> str:
    """Return an SQL condition: a bot has sent the message that these two outer columns identify."""
    return f"EXISTS (SELECT 1 FROM bot_messages AS bot WHERE bot.chat_id = {chat_id} AND bot.seq = {seq})"


def erase_labels(connection: sqlite3.Connection, selection: str, values: Sequence[int]) -> None:
    """Reset the labels of the messages that the SQL after ``FROM messages`` selects. Call it before erasing them."""
    rows = f"(SELECT chat_id, seq FROM messages {selection}) CROSS JOIN bot_messages USING (chat_id, seq)"
    connection.execute(f"REPLACE INTO bot_messages SELECT chat_id, seq, ? FROM {rows}", (DEFAULT_BOT, *values))


def truncate(connection: sqlite3.Connection, chat_id: int, length: int) -> None:
    """Delete the rows of a chat's messages after the first ``length``."""
    connection.execute("DELETE FROM bot_messages WHERE chat_id = ? AND seq > ?", (chat_id, length))
