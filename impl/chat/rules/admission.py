"""Keeps track of who may join a chat: its guests, pending invitations and bans. ``spec/chat`` defines them.

Banning a member appends ``remove`` and then ``ban``, so released clients need no new way for a membership to end.
"""

from collections.abc import Iterable
from typing import Final

import msgspec

from telegraft.impl.chat import commands
from telegraft.impl.chat.rules.context import Handlers, Membership, State
from telegraft.impl.chat.snowflake import ID_MAX
from telegraft.impl.chat.store.corrections import ID_AHEAD_MS
from telegraft.impl.chat.store.database import update_user_version
from telegraft.impl.chat.store.logical_state import bounds_of

OWN_RIGHT: Final = 0
"""Stands for the inviter in ``replaced_invitations`` if the user was a guest before being invited."""

MAX_REPLACED: Final = 8
"""The most rows of ``replaced_invitations`` for one invitation. A trigger deletes them with it."""


def is_admitted(state: State, chat_id: int, user_id: int) -> bool:
    """Return whether a non-member is a guest of the chat or has a pending invitation to it."""
    return _has_row(state, "guests", chat_id, user_id) or is_invited(state, chat_id, user_id)


def is_involved(state: State, chat_id: int, user_id: int) -> bool:
    """Return whether a removal would take anything from the user: a membership, an admission or a sent invitation."""
    if _has_row(state, "members", chat_id, user_id) or is_admitted(state, chat_id, user_id):
        return True
    return bool(sent_invitations(state, user_id, limit=1, only_chat=chat_id))


def has_departed(state: State, chat_id: int, user_id: int) -> bool:
    """Return whether the user has ever left the chat, or was removed from it."""
    state.cache.flush_readable()
    select = """
        SELECT 1 FROM messages INDEXED BY joins_and_leaves WHERE chat_id = :chat AND author = :user AND kind = 'leave'
        UNION ALL SELECT 1 FROM messages INDEXED BY moved
        WHERE chat_id = :chat AND text = :text AND kind IN ('remove', 'direct') AND kind != 'direct'
    """
    arguments = {"chat": chat_id, "user": user_id, "text": str(user_id)}
    return state.database.conn.execute(f"{select} LIMIT 1", arguments).fetchone() is not None


def is_invited(state: State, chat_id: int, user_id: int) -> bool:
    return _has_row(state, "invitations", chat_id, user_id)


def is_banned(state: State, chat_id: int, user_id: int) -> bool:
    return _has_row(state, "bans", chat_id, user_id)


def _has_row(state: State, table: str, chat_id: int, user_id: int) -> bool:
    select = f"SELECT 1 FROM {table} WHERE chat_id = ? AND user_id = ?"
    return state.database.conn.execute(select, (chat_id, user_id)).fetchone() is not None


def linked_chats(state: State) -> list[int]:
    """Return the chats of all join links. The limits on links bound their number."""
    rows = state.database.conn.execute("SELECT DISTINCT value FROM join_links CROSS JOIN json_each(chat_ids)")
    return [chat_id for (chat_id,) in rows]


def withdraw_from_links(state: State, *chat_ids: int) -> None:
    """Take those of the chats that are private out of every join link."""
    update = """
        UPDATE join_links SET chat_ids = (
            SELECT json_group_array(value) FROM json_each(chat_ids)
            WHERE value NOT IN (SELECT value FROM json_each(?)) OR value NOT IN private_chats
        )
    """
    state.database.conn.execute(update, (msgspec.json.encode(chat_ids).decode(),))


def add_guest(state: State, chat_id: int, user_id: int) -> None:
    """Make the user a guest of the private chat. Do nothing if the chat is open."""
    insert = "INSERT OR IGNORE INTO guests (chat_id, user_id) SELECT chat_id, ? FROM private_chats WHERE chat_id = ?"
    state.database.conn.execute(insert, (user_id, chat_id))


def add_invitation(state: State, chat_id: int, user_id: int, invited_by: int) -> None:
    """Store a pending invitation from ``invited_by``, which replaces any earlier one, and notify the user."""
    upsert = """
        INSERT INTO invitations (chat_id, user_id, invited_by) VALUES (?, ?, ?)
        ON CONFLICT DO UPDATE SET invited_by = excluded.invited_by
    """
    state.database.conn.execute(upsert, (chat_id, user_id, invited_by))
    _forget_replaced(state, chat_id, user_id, invited_by)
    update_user_version(state.database.conn)
    announce(state, [user_id])


def remember_admission(state: State, chat_id: int, user_id: int) -> None:
    """Save a non-member's current right to join the chat, before a new invitation replaces it.

    If the new inviter is put out later, ``withdraw_invitation`` restores the saved right.
    """
    if not is_admitted(state, chat_id, user_id):
        return
    if len(_replaced_inviters(state, chat_id, user_id)) >= MAX_REPLACED:
        return

    # A guest without a pending invitation has no inviter, which ``OWN_RIGHT`` stands for.
    connection = state.database.conn
    select = "SELECT invited_by FROM invitations WHERE chat_id = ? AND user_id = ?"
    (inviter,) = connection.execute(select, (chat_id, user_id)).fetchone() or (OWN_RIGHT,)
    connection.execute("INSERT INTO replaced_invitations VALUES (?, ?, ?)", (chat_id, user_id, inviter))


def _replaced_inviters(state: State, chat_id: int, user_id: int) -> set[int]:
    """Return the senders of the earlier invitations that the user's pending invitation has replaced."""
    select = "SELECT invited_by FROM replaced_invitations WHERE chat_id = ? AND user_id = ?"
    return {inviter for (inviter,) in state.database.conn.execute(select, (chat_id, user_id))}


