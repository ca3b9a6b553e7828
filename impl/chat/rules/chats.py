"""Implements the commands for users, chats, messages, membership and roles.

The owner of a chat is the author of its first message, unless the table ``roles`` names another user. A direct chat has
no owner. ``telegraft.impl.chat.rules.dispatch`` describes how handlers are called.

An owner may leave a chat and keep the role, so closing an account cannot find all the chats that it owns in bounded
work. Queries therefore compute the next owner, and the next command on the chat stores it.
"""

from typing import Final

import msgspec

from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import Message, Posted, Rejected, Reply, Unchanged
from telegraft.impl.chat.rules import accounts, admission, steps
from telegraft.impl.chat.rules.context import Handlers, Membership, State, user_exists
from telegraft.impl.chat.secrets import digest_of
from telegraft.impl.chat.snowflake import ID_MAX
from telegraft.impl.chat.store import message_details
from telegraft.impl.chat.store.catch_up import read_missed
from telegraft.impl.chat.store.corrections import ID_AHEAD_MS
from telegraft.impl.chat.store.database import update_user_version
from telegraft.impl.chat.store.derived_tables.mentions import BROADCAST_NAMES
from telegraft.impl.chat.store.epochs import is_in_history
from telegraft.impl.chat.store.logical_state import Progress, bounds_of, storable
from telegraft.impl.chat.store.migration import HAS_TEXT

EDITS_OF: Final = f"""
    INDEXED BY edits_with_text WHERE chat_id = ? AND CAST(text AS INTEGER) = ? AND kind = 'edit' AND {HAS_TEXT}
"""
"""SQL that selects the edits of a message, given its chat and sequence number, unless they have been erased."""

OWN_ACTS: Final = "messages INDEXED BY moves WHERE chat_id = :chat AND author = :user AND kind != 'text'"
"""SQL that selects a user's messages in a chat, except for plain texts."""

TOPIC: Final = "coalesce((SELECT topic FROM topics WHERE topics.chat_id = mine.chat_id), '')"
"""SQL for the topic of the chat in the outer row ``mine``."""

OTHER_USER: Final = """coalesce((
    SELECT CASE one WHEN :user THEN other ELSE one END FROM direct_chats WHERE direct_chats.chat_id = mine.chat_id
), 0)"""
"""SQL for the partner of ``:user`` if the outer row ``mine`` is a direct chat, and otherwise 0."""

# The ranks in a chat. A user may act on users of a lower rank.
NO_ROLE: Final = 0
MODERATOR: Final = 1
OWNER: Final = 2

RANKS: Final = {"member": NO_ROLE, "moderator": MODERATOR, "owner": OWNER}

# --- users, chats and messages ----------------------------------------------------------------------------------


def create_user(state: State, progress: Progress, command: commands.CreateUser, new_id: int) -> Reply:
    """Create a user, unless the username is in use, belonged to a closed account, or would notify everyone."""
    if state.rules_version >= commands.RULES_V10 and command.username.rstrip(".-") in BROADCAST_NAMES:
        return Rejected("username-taken", progress.users)

    connection = state.database.conn
    taken = connection.execute(
        "SELECT 1 FROM users WHERE username = ? UNION ALL SELECT 1 FROM closed_names WHERE name = ?",
        (command.username, digest_of(command.username)),
    ).fetchone()
    if taken is not None:
        return Rejected("username-taken", progress.users)

    connection.execute("INSERT INTO users (user_id, username) VALUES (?, ?)", (new_id, command.username))
    progress.last_id = new_id
    progress.users += 1
    return commands.UserCreated(new_id, progress.users)


def create_chat(state: State, progress: Progress, command: commands.CreateChat, new_id: int) -> Reply:
    """Create a chat with the caller as its owner and only member."""
    if not user_exists(state, command.actor):
        return Rejected("unknown-user", progress.users)
    state.database.conn.execute("INSERT INTO chats (chat_id, name) VALUES (?, ?)", (new_id, command.name))
    _post_first(state, progress, command, new_id, kind="create", text=command.name)
    _add_member(state, new_id, command.actor)

    if not command.private:
        return commands.ChatCreated(new_id, as_of=1)

    # A private chat is created open, and its second message makes it private.
    second_message = commands.MakePrivate(command.actor, new_id, command.txn_id)
    creator = Membership(user_exists=True, as_of=1, is_member=True)
    make_private(state, progress, second_message, progress.next_id(new_id), creator)
    return commands.ChatCreated(new_id, as_of=2)


