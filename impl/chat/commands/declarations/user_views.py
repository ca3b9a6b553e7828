"""Declares the commands for what each user sees: markers, mentions, timelines, invitations and profiles."""

from typing import TypeAlias

import msgspec

from telegraft.impl.chat.commands import replies
from telegraft.impl.chat.commands.declarations.registry import Page, Route, Values, declare
from telegraft.impl.chat.commands.traits import Access, Reads


@declare(
    2, replies.MarkerMoved, Route("PUT /v1/chats/{chat_id}/marker", {"read": "seq"}), access=Access.MEMBER, tokens=True
)
class MoveMarker(msgspec.Struct, frozen=True, array_like=True, tag=50):
    """Mark a chat as read by the calling user up to the message with the sequence number ``seq``."""

    actor: int
    chat_id: int
    seq: int
    proposed_id: int = 0


@declare(
    6,
    replies.Granted,
    Route("DELETE /v1/chats/{chat_id}/muted", when=("is_muted", False)),
    Route("PUT /v1/chats/{chat_id}/muted"),
    access=Access.MEMBER,
    tokens=True,
    rules=(),
)
class SetMuted(msgspec.Struct, frozen=True, array_like=True, tag=83):
    """Mute or unmute one of the calling user's chats."""

    actor: int
    chat_id: int
    is_muted: bool
    proposed_id: int = 0


NOTIFICATION_LEVELS = ("all", "addressed", "none")
"""Which messages of a chat notify a member. The default is "addressed", and "none" is the same as muting."""


@declare(
    8,
    replies.Granted,
    Route("PUT /v1/chats/{chat_id}/notifications", {"notify": "level"}),
    level=Values({"all": 8, "addressed": 8, "none": 8}),
    access=Access.MEMBER,
    tokens=True,
    rules=(),
)
class SetNotificationLevel(msgspec.Struct, frozen=True, array_like=True, tag=131):
    """Choose which messages of one of the calling user's chats notify that user."""

    actor: int
    chat_id: int
    level: str  # one of NOTIFICATION_LEVELS
    proposed_id: int = 0


@declare(
    6,
    replies.OwnChat,
    Route("GET /v1/chats/{chat_id}?consistency={consistency}"),
    access=Access.MEMBER,
    tokens=True,
    reads=Reads.ALWAYS_SHORT,
)
class FindOwnChat(msgspec.Struct, frozen=True, array_like=True, tag=84):
    """Look up one of the calling user's chats, as ``ListOwnChats`` lists it."""

    actor: int
    chat_id: int


@declare(6, replies.OwnTexts, internal=True, access=Access.USER, tokens=True, reads=Reads.BOUNDED)
class ListOwnTexts(msgspec.Struct, frozen=True, array_like=True, tag=85):
    """List the calling user's undeleted texts, replies, edits and reactions, even in chats that the user has left."""

    actor: int
    page: Page  # by message id


@declare(
    2,
    replies.OwnChats,
    Route("GET /v1/users/me/chats{page}&consistency={consistency}"),
    access=Access.USER,
    tokens=True,
    reads=Reads.USUALLY_SMALL,
)
class ListOwnChats(msgspec.Struct, frozen=True, array_like=True, tag=51):
    """List the calling user's chats, with the numbers of unread messages and mentions."""

    actor: int
    page: Page


@declare(
    2,
    replies.FoundMessages,
    Route("GET /v1/users/me/mentions?before={before}&limit={limit}&consistency={consistency}"),
    access=Access.USER,
    tokens=True,
)
class ListMentions(msgspec.Struct, frozen=True, array_like=True, tag=52):
    """List other users' messages that mention the calling user and have ids below ``before``, newest first."""

    actor: int
    before: int
    limit: int


@declare(
    2,
    replies.Roles,
    Route("GET /v1/chats/{chat_id}/roles{page}&consistency={consistency}"),
    access=Access.MEMBER,
    tokens=True,
    reads=Reads.PAGED | Reads.USUALLY_SMALL | Reads.WITHIN_CHAT,
)
class ListRoles(msgspec.Struct, frozen=True, array_like=True, tag=57):
    """List the owner and the moderators of one of the calling user's chats."""

    actor: int
    chat_id: int
    page: Page | None = None  # of the moderators; None: all of them


