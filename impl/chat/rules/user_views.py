"""Personal data, which is in no chat's log, in the tables of the state: read markers, mentions, profiles.

Theory of operation
-------------------
The executable specification of personal data defines the commands; this module is compared with it in lockstep. Each
method carries out or answers one command, as in ``impl.chat.rules.chats``.

Unread messages are counted on request: with a counter for each member, the cost of a message would grow with the number
of members.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Final

import msgspec

from impl.chat.commands import (
    Found,
    FoundMessages,
    Granted,
    ListMentions,
    ListOwnChats,
    MarkerMoved,
    MaySearch,
    Message,
    Messages,
    MoveMarker,
    OwnChat,
    OwnChats,
    ReadAround,
    Rejected,
    SetProfile,
)
from impl.chat.rules.accounts import AccountRules
from impl.chat.snowflake import ID_MAX
from impl.chat.store.applied_progress import bounds_of
from impl.chat.store.cache import IS_EMPTY
from impl.chat.store.database import mark_format_2

if TYPE_CHECKING:
    from impl.chat.rules.chats import Standing

COUNTED: Final = 100
"""Unread messages are counted among this number of the newest messages of a chat."""

LOOKED_AT: Final = 1000
"""Mentions that are read for one page, including those in chats that the user has left."""

MENTIONING: Final = """
    FROM mentions JOIN messages USING (message_id)
    WHERE username = (SELECT username FROM users WHERE user_id = :user) AND message_id > :user
      AND author != :user AND instr(text, '@')
"""
"""Messages of others that mention ``:user``. Messages older than the user meant somebody else; an emptied text
mentions nobody."""


class PersonalRules(AccountRules):
    """A part of ``ChatRules``, which calls these methods for members of the chat in question."""

    def _move_marker(self, command: MoveMarker, standing: Standing) -> Rejected | MarkerMoved:
        if command.seq > standing.as_of:
            return Rejected("no-such-message", standing.as_of)
        connection, key = self.database.conn, (command.actor, command.chat_id)
        row = connection.execute("SELECT seq FROM markers WHERE user_id = ? AND chat_id = ?", key).fetchone()
        before = 0 if row is None else int(row[0])
        if command.seq <= before:
            return MarkerMoved(before, standing.as_of)
        connection.execute(
            "INSERT OR REPLACE INTO markers (user_id, chat_id, seq) VALUES (?, ?, ?)", (*key, command.seq)
        )
        if row is None:
            mark_format_2(connection)
        return MarkerMoved(command.seq, standing.as_of)

    def _set_profile(self, command: SetProfile) -> Rejected | Granted:
        if not self._user_exists(command.actor):
            return Rejected("unknown-user", self._progress.users)
        self.database.conn.execute(
            "INSERT OR REPLACE INTO profiles (user_id, name, about) VALUES (?, ?, ?)",
            (command.actor, command.name, command.about),
        )
        mark_format_2(self.database.conn)
        return Granted(self._progress.users)

    def _may_search(self, query: MaySearch) -> Rejected | Granted:
        if not self._user_exists(query.actor):
            return Rejected("unknown-user", self._progress.users)
        return Granted(self._progress.users)

    def _read_around(self, query: ReadAround, standing: Standing) -> Messages:
        limit = min(max(query.limit, 0), standing.as_of)
        begin = max(min(query.seq - 1 - limit // 2, standing.as_of - limit), 0)
        rows = self.database.conn.execute(
            """
            SELECT (
                SELECT edit.text FROM messages AS edit INDEXED BY edits
                WHERE edit.chat_id = messages.chat_id AND edit.kind = 'edit' AND CAST(edit.text AS INTEGER)
                    = CASE messages.kind WHEN 'edit' THEN CAST(messages.text AS INTEGER) ELSE messages.seq END
                ORDER BY edit.message_id DESC LIMIT 1
            ), seq, message_id, kind, author, txn_id, text
            FROM messages WHERE chat_id = ? AND seq > ? ORDER BY seq LIMIT ?
            """,
            (query.chat_id, begin, limit),
        )
        return Messages(tuple(as_edited(Message(*message), edit) for edit, *message in rows), standing.as_of)

    def _list_own_chats(self, query: ListOwnChats) -> Rejected | OwnChats:
        if not self._user_exists(query.actor):
            return Rejected("unknown-user", self._progress.users)
        after, limit = bounds_of(query.page)
        rows = self.database.conn.execute(
            f"""
            WITH mine AS (
                SELECT chat_id, name, coalesce(markers.seq, 0) AS read,
                       (SELECT max(seq) FROM messages WHERE messages.chat_id = chats.chat_id) AS as_of
                FROM members JOIN chats USING (chat_id) LEFT JOIN markers USING (user_id, chat_id)
                WHERE user_id = :user AND chat_id > :after ORDER BY chat_id LIMIT :limit
            )
            SELECT chat_id, name, as_of, read, (
                SELECT count(*) FROM messages
                WHERE messages.chat_id = mine.chat_id AND seq > max(read, as_of - {COUNTED})
                  AND author != :user AND kind IN ('text', 'reply') AND NOT {IS_EMPTY}
            ), (
                SELECT count(*) FROM (
                    SELECT 1 {MENTIONING} AND mentions.chat_id = mine.chat_id AND mentions.seq > read LIMIT {COUNTED}
                )
            ), coalesce((SELECT topic FROM topics WHERE topics.chat_id = mine.chat_id), ''),
            coalesce((SELECT CASE one WHEN :user THEN other ELSE one END
                              FROM direct_chats WHERE direct_chats.chat_id = mine.chat_id), 0)
            FROM mine
            """,
            {"user": query.actor, "after": after, "limit": limit},
        )
        return OwnChats(tuple(OwnChat(*row) for row in rows), self._progress.users)

    def _list_mentions(self, query: ListMentions) -> Rejected | FoundMessages:
        if not self._user_exists(query.actor):
            return Rejected("unknown-user", self._progress.users)
        looked_at = self.database.conn.execute(
            f"""
            SELECT EXISTS (SELECT 1 FROM members WHERE members.chat_id = messages.chat_id AND user_id = :user),
                   messages.chat_id, messages.seq, message_id, kind, author, txn_id, text
            {MENTIONING} AND message_id < :before ORDER BY message_id DESC LIMIT {LOOKED_AT}
            """,
            {"user": query.actor, "before": min(query.before, ID_MAX)},
        ).fetchall()
        limit = max(query.limit, 0)
        readable = (row for row in looked_at if row[0])
        items = tuple(Found(chat_id, Message(*message)) for _, chat_id, *message in islice(readable, limit))
        if len(items) == limit:
            return FoundMessages(items, items[-1].message.message_id if items else 0, self._progress.users)
        return FoundMessages(items, looked_at[-1][3] if len(looked_at) == LOOKED_AT else 0, self._progress.users)


def as_edited(message: Message, edit: str | None) -> Message:
    """The message, or an edit of it, with the text of the last edit. A deleted one has none, even while its edits wait
    to be emptied."""
    if edit is None or message.kind not in ("text", "reply", "edit") or not message.remark:
        return message
    remark = edit.partition(" ")[2]
    return msgspec.structs.replace(message, text=f"{message.about} {remark}" if message.about else remark)
