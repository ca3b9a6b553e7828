"""Implements the commands that close an account, delete a chat, or erase a user's messages.

Each works in steps (``telegraft.impl.chat.rules.steps``), so that no log entry blocks a node for long. Without a step
limit they do what earlier releases did.

No chat message announces these deletions, so each step that erases texts calls ``steps.record_erasure``.
"""

from typing import Final

from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import Done, Rejected, Reply
from telegraft.impl.chat.rules import accounts, admission, chats, files, steps
from telegraft.impl.chat.rules.context import Handlers, State, membership_of, user_exists
from telegraft.impl.chat.rules.idempotency import horizon_ms, scope_of
from telegraft.impl.chat.secrets import digest_of
from telegraft.impl.chat.snowflake import ID_MAX
from telegraft.impl.chat.store import bots
from telegraft.impl.chat.store.database import update_user_version
from telegraft.impl.chat.store.derived_tables import derived
from telegraft.impl.chat.store.logical_state import Progress, storable
from telegraft.impl.chat.store.migration import HAS_TEXT, IS_REACTION, IS_REGISTRATION, PERIOD_SHIFT

DELETE_LIMIT: Final = 1000
"""The number of messages that one ``DeleteChat`` without a step limit deletes."""

ERASE_SCAN_LIMIT: Final = 10_000
"""The number of messages that one ``ForgetTexts`` without a step limit scans."""

MAX_FORGOTTEN_MEMBERSHIPS: Final = 1000
"""The most direct chats of a closed account that are dropped from the cache one by one."""

USER_TABLES: Final = ("users", "passwords", "profiles")
"""Tables that hold more about a user than the id."""

MEMBER_TABLES: Final = ("implicit_guests", "direct_chats")
"""Tables whose rows for a chat are deleted together with its last members."""

CHAT_TABLES: Final = ("chats", "private_chats", "roles", "topics")
"""Tables whose rows for a chat are deleted together with its last messages."""


def close_account(state: State, progress: Progress, command: commands.CloseAccount, _session_id: int) -> Reply:
    """Close the caller's own account, or another user's if the caller is an administrator.

    A large account takes several log entries. Each but the last returns ``DoneInPart``.
    """
    user_id = command.user_id
    if command.actor != user_id and not accounts.may_administer(state, command.actor):
        return Rejected("not-an-administrator", 0)
    if command.actor == user_id and accounts.password_hash(state, user_id) != command.password:
        return Rejected("password-changed", 0)
    if accounts.load_administrators(state) == {user_id}:
        return Rejected("last-administrator", 0)

    # This comes first, because the user may have closed the account to forestall it.
    is_put_out = command.actor != user_id and state.rules_version >= commands.RULES_V11
    if is_put_out and storable(user_id) == user_id and not _put_out(state, user_id):
        return commands.DoneInPart(0)
    if not user_exists(state, user_id):
        return Done()

    is_finished = _remove_account(state, progress, user_id, command.proposed_id)
    if not is_finished:
        return commands.DoneInPart(0)
    progress.users -= 1
    return Done()


def _put_out(state: State, user_id: int) -> bool:
    """Take the user's present and former private chats out of all links, and withdraw the invitations that it sent.

    Return whether that is done.
    """
    # Links come first, because a sent invitation may be all that involves the user in a chat.
    involving = [
        chat_id
        for chat_id in admission.linked_chats(state)
        if admission.is_involved(state, chat_id, user_id) or admission.has_departed(state, chat_id, user_id)
    ]
    admission.withdraw_from_links(state, *involving)
    return chats.withdraw_invitations(state, user_id)


def _remove_account(state: State, progress: Progress, user_id: int, proposed_id: int) -> bool:
    """Delete as much of a user's data as one log entry allows, and return whether the account is gone."""
    files.drop_uploads_of_user(state, user_id)
    if not _leave_chats(state, progress, user_id, proposed_id):
        return False
    state.cache.forget_markers()
    if not steps.delete_rows(state, "markers WHERE user_id = ?", "user_id, chat_id", user_id):
        return False
    if not steps.delete_rows(state, "invitations WHERE user_id = ?", "chat_id, user_id", user_id):
        return False
    # Leaving a chat deletes its settings, so only those of direct chats remain.
    if not steps.delete_rows(state, "mutes WHERE user_id = ?", "user_id, chat_id", user_id):
        return False
    if not steps.delete_rows(state, "followed_chats WHERE user_id = ?", "user_id, chat_id", user_id):
        return False

    # Delete the user last, because the command cannot continue for a user who no longer exists.
    return delete_user(state, progress, user_id)


