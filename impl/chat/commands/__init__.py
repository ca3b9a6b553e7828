"""The commands and replies of the chat service: the payloads of log entries and of forwarded requests.

Theory of operation
-------------------
Raft carries opaque bytes. For the chat service these bytes are one of the ``Write`` structs, encoded as a msgpack array
behind a schema version, because entries outlive releases. New fields go to the end, with a default, so that an older
entry still decodes. ``rules`` says how to add a command. The structs are in a module for each subject; this one joins
them, encodes them, and has all their names.

*Schema versions.* Each command is written with the first version that knows it and what it holds, so that nodes of an
earlier release read all that they can carry out, and stop at an entry that they cannot. The node proposes a command
only if all members of the group know its version. ``impl.chat.commands.versions`` has these versions.

The names and meanings are those of the executable specification of the chat service; ids are 64-bit integers here
and strings in the HTTP API.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeAlias, TypeVar, overload

import msgspec

from impl.chat.commands.accounts import (
    AccountQuery,
    AccountWrite,
    AskForSessions,
    ClaimAdministration,
    CloseAccount,
    DeleteChat,
    EndOtherSessions,
    EndSession,
    FindAccount,
    FindSession,
    ForgetTexts,
    ListSessions,
    LogIn,
    MakeToken,
    MayOperate,
    Register,
    ResetPassword,
    SetAdministrator,
    SetPassword,
    SetRegistration,
    UseSession,
)
from impl.chat.commands.chats import (
    ABOUT,
    DESCRIBE,
    MANAGE,
    ROLES,
    CatchUp,
    ChatCommand,
    ChatQuery,
    ChatWrite,
    CreateChat,
    CreateUser,
    Describe,
    FindUser,
    Invite,
    Join,
    Leave,
    ListChats,
    ListMembers,
    LookUpUsers,
    MakePrivate,
    Manage,
    OpenDirect,
    Page,
    ReadMessages,
    Send,
    SendAbout,
    WriteOnChat,
)
from impl.chat.commands.plugin import (
    CUSTOM_REASONS,
    CustomCommand,
    CustomDigest,
    CustomDigests,
    CustomError,
    CustomQueries,
    CustomQuery,
    CustomReply,
    ListCustomDigests,
)
from impl.chat.commands.replies import (
    ACCOUNT_REASONS,
    REASONS,
    Account,
    ChatCreated,
    ChatFound,
    Chats,
    ChatSummary,
    Done,
    DoneInPart,
    Event,
    Found,
    FoundMessages,
    Granted,
    MarkerMoved,
    Members,
    Message,
    Messages,
    Missed,
    OwnChat,
    OwnChats,
    Posted,
    Rejected,
    Reply,
    Roles,
    Session,
    SessionOpened,
    Sessions,
    Unchanged,
    User,
    UserCreated,
    Users,
)
from impl.chat.commands.user_views import (
    ListMentions,
    ListOwnChats,
    ListRoles,
    MaySearch,
    MoveMarker,
    PersonalQuery,
    PersonalWrite,
    ReadAround,
    SetProfile,
)
from impl.chat.commands.versions import BY_TYPE, SCHEMA_VERSION, version_of

__all__ = [
    "SCHEMA_VERSION",
    "Transaction",
    "PlainWrite",
    "PlainQuery",
    "WriteInSession",
    "QueryInSession",
    "IN_SESSION",
    "Write",
    "Query",
    "Command",
    "stamped",
    "in_session",
    "UnknownSchema",
    "schema_of",
    "encode_command",
    "decode_command",
    "encode_reply",
    "decode_reply",
    "CreateUser",
    "CreateChat",
    "OpenDirect",
    "Join",
    "Leave",
    "Send",
    "ABOUT",
    "SendAbout",
    "MakePrivate",
    "Invite",
    "ROLES",
    "MANAGE",
    "Manage",
    "DESCRIBE",
    "Describe",
    "ReadMessages",
    "Page",
    "ListMembers",
    "ListChats",
    "LookUpUsers",
    "FindUser",
    "CatchUp",
    "WriteOnChat",
    "ChatWrite",
    "ChatQuery",
    "ChatCommand",
    "Register",
    "LogIn",
    "MakeToken",
    "UseSession",
    "SetPassword",
    "ResetPassword",
    "CloseAccount",
    "DeleteChat",
    "ForgetTexts",
    "EndSession",
    "EndOtherSessions",
    "SetAdministrator",
    "SetRegistration",
    "AskForSessions",
    "ClaimAdministration",
    "FindAccount",
    "FindSession",
    "ListSessions",
    "MayOperate",
    "AccountWrite",
    "AccountQuery",
    "MoveMarker",
    "ListOwnChats",
    "ListMentions",
    "ListRoles",
    "ReadAround",
    "SetProfile",
    "MaySearch",
    "PersonalWrite",
    "PersonalQuery",
    "CustomCommand",
    "CustomQuery",
    "ListCustomDigests",
    "CustomQueries",
    "CustomReply",
    "CustomError",
    "CustomDigest",
    "CustomDigests",
    "CUSTOM_REASONS",
    "Message",
    "ChatSummary",
    "User",
    "UserCreated",
    "ChatCreated",
    "ChatFound",
    "Posted",
    "Unchanged",
    "Messages",
    "Members",
    "Chats",
    "Rejected",
    "Users",
    "SessionOpened",
    "Done",
    "DoneInPart",
    "Account",
    "Session",
    "Sessions",
    "MarkerMoved",
    "OwnChat",
    "Roles",
    "Found",
    "FoundMessages",
    "OwnChats",
    "Event",
    "Missed",
    "Granted",
    "REASONS",
    "ACCOUNT_REASONS",
    "Reply",
]

Transaction: TypeAlias = ChatWrite | CustomCommand
"""Commands with a transaction id, whose first answer is kept."""

PlainWrite: TypeAlias = Transaction | AccountWrite | PersonalWrite
PlainQuery: TypeAlias = ChatQuery | AccountQuery | PersonalQuery | CustomQueries


class WriteInSession(msgspec.Struct, frozen=True, array_like=True, tag=22):
    """A command that is carried out only if the session is open and belongs to the command's actor."""

    session_id: int
    command: PlainWrite