def open_direct(state: State, progress: Progress, command: commands.OpenDirect, new_id: int) -> Reply:
    """Return the direct chat between the caller and another user, and create it if they have none."""
    if not user_exists(state, command.actor):
        return Rejected("unknown-user", progress.users)
    if not user_exists(state, command.user_id):
        return Rejected("no-such-user", progress.users)

    connection = state.database.conn
    pair = sorted((command.actor, command.user_id))
    existing = connection.execute("SELECT chat_id FROM direct_chats WHERE one = ? AND other = ?", pair).fetchone()
    if existing is not None:
        (chat_id,) = existing
        return commands.ChatFound(chat_id, progress.users)

    connection.execute("INSERT INTO chats (chat_id, name) VALUES (?, '')", (new_id,))
    connection.execute("INSERT INTO private_chats (chat_id) VALUES (?)", (new_id,))
    _post_first(state, progress, command, new_id, kind="direct", text=str(command.user_id))

    # Add the members first: the insert into ``direct_chats`` fires a trigger that sets ``is_direct`` in their rows.
    for user_id in dict.fromkeys(pair):  # both may be the same user
        _add_member(state, new_id, user_id)
    connection.execute("INSERT INTO direct_chats (chat_id, one, other) VALUES (?, ?, ?)", (new_id, *pair))
    update_user_version(connection)
    return commands.ChatCreated(new_id, as_of=1)


def send(state: State, progress: Progress, command: commands.Send, new_id: int, membership: Membership) -> Reply:
    return post(state, progress, command, membership, new_id, "text", command.text)  # keywords would slow each send


def send_as_bot(
    state: State, progress: Progress, command: commands.SendAsBot, new_id: int, membership: Membership
) -> Reply:
    """Append a text under the label of the calling webhook."""
    webhook = accounts.load_session(state, state.session_id)
    assert webhook is not None, "the caller was checked"
    label = webhook.label
    if not label.strip() or not command.text:  # an empty text counts as erased
        label = commands.DEFAULT_BOT

    posted = post(state, progress, command, membership, new_id, kind="text", text=command.text)
    state.cache.attach_label(command.chat_id, posted.seq, label)
    return posted


def send_about(
    state: State, progress: Progress, command: commands.SendAbout, new_id: int, membership: Membership
) -> Reply:
    """Reply to the message ``command.seq``, react to it, edit it or delete it.

    Deleting a message with many edits takes several log entries. Each but the last returns ``DoneInPart``.
    """
    may_target_reaction = command.kind == "delete" and state.rules_version >= commands.RULES_V6
    kinds = (*commands.TEXTS, "react") if may_target_reaction else commands.TEXTS
    target = state.cache.target(command.chat_id, command.seq)
    if target is None or target.kind not in kinds:
        return Rejected("no-such-message", membership.as_of)

    author = target.author
    is_own = author == command.actor
    if command.kind == "edit" and not is_own:
        return Rejected("not-the-author", membership.as_of)
    if command.kind == "edit" and target.is_deleted:
        return Rejected("no-such-message", membership.as_of)
    if command.kind == "delete" and not is_own and not _may_moderate(state, command.chat_id, command.actor, author):
        return Rejected("not-allowed", membership.as_of)

    if command.kind == "delete":
        state.cache.flush_readable()
        key = command.chat_id, command.seq
        # Erase the oldest edits first, so that the displayed text stays the same until the last step.
        stop_id = steps.last_of_step(state, "message_id", f"{EDITS_OF} ORDER BY message_id", *key)
        state.cache.erase_texts(f"{EDITS_OF} AND message_id <= ?", *key, stop_id or ID_MAX)
        if stop_id:  # more edits remain
            steps.record_erasure(state, progress)  # the last step, which posts the deletion, may never come
            return commands.DoneInPart(0)
        state.cache.erase_texts("WHERE chat_id = ? AND seq = ?", *key)
    return post(state, progress, command, membership, new_id, kind=command.kind, text=command.text)