def _leave_chats(state: State, progress: Progress, user_id: int, proposed_id: int) -> bool:
    """Make the user leave as many chats as one log entry allows. Return whether only direct chats remain."""
    step_size = steps.items_per_step(state, steps.LEAVE_UNITS)
    # ``is_direct`` is unset in rows that earlier releases wrote, so ``direct_chats`` is checked too.
    rows = state.database.conn.execute(
        """
        SELECT chat_id FROM members INDEXED BY leavable
        WHERE user_id = ? AND NOT is_direct AND chat_id NOT IN (SELECT chat_id FROM direct_chats)
        ORDER BY chat_id LIMIT ?
        """,
        (user_id, step_size + 1),  # an extra row shows that more remain
    ).fetchall()

    for (chat_id,) in rows[:step_size]:
        for command in _exit_commands(state, chat_id, user_id):
            new_id = progress.next_id(proposed_id)
            handler = chats.HANDLERS[type(command)]
            handler(state, progress, command, new_id, membership_of(state, user_id, chat_id))
    return len(rows) <= step_size


def _exit_commands(state: State, chat_id: int, user_id: int) -> tuple[commands.Manage | commands.Leave, ...]:
    """Return the commands that make a user leave a chat, first passing on its ownership."""
    leave = commands.Leave(user_id, chat_id, txn_id="")
    if chats.owner_of(state, chat_id) != user_id:
        return (leave,)
    successor = chats.successor_of(state, chat_id, user_id)
    if not successor:
        return (leave,)
    transfer = commands.Manage(actor=user_id, chat_id=chat_id, txn_id="", kind="owner", user_id=successor)
    return (transfer, leave)


def delete_user(state: State, progress: Progress, user_id: int) -> bool:
    """Delete a user who has left all but direct chats, and reserve the username. Return whether that is done.

    The stored responses to attempts to register the name are deleted first. Anyone can cause more of them, so they may
    take several log entries, and until then the result is False.
    """
    connection = state.database.conn
    (name,) = connection.execute("SELECT username FROM users WHERE user_id = ?", (user_id,)).fetchone()
    if not _delete_responses(state, progress, name):
        return False

    connection.execute("INSERT INTO closed_names (name) VALUES (?)", (digest_of(name),))
    update_user_version(connection)
    accounts.revoke_all(state, user_id, 0)
    for table in USER_TABLES:
        connection.execute(f"DELETE FROM {table} WHERE user_id = ?", (user_id,))
    state.cache.users.pop(user_id, None)
    accounts.demote(state, user_id)

    # Direct chats keep their members, but a cached membership would let the closed account post.
    select = f"SELECT chat_id FROM members WHERE user_id = ? ORDER BY chat_id LIMIT {MAX_FORGOTTEN_MEMBERSHIPS}"
    direct_chats = connection.execute(select, (user_id,)).fetchall()
    for (chat_id,) in direct_chats:
        state.cache.forget_member(chat_id, user_id)
    if len(direct_chats) == MAX_FORGOTTEN_MEMBERSHIPS:  # there may be more, so clear all cached memberships
        state.cache.forget_user(user_id)
    return True


