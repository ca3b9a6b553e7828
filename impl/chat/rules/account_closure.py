"""Closing an account, in the tables of the state. The specification of accounts defines what that means."""

from __future__ import annotations

from typing import Final

from impl.chat.commands import CloseAccount, CreateUser, Done, Leave, Manage, Rejected
from impl.chat.rules.chats import ChatRules, scope_of
from impl.chat.secrets import digest_of
from impl.chat.store.applied_progress import Progress
from impl.chat.store.database import mark_format_2

OF_A_USER: Final = ("users", "passwords", "administrators", "markers", "profiles")
"""Tables whose rows hold more about a user than its id."""


class ClosingRules(ChatRules):
    """A user that closes its account leaves its chats."""

    def _close_account(self, progress: Progress, command: CloseAccount, _session_id: int) -> Rejected | Done:
        user_id, administrators = command.user_id, self._administrators()
        if not self._user_exists(command.actor):
            return Rejected("unknown-user", 0)
        if command.actor != user_id and self.needs_sessions and command.actor not in administrators:
            return Rejected("not-an-administrator", 0)
        if command.actor == user_id and self._password(user_id) != command.password:
            return Rejected("password-changed", 0)
        if administrators == {user_id}:
            return Rejected("last-administrator", 0)
        if not self._user_exists(user_id):
            return Done()
        chats = self.database.conn.execute("SELECT chat_id FROM members WHERE user_id = ? ORDER BY chat_id", (user_id,))
        for (chat_id,) in chats.fetchall():
            for step in self._way_out(chat_id, user_id):
                self._write(progress, step, progress.next_id(command.proposed_id))
            self._known.forget_member(chat_id, user_id)  # also of a direct chat, which nobody leaves
        self._forget_user(user_id)
        progress.users -= 1
        return Done()

    def _way_out(self, chat_id: int, user_id: int) -> tuple[Manage | Leave, ...]:
        """The commands with which a member leaves a chat for good; none for a direct chat."""
        owner = self._owner(chat_id)
        if not owner:  # a direct chat
            return ()
        leave = Leave(user_id, chat_id, "")
        next_owner = self.database.conn.execute(
            """
            SELECT user_id FROM members LEFT JOIN roles USING (chat_id, user_id)
            WHERE chat_id = ? AND user_id != ? ORDER BY role IS NULL, user_id LIMIT 1
            """,
            (chat_id, user_id),
        ).fetchone()
        if owner != user_id or next_owner is None:
            return (leave,)
        return (Manage(user_id, chat_id, "", "owner", next_owner[0]), leave)

    def _forget_user(self, user_id: int) -> None:
        connection = self.database.conn
        (name,) = connection.execute("SELECT username FROM users WHERE user_id = ?", (user_id,)).fetchone()
        connection.execute("INSERT INTO closed_names (name) VALUES (?)", (digest_of(name),))
        mark_format_2(connection)
        self._end_others(user_id, 0)
        for table in OF_A_USER:
            connection.execute(f"DELETE FROM {table} WHERE user_id = ?", (user_id,))
        self._known.administrators = None

        self._known.write()
        beginning = scope_of(CreateUser("", name))[:-1]  # the transaction id follows it
        connection.execute("DELETE FROM answers WHERE scope BETWEEN ? AND ?", (beginning, beginning + b"\xff"))
        self._known.forget_answers()
