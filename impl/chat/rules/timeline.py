"""Implements the queries of a chat's timeline: its messages with edits, deletions, reactions and quotes applied.

A page takes a fixed number of statements, and each item a bounded number of index lookups, whatever its history.
"""

import sqlite3
from collections import defaultdict
from collections.abc import Iterable
from typing import Final

import msgspec
from msgspec.structs import replace

from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import Quote, Reaction, Rejected, Timeline, TimelineItem
from telegraft.impl.chat.rules.context import Handlers, Membership, State
from telegraft.impl.chat.snowflake import ID_MAX
from telegraft.impl.chat.store import files
from telegraft.impl.chat.store.corrections import ID_AHEAD_MS
from telegraft.impl.chat.store.derived_tables import change_runs
from telegraft.impl.chat.store.derived_tables.reactions import displayed_spelling, same_reaction
from telegraft.impl.chat.store.logical_state import bounds_of, storable

MAX_REACTIONS: Final = 20
"""The most reactions in one item."""

MAX_OWN_SPELLINGS: Final = 4
"""The most of the reader's own spellings that are listed for one reaction."""

QUOTE_CHARACTERS: Final = 200
"""The length of the longest quote."""

LAST_EDIT: Final = """(
    SELECT edit.text FROM messages AS edit INDEXED BY edits
    WHERE edit.chat_id = messages.chat_id AND edit.kind = 'edit' AND CAST(edit.text AS INTEGER)
        = CASE messages.kind WHEN 'edit' THEN CAST(messages.text AS INTEGER) ELSE messages.seq END
    ORDER BY edit.message_id DESC LIMIT 1
)"""
"""SQL for the stored text of the last edit, if any, of the message that a row of ``messages`` is or edits."""

_OWN_SPELLINGS: Final = f"""
    SELECT spelling FROM given_reactions WHERE {same_reaction("total")} AND author = :user
    ORDER BY spelling LIMIT {MAX_OWN_SPELLINGS}
"""
_FIRST_BEYOND_LIMIT: Final = f"""
    SELECT first_seq FROM reaction_totals WHERE chat_id = :chat AND about = item.value
    ORDER BY first_seq LIMIT 1 OFFSET {MAX_REACTIONS}
"""
_SELECT_REACTIONS: Final = f"""
    SELECT about, first_seq, text, count, users, (SELECT json_group_array(spelling) FROM ({_OWN_SPELLINGS}))
    FROM json_each(:seqs) AS item CROSS JOIN reaction_totals AS total INDEXED BY reaction_totals_by_age
    WHERE chat_id = :chat AND about = item.value AND first_seq <= coalesce(({_FIRST_BEYOND_LIMIT}), {ID_MAX})
"""


def read_timeline(state: State, query: commands.ReadTimeline, membership: Membership) -> Timeline:
    """Return a page of a chat's timeline before, after or around the sequence number ``query.seq``."""
    length = membership.as_of
    limit = min(max(query.limit, 0), length)

    # Split the chat into older items, up to and including ``boundary``, and newer items.
    boundary = query.seq if query.direction == "after" else query.seq - 1
    boundary = min(max(boundary, 0), length)

    # One more item on each side shows whether another page follows.
    older_limit = 0 if query.direction == "after" else limit
    newer_limit = 0 if query.direction == "before" else limit
    if cached := state.cache.timelines.near(query.chat_id, boundary, older_limit + 1, newer_limit + 1):
        older, newer = cached
    else:
        older = change_runs.items_up_to(state.database.conn, query.chat_id, boundary, older_limit + 1)
        newer = []
        if boundary < length:
            newer = change_runs.items_after(state.database.conn, query.chat_id, boundary, newer_limit + 1, length)
    nearby = older + newer

    match query.direction:
        case "before":
            page = older[max(len(older) - limit, 0) :]
        case "after":
            page = newer[:limit]
        case _:  # "around": center the page, but shift it near either end of the chat so that it stays full
            centered = len(older) - limit // 2
            begin = max(min(centered, len(nearby) - limit), 0)
            page = nearby[begin : begin + limit]

    timeline = _timeline_of(state, query, length, page)
    if len(newer) <= newer_limit:  # no item follows them
        state.cache.timelines.set_newest(query.chat_id, nearby)
    if not page:
        return timeline

    # A cursor is 0 if no item lies beyond that end of the page.
    previous = page[0] if page[0] > nearby[0] else 0
    following = page[-1] if page[-1] < nearby[-1] else 0
    return replace(timeline, previous=previous, next=following)


