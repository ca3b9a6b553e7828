"""Reads the messages that a subscriber has missed from the tables, in steps of bounded cost.

The executable specification defines the result. There are two ways to find it, and a ``Cursor`` says which is next:

- A *scan* reads the messages of all chats that follow the position. It is cheap if the position is recent, or if many
  of the messages are the user's, however many chats the user has. It is tried first.
- A *search* visits the user's chats, a page per step. Ids increase in log order, so a binary search finds each chat's
  first unseen message, its *head*. The last step merges the chats with the oldest heads. The cost does not depend on
  the traffic in other chats.

Entries are applied between the steps, so a search covers only the ids up to a *horizon*, the last id at its start. Such
a message can become invisible to the user, but only a departure can become visible, and all departures count as heads.
The last step checks each message that it returns, so the result is that of one state. The messages after the horizon
are scanned, since a second search could fall behind again. If they arrive faster than they are scanned, a new search
begins, so that the subscriber lags by the duration of one search at most.
"""

from __future__ import annotations

import sqlite3
from heapq import heappop, heappush
from typing import Any, Final

from impl.chat.commands import CatchUp, Cursor, Event, Message, Missed
from impl.chat.snowflake import ID_MAX
from impl.chat.store.corrections import ID_AHEAD_MS
from impl.chat.store.logical_state import Progress, storable
from impl.runtime.limits import Limits

_COLUMNS: Final = f"chat_id, seq, message_id, kind, author, txn_id, text, {ID_AHEAD_MS}"

_SEQ_OF_JOIN: Final = """coalesce((
    SELECT max(seq) FROM messages INDEXED BY joins_and_leaves
    WHERE chat_id = this.chat_id AND author = :user AND kind = 'join'
), 1)"""
"""SQL for the user's latest join. A member without a join message has been there from the beginning."""

_IS_VISIBLE: Final = f"""
    +chat_id BETWEEN :first_chat AND :last_chat AND CASE
        WHEN EXISTS (SELECT 1 FROM members WHERE chat_id = this.chat_id AND user_id = :user) THEN seq >= {_SEQ_OF_JOIN}
        WHEN kind = 'leave' AND author = :user OR kind = 'remove' AND text = :user_text THEN NOT EXISTS (
            SELECT 1 FROM messages INDEXED BY joins_and_leaves
            WHERE chat_id = this.chat_id AND author = :user AND kind = 'leave' AND seq > this.seq
            UNION ALL SELECT 1 FROM messages INDEXED BY moved
            WHERE chat_id = this.chat_id AND text = :user_text AND kind IN ('remove', 'direct') AND seq > this.seq
        )
    END
"""
"""SQL: the message ``this`` follows a member's latest join, or is a former member's last departure."""

_SCAN_END: Final = "SELECT message_id FROM messages WHERE message_id > ? ORDER BY message_id LIMIT 1 OFFSET ?"

_SCAN: Final = f"""
    SELECT {_COLUMNS} FROM messages AS this NOT INDEXED
    WHERE message_id > :position AND message_id <= :end AND {_IS_VISIBLE} ORDER BY message_id LIMIT :count
"""

_CHATS: Final = """
    FROM members AS this WHERE user_id = :user AND chat_id > max(:after, :first_chat - 1) AND chat_id <= :last_chat
    ORDER BY chat_id LIMIT :count
"""

_HEADS: Final = f"""
    SELECT chat_id, CASE WHEN :position < (
        SELECT message_id FROM messages WHERE chat_id = this.chat_id ORDER BY seq DESC LIMIT 1
    ) THEN (
        WITH RECURSIVE bounds (low, high) AS (
            SELECT {_SEQ_OF_JOIN}, (SELECT max(seq) FROM messages WHERE chat_id = this.chat_id)
            UNION ALL SELECT iif(message_id > :position, low, seq + 1), iif(message_id > :position, seq, high)
            FROM bounds CROSS JOIN messages ON low < high AND chat_id = this.chat_id AND seq = (low + high) / 2
        ) SELECT message_id FROM bounds CROSS JOIN messages ON low = high AND chat_id = this.chat_id AND seq = low
    ) END {_CHATS}
"""

