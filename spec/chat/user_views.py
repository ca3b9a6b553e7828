"""Specification of per-user views: read markers, notifications, mentions, profiles, roles and message context.

A *read marker* is the sequence number of the last message that a user has read in a chat. It is replicated, so all of
the user's devices share it. Only members can move their marker, and it never moves back, so duplicate or late commands
are harmless and need no transaction id. ``telegraft.spec.chat.service`` defines who may send them.
``telegraft.spec.chat.unread`` defines which messages after the marker count as unread.

A member's *level* decides which messages of a chat notify (``telegraft.spec.chat.notifications``). Nothing else depends
on it, not even the unread counts. To *mute* a chat is to choose "none", and unmuting it restores the level that
``SetMuted`` found. The setting ends with the membership.

A text or reply *mentions* a user with ``@`` and the username. Users are never mentioned by their own messages, or by
messages older than their account, which meant another user of that name.

A *profile* is a display name, which need not be unique, and a short description. The service interprets neither. Anyone
who can look up the user sees both.

*Roles* follow from a chat's log, but a client can query them without reading it. Likewise, ``ReadAround`` returns the
messages around a search hit or a reply's target without the rest of the log, so it returns each text as last edited.
``telegraft.spec.chat.timeline`` also applies deletions and reactions.
"""

from typing import NamedTuple, TypeAlias, assert_never

from telegraft.spec.chat import chats as chat
from telegraft.spec.chat import timeline
from telegraft.spec.chat.notifications import notifying, notifying_invitation
from telegraft.spec.chat.texts.mentions import MAX_MENTIONS as MAX_MENTIONS
from telegraft.spec.chat.texts.mentions import names_in
from telegraft.spec.chat.types import Message, Page, Rejected
from telegraft.spec.chat.unread import unread_messages

UNREAD_WINDOW = 100
"""The cap on a chat's counts of unread messages, unread mentions and notifications."""

MENTION_SCAN_LIMIT = 1000
"""Maximum mentions scanned for one page, including those in chats that the user has left."""


class Marker(NamedTuple):
    user_id: int
    chat_id: int
    seq: int  # of the last message that the user has read


class Profile(NamedTuple):
    """A user's display name and description."""

    user_id: int
    name: str = ""
    about: str = ""


class State(NamedTuple):
    markers: tuple[Marker, ...] = ()
    profiles: tuple[Profile, ...] = ()
    mutes: frozenset[tuple[int, int]] = frozenset()  # (user id, chat id)
    followed: frozenset[tuple[int, int]] = frozenset()  # likewise: the level is "all", unless the chat is muted


# --- commands and queries of clients ---------------------------------------------------------------------------


class MoveMarker(NamedTuple):
    """Record that the actor has read the chat up to message number ``seq``."""

    actor: int
    chat_id: int
    seq: int
    proposed_id: int = 0


class SetMuted(NamedTuple):
    """Mute or unmute a chat for the actor."""

    actor: int
    chat_id: int
    is_muted: bool
    proposed_id: int = 0


class SetNotificationLevel(NamedTuple):
    """Choose which messages of a chat notify the actor."""

    actor: int
    chat_id: int
    level: str  # one of ``notifications.LEVELS``
    proposed_id: int = 0


class ListOwnChats(NamedTuple):
    """Query for the actor's chats, each with its counts of unread messages and mentions."""

    actor: int
    page: Page


class FindOwnChat(NamedTuple):
    """Query for one item of ``ListOwnChats``."""

    actor: int
    chat_id: int


class ListOwnTexts(NamedTuple):
    """Query for a page of the actor's undeleted texts, replies, edits and reactions, even in chats it has left."""

    actor: int
    page: Page


class ListMentions(NamedTuple):
    """Query for a page of others' messages that mention the actor and have ids below ``before``, newest first."""

    actor: int
    before: int
    limit: int


class ListRoles(NamedTuple):
    """Query for the owner and the moderators of a chat of which the actor is a member."""

    actor: int
    chat_id: int
    page: Page | None = None  # of the moderators; None: all of them


class ListBans(NamedTuple):
    """Query for the users who are banned from a chat of which the actor is a member."""

    actor: int
    chat_id: int
    page: Page


class ListInvited(NamedTuple):
    """Query for the users with a pending invitation to a chat of which the actor is a member."""

    actor: int
    chat_id: int
    page: Page