def find_items(state: State, query: commands.FindTimelineItems, membership: Membership) -> Timeline:
    """Return the timeline items with the sequence numbers ``query.seqs``.

    The number of an edit, deletion or reaction selects the message that it changes.
    """
    # The text of a change begins with its target's sequence number, which the CAST extracts. The target of a deletion
    # may be a reaction, which has a target of its own.
    rows = state.database.conn.execute(
        f"""
        SELECT iif({change_runs.IS_CHANGE}, (
            SELECT iif(kind = 'react', CAST(text AS INTEGER), seq) FROM messages
            WHERE chat_id = named.chat_id AND seq = CAST(named.text AS INTEGER)
        ), seq)
        FROM json_each(?) CROSS JOIN messages AS named ON chat_id = ? AND seq = value
        """,
        (_as_json(map(storable, query.seqs)), query.chat_id),
    )
    return _timeline_of(state, query, membership.as_of, sorted({seq for (seq,) in rows if seq}))


def list_reactions(
    state: State, query: commands.ListReactions, membership: Membership
) -> commands.ReactionEntries | Rejected:
    """Return a page of the entries that added or took back a reaction to the message ``query.seq``.

    An entry is *active* if its author currently gives that reaction, in the same spelling.
    """
    connection = state.database.conn
    select = f"SELECT 1 FROM messages WHERE chat_id = ? AND seq = ? AND kind IN {commands.TEXTS}"
    if not connection.execute(select, (query.chat_id, storable(query.seq))).fetchall():
        return Rejected("no-such-message", membership.as_of)

    rows = connection.execute(
        f"""
        SELECT seq, author, {displayed_spelling("entry")}, EXISTS (
            SELECT 1 FROM given_reactions
            WHERE {same_reaction("entry")} AND author = entry.author AND spelling = entry.spelling
        )
        FROM reaction_entries AS entry WHERE chat_id = ? AND about = ? AND seq > ? ORDER BY seq LIMIT ?
        """,
        (query.chat_id, query.seq, *bounds_of(query.page)),
    )
    entries = (commands.ReactionEntry(seq, author, text, bool(active)) for seq, author, text, active in rows)
    return commands.ReactionEntries(tuple(entries), membership.as_of)


def _timeline_of(
    state: State, query: commands.ReadTimeline | commands.FindTimelineItems, length: int, seqs: list[int]
) -> Timeline:
    """Build the timeline of the messages ``seqs``, with edits, quotes and reactions, as the caller sees it.

    ``length`` is the sequence number of the chat's last message.
    """
    connection = state.database.conn
    items = state.cache.timelines.find(query.chat_id, query.actor, seqs)
    if len(items) < len(seqs):
        loaded = _load_items(connection, query.chat_id, query.actor, [seq for seq in seqs if seq not in items])
        state.cache.remember_items(query.chat_id, query.actor, loaded.values())
        items |= loaded

    # A client that subscribes from the id of the chat's last message receives exactly the later changes.
    position = items[length].message_id if length in items else state.cache.timelines.last_id(query.chat_id)
    if not position:
        select = "SELECT message_id FROM messages WHERE chat_id = ? AND seq = ?"
        (position,) = connection.execute(select, (query.chat_id, length)).fetchone()
    return Timeline(tuple([items[seq] for seq in seqs]), length, position)


