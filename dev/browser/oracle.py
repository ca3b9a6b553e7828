"""Compares what a page shows, and what its user has marked read, with ``telegraft.spec.chat``.

A message is *seen* once it has been on screen in a focused window. The read marker must pass no notification that was
not seen, and no unread message after the newest one that was. It must not wait at an ordinary message above the screen.
In a direct chat, it must pass every message once the end has been seen.
"""

from collections.abc import Collection, Iterator, Mapping

import msgspec

from telegraft.dev.browser.model import Model, Violation
from telegraft.spec.chat import timeline
from telegraft.spec.chat.chats import Chat, bot_of, is_direct
from telegraft.spec.chat.unread import unread_messages
from telegraft.spec.chat.user_views import OwnChat

MAX_BADGE = 99
QUOTE_CHARACTERS = 40
"""How much of a quote is compared; the web UI shortens long ones."""

EVENTS = {"create": "created this chat", "direct": "started a direct chat", "join": "joined"}


class Row(msgspec.Struct):
    seq: int
    text: str
    author: str = ""  # "me" for the user's own messages, "[label]" for a bot's; empty for events
    edited: bool = False
    quote: str = ""
    reactions: list[tuple[str, bool]] = []  # each label, and whether it is shown as the user's own


class ListEntry(msgspec.Struct, rename="camel"):
    chat: str
    unread: str
    has_mention: bool
    notifications: str


class Notification(msgspec.Struct, rename="camel"):
    chat_id: str
    seq: int
    title: str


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
    seen: dict[str, list[int]]  # by chat, the messages that have ever been on screen while the window had the focus
    has_focus: bool
    notifications: list[Notification]  # all that the page has shown
    seen_ends: dict[str, int] = {}  # by chat, the newest message that was seen as its last row


def check_marker(model: Model, user: str, chat: str, passed: range, levels: Collection[str], page: Observation) -> int:
    """Check the unread messages that a marker has ``passed``, and return their number.

    One that was never on screen must precede one that was, and must not notify at all of the user's recent ``levels``.
    In a direct chat it may notify, if the chat's end has been on screen below it.
    """
    before = passed.start - 1
    unread = unread_messages(model.chat(chat), model.user_ids[user], before)
    marked = {message.seq for message in unread if message.seq in passed}
    seen = page.seen.get(chat, [])
    skipped = marked.difference(seen)

    below = {seq for seq in skipped if seq > max(seen, default=0)}
    notifying = skipped.intersection(*(model.notifications(user, chat, before, level) for level in levels))
    if is_direct(model.chat(chat)):
        notifying = {seq for seq in notifying if seq > page.seen_ends.get(chat, 0)}
    for kind, hidden in (("newest messages", below), ("notifications", notifying)):
        if hidden:
            raise Violation(
                f"{user}'s marker in {chat} is at {passed[-1]}, but {len(hidden)} of the {kind} from {min(hidden)} "
                f"to {max(hidden)} were never on screen"
            )
    return len(marked)


def differences(model: Model, user: str, chat: str, markers: Mapping[str, int], page: Observation) -> Iterator[str]:
    """Yield each way in which a page that should show ``chat`` differs from the specification.

    ``chat`` is empty for the page Nodes, of which only the title is compared.
    """
    if page.activity:
        yield f"has not settled: {page.activity}"
    if page.chat != chat:
        yield f"shows the chat {page.chat!r} instead of {chat}"
        return

    summaries = {name: model.summary(user, name, marker) for name, marker in markers.items()}
    if page.title != (title := _title_of(summaries.values())):
        yield f"has the title {page.title!r} instead of {title!r}"
    if not chat:
        return

    yield from _row_differences(model, user, page)
    if page.entries != (entries := _entries_of(summaries)):
        yield f"lists {page.entries} instead of {entries}, with the markers {markers}"

    if page.has_focus and page.in_view:
        yield from _marker_differences(model, user, summaries[chat], page)


def _marker_differences(model: Model, user: str, summary: OwnChat, page: Observation) -> Iterator[str]:
    """The first unread message must not be on screen, and may be above it only if it notifies."""
    unread = unread_messages(model.chat(page.chat), model.user_ids[user], summary.read)
    if not unread:
        return

    first = unread[0].seq
    is_ordinary = not summary.notifications or first < summary.first_addressed
    if first in page.in_view:
        yield f"shows message {first}, the first unread one of {page.chat}, but has not marked it read"
    elif summary.user_id and page.in_view[-1] == page.rows[-1].seq and not page.has_newer:
        yield f"shows the end of the direct chat {page.chat}, but has not marked message {first} read"
    elif first < page.in_view[0] and is_ordinary:
        yield f"has skipped the ordinary message {first} of {page.chat}, but has not marked it read"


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
    expected = {item.seq: _row_of(model, user, chat, item) for item in items if first <= item.seq <= last}
    if missing := sorted(expected.keys() - drawn):
        yield f"lacks {len(missing)} rows of {page.chat}, from {missing[0]} to {missing[-1]}"
    elif drawn != list(expected):
        yield f"shows the rows {drawn} of {page.chat} instead of {list(expected)}"
    else:
        for row in page.rows:
            if msgspec.structs.replace(row, quote=row.quote[:QUOTE_CHARACTERS]) != expected[row.seq]:
                yield f"shows {row} in {page.chat} instead of {expected[row.seq]}"


def _row_of(model: Model, user: str, chat: Chat, item: timeline.TimelineItem) -> Row:
    author = _author_of(model, chat, item)
    if item.kind in EVENTS:
        return Row(item.seq, f"{author} {EVENTS[item.kind]}")

    quote = ""
    if item.quote is not None:
        quote = (
            "a deleted message" if item.quote.deleted else f"{_author_of(model, chat, item.quote)}: {item.quote.text}"
        )
    return Row(
        seq=item.seq,
        text="This message was deleted." if item.deleted else item.text,
        author="me" if author == user else author,
        edited=item.edited,
        quote=quote[:QUOTE_CHARACTERS],
        reactions=[(f"{reaction.text} {reaction.count}", bool(reaction.own)) for reaction in item.reactions],
    )


def _author_of(model: Model, chat: Chat, message: timeline.TimelineItem | timeline.Quote) -> str:
    label = bot_of(chat, message.seq)
    return f"[{label}]" if label else model.usernames[message.author]


def _entries_of(summaries: Mapping[str, OwnChat]) -> list[ListEntry]:
    """Chats come before people, and both are ordered by name."""
    entries = []
    for name in sorted(summaries, key=lambda name: (bool(summaries[name].user_id), name)):
        summary = summaries[name]
        entries.append(ListEntry(name, _badge(summary.unread), summary.mentions > 0, _badge(summary.notifications)))
    return entries


def _title_of(summaries: Collection[OwnChat]) -> str:
    if notifications := sum(summary.notifications for summary in summaries):
        return f"({_badge(notifications)}) Telegraft"
    return "• Telegraft" if any(summary.unread and not summary.muted for summary in summaries) else "Telegraft"


def _badge(count: int) -> str:
    return f"{MAX_BADGE}+" if count > MAX_BADGE else str(count or "")
