"""Maintains the table ``mentions``, a derived index of the messages that concern particular members.

Until its text is erased, a message has a row for each of these *addressees*, in the column ``username``:

- the name of each user whom it mentions, unless it is that user's own message, or older than the account;
- ``EVERYONE``, if it is a broadcast;
- ``replies_to`` a user, if it is another user's reply to that user's own message;
- ``bots_of`` its author, if a bot has sent it. The index of unread messages takes it for the author's own.

No username has a "#". The table is not part of the logical state: nodes may differ in the rows of closed accounts.

Rows are written together with their messages (``telegraft.impl.chat.store.derived_tables.derived``), because every chat
list counts mentions.

A summary's ``mentions`` counts only mentions by name, because a bot that answers its mentions should not answer
``@all``.
"""

import sqlite3
from collections.abc import Sequence
from typing import Any, Final

import msgspec

from telegraft.impl.chat.store.bots import is_from_bot
from telegraft.impl.chat.store.statements import MultiRow
from telegraft.impl.chat.text import names_in

WITH_MENTIONS: Final = ("text", "reply")
"""The kinds of messages that can mention users."""

BROADCAST_NAMES: Final = frozenset({"all", "channel", "here", "everyone"})
"""A text that mentions one of these is a *broadcast*."""

_EVERYONE: Final = "#everyone"

# SQL for two addressees.
EVERYONE: Final = f"'{_EVERYONE}'"
USERNAME: Final = "(SELECT username FROM users WHERE user_id = :user)"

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


def replies_to(user_id: str) -> str:
    """Return SQL for the addressee of the replies to a user."""
    return f"'#reply ' || {user_id}"


def bots_of(user_id: str) -> str:
    """Return SQL for the addressee of the messages of a user's webhooks."""
    return f"'#bot ' || {user_id}"


def rows_after(addressee: str, seq: str) -> str:
    """Return SQL from ``FROM`` on for an addressee's rows after ``seq``, in the chat of the outer row ``mine``."""
    return f"""
        FROM mentions INDEXED BY mentions_by_chat
        WHERE username = {addressee} AND chat_id = mine.chat_id AND seq > {seq}
    """


def _replied_to(chat_id: str, text: str, author: str) -> str:
    """Return SQL for the addressee of a reply with these outer columns, or NULL."""
    return f"""(
        SELECT {replies_to("target.author")} FROM messages AS target
        WHERE target.chat_id = {chat_id} AND target.seq = CAST({text} AS INTEGER)
          AND target.author != {author} AND NOT {is_from_bot("target.chat_id", "target.seq")}
    )"""


_INSERT: Final = "INSERT OR IGNORE INTO mentions (message_id, chat_id, seq, username)"
"""Skips the rows whose addressee is NULL."""

insert_mentions: Final = MultiRow(
    f"""
    {_INSERT} SELECT column1, column2, column3, CASE
        WHEN type = 'integer' THEN {_replied_to("column2", "value", "column5")}
        WHEN value = {EVERYONE} THEN value
        ELSE (
            SELECT username FROM users WHERE username = value AND user_id < column1
            AND (user_id != column5 OR {is_from_bot("column2", "column3")})
        )
    END FROM ({{rows}}) CROSS JOIN json_each(column4)
    """,
    5,
)
"""Takes one row for each message, however many addressees it has: its id, chat, number, a JSON array, and its author.
The array has the result of ``_named_addressees``, and in a reply the number of its target."""

_UNNAMED_ADDRESSEE: Final = f"""CASE
    WHEN kind = 'reply' THEN {_replied_to("messages.chat_id", "messages.text", "messages.author")}
    WHEN {is_from_bot("messages.chat_id", "messages.seq")} THEN {bots_of("author")}
END"""
"""SQL for the addressee that a row of ``messages`` may have besides those in its text. A bot sends no replies."""


def _named_addressees(kind: str, text: str) -> list[str]:
    """Return the names that a stored message mentions, and the addressee of broadcasts if it is one."""
    if "@" not in text:
        return []
    if kind != "text":
        _, _, text = text.partition(" ")  # drops the number of the message that it refers to
    names = names_in(text)
    return names if BROADCAST_NAMES.isdisjoint(names) else [*names, _EVERYONE]


def remove(connection: sqlite3.Connection, selection: str, values: Sequence[int]) -> None:
    """Delete the rows of the messages that the SQL after ``FROM messages`` selects. Call it before erasing them."""
    select = f"""
        SELECT message_id, kind, iif(instr(text, '@'), text, ''), {_UNNAMED_ADDRESSEE} AS unnamed
        FROM messages {selection} AND (instr(text, '@') OR unnamed NOT NULL)
    """
    keys = (
        (msgspec.json.encode([unnamed, *_named_addressees(kind, text)]).decode(), message_id)
        for message_id, kind, text, unnamed in connection.execute(select, values)
        if kind in WITH_MENTIONS
    )
    delete = "DELETE FROM mentions WHERE username IN (SELECT value FROM json_each(?)) AND message_id = ?"
    connection.executemany(delete, keys)


def add(connection: sqlite3.Connection, messages: Sequence[tuple[Any, ...]]) -> None:
    """Record the mentions, broadcasts and replies among these rows, which ``messages`` and ``bot_messages`` have."""
    rows = []
    for message_id, chat_id, seq, kind, author, _, text in messages:
        if kind not in WITH_MENTIONS:
            continue
        addressees: list[str | int] = [*_named_addressees(kind, text)]
        if kind == "reply":
            about, _, remark = text.partition(" ")
            if remark and about.isdecimal():  # a damaged row may lack its target's sequence number
                addressees.append(int(about))
        if addressees:
            rows.append((message_id, chat_id, seq, msgspec.json.encode(addressees).decode(), author))
    insert_mentions(connection, rows)


def add_bots(connection: sqlite3.Connection, condition: str = "true", *values: int) -> None:
    """Record the stored messages of bots that match an SQL condition."""
    rows = f"bot_messages CROSS JOIN messages USING (chat_id, seq) WHERE text != '' AND {condition}"
    connection.execute(f"{_INSERT} SELECT message_id, chat_id, seq, {bots_of('author')} FROM {rows}", values)
