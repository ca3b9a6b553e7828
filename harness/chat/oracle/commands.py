"""The command table: how the commands of a history are recorded, and which log each one concerns.

The table is frozen. The oracle serves recorded runs and histories without a log, and the simulator's saved plans depend
on the workload that makes these commands. A new command or kind of message goes only into ``workloads/api_calls.py``
and, if it needs a particular state, a scenario. ``telegraft.harness.chat.replay`` then checks it in the order of the
log.

Each chat is a log, and so is the user directory, whose entries are represented as messages of the kind ``user``.
"""

import enum
from collections.abc import Mapping
from typing import Any, NamedTuple, TypeAlias, TypeGuard

from telegraft.spec import chat as spec

DIRECTORY = -1
"""The log key of the user directory. The key of a chat is its id."""

FIRST_RULES = 0
TODAYS_RULES = spec.RULES_V11
RULES_VERSIONS = (FIRST_RULES, spec.RULES_V6, spec.RULES_V7, spec.RULES_V10, TODAYS_RULES)
"""The versions of the rules (``spec/chat/old_rules.py``). A cluster adopts the next when all members know it, and
never goes back."""

HIDDEN_LENGTHS = 2
"""Stands for the first rules once no node of the first release is left. Only that told a chat's length to everyone."""

FIRST_WRITES = (spec.CreateUser, spec.CreateChat, spec.Join, spec.Leave, spec.Send)
"""The writes of the first release. Its nodes cannot get past the entry of any other."""

Scope: TypeAlias = tuple[int | str, ...]
"""Identifies a transaction: its id and the scope in which that is unique (``spec.scope_of``)."""


class Target(enum.Enum):
    """The log that a command accesses, and whose length its reply reports."""

    CHAT = "the chat that it names"
    NEW_CHAT = "the chat that it creates; the directory if it is rejected"
    DIRECTORY = "the directory"
    OWN_CHATS = "the directory, and the chats of which the actor is a member"
    USERS = "some users, and the length of the directory"


class CommandInfo(NamedTuple):
    """Describes one chat command for the history checker: the log it accesses, its replies and what it appends."""

    name: str  # in a history
    command: type[Any]
    target: Target
    replies: tuple[type, ...]  # other than ``Rejected``
    rejections: tuple[str, ...] = ()
    kinds: tuple[str, ...] = ()  # of the entry that it appends; if several, the command's ``kind`` selects one
    text: str = ""  # the attribute of the command that becomes the text of that entry


REUSED = "transaction-reused"
CLOSED = "registration-closed"
"""The only reason that depends on a setting, which no command of a history changes."""

NOT_FOUND = ("unknown-user", "unknown-chat")
MEMBER_READ = (*NOT_FOUND, "not-a-member")
MEMBER_WRITE = (*MEMBER_READ, REUSED)
PRIVILEGED = (*MEMBER_WRITE, "not-allowed")
POSTED = (spec.Posted,)
IDEMPOTENT = (spec.Posted, spec.Unchanged)

# The specification may gain kinds, but histories keep these.
MANAGE = ("remove", "uninvite", "moderator", "member", "owner", "ban", "unban")
DESCRIBE = ("name", "topic")
ABOUT = ("reply", "edit", "delete", "react")

# fmt: off
COMMANDS = (
    CommandInfo("create_user", spec.CreateUser, Target.DIRECTORY, (spec.UserCreated,), ("username-taken",),
                kinds=("user",), text="username"),
    CommandInfo("create_chat", spec.CreateChat, Target.NEW_CHAT, (spec.ChatCreated,), ("unknown-user", REUSED),
                kinds=("create",), text="name"),
    CommandInfo("open_direct", spec.OpenDirect, Target.NEW_CHAT, (spec.ChatCreated, spec.ChatFound),
                ("unknown-user", "no-such-user", REUSED), kinds=("direct",), text="text"),
    CommandInfo("join", spec.Join, Target.CHAT, IDEMPOTENT, (*NOT_FOUND, "not-invited", "banned", REUSED),
                kinds=("join",)),
    CommandInfo("leave", spec.Leave, Target.CHAT, IDEMPOTENT, (*NOT_FOUND, "not-allowed", REUSED), kinds=("leave",)),
    CommandInfo("send", spec.Send, Target.CHAT, POSTED, MEMBER_WRITE, kinds=("text",), text="text"),
    CommandInfo("make_private", spec.MakePrivate, Target.CHAT, IDEMPOTENT, PRIVILEGED, kinds=("private",)),
    CommandInfo("invite", spec.Invite, Target.CHAT, POSTED, (*PRIVILEGED, "banned"), kinds=("invite",), text="text"),
    CommandInfo("decline", spec.Decline, Target.CHAT, IDEMPOTENT, (*NOT_FOUND, REUSED), kinds=("decline",)),
    CommandInfo("manage", spec.Manage, Target.CHAT, IDEMPOTENT, (*PRIVILEGED, "no-such-member"),
                kinds=MANAGE, text="text"),
    CommandInfo("describe", spec.Describe, Target.CHAT, IDEMPOTENT, PRIVILEGED,
                kinds=DESCRIBE, text="text"),
    CommandInfo("send_about", spec.SendAbout, Target.CHAT, POSTED, (*PRIVILEGED, "no-such-message", "not-the-author"),
                kinds=ABOUT, text="text"),
    CommandInfo("read", spec.ReadMessages, Target.CHAT, (spec.Messages,), MEMBER_READ),
    CommandInfo("list_members", spec.ListMembers, Target.CHAT, (spec.Members,), MEMBER_READ),
    CommandInfo("list_chats", spec.ListChats, Target.OWN_CHATS, (spec.Chats,), ("unknown-user",)),
    CommandInfo("look_up_users", spec.LookUpUsers, Target.USERS, (spec.Users,), ("unknown-user",)),
    CommandInfo("find_user", spec.FindUser, Target.USERS, (spec.Users,)),
)
# fmt: on


