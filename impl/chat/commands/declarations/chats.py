"""Declares the commands for users, chats, messages and membership."""

from typing import TypeAlias

import msgspec

from telegraft.impl.chat.commands import replies
from telegraft.impl.chat.commands.declarations.registry import Page, Route, Values, declare
from telegraft.impl.chat.commands.traits import Access, Reads, Text


@declare(1, replies.UserCreated, Route("POST /v1/users", {"username": "username"}), access=Access.SESSION, rules=(10,))
class CreateUser(msgspec.Struct, frozen=True, array_like=True, tag=1):
    txn_id: str
    username: str
    proposed_id: int = 0


@declare(
    1,
    replies.ChatCreated,
    Route("POST /v1/chats", {"name": "name", "private": "private"}),
    private=Values({False: 1}, others=6),
    access=Access.SESSION,
    tokens=True,
    appends={"create": Text.SETTING, "private": Text.EMPTY},
)
class CreateChat(msgspec.Struct, frozen=True, array_like=True, omit_defaults=True, tag=2):
    actor: int
    txn_id: str
    name: str
    proposed_id: int = 0
    private: bool = False


@declare(
    2,
    replies.ChatCreated | replies.ChatFound,
    Route("PUT /v1/users/{user_id}/chat"),
    access=Access.SESSION,
    tokens=True,
    appends={"direct": Text.USER_ID},
)
class OpenDirect(msgspec.Struct, frozen=True, array_like=True, tag=62):
    """Find or create the direct (one-to-one) chat between the calling user, ``actor``, and another user."""

    actor: int
    txn_id: str
    user_id: int
    proposed_id: int = 0


@declare(
    1,
    replies.Posted | replies.Unchanged,
    Route("PUT /v1/chats/{chat_id}/members/me"),
    access=Access.USER,
    tokens=True,
    appends={"join": Text.EMPTY},
    rules=(6, 10),
)
class Join(msgspec.Struct, frozen=True, array_like=True, tag=3):
    actor: int
    chat_id: int
    txn_id: str
    proposed_id: int = 0


@declare(
    1,
    replies.Posted | replies.Unchanged,
    Route("DELETE /v1/chats/{chat_id}/members/me"),
    access=Access.USER,
    tokens=True,
    appends={"leave": Text.EMPTY},
    rules=(6, 10),
)
class Leave(msgspec.Struct, frozen=True, array_like=True, tag=4):
    actor: int
    chat_id: int
    txn_id: str
    proposed_id: int = 0


@declare(
    1,
    replies.Posted,
    Route("PUT /v1/chats/{chat_id}/messages/{txn_id}", {"text": "text"}),
    access=Access.MEMBER,
    tokens=True,
    appends={"text": Text.WRITTEN},
)
class Send(msgspec.Struct, frozen=True, array_like=True, tag=5):
    actor: int
    chat_id: int
    txn_id: str
    text: str
    proposed_id: int = 0


DEFAULT_BOT = "webhook"
"""The label of a bot's message if its token has none, or if its text was erased."""


@declare(8, replies.Posted, internal=True, access=Access.MEMBER, tokens=True, appends={"text": Text.WRITTEN}, rules=())
class SendAsBot(msgspec.Struct, frozen=True, array_like=True, tag=130):
    """Send a text under the label of the calling webhook. For retries, it is the ``Send`` with the same fields."""

    actor: int
    chat_id: int
    txn_id: str
    text: str
    proposed_id: int = 0