def _forget_replaced(state: State, chat_id: int, user_id: int, inviter: int) -> None:
    delete = "DELETE FROM replaced_invitations WHERE chat_id = ? AND user_id = ? AND invited_by = ?"
    state.database.conn.execute(delete, (chat_id, user_id, inviter))


def sent_invitations(state: State, inviter: int, limit: int, only_chat: int = 0) -> list[tuple[int, int]]:
    """Return up to ``limit`` invitations from ``inviter``, as ascending pairs of a chat and a user.

    An invitation counts if it is pending, or if another user's has replaced it. An ``only_chat`` of 0 means all chats.
    """
    if inviter == OWN_RIGHT:  # the id of no user
        return []

    rows = state.database.conn.execute(
        """
        SELECT chat_id, user_id FROM invitations INDEXED BY sent_invitations
        WHERE invited_by = :inviter AND chat_id BETWEEN :first AND :last
        UNION ALL SELECT chat_id, user_id FROM replaced_invitations INDEXED BY sent_replaced
        WHERE invited_by = :inviter AND chat_id BETWEEN :first AND :last
        ORDER BY chat_id, user_id LIMIT :limit
        """,
        {"inviter": inviter, "first": only_chat, "last": only_chat or ID_MAX, "limit": limit},
    )
    return rows.fetchall()


def withdraw_invitation(state: State, chat_id: int, user_id: int, inviter: int, *, is_owner: bool) -> None:
    """Withdraw the invitation that ``inviter`` sent to the user, who keeps any other right to join the chat.

    ``is_owner`` says whether the invited user owns the chat.
    """
    earlier_inviters = _replaced_inviters(state, chat_id, user_id)
    other_inviters = earlier_inviters - {OWN_RIGHT}
    if inviter in earlier_inviters:  # someone else has invited the user since, and that invitation stays
        _forget_replaced(state, chat_id, user_id, inviter)
    elif other_inviters:  # an earlier invitation becomes pending again
        add_invitation(state, chat_id, user_id, min(other_inviters))
    elif OWN_RIGHT in earlier_inviters or is_owner:  # the user needs no invitation, and stays a guest
        end_invitation(state, chat_id, user_id)
    else:
        revoke(state, chat_id, user_id)


def end_invitation(state: State, chat_id: int, user_id: int) -> bool:
    """Delete the user's pending invitation. Return whether there was one."""
    delete = "DELETE FROM invitations WHERE chat_id = ? AND user_id = ?"
    if not state.database.conn.execute(delete, (chat_id, user_id)).rowcount:
        return False
    announce(state, [user_id])
    return True


def revoke(state: State, chat_id: int, user_id: int) -> None:
    """Take away a non-member's pending invitation and right to join the private chat."""
    end_invitation(state, chat_id, user_id)
    state.database.conn.execute("DELETE FROM guests WHERE chat_id = ? AND user_id = ?", (chat_id, user_id))


def ban(state: State, chat_id: int, user_id: int) -> None:
    state.database.conn.execute("INSERT INTO bans (chat_id, user_id) VALUES (?, ?)", (chat_id, user_id))
    update_user_version(state.database.conn)


def unban(state: State, chat_id: int, user_id: int) -> None:
    state.database.conn.execute("DELETE FROM bans WHERE chat_id = ? AND user_id = ?", (chat_id, user_id))


def announce(state: State, user_ids: Iterable[int]) -> None:
    """Tell these users' subscribers that their invitations have changed."""
    if state.changes.is_enabled:
        state.changes.current.invited.extend(user_ids)


def list_users(
    state: State, query: commands.ListBans | commands.ListInvited, membership: Membership
) -> commands.Members:
    """Return a page of the chat's banned users for ``ListBans``, or of its invited users for ``ListInvited``."""
    table = "bans" if isinstance(query, commands.ListBans) else "invitations"
    rows = state.database.conn.execute(
        f"SELECT user_id FROM {table} WHERE chat_id = ? AND user_id > ? ORDER BY user_id LIMIT ?",
        (query.chat_id, *bounds_of(query.page)),
    )
    return commands.Members(tuple(user_id for (user_id,) in rows), membership.as_of)


def list_invitations(state: State, query: commands.ListInvitations) -> commands.Invitations:
    """Return a page of the caller's pending invitations, in order of chat id."""
    rows = state.database.conn.execute(
        f"""
        SELECT chats.chat_id, name, EXISTS (SELECT 1 FROM private_chats WHERE chat_id = chats.chat_id), invited_by,
               seq, message_id, {ID_AHEAD_MS}
        FROM invitations INDEXED BY invitations_by_user CROSS JOIN chats USING (chat_id)
        LEFT JOIN messages ON message_id = (
            SELECT max(message_id) FROM messages INDEXED BY invites
            WHERE kind = 'invite' AND chat_id = chats.chat_id AND text = CAST(user_id AS TEXT) AND author = invited_by
        )
        WHERE user_id = ? AND invitations.chat_id > ? ORDER BY invitations.chat_id LIMIT ?
        """,
        (query.actor, *bounds_of(query.page)),
    )

    items = []
    for chat_id, name, private, inviter, seq, message_id, ahead_ms in rows:
        notification = commands.Activity(seq, message_id, ahead_ms) if seq else None
        items.append(commands.Invitation(chat_id, name, bool(private), inviter, notification))
    return commands.Invitations(tuple(items), state.progress.users)


HANDLERS: Final[Handlers] = {
    commands.ListBans: list_users,
    commands.ListInvited: list_users,
    commands.ListInvitations: list_invitations,
}
