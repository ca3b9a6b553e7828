"""The commands and queries for the views of a single user: read markers, mentions, a profile, old messages.
``impl.chat.commands`` has all these names, too."""

from __future__ import annotations

from typing import TypeAlias

import msgspec

from impl.chat.commands.chats import Page


class MoveMarker(msgspec.Struct, frozen=True, array_like=True, tag=50):
    """Record that the actor has read the chat up to this message."""

    actor: int
    chat_id: int
    seq: int
    proposed_id: int = 0


class ListOwnChats(msgspec.Struct, frozen=True, array_like=True, tag=51):
    """The chats of which the actor is a member, with the numbers of unread messages and mentions."""

    actor: int
    page: Page


class ListMentions(msgspec.Struct, frozen=True, array_like=True, tag=52):
    """Messages of others that mention the actor, the newest first: a page of those with ids below ``before``."""

    actor: int
    before: int
    limit: int


class ListRoles(msgspec.Struct, frozen=True, array_like=True, tag=57):
    """The owner and the moderators of a chat of which the actor is a member."""

    actor: int
    chat_id: int
    page: Page | None = None  # of the moderators; None: all of them


class ReadAround(msgspec.Struct, frozen=True, array_like=True, tag=58):
    """The messages around the one with the number ``seq``, as last edited; at most ``limit`` of them."""

    actor: int
    chat_id: int
    seq: int
    limit: int


class SetProfile(msgspec.Struct, frozen=True, array_like=True, tag=53):
    """Set the actor's display name, and its text about itself."""

    actor: int
    name: str
    about: str
    proposed_id: int = 0


class MaySearch(msgspec.Struct, frozen=True, array_like=True, tag=56):
    """Whether the actor may search in its chats."""

    actor: int


PersonalWrite: TypeAlias = MoveMarker | SetProfile
PersonalQuery: TypeAlias = MaySearch | ListOwnChats | ListMentions | ListRoles | ReadAround