def _may_moderate(state: State, chat_id: int, actor: int, author: int) -> bool:
    """Return whether the actor may delete another user's message."""
    author_rank = NO_ROLE  # the earlier rules ignore the author's role
    if state.rules_version >= commands.RULES_V7:
        author_rank = _rank_of(state, chat_id, author)
    return _rank_of(state, chat_id, actor) > author_rank


def describe(
    state: State, progress: Progress, command: commands.Describe, new_id: int, membership: Membership
) -> Reply:
    """Change a chat's name or topic."""
    if _rank_of(state, command.chat_id, command.actor) < MODERATOR:
        return Rejected("not-allowed", membership.as_of)

    # Each statement changes a row only if the text differs.
    connection = state.database.conn
    row = {"chat": command.chat_id, "text": command.text}
    if command.kind == "name":
        update = "UPDATE chats SET name = :text WHERE chat_id = :chat AND name != :text"
    elif command.text:
        update = "INSERT INTO topics VALUES (:chat, :text) ON CONFLICT DO UPDATE SET topic = :text WHERE topic != :text"
        update_user_version(connection)
    else:
        update = "DELETE FROM topics WHERE chat_id = :chat AND topic != :text"
    if not connection.execute(update, row).rowcount:
        return Unchanged(membership.as_of)
    return post(state, progress, command, membership, new_id, kind=command.kind, text=command.text)


def _post_first(
    state: State,
    progress: Progress,
    command: commands.CreateChat | commands.OpenDirect,
    chat_id: int,
    *,
    kind: str,
    text: str,
) -> None:
    """Add the first message of a new chat. It has the same id as the chat."""
    state.cache.add_message((chat_id, chat_id, 1, kind, command.actor, command.txn_id, text))
    progress.last_id = chat_id


def post(
    state: State,
    progress: Progress,
    command: commands.WriteOnChat | commands.SendFiles,
    membership: Membership,
    new_id: int,
    kind: str,
    text: str,
) -> Posted:
    """Append the caller's message to an existing chat, and return the reply with its sequence number and id."""
    seq = membership.as_of + 1
    state.cache.add_message((new_id, command.chat_id, seq, kind, command.actor, command.txn_id, text))
    progress.last_id = new_id
    return Posted(seq, new_id, seq)


# --- membership and permissions ---------------------------------------------------------------------------------


def join(state: State, progress: Progress, command: commands.Join, new_id: int, membership: Membership) -> Reply:
    """Add the caller to a chat, unless the caller is banned or lacks an invitation to a private chat."""
    if membership.is_member:
        return Unchanged(membership.as_of)
    chat_id = command.chat_id
    user_id = command.actor
    if admission.is_banned(state, chat_id, user_id):
        return Rejected("banned", membership.as_of)
    if not may_join(state, chat_id, user_id):
        return Rejected("not-invited", membership.as_of)

    was_invited = admission.end_invitation(state, chat_id, user_id)
    if was_invited:
        # Every member of a private chat is a guest, and an invitation sent while the chat was open added no guest.
        admission.add_guest(state, chat_id, user_id)
    if state.rules_version >= commands.RULES_V10:  # under earlier rules, webhooks outlived a membership
        accounts.end_webhooks(state, chat_id, user_id, before_id=_last_departure_id(state, chat_id, user_id))
    _add_member(state, chat_id, user_id)
    return post(state, progress, command, membership, new_id, kind="join", text="")


def may_join(state: State, chat_id: int, user_id: int) -> bool:
    """Return whether the chat is open, or admits the user. A guest who has left needs a new invitation."""
    is_private = state.database.conn.execute("SELECT 1 FROM private_chats WHERE chat_id = ?", (chat_id,)).fetchone()
    if not is_private or admission.is_invited(state, chat_id, user_id):
        return True
    if not admission.is_admitted(state, chat_id, user_id):
        return False
    if state.rules_version < commands.RULES_V10 or user_id == owner_of(state, chat_id):
        return True
    return not _has_left(state, chat_id, user_id)


