"""Implements the commands for per-user data outside the chat logs: read markers, notifications, mentions and profiles.

Unread messages are counted on request. With a counter for each member, the cost of a message would grow with the number
of members.
"""

from contextlib import closing
from typing import Final

import msgspec

from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import Message, Rejected, Reply
from telegraft.impl.chat.rules.chats import OTHER_USER, TOPIC
from telegraft.impl.chat.rules.context import Handlers, Membership, OnChat, State, user_exists
from telegraft.impl.chat.rules.timeline import LAST_EDIT
from telegraft.impl.chat.snowflake import ID_MAX
from telegraft.impl.chat.store import message_details, notifications
from telegraft.impl.chat.store.corrections import ID_AHEAD_MS
from telegraft.impl.chat.store.database import update_user_version
from telegraft.impl.chat.store.derived_tables import mentions
from telegraft.impl.chat.store.derived_tables.change_runs import NEWEST_ITEM
from telegraft.impl.chat.store.logical_state import Progress, bounds_of
from telegraft.impl.chat.store.migration import HAS_TEXT, IS_REACTION
from telegraft.impl.chat.store.unread import COUNT_UNREAD, UNREAD_WINDOW

MENTION_SCAN_LIMIT: Final = 1000
"""The number of mentions scanned for one page, including those in chats that the user has left."""

_LEVEL: Final = """CASE
    WHEN EXISTS (SELECT 1 FROM mutes WHERE user_id = :user AND chat_id = mine.chat_id) THEN 'none'
    WHEN EXISTS (SELECT 1 FROM followed_chats WHERE user_id = :user AND chat_id = mine.chat_id) THEN 'all'
    ELSE 'addressed'
END"""

_UNREAD_MENTIONS: Final = f"SELECT 1 {mentions.rows_after(mentions.USERNAME, 'mine.read')} LIMIT {UNREAD_WINDOW}"

SELECT_OWN_CHATS: Final = f"""
    WITH page AS (
        SELECT chat_id, name, coalesce(markers.seq, 0) AS read, {_LEVEL} AS level, {OTHER_USER} AS other_user,
               (SELECT max(seq) FROM messages WHERE messages.chat_id = mine.chat_id) AS as_of
        FROM members JOIN chats AS mine USING (chat_id) LEFT JOIN markers USING (user_id, chat_id)
        WHERE user_id = :user AND chat_id > :after ORDER BY chat_id LIMIT :limit
    )
    SELECT mine.chat_id, name, as_of, read, {COUNT_UNREAD},
           iif(read < as_of, (SELECT count(*) FROM ({_UNREAD_MENTIONS})), 0), {TOPIC}, other_user,
           EXISTS (SELECT 1 FROM private_chats WHERE private_chats.chat_id = mine.chat_id) AS is_private,
           nullif(level, 'addressed'), {notifications.SUMMARY}, newest.seq, newest.message_id, {ID_AHEAD_MS}
    FROM page AS mine CROSS JOIN messages AS newest ON newest.chat_id = mine.chat_id AND newest.seq = {NEWEST_ITEM}
"""
"""Each count stops at ``UNREAD_WINDOW``, which bounds the work for one chat. The default level is NULL, because each
text costs a call in a query with a budget."""


def move_marker(state: State, command: commands.MoveMarker, membership: Membership) -> Rejected | commands.MarkerMoved:
    """Mark the chat as read by the caller up to ``command.seq``. The marker never moves backward."""
    if command.seq > membership.as_of:
        return Rejected("no-such-message", membership.as_of)
    current_seq = state.cache.marker(command.actor, command.chat_id)
    if command.seq <= current_seq:
        return commands.MarkerMoved(current_seq, membership.as_of)

    state.cache.set_marker(command.actor, command.chat_id, command.seq)
    if not current_seq:  # only a new row can raise the file's format version
        update_user_version(state.database.conn)
    return commands.MarkerMoved(command.seq, membership.as_of)


