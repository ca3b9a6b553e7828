"""The chat service's commands and replies, and their encoding in log entries and forwarded requests.

A log entry is one byte of schema version, followed by a ``Write`` struct as a msgpack array. Each command is written
with the lowest version that can represent it, so an older node applies every entry that it understands and stops at the
first one that it does not. Names and meanings are those of the executable specification. Ids are 64-bit integers here
and strings in the HTTP API.
"""

# ruff: noqa: F403, F405

from collections.abc import Callable
from typing import TypeAlias, TypeGuard, get_args, overload

import msgspec

from telegraft.impl.chat.commands.declarations import *
from telegraft.impl.chat.commands.replies import *

Transaction: TypeAlias = ChatWrite | FileTransaction | CustomCommand
"""Commands with a transaction id, whose response is stored for retries."""

PlainWrite: TypeAlias = Transaction | AccountWrite | PersonalWrite | FileWrite | PushWrite | JoinLinkWrite
PlainQuery: TypeAlias = (
    ChatQuery
    | AccountQuery
    | PersonalQuery
    | DirectoryQuery
    | FileQuery
    | CustomQueries
    | ListPushSubscriptions
    | JoinLinkQuery
)


class WriteInSession(msgspec.Struct, frozen=True, array_like=True, tag=22):
    """Wraps a write so that it is applied only if the given login session is open and belongs to the acting user."""

    session_id: int
    command: PlainWrite


class WriteInSteps(WriteInSession, frozen=True, array_like=True, omit_defaults=True, tag=42):
    """Limits a write to ``step_limit`` units of work (``impl/chat/rules/steps.py``). If more remains,
    the reply is ``DoneInPart``. Only a leader adds this wrapper, with ``session_id`` 0 if there is no session."""

    step_limit: int
    rules_version: int = 0
    """The schema version whose rules apply to the write; 0 for the rules before ``RULES_V6``."""


class QueryInSession(msgspec.Struct, frozen=True, array_like=True, tag=23):
    """Wraps a query so that it is answered only if the given login session is open and belongs to the acting user."""

    session_id: int
    command: PlainQuery


IN_SESSION = (WriteInSession, QueryInSession)
"""The session wrappers, as a tuple: ``isinstance`` takes ten times as long with a union."""

Write: TypeAlias = PlainWrite | WriteInSession
Query: TypeAlias = PlainQuery | QueryInSession
Command: TypeAlias = Write | Query


MESSAGE_KINDS = {kind: text for declared in DECLARATIONS.values() for kind, text in declared.appends.items()}
"""What the text holds, for each kind of message."""

_WRITES = frozenset({*get_args(Write), WriteInSteps})  # a set lookup is ten times as fast as ``isinstance``


def is_write(command: Command) -> TypeGuard[Write]:
    """Return whether the command changes the state and therefore goes into the log."""
    return type(command) in _WRITES


def stamped[W: Write](command: W, proposed_id: int) -> W:
    """Return a copy of the command with ``proposed_id`` set: its *stamp*, a time-based id that the leader chooses."""
    if isinstance(command, WriteInSession):
        return msgspec.structs.replace(command, command=stamped(command.command, proposed_id))
    return msgspec.structs.replace(command, proposed_id=proposed_id)


@overload
def in_session(command: Write) -> tuple[int, PlainWrite]: ...
@overload
def in_session(command: Query) -> tuple[int, PlainQuery]: ...
def in_session(command: Command) -> tuple[int, PlainWrite | PlainQuery]:
    """Return the command's session id (0 for none) and the command without its session wrapper."""
    if isinstance(command, IN_SESSION):
        return command.session_id, command.command
    return 0, command


def rules_version_of(command: Write) -> int:
    """Return the version of the rules that apply to a write in the log."""
    return command.rules_version if type(command) is WriteInSteps else 0