def _has_left(state: State, chat_id: int, user_id: int) -> bool:
    """Return whether the user's last own act in the chat was to leave it."""
    state.cache.flush_readable()
    select = f"SELECT kind FROM {OWN_ACTS} ORDER BY seq DESC LIMIT 1"
    last_act = state.database.conn.execute(select, {"chat": chat_id, "user": user_id}).fetchone()
    return bool(last_act == ("leave",))


def _last_departure_id(state: State, chat_id: int, user_id: int) -> int:
    """Return the id of the message with which a non-member last left the chat or was removed from it; 0 if none."""
    state.cache.flush_readable()
    connection = state.database.conn
    removal = """
        SELECT seq, message_id FROM messages INDEXED BY moved
        WHERE chat_id = ? AND text = ? AND kind IN ('remove', 'direct') ORDER BY seq DESC LIMIT 1
    """
    removal_seq, removal_id = connection.execute(removal, (chat_id, str(user_id))).fetchone() or (0, 0)

    later_leave = f"SELECT message_id FROM {OWN_ACTS} AND seq > :after AND kind = 'leave' ORDER BY seq DESC LIMIT 1"
    row = connection.execute(later_leave, {"chat": chat_id, "user": user_id, "after": removal_seq}).fetchone()
    return int(row[0] if row else removal_id)


def decline(state: State, progress: Progress, command: commands.Decline, new_id: int, membership: Membership) -> Reply:
    """Decline the caller's pending invitation to a chat, which gives up the right to join it if it is private."""
    was_invited = admission.end_invitation(state, command.chat_id, command.actor)
    if not was_invited:
        return Unchanged(membership.as_of)
    if command.actor != owner_of(state, command.chat_id):  # the owner may always return
        admission.revoke(state, command.chat_id, command.actor)
    return post(state, progress, command, membership, new_id, kind="decline", text="")


def leave(state: State, progress: Progress, command: commands.Leave, new_id: int, membership: Membership) -> Reply:
    """Remove the caller from a chat. A direct chat cannot be left."""
    if not membership.is_member:
        return Unchanged(membership.as_of)
    if is_direct(state, command.chat_id):
        return Rejected("not-allowed", membership.as_of)

    _end_membership(state, command.chat_id, command.actor)
    # The user stays a guest. Members of the chats in ``implicit_guests`` get their row in ``guests`` only now.
    state.database.conn.execute(
        "INSERT OR IGNORE INTO guests (chat_id, user_id) SELECT chat_id, ? FROM implicit_guests WHERE chat_id = ?",
        (command.actor, command.chat_id),
    )
    return post(state, progress, command, membership, new_id, kind="leave", text="")


def make_private(
    state: State, progress: Progress, command: commands.MakePrivate, new_id: int, membership: Membership
) -> Reply:
    """Restrict a chat to its guests: the owner, the current members and invited users."""
    connection = state.database.conn
    chat_id = command.chat_id
    if _rank_of(state, chat_id, command.actor) < MODERATOR:
        return Rejected("not-allowed", membership.as_of)
    was_open = connection.execute("INSERT OR IGNORE INTO private_chats (chat_id) VALUES (?)", (chat_id,)).rowcount
    if not was_open:
        return Unchanged(membership.as_of)

    # If there are too many members to copy in one log entry, only mark the chat. ``leave`` then adds each guest.
    if steps.exceeds_limit(state, "members WHERE chat_id = ?", chat_id):
        connection.execute("INSERT INTO implicit_guests (chat_id) VALUES (?)", (chat_id,))
    else:
        connection.execute("INSERT INTO guests SELECT chat_id, user_id FROM members WHERE chat_id = ?", (chat_id,))
    connection.execute("INSERT OR IGNORE INTO guests VALUES (?, ?)", (chat_id, owner_of(state, chat_id)))
    update_user_version(connection)
    return post(state, progress, command, membership, new_id, kind="private", text="")