@declare(
    2,
    replies.Posted,
    Route("DELETE /v1/chats/{chat_id}/messages-by-seq/{seq}", when=("kind", "delete")),
    Route("PUT /v1/chats/{chat_id}/messages/{txn_id}", {"text": "remark", "kind": "kind", "about": "seq"}),
    kind=Values({"reply": 2, "edit": 2, "delete": 2, "react": 2}),
    access=Access.MEMBER,
    tokens=True,
    appends={"reply": Text.WRITTEN, "edit": Text.WRITTEN, "delete": Text.EMPTY, "react": Text.WRITTEN},
    rules_by_kind={"delete": (5, 6, 7)},
)
class SendAbout(msgspec.Struct, frozen=True, array_like=True, tag=26):
    actor: int
    chat_id: int
    txn_id: str
    kind: str  # one of ABOUT
    seq: int  # of the message that it refers to
    remark: str  # the reply, the new text, nothing, or the reaction
    proposed_id: int = 0

    @property
    def text(self) -> str:
        """The text to store: the referenced message's sequence number, a space, and the reply, edit or reaction."""
        return f"{self.seq} {self.remark}"


@declare(
    2,
    replies.Posted | replies.Unchanged,
    Route("PUT /v1/chats/{chat_id}/private"),
    access=Access.MEMBER,
    tokens=True,
    appends={"private": Text.EMPTY},
    rules=(5, 6),
)
class MakePrivate(msgspec.Struct, frozen=True, array_like=True, tag=27):
    """Admit only the owner and invited users from now on. Owner and moderators only."""

    actor: int
    chat_id: int
    txn_id: str
    proposed_id: int = 0


@declare(
    2,
    replies.Posted,
    Route("PUT /v1/chats/{chat_id}/invitations/{user_id}"),
    access=Access.MEMBER,
    tokens=True,
    appends={"invite": Text.USER_ID},
    rules=(6, 7),
)
class Invite(msgspec.Struct, frozen=True, array_like=True, tag=28):
    actor: int
    chat_id: int
    txn_id: str
    user_id: int
    proposed_id: int = 0


@declare(
    6,
    replies.Posted | replies.Unchanged,
    Route("DELETE /v1/users/me/invitations/{chat_id}"),
    access=Access.USER,
    tokens=True,
    appends={"decline": Text.EMPTY},
    rules=(6,),
)
class Decline(msgspec.Struct, frozen=True, array_like=True, tag=63):
    """Decline the calling user's pending invitation to a chat."""

    actor: int
    chat_id: int
    txn_id: str
    proposed_id: int = 0


ROLES = ("moderator", "member", "owner")
"""The kinds of ``Manage`` that assign a role. Only the owner may use them, and "owner" transfers the chat."""

MANAGE = ("remove", "uninvite", *ROLES, "ban", "unban")
"""The kinds of ``Manage``: a removal, a revoked invitation, a new role, a ban or its end."""


@declare(
    2,
    replies.Posted | replies.Unchanged,
    Route("DELETE /v1/chats/{chat_id}/invitations/{user_id}", when=("kind", "uninvite")),
    Route("PUT /v1/chats/{chat_id}/members/{user_id}/role", {"role": "kind"}, when=("kind", *ROLES)),
    Route("PUT /v1/chats/{chat_id}/bans/{user_id}", when=("kind", "ban")),
    Route("DELETE /v1/chats/{chat_id}/bans/{user_id}", when=("kind", "unban")),
    Route("DELETE /v1/chats/{chat_id}/members/{user_id}", when=("kind", "remove")),
    kind=Values({"remove": 2, "uninvite": 2, "moderator": 2, "member": 2, "owner": 2, "ban": 6, "unban": 6}),
    access=Access.MEMBER,
    tokens=True,
    appends=dict.fromkeys(MANAGE, Text.USER_ID),
    rules=(6,),
    rules_by_kind={"remove": (6, 10, 11), "ban": (6, 7, 10), "unban": (6,)},
)
class Manage(msgspec.Struct, frozen=True, array_like=True, tag=60):
    """Remove a member, revoke an unused invitation, assign a role, or ban or unban a user. A member removed from a
    private chat needs a new invitation."""

    actor: int
    chat_id: int
    txn_id: str
    kind: str  # one of MANAGE
    user_id: int
    proposed_id: int = 0


DESCRIBE = ("name", "topic")
"""The kinds of ``Describe``, which sets a chat's name or topic."""


