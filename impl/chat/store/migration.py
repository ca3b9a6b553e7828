"""Adds the schema of format 3 to a database: the indexes with which no command has to scan a table.

Each addition has its own transaction, so an interrupted migration continues at the next start. SQLite maintains the
additions under a release that does not know them, so they do not prevent a downgrade.
"""

from __future__ import annotations

import sqlite3
from pathlib import Path
from typing import Final

import structlog

from impl.chat.store.sorting import sort_in

HAS_TEXT: Final = """
    CASE WHEN kind = 'text' THEN text != ''
         WHEN kind IN ('reply', 'edit') THEN text != CAST(text AS INTEGER) || ' ' END
"""
"""An SQL condition: the message is a text, reply or edit that has not been erased. Files store it, and SQLite uses
their indexes only for queries with the same expression, so it must not change. It calls no function, because SQLite
would then keep a statement journal for every insert, which costs more than the indexes."""

IS_REGISTRATION: Final = "+scope BETWEEN x'93a475736572' AND x'93a475736573'"
"""An SQL condition: the stored response's scope begins with "user". The ``+`` keeps SQLite from searching by it."""

PERIOD_SHIFT: Final = 18
"""Divides log time into periods of about four minutes, so that a query can skip the responses that have expired."""

FORMAT_3_SCHEMA: Final = {
    "texts_by_author": (f"CREATE INDEX texts_by_author ON messages (author) WHERE {HAS_TEXT}",),
    "edits_with_text": (
        f"CREATE INDEX edits_with_text ON messages (chat_id, CAST(text AS INTEGER)) WHERE kind = 'edit' AND {HAS_TEXT}",
        "DELETE FROM follows",  # has the mentions rebuilt, because earlier releases kept those of erased texts
    ),
    "joins_and_leaves": (
        "CREATE INDEX joins_and_leaves ON messages (chat_id, author, kind, seq) WHERE kind = 'join' OR kind = 'leave'",
    ),
    "markers_by_chat": ("CREATE INDEX markers_by_chat ON markers (chat_id)",),
    "registrations": (
        f"CREATE INDEX registrations ON answers (time_ms >> {PERIOD_SHIFT}, scope) WHERE {IS_REGISTRATION}",
    ),
    "owners": ("CREATE INDEX owners ON roles (chat_id) WHERE role = 'owner'",),
    # Finds the chats that a user can leave. ``is_direct`` is a hint: it stays 0 in rows that an earlier release adds.
    "leavable": (
        "ALTER TABLE members ADD COLUMN is_direct INTEGER NOT NULL DEFAULT 0",
        "UPDATE members SET is_direct = 1 WHERE chat_id IN (SELECT chat_id FROM direct_chats)",
        """
        CREATE TRIGGER direct_chat_opened AFTER INSERT ON direct_chats
        BEGIN UPDATE members SET is_direct = 1 WHERE chat_id = new.chat_id; END
        """,
        "CREATE INDEX leavable ON members (user_id, chat_id) WHERE NOT is_direct",
    ),
    # The private chats whose members count as guests without a row in ``guests``, which they get when they leave.
    "implicit_guests": ("CREATE TABLE implicit_guests (chat_id INTEGER PRIMARY KEY) STRICT",),
}
"""The statements of each addition, by the name of the index or table that they create."""

log = structlog.get_logger()


def migrate(connection: sqlite3.Connection, folder: Path) -> None:
    """Add what the format 2 database in ``folder`` lacks. No transaction may be open. Raises ``sqlite3.Error``."""
    present = {name for (name,) in connection.execute("SELECT name FROM sqlite_schema")}
    missing = [name for name in FORMAT_3_SCHEMA if name not in present]
    if missing:
        sort_in(connection, folder)
    for number, name in enumerate(missing, 1):
        log.info("upgrading the database to format 3", creating=name, step=number, steps=len(missing))
        with connection:
            for statement in ("BEGIN", *FORMAT_3_SCHEMA[name]):
                connection.execute(statement)
        connection.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()
    if missing:
        log.info("upgraded the database to format 3")
