"""Implements the queries that find users and open chats."""

from collections.abc import Iterable
from typing import Any, Final

from telegraft.impl.chat import commands
from telegraft.impl.chat.rules.context import Handlers, State
from telegraft.impl.chat.store.logical_state import bounds_of, storable
from telegraft.impl.chat.store.statements import MultiRow

SELECT_USERS: Final = """
    SELECT user_id, username, coalesce(name, ''), coalesce(about, ''), user_id IN administrators
    FROM users LEFT JOIN profiles USING (user_id)
"""

select_by_id: Final = MultiRow(f"{SELECT_USERS} WHERE user_id IN ({{rows}})", 1)


def find_user(state: State, query: commands.FindUser) -> commands.Users:
    return _users(state, state.database.conn.execute(f"{SELECT_USERS} WHERE username = ?", (query.username,)))


def look_up_users(state: State, query: commands.LookUpUsers) -> commands.Users:
    """Return the users with the given ids, in order of id. Unknown ids are omitted."""
    users = {user_id: state.cache.users.get(user_id) for user_id in sorted(query.user_ids)}
    if missing := [(storable(user_id),) for user_id, user in users.items() if user is None]:
        for user in _users(state, select_by_id(state.database.conn, missing)).items:
            users[user.user_id] = user
            state.cache.remember_user(user)
    return commands.Users(tuple(filter(None, users.values())), state.progress.users)


def list_users(state: State, query: commands.ListUsers) -> commands.Users:
    """Return a page of the users whose names begin with ``query.prefix`` and sort after ``query.after``."""
    _, limit = bounds_of(commands.Page(0, query.limit))

    # No UTF-8 text has the byte 0xff, so the upper bound follows every name with the prefix.
    rows = state.database.conn.execute(
        f"""
        {SELECT_USERS} WHERE username >= max(:prefix, :after) AND username < :prefix || x'ff' AND username != :after
        ORDER BY username LIMIT :limit
        """,
        {"prefix": query.prefix, "after": query.after, "limit": limit},
    )
    return _users(state, rows)


def _users(state: State, rows: Iterable[tuple[Any, ...]]) -> commands.Users:
    items = (commands.User(user_id, username, name, about, bool(role)) for user_id, username, name, about, role in rows)
    return commands.Users(tuple(items), state.progress.users)


def list_administrators(state: State, query: commands.ListAdministrators) -> commands.Members:
    select = "SELECT user_id FROM administrators WHERE user_id > ? ORDER BY user_id LIMIT ?"
    rows = state.database.conn.execute(select, bounds_of(query.page))
    return commands.Members(tuple(user_id for (user_id,) in rows), state.progress.users)


def list_open_chats(state: State, query: commands.ListOpenChats) -> commands.OpenChats:
    """Return a page of the chats that need no invitation, and say for each whether the caller is a member."""
    rows = state.database.conn.execute(
        """
        SELECT open_chats.chat_id, name, coalesce(topic, ''),
               EXISTS (SELECT 1 FROM members WHERE members.chat_id = chats.chat_id AND user_id = ?)
        FROM open_chats CROSS JOIN chats USING (chat_id) LEFT JOIN topics USING (chat_id)
        WHERE open_chats.chat_id > ? ORDER BY open_chats.chat_id LIMIT ?
        """,
        (query.actor, *bounds_of(query.page)),
    )
    items = (commands.OpenChat(chat_id, name, topic, bool(is_member)) for chat_id, name, topic, is_member in rows)
    return commands.OpenChats(tuple(items), state.progress.users)


HANDLERS: Final[Handlers] = {
    commands.FindUser: find_user,
    commands.LookUpUsers: look_up_users,
    commands.ListUsers: list_users,
    commands.ListAdministrators: list_administrators,
    commands.ListOpenChats: list_open_chats,
}