def _load_items(connection: sqlite3.Connection, chat_id: int, reader: int, seqs: list[int]) -> dict[int, TimelineItem]:
    """Load the messages ``seqs`` as the user ``reader`` sees them, keyed by sequence number."""
    items = _edited_items(connection, chat_id, seqs)
    undeleted = [item for item in items.values() if not item.deleted]

    replies = [item for item in undeleted if item.about]
    originals = items
    if quoted := {reply.about for reply in replies} - items.keys():
        originals = items | _edited_items(connection, chat_id, quoted)
    for reply in replies:
        original = originals[reply.about]
        quote = Quote(original.seq, original.author, original.text[:QUOTE_CHARACTERS], original.deleted, original.bot)
        items[reply.seq] = replace(reply, quote=quote)

    for seq, reactions in _reactions_to(connection, chat_id, reader, undeleted).items():
        has_more = len(reactions) > MAX_REACTIONS
        items[seq] = replace(items[seq], reactions=tuple(reactions[:MAX_REACTIONS]), more_reactions=has_more)

    for seq, attached in files.of_seqs(connection, chat_id, [item.seq for item in undeleted]).items():
        items[seq] = replace(items[seq], files=attached)
    return items


def _edited_items(connection: sqlite3.Connection, chat_id: int, seqs: Iterable[int]) -> dict[int, TimelineItem]:
    """Load the messages ``seqs`` as timeline items, keyed by sequence number.

    Each item has the text of its last edit, but no quote, reactions or files yet.
    """
    rows = connection.execute(
        f"""
        SELECT seq, message_id, kind, author, txn_id, text, {ID_AHEAD_MS}, {LAST_EDIT}, label
        FROM json_each(?) CROSS JOIN messages ON messages.chat_id = ? AND messages.seq = value
        LEFT JOIN bot_messages USING (chat_id, seq)
        """,
        (_as_json(seqs), chat_id),
    )

    items = {}
    for seq, message_id, kind, author, txn_id, stored_text, id_ahead_ms, last_edit, label in rows:
        # Replies and edits are stored as the target's sequence number, a space, and the text.
        about = 0
        text = stored_text
        if kind == "reply":
            target_seq, _, text = stored_text.partition(" ")
            about = int(target_seq)
        if text and last_edit:  # an erased message stays empty, even if its edits are not erased yet
            _, _, text = last_edit.partition(" ")

        items[seq] = TimelineItem(
            seq,
            message_id,
            kind,
            author,
            txn_id,
            text,
            edited=bool(text and last_edit),
            deleted=not text and kind in commands.TEXTS,
            about=about,
            id_ahead_ms=id_ahead_ms,
            bot=label or "",
        )
    return items


def _reactions_to(
    connection: sqlite3.Connection, chat_id: int, reader: int, items: list[TimelineItem]
) -> dict[int, list[Reaction]]:
    """Map the sequence number of each item that has reactions to a list of them, oldest first.

    A list holds up to ``MAX_REACTIONS + 1`` reactions, so that the caller can tell whether there are too many to show.
    Each reaction includes the spellings (variants of one emoji or text) that the user ``reader`` gives.
    """
    values = {"chat": chat_id, "user": reader, "seqs": _as_json([item.seq for item in items])}
    rows = connection.execute(_SELECT_REACTIONS, values)

    reactions = defaultdict(list)
    for about, _, text, count, users, own_spellings in sorted(rows):  # by message, then by age
        user_ids = sorted(msgspec.json.decode(users))
        spellings = sorted(msgspec.json.decode(own_spellings))
        reactions[about].append(Reaction(text, count, tuple(user_ids), tuple(spellings)))
    return reactions


def _as_json(seqs: Iterable[int]) -> str:
    return msgspec.json.encode(sorted(seqs)).decode()


HANDLERS: Final[Handlers] = {
    commands.ReadTimeline: read_timeline,
    commands.FindTimelineItems: find_items,
    commands.ListReactions: list_reactions,
}
