"""The commands of the chat service in one table: all that the engines need to know of each.

How to add a command
--------------------
1. Specify it in ``spec.chat``: its class, its reply, and what it does in ``write`` or ``query``.
2. Add its row to ``COMMANDS``. For an edit of a message, say::

       Kind("edit", spec.Edit, About.CHAT, (spec.Posted,), (*OF_A_MEMBER, REUSED), appends="edit", text="text")

   If its entry changes who is a member, ``MEMBERSHIP`` needs a row for that kind of message too.
3. Let clients ask for it: a method and a weight in ``harness.chat.workloads.chat``.

No other module of this package has to change: histories are read and written by the types of the specification's fields
(``records``), and the effect of a command is always computed by the specification.

A chat is a log, and so is the directory of users. Its entries are written as messages of the kind ``user``.
"""

from __future__ import annotations

import enum
from collections.abc import Mapping
from typing import Any, NamedTuple, TypeAlias

from spec import chat as spec

DIRECTORY = -1
"""The key of the directory among the logs; chats have their ids, which are not negative."""

Scope: TypeAlias = tuple[int | str, ...]
"""The scope in which a transaction id is unique: ``spec.scope_of``."""


class About(enum.Enum):
    """The log that a command touches. Its reply tells the length of that log."""

    CHAT = "the chat that it names"
    NEW_CHAT = "the chat that it creates; the directory if it is refused"
    DIRECTORY = "the directory"
    OWN_CHATS = "the directory, and the chats of which the actor is a member"
    USERS = "users, whatever the length of the directory: checked beside the logs"


class Kind(NamedTuple):
    """One command.

    ``name``      its name in a history;
    ``appends``   the kind of the entry that it leaves in its log, unless the command has a ``kind``; empty for a query;
    ``text``      the field or property of the command that becomes the text of that entry;
    ``replies``   the types of its replies besides a refusal;
    ``refusals``  the reasons for which it may be refused;
    ``is_listed`` whether lists of chats show its text.
    """

    name: str
    command: type[Any]
    about: About
    replies: tuple[type, ...]
    refusals: tuple[str, ...] = ()
    appends: str = ""
    text: str = ""
    is_listed: bool = False


ON_A_CHAT = ("unknown-user", "unknown-chat")
OF_A_MEMBER = (*ON_A_CHAT, "not-a-member")
REUSED = "transaction-reused"

COMMANDS = (
    Kind(
        *("create_user", spec.CreateUser, About.DIRECTORY, (spec.UserCreated,), ("username-taken",)),
        appends="user",
        text="username",
    ),
    Kind(
        *("create_chat", spec.CreateChat, About.NEW_CHAT, (spec.ChatCreated,), ("unknown-user", REUSED)),
        appends="create",
        text="name",
    ),
    Kind(
        *("open_direct", spec.OpenDirect, About.NEW_CHAT, (spec.ChatCreated, spec.ChatFound)),
        ("unknown-user", "no-such-user", REUSED),
        appends="direct",
        text="text",
    ),
    Kind(
        *("join", spec.Join, About.CHAT, (spec.Posted, spec.Unchanged), (*ON_A_CHAT, "not-invited", REUSED)),
        appends="join",
    ),
    Kind(
        *("leave", spec.Leave, About.CHAT, (spec.Posted, spec.Unchanged), (*ON_A_CHAT, "not-allowed", REUSED)),
        appends="leave",
    ),
    Kind("send", spec.Send, About.CHAT, (spec.Posted,), (*OF_A_MEMBER, REUSED), appends="text", text="text"),
    Kind(
        *("make_private", spec.MakePrivate, About.CHAT, (spec.Posted, spec.Unchanged)),
        (*OF_A_MEMBER, "not-allowed", REUSED),
        appends="private",
    ),
    Kind(
        *("invite", spec.Invite, About.CHAT, (spec.Posted,), (*OF_A_MEMBER, "not-allowed", REUSED)),
        appends="invite",
        text="text",
    ),
    Kind(
        *("manage", spec.Manage, About.CHAT, (spec.Posted, spec.Unchanged)),
        (*OF_A_MEMBER, "not-allowed", "no-such-member", REUSED),
        appends="manage",
        text="text",
    ),
    Kind(
        *("describe", spec.Describe, About.CHAT, (spec.Posted, spec.Unchanged)),
        (*OF_A_MEMBER, "not-allowed", REUSED),
        appends="describe",
        text="text",
        is_listed=True,
    ),
    Kind(
        *("send_about", spec.SendAbout, About.CHAT, (spec.Posted,)),
        (*OF_A_MEMBER, "no-such-message", "not-the-author", "not-allowed", REUSED),
        appends="about",
        text="text",
    ),
    Kind("read", spec.ReadMessages, About.CHAT, (spec.Messages,), OF_A_MEMBER),
    Kind("list_members", spec.ListMembers, About.CHAT, (spec.Members,), OF_A_MEMBER),
    Kind("list_chats", spec.ListChats, About.OWN_CHATS, (spec.Chats,), ("unknown-user",)),
    Kind("look_up_users", spec.LookUpUsers, About.USERS, (spec.Users,), ("unknown-user",)),
    Kind("find_user", spec.FindUser, About.USERS, (spec.Users,)),
)