class ListInvitations(NamedTuple):
    """Query for the actor's pending invitations."""

    actor: int
    page: Page


class ReadAround(NamedTuple):
    """Query for at most ``limit`` messages around message number ``seq``, with their latest edits applied.

    The page is centered on that message. Near either end of the chat, the page is shifted rather than shortened.
    """

    actor: int
    chat_id: int
    seq: int
    limit: int


class SetProfile(NamedTuple):
    """Replace the actor's profile."""

    actor: int
    name: str
    about: str
    proposed_id: int = 0


PersonalWrite: TypeAlias = MoveMarker | SetMuted | SetNotificationLevel | SetProfile


class MaySearch(NamedTuple):
    """Query whether the actor may search its chats. ``telegraft.spec.chat.texts.search`` defines the search results."""

    actor: int


QueryOnChat: TypeAlias = FindOwnChat | ListRoles | ListBans | ListInvited | ReadAround | timeline.TimelineQuery
PersonalQuery: TypeAlias = (
    MaySearch
    | ListOwnChats
    | FindOwnChat
    | ListOwnTexts
    | ListMentions
    | ListRoles
    | ListBans
    | ListInvited
    | ListInvitations
    | ReadAround
    | timeline.TimelineQuery
)


# --- replies ---------------------------------------------------------------------------------------------------


class MarkerMoved(NamedTuple):
    """Response to ``MoveMarker``: the read marker is now at or past the requested message."""

    read: int  # where it is now
    as_of: int  # of the chat


class OwnChat(NamedTuple):
    chat_id: int
    name: str
    as_of: int  # of that chat
    read: int  # the marker; 0: the user has read nothing
    unread: int  # texts and replies of others after it that were not deleted, see ``UNREAD_WINDOW``
    mentions: int  # those after it that mention the user
    topic: str
    user_id: int  # of a direct chat: the other user; else 0
    private: bool
    muted: bool
    last_activity: timeline.Activity | None = None
    notify: str = "addressed"  # the member's level
    notifications: int = 0  # the messages that notify the member, see ``UNREAD_WINDOW``
    last_notification: timeline.Activity | None = None  # the newest of them
    first_addressed: int = 0  # the number of the oldest; 0 if every unread message notifies, or the count is capped


class OwnChats(NamedTuple):
    items: tuple[OwnChat, ...]  # ascending by chat id
    as_of: int  # of the directory


class Roles(NamedTuple):
    owner: int  # 0: nobody
    moderators: tuple[int, ...]  # ascending
    as_of: int  # of the chat


class Invitation(NamedTuple):
    chat_id: int
    name: str
    private: bool
    invited_by: int
    notification: timeline.Activity | None = None


class Invitations(NamedTuple):
    items: tuple[Invitation, ...]  # ascending by chat id
    as_of: int  # of the directory


class Found(NamedTuple):
    """A message with the id of its chat."""

    chat_id: int
    message: Message


class FoundMessages(NamedTuple):
    items: tuple[Found, ...]  # the newest first
    next: int  # the ``before`` of the next page; 0: there is none
    as_of: int  # of the directory


class OwnTexts(NamedTuple):
    items: tuple[Found, ...]  # the oldest first


class Granted(NamedTuple):
    """Response to a change of a setting (it was saved) or to ``MaySearch`` (the actor may search)."""

    as_of: int  # of the directory, or for a chat's setting of that chat


class User(NamedTuple):
    """A user who was looked up, with its profile."""

    user_id: int
    username: str
    name: str
    about: str
    is_administrator: bool


class Users(NamedTuple):
    """Response to a user lookup: ``chat.Users`` with each user's profile added."""

    items: tuple[User, ...]
    as_of: int


PersonalReply: TypeAlias = (
    MarkerMoved
    | OwnChat
    | OwnChats
    | OwnTexts
    | Roles
    | Invitations
    | FoundMessages
    | Granted
    | Users
    | timeline.Timeline
    | timeline.ReactionEntries
)


# --- the specification -----------------------------------------------------------------------------------------