def set_muted(state: State, command: commands.SetMuted, membership: Membership) -> commands.Granted:
    """Mute or unmute a chat for the caller."""
    _set_listed(state, "mutes", command, is_listed=command.is_muted)
    return commands.Granted(membership.as_of)


def set_level(state: State, command: commands.SetNotificationLevel, membership: Membership) -> commands.Granted:
    """Choose which messages of a chat notify the caller."""
    _set_listed(state, "mutes", command, is_listed=command.level == "none")
    _set_listed(state, "followed_chats", command, is_listed=command.level == "all")
    return commands.Granted(membership.as_of)


def _set_listed(state: State, table: str, command: OnChat, *, is_listed: bool) -> None:
    """Add or delete the row of the caller's membership in a table of settings."""
    connection = state.database.conn
    key = (command.actor, command.chat_id)
    if is_listed:
        connection.execute(f"INSERT OR IGNORE INTO {table} (user_id, chat_id) VALUES (?, ?)", key)
        update_user_version(connection)
    else:
        connection.execute(f"DELETE FROM {table} WHERE user_id = ? AND chat_id = ?", key)


def set_profile(state: State, progress: Progress, command: commands.SetProfile, _session_id: int) -> Reply:
    """Set the caller's display name and bio."""
    if not user_exists(state, command.actor):
        return Rejected("unknown-user", progress.users)
    state.database.conn.execute(
        "INSERT OR REPLACE INTO profiles (user_id, name, about) VALUES (?, ?, ?)",
        (command.actor, command.name, command.about),
    )
    state.cache.users.pop(command.actor, None)
    update_user_version(state.database.conn)
    return commands.Granted(progress.users)


def may_search(state: State, _query: commands.MaySearch) -> commands.Granted:
    """Permit a search. The dispatcher has already checked the caller."""
    return commands.Granted(state.progress.users)


def read_around(state: State, query: commands.ReadAround, membership: Membership) -> commands.Messages:
    """Return up to ``query.limit`` messages centered on ``query.seq``, each with the text of its last edit."""
    limit = min(max(query.limit, 0), membership.as_of)
    centered = query.seq - 1 - limit // 2
    # Near either end of the chat, shift the page so that it stays full.
    begin = max(min(centered, membership.as_of - limit), 0)

    rows = state.database.conn.execute(
        f"""
        SELECT {LAST_EDIT}, seq, message_id, kind, author, txn_id, text, {ID_AHEAD_MS}
        FROM messages WHERE chat_id = ? AND seq > ? ORDER BY seq LIMIT ?
        """,
        (query.chat_id, begin, limit),
    )
    items = [_with_last_edit(Message(*message), edit) for edit, *message in rows]
    return commands.Messages(message_details.add_to_page(state.database.conn, query.chat_id, items), membership.as_of)


def _with_last_edit(message: Message, edit: str | None) -> Message:
    """Return the message with the text of its last edit. ``edit`` is that edit's stored text, or None."""
    if edit is None or message.kind not in ("text", "reply", "edit"):
        return message
    if not message.remark:  # a deleted message stays empty, even if its edits are not erased yet
        return message

    # Replies and edits are stored as the target's sequence number, a space, and the text.
    _, _, text = edit.partition(" ")
    if message.about:
        text = f"{message.about} {text}"
    return msgspec.structs.replace(message, text=text)