class QueryInSession(msgspec.Struct, frozen=True, array_like=True, tag=23):
    """A query that is answered only if the session is open and belongs to the query's actor."""

    session_id: int
    command: PlainQuery


IN_SESSION = (WriteInSession, QueryInSession)
"""Not a union: ``isinstance`` takes ten times as long with one."""

Write: TypeAlias = PlainWrite | WriteInSession
Query: TypeAlias = PlainQuery | QueryInSession
Command: TypeAlias = Write | Query

W = TypeVar("W", bound=Write)


def stamped(command: W, proposed_id: int) -> W:
    """The command with the id that its leader proposes."""
    if isinstance(command, WriteInSession):
        return msgspec.structs.replace(command, command=stamped(command.command, proposed_id))
    return msgspec.structs.replace(command, proposed_id=proposed_id)


@overload
def in_session(command: Write) -> tuple[int, PlainWrite]: ...
@overload
def in_session(command: Query) -> tuple[int, PlainQuery]: ...
def in_session(command: Command) -> tuple[int, PlainWrite | PlainQuery]:
    """The id of the command's session, 0 for none, and the command itself."""
    if isinstance(command, IN_SESSION):
        return command.session_id, command.command
    return 0, command


class UnknownSchema(ValueError):
    """An entry was written by a release whose schema this one does not know."""


_encoder = msgspec.msgpack.Encoder()
_command_decoder: msgspec.msgpack.Decoder[Command] = msgspec.msgpack.Decoder(Command)
_reply_decoder: msgspec.msgpack.Decoder[Reply] = msgspec.msgpack.Decoder(Reply)


_SESSIONS_SINCE = 2
"""The schema version that has commands in sessions."""


def schema_of(command: Command) -> int:
    """The first schema version that knows the command and what it holds; ``SCHEMA_VERSION + 1`` if none does."""
    version = BY_TYPE.get(type(command))
    if version is not None:
        return version
    if isinstance(command, IN_SESSION):
        version = schema_of(command.command)
        return version if version > _SESSIONS_SINCE else _SESSIONS_SINCE
    return version_of(command)


def encode_command(command: Command) -> bytes:
    """The command as the payload of a log entry: one byte of schema version, then msgpack."""
    return bytes((schema_of(command),)) + _encoder.encode(command)


def decode_command(payload: bytes) -> Command:
    """The inverse of ``encode_command``.

    Raises ``UnknownSchema`` for another schema version and ``msgspec.DecodeError`` for bytes that are no command.
    """
    if not payload or not 1 <= payload[0] <= SCHEMA_VERSION:
        found = payload[0] if payload else "none"
        raise UnknownSchema(
            f"log entry has schema version {found}, this release knows versions up to {SCHEMA_VERSION}: "
            "run the release that wrote it, or a newer one"
        )
    return _command_decoder.decode(payload[1:])


encode_reply: Callable[[Reply], bytes] = _encoder.encode
"""A reply as bytes, for the table of first answers and for forwarding between nodes."""


def decode_reply(payload: bytes) -> Reply:
    """The inverse of ``encode_reply``. Raises ``msgspec.DecodeError`` for bytes that are no reply."""
    return _reply_decoder.decode(payload)