NEW_ID: Mapping[type, str] = {spec.UserCreated: "user_id", spec.ChatCreated: "chat_id", spec.Posted: "message_id"}
"""For each reply type that acknowledges an entry, the field with the id of that entry."""

BY_NAME: Mapping[str, CommandInfo] = {info.name: info for info in COMMANDS}
BY_TYPE: Mapping[type, CommandInfo] = {info.command: info for info in COMMANDS}
REPLY_TYPES = (*dict.fromkeys(reply for info in COMMANDS for reply in info.replies), spec.Rejected)
QUERIES = frozenset(info.name for info in COMMANDS if not info.kinds)
CREATIONS = frozenset(kind for info in COMMANDS if info.target is Target.NEW_CHAT for kind in info.kinds)


def name_of(command: spec.Command) -> str:
    return BY_TYPE[type(command)].name


def actor_of(command: spec.Command) -> int | None:
    return getattr(command, "actor", None)


def log_of(command: spec.Command) -> int:
    """Return the key of the log that a command addresses: its chat id, or ``DIRECTORY`` if it names no chat."""
    return getattr(command, "chat_id", DIRECTORY)


def log_name(log: int) -> str:
    """Return the name of a log for use in messages."""
    return "the directory" if log <= DIRECTORY else f"chat {log}"


def entry_of(command: spec.Command, seq: int = 0, message_id: int = 0) -> spec.Message:
    """Return the entry that a write appends to its log."""
    info = BY_TYPE[type(command)]
    text = getattr(command, info.text) if info.text else ""
    kind = getattr(command, "kind", info.kinds[0])
    author = getattr(command, "actor", 0)
    return spec.Message(seq, message_id, kind, author, command.txn_id, text)  # type: ignore[union-attr]


def scope_of_entry(log: int, entry: spec.Message) -> Scope:
    """Return the key that identifies the transaction that wrote an entry, such as (chat, author, transaction id)."""
    if log == DIRECTORY:
        return ("user", entry.text, entry.txn_id)
    if entry.kind in CREATIONS:
        return (spec.NEW_CHATS, entry.author, entry.txn_id)
    return (log, entry.author, entry.txn_id)


class Position(NamedTuple):
    """The log, position and id of an entry."""

    log: int
    seq: int
    message_id: int


def acknowledged_entry(command: spec.Command, reply: spec.Reply | None) -> Position | None:
    """Return the entry that a reply acknowledges, if any."""
    if isinstance(reply, spec.Posted):
        return Position(log_of(command), reply.seq, reply.message_id)
    if isinstance(reply, spec.UserCreated):
        return Position(DIRECTORY, reply.as_of, reply.user_id)
    if isinstance(reply, spec.ChatCreated):
        return Position(reply.chat_id, 1, reply.chat_id)  # the first message has the id of its chat
    return None


def is_rejected(reply: spec.Reply | None, reason: str) -> bool:
    return isinstance(reply, spec.Rejected) and reply.reason == reason


def is_reuse(reply: spec.Reply | None) -> bool:
    """Return whether the reply reports that the transaction id was already used for a different request."""
    return is_rejected(reply, REUSED)


def is_ban(command: spec.Command) -> TypeGuard[spec.Manage]:
    """Return whether a command is a ban, the only write that can append two entries: a removal, then the ban."""
    return isinstance(command, spec.Manage) and command.kind == "ban"


def is_removal(command: spec.Command) -> TypeGuard[spec.Manage]:
    return isinstance(command, spec.Manage) and command.kind == "remove"


def first_rules_with(command: spec.Command) -> int:
    """Return the oldest rules under which a cluster accepts a command."""
    is_new = type(command) is spec.Decline or getattr(command, "kind", "") in ("ban", "unban")
    return spec.RULES_V6 if is_new else FIRST_RULES


def changed_before_v10(command: spec.Command) -> bool:
    """Return whether the rules up to ``RULES_V7`` differ in what they do with a command, while no account is closed."""
    if type(command) is spec.Invite or getattr(command, "kind", "") in ("delete", "remove"):
        return True
    return first_rules_with(command) != FIRST_RULES
