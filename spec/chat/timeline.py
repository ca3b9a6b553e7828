"""Specification of a chat's timeline: what a member sees of its log.

Edits, deletions and reactions are *changes*. Every other entry is an *item* of the timeline, with all its changes
applied. An item keeps its sequence number and never disappears: a deleted message remains as a placeholder. A page is
counted in items, so no number of changes hides a message.

*Staying current.* Each reply has the ``position`` from which a subscription delivers all later entries
(``telegraft.spec.chat.subscriptions``). An entry affects only the item that ``FindTimelineItems`` returns for it, and
the quotes of that item. Erasing a user's texts appends no entry, so a client also reads its page again from time to
time.

*Read markers.* Only items are ever unread (``telegraft.spec.chat.unread``), so a marker at the newest item leaves none.
"""

from collections import defaultdict
from collections.abc import Iterable
from typing import NamedTuple, TypeAlias

from telegraft.spec.chat import chats as chat
from telegraft.spec.chat.reactions import Reaction, ReactionEntry, entries_in, reactions_in
from telegraft.spec.chat.types import Message, Page, Rejected

CHANGES = ("edit", "delete", "react")
"""Kinds of entries that are not items."""

TEXTS = ("text", "reply")
"""Kinds of items that can change."""

DIRECTIONS = ("before", "after", "around")

MAX_REACTIONS = 20
"""Maximum number of reactions in an item. ``ListReactions`` has all."""

QUOTE_CHARACTERS = 200
"""Maximum length of a quote."""

Changes: TypeAlias = defaultdict[int, list[Message]]
"""The changes that refer to each sequence number, oldest first."""


# --- queries ---------------------------------------------------------------------------------------------------


class ReadTimeline(NamedTuple):
    """Query for the ``limit`` items before, after or around a sequence number, which need not be an item's.

    Near either end of the chat, a page around a number is shifted rather than shortened.
    """

    actor: int
    chat_id: int
    direction: str  # one of DIRECTIONS
    seq: int
    limit: int


class FindTimelineItems(NamedTuple):
    """Query for the items that these entries are or change. Numbers outside the log are ignored."""

    actor: int
    chat_id: int
    seqs: tuple[int, ...]


class ListReactions(NamedTuple):
    """Query for the undeleted reaction entries of a text or reply."""

    actor: int
    chat_id: int
    seq: int
    page: Page  # by sequence number


TimelineQuery: TypeAlias = ReadTimeline | FindTimelineItems | ListReactions


# --- replies ---------------------------------------------------------------------------------------------------


class Quote(NamedTuple):
    """The beginning of the message to which a reply refers, as last edited."""

    seq: int
    author: int
    text: str
    deleted: bool


class TimelineItem(NamedTuple):
    seq: int
    message_id: int
    kind: str
    author: int
    txn_id: str
    text: str  # as last edited, and without a number before it
    edited: bool = False
    deleted: bool = False  # then it has no text, edit mark, quote or reactions
    quote: Quote | None = None
    reactions: tuple[Reaction, ...] = ()
    more_reactions: bool = False
    about: int = 0  # of a reply: the number of the message to which it refers


class Timeline(NamedTuple):
    items: tuple[TimelineItem, ...]  # the oldest first
    as_of: int
    position: int  # the id of entry number ``as_of``
    previous: int = 0  # of a page: the number of its first item, if there are older ones
    next: int = 0  # of a page: the number of its last item, if there are newer ones


class ReactionEntries(NamedTuple):
    items: tuple[ReactionEntry, ...]  # the oldest first
    as_of: int


class Activity(NamedTuple):
    """The newest item of a chat. Message ids order the activity of different chats."""

    seq: int
    message_id: int


# --- the specification -----------------------------------------------------------------------------------------


def read_timeline(subject: chat.Chat, command: ReadTimeline) -> Timeline:
    """Return the requested page of a chat's timeline, with cursors to the older and newer items if there are any."""
    seqs = item_seqs(subject)
    page = select_page(seqs, command)
    timeline = timeline_of(subject, command.actor, page)
    if not page:
        return timeline

    if page[0] > seqs[0]:
        timeline = timeline._replace(previous=page[0])
    if page[-1] < seqs[-1]:
        timeline = timeline._replace(next=page[-1])
    return timeline