def invite(state: State, progress: Progress, command: commands.Invite, new_id: int, membership: Membership) -> Reply:
    """Invite a user to a chat, and post a message that says so."""
    if is_direct(state, command.chat_id):
        return Rejected("not-allowed", membership.as_of)
    chat_id = command.chat_id
    user_id = storable(command.user_id)
    if admission.is_banned(state, chat_id, user_id):
        return Rejected("banned", membership.as_of)

    # Earlier rules keep no pending invitations; they only add the user to the guests, who may join a private chat.
    if state.rules_version >= commands.RULES_V6 and user_id > 0 and not _is_member(state, chat_id, user_id):
        if state.rules_version >= commands.RULES_V7:
            admission.remember_admission(state, chat_id, user_id)
        admission.add_invitation(state, chat_id, user_id, command.actor)

    is_id_in_range = user_id == command.user_id  # ``storable`` replaces an id that exceeds 64 bits
    if is_id_in_range:
        admission.add_guest(state, chat_id, user_id)
    return post(state, progress, command, membership, new_id, kind="invite", text=str(command.user_id))


def manage(state: State, progress: Progress, command: commands.Manage, new_id: int, membership: Membership) -> Reply:
    """Change another user's role, membership, invitation or ban."""
    kind = command.kind
    chat_id = command.chat_id
    user_id = storable(command.user_id)

    actor_rank = _rank_of(state, chat_id, command.actor)
    user_rank = _rank_of(state, chat_id, user_id)
    if actor_rank <= user_rank:
        return Rejected("not-allowed", membership.as_of)
    if kind in commands.ROLES and actor_rank < OWNER:
        return Rejected("not-allowed", membership.as_of)

    is_member = _is_member(state, chat_id, user_id)
    if kind in commands.ROLES and not is_member:
        return Rejected("no-such-member", membership.as_of)
    # ``storable`` turns an id beyond 64 bits into 0. Stop here, or the command would act on the rows of id 0.
    if user_id != command.user_id:
        return Unchanged(membership.as_of)

    if kind == "ban":
        return _ban(state, progress, command, new_id, membership)
    if kind == "remove" and state.rules_version >= commands.RULES_V11:
        return _remove(state, progress, command, new_id, membership)
    if kind == "remove" and not is_member and state.rules_version >= commands.RULES_V6:
        kind = "uninvite"

    has_changed = _change_user(state, kind, chat_id, user_id, rank=user_rank, is_member=is_member)
    if not has_changed:
        return Unchanged(membership.as_of)
    return post(state, progress, command, membership, new_id, kind=kind, text=str(user_id))


def _change_user(state: State, kind: str, chat_id: int, user_id: int, *, rank: int, is_member: bool) -> bool:
    """Remove, uninvite or unban the user, or assign a role, as ``kind`` says. Return whether anything changed.

    ``rank`` and ``is_member`` describe that user. The caller has checked the permissions.
    """
    match kind:
        case "remove" if is_member:
            _shut_out(state, chat_id, user_id)
        case "uninvite" if not is_member and admission.is_admitted(state, chat_id, user_id):
            admission.revoke(state, chat_id, user_id)
        case "unban" if admission.is_banned(state, chat_id, user_id):
            admission.unban(state, chat_id, user_id)
        case "member" | "moderator" | "owner" if rank != RANKS[kind]:
            _give_role(state, chat_id, user_id, kind)
        case _:
            return False
    return True


def _remove(state: State, progress: Progress, command: commands.Manage, new_id: int, membership: Membership) -> Reply:
    """Put a user out of a chat, even one who has left it or is only invited.

    Withdrawing the user's invitations may take several log entries. Each but the last returns ``DoneInPart``, and the
    last removes the user.
    """
    chat_id = command.chat_id
    user_id = command.user_id
    if not admission.is_involved(state, chat_id, user_id):
        return Unchanged(membership.as_of)
    if not withdraw_invitations(state, user_id, only_chat=chat_id):
        return commands.DoneInPart(0)

    kind = "remove" if _is_member(state, chat_id, user_id) else "uninvite"
    _shut_out(state, chat_id, user_id)
    return post(state, progress, command, membership, new_id, kind=kind, text=str(user_id))