def _delete_responses(state: State, progress: Progress, name: str) -> bool:
    """Delete stored responses to attempts to register ``name``, as many as one log entry allows.

    Return whether all unexpired ones are gone. Replicas purge expired responses at different times, so those must not
    affect the result.
    """
    state.cache.flush()
    state.cache.forget_responses()

    # An idempotency key ends with the transaction id. Without the byte of an empty id, it is a prefix of all of them.
    prefix = scope_of(commands.CreateUser("", name))[:-1]
    key_range = (prefix, prefix + b"\xff")
    oldest_ms = max(horizon_ms(progress), 0)
    connection = state.database.conn
    budget = steps.items_per_step(state)
    select = f"""
        SELECT log_index FROM answers INDEXED BY registrations
        WHERE {IS_REGISTRATION} AND time_ms >> {PERIOD_SHIFT} = ? AND scope BETWEEN ? AND ? AND time_ms >= ?
        ORDER BY scope LIMIT ?
    """

    # The index is ordered by time period and then by key, so each unexpired period needs its own lookup.
    for period in range(oldest_ms >> PERIOD_SHIFT, (progress.time_ms >> PERIOD_SHIFT) + 1):
        rows = connection.execute(select, (period, *key_range, oldest_ms, budget + 1)).fetchall()
        if rows:
            connection.executemany("DELETE FROM answers WHERE log_index = ?", rows[:budget])
            budget -= len(rows)
            if budget < 0:
                return False

    # Only expired responses remain.
    steps.delete_rows(state, "answers WHERE scope BETWEEN ? AND ?", "scope", *key_range)
    return True


def delete_chat(state: State, progress: Progress, command: commands.DeleteChat, _session_id: int) -> Reply:
    """Delete a chat on behalf of its owner or an administrator.

    A large chat takes several log entries. Each but the last returns ``DoneInPart``.
    """
    connection = state.database.conn
    chat_id = storable(command.chat_id)
    state.cache.flush()
    (length,) = connection.execute("SELECT max(seq) FROM messages WHERE chat_id = ?", (chat_id,)).fetchone()
    if length is None:  # the chat never existed or is already deleted
        return Done()

    if state.rules_version >= commands.RULES_V6:
        chats.settle_succession(state, chat_id)
    if chats.owner_of(state, chat_id) != command.actor and command.actor not in accounts.load_administrators(state):
        return Rejected("not-allowed", 0)

    # Remove the members first, so that nobody reads or extends a partly deleted chat.
    are_users_removed = _remove_members(state, chat_id)
    if are_users_removed:
        state.cache.forget_markers()
        are_users_removed = steps.delete_rows(state, "markers WHERE chat_id = ?", "user_id, chat_id", chat_id)
    if are_users_removed:
        are_users_removed = files.drop_uploads_of_chat(state, chat_id)
    if not are_users_removed:
        update_user_version(connection)
        return commands.DoneInPart(0)

    # Delete from the newest message backward: every step checks the owner, whom the first message identifies.
    if state.step_limit:
        oldest_deleted = steps.last_of_step(state, "seq", "WHERE chat_id = ? ORDER BY seq DESC", chat_id) or 1
        remaining = oldest_deleted - 1
    else:  # an entry of an earlier release
        remaining = max(length - DELETE_LIMIT, 0)
    derived.truncate(connection, chat_id, remaining)
    bots.truncate(connection, chat_id, remaining)
    state.cache.delete_files("WHERE chat_id = ? AND seq > ?", chat_id, remaining)
    connection.execute("DELETE FROM messages WHERE chat_id = ? AND seq > ?", (chat_id, remaining))
    steps.record_erasure(state, progress)
    if remaining:
        return commands.DoneInPart(0)

    for table in CHAT_TABLES:
        connection.execute(f"DELETE FROM {table} WHERE chat_id = ?", (chat_id,))
    return Done()


def _remove_members(state: State, chat_id: int) -> bool:
    """Remove as many of a chat's members, guests, invitations and bans as one log entry allows.

    Return whether none remain.
    """
    connection = state.database.conn
    first_kept = _first_kept_user(state, chat_id)
    last_removed = ID_MAX if first_kept is None else first_kept - 1
    in_this_step = "WHERE chat_id = ? AND user_id <= ?"
    values = (chat_id, last_removed)

    members = connection.execute(f"DELETE FROM members {in_this_step} RETURNING user_id", values).fetchall()
    for (user_id,) in sorted(members):
        state.cache.forget_member(chat_id, user_id)
    invited = connection.execute(f"DELETE FROM invitations {in_this_step} RETURNING user_id", values).fetchall()
    admission.announce(state, sorted(user_id for (user_id,) in invited))
    for table in ("guests", "bans"):
        connection.execute(f"DELETE FROM {table} {in_this_step}", values)
    connection.execute(f"DELETE FROM roles {in_this_step} AND role = 'moderator'", values)

    # Make the chat private, so that strangers cannot join while it is being deleted.
    was_open = connection.execute("INSERT OR IGNORE INTO private_chats (chat_id) VALUES (?)", (chat_id,)).rowcount
    if was_open:
        connection.execute("INSERT INTO implicit_guests (chat_id) VALUES (?)", (chat_id,))

    if first_kept is not None:
        return False
    for table in MEMBER_TABLES:
        connection.execute(f"DELETE FROM {table} WHERE chat_id = ?", (chat_id,))
    return True