def write(state: State, service: chat.State, command: PersonalWrite) -> tuple[State, PersonalReply | Rejected]:
    """Set the actor's profile, level or read marker, and return the new state and the response.

    ``service`` holds the users and chats. The caller has already checked the session.
    """
    if isinstance(command, SetProfile):
        return set_profile(state, service, command)

    subject = chat.chat_of(service, command.chat_id)
    rejection = reject_non_member(service, command.actor, subject, command.chat_id)
    if rejection is not None:
        return state, rejection

    match command:
        case SetMuted():
            return set_muted(state, subject, command)
        case SetNotificationLevel():
            return set_level(state, subject, command)
        case MoveMarker():
            return move_marker(state, subject, command)
        case _:
            assert_never(command)


def set_profile(state: State, service: chat.State, command: SetProfile) -> tuple[State, Granted | Rejected]:
    """Replace the actor's profile."""
    if not chat.user_exists(service, command.actor):
        return state, Rejected("unknown-user", len(service.users))

    others = tuple(other for other in state.profiles if other.user_id != command.actor)
    profile = Profile(command.actor, command.name, command.about)
    return state._replace(profiles=(*others, profile)), Granted(len(service.users))


def set_muted(state: State, subject: chat.Chat, command: SetMuted) -> tuple[State, Granted]:
    """Mute or unmute the chat for the actor."""
    mute = {(command.actor, command.chat_id)}
    mutes = state.mutes | mute if command.is_muted else state.mutes - mute
    return state._replace(mutes=mutes), Granted(subject.as_of)


def set_level(state: State, subject: chat.Chat, command: SetNotificationLevel) -> tuple[State, Granted]:
    """Replace the actor's level, including a mute."""
    membership = {(command.actor, command.chat_id)}
    mutes = state.mutes | membership if command.level == "none" else state.mutes - membership
    followed = state.followed | membership if command.level == "all" else state.followed - membership
    return state._replace(mutes=mutes, followed=followed), Granted(subject.as_of)


def move_marker(state: State, subject: chat.Chat, command: MoveMarker) -> tuple[State, MarkerMoved | Rejected]:
    """Move the actor's read marker forward, never back."""
    if command.seq > subject.as_of:
        return state, Rejected("no-such-message", subject.as_of)
    current_seq = marker_of(state, command.actor, command.chat_id)
    if command.seq <= current_seq:
        return state, MarkerMoved(current_seq, subject.as_of)

    others = tuple(
        marker for marker in state.markers if (marker.user_id, marker.chat_id) != (command.actor, command.chat_id)
    )
    moved = Marker(command.actor, command.chat_id, command.seq)
    return state._replace(markers=(*others, moved)), MarkerMoved(command.seq, subject.as_of)


def reject_non_member(service: chat.State, actor: int, subject: chat.Chat, chat_id: int) -> Rejected | None:
    """Return None if the actor is a member of the chat, or else a rejection that hides the chat's current length."""
    rejection = chat.reject_outsider(service, actor, chat_id)
    if rejection is None:
        return None
    return rejection._replace(as_of=chat.known_length(subject, actor, rejection.as_of))


def query(
    state: State, service: chat.State, command: PersonalQuery
) -> PersonalReply | chat.Messages | chat.Members | Rejected:
    """Answer a query whose result is specific to its actor. The caller has already checked the session."""
    if isinstance(command, QueryOnChat):
        return query_on_chat(state, service, command)
    if not chat.user_exists(service, command.actor):
        return Rejected("unknown-user", len(service.users))

    match command:
        case MaySearch():
            return Granted(len(service.users))
        case ListOwnChats():
            return chats_of(state, service, command)
        case ListOwnTexts():
            return texts_of(service, command)
        case ListMentions():
            return mentions_of(service, command)
        case ListInvitations():
            return invitations_of(service, command)
        case _:
            assert_never(command)


def query_on_chat(
    state: State, service: chat.State, command: QueryOnChat
) -> PersonalReply | chat.Messages | chat.Members | Rejected:
    """Answer a query about one chat. Only its members may ask."""
    subject = chat.chat_of(service, command.chat_id)
    rejection = reject_non_member(service, command.actor, subject, command.chat_id)
    if rejection is not None:
        return rejection

    match command:
        case FindOwnChat():
            return own_chat(state, subject, command.actor, username_of(service, command.actor))
        case ListRoles():
            return roles_in(service, command)
        case ListBans():
            return bans_in(subject, command)
        case ListInvited():
            return invited_to(subject, command)
        case ReadAround():
            return messages_around(subject, command)
        case timeline.ReadTimeline():
            return timeline.read_timeline(subject, command)
        case timeline.FindTimelineItems():
            return timeline.find_items(subject, command)
        case timeline.ListReactions():
            return timeline.list_reactions(subject, command)
        case _:
            assert_never(command)


