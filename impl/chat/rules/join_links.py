"""Implements the commands for join links. ``telegraft.impl.chat.rules.dispatch`` registers the user of a link.

Creating a link deletes the expired ones, so the table never has more than ``MAX_JOIN_LINKS`` rows, and may be scanned.
"""

from typing import Final

import msgspec

from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import Done, JoinLink, LinkedChat, Rejected, Reply
from telegraft.impl.chat.rules import accounts, admission, chats
from telegraft.impl.chat.rules.context import Handlers, State, membership_of
from telegraft.impl.chat.snowflake import ID_MAX
from telegraft.impl.chat.store.database import update_user_version
from telegraft.impl.chat.store.logical_state import Progress, storable

INVALID: Final = Rejected("invalid-join-link", 0)
"""The reply to a wrong secret, and to that of a link which has ended."""


def create(state: State, progress: Progress, command: commands.CreateJoinLink, _session_id: int) -> Reply:
    """Store a join link on behalf of an administrator. A retry returns the link of the first attempt."""
    if command.actor not in accounts.load_administrators(state):
        return Rejected("not-an-administrator", 0)
    connection = state.database.conn
    select = "SELECT link_id, ends_ms FROM join_links WHERE secret = ?"
    if existing := connection.execute(select, (command.secret,)).fetchone():
        return commands.JoinLinkCreated(*existing)
    if rejection := _check_terms(state, command):
        return rejection
    (count,) = connection.execute("SELECT count(*) FROM join_links WHERE ends_ms > ?", (progress.clock_ms,)).fetchone()
    if count >= commands.MAX_JOIN_LINKS:
        return Rejected("too-many-links", 0)

    link_id = progress.next_id(command.proposed_id)
    progress.last_id = link_id
    chat_ids = msgspec.json.encode(command.chat_ids).decode()
    ends_ms = progress.clock_ms + command.lasts_ms
    row = (link_id, command.actor, command.secret, command.label, chat_ids, ends_ms)
    connection.execute("DELETE FROM join_links WHERE ends_ms <= ?", (progress.clock_ms,))
    connection.execute("INSERT INTO join_links VALUES (?, ?, ?, ?, ?, ?, 0)", row)
    update_user_version(connection)
    return commands.JoinLinkCreated(link_id, ends_ms)


def _check_terms(state: State, command: commands.CreateJoinLink) -> Rejected | None:
    """Return the rejection for a link's chats or lifetime, or None."""
    chat_ids = command.chat_ids
    if len(chat_ids) > commands.MAX_LINK_CHATS or len(set(chat_ids)) < len(chat_ids):
        return Rejected("not-allowed", 0)
    if not 1 <= command.lasts_ms <= commands.MAX_LINK_MS:
        return Rejected("not-allowed", 0)

    for chat_id in chat_ids:
        if not membership_of(state, command.actor, chat_id).is_member:
            return Rejected("not-a-member", 0)
        if chats.is_direct(state, chat_id):
            return Rejected("not-allowed", 0)
    return None


def revoke(state: State, _progress: Progress, command: commands.RevokeJoinLink, _session_id: int) -> Reply:
    if command.actor not in accounts.load_administrators(state):
        return Rejected("not-an-administrator", 0)
    state.database.conn.execute("DELETE FROM join_links WHERE link_id = ?", (storable(command.link_id),))
    return Done()


def use(state: State, progress: Progress, link: JoinLink, user_id: int) -> None:
    """Count a use of the link, and have the user who has just registered with it join its chats."""
    state.database.conn.execute("UPDATE join_links SET uses = uses + 1 WHERE link_id = ?", (link.link_id,))
    for chat in _offered_chats(state, link):
        chats.settle_succession(state, chat.chat_id)
        if admission.is_banned(state, chat.chat_id, user_id):  # a ban may name an id before it is assigned
            continue
        admission.add_guest(state, chat.chat_id, user_id)
        join = commands.Join(user_id, chat.chat_id, txn_id="")
        chats.join(state, progress, join, progress.next_id(user_id), membership_of(state, user_id, chat.chat_id))
        state.cache.set_marker(user_id, chat.chat_id, membership_of(state, user_id, chat.chat_id).as_of)


def find(state: State, now_ms: int, secret: str) -> JoinLink | None:
    """Return the unexpired link with this digest of its secret, or None."""
    links = _unexpired(state, now_ms, "AND secret = ?", secret)
    return links[0] if links else None


def _unexpired(state: State, now_ms: int, clause: str, *values: str) -> tuple[JoinLink, ...]:
    select = f"SELECT link_id, issuer, label, chat_ids, ends_ms, uses FROM join_links WHERE ends_ms > ? {clause}"
    return tuple(
        JoinLink(link_id, issuer, label, tuple(msgspec.json.decode(chat_ids)), ends_ms, uses)
        for link_id, issuer, label, chat_ids, ends_ms, uses in state.database.conn.execute(select, (now_ms, *values))
    )


def _offered_chats(state: State, link: JoinLink) -> tuple[LinkedChat, ...]:
    """Return those of a link's chats of which its issuer is still a member, in the link's order."""
    rows = state.database.conn.execute(
        """
        SELECT chat_id, name FROM join_links CROSS JOIN json_each(chat_ids)
        CROSS JOIN members ON members.chat_id = value AND user_id = issuer CROSS JOIN chats USING (chat_id)
        WHERE link_id = ? ORDER BY json_each.key
        """,
        (link.link_id,),
    )
    return tuple(LinkedChat(*row) for row in rows)


def list_links(state: State, query: commands.ListJoinLinks) -> Reply:
    if query.actor not in accounts.load_administrators(state):
        return Rejected("not-an-administrator", 0)
    return commands.JoinLinks(_unexpired(state, state.progress.clock_ms, "ORDER BY link_id"))


def find_offer(state: State, query: commands.FindJoinLink) -> Reply:
    if query.secret in accounts.load_auth_mode(state).claims:
        return commands.JoinOffer(invited_by="", chats=(), ends_ms=ID_MAX)
    link = find(state, state.progress.clock_ms, query.secret)
    if link is None:
        return INVALID
    (username,) = state.database.conn.execute("SELECT username FROM users WHERE user_id = ?", (link.issuer,)).fetchone()
    return commands.JoinOffer(username, _offered_chats(state, link), link.ends_ms)


HANDLERS: Final[Handlers] = {
    commands.CreateJoinLink: create,
    commands.RevokeJoinLink: revoke,
    commands.ListJoinLinks: list_links,
    commands.FindJoinLink: find_offer,
}