MEMBERSHIP: Mapping[str, tuple[bool | None, bool | None]] = {
    "create": (None, True),
    "direct": (None, True),
    "join": (False, True),
    "leave": (True, False),
    "remove": (True, False),
}
"""By kind of message: whether users whose membership it changes were members before, and whether they are afterwards.
The author of any other message is a member and stays one."""

CREATIONS = frozenset({"create", "direct"})
"""Kinds of the first message of a chat."""

NEW_ID: Mapping[type, str] = {spec.UserCreated: "user_id", spec.ChatCreated: "chat_id", spec.Posted: "message_id"}
"""By reply that acknowledges an entry: the field with the id of that entry."""

BY_NAME: Mapping[str, Kind] = {kind.name: kind for kind in COMMANDS}
BY_TYPE: Mapping[type, Kind] = {kind.command: kind for kind in COMMANDS}
OF_COMMANDS_WITH_A_KIND = frozenset({"about", "describe", "manage"})
MESSAGE_KINDS = frozenset(
    (*(kind.appends for kind in COMMANDS if kind.appends), *spec.ABOUT, *spec.MANAGE, *spec.DESCRIBE)
) - {"user", *OF_COMMANDS_WITH_A_KIND}
QUERIES = frozenset(kind.name for kind in COMMANDS if not kind.appends)


def name_of(command: spec.Command) -> str:
    return BY_TYPE[type(command)].name


def actor_of(command: spec.Command) -> int | None:
    return getattr(command, "actor", None)


def subject(command: spec.Command) -> int:
    """The log whose length a refusal, or the reply to a query, tells."""
    return getattr(command, "chat_id", DIRECTORY)


def subject_of(log: int) -> str:
    """The name of a log in sentences."""
    return "the directory" if log <= DIRECTORY else f"chat {log}"


def entry_of(command: spec.Command, seq: int = 0, message_id: int = 0) -> spec.Message:
    """The entry that a writing command leaves in its log."""
    kind = BY_TYPE[type(command)]
    text = getattr(command, kind.text) if kind.text else ""
    appended = getattr(command, "kind", kind.appends)
    return spec.Message(seq, message_id, appended, getattr(command, "actor", 0), command.txn_id, text)  # type: ignore[union-attr]


def scope_of_entry(log: int, entry: spec.Message) -> Scope:
    """The scope of the transaction that left an entry."""
    if log == DIRECTORY:
        return ("user", entry.text, entry.txn_id)
    return (spec.NEW_CHATS if entry.kind in CREATIONS else log, entry.author, entry.txn_id)


class Made(NamedTuple):
    """The place of an entry, and its id."""

    log: int
    seq: int
    message_id: int


def made_by(command: spec.Command, reply: spec.Reply | None) -> Made | None:
    """The entry that an operation left, as its reply tells."""
    if isinstance(reply, spec.Posted):
        return Made(subject(command), reply.seq, reply.message_id)
    if isinstance(reply, spec.UserCreated):
        return Made(DIRECTORY, reply.as_of, reply.user_id)
    return Made(reply.chat_id, 1, reply.chat_id) if isinstance(reply, spec.ChatCreated) else None


def is_refused(reply: spec.Reply | None, reason: str) -> bool:
    return isinstance(reply, spec.Rejected) and reply.reason == reason


def is_reuse(reply: spec.Reply | None) -> bool:
    """Whether an operation was told that its transaction had been used for something else."""
    return is_refused(reply, REUSED)


def changes_member(command: spec.Command, to: bool) -> bool:
    """Whether a command lets a user become a member of a chat (``to`` True), or stop being one."""
    kind = getattr(command, "kind", BY_TYPE[type(command)].appends)
    return MEMBERSHIP.get(kind, (None, None))[1] is to