_DEPARTURES: Final = """
    SELECT message_id FROM messages INDEXED BY departures
    WHERE author = :user AND kind = 'leave' AND message_id > :position
    UNION ALL SELECT message_id FROM messages INDEXED BY removals
    WHERE text = :user_text AND kind = 'remove' AND message_id > :position
    ORDER BY message_id LIMIT :count
"""

_WITH_SUCCESSOR: Final = f"""
    SELECT (SELECT message_id FROM messages WHERE chat_id = this.chat_id AND seq = this.seq + 1), {_COLUMNS}
    FROM messages AS this WHERE message_id = :id AND {_IS_VISIBLE}
"""


def read_missed(connection: sqlite3.Connection, progress: Progress, query: CatchUp, limits: Limits) -> Missed:
    """Take one step toward the next ``query.limit`` messages that the user may see. A reply that has no events and is
    not ``is_all`` asks for another step, from its position and cursor."""
    position, cursor, wanted = min(query.position, progress.last_id), query.cursor or Cursor(), query.limit + 1
    chat_id = storable(query.only_chat)
    user = {"user": query.actor, "user_text": str(query.actor), "first_chat": chat_id, "last_chat": chat_id or ID_MAX}

    def select(statement: str, **values: int) -> list[Any]:
        return connection.execute(statement, {**user, "position": position, **values}).fetchall()

    rows: list[Any] = []
    phase = cursor.phase
    if phase == "search":
        horizon = cursor.horizon or progress.last_id
        page = select(_HEADS, after=cursor.searched, count=limits.catch_up_chats)
        found = page if cursor.searched else page + select(_DEPARTURES, count=wanted)
        heads = sorted([*cursor.heads, *(head for *_, head in found if head and head <= horizon)])[:wanted]
        if len(page) == limits.catch_up_chats:
            cursor = Cursor(phase, horizon, page[-1][0], tuple(heads))
            return Missed((), position, False, progress.last_id, progress.applied_index, cursor=cursor)
        position, phase = (heads[-1], "scan") if len(heads) == wanted else (horizon, "tail")
        while heads and len(rows) < wanted:
            for successor, *row in select(_WITH_SUCCESSOR, id=heappop(heads)):
                rows.append(row)
                if successor is not None and successor <= position:
                    heappush(heads, successor)

    (end,) = connection.execute(_SCAN_END, (position, limits.catch_up_rows - 1)).fetchone() or (progress.last_id,)
    rows += select(_SCAN, end=end, count=wanted - len(rows))
    is_all = len(rows) < wanted and end == progress.last_id
    if len(rows) == wanted:
        rows, end, phase = rows[:-1], rows[-2][2], "scan"
    elif not is_all and cursor.phase == "scan":
        rows, end, phase = [], position, "search"
    elif cursor.phase == "tail" and end - position < progress.last_id - cursor.horizon:  # ids measure time
        phase = "search"
    listed = 0 if chat_id else query.listed  # an unlisted ``only_chat`` means that the user is no member
    chats = select(f"SELECT chat_id {_CHATS}", after=listed, count=limits.catch_up_rows + 1) if is_all else []
    return Missed(
        events=tuple([Event(chat_id, Message(*message)) for chat_id, *message in rows]),
        position=end,
        is_all=is_all,
        last_id=progress.last_id,
        index=progress.applied_index,
        chats=tuple([chat_id for (chat_id,) in chats[: limits.catch_up_rows]]),
        has_more_chats=len(chats) > limits.catch_up_rows,
        cursor=Cursor() if is_all else Cursor(phase, progress.last_id if phase == "tail" else 0),
    )