def _ban(state: State, progress: Progress, command: commands.Manage, new_id: int, membership: Membership) -> Reply:
    """Put a user out of a chat until the ban is lifted.

    The ban takes effect at once, but withdrawing the user's invitations may take several log entries. Each but the last
    returns ``DoneInPart``, and the last posts the ban message.
    """
    chat_id = command.chat_id
    user_id = command.user_id
    if user_id <= 0:  # no user has such an id
        return Unchanged(membership.as_of)

    withdraws = state.rules_version >= commands.RULES_V7
    if admission.is_banned(state, chat_id, user_id):
        if not (withdraws and admission.sent_invitations(state, user_id, limit=1, only_chat=chat_id)):
            return Unchanged(membership.as_of)
    else:
        was_member = _is_member(state, chat_id, user_id)
        _shut_out(state, chat_id, user_id)
        admission.ban(state, chat_id, user_id)
        if was_member:
            removal = msgspec.structs.replace(command, txn_id="")
            post(state, progress, removal, membership, new_id, kind="remove", text=str(user_id))
            # The ban message needs the next id and sequence number.
            new_id = progress.next_id(new_id)
            membership = Membership(user_exists=True, as_of=membership.as_of + 1, is_member=True)

    if withdraws and not withdraw_invitations(state, user_id, only_chat=chat_id):
        return commands.DoneInPart(0)
    return post(state, progress, command, membership, new_id, kind="ban", text=str(user_id))


def _shut_out(state: State, chat_id: int, user_id: int) -> None:
    """End the user's membership and admission, and take the chat out of all join links if it is private."""
    if _is_member(state, chat_id, user_id):
        _end_membership(state, chat_id, user_id)
    admission.revoke(state, chat_id, user_id)
    if state.rules_version >= commands.RULES_V10:
        admission.withdraw_from_links(state, chat_id)


def withdraw_invitations(state: State, inviter: int, only_chat: int = 0) -> bool:
    """Withdraw as many of the invitations that a user has sent as one log entry allows. Return whether none remain.

    An ``only_chat`` of 0 means all chats.
    """
    step_size = steps.items_per_step(state, steps.WITHDRAWAL_UNITS)
    sent = admission.sent_invitations(state, inviter, step_size + 1, only_chat)  # one extra shows if more remain
    owners = {chat_id: owner_of(state, chat_id) for chat_id in dict(sent)}
    for chat_id, invitee in sent[:step_size]:
        admission.withdraw_invitation(state, chat_id, invitee, inviter, is_owner=invitee == owners[chat_id])
    return len(sent) <= step_size


def _is_member(state: State, chat_id: int, user_id: int) -> bool:
    select = "SELECT 1 FROM members WHERE chat_id = ? AND user_id = ?"
    return state.database.conn.execute(select, (chat_id, user_id)).fetchone() is not None


def _add_member(state: State, chat_id: int, user_id: int) -> None:
    state.database.conn.execute("INSERT INTO members (chat_id, user_id) VALUES (?, ?)", (chat_id, user_id))
    if state.changes.is_enabled:
        state.changes.current.joined.append((chat_id, user_id))


def _end_membership(state: State, chat_id: int, user_id: int) -> None:
    """Remove the user from the chat's members. That ends the user's webhooks for it, and a moderator's role."""
    if state.rules_version >= commands.RULES_V10:
        accounts.end_webhooks(state, chat_id, user_id, before_id=ID_MAX)

    row = (chat_id, user_id)
    connection = state.database.conn
    connection.execute("DELETE FROM members WHERE chat_id = ? AND user_id = ?", row)
    connection.execute("DELETE FROM roles WHERE chat_id = ? AND user_id = ? AND role = 'moderator'", row)
    state.cache.forget_member(chat_id, user_id)


