"""Permissions in a chat: private and direct chats, roles, removals, and changes of name and topic.

Theory of operation
-------------------
The executable specification of the chat service defines the commands. Each method carries out one of them, as in
``impl.chat.rules.chats``. The owner of a chat is its creator, the author of its first message, unless the table
``roles`` names another user. A direct chat has no owner.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from impl.chat.commands import (
    ROLES,
    ChatCreated,
    ChatFound,
    Describe,
    Invite,
    ListRoles,
    MakePrivate,
    Manage,
    OpenDirect,
    Posted,
    Rejected,
    Reply,
    Roles,
    Unchanged,
    WriteOnChat,
)
from impl.chat.rules.user_views import PersonalRules
from impl.chat.store.applied_progress import Progress, bounds_of, storable
from impl.chat.store.database import mark_format_2

if TYPE_CHECKING:
    from impl.chat.rules.chats import Standing


class PeopleRules(PersonalRules):
    """A part of ``ChatRules``, which appends the messages."""

    _post: Callable[[Progress, WriteOnChat, Standing, int, str, str], Posted]
    _add_member: Callable[[int, int], None]

    def _open_direct(self, progress: Progress, command: OpenDirect, new_id: int) -> Reply:
        if not self._user_exists(command.actor):
            return Rejected("unknown-user", progress.users)
        if not self._user_exists(command.user_id):
            return Rejected("no-such-user", progress.users)
        connection, people = self.database.conn, sorted((command.actor, command.user_id))
        found = connection.execute("SELECT chat_id FROM direct_chats WHERE one = ? AND other = ?", people).fetchone()
        if found is not None:
            return ChatFound(found[0], progress.users)
        connection.execute("INSERT INTO chats (chat_id, name) VALUES (?, '')", (new_id,))
        connection.execute("INSERT INTO private_chats (chat_id) VALUES (?)", (new_id,))
        connection.execute("INSERT INTO direct_chats (chat_id, one, other) VALUES (?, ?, ?)", (new_id, *people))
        mark_format_2(connection)
        text = str(command.user_id)
        self._known.add_message((new_id, new_id, 1, "direct", command.actor, command.txn_id, text))
        progress.last_id = new_id
        for user_id in dict.fromkeys(people):
            self._add_member(new_id, user_id)
        return ChatCreated(new_id, 1)

    def _may_join(self, chat_id: int, user_id: int) -> bool:
        """Whether the user may join: a private chat is open to its guests, any other chat to everybody."""
        (may,) = self.database.conn.execute(
            """
            SELECT NOT EXISTS (SELECT 1 FROM private_chats WHERE chat_id = :chat)
                OR EXISTS (SELECT 1 FROM guests WHERE chat_id = :chat AND user_id = :user)
            """,
            {"chat": chat_id, "user": user_id},
        ).fetchone()
        return bool(may)

    def _make_private(self, progress: Progress, command: MakePrivate, new_id: int, standing: Standing) -> Reply:
        if not standing.is_member:
            return Rejected("not-a-member", standing.as_of)
        connection, chat_id = self.database.conn, command.chat_id
        if not self._rank(chat_id, command.actor):
            return Rejected("not-allowed", standing.as_of)
        if not connection.execute("INSERT OR IGNORE INTO private_chats (chat_id) VALUES (?)", (chat_id,)).rowcount:
            return Unchanged(standing.as_of)
        connection.execute(
            """
            INSERT INTO guests (chat_id, user_id)
            SELECT chat_id, user_id FROM members WHERE chat_id = :chat UNION VALUES (:chat, :owner)
            """,
            {"chat": chat_id, "owner": self._owner(chat_id)},
        )
        mark_format_2(connection)
        return self._post(progress, command, standing, new_id, "private", "")

    def _invite(self, progress: Progress, command: Invite, new_id: int, standing: Standing) -> Reply:
        if not standing.is_member:
            return Rejected("not-a-member", standing.as_of)
        if not self._owner(command.chat_id):
            return Rejected("not-allowed", standing.as_of)
        if storable(command.user_id) == command.user_id:  # no user has any other id
            self.database.conn.execute(
                """
                INSERT OR IGNORE INTO guests (chat_id, user_id)
                SELECT chat_id, ? FROM private_chats WHERE chat_id = ?
                """,
                (command.user_id, command.chat_id),
            )
        return self._post(progress, command, standing, new_id, "invite", str(command.user_id))

    def _manage(self, progress: Progress, command: Manage, new_id: int, standing: Standing) -> Reply:
        if not standing.is_member:
            return Rejected("not-a-member", standing.as_of)
        kind, row = command.kind, (command.chat_id, storable(command.user_id))
        rank, other = self._rank(command.chat_id, command.actor), self._rank(*row)
        if rank <= other or (kind in ROLES and rank < 2):
            return Rejected("not-allowed", standing.as_of)
        connection = self.database.conn
        is_member = connection.execute("SELECT 1 FROM members WHERE chat_id = ? AND user_id = ?", row).fetchone()
        if kind in ROLES and is_member is None:
            return Rejected("no-such-member", standing.as_of)
        if kind == "remove":
            is_changed = is_member is not None
        elif kind == "uninvite":
            guest = connection.execute("SELECT 1 FROM guests WHERE chat_id = ? AND user_id = ?", row).fetchone()
            is_changed = is_member is None and guest is not None
        else:
            is_changed = kind == "owner" or other != (kind == "moderator")
        if not is_changed:
            return Unchanged(standing.as_of)
        if kind == "remove":
            self._end_membership(*row)
        if kind in ("remove", "uninvite"):
            connection.execute("DELETE FROM guests WHERE chat_id = ? AND user_id = ?", row)
        else:
            self._give_role(*row, kind)
        return self._post(progress, command, standing, new_id, kind, str(command.user_id))

    def _list_roles(self, query: ListRoles, standing: Standing) -> Roles:
        moderators = self.database.conn.execute(
            """
            SELECT user_id FROM roles WHERE chat_id = ? AND role = 'moderator' AND user_id > ? ORDER BY user_id LIMIT ?
            """,
            (query.chat_id, *bounds_of(query.page)),
        )
        return Roles(self._owner(query.chat_id), tuple(user_id for (user_id,) in moderators), standing.as_of)

    def _give_role(self, chat_id: int, user_id: int, role: str) -> None:
        connection = self.database.conn
        if role == "owner":
            connection.execute("DELETE FROM roles WHERE chat_id = ? AND role = 'owner'", (chat_id,))
        connection.execute("DELETE FROM roles WHERE chat_id = ? AND user_id = ?", (chat_id, user_id))
        if role != "member":
            connection.execute("INSERT INTO roles (chat_id, user_id, role) VALUES (?, ?, ?)", (chat_id, user_id, role))
            mark_format_2(connection)

    def _describe(self, progress: Progress, command: Describe, new_id: int, standing: Standing) -> Reply:
        if not standing.is_member:
            return Rejected("not-a-member", standing.as_of)
        if not self._rank(command.chat_id, command.actor):
            return Rejected("not-allowed", standing.as_of)
        connection, row = self.database.conn, {"chat": command.chat_id, "text": command.text}
        if command.kind == "name":
            update = "UPDATE chats SET name = :text WHERE chat_id = :chat AND name != :text"
        elif command.text:
            update = (
                "INSERT INTO topics VALUES (:chat, :text) ON CONFLICT DO UPDATE SET topic = :text WHERE topic != :text"
            )
            mark_format_2(connection)
        else:
            update = "DELETE FROM topics WHERE chat_id = :chat AND topic != :text"
        if not connection.execute(update, row).rowcount:
            return Unchanged(standing.as_of)
        return self._post(progress, command, standing, new_id, command.kind, command.text)

    def _end_membership(self, chat_id: int, user_id: int) -> None:
        row, connection = (chat_id, user_id), self.database.conn
        connection.execute("DELETE FROM members WHERE chat_id = ? AND user_id = ?", row)
        connection.execute("DELETE FROM roles WHERE chat_id = ? AND user_id = ? AND role = 'moderator'", row)
        self._known.forget_member(chat_id, user_id)

    def _rank(self, chat_id: int, user_id: int) -> int:
        """The user's rank in a chat that exists: 2 for the owner, 1 for a moderator, 0 for anybody else."""
        if self._owner(chat_id) == user_id:
            return 2
        row = (chat_id, user_id)
        role = self.database.conn.execute("SELECT 1 FROM roles WHERE chat_id = ? AND user_id = ?", row).fetchone()
        return 0 if role is None else 1

    def _owner(self, chat_id: int) -> int:
        """The owner of a chat that exists: its creator, unless it was handed over; 0 for a direct chat."""
        self._known.write()
        (owner,) = self.database.conn.execute(
            """
            SELECT coalesce(
                (SELECT user_id FROM roles WHERE chat_id = :chat AND role = 'owner'),
                (SELECT author FROM messages WHERE chat_id = :chat AND seq = 1 AND kind = 'create'),
                0
            )
            """,
            {"chat": chat_id},
        ).fetchone()
        return int(owner)
