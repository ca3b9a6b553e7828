"""Declares each chat command once: its fields, schema version, reply types, HTTP routes and traits.

The version gate, authorization, the scheduling of queries, the client's requests and the conformance check are derived
from these declarations. Class names, tags and field order are part of the log format and never change. A new field goes
last and has a default, so that older entries still decode.

*Schema versions.* During an upgrade, nodes of two releases apply the same log, so a leader proposes a command only if
every member knows its version. The type alone is not enough: an older node would decode an unknown ``kind``, or drop an
unknown field, and diverge without an error. A command's version is therefore the greatest of the versions of its type
and of its field values (``Values``). To add a write, a kind or a field, declare it with a new version from
``impl.runtime.formats``. Anything undeclared has the version ``UNKNOWN``, which every leader refuses. A released
version never changes: ``tests/released_commands.txt`` lists what each one contains.

A node that is far behind receives a snapshot instead of entries. If the rules of other commands depend on an addition,
the snapshot and database formats need new versions too (``impl.chat.store``).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from types import MappingProxyType, UnionType
from typing import Final, Literal, NamedTuple, TypeAlias, TypeVar, get_args

import msgspec

from impl.chat.commands import replies
from impl.chat.commands.traits import Access, Reads, Text
from impl.runtime import formats

SCHEMA_VERSION: Final = formats.CHAT_VERSIONS[formats.FORMAT].commands
"""The newest version that this release knows. Version 2 added accounts, sessions, private chats and messages about
other messages, version 3 batch entries, version 4 closed registration, version 5 step limits, version 6 bans,
pending invitations, muting and password reset codes, version 7 offered claims, clock corrections, narrow token
scopes and the rules of ``RULES_V7``, and version 8 files."""

UNKNOWN: Final = SCHEMA_VERSION + 1
"""The version of anything that no release knows."""

STEPS_SINCE: Final = formats.CHAT_VERSIONS[3].commands
"""The schema version that introduced ``WriteInSteps``."""

RULES_V6: Final = formats.CHAT_VERSIONS[5].commands
"""The schema version that changed the rules of membership; see ``spec.chat.old_rules``."""

RULES_V7: Final = formats.CHAT_VERSIONS[6].commands
"""The schema version since which a ban withdraws invitations, a demotion ends reset codes, and deleting another user's
message takes a higher role."""

RULES_VERSIONS: Final = (STEPS_SINCE, RULES_V6, RULES_V7)
"""The schema versions that changed what existing writes do."""

MessageKind: TypeAlias = (
    Literal["create", "direct", "join", "leave", "private", "text", "name", "topic"]
    | Literal["invite", "remove", "uninvite", "moderator", "member", "owner", "ban", "unban", "decline"]
    | Literal["reply", "edit", "delete", "react"]
)
"""The kinds of messages that commands append: about the chat, about a user, or about another message."""


class Values(NamedTuple):
    """Maps each value of a command's field to the schema version that introduced it.

    ``Values({"reply": 2, "pin": 5})`` describes a field with a fixed set of values, and ``Values({0: 1}, others=5)`` a
    field that version 5 added with the default 0.
    """

    since: Mapping[object, int]
    others: int = UNKNOWN


class Route(NamedTuple):
    """A template of the HTTP request for a command, which ``impl.client.requests`` fills with the command's fields."""

    template: str
    """The method and the path, with field names in braces. ``{page}`` expands to the paging parameters, ``{options}``
    to the consistency parameter unless it is the default, and ``{consistency}`` to the value of that parameter."""
    body: Mapping[str, str] | None = None
    """The field for each key of the JSON body. None if there is no body, or if the server derives the fields from it,
    as it derives a hash from a password."""
    when: tuple[object, ...] = ()
    """A field name, followed by the values for which this route applies. The first route that applies is used."""


