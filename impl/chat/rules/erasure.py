"""Deleting chats, and all texts of a user, in the tables of the state. The specification of accounts defines what that
means.

Theory of operation
-------------------
A command deletes a part of a bounded size, so that no entry of the log keeps a node busy for long. The caller repeats
the command until everything is deleted.

Each node's search index (``impl.chat.search_index``) still holds the words of the deleted texts, and no message in a
chat tells of these deletions. So the table ``forgotten`` holds the index of the last log entry that made one. The
search index is cleaned when that value has changed.
"""

from __future__ import annotations

from typing import Final

from impl.chat.commands import DeleteChat, Done, DoneInPart, ForgetTexts, Rejected
from impl.chat.rules.account_closure import ClosingRules
from impl.chat.snowflake import ID_MAX
from impl.chat.store.applied_progress import Progress, storable
from impl.chat.store.cache import WITHOUT_TEXT
from impl.chat.store.database import mark_format_2

DELETED_AT_ONCE: Final = 1000
"""Messages of a chat that one command deletes: some 10 ms."""

LOOKED_THROUGH: Final = 10_000
"""Messages among which one command looks for those of the user: some 10 ms."""

OF_MEMBERS: Final = ("members", "guests", "markers", "direct_chats")
"""Tables whose rows for a chat are deleted with its members."""

OF_A_CHAT: Final = ("chats", "private_chats", "roles", "topics", "mentions")
"""Tables whose rows for a chat are deleted with its last messages."""


class ForgettingRules(ClosingRules):
    """A part of the rules, which needs those of ``ChatRules``."""

    def _delete_chat(self, progress: Progress, command: DeleteChat, _session_id: int) -> Rejected | Done | DoneInPart:
        connection, chat_id = self.database.conn, storable(command.chat_id)
        if not self._user_exists(command.actor):
            return Rejected("unknown-user", 0)
        self._known.write()
        (length,) = connection.execute("SELECT max(seq) FROM messages WHERE chat_id = ?", (chat_id,)).fetchone()
        if length is None:
            return Done()
        if self._owner(chat_id) != command.actor and command.actor not in self._administrators():
            return Rejected("not-allowed", 0)

        members = connection.execute("SELECT user_id FROM members WHERE chat_id = ? ORDER BY user_id", (chat_id,))
        for (user_id,) in members.fetchall():
            self._known.forget_member(chat_id, user_id)
        for table in OF_MEMBERS:
            connection.execute(f"DELETE FROM {table} WHERE chat_id = ?", (chat_id,))
        connection.execute("DELETE FROM roles WHERE chat_id = ? AND role = 'moderator'", (chat_id,))
        connection.execute("INSERT OR IGNORE INTO private_chats (chat_id) VALUES (?)", (chat_id,))
        left = max(length - DELETED_AT_ONCE, 0)
        connection.execute("DELETE FROM messages WHERE chat_id = ? AND seq > ?", (chat_id, left))
        self._has_forgotten(progress)
        if left:
            return DoneInPart(0)
        for table in OF_A_CHAT:
            connection.execute(f"DELETE FROM {table} WHERE chat_id = ?", (chat_id,))
        return Done()

    def _forget_texts(self, progress: Progress, command: ForgetTexts, _session_id: int) -> Rejected | Done | DoneInPart:
        connection = self.database.conn
        if not self._user_exists(command.actor):
            return Rejected("unknown-user", 0)
        if command.actor != command.user_id and command.actor not in self._administrators():
            return Rejected("not-an-administrator", 0)
        self._known.write()
        after = min(max(command.after, 0), ID_MAX)
        following = connection.execute(
            "SELECT message_id FROM messages WHERE message_id > ? ORDER BY message_id LIMIT ?",
            (after, LOOKED_THROUGH + 1),
        ).fetchall()
        if not following:
            return Done()
        *_, (last_id,) = following[:LOOKED_THROUGH]
        emptied = connection.execute(
            f"""
            UPDATE messages SET text = {WITHOUT_TEXT}
            WHERE message_id > ? AND message_id <= ? AND author = ? AND kind IN ('text', 'reply', 'edit')
            """,
            (after, last_id, storable(command.user_id)),
        )
        if emptied.rowcount:
            self._has_forgotten(progress)
        return Done() if len(following) <= LOOKED_THROUGH else DoneInPart(last_id)

    def _has_forgotten(self, progress: Progress) -> None:
        self._known.forget_pages()
        connection = self.database.conn
        connection.execute("DELETE FROM forgotten")
        connection.execute("INSERT INTO forgotten (log_index) VALUES (?)", (progress.applied_index,))
        mark_format_2(connection)