def roles_in(service: chat.State, command: ListRoles) -> Roles:
    """Return the owner and the moderators. If the owner's account is closed, the successor is shown already."""
    subject = chat.chat_of(chat.with_succession(service, command.chat_id), command.chat_id)
    return Roles(subject.owner, chat.page_of(subject.moderators, command.page), subject.as_of)


def bans_in(subject: chat.Chat, command: ListBans) -> chat.Members:
    return chat.Members(chat.page_of(subject.banned, command.page), subject.as_of)


def invited_to(subject: chat.Chat, command: ListInvited) -> chat.Members:
    return chat.Members(chat.page_of(subject.invited, command.page), subject.as_of)


def chats_of(state: State, service: chat.State, command: ListOwnChats) -> OwnChats:
    """Return a page of the actor's chats, each with its unread and mention counts."""
    joined = {subject.chat_id: subject for subject in service.chats if command.actor in subject.members}
    username = username_of(service, command.actor)
    page = chat.page_of(joined, command.page)
    items = tuple(own_chat(state, joined[chat_id], command.actor, username) for chat_id in page)
    return OwnChats(items, len(service.users))


def invitations_of(service: chat.State, command: ListInvitations) -> Invitations:
    """Return a page of the actor's pending invitations, ordered by chat id."""
    pending = {}
    for subject in service.chats:
        is_private = subject.guests is not None
        for user_id, invited_by in subject.invitations:
            if user_id == command.actor:
                activity = notifying_invitation(subject, user_id)
                pending[subject.chat_id] = Invitation(subject.chat_id, subject.name, is_private, invited_by, activity)

    items = tuple(pending[chat_id] for chat_id in chat.page_of(pending, command.page))
    return Invitations(items, len(service.users))


def with_profiles(state: State, found: chat.Users, administrators: frozenset[int]) -> Users:
    """Add profiles and the administrator role to the result of a user lookup."""
    profiles = {profile.user_id: profile for profile in state.profiles}
    items = []
    for user_id, username in found.items:
        profile = profiles.get(user_id, Profile(user_id))
        items.append(User(user_id, username, profile.name, profile.about, is_administrator=user_id in administrators))
    return Users(tuple(items), found.as_of)


def own_chat(state: State, subject: chat.Chat, user_id: int, username: str) -> OwnChat:
    """Return a chat's summary for one member, with the read marker, the level, and what awaits the member."""
    read = marker_of(state, user_id, subject.chat_id)
    mentions = mentions_in(subject, user_id, username, read)
    level = level_of(state, user_id, subject.chat_id)
    notified = notifying(subject, chat.User(user_id, username), level, read)
    is_selective = level == "addressed" and not chat.is_direct(subject)
    return OwnChat(
        chat_id=subject.chat_id,
        name=subject.name,
        as_of=subject.as_of,
        read=read,
        unread=min(len(unread_messages(subject, user_id, read)), UNREAD_WINDOW),
        mentions=min(len(mentions), UNREAD_WINDOW),
        topic=subject.topic,
        user_id=chat.other_in(subject, user_id),
        private=subject.guests is not None,
        muted=level == "none",
        last_activity=timeline.last_activity(subject),
        notify=level,
        notifications=min(len(notified), UNREAD_WINDOW),
        last_notification=timeline.Activity(notified[-1].seq, notified[-1].message_id) if notified else None,
        first_addressed=notified[0].seq if is_selective and 0 < len(notified) < UNREAD_WINDOW else 0,
    )


def texts_of(service: chat.State, command: ListOwnTexts) -> OwnTexts:
    """Return a page of the undeleted messages that the actor wrote in any chat, oldest first."""
    kinds = ("text", "reply", "edit", "react")
    texts = {}
    for subject in service.chats:
        for message in subject.messages:
            if message.author == command.actor and message.kind in kinds and not chat.is_deleted(message):
                texts[message.message_id] = Found(subject.chat_id, message)
    return OwnTexts(tuple(texts[message_id] for message_id in chat.page_of(texts, command.page)))