class Declaration(NamedTuple):
    """The metadata of a command type. A trait that ``_declare`` is not given has its safe value."""

    since: int  # the first schema version that knows the type
    replies: tuple[type, ...]  # besides ``Rejected``
    routes: tuple[Route, ...]
    internal: bool  # only nodes issue the command, so it has no route
    values: dict[str, Values]  # by name, for the fields whose values have their own versions
    is_write: bool
    access: Access
    tokens: bool  # API tokens may send it. A write needs the scope ``write``
    appends: Mapping[str, Text]  # the kinds of messages that it appends to a chat
    reads: Reads  # of a query
    rules: tuple[int, ...]
    """Those of ``RULES_VERSIONS`` that affect a write: by default, all up to ``since``. Its log entry names the newest
    of them that every member knows."""
    rules_by_kind: Mapping[str, tuple[int, ...]]
    """Replaces ``rules`` for some values of the field ``kind``. By default, a kind that is newer than its command has
    all rules up to its own version."""


DECLARATIONS: Final[dict[type, Declaration]] = {}

_NAMES_BY_TAG: Final[dict[object, str]] = {
    22: "WriteInSession",
    23: "QueryInSession",
    41: "WithinBudget",
    42: "WriteInSteps",
}
"""The tags in use, beginning with those of the wrappers."""

_Type = TypeVar("_Type", bound=type[msgspec.Struct])


def _rules_up_to(since: int) -> tuple[int, ...]:
    return tuple(version for version in RULES_VERSIONS if version <= since)


def _declare(
    since: int,
    reply: type | UnionType,
    *routes: Route,
    access: Access,
    internal: bool = False,
    tokens: bool = False,
    appends: Mapping[str, Text] = MappingProxyType({}),
    reads: Reads = Reads.ANYTHING,
    rules: tuple[int, ...] | None = None,
    rules_by_kind: Mapping[str, tuple[int, ...]] = MappingProxyType({}),
    **values: Values,
) -> Callable[[_Type], _Type]:
    """Return a class decorator that adds a command to ``DECLARATIONS``. ``reply`` is a type or a union."""
    kinds = values["kind"].since if "kind" in values else {}
    rules_of_later_kinds = {str(kind): _rules_up_to(version) for kind, version in kinds.items() if version > since}

    def add(kind: _Type) -> _Type:
        name = kind.__name__
        fields = kind.__struct_fields__
        tag = kind.__struct_config__.tag
        if tag in _NAMES_BY_TAG:
            raise TypeError(f"{name} and {_NAMES_BY_TAG[tag]} both have the tag {tag}: give the new one another")
        if unknown := values.keys() - fields:
            raise TypeError(f"{min(unknown)} is neither a trait nor a field of {name}")
        if access is Access.MEMBER and "chat_id" not in fields:
            raise TypeError(f"{name} is only for members, so it needs the field chat_id")

        _NAMES_BY_TAG[tag] = name
        DECLARATIONS[kind] = Declaration(
            since=since,
            replies=get_args(reply) if isinstance(reply, UnionType) else (reply,),
            routes=routes,
            internal=internal,
            values=values,
            is_write="proposed_id" in fields,
            access=access,
            tokens=tokens,
            appends=appends,
            reads=reads,
            rules=_rules_up_to(since) if rules is None else rules,
            rules_by_kind={**rules_of_later_kinds, **rules_by_kind},
        )
        return kind

    return add


def commands_where(condition: Callable[[Declaration], bool]) -> frozenset[type]:
    """Return the command types whose declarations meet a condition."""
    return frozenset(kind for kind, declared in DECLARATIONS.items() if condition(declared))


# --- users and chats --------------------------------------------------------------------------------------------


@_declare(1, replies.UserCreated, Route("POST /v1/users", {"username": "username"}), access=Access.SESSION)
class CreateUser(msgspec.Struct, frozen=True, array_like=True, tag=1):
    txn_id: str
    username: str
    proposed_id: int = 0


