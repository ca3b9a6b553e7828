"""Provides subscribers with the messages of their chats, either as they are applied or afterwards.

``ChangeLog`` records changes while entries are applied, but only if there are subscribers. ``read_missed`` reads the
messages after a position from the tables: ids increase in log order, so a binary search finds each chat's first new
message, and the chats are merged by id. The executable specification defines the result of both.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Container
from contextlib import closing
from heapq import merge
from itertools import islice
from operator import itemgetter
from typing import Any, Final, TypeAlias

import msgspec

from impl.chat.commands import CatchUp, Event, Message, Missed
from impl.chat.store.logical_state import Progress, storable

MessageRow: TypeAlias = tuple[int, int, int, str, int, str, str]
"""The columns of the table ``messages``."""

_COLUMNS: Final = "chat_id, seq, message_id, kind, author, txn_id, text"


class Change(msgspec.Struct, gc=False):
    """The effects of one log entry that concern subscribers."""

    index: int = 0
    events: list[Event] = []
    joined: list[tuple[int, int]] = []  # (chat, user)
    left: list[tuple[int, int]] = []
    logged_out: list[int] = []  # users who have lost a session


class ChangeLog:
    """Collects the effects of applied log entries, in order, for delivery to subscribers. After a rollback, an entry
    may be recorded twice."""

    def __init__(self) -> None:
        self.is_enabled = False
        self._changes: list[Change] = []
        self.current = Change()
        """The effects of the entry that is being applied. Add to them only if ``is_enabled``."""

    def message(self, row: MessageRow) -> None:
        message_id, chat_id, seq, kind, author, txn_id, text = row
        self.current.events.append(Event(chat_id, Message(seq, message_id, kind, author, txn_id, text)))

    def end_entry(self, index: int) -> None:
        current = self.current
        if current.events or current.joined or current.left or current.logged_out:
            current.index = index
            self._changes.append(current)
            self.current = Change()

    def take(self) -> list[Change]:
        """Return the recorded changes and clear them."""
        changes, self._changes = self._changes, []
        return changes

    def add(self, changes: list[Change]) -> None:
        """Append changes that were recorded elsewhere, such as in another process."""
        self._changes += changes

    def drop(self) -> None:
        """Discard all changes, including those of an unfinished entry."""
        self._changes = []
        self.current = Change()


def read_missed(connection: sqlite3.Connection, progress: Progress, query: CatchUp) -> Missed:
    """Return up to ``query.limit`` messages after ``query.position`` that the user may see, in log order."""
    position = min(query.position, progress.last_id)
    newest = dict(
        connection.execute(
            """
            SELECT chat_id, (SELECT message_id FROM messages WHERE chat_id = members.chat_id ORDER BY seq DESC LIMIT 1)
            FROM members WHERE user_id = :user AND :only_chat IN (0, chat_id)
            """,
            {"user": query.actor, "only_chat": storable(query.only_chat)},
        )
    )
    found = [
        _messages_from(connection, chat_id, _first_unseen(connection, chat_id, query.actor, position), query.limit + 1)
        for chat_id, message_id in newest.items()
        if message_id > position
    ]
    merged = merge(*found, _departures(connection, newest, position, query), key=itemgetter(2))
    events = tuple(Event(chat_id, Message(*message)) for chat_id, *message in islice(merged, query.limit + 1))
    for rows in found:
        rows.close()
    is_all = len(events) <= query.limit
    events = events[: query.limit]
    return Missed(
        events=events,
        position=progress.last_id if is_all else events[-1].message.message_id,
        is_all=is_all,
        index=progress.applied_index,
        last_id=progress.last_id,
        chats=tuple(newest),
    )


def _messages_from(connection: sqlite3.Connection, chat_id: int, first: int, limit: int) -> sqlite3.Cursor:
    return connection.execute(
        f"SELECT {_COLUMNS} FROM messages WHERE chat_id = ? AND seq >= ? ORDER BY seq LIMIT ?", (chat_id, first, limit)
    )


def _first_unseen(connection: sqlite3.Connection, chat_id: int, user_id: int, position: int) -> int:
    """Return the ``seq`` of the chat's first message that follows the id ``position`` and is not older than the user's
    latest join."""
    # A member without a join message has been there from the beginning.
    first, last = connection.execute(
        """
        SELECT coalesce((SELECT max(seq) FROM messages INDEXED BY moves
                         WHERE chat_id = :chat AND author = :user AND kind != 'text' AND kind = 'join'), 1),
               (SELECT max(seq) FROM messages WHERE chat_id = :chat)
        """,
        {"chat": chat_id, "user": user_id},
    ).fetchone()
    while first < last:
        middle = (first + last) // 2
        (message_id,) = connection.execute(
            "SELECT message_id FROM messages WHERE chat_id = ? AND seq = ?", (chat_id, middle)
        ).fetchone()
        first, last = (first, middle) if message_id > position else (middle + 1, last)
    return int(first)


def _departures(
    connection: sqlite3.Connection, member_of: Container[int], position: int, query: CatchUp
) -> list[tuple[Any, ...]]:
    """For each chat that the user left or was removed from after ``position``, return the message that says so."""
    rows = connection.execute(
        f"""
        SELECT {_COLUMNS} FROM messages INDEXED BY departures
        WHERE author = :user AND kind = 'leave' AND message_id > :position AND :chat IN (0, chat_id)
        UNION ALL SELECT {_COLUMNS} FROM messages INDEXED BY removals
        WHERE text = :as_text AND kind = 'remove' AND message_id > :position AND :chat IN (0, chat_id)
        ORDER BY message_id
        """,
        {"user": query.actor, "as_text": str(query.actor), "position": position, "chat": storable(query.only_chat)},
    )
    with closing(rows):
        last = {row[0]: row for row in rows}
    return sorted((row for chat_id, row in last.items() if chat_id not in member_of), key=itemgetter(2))