def _give_role(state: State, chat_id: int, user_id: int, role: str) -> None:
    """Set the user's role in the chat. A new owner replaces the previous one, and a plain member has no row."""
    connection = state.database.conn
    if role == "owner":
        connection.execute("DELETE FROM roles INDEXED BY owners WHERE chat_id = ? AND role = 'owner'", (chat_id,))
    connection.execute("DELETE FROM roles WHERE chat_id = ? AND user_id = ?", (chat_id, user_id))
    if role != "member":
        connection.execute("INSERT INTO roles (chat_id, user_id, role) VALUES (?, ?, ?)", (chat_id, user_id, role))
        update_user_version(connection)


def _rank_of(state: State, chat_id: int, user_id: int) -> int:
    """Return the user's rank in an existing chat."""
    if owner_of(state, chat_id) == user_id:
        return OWNER
    select = "SELECT 1 FROM roles WHERE chat_id = ? AND user_id = ?"
    if state.database.conn.execute(select, (chat_id, user_id)).fetchone():
        return MODERATOR
    return NO_ROLE


def is_direct(state: State, chat_id: int) -> bool:
    """Return whether an existing chat is a direct one. Only those have no owner."""
    return not owner_of(state, chat_id)


def owner_of(state: State, chat_id: int) -> int:
    """Return the id of a chat's owner: its creator, unless the role was transferred. Return 0 for a direct chat."""
    if state.cache.is_buffered(chat_id, 1):
        state.cache.flush_readable()
    (owner,) = state.database.conn.execute(
        """
        SELECT coalesce(
            (SELECT user_id FROM roles INDEXED BY owners WHERE chat_id = :chat AND role = 'owner'),
            (SELECT author FROM messages WHERE chat_id = :chat AND seq = 1 AND kind = 'create'),
            0
        )
        """,
        {"chat": chat_id},
    ).fetchone()
    return int(owner)


def successor_of(state: State, chat_id: int, owner: int) -> int:
    """Return the next owner: the oldest account among the moderators, or else among the other members; 0 if none."""
    for table in ("roles", "members"):  # all other rows of ``roles`` are moderators, who are members
        select = f"SELECT user_id FROM {table} WHERE chat_id = ? AND user_id != ? ORDER BY user_id LIMIT 1"
        if row := state.database.conn.execute(select, (chat_id, owner)).fetchone():
            return int(row[0])
    return 0


def _pending_successor(state: State, chat_id: int, owner: int) -> int:
    """Return the user who inherits the chat if the account of its stored ``owner`` is closed, and otherwise 0."""
    if not owner or user_exists(state, owner):
        return 0
    return successor_of(state, chat_id, owner)


def settle_succession(state: State, chat_id: int) -> None:
    """If the account of the chat's owner is closed, store the successor as the new owner.

    Queries compute the successor each time. Call this before a write that checks roles or changes the members.
    """
    if successor := _pending_successor(state, chat_id, owner_of(state, chat_id)):
        _give_role(state, chat_id, successor, "owner")


# --- queries ----------------------------------------------------------------------------------------------------


def list_chats(state: State, query: commands.ListChats) -> Reply:
    """Return a page of the caller's chats, in order of chat id."""
    after, limit = bounds_of(query.page)
    rows = state.database.conn.execute(
        f"""
        SELECT chat_id, name, (SELECT max(seq) FROM messages WHERE messages.chat_id = mine.chat_id) AS as_of,
               {TOPIC}, {OTHER_USER}
        FROM members JOIN chats AS mine USING (chat_id)
        WHERE user_id = :user AND chat_id > :after ORDER BY chat_id LIMIT :limit
        """,
        {"user": query.actor, "after": after, "limit": limit},
    )
    return commands.Chats(tuple(commands.ChatSummary(*row) for row in rows), state.progress.users)


def list_members(state: State, query: commands.ListMembers, membership: Membership) -> Reply:
    rows = state.database.conn.execute(
        "SELECT user_id FROM members WHERE chat_id = ? AND user_id > ? ORDER BY user_id LIMIT ?",
        (query.chat_id, *bounds_of(query.page)),
    )
    return commands.Members(tuple(user_id for (user_id,) in rows), membership.as_of)