def select_page(seqs: list[int], command: ReadTimeline) -> list[int]:
    """Return up to ``command.limit`` of the ascending ``seqs`` that lie before, after or around ``command.seq``."""
    limit = max(command.limit, 0)
    older_count = len([seq for seq in seqs if seq < command.seq])
    match command.direction:
        case "before":
            return seqs[max(older_count - limit, 0) : older_count]
        case "after":
            return [seq for seq in seqs if seq > command.seq][:limit]
        case _:  # "around"
            centered = older_count - limit // 2
            begin = max(min(centered, len(seqs) - limit), 0)  # shifted to stay within the chat
            return seqs[begin : begin + limit]


def find_items(subject: chat.Chat, command: FindTimelineItems) -> Timeline:
    """Return the timeline items that the log entries numbered ``command.seqs`` created or changed."""
    seqs = {affected_item(subject, seq) for seq in command.seqs if 1 <= seq <= subject.as_of}
    return timeline_of(subject, command.actor, sorted(seqs))


def affected_item(subject: chat.Chat, seq: int) -> int:
    """Return the number of the timeline item that log entry ``seq`` created or changed.

    This is recursive because a deletion may refer to a reaction, which in turn refers to the item.
    """
    entry = subject.messages[seq - 1]
    if entry.kind in CHANGES:
        return affected_item(subject, target_of(entry))
    return seq


def list_reactions(subject: chat.Chat, command: ListReactions) -> ReactionEntries | Rejected:
    """Return a page of the reaction entries of a message, or a rejection if it is not a text or reply."""
    if not any(message.seq == command.seq and message.kind in TEXTS for message in subject.messages):
        return Rejected("no-such-message", subject.as_of)

    entries = entries_in(changes_in(subject)[command.seq])
    return ReactionEntries(tuple(entries[seq] for seq in chat.page_of(entries, command.page)), subject.as_of)


def last_activity(subject: chat.Chat) -> Activity:
    newest = next(message for message in reversed(subject.messages) if message.kind not in CHANGES)
    return Activity(newest.seq, newest.message_id)


def timeline_of(subject: chat.Chat, reader: int, seqs: Iterable[int]) -> Timeline:
    """Return the items with these numbers as one member sees them."""
    changes = changes_in(subject)
    items = tuple(item_of(subject, changes, reader, seq) for seq in seqs)
    return Timeline(items, subject.as_of, subject.messages[-1].message_id)


def item_of(subject: chat.Chat, changes: Changes, reader: int, seq: int) -> TimelineItem:
    """Return message ``seq`` as ``reader`` sees it in the timeline, with its edits, deletion and reactions applied."""
    message = subject.messages[seq - 1]
    item = TimelineItem(*message)
    if message.kind not in TEXTS:
        return item

    about = target_of(message) if message.kind == "reply" else 0
    item = item._replace(text=current_text(message, changes), about=about)
    if not item.text:
        return item._replace(deleted=True)

    reactions = reactions_in(changes[seq], reader)
    return item._replace(
        edited=any(change.kind == "edit" for change in changes[seq]),
        quote=quote_of(subject.messages[about - 1], changes) if about else None,
        reactions=tuple(reactions[:MAX_REACTIONS]),
        more_reactions=len(reactions) > MAX_REACTIONS,
    )


def quote_of(message: Message, changes: Changes) -> Quote:
    text = current_text(message, changes)
    return Quote(message.seq, message.author, text[:QUOTE_CHARACTERS], deleted=not text)


def current_text(message: Message, changes: Changes) -> str:
    """Return a message's text as last edited, or an empty string if it is deleted."""
    # A user's texts are erased in steps, oldest first, so an erased message may still have edits with text.
    if chat.is_deleted(message):
        return ""
    edits = [change for change in changes[message.seq] if change.kind == "edit"]
    last = edits[-1] if edits else message
    return chat.content_of(last)


def item_seqs(subject: chat.Chat) -> list[int]:
    return [message.seq for message in subject.messages if message.kind not in CHANGES]


def changes_in(subject: chat.Chat) -> Changes:
    """Return a chat's edits, deletions and reactions, grouped by the number of the message to which they refer."""
    changes: Changes = defaultdict(list)
    for message in subject.messages:
        if message.kind in CHANGES:
            changes[target_of(message)].append(message)
    return changes


def target_of(message: Message) -> int:
    """Return the number of the entry to which a reply or a change refers."""
    seq, _, _ = message.text.partition(" ")
    return int(seq)
