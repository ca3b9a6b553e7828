"""Keeps the tables that are derived from the messages current: mentions, runs of changes, and reactions.

They are not part of the logical state, so snapshots and digests omit them, and each node derives its own. Python writes
them together with the messages: an SQLite trigger on ``messages`` would cost every plain message 4 to 8 us.

The table ``follows`` holds the applied index up to which they are current. An earlier release does not update it, or
does so with another ``RULES_OFFSET``, so ``rebuild_if_stale`` rebuilds them after an upgrade.

Releases that derive different tables thus have the same state. The cost is that every node indexes every message.
"""

import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import reduce
from operator import xor
from typing import Final

from telegraft.impl.chat.commands import ABOUT, CHANGES
from telegraft.impl.chat.store.change_log import MessageRow
from telegraft.impl.chat.store.derived_tables import change_runs, mentions, reactions
from telegraft.impl.chat.store.statements import Insert

RULES_OFFSET: Final = 1 << 50
"""Is added to the index in ``follows``. Double it when a table is added or its rules change, to have it rebuilt."""

SCHEMA: Final = "CREATE TABLE IF NOT EXISTS follows (applied_index INTEGER NOT NULL) STRICT"

MARK_CURRENT: Final = f"UPDATE follows SET applied_index = ? + {RULES_OFFSET}"
"""Part of every transaction that applies entries."""

TABLES: Final = ("mentions", "change_runs", "reaction_entries", "given_reactions", "reaction_totals")
"""In an order in which they can be emptied: the triggers of ``reaction_entries`` write to the last two."""

ABOUT_KINDS: Final = frozenset(ABOUT)
"""``add`` ignores a message that is of another kind and has no "@"."""

REBUILD_ROWS: Final = 1000
"""The number of messages that a rebuild holds in memory."""

_SELECT_MESSAGES: Final = "SELECT message_id, chat_id, seq, kind, author, txn_id, text FROM messages"

_insert_deferred: Final = Insert("temp.deferred (message_id)", 1)


def add(connection: sqlite3.Connection, messages: Sequence[MessageRow]) -> None:
    """Update the derived tables for these new messages, which must be stored, and in log order."""
    mentions.add(connection, messages)
    if changes := [row for row in messages if row[3] in CHANGES]:
        change_runs.add(connection, changes)
        reactions.add(connection, changes)


def erase(connection: sqlite3.Connection, selection: str, values: Sequence[int]) -> None:
    """Delete the mentions and reactions of the selected messages. Call this before erasing their texts.

    ``selection`` is the SQL after ``FROM messages``, with the parameters ``values``.
    """
    mentions.remove(connection, selection, values)
    reactions.remove(connection, selection, values)


def truncate(connection: sqlite3.Connection, chat_id: int, length: int) -> None:
    """Delete the derived rows of a chat's messages after the first ``length``, before those messages are deleted."""
    erase(connection, "WHERE chat_id = ? AND seq > ?", (chat_id, length))
    change_runs.truncate(connection, chat_id, length)


def is_current(connection: sqlite3.Connection) -> bool:
    """Return whether this release has derived the tables from all messages."""
    (index,) = connection.execute("SELECT applied_index FROM progress").fetchone()
    return connection.execute("SELECT applied_index FROM follows").fetchall() == [(index + RULES_OFFSET,)]


def mark_current(connection: sqlite3.Connection) -> None:
    """Record that the derived tables reflect all entries up to the applied index."""
    connection.execute("DELETE FROM follows")
    connection.execute(f"INSERT INTO follows SELECT applied_index + {RULES_OFFSET} FROM progress")


def rebuild_if_stale(connection: sqlite3.Connection) -> None:
    """Rebuild the derived tables from the messages if they are out of date, in the caller's transaction."""
    if is_current(connection):
        return

    for table in TABLES:
        connection.execute(f"DELETE FROM {table}")

    # Only mentions, replies, changes and the messages of bots have derived rows.
    is_about = f"+kind != 'text' AND (+kind = 'reply' OR {change_runs.IS_CHANGE})"
    _fill(connection, f"instr(text, '@') OR {is_about}")


@contextmanager
def importing(connection: sqlite3.Connection) -> Iterator[None]:
    """Fill the empty derived tables after the ``with`` block, which passes all messages to ``defer``.

    They depend on the labels of bots and on the index of messages, which an import creates last.
    """
    connection.execute("CREATE TEMP TABLE deferred (message_id INTEGER PRIMARY KEY)")
    yield
    _fill(connection, "message_id IN temp.deferred")
    connection.execute("DROP TABLE temp.deferred")


def defer(connection: sqlite3.Connection, messages: Sequence[MessageRow]) -> None:
    """Note which of these imported messages may have derived rows, so that the others are not read again."""
    _insert_deferred(connection, [row[:1] for row in messages if "@" in row[6] or row[3] in ABOUT_KINDS])


def _fill(connection: sqlite3.Connection, condition: str) -> None:
    """Fill the empty derived tables from the messages that match an SQL condition, and from those of bots."""
    messages = connection.execute(f"{_SELECT_MESSAGES} WHERE {condition} ORDER BY message_id")
    while rows := messages.fetchmany(REBUILD_ROWS):
        add(connection, rows)
    mentions.add_bots(connection)
    mark_current(connection)


def damaged_tables(connection: sqlite3.Connection) -> list[str]:
    """Return the names of the derived timeline tables whose rows do not match the messages.

    This reads all rows, but compares hashes, so it needs only constant memory.
    """
    damaged = []
    expected_entries = reactions.entries_in(connection.execute(f"{_SELECT_MESSAGES} WHERE kind = 'react'"))
    if _fingerprint(expected_entries) != _fingerprint(connection.execute("SELECT * FROM reaction_entries")):
        damaged.append("reaction_entries")

    for table, (select_stored, select_expected) in (change_runs.DEFINITIONS | reactions.DEFINITIONS).items():
        if _fingerprint(connection.execute(select_stored)) != _fingerprint(connection.execute(select_expected)):
            damaged.append(table)
    return damaged


def _fingerprint(rows: Iterable[object]) -> int:
    """Hash the rows that occur an odd number of times, in any order. The value is valid only within this process."""
    return reduce(xor, map(hash, map(repr, rows)), 0)
