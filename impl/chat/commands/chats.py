"""The commands and queries about users and chats. ``impl.chat.commands`` has all these names, too."""

from __future__ import annotations

from typing import TypeAlias

import msgspec


class CreateUser(msgspec.Struct, frozen=True, array_like=True, tag=1):
    txn_id: str
    username: str
    proposed_id: int = 0


class CreateChat(msgspec.Struct, frozen=True, array_like=True, tag=2):
    actor: int
    txn_id: str
    name: str
    proposed_id: int = 0


class OpenDirect(msgspec.Struct, frozen=True, array_like=True, tag=62):
    """Find the direct chat of the actor and a user; make it if there is none."""

    actor: int
    txn_id: str
    user_id: int
    proposed_id: int = 0


class Join(msgspec.Struct, frozen=True, array_like=True, tag=3):
    actor: int
    chat_id: int
    txn_id: str
    proposed_id: int = 0


class Leave(msgspec.Struct, frozen=True, array_like=True, tag=4):
    actor: int
    chat_id: int
    txn_id: str
    proposed_id: int = 0


class Send(msgspec.Struct, frozen=True, array_like=True, tag=5):
    actor: int
    chat_id: int
    txn_id: str
    text: str
    proposed_id: int = 0


ABOUT = ("reply", "edit", "delete", "react")
"""Kinds of messages about another message. Only the author of that message may edit it, or delete it without a role."""


class SendAbout(msgspec.Struct, frozen=True, array_like=True, tag=26):
    actor: int
    chat_id: int
    txn_id: str
    kind: str  # one of ABOUT
    seq: int  # of the message that it is about
    remark: str  # the reply, the new text, nothing, or the reaction
    proposed_id: int = 0

    @property
    def text(self) -> str:
        """The text in the log: the number of the other message, a space, the remark."""
        return f"{self.seq} {self.remark}"


class MakePrivate(msgspec.Struct, frozen=True, array_like=True, tag=27):
    """From now on only invited users may join; the owner and present members may rejoin. For owner and moderators."""

    actor: int
    chat_id: int
    txn_id: str
    proposed_id: int = 0


class Invite(msgspec.Struct, frozen=True, array_like=True, tag=28):
    actor: int
    chat_id: int
    txn_id: str
    user_id: int
    proposed_id: int = 0


ROLES = ("moderator", "member", "owner")
"""Kinds of ``Manage`` that give a member this role. Only the owner may do that; "owner" hands the chat over."""

MANAGE = ("remove", "uninvite", *ROLES)
"""Kinds of messages about a removal, a withdrawn invitation, or a new role."""


class Manage(msgspec.Struct, frozen=True, array_like=True, tag=60):
    """Remove a member, who needs a new invitation to come back into a private chat; take back an unused invitation;
    give a role."""

    actor: int
    chat_id: int
    txn_id: str
    kind: str  # one of MANAGE
    user_id: int
    proposed_id: int = 0


DESCRIBE = ("name", "topic")
"""Kinds of messages that change the name or the topic of the chat to their text."""


class Describe(msgspec.Struct, frozen=True, array_like=True, tag=61):
    actor: int
    chat_id: int
    txn_id: str
    kind: str  # one of DESCRIBE
    text: str
    proposed_id: int = 0


class ReadMessages(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """The messages with ``seq > after``, the oldest first, at most ``limit`` of them."""

    actor: int
    chat_id: int
    after: int
    limit: int


class Page(msgspec.Struct, frozen=True, array_like=True):
    """A part of a list that is ordered by id: the items with ids above ``after``, at most ``limit`` of them."""

    after: int
    limit: int


class ListMembers(msgspec.Struct, frozen=True, array_like=True, tag=7):
    actor: int
    chat_id: int
    page: Page | None = None  # None: all of them


class ListChats(msgspec.Struct, frozen=True, array_like=True, tag=8):
    actor: int
    page: Page | None = None


class LookUpUsers(msgspec.Struct, frozen=True, array_like=True, tag=9):
    """The users with these ids."""

    actor: int
    user_ids: tuple[int, ...]


class FindUser(msgspec.Struct, frozen=True, array_like=True, tag=10):
    """The user with this name; has no actor, because a client that has lost its user's id has only the name."""

    username: str


class CatchUp(msgspec.Struct, frozen=True, array_like=True, tag=40):
    """The messages that the actor has not seen yet, in the order of the log, at most ``limit`` of them."""

    actor: int
    position: int  # the id of the last message seen
    limit: int
    only_chat: int = 0  # 0: all chats of the actor


WriteOnChat: TypeAlias = Join | Leave | MakePrivate | Invite | Manage | Describe | Send | SendAbout
ChatWrite: TypeAlias = CreateUser | CreateChat | OpenDirect | WriteOnChat
ChatQuery: TypeAlias = ReadMessages | ListMembers | ListChats | LookUpUsers | FindUser | CatchUp
ChatCommand: TypeAlias = ChatWrite | ChatQuery