@declare(
    6,
    replies.Members,
    Route("GET /v1/chats/{chat_id}/bans{page}{options}"),
    access=Access.MEMBER,
    tokens=True,
    reads=Reads.BOUNDED | Reads.PAGED,
)
class ListBans(msgspec.Struct, frozen=True, array_like=True, tag=64):
    """List the users who are banned from one of the calling user's chats."""

    actor: int
    chat_id: int
    page: Page


@declare(
    6,
    replies.Members,
    Route("GET /v1/chats/{chat_id}/invitations{page}{options}"),
    access=Access.MEMBER,
    tokens=True,
    reads=Reads.BOUNDED | Reads.PAGED,
)
class ListInvited(msgspec.Struct, frozen=True, array_like=True, tag=66):
    """List the users with a pending invitation to one of the calling user's chats."""

    actor: int
    chat_id: int
    page: Page


@declare(
    6,
    replies.Invitations,
    Route("GET /v1/users/me/invitations{page}{options}"),
    access=Access.USER,
    tokens=True,
    reads=Reads.BOUNDED | Reads.PAGED,
)
class ListInvitations(msgspec.Struct, frozen=True, array_like=True, tag=65):
    """List the calling user's pending invitations."""

    actor: int
    page: Page


@declare(
    2,
    replies.Messages,
    Route("GET /v1/chats/{chat_id}/messages?around={seq}&limit={limit}&consistency={consistency}"),
    access=Access.MEMBER,
    tokens=True,
)
class ReadAround(msgspec.Struct, frozen=True, array_like=True, tag=58):
    """Read at most ``limit`` messages centered on the sequence number ``seq``, with their edits applied."""

    actor: int
    chat_id: int
    seq: int
    limit: int


@declare(
    7,
    replies.Timeline,
    Route("GET /v1/chats/{chat_id}/timeline?{direction}={seq}&limit={limit}{options}"),
    access=Access.MEMBER,
    tokens=True,
    reads=Reads.USUALLY_SMALL | Reads.WITHIN_CHAT,
)
class ReadTimeline(msgspec.Struct, frozen=True, array_like=True, tag=110):
    """Read at most ``limit`` items of a chat's timeline next to the sequence number ``seq``."""

    actor: int
    chat_id: int
    direction: str  # "before", "after" or "around"
    seq: int
    limit: int


@declare(
    7,
    replies.Timeline,
    Route("GET /v1/chats/{chat_id}/timeline?seqs={seqs}{options}"),
    access=Access.MEMBER,
    tokens=True,
    reads=Reads.WITHIN_CHAT,
)
class FindTimelineItems(msgspec.Struct, frozen=True, array_like=True, tag=111):
    """Look up the items of a chat's timeline that the entries with these sequence numbers are or change."""

    actor: int
    chat_id: int
    seqs: tuple[int, ...]


@declare(
    7,
    replies.ReactionEntries,
    Route("GET /v1/chats/{chat_id}/timeline/{seq}/reactions{page}{options}"),
    access=Access.MEMBER,
    tokens=True,
    reads=Reads.BOUNDED | Reads.PAGED,
)
class ListReactions(msgspec.Struct, frozen=True, array_like=True, tag=112):
    """List the undeleted entries that gave or took back a reaction to the message ``seq``."""

    actor: int
    chat_id: int
    seq: int
    page: Page  # by sequence number


@declare(
    2, replies.Granted, Route("PUT /v1/users/me/profile", {"name": "name", "about": "about"}), access=Access.SESSION
)
class SetProfile(msgspec.Struct, frozen=True, array_like=True, tag=53):
    """Set the calling user's display name and bio."""

    actor: int
    name: str
    about: str
    proposed_id: int = 0


@declare(2, replies.Granted, internal=True, access=Access.USER, tokens=True, reads=Reads.LOOKUP)
class MaySearch(msgspec.Struct, frozen=True, array_like=True, tag=56):
    """Check that the calling user is authorized to search messages."""

    actor: int


PersonalWrite: TypeAlias = MoveMarker | SetMuted | SetNotificationLevel | SetProfile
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
    | ReadTimeline
    | FindTimelineItems
    | ListReactions
)