@_declare(
    1,
    replies.ChatCreated,
    Route("POST /v1/chats", {"name": "name", "is_private": "private"}, when=("private", True)),
    Route("POST /v1/chats", {"name": "name"}),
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


@_declare(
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


@_declare(
    1,
    replies.Posted | replies.Unchanged,
    Route("PUT /v1/chats/{chat_id}/members/me"),
    access=Access.USER,
    tokens=True,
    appends={"join": Text.EMPTY},
    rules=(6,),
)
class Join(msgspec.Struct, frozen=True, array_like=True, tag=3):
    actor: int
    chat_id: int
    txn_id: str
    proposed_id: int = 0


@_declare(
    1,
    replies.Posted | replies.Unchanged,
    Route("DELETE /v1/chats/{chat_id}/members/me"),
    access=Access.USER,
    tokens=True,
    appends={"leave": Text.EMPTY},
    rules=(6,),
)
class Leave(msgspec.Struct, frozen=True, array_like=True, tag=4):
    actor: int
    chat_id: int
    txn_id: str
    proposed_id: int = 0


@_declare(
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


@_declare(
    2,
    replies.Posted,
    Route("DELETE /v1/chats/{chat_id}/messages/{seq}", when=("kind", "delete")),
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


@_declare(
    2,
    replies.Posted | replies.Unchanged,
    Route("PUT /v1/chats/{chat_id}/private"),
    access=Access.MEMBER,
    tokens=True,
    appends={"private": Text.EMPTY},
    rules=(5, 6),
)
class MakePrivate(msgspec.Struct, frozen=True, array_like=True, tag=27):
    """Admit only invited users from now on; the owner and current members may rejoin. Owner and moderators only."""

    actor: int
    chat_id: int
    txn_id: str
    proposed_id: int = 0


@_declare(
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


@_declare(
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


@_declare(
    2,
    replies.Posted | replies.Unchanged,
    Route("DELETE /v1/chats/{chat_id}/invitations/{user_id}", when=("kind", "uninvite")),
    Route("PUT /v1/chats/{chat_id}/members/{user_id}/role", {"role": "kind"}, when=("kind", *ROLES)),
    Route("PUT /v1/chats/{chat_id}/bans/{user_id}", when=("kind", "ban")),
    Route("DELETE /v1/chats/{chat_id}/bans/{user_id}", when=("kind", "unban")),
    Route("DELETE /v1/chats/{chat_id}/members/{user_id}"),
    kind=Values({"remove": 2, "uninvite": 2, "moderator": 2, "member": 2, "owner": 2, "ban": 6, "unban": 6}),
    access=Access.MEMBER,
    tokens=True,
    appends=dict.fromkeys(MANAGE, Text.USER_ID),
    rules=(6,),
    rules_by_kind={"ban": (6, 7), "unban": (6,)},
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


@_declare(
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


@_declare(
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


class Page(msgspec.Struct, frozen=True, array_like=True):
    """Selects one page of a list that is ordered by id: at most ``limit`` items with ids above ``after``."""

    after: int
    limit: int


@_declare(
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


@_declare(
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


@_declare(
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


@_declare(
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


@_declare(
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


WriteOnChat: TypeAlias = Join | Leave | MakePrivate | Invite | Decline | Manage | Describe | Send | SendAbout
ChatWrite: TypeAlias = CreateUser | CreateChat | OpenDirect | WriteOnChat
ChatQuery: TypeAlias = ReadMessages | ListMembers | ListChats | LookUpUsers | FindUser | CatchUp
ChatCommand: TypeAlias = ChatWrite | ChatQuery

# --- accounts, sessions and erasure -----------------------------------------------------------------------------


@_declare(2, replies.UserCreated, Route("POST /v1/users"), access=Access.ANYONE)
class Register(msgspec.Struct, frozen=True, array_like=True, tag=11):
    """Create a user with a password. A retry does not change the password."""

    txn_id: str
    username: str
    password: str
    proposed_id: int = 0


@_declare(2, replies.SessionOpened, Route("POST /v1/sessions"), access=Access.ANYONE)
class LogIn(msgspec.Struct, frozen=True, array_like=True, tag=12):
    """Open a session for a user whose password has been verified."""

    user_id: int
    password: str  # the hash that it was checked against
    secret: str  # a digest of the token's secret
    label: str
    proposed_id: int = 0


NARROW_SCOPES = ("post", "webhook")
"""The scopes of API tokens that allow only some writes."""


@_declare(
    2,
    replies.SessionOpened,
    Route("POST /v1/tokens"),
    scope=Values({"": 2, "post": 7, "webhook": 7}),
    access=Access.USER,
)
class MakeToken(msgspec.Struct, frozen=True, array_like=True, omit_defaults=True, tag=30):
    """Create an API token: a session with a limited scope, for a program."""

    actor: int
    secret: str  # a digest of the token's secret
    label: str
    may_write: bool
    only_chat: int  # 0: all chats of the actor
    lasts_ms: int  # 0: no expiry
    proposed_id: int = 0
    scope: str = ""  # one of NARROW_SCOPES; empty: ``may_write`` decides


@_declare(2, replies.Done, internal=True, access=Access.ANYONE)
class UseSession(msgspec.Struct, frozen=True, array_like=True, tag=13):
    """Mark a session as recently used, so that it does not expire while it sends only queries."""

    session_id: int
    proposed_id: int = 0


@_declare(7, replies.Done, internal=True, access=Access.ANYONE, rules=())
class CorrectClock(msgspec.Struct, frozen=True, array_like=True, tag=90):
    """Record how far the time in stamps is ahead of the true time from now on (``impl.chat.node.id_clock``)."""

    ahead_ms: int
    skip_to_ms: int = 0  # the time from the stamp to this one does not count as log time
    proposed_id: int = 0


@_declare(2, replies.Done, Route("PUT /v1/users/me/password"), access=Access.USER)
class SetPassword(msgspec.Struct, frozen=True, array_like=True, tag=14):
    """Change the calling user's password and end that user's other login sessions."""

    actor: int
    before: str  # the hash that the old password was checked against; empty if there is none
    password: str
    proposed_id: int = 0


@_declare(2, replies.Done, Route("PUT /v1/users/{user_id}/password"), access=Access.SESSION)
class ResetPassword(msgspec.Struct, frozen=True, array_like=True, tag=29):
    """Set a user's password and end all of that user's sessions. Administrators only."""

    actor: int
    user_id: int
    password: str
    proposed_id: int = 0


@_declare(6, replies.Done, Route("POST /v1/users/{user_id}/password-reset"), access=Access.SESSION, rules=(7,))
class IssueResetCode(msgspec.Struct, frozen=True, array_like=True, tag=80):
    """Give a user a one-time code for setting a new password, in place of any earlier one. Administrators only."""

    actor: int
    user_id: int
    secret: str  # a digest of the code
    proposed_id: int = 0


@_declare(6, replies.Done, Route("POST /v1/password-resets"), access=Access.ANYONE, rules=())
class RedeemResetCode(msgspec.Struct, frozen=True, array_like=True, tag=81):
    """Set a user's password with a reset code, and end all of that user's sessions."""

    username: str
    secret: str  # a digest of the code
    password: str
    proposed_id: int = 0


@_declare(2, replies.Done, Route("PUT /v1/users/{user_id}/closed"), access=Access.USER, rules=(5, 7))
class CloseAccount(msgspec.Struct, frozen=True, array_like=True, tag=36):
    """Close a user account. Users may close their own; administrators may close any."""

    actor: int
    user_id: int
    password: str  # the hash that the actor's password was checked against; ignored for the account of another user
    proposed_id: int = 0


@_declare(2, replies.Done | replies.DoneInPart, Route("DELETE /v1/chats/{chat_id}"), access=Access.USER, rules=(5, 6))
class DeleteChat(msgspec.Struct, frozen=True, array_like=True, tag=37):
    """Delete a chat; repeat while the reply is ``DoneInPart``. Only the chat's owner and administrators may do so."""

    actor: int
    chat_id: int
    proposed_id: int = 0


@_declare(
    2,
    replies.Done | replies.DoneInPart,
    Route("DELETE /v1/users/me/messages", when=("user_id", 0)),
    Route("DELETE /v1/users/{user_id}/messages"),
    access=Access.USER,
    rules=(5, 6),
)
class ForgetTexts(msgspec.Struct, frozen=True, array_like=True, tag=38):
    """Erase the texts of a user's messages after the message id ``after``; repeat while the reply is ``DoneInPart``.
    Only that user and administrators may do so."""

    actor: int
    user_id: int
    after: int  # 0: from the beginning
    proposed_id: int = 0


@_declare(2, replies.Done, Route("DELETE /v1/sessions/{session_id}"), access=Access.USER)
class EndSession(msgspec.Struct, frozen=True, array_like=True, tag=15):
    """End one of the calling user's own login sessions."""

    actor: int
    session_id: int
    proposed_id: int = 0


@_declare(2, replies.Done, Route("DELETE /v1/sessions"), access=Access.USER)
class EndOtherSessions(msgspec.Struct, frozen=True, array_like=True, tag=16):
    """End all of the calling user's login sessions except the session that sends this command."""

    actor: int
    proposed_id: int = 0


@_declare(
    2,
    replies.Done,
    Route("DELETE /v1/administrators/{user_id}", when=("is_one", False)),
    Route("PUT /v1/administrators/{user_id}"),
    access=Access.SESSION,
    rules=(7,),
)
class SetAdministrator(msgspec.Struct, frozen=True, array_like=True, tag=17):
    """Grant or revoke the administrator role."""

    actor: int  # an administrator, or any user while login is not required
    user_id: int
    is_one: bool
    proposed_id: int = 0


@_declare(
    4,
    replies.Done,
    Route("PUT /v1/registration/closed", when=("is_open", False)),
    Route("DELETE /v1/registration/closed"),
    access=Access.SESSION,
)
class SetRegistration(msgspec.Struct, frozen=True, array_like=True, tag=39):
    """Close or reopen registration. Administrators only; they can always register users."""

    actor: int
    is_open: bool
    proposed_id: int = 0


@_declare(2, replies.Done, internal=True, access=Access.ANYONE)
class AskForSessions(msgspec.Struct, frozen=True, array_like=True, tag=24):
    """Make login mandatory. This is the first command of a new cluster that other hosts can reach."""

    claim: str  # a digest of the secret that makes the first administrator
    proposed_id: int = 0


@_declare(7, replies.Done, internal=True, access=Access.ANYONE, rules=())
class OfferClaim(msgspec.Struct, frozen=True, array_like=True, tag=95):
    """Add a claim whose secret a node keeps on its disk."""

    claim: str  # a digest of the secret
    is_requested: bool  # by an operator: it revokes all other claims. Otherwise the cluster must still be unclaimed
    proposed_id: int = 0


@_declare(2, replies.Done, Route("POST /v1/administrators"), access=Access.USER)
class ClaimAdministration(msgspec.Struct, frozen=True, array_like=True, tag=25):
    """Make the calling user an administrator, if ``claim`` is the digest of a node's claim secret."""

    actor: int
    claim: str
    proposed_id: int = 0


@_declare(2, replies.Account, internal=True, access=Access.ANYONE, reads=Reads.LOOKUP)
class FindAccount(msgspec.Struct, frozen=True, array_like=True, tag=18):
    """Look up an account and its password hash by username."""

    username: str


@_declare(2, replies.Sessions, internal=True, access=Access.ANYONE, reads=Reads.LOOKUP)
class FindSession(msgspec.Struct, frozen=True, array_like=True, tag=19):
    """Look up a session and the digest of its token."""

    session_id: int


@_declare(2, replies.Sessions, Route("GET /v1/sessions{page}"), access=Access.SESSION, reads=Reads.LOOKUP)
class ListSessions(msgspec.Struct, frozen=True, array_like=True, tag=20):
    """List the calling user's login sessions."""

    actor: int


@_declare(6, replies.Registration, Route("GET /v1/registration"), access=Access.ANYONE, reads=Reads.LOOKUP)
class FindRegistration(msgspec.Struct, frozen=True, array_like=True, tag=82):
    """Look up whether anyone may register."""


@_declare(2, replies.Done, internal=True, access=Access.SESSION, reads=Reads.LOOKUP)
class MayOperate(msgspec.Struct, frozen=True, array_like=True, tag=21):
    """Check that the calling user may change cluster membership and take backups."""

    actor: int


AccountWrite: TypeAlias = (
    Register
    | LogIn
    | MakeToken
    | UseSession
    | CorrectClock
    | SetPassword
    | ResetPassword
    | IssueResetCode
    | RedeemResetCode
    | CloseAccount
    | DeleteChat
    | ForgetTexts
    | EndSession
    | EndOtherSessions
    | SetAdministrator
    | SetRegistration
    | AskForSessions
    | OfferClaim
    | ClaimAdministration
)
AccountQuery: TypeAlias = FindAccount | FindSession | ListSessions | FindRegistration | MayOperate

# --- per-user views ---------------------------------------------------------------------------------------------


@_declare(
    2, replies.MarkerMoved, Route("PUT /v1/chats/{chat_id}/marker", {"read": "seq"}), access=Access.MEMBER, tokens=True
)
class MoveMarker(msgspec.Struct, frozen=True, array_like=True, tag=50):
    """Mark a chat as read by the calling user up to the message with the sequence number ``seq``."""

    actor: int
    chat_id: int
    seq: int
    proposed_id: int = 0


@_declare(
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


@_declare(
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


@_declare(6, replies.OwnTexts, internal=True, access=Access.USER, tokens=True, reads=Reads.BOUNDED)
class ListOwnTexts(msgspec.Struct, frozen=True, array_like=True, tag=85):
    """List the calling user's undeleted texts, replies, edits and reactions, even in chats that the user has left."""

    actor: int
    page: Page  # by message id


@_declare(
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


@_declare(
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


@_declare(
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


@_declare(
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


@_declare(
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


@_declare(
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


@_declare(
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


@_declare(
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


@_declare(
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


@_declare(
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


@_declare(
    2, replies.Granted, Route("PUT /v1/users/me/profile", {"name": "name", "about": "about"}), access=Access.SESSION
)
class SetProfile(msgspec.Struct, frozen=True, array_like=True, tag=53):
    """Set the calling user's display name and bio."""

    actor: int
    name: str
    about: str
    proposed_id: int = 0


@_declare(2, replies.Granted, internal=True, access=Access.USER, tokens=True, reads=Reads.LOOKUP)
class MaySearch(msgspec.Struct, frozen=True, array_like=True, tag=56):
    """Check that the calling user is authorized to search messages."""

    actor: int


PersonalWrite: TypeAlias = MoveMarker | SetMuted | SetProfile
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

# --- directories ------------------------------------------------------------------------------------------------


@_declare(
    6,
    replies.OpenChats,
    Route("GET /v1/directory/chats{page}{options}"),
    access=Access.USER,
    tokens=True,
    reads=Reads.BOUNDED,
)
class ListOpenChats(msgspec.Struct, frozen=True, array_like=True, tag=86):
    """List the chats that are neither private nor direct."""

    actor: int
    page: Page


@_declare(
    6,
    replies.Users,
    Route("GET /v1/directory/users?prefix={prefix}&after={after}&limit={limit}{options}"),
    access=Access.USER,
    tokens=True,
    reads=Reads.BOUNDED,
)
class ListUsers(msgspec.Struct, frozen=True, array_like=True, tag=87):
    """List at most ``limit`` users whose usernames begin with ``prefix`` and sort after ``after``, in that order."""

    actor: int
    prefix: str
    after: str
    limit: int


@_declare(
    6,
    replies.Members,
    Route("GET /v1/administrators{page}{options}"),
    access=Access.USER,
    tokens=True,
    reads=Reads.BOUNDED,
)
class ListAdministrators(msgspec.Struct, frozen=True, array_like=True, tag=88):
    actor: int
    page: Page


DirectoryQuery: TypeAlias = ListOpenChats | ListUsers | ListAdministrators

# --- files ------------------------------------------------------------------------------------------------------

CHUNK_BYTES: Final = 65536
"""The length of every chunk of a file but the last."""

MAX_FILES: Final = 10
"""The most files in one message."""

MAX_UPLOADS: Final = 50
"""The most uploads of one user. A file is an *upload* until a message names it."""

UPLOAD_LIFETIME_MS: Final = 24 * 60 * 60 * 1000
"""The log time after which ``ExpireUploads`` drops an upload."""

STALE_UPLOAD_MS: Final = 10 * 60 * 1000
"""The log time after which an upload gives way to a new one, if its user has ``MAX_UPLOADS``."""

MAX_REMOVALS: Final = 100
"""The most files in one ``RemoveFiles``."""


@_declare(
    8,
    replies.UploadBegun,
    Route("POST /v1/chats/{chat_id}/files", {"name": "name", "size": "size"}),
    access=Access.MEMBER,
    tokens=True,
    rules=(),
)
class BeginUpload(msgspec.Struct, frozen=True, array_like=True, tag=120):
    """Reserve an id and a share of the cluster's quota for a file of ``size`` bytes."""

    actor: int
    chat_id: int
    txn_id: str
    name: str
    size: int
    quota_bytes: int = 0  # set by the leader; 0 refuses the file
    proposed_id: int = 0


@_declare(
    8,
    replies.Granted,
    Route("PUT /v1/chats/{chat_id}/files/{file_id}/chunks/{number}"),
    access=Access.MEMBER,
    tokens=True,
    rules=(),
)
class PutChunk(msgspec.Struct, frozen=True, array_like=True, tag=121):
    """Store one chunk of the calling user's upload. Chunks may arrive in any order, and more than once."""

    actor: int
    chat_id: int
    file_id: int
    number: int  # from 0
    data: bytes
    proposed_id: int = 0


@_declare(
    8,
    replies.Posted,
    Route("PUT /v1/chats/{chat_id}/messages/{txn_id}", {"text": "text", "files": "file_ids"}, when=("about", 0)),
    Route(
        "PUT /v1/chats/{chat_id}/messages/{txn_id}",
        {"text": "text", "kind": "kind", "about": "about", "files": "file_ids"},
    ),
    access=Access.MEMBER,
    tokens=True,
    appends={"text": Text.WRITTEN, "reply": Text.WRITTEN},
    rules=(),
)
class SendFiles(msgspec.Struct, frozen=True, array_like=True, tag=122):
    """Send a text or a reply with complete uploads of the calling user."""

    actor: int
    chat_id: int
    txn_id: str
    text: str  # if empty, the message gets the names of the files, one per line
    file_ids: tuple[int, ...]
    about: int = 0  # the sequence number of the message to reply to; 0 for a text
    proposed_id: int = 0

    @property
    def kind(self) -> str:
        """The kind of the message."""
        return "reply" if self.about else "text"


@_declare(
    8, replies.Granted, Route("DELETE /v1/chats/{chat_id}/files/{file_id}"), access=Access.MEMBER, tokens=True, rules=()
)
class CancelUpload(msgspec.Struct, frozen=True, array_like=True, tag=123):
    """Drop an upload of the calling user, if it exists."""

    actor: int
    chat_id: int
    file_id: int
    proposed_id: int = 0


@_declare(8, replies.Done, Route("DELETE /v1/files?ids={file_ids}"), access=Access.SESSION, rules=())
class RemoveFiles(msgspec.Struct, frozen=True, array_like=True, tag=124):
    """Drop uploads, and erase the bytes of sent files, which their messages still list. Operators only."""

    actor: int
    file_ids: tuple[int, ...]
    proposed_id: int = 0


@_declare(8, replies.Done | replies.DoneInPart, internal=True, access=Access.ANYONE, rules=(5,))
class ExpireUploads(msgspec.Struct, frozen=True, array_like=True, tag=125):
    """Drop the uploads that began at least ``UPLOAD_LIFETIME_MS`` ago; repeat while the reply is ``DoneInPart``."""

    proposed_id: int = 0


@_declare(
    8,
    replies.Chunk,
    Route("GET /v1/chats/{chat_id}/files/{file_id}"),
    access=Access.MEMBER,
    tokens=True,
    reads=Reads.BOUNDED,
)
class ReadChunk(msgspec.Struct, frozen=True, array_like=True, tag=126):
    """Read one chunk of a file that a message of the chat has. Chunk 0 of an empty file is empty."""

    actor: int
    chat_id: int
    file_id: int
    number: int


@_declare(8, replies.FileUsage, Route("GET /v1/files/usage"), access=Access.USER, tokens=True, reads=Reads.LOOKUP)
class FindFileUsage(msgspec.Struct, frozen=True, array_like=True, tag=127):
    """Look up how much of the cluster's quota is in use."""

    actor: int


@_declare(
    8,
    replies.StoredFiles,
    Route("GET /v1/files{page}{options}"),
    access=Access.SESSION,
    reads=Reads.BOUNDED | Reads.PAGED | Reads.WITHOUT_MESSAGES,
)
class ListFiles(msgspec.Struct, frozen=True, array_like=True, tag=128):
    """List the uploads and files that use the cluster's quota. Operators only."""

    actor: int
    page: Page


FileTransaction: TypeAlias = BeginUpload | SendFiles
FileWrite: TypeAlias = PutChunk | CancelUpload | RemoveFiles | ExpireUploads
FileQuery: TypeAlias = ReadChunk | FindFileUsage | ListFiles

# --- plug-in state machine --------------------------------------------------------------------------------------


@_declare(
    2,
    replies.CustomReply | replies.CustomError,
    Route("POST /v1/state-machine/commands"),
    access=Access.SESSION,
    tokens=True,
)
class CustomCommand(msgspec.Struct, frozen=True, array_like=True, tag=70):
    """A command for the plug-in state machine."""

    actor: int  # 0: the request names no user
    txn_id: str
    command: str  # JSON
    proposed_id: int = 0


@_declare(
    2,
    replies.CustomReply | replies.CustomError,
    Route("POST /v1/state-machine/queries?consistency={consistency}"),
    access=Access.SESSION,
    tokens=True,
    reads=Reads.BOUNDED,
)
class CustomQuery(msgspec.Struct, frozen=True, array_like=True, tag=71):
    """A read-only query for the plug-in state machine."""

    actor: int
    query: str


@_declare(
    2,
    replies.CustomDigests,
    Route("GET /v1/state-machine/digests"),
    access=Access.SESSION,
    tokens=True,
    reads=Reads.BOUNDED,
)
class ListCustomDigests(msgspec.Struct, frozen=True, array_like=True, tag=72):
    """List this node's digests of the effects of recent plug-in commands, for comparison with other nodes."""


CustomQueries: TypeAlias = CustomQuery | ListCustomDigests
