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

import sqlite3
from collections.abc import Iterable, Iterator
from contextlib import closing
from heapq import heappop, heappush
from itertools import chain, islice
from typing import Any, Final, Literal

import msgspec

from telegraft.impl.chat.commands import CatchUp, Cursor, Event, Message, Missed
from telegraft.impl.chat.snowflake import ID_MAX
from telegraft.impl.chat.store import files, message_details
from telegraft.impl.chat.store.corrections import ID_AHEAD_MS
from telegraft.impl.chat.store.logical_state import Progress, storable
from telegraft.impl.runtime.byte_limit import take_bytes
from telegraft.impl.runtime.limits import Limits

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
    """Look for the next ``query.limit`` messages that a subscriber has missed, with a bounded amount of work.

    The reply may have no events although more exist. Unless its ``is_all`` is true, the caller continues with another
    query from the reply's position and cursor.
    """
    step = _Step(connection, progress, query, limits)
    cursor = query.cursor or Cursor()
    if cursor.phase == "search":
        return step.search(cursor)
    return step.scan(cursor, next_phase=cursor.phase)


def _size_of(event: Event) -> int:
    message = event.message
    text_bytes = len(message.text.encode())
    return text_bytes + files.listed_bytes(message.files) if message.files else text_bytes


class _Step:
    """One step of a ``CatchUp``. It collects the user's messages up to a position that only moves forward."""

    def __init__(self, connection: sqlite3.Connection, progress: Progress, query: CatchUp, limits: Limits) -> None:
        self._connection = connection
        self._progress = progress
        self._query = query
        self._limits = limits
        self._only_chat = storable(query.only_chat)
        self._position = min(query.position, progress.last_id)
        self._capacity = query.limit + 1  # one more than a page shows whether another follows
        self._events: list[Event] = []
        self._has_enough_bytes = False

    def search(self, cursor: Cursor) -> Missed:
        """Find the first missed message (the *head*) of each chat in the next page of the user's chats.

        After the last page, merge the chats from their heads, and scan the messages that follow.
        """
        horizon = cursor.horizon or self._progress.last_id  # the last id when the search began
        page = self._select(_HEADS, after=cursor.searched, count=self._limits.catch_up_chats)
        candidates = [head for _, head in page if head]
        if not cursor.searched:  # on the first page, add the messages with which the user left or was removed
            candidates += [departure for (departure,) in self._select(_DEPARTURES, count=self._capacity)]
        new_heads = [head for head in candidates if head <= horizon]
        heads = sorted([*cursor.heads, *new_heads])[: self._capacity]

        if len(page) == self._limits.catch_up_chats:  # more chats may follow, so continue in the next step
            last_chat, _ = page[-1]
            return self._reply(self._position, Cursor("search", horizon, searched=last_chat, heads=tuple(heads)))

        if len(heads) == self._capacity:  # the list may have been cut off, so merge only up to its last id
            self._merge(heads, end=heads[-1])
            return self.scan(cursor, next_phase="scan")
        self._merge(heads, end=horizon)
        return self.scan(cursor, next_phase="tail")

    def _merge(self, heads: list[int], *, end: int) -> None:
        """Collect the missed messages of several chats in log order, up to the message id ``end``.

        ``heads`` holds the id of each chat's first missed message. It must be sorted, and is used as a heap.
        """
        self._position = end
        self._collect(self._merged(heads, end))

    def _merged(self, heads: list[int], end: int) -> Iterator[Event]:
        while heads:
            # The result is one row, or none if the user may not see the message.
            for successor, chat_id, *columns in self._select(_WITH_SUCCESSOR, id=heappop(heads)):
                yield Event(chat_id, Message(*columns))
                if successor is not None and successor <= end:
                    heappush(heads, successor)

    def _collect(self, events: Iterable[Event]) -> None:
        """Add events until the step has enough of them, by their number or by their size."""
        offered = islice(chain(self._events, events), self._capacity)
        self._events, self._has_enough_bytes = take_bytes(offered, _size_of)

        # Looking up the details of all events at once is cheaper, although they may leave room for fewer events.
        with_details = message_details.add_to_each(self._connection, self._events)
        if with_details != tuple(self._events):
            self._events, self._has_enough_bytes = take_bytes(with_details, _size_of)

    def scan(self, cursor: Cursor, *, next_phase: Literal["scan", "tail"]) -> Missed:
        """Scan a bounded window of the messages of all chats, and return a reply with those that the user may see.

        The reply's cursor selects the next step: "scan" reads the next window, "search" visits the user's chats one by
        one, and "tail" scans the messages that arrived during a search. ``next_phase`` is the default.
        """
        last_id = self._progress.last_id
        window_end = self._connection.execute(_SCAN_END, (self._position, self._limits.catch_up_rows - 1)).fetchone()
        (end,) = window_end or (last_id,)
        with closing(self._execute(_SCAN, end=end, count=self._capacity - len(self._events))) as rows:
            self._collect(Event(chat_id, Message(*columns)) for chat_id, *columns in rows)

        if len(self._events) == self._capacity or self._has_enough_bytes:
            del self._events[self._query.limit :]  # an extra message only shows that another page follows
            return self._reply(self._events[-1].message.message_id, Cursor("scan"))
        if end == last_id:
            return self._last_reply()
        if cursor.phase == "scan":  # the window did not fill a page, so searching the user's chats is cheaper
            self._events.clear()
            return self._reply(self._position, Cursor("search"))

        # Ids grow with time, so their differences compare the speed of the scan with that of new messages.
        scanned_span = end - self._position
        arrived_span = last_id - cursor.horizon
        is_falling_behind = scanned_span < arrived_span
        if cursor.phase == "tail" and is_falling_behind:
            return self._reply(end, Cursor("search"))
        if next_phase == "tail":
            return self._reply(end, Cursor("tail", last_id))
        return self._reply(end, Cursor("scan"))

    def _last_reply(self) -> Missed:
        """Return the reply for a subscriber that has caught up, with the next page of the chats to follow."""
        # A subscription to one chat always lists it, because an empty list would be taken to mean "not a member".
        after_chat = 0 if self._only_chat else self._query.listed
        page_size = self._limits.catch_up_rows
        rows = self._select(f"SELECT chat_id {_CHATS}", after=after_chat, count=page_size + 1)
        chats = tuple([chat_id for (chat_id,) in rows[:page_size]])

        reply = self._reply(self._progress.last_id, Cursor())
        return msgspec.structs.replace(reply, is_all=True, chats=chats, has_more_chats=len(rows) > page_size)

    def _reply(self, position: int, cursor: Cursor) -> Missed:
        """Return the events collected so far, with the position and cursor from which the next step continues."""
        return Missed(
            events=tuple(self._events),
            position=position,
            is_all=False,
            last_id=self._progress.last_id,
            index=self._progress.applied_index,
            cursor=cursor,
        )

    def _select(self, statement: str, **values: int) -> list[Any]:
        return self._execute(statement, **values).fetchall()

    def _execute(self, statement: str, **values: int) -> sqlite3.Cursor:
        """Run a query with ``values`` and the parameters that describe the subscriber."""
        common = {
            "user": self._query.actor,
            "user_text": str(self._query.actor),
            "first_chat": self._only_chat,
            "last_chat": self._only_chat or ID_MAX,
            "position": self._position,
        }
        return self._connection.execute(statement, common | values)
