"""Defines the replies of the chat service and the records in them. Import them from ``impl/chat/commands``."""

from collections.abc import Callable
from datetime import UTC, datetime
from typing import Literal, TypeAlias

import msgspec

from telegraft.impl.chat.snowflake import EPOCH_MS, TIME_SHIFT

ABOUT = ("reply", "edit", "delete", "react")
"""The kinds of messages that refer to another message. Only its author may edit it; higher roles may delete it too."""

CHANGES = ("edit", "delete", "react")
"""The kinds of messages that a timeline applies to another message instead of listing them."""

TEXTS = ("text", "reply")
"""The kinds of messages that can be edited, quoted and reacted to."""


def _time_of(message_id: int, id_ahead_ms: int) -> datetime:
    return datetime.fromtimestamp((EPOCH_MS + (message_id >> TIME_SHIFT) - id_ahead_ms) / 1000, UTC)


class File(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A file that was sent with a message."""

    file_id: int
    name: str
    size: int  # in bytes


class Message(msgspec.Struct, frozen=True, cache_hash=True, array_like=True, omit_defaults=True, gc=False):
    """One message in a chat. ``seq`` numbers the messages of a chat from 1, without gaps."""

    seq: int
    message_id: int  # unique in the cluster, and greater for later messages
    kind: str  # "text", "reply", "edit", "delete", "react", or an event such as "join"
    author: int  # the user id of its author
    txn_id: str  # the transaction id with which it was sent
    text: str  # empty once it is deleted
    id_ahead_ms: int = 0  # how far the time in the id is ahead of ``sent_at``; 0 unless a clock was set back
    about: int = 0  # the sequence number of the message that this one refers to; 0 if there is none
    files: tuple[File, ...] = ()  # in the sender's order; empty once the message is deleted
    bot: str = ""  # the label of the webhook that sent it, whose creator is ``author``; empty for a user's message

    @property
    def sent_at(self) -> datetime:
        """The time at which the leader accepted the message, in UTC."""
        return _time_of(self.message_id, self.id_ahead_ms)

    @property
    def remark(self) -> str:
        """The same as ``text`` in a client's results. Inside a node, ``text`` without its leading ``about``."""
        if self.kind not in ABOUT or _about_field(self):
            return self.text
        _, _, remark = self.text.partition(" ")
        return remark


def _about(message: Message) -> int:
    if message.kind not in ABOUT:
        return 0
    return _about_field(message) or int(message.text.partition(" ")[0])


# A client sets the field ``about``. Nodes leave it unset and start the text with the number. msgspec encodes and
# copies the field itself, so each form stays as it is, while the attribute understands both. ``__post_init__`` would
# cost a call for every message that is read.
_about_field: Callable[[Message], int] = vars(Message)["about"].__get__
setattr(Message, "about", property(_about))  # noqa: B010 (to type checkers, it remains a field)


class ChatSummary(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One of the user's chats."""

    chat_id: int
    name: str  # empty for a direct chat
    as_of: int  # the sequence number of its last message
    topic: str = ""
    user_id: int = 0  # the other user of a direct chat; 0 in other chats


class User(msgspec.Struct, frozen=True, cache_hash=True, array_like=True, gc=False):
    """A user and the user's profile."""

    user_id: int
    username: str
    name: str = ""  # the display name
    about: str = ""  # the bio
    is_administrator: bool = False


class UserCreated(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The new user."""

    user_id: int
    as_of: int  # the number of users


class ChatCreated(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The new chat."""

    chat_id: int
    as_of: int


class ChatFound(msgspec.Struct, frozen=True, array_like=True, tag=60):
    """The direct chat that the two users already had."""

    chat_id: int
    as_of: int  # the number of users


class Posted(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """The reply to a command that appended a message to a chat: a send, or a join or leave that changed membership."""

    seq: int  # the message's position in its chat, by which replies, edits and reactions refer to it
    message_id: int  # unique in the cluster; a subscription can resume from it
    as_of: int  # the same as ``seq``


class Unchanged(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """The request had nothing to change, as when a member joins again."""

    as_of: int


class Messages(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """A page of a chat's log, in which edits, deletions and reactions are messages of their own."""

    items: tuple[Message, ...]  # oldest first
    as_of: int  # the sequence number of the chat's last message


class Members(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """The members of a chat, its invited or banned users, or the administrators."""

    user_ids: tuple[int, ...]  # in ascending order
    as_of: int


class Chats(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """The user's chats, or a page of them."""

    items: tuple[ChatSummary, ...]  # ascending by chat id
    as_of: int


class Rejected(msgspec.Struct, frozen=True, array_like=True, tag=8):
    """The request had no effect and never will. ``reason`` is a stable code, such as ``not-a-member``."""

    reason: str
    as_of: int


def masks_stored_response(reply: object) -> bool:
    """Return whether the reply, or any reply in a tuple, is a rejection for a missing or ended login session.

    Sessions are checked before retries are recognized, so such a reply hides whether an earlier attempt was applied.
    """
    if isinstance(reply, tuple):
        return any(map(masks_stored_response, reply))
    return isinstance(reply, Rejected) and reply.reason in ("session-ended", "session-needed")


def hides_outcome(reply: object, *, has_txn_id: bool) -> bool:
    """Return whether this reply to a retry leaves it unknown whether an earlier attempt was applied.

    For a write without a transaction id, every rejection does. Such a write is executed again, and may be rejected
    because of its own earlier effect or because of a later write.
    """
    return masks_stored_response(reply) or (isinstance(reply, Rejected) and not has_txn_id)


class Users(msgspec.Struct, frozen=True, array_like=True, tag=9):
    """The users that a lookup found. Unknown ids and names are omitted."""

    items: tuple[User, ...]
    as_of: int


class SessionOpened(msgspec.Struct, frozen=True, array_like=True, tag=10):
    session_id: int


class Done(msgspec.Struct, frozen=True, array_like=True, tag=11):
    """The reply to a command that succeeded, whether or not it had to change the state."""


class DoneInPart(msgspec.Struct, frozen=True, array_like=True, tag=14):
    """The reply to unfinished work. Repeat the command; for ``ForgetTexts``, pass ``next`` as ``after``."""

    next: int


class Account(msgspec.Struct, frozen=True, array_like=True, tag=12):
    user_id: int
    password: str  # a hash; empty: the user has none, and cannot log in


class Session(msgspec.Struct, frozen=True, array_like=True, gc=False):
    session_id: int
    user_id: int
    secret: str  # a digest
    label: str  # a name for the device or program
    opened_ms: int  # log time
    used_ms: int  # log time of the last recorded use
    scope: Literal["", "read", "post", "write", "webhook", "backup"] = ""  # of an API token
    only_chat: int = 0  # the only chat in which an API token is valid; 0: all chats of the user
    ends_ms: int = 0  # log time at which an API token expires; 0: never


class Sessions(msgspec.Struct, frozen=True, array_like=True, tag=13):
    """The reply to ``FindSession`` and ``ListSessions``: the matching sessions that have not expired."""

    items: tuple[Session, ...]  # ascending by session id
    time_ms: int  # log time


class Registration(msgspec.Struct, frozen=True, array_like=True, tag=80):
    open: bool  # to anyone; administrators can always register users
    closes_by_default: bool = False  # no administrator has decided, and it is closed wherever login is required


class MarkerMoved(msgspec.Struct, frozen=True, array_like=True, tag=50):
    """The chat is now marked as read at least up to the requested message."""

    read: int  # the marker's sequence number
    as_of: int  # the sequence number of the chat's last message


class Quote(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The first 200 characters of the message to which a reply refers, as last edited."""

    seq: int
    author: int
    text: str
    deleted: bool
    bot: str = ""  # as in ``Message``


class Reaction(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A reaction to a message, in all its spellings."""

    text: str  # the reaction, such as an emoji
    count: int  # the number of users who give it
    users: tuple[int, ...]  # the ids of at most 10 of them, in ascending order
    own: tuple[str, ...]  # the spellings that the calling user gives; sending one again takes it back


class TimelineItem(msgspec.Struct, frozen=True, cache_hash=True, array_like=True, gc=False):
    """A message or an event such as a join, with its edits, deletion and reactions applied."""

    seq: int
    message_id: int
    kind: str  # "text", "reply", or an event such as "join"
    author: int  # the user id of its author
    txn_id: str
    text: str  # the text as last edited
    edited: bool = False
    deleted: bool = False  # a deleted item has no text, edit mark, quote or reactions
    quote: Quote | None = None  # in a reply, the start of the message to which it refers
    reactions: tuple[Reaction, ...] = ()  # the 20 oldest reactions
    more_reactions: bool = False  # whether there are more than those
    about: int = 0  # in a reply, the sequence number of the message to which it refers
    id_ahead_ms: int = 0  # as in ``Message``
    files: tuple[File, ...] = ()  # as in ``Message``
    bot: str = ""  # as in ``Message``

    @property
    def sent_at(self) -> datetime:
        """The time at which the leader accepted the message, in UTC."""
        return _time_of(self.message_id, self.id_ahead_ms)


class Timeline(msgspec.Struct, frozen=True, array_like=True, tag=110):
    """A part of a chat as the calling user sees it."""

    items: tuple[TimelineItem, ...]  # oldest first
    as_of: int
    position: int  # a subscription from here delivers the entries after ``as_of``
    previous: int = 0  # the ``before`` of the page of older items, or 0 if there is none
    next: int = 0  # the ``after`` of the page of newer items, or 0 if there is none


class ReactionEntry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """An entry of a chat's log that gave a reaction or took it back."""

    seq: int
    author: int  # the user id of its author
    text: str  # as in ``Reaction``
    active: bool  # whether its author now gives the reaction in this spelling


class ReactionEntries(msgspec.Struct, frozen=True, array_like=True, tag=111):
    """A page of the entries that gave or took back reactions to one message."""

    items: tuple[ReactionEntry, ...]  # oldest first
    as_of: int


class Activity(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The place and time of an item of a chat's timeline. ``message_id`` orders the items of different chats."""

    seq: int
    message_id: int
    id_ahead_ms: int = 0  # as in ``Message``

    @property
    def sent_at(self) -> datetime:
        """The time at which the leader accepted the message, in UTC."""
        return _time_of(self.message_id, self.id_ahead_ms)


class OwnChat(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=81):
    """One of the user's chats, with the user's read marker, counts and settings."""

    chat_id: int
    name: str
    as_of: int  # the sequence number of the chat's last message
    read: int  # the sequence number of the read marker, or 0 if the user has read nothing
    unread: int  # texts and replies of others and of bots after the marker, except deleted ones; at most 100
    mentions: int = 0  # messages after the marker that mention the user
    topic: str = ""
    user_id: int = 0  # the other user of a direct chat; 0 in other chats
    private: bool = False  # also true for a direct chat
    muted: bool = False
    last_activity: Activity | None = None  # the timeline's newest item
    notify: str = "addressed"  # which messages notify the user: "all", "addressed" or "none"
    notifications: int = 0  # messages after the marker that notify the user; at most 100
    last_notification: Activity | None = None  # the newest of them
    first_addressed: int = 0  # the ``seq`` of the oldest; 0 if every unread message notifies, or the count is 100


class OpenChat(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A chat that needs no invitation."""

    chat_id: int
    name: str
    topic: str
    is_member: bool  # whether the calling user is a member


class OpenChats(msgspec.Struct, frozen=True, array_like=True, tag=82):
    """A page of the chats that need no invitation, ascending by id."""

    items: tuple[OpenChat, ...]
    as_of: int


class Roles(msgspec.Struct, frozen=True, array_like=True, tag=57):
    """The user ids of a chat's owner and moderators."""

    owner: int  # 0 if the chat has none
    moderators: tuple[int, ...]  # in ascending order
    as_of: int  # the sequence number of the chat's last message


class Invitation(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A pending invitation to a chat."""

    chat_id: int
    name: str
    private: bool
    invited_by: int
    notification: Activity | None = None  # the message that invited the user


class Invitations(msgspec.Struct, frozen=True, array_like=True, tag=63):
    """A page of the user's pending invitations."""

    items: tuple[Invitation, ...]  # ascending by chat id
    as_of: int  # the number of users


class Found(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One result of a search or of a list of mentions: a message and the id of its chat."""

    chat_id: int
    message: Message


class FoundMessages(msgspec.Struct, frozen=True, array_like=True, tag=52):
    """A page of search results or mentions. More may follow a short or empty page, unless ``next`` is 0."""

    items: tuple[Found, ...]  # newest first
    next: int  # the ``before`` of the next page, or 0 if there is none
    as_of: int  # the number of users


class OwnTexts(msgspec.Struct, frozen=True, array_like=True, tag=83):
    items: tuple[Found, ...]  # oldest first


class OwnChats(msgspec.Struct, frozen=True, array_like=True, tag=51):
    """A page of the user's chats with their unread counts, ascending by id."""

    items: tuple[OwnChat, ...]
    as_of: int


class Event(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A message, as delivered to the subscribers of its chat."""

    chat_id: int
    message: Message


class Cursor(msgspec.Struct, frozen=True, array_like=True):
    """The state of a ``CatchUp`` between two steps; see ``telegraft.impl.chat.store.catch_up``."""

    phase: Literal["scan", "search", "tail"] = "scan"  # "tail": scan what arrived during a search
    horizon: int = 0  # the last id that the search covers; for "tail", the last id at the previous step
    searched: int = 0  # the id of the last chat that it has visited
    heads: tuple[int, ...] = ()  # the oldest ids that it has found, ascending


class Missed(msgspec.Struct, frozen=True, array_like=True, tag=40):
    """The reply to ``CatchUp``: messages that a subscriber has not seen yet, and the position to continue from."""

    events: tuple[Event, ...]
    position: int  # of a subscriber that has seen these events
    is_all: bool
    last_id: int  # the position of a subscriber that has seen everything
    index: int = 0  # of the last log entry that was applied when this was read; 0 for clients
    chats: tuple[int, ...] = ()  # if ``is_all``: a page of the chats of which the user is a member; empty for clients
    has_more_chats: bool = False
    cursor: Cursor | None = None  # for the next ``CatchUp``; None for clients


class Granted(msgspec.Struct, frozen=True, array_like=True, tag=53):
    """The reply to a successful request that has no result, such as ``SetProfile`` or ``SetMuted``."""

    as_of: int


class CustomReply(msgspec.Struct, frozen=True, array_like=True, tag=70):
    """The reply of the plug-in state machine."""

    value: str  # JSON


class CustomError(msgspec.Struct, frozen=True, array_like=True, tag=71):
    """The plug-in state machine rejected the request, and nothing changed."""

    error: str


class CustomDigest(msgspec.Struct, frozen=True, array_like=True, gc=False):
    log_index: int
    digest: str  # of the command's changes and reply, in hex
    command: str  # abbreviated


class CustomDigests(msgspec.Struct, frozen=True, array_like=True, tag=72):
    items: tuple[CustomDigest, ...]  # ascending by index


class UploadBegun(msgspec.Struct, frozen=True, array_like=True, tag=120):
    """The new upload."""

    file_id: int
    as_of: int  # the sequence number of the chat's last message


class Chunk(msgspec.Struct, frozen=True, array_like=True, tag=121):
    """A part of a file's bytes."""

    file: File
    data: bytes
    as_of: int  # the sequence number of the chat's last message


class FileUsage(msgspec.Struct, frozen=True, array_like=True, tag=122):
    """The number and total size of the cluster's uploads and unremoved files."""

    files: int
    used_bytes: int


class StoredFile(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """An upload or a file as an operator sees it, without its name."""

    file_id: int
    chat_id: int
    author: int  # the user id of its sender
    seq: int  # of its message; 0 for an upload
    size: int  # in bytes
    id_ahead_ms: int = 0  # as in ``Message``

    @property
    def created_at(self) -> datetime:
        """The time at which the upload began, in UTC."""
        return _time_of(self.file_id, self.id_ahead_ms)


class StoredFiles(msgspec.Struct, frozen=True, array_like=True, tag=123):
    """A page of the cluster's uploads and unremoved files, ascending by id."""

    items: tuple[StoredFile, ...]


class PushSubscription(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Where and how to reach the browser of a login session. ``SubscribePush`` describes the strings."""

    session_id: int
    user_id: int
    endpoint: str
    p256dh: str
    auth: str
    server_key: str
    position: int  # no message up to this id needs a push


class PushSubscriptions(msgspec.Struct, frozen=True, array_like=True, tag=130):
    items: tuple[PushSubscription, ...]  # ascending by session id


class JoinLinkCreated(msgspec.Struct, frozen=True, array_like=True, tag=140):
    link_id: int
    ends_ms: int  # as in ``JoinLink``


class JoinLink(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A join link, without its secret."""

    link_id: int
    issuer: int  # the user id of the administrator who created it
    label: str
    chat_ids: tuple[int, ...]
    ends_ms: int  # the cluster time at which it expires, from the Snowflake epoch
    uses: int  # the number of users who registered with it


class JoinLinks(msgspec.Struct, frozen=True, array_like=True, tag=141):
    items: tuple[JoinLink, ...]  # ascending by id


class LinkedChat(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A chat that the user of a join link joins."""

    chat_id: int
    name: str


class JoinOffer(msgspec.Struct, frozen=True, array_like=True, tag=142):
    """What a join link offers to the person who opens it."""

    invited_by: str  # the username of its issuer; empty for a claim
    chats: tuple[LinkedChat, ...]
    ends_ms: int  # as in ``JoinLink``


REASONS = (
    "unknown-user",
    "unknown-chat",
    "username-taken",
    "not-a-member",
    "transaction-reused",
    "no-such-message",
    "not-the-author",
    "not-invited",
    "not-allowed",
    "no-such-member",
    "no-such-user",
    "banned",
    "too-many-uploads",
    "file-quota-full",
    "no-such-file",
    "wrong-chunk",
    "chunk-differs",
    "incomplete-file",
    "file-removed",
)

ACCOUNT_REASONS = (
    "session-needed",
    "session-ended",
    "out-of-scope",
    "too-many-tokens",
    "password-changed",
    "no-password",
    "not-an-administrator",
    "last-administrator",
    "wrong-claim",
    "registration-closed",
    "wrong-reset-code",
    "invalid-join-link",
    "too-many-links",
)

CUSTOM_REASONS = ("no-state-machine",)

Reply: TypeAlias = (
    UserCreated
    | ChatCreated
    | ChatFound
    | Posted
    | Unchanged
    | Messages
    | Members
    | Chats
    | Users
    | Rejected
    | SessionOpened
    | Done
    | DoneInPart
    | Account
    | Sessions
    | MarkerMoved
    | Registration
    | OwnChat
    | OwnChats
    | OwnTexts
    | Timeline
    | ReactionEntries
    | OpenChats
    | Roles
    | Invitations
    | Missed
    | FoundMessages
    | Granted
    | CustomReply
    | CustomError
    | CustomDigests
    | UploadBegun
    | Chunk
    | FileUsage
    | StoredFiles
    | PushSubscriptions
    | JoinLinkCreated
    | JoinLinks
    | JoinOffer
)