def with_step_limit(command: Write, step_limit: int, rules_version: int = 0) -> Write:
    """Return the command wrapped in ``WriteInSteps``, or unchanged if neither setting can affect it.

    ``step_limit`` affects commands whose work grows with the amount of data, and ``rules_version`` those whose rules
    have changed. The wrapper names the oldest rules that give the same result, so that older releases can apply it.
    """
    session_id, request = in_session(command)
    declared = DECLARATIONS[type(request)]
    rules = declared.rules_by_kind.get(getattr(request, "kind", ""), declared.rules)

    in_force = [version for version in rules if STEPS_SINCE < version <= rules_version]
    if in_force:
        return WriteInSteps(session_id, request, step_limit, max(in_force))
    if step_limit and STEPS_SINCE in rules:
        return WriteInSteps(session_id, request, step_limit)
    return command


class UnknownSchema(ValueError):
    """An entry has a schema version that this release does not know."""


_encoder = msgspec.msgpack.Encoder()
_command_decoder: msgspec.msgpack.Decoder[Command] = msgspec.msgpack.Decoder(Command | WriteInSteps)
_reply_decoder: msgspec.msgpack.Decoder[Reply] = msgspec.msgpack.Decoder(Reply)


_SESSIONS_SINCE = 2
"""The schema version that introduced the session wrappers."""

_VERSION_BY_TYPE = {kind: declared.since for kind, declared in DECLARATIONS.items() if not declared.values}
"""The versions of the commands whose type alone decides, which covers nearly all log entries."""


def schema_of(command: Command) -> int:
    """Return the lowest schema version that supports the command and its field values, or ``UNKNOWN``."""
    version = _VERSION_BY_TYPE.get(type(command))
    if version is not None:
        return version

    if isinstance(command, IN_SESSION):
        wrapper_version = _SESSIONS_SINCE
        if type(command) is WriteInSteps:
            wrapper_version = max(STEPS_SINCE, command.rules_version)
        version = schema_of(command.command)
        return version if version > wrapper_version else wrapper_version  # faster than ``max``

    declared = DECLARATIONS.get(type(command))
    if declared is None:
        return UNKNOWN

    # A field's value, such as a new ``kind``, may need a later version than the command's type.
    version = declared.since
    for field, values in declared.values.items():
        value = getattr(command, field)
        version = max(version, values.since.get(value, values.others))
    return version


_ESCAPED_SINCE = 8
_MAGIC_PREFIX = b"\xf5T"
_ESCAPED_PREFIX = b"\xf5T_"
"""The repair of a log searches it for the codec's ``FRAME_MAGIC``. No text has those bytes, but a file could
imitate a whole frame. So they are broken up in the commands of this schema version and later ones."""


def encode_command(command: Command) -> bytes:
    """Encode a command as the payload of a log entry: one byte of schema version, then msgpack."""
    version = schema_of(command)
    body = _encoder.encode(command)
    if version >= _ESCAPED_SINCE:
        body = body.replace(_MAGIC_PREFIX, _ESCAPED_PREFIX)
    return bytes((version,)) + body


def decode_command(payload: bytes) -> Command:
    """Decode the payload of a log entry. Raises ``UnknownSchema``, or ``msgspec.DecodeError`` for invalid bytes."""
    if not payload or not 1 <= payload[0] <= SCHEMA_VERSION:
        version = payload[0] if payload else "none"
        raise UnknownSchema(
            f"log entry has schema version {version}, but this release supports versions up to {SCHEMA_VERSION}: "
            "run the release that wrote it, or a newer one"
        )
    body = payload[1:]
    if payload[0] >= _ESCAPED_SINCE:
        body = body.replace(_ESCAPED_PREFIX, _MAGIC_PREFIX)
    return _command_decoder.decode(body)


encode_reply: Callable[[Reply], bytes] = _encoder.encode
"""Encode a reply, to store it or to forward it to another node."""


def decode_reply(payload: bytes) -> Reply:
    """Decode a stored or forwarded reply. Raises ``msgspec.DecodeError`` for invalid bytes."""
    return _reply_decoder.decode(payload)