def list_own_chats(state: State, query: commands.ListOwnChats) -> commands.OwnChats:
    """Return a page of the caller's chats, each with its read marker, unread counts, settings and last activity."""
    after, limit = bounds_of(query.page)
    rows = state.database.conn.execute(SELECT_OWN_CHATS, {"user": query.actor, "after": after, "limit": limit})

    items = []
    for *row, private, level, summary, seq, message_id, ahead_ms in sorted(rows):  # SQLite's sorter is slow to set up
        activity = commands.Activity(seq, message_id, ahead_ms)
        chat = msgspec.structs.replace(commands.OwnChat(*row), private=bool(private), last_activity=activity)
        if level:
            chat = msgspec.structs.replace(chat, notify=level, muted=level == "none")
        if summary == notifications.ALL_UNREAD:
            chat = msgspec.structs.replace(chat, notifications=chat.unread, last_notification=activity)
        elif summary:
            count, first, *newest = msgspec.json.decode(summary)
            last = commands.Activity(*newest)
            chat = msgspec.structs.replace(chat, notifications=count, last_notification=last, first_addressed=first)
        items.append(chat)
    return commands.OwnChats(tuple(items), state.progress.users)


def find_own_chat(state: State, query: commands.FindOwnChat, _membership: Membership) -> commands.OwnChat:
    only_this_chat = commands.Page(after=query.chat_id - 1, limit=1)
    return list_own_chats(state, commands.ListOwnChats(query.actor, only_this_chat)).items[0]


def list_own_texts(state: State, query: commands.ListOwnTexts) -> commands.OwnTexts:
    """Return a page of the caller's undeleted texts, replies, edits and reactions in all chats, oldest first."""
    after, limit = bounds_of(query.page)
    select = f"SELECT chat_id, seq, message_id, kind, author, txn_id, text, {ID_AHEAD_MS} FROM messages"
    rows = state.database.conn.execute(
        f"""
        {select} INDEXED BY texts_by_author WHERE {HAS_TEXT} AND author = :user AND message_id > :after
        UNION ALL {select} INDEXED BY reactions_by_author WHERE {IS_REACTION} AND author = :user AND message_id > :after
        ORDER BY message_id LIMIT :limit
        """,
        {"user": query.actor, "after": after, "limit": limit},
    )
    items = [commands.Found(chat_id, Message(*message)) for chat_id, *message in rows]
    return commands.OwnTexts(message_details.add_to_each(state.database.conn, items))


def list_mentions(state: State, query: commands.ListMentions) -> commands.FoundMessages:
    """Return a page of the messages that mention the caller, newest first.

    Mentions in chats of which the caller is not a member are skipped, but count toward ``MENTION_SCAN_LIMIT``. More
    pages may therefore follow a short page.
    """
    if query.limit <= 0:
        return commands.FoundMessages((), 0, state.progress.users)

    rows = state.database.conn.execute(
        f"""
        SELECT EXISTS (SELECT 1 FROM members WHERE members.chat_id = messages.chat_id AND user_id = :user),
               messages.chat_id, messages.seq, message_id, kind, author, txn_id, text, {ID_AHEAD_MS}
        FROM mentions CROSS JOIN messages USING (message_id)
        WHERE username = {mentions.USERNAME} AND message_id < :before
        ORDER BY message_id DESC LIMIT {MENTION_SCAN_LIMIT}
        """,
        {"user": query.actor, "before": min(query.before, ID_MAX)},
    )

    items: list[commands.Found] = []
    next_before = 0  # stays 0 on the last page
    with closing(rows):
        for scanned, (is_member, chat_id, *columns) in enumerate(rows, 1):
            message = Message(*columns)
            if is_member:
                items.append(commands.Found(chat_id, message))
            if len(items) == query.limit or scanned == MENTION_SCAN_LIMIT:
                next_before = message.message_id
                break
    return commands.FoundMessages(
        message_details.add_to_each(state.database.conn, items), next_before, state.progress.users
    )


HANDLERS: Final[Handlers] = {
    commands.MoveMarker: move_marker,
    commands.SetMuted: set_muted,
    commands.SetNotificationLevel: set_level,
    commands.SetProfile: set_profile,
    commands.MaySearch: may_search,
    commands.ReadAround: read_around,
    commands.ListOwnChats: list_own_chats,
    commands.FindOwnChat: find_own_chat,
    commands.ListOwnTexts: list_own_texts,
    commands.ListMentions: list_mentions,
}