@declare(
    2,
    replies.Posted | replies.Unchanged,
    Route("PUT /v1/chats/{chat_id}/name", {"name": "text"}, when=("kind", "name")),
    Route("PUT /v1/chats/{chat_id}/topic", {"topic": "text"}, when=("kind", "topic")),
    kind=Values({"name": 2, "topic": 2}),
    access=Access.MEMBER,
    tokens=True,
    appends=dict.fromkeys(DESCRIBE, Text.SETTING),
    rules=(6,),
)
class Describe(msgspec.Struct, frozen=True, array_like=True, tag=61):
    actor: int
    chat_id: int
    txn_id: str
    kind: str  # one of DESCRIBE
    text: str
    proposed_id: int = 0


@declare(
    1,
    replies.Messages,
    Route("GET /v1/chats/{chat_id}/messages?after={after}&limit={limit}{options}"),
    access=Access.MEMBER,
    tokens=True,
    reads=Reads.BOUNDED | Reads.WITHIN_CHAT,
)
class ReadMessages(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """Read at most ``limit`` messages with ``seq > after``, oldest first."""

    actor: int
    chat_id: int
    after: int
    limit: int


@declare(
    1,
    replies.Members,
    Route("GET /v1/chats/{chat_id}/members{page}{options}"),
    access=Access.MEMBER,
    tokens=True,
    reads=Reads.PAGED | Reads.USUALLY_SMALL | Reads.WITHIN_CHAT,
)
class ListMembers(msgspec.Struct, frozen=True, array_like=True, tag=7):
    actor: int
    chat_id: int
    page: Page | None = None  # None: all of them


@declare(
    1,
    replies.Chats,
    Route("GET /v1/users/me/chats{page}{options}"),
    access=Access.USER,
    tokens=True,
    reads=Reads.PAGED | Reads.USUALLY_SMALL,
)
class ListChats(msgspec.Struct, frozen=True, array_like=True, tag=8):
    actor: int
    page: Page | None = None


@declare(
    1,
    replies.Users,
    Route("GET /v1/users?ids={user_ids}{options}"),
    access=Access.USER,
    tokens=True,
    reads=Reads.BOUNDED | Reads.WITHOUT_MESSAGES,
)
class LookUpUsers(msgspec.Struct, frozen=True, array_like=True, tag=9):
    """Look up users by id."""

    actor: int
    user_ids: tuple[int, ...]


@declare(
    1,
    replies.Users,
    Route("GET /v1/users?username={username}{options}"),
    access=Access.SESSION,
    tokens=True,
    reads=Reads.LOOKUP,
)
class FindUser(msgspec.Struct, frozen=True, array_like=True, tag=10):
    """Look up a user by name. Needs no caller id, so that a client that has lost its user id can recover it."""

    username: str


@declare(
    1,
    replies.Missed,
    Route("GET /v1/sync?since={position}", when=("only_chat", 0)),
    Route("GET /v1/sync?since={position}&chat={only_chat}"),
    access=Access.USER,
    tokens=True,
    reads=Reads.BOUNDED,
)
class CatchUp(msgspec.Struct, frozen=True, array_like=True, tag=40):
    """Read at most ``limit`` messages after the message id ``position`` from the calling user's chats, in log order."""

    actor: int
    position: int  # the id of the last message seen
    limit: int
    only_chat: int = 0  # 0: all chats of the actor
    cursor: replies.Cursor | None = None  # of the previous reply; not for clients
    listed: int = 0  # the reply lists the actor's chats with greater ids; not for clients


WriteOnChat: TypeAlias = (
    Join | Leave | MakePrivate | Invite | Decline | Manage | Describe | Send | SendAsBot | SendAbout
)
ChatWrite: TypeAlias = CreateUser | CreateChat | OpenDirect | WriteOnChat
ChatQuery: TypeAlias = ReadMessages | ListMembers | ListChats | LookUpUsers | FindUser | CatchUp
ChatCommand: TypeAlias = ChatWrite | ChatQuery