def _first_kept_user(state: State, chat_id: int) -> int | None:
    """Return the lowest user id that this step of deleting a chat leaves for later, or None if it removes all.

    A step removes ``state.step_limit`` users, in order of id.
    """
    if not state.step_limit or chats.is_direct(state, chat_id):  # both users leave a direct chat at once
        return None
    row = state.database.conn.execute(
        """
        SELECT user_id FROM members WHERE chat_id = :chat UNION SELECT user_id FROM guests WHERE chat_id = :chat
        UNION SELECT user_id FROM invitations WHERE chat_id = :chat
        UNION SELECT user_id FROM bans WHERE chat_id = :chat
        ORDER BY user_id LIMIT 1 OFFSET :limit
        """,
        {"chat": chat_id, "limit": state.step_limit},
    ).fetchone()
    return None if row is None else int(row[0])


def forget_texts(state: State, progress: Progress, command: commands.ForgetTexts, _session_id: int) -> Reply:
    """Erase a user's texts, files and reactions, on behalf of that user or an administrator.

    If they do not fit into one log entry, return ``DoneInPart`` with the message id from which to continue.
    """
    if command.actor != command.user_id and command.actor not in accounts.load_administrators(state):
        return Rejected("not-an-administrator", 0)
    state.cache.flush()
    user_id = storable(command.user_id)
    if not command.after:
        files.drop_uploads_of_user(state, user_id)

    if state.rules_version >= commands.RULES_V6:
        is_finished = _erase_reactions(state, progress, user_id)
        if not is_finished:
            return commands.DoneInPart(command.after)

    last_id = _erase_texts(state, progress, user_id, after=min(max(command.after, 0), ID_MAX))
    if last_id:
        return commands.DoneInPart(last_id)
    return Done()


def _erase_reactions(state: State, progress: Progress, user_id: int) -> bool:
    """Erase as many of a user's reactions as one log entry allows. Return whether none remain."""
    reactions = f"INDEXED BY reactions_by_author WHERE {IS_REACTION} AND author = ?"
    last_id = steps.last_of_step(state, "message_id", f"{reactions} ORDER BY message_id", user_id)
    erased = state.cache.erase_texts(f"{reactions} AND message_id <= ?", user_id, last_id or ID_MAX)
    if erased:
        steps.record_erasure(state, progress)
    return not last_id


def _erase_texts(state: State, progress: Progress, user_id: int, *, after: int) -> int | None:
    """Erase the user's texts after the message id ``after``, as many as one log entry allows.

    Return the id after which the next step must continue, or None if no texts remain.
    """
    if state.step_limit:
        texts = f"INDEXED BY texts_by_author WHERE {HAS_TEXT} AND author = ? AND message_id > ?"
        last_id = steps.last_of_step(state, "message_id", f"{texts} ORDER BY message_id", user_id, after)
    else:
        # An entry of an earlier release covers a fixed number of messages by any author. Fetch the last of them and
        # its successor, which exists only if another step is needed.
        texts = "WHERE kind IN ('text', 'reply', 'edit') AND author = ? AND message_id > ?"
        select = "SELECT message_id FROM messages WHERE message_id > ? ORDER BY message_id LIMIT 2 OFFSET ?"
        boundary_rows = state.database.conn.execute(select, (after, ERASE_SCAN_LIMIT - 1)).fetchall()
        last_id = None
        if len(boundary_rows) == 2:
            (last_id,) = boundary_rows[0]

    erased = state.cache.erase_texts(f"{texts} AND message_id <= ?", user_id, after, last_id or ID_MAX)
    if erased:
        steps.record_erasure(state, progress)
    return last_id


HANDLERS: Final[Handlers] = {
    commands.CloseAccount: close_account,
    commands.DeleteChat: delete_chat,
    commands.ForgetTexts: forget_texts,
}
