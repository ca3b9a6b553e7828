"""Compares what a page shows, and what its user has marked read, with ``spec.chat``."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

import msgspec

from harness.tools.browser.model import Model, Violation
from spec.chat import timeline, user_views
from spec.chat.unread import unread_messages

MAX_BADGE = 99
QUOTE_CHARACTERS = 40
"""How much of a quote is compared; the web UI shortens long ones."""

EVENTS = {"create": "created this chat", "join": "joined"}


class Row(msgspec.Struct):
    seq: int
    text: str
    author: str = ""  # "me" for the user's own messages; empty for events
    edited: bool = False
    quote: str = ""
    reactions: list[tuple[str, bool]] = []  # each label, and whether it is shown as the user's own


class ListEntry(msgspec.Struct, rename="camel"):
    chat: str
    unread: str
    has_mention: bool


class Observation(msgspec.Struct, rename="camel"):
    """What ``probe.js`` reads from a page."""

    chat: str
    rows: list[Row]
    in_view: list[int]  # the rows that are completely on screen
    is_at_top: bool
    is_at_bottom: bool
    has_newer: bool  # whether the page knows that the chat continues after its rows
    entries: list[ListEntry]
    title: str
    activity: str  # what the page is still waiting for
    seen: dict[str, list[int]]  # by chat, the messages that have ever been on screen


def check_marker(model: Model, user: str, chat: str, passed: range, page: Observation) -> int:
    """Check that the unread messages that a marker has ``passed`` were on screen, and return their number."""
    unread = unread_messages(model.chat(chat), model.user_ids[user], passed.start - 1)
    marked = {message.seq for message in unread if message.seq in passed}
    if hidden := sorted(marked.difference(page.seen.get(chat, ()))):
        raise Violation(
            f"{user}'s marker in {chat} is at {passed[-1]}, but {len(hidden)} of the messages from {hidden[0]} "
            f"to {hidden[-1]} were never on screen"
        )
    return len(marked)


def differences(model: Model, user: str, chat: str, markers: Mapping[str, int], page: Observation) -> Iterator[str]:
    """Yield each way in which a page that should show ``chat`` differs from the specification."""
    if page.activity:
        yield f"has not settled: {page.activity}"
    if page.chat != chat:
        yield f"shows the chat {page.chat!r} instead of {chat}"
        return

    yield from _row_differences(model, user, page)
    yield from _list_differences(model, user, markers, page)

    unread = unread_messages(model.chat(chat), model.user_ids[user], markers[chat])
    if unread and unread[0].seq in page.in_view:
        yield f"shows message {unread[0].seq}, the first unread one of {chat}, but has not marked it read"


def _row_differences(model: Model, user: str, page: Observation) -> Iterator[str]:
    """The rows must be a part of the timeline without gaps, and scrolling may end only where the timeline does."""
    chat = model.chat(page.chat)
    items = timeline.timeline_of(chat, model.user_ids[user], timeline.item_seqs(chat)).items
    if not page.rows:
        yield f"shows none of the {len(items)} rows of {page.chat}"
        return

    drawn = [row.seq for row in page.rows]
    first = 0 if page.is_at_top else drawn[0]
    last = items[-1].seq if page.is_at_bottom or not page.has_newer else drawn[-1]
    expected = {item.seq: _row_of(model, user, item) for item in items if first <= item.seq <= last}
    if missing := sorted(expected.keys() - drawn):
        yield f"lacks {len(missing)} rows of {page.chat}, from {missing[0]} to {missing[-1]}"
    elif drawn != list(expected):
        yield f"shows the rows {drawn} of {page.chat} instead of {list(expected)}"
    else:
        for row in page.rows:
            if msgspec.structs.replace(row, quote=row.quote[:QUOTE_CHARACTERS]) != expected[row.seq]:
                yield f"shows {row} in {page.chat} instead of {expected[row.seq]}"


def _row_of(model: Model, user: str, item: timeline.TimelineItem) -> Row:
    author = model.usernames[item.author]
    if item.kind in EVENTS:
        return Row(item.seq, f"{author} {EVENTS[item.kind]}")

    quote = ""
    if item.quote is not None:
        quote = (
            "a deleted message" if item.quote.deleted else f"{model.usernames[item.quote.author]}: {item.quote.text}"
        )
    return Row(
        seq=item.seq,
        text="This message was deleted." if item.deleted else item.text,
        author="me" if author == user else author,
        edited=item.edited,
        quote=quote[:QUOTE_CHARACTERS],
        reactions=[(f"{reaction.text} {reaction.count}", bool(reaction.own)) for reaction in item.reactions],
    )


def _list_differences(model: Model, user: str, markers: Mapping[str, int], page: Observation) -> Iterator[str]:
    """The list must be ordered by last activity. Its badges and the title must have the counts for the markers."""
    user_id = model.user_ids[user]
    state = user_views.State(tuple(user_views.Marker(user_id, model.chat_ids[chat], markers[chat]) for chat in markers))
    chats = sorted(map(model.chat, markers), key=lambda chat: -timeline.last_activity(chat).message_id)
    summaries = [user_views.own_chat(state, chat, user_id, user) for chat in chats]

    entries = [ListEntry(summary.name, _badge(summary.unread), summary.mentions > 0) for summary in summaries]
    if page.entries != entries:
        yield f"lists {page.entries} instead of {entries}, with the markers {markers}"

    title = "• Telegraft" if any(summary.unread for summary in summaries) else "Telegraft"
    if mentions := sum(summary.mentions for summary in summaries):
        title = f"({_badge(mentions)}) Telegraft"
    if page.title != title:
        yield f"has the title {page.title!r} instead of {title!r}"


def _badge(count: int) -> str:
    return f"{MAX_BADGE}+" if count > MAX_BADGE else str(count or "")
