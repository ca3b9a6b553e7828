"""Implements the commands that close an account, delete a chat, or erase a user's messages.

One command deletes a bounded number of messages, so that no log entry blocks a node for long. The caller repeats the
command until everything is deleted.

No chat message announces these deletions, yet each node's search index still holds the deleted words. The table
``forgotten`` therefore holds the index of the last entry that deleted texts, and the search index is cleaned when that
value changes.
"""

from __future__ import annotations

from typing import Final

from impl.chat import commands
from impl.chat.commands import Done, Rejected, Reply
from impl.chat.rules import accounts, chats
from impl.chat.rules.context import Handlers, State, membership_of, user_exists
from impl.chat.rules.idempotency import scope_of
from impl.chat.secrets import digest_of
from impl.chat.snowflake import ID_MAX
from impl.chat.store import mentions
from impl.chat.store.database import mark_format_2
from impl.chat.store.logical_state import Progress, storable

DELETE_LIMIT: Final = 1000
"""The number of messages that one ``DeleteChat`` deletes: about 10 ms of work."""

ERASE_SCAN_LIMIT: Final = 10_000
"""The number of messages that one ``ForgetTexts`` scans: about 10 ms of work."""

USER_TABLES: Final = ("users", "passwords", "administrators", "markers", "profiles")
"""Tables that hold more about a user than the id."""

MEMBER_TABLES: Final = ("members", "guests", "markers", "direct_chats")
"""Tables whose rows for a chat are deleted together with its members."""

CHAT_TABLES: Final = ("chats", "private_chats", "roles", "topics")
"""Tables whose rows for a chat are deleted together with its last messages."""


def close_account(state: State, progress: Progress, command: commands.CloseAccount, _session_id: int) -> Reply:
    user_id = command.user_id
    if command.actor != user_id and not accounts.may_administer(state, command.actor):
        return Rejected("not-an-administrator", 0)
    if command.actor == user_id and accounts.password_hash(state, user_id) != command.password:
        return Rejected("password-changed", 0)
    if accounts.load_administrators(state) == {user_id}:
        return Rejected("last-administrator", 0)
    if not user_exists(state, user_id):
        return Done()
    rows = state.database.conn.execute("SELECT chat_id FROM members WHERE user_id = ? ORDER BY chat_id", (user_id,))
    for (chat_id,) in rows.fetchall():
        for step in _exit_commands(state, chat_id, user_id):
            new_id = progress.next_id(command.proposed_id)
            chats.HANDLERS[type(step)](state, progress, step, new_id, membership_of(state, user_id, chat_id))
        state.cache.forget_member(chat_id, user_id)  # also in a direct chat, which cannot be left
    delete_user(state, user_id)
    progress.users -= 1
    return Done()


def _exit_commands(state: State, chat_id: int, user_id: int) -> tuple[commands.Manage | commands.Leave, ...]:
    """Return the commands that make a user leave a chat, first passing on its ownership; none for a direct chat."""
    owner = chats.owner_of(state, chat_id)
    if not owner:  # a direct chat
        return ()
    leave = commands.Leave(user_id, chat_id, "")
    if owner == user_id:
        for table in ("roles", "members"):  # all other rows of ``roles`` are moderators, who are members
            select = f"SELECT user_id FROM {table} WHERE chat_id = ? AND user_id != ? ORDER BY user_id LIMIT 1"
            if next_owner := state.database.conn.execute(select, (chat_id, user_id)).fetchone():
                return (commands.Manage(user_id, chat_id, "", "owner", next_owner[0]), leave)
    return (leave,)


def delete_user(state: State, user_id: int) -> None:
    connection = state.database.conn
    (name,) = connection.execute("SELECT username FROM users WHERE user_id = ?", (user_id,)).fetchone()
    connection.execute("INSERT INTO closed_names (name) VALUES (?)", (digest_of(name),))
    mark_format_2(connection)
    accounts.end_sessions_except(state, user_id, 0)
    for table in USER_TABLES:
        connection.execute(f"DELETE FROM {table} WHERE user_id = ?", (user_id,))
    state.cache.administrators = None

    state.cache.flush()
    prefix = scope_of(commands.CreateUser("", name))[:-1]  # the scope up to the transaction id
    connection.execute("DELETE FROM answers WHERE scope BETWEEN ? AND ?", (prefix, prefix + b"\xff"))
    state.cache.forget_responses()


def delete_chat(state: State, progress: Progress, command: commands.DeleteChat, _session_id: int) -> Reply:
    connection, chat_id = state.database.conn, storable(command.chat_id)
    state.cache.flush()
    (length,) = connection.execute("SELECT max(seq) FROM messages WHERE chat_id = ?", (chat_id,)).fetchone()
    if length is None:
        return Done()
    if chats.owner_of(state, chat_id) != command.actor and command.actor not in accounts.load_administrators(state):
        return Rejected("not-allowed", 0)

    members = connection.execute("SELECT user_id FROM members WHERE chat_id = ? ORDER BY user_id", (chat_id,))
    for (user_id,) in members.fetchall():
        state.cache.forget_member(chat_id, user_id)
    for table in MEMBER_TABLES:
        connection.execute(f"DELETE FROM {table} WHERE chat_id = ?", (chat_id,))
    connection.execute("DELETE FROM roles WHERE chat_id = ? AND role = 'moderator'", (chat_id,))
    connection.execute("INSERT OR IGNORE INTO private_chats (chat_id) VALUES (?)", (chat_id,))
    remaining = max(length - DELETE_LIMIT, 0)
    mentions.remove(connection, "WHERE chat_id = ? AND seq > ?", (chat_id, remaining))
    connection.execute("DELETE FROM messages WHERE chat_id = ? AND seq > ?", (chat_id, remaining))
    _record_erasure(state, progress)
    if remaining:
        return commands.DoneInPart(0)
    for table in CHAT_TABLES:
        connection.execute(f"DELETE FROM {table} WHERE chat_id = ?", (chat_id,))
    return Done()


def forget_texts(state: State, progress: Progress, command: commands.ForgetTexts, _session_id: int) -> Reply:
    connection = state.database.conn
    if command.actor != command.user_id and command.actor not in accounts.load_administrators(state):
        return Rejected("not-an-administrator", 0)
    state.cache.flush()
    after = min(max(command.after, 0), ID_MAX)
    following = connection.execute(
        "SELECT message_id FROM messages WHERE message_id > ? ORDER BY message_id LIMIT ?",
        (after, ERASE_SCAN_LIMIT + 1),
    ).fetchall()
    if not following:
        return Done()
    *_, (last_id,) = following[:ERASE_SCAN_LIMIT]
    own = "WHERE message_id > ? AND message_id <= ? AND author = ? AND kind IN ('text', 'reply', 'edit')"
    if state.cache.erase_texts(own, after, last_id, storable(command.user_id)):
        _record_erasure(state, progress)
    return Done() if len(following) <= ERASE_SCAN_LIMIT else commands.DoneInPart(last_id)


def _record_erasure(state: State, progress: Progress) -> None:
    state.cache.forget_pages()
    connection = state.database.conn
    connection.execute("DELETE FROM forgotten")
    connection.execute("INSERT INTO forgotten (log_index) VALUES (?)", (progress.applied_index,))
    mark_format_2(connection)


HANDLERS: Final[Handlers] = {
    commands.CloseAccount: close_account,
    commands.DeleteChat: delete_chat,
    commands.ForgetTexts: forget_texts,
}