def messages_around(subject: chat.Chat, command: ReadAround) -> chat.Messages:
    """Return a page of messages centered on message ``command.seq``, oldest first, with their edits applied."""
    limit = max(command.limit, 0)
    centered = command.seq - 1 - limit // 2
    begin = max(min(centered, subject.as_of - limit), 0)  # shifted to stay within the chat
    items = subject.messages[begin : begin + limit]
    return chat.Messages(tuple(as_edited(subject, message) for message in items), subject.as_of)


def as_edited(subject: chat.Chat, message: Message) -> Message:
    """Return the message with the text of its latest edit. A deleted message is returned unchanged.

    If the message is itself an edit, it also gets the latest text. A client that applies it then shows the right text
    even if the latest edit is not on the page.
    """
    if message.kind not in ("text", "reply", "edit") or chat.is_deleted(message):
        return message

    original_seq = timeline.target_of(message) if message.kind == "edit" else message.seq
    edits = edits_of(subject, original_seq)
    if not edits:
        return message

    reference = chat.without_text(message.kind, message.text)  # the message number that begins a reply or edit
    return message._replace(text=reference + chat.content_of(edits[-1]))


def edits_of(subject: chat.Chat, seq: int) -> list[Message]:
    """Return the edits of a message, the oldest first."""
    return [message for message in subject.messages if message.kind == "edit" and message.text.startswith(f"{seq} ")]


def mentions_of(service: chat.State, command: ListMentions) -> FoundMessages:
    """Return a page of the messages that mention the actor, newest first.

    Mentions in chats that the actor is not in are hidden but count toward ``MENTION_SCAN_LIMIT``, so a page may be
    short or empty although more follow.
    """
    scanned = mentions_before(service, command.actor, command.before)[:MENTION_SCAN_LIMIT]
    readable = [mention for mention in scanned if command.actor in chat.chat_of(service, mention.chat_id).members]
    limit = max(command.limit, 0)
    items = tuple(readable[:limit])

    # The next page continues after a full page, or where the scan stopped.
    cursor = 0
    if len(items) == limit:
        if items:
            cursor = items[-1].message.message_id
    elif len(scanned) == MENTION_SCAN_LIMIT:
        cursor = scanned[-1].message.message_id
    return FoundMessages(items, cursor, len(service.users))


def mentions_before(service: chat.State, user_id: int, before: int) -> list[Found]:
    """Return the messages of all chats that mention the user and have ids below ``before``, newest first."""
    username = username_of(service, user_id)
    mentions = []
    for subject in service.chats:
        for message in mentions_in(subject, user_id, username):
            if message.message_id < before:
                mentions.append(Found(subject.chat_id, message))
    return sorted(mentions, key=lambda mention: mention.message.message_id, reverse=True)


def mentions_in(subject: chat.Chat, user_id: int, username: str, after: int = 0) -> list[Message]:
    """Return the messages that follow number ``after`` and mention the user, oldest first."""
    bots = dict(subject.bots)
    following = subject.messages[after:]
    return [message for message in following if is_mentioned(user_id, username, message, is_bot=message.seq in bots)]


def is_mentioned(user_id: int, username: str, message: Message, *, is_bot: bool = False) -> bool:
    """Return whether the message mentions this user."""
    if message.kind not in ("text", "reply") or (message.author == user_id and not is_bot):
        return False
    if message.message_id < user_id:  # the message is older than the account
        return False
    return username in names_in(chat.content_of(message))


def remove_user(state: State, user_id: int) -> State:
    """Return the state without this user's profile. Closing an account deletes the markers and levels before."""
    return state._replace(profiles=tuple(profile for profile in state.profiles if profile.user_id != user_id))


def username_of(service: chat.State, user_id: int) -> str:
    return next(user.username for user in service.users if user.user_id == user_id)


def level_of(state: State, user_id: int, chat_id: int) -> str:
    if (user_id, chat_id) in state.mutes:
        return "none"
    return "all" if (user_id, chat_id) in state.followed else "addressed"


def marker_of(state: State, user_id: int, chat_id: int) -> int:
    """Return the number of the last message that the user has read, or 0."""
    for marker in state.markers:
        if (marker.user_id, marker.chat_id) == (user_id, chat_id):
            return marker.seq
    return 0