def list_roles(state: State, query: commands.ListRoles, membership: Membership) -> commands.Roles:
    """Return the chat's owner and a page of its moderators.

    If the stored owner's account is closed, the user who inherits the chat is reported as the owner.
    """
    stored_owner = owner_of(state, query.chat_id)
    owner = _pending_successor(state, query.chat_id, stored_owner) or stored_owner
    moderators = state.database.conn.execute(
        """
        SELECT user_id FROM roles WHERE chat_id = ? AND role = 'moderator' AND user_id != ? AND user_id > ?
        ORDER BY user_id LIMIT ?
        """,
        (query.chat_id, owner, *bounds_of(query.page)),
    )
    return commands.Roles(owner, tuple(user_id for (user_id,) in moderators), membership.as_of)


def read_messages(state: State, query: commands.ReadMessages, membership: Membership) -> commands.Messages:
    """Return up to ``query.limit`` messages after the sequence number ``query.after``, oldest first."""
    # No sequence number exceeds as_of, so clamping both numbers changes nothing and keeps them within 64 bits.
    after = min(max(query.after, 0), membership.as_of)
    limit = min(max(query.limit, 0), membership.as_of - after)
    if not limit:
        return commands.Messages((), membership.as_of)

    page_key = query.chat_id, after, limit
    items = state.cache.pages.get(page_key)
    if items is None:
        items = state.cache.page_start(*page_key)  # a reader who follows a chat asks for overlapping pages
        if len(items) < limit:
            items += _stored_messages(state, query.chat_id, after + len(items), limit - len(items))
        if len(items) < limit:
            items += _buffered_messages(state, query.chat_id, after + len(items), limit - len(items))
        state.cache.remember_page(page_key, items)
    return commands.Messages(items, membership.as_of)


def _stored_messages(state: State, chat_id: int, after: int, limit: int) -> tuple[Message, ...]:
    rows = state.database.conn.execute(
        f"""
        SELECT seq, message_id, kind, author, txn_id, text, {ID_AHEAD_MS} FROM messages
        WHERE chat_id = ? AND seq > ? ORDER BY seq LIMIT ?
        """,
        (chat_id, after, limit),
    )
    return message_details.add_to_page(state.database.conn, chat_id, [Message(*row) for row in rows])


def _buffered_messages(state: State, chat_id: int, after: int, limit: int) -> tuple[Message, ...]:
    """Return the end of a page from the write buffer, so that the readers of a busy chat do not have it flushed."""
    ahead_ms = state.progress.correction.ahead_ms
    rows = state.cache.buffered_after(chat_id, after)[:limit]
    return tuple(
        Message(seq, message_id, kind, author, txn_id, text, ahead_ms)
        for message_id, _, seq, kind, author, txn_id, text in rows
    )


def catch_up(state: State, query: commands.CatchUp) -> Rejected | commands.Missed:
    """Return the next messages that a subscriber has missed since the message id ``query.position``."""
    # A restore from a backup invalidates the positions after that backup. ``ID_MAX`` asks only for new messages.
    if query.position != ID_MAX and not is_in_history(query.position, state.progress.epochs, state.progress.last_id):
        return Rejected("cluster-restored", 0)

    missed = read_missed(state.database.conn, state.progress, query, state.cache.limits)
    has_nothing_to_follow = missed.is_all and not missed.chats and not missed.events
    if query.only_chat and has_nothing_to_follow:
        return Rejected("not-a-member", 0)
    return missed


HANDLERS: Final[Handlers] = {
    commands.CreateUser: create_user,
    commands.CreateChat: create_chat,
    commands.OpenDirect: open_direct,
    commands.Send: send,
    commands.SendAsBot: send_as_bot,
    commands.SendAbout: send_about,
    commands.Describe: describe,
    commands.Join: join,
    commands.Leave: leave,
    commands.MakePrivate: make_private,
    commands.Invite: invite,
    commands.Decline: decline,
    commands.Manage: manage,
    commands.ListChats: list_chats,
    commands.ListMembers: list_members,
    commands.ListRoles: list_roles,
    commands.ReadMessages: read_messages,
    commands.CatchUp: catch_up,
}
