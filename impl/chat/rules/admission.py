"""Keeps track of who may join a chat: its guests, pending invitations and bans. ``spec.chat`` defines them."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from impl.chat import commands
from impl.chat.rules.context import Handlers, Membership, State
from impl.chat.store.database import mark_format_2
from impl.chat.store.logical_state import bounds_of


def is_admitted(state: State, chat_id: int, user_id: int) -> bool:
    """Return whether a non-member is a guest of the chat or has a pending invitation to it."""
    return _has_row(state, "guests", chat_id, user_id) or _has_row(state, "invitations", chat_id, user_id)


def is_banned(state: State, chat_id: int, user_id: int) -> bool:
    return _has_row(state, "bans", chat_id, user_id)


def _has_row(state: State, table: str, chat_id: int, user_id: int) -> bool:
    select = f"SELECT 1 FROM {table} WHERE chat_id = ? AND user_id = ?"
    return state.database.conn.execute(select, (chat_id, user_id)).fetchone() is not None


def add_guest(state: State, chat_id: int, user_id: int) -> None:
    """Make the user a guest of the chat, if it is private."""
    insert = "INSERT OR IGNORE INTO guests (chat_id, user_id) SELECT chat_id, ? FROM private_chats WHERE chat_id = ?"
    state.database.conn.execute(insert, (user_id, chat_id))


def add_invitation(state: State, chat_id: int, user_id: int, invited_by: int) -> None:
    insert = "INSERT OR REPLACE INTO invitations (chat_id, user_id, invited_by) VALUES (?, ?, ?)"
    state.database.conn.execute(insert, (chat_id, user_id, invited_by))
    mark_format_2(state.database.conn)
    announce(state, [user_id])


def end_invitation(state: State, chat_id: int, user_id: int) -> bool:
    """Delete the user's pending invitation. Return whether there was one."""
    delete = "DELETE FROM invitations WHERE chat_id = ? AND user_id = ?"
    if not state.database.conn.execute(delete, (chat_id, user_id)).rowcount:
        return False
    announce(state, [user_id])
    return True


def revoke(state: State, chat_id: int, user_id: int) -> None:
    """Make a non-member neither invited nor a guest."""
    end_invitation(state, chat_id, user_id)
    state.database.conn.execute("DELETE FROM guests WHERE chat_id = ? AND user_id = ?", (chat_id, user_id))


def ban(state: State, chat_id: int, user_id: int) -> None:
    revoke(state, chat_id, user_id)
    state.database.conn.execute("INSERT INTO bans (chat_id, user_id) VALUES (?, ?)", (chat_id, user_id))
    mark_format_2(state.database.conn)


def unban(state: State, chat_id: int, user_id: int) -> None:
    state.database.conn.execute("DELETE FROM bans WHERE chat_id = ? AND user_id = ?", (chat_id, user_id))


def announce(state: State, user_ids: Iterable[int]) -> None:
    """Tell these users' subscribers that their invitations have changed."""
    if state.changes.is_enabled:
        state.changes.current.invited.extend(user_ids)


def list_users(
    state: State, query: commands.ListBans | commands.ListInvited, membership: Membership
) -> commands.Members:
    table = "bans" if isinstance(query, commands.ListBans) else "invitations"
    rows = state.database.conn.execute(
        f"SELECT user_id FROM {table} WHERE chat_id = ? AND user_id > ? ORDER BY user_id LIMIT ?",
        (query.chat_id, *bounds_of(query.page)),
    )
    return commands.Members(tuple(user_id for (user_id,) in rows), membership.as_of)


def list_invitations(state: State, query: commands.ListInvitations) -> commands.Invitations:
    rows = state.database.conn.execute(
        """
        SELECT chat_id, name, EXISTS (SELECT 1 FROM private_chats WHERE chat_id = chats.chat_id), invited_by
        FROM invitations INDEXED BY invitations_by_user CROSS JOIN chats USING (chat_id)
        WHERE user_id = ? AND invitations.chat_id > ? ORDER BY invitations.chat_id LIMIT ?
        """,
        (query.actor, *bounds_of(query.page)),
    )
    items = (commands.Invitation(chat_id, name, bool(private), by) for chat_id, name, private, by in rows)
    return commands.Invitations(tuple(items), state.progress.users)


HANDLERS: Final[Handlers] = {
    commands.ListBans: list_users,
    commands.ListInvited: list_users,
    commands.ListInvitations: list_invitations,
}
