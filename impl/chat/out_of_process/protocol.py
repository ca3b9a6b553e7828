"""The wire protocol between a node and its state-machine process.

A frame is a 4-byte length and a MessagePack array whose first item is the type. The node sends requests and gets the
responses in order. Only ``Apply`` is pipelined, up to a *credit* of unacknowledged entry bytes. The credit fits the
socket buffers, so the two sides cannot deadlock on writes.

A connection starts with ``Release`` (the main connection), ``Read`` (an export), or ``Search`` or
``RunLargeQuery`` (one request).
"""

import socket
import sqlite3
from contextlib import suppress
from typing import Any, Final, TypeAlias

import msgspec

from telegraft.impl.chat.commands import FoundMessages, Query, Reply
from telegraft.impl.chat.rules.dispatch import WithinBudget
from telegraft.impl.chat.search_index import IndexStatus, SearchQuery
from telegraft.impl.chat.state_machine import OutOfOrder, StateMachineStatistics
from telegraft.impl.chat.store.cache import AuthMode
from telegraft.impl.chat.store.change_log import Change
from telegraft.impl.chat.store.database import Origin, StateDamaged, StateUnusable
from telegraft.impl.chat.store.logical_state import UnusableEntry
from telegraft.impl.node.state_machine import SnapshotAbandoned
from telegraft.impl.raft.messages import Entry
from telegraft.impl.runtime import formats

VERSION: Final = formats.STATE_MACHINE_PROTOCOL
"""Version of the frames and of the state machine's semantics. Both sides must match."""

CREDIT_BYTES: Final = 64 * 1024
"""The limit on unacknowledged entry bytes; smaller than the kernel's socket buffer."""

LENGTH_BYTES: Final = 4
RECEIVE_BYTES: Final = 64 * 1024


class Disconnected(Exception):
    """The peer closed the connection or exited."""


# --- requests --------------------------------------------------------------------------------------------------------


class Release(msgspec.Struct, array_like=True, tag=0):
    """Asks the state-machine process to close the database so that the node may replace it. Answered with ``Done``."""


class Open(msgspec.Struct, array_like=True, tag=1):
    """Asks the state-machine process to open the database. The response is ``Opened``."""

    version: int
    origin: Origin
    program: str  # path of the plug-in; empty if none


class Apply(msgspec.Struct, array_like=True, tag=2):
    """Asks the state-machine process to apply log entries without committing to SQLite. The response is ``Applied``."""

    entries: list[Entry]
    wants_changes: bool


class RunQuery(msgspec.Struct, array_like=True, tag=3):
    """Run a query after all entries sent so far. The response is ``QueryResult``."""

    query: Query | WithinBudget


class Commit(msgspec.Struct, array_like=True, tag=4):
    """Asks the state-machine process to commit its open SQLite transaction. The response is ``Status``."""


class MarkCorrupt(msgspec.Struct, array_like=True, tag=5):
    """Mark the database as corrupt. The response is ``Done``."""


class Pin(msgspec.Struct, array_like=True, tag=6):
    """Asks the state-machine process to commit and keep a fixed view of the state for a later ``Read`` request. The
    response is ``Pinned``."""

    verify: bool = False
    sample: int | None = None


class Read(msgspec.Struct, array_like=True, tag=7):
    """Asks to read the fixed view of the state that a ``Pin`` request created. The response is a series of
    ``SnapshotBlock`` frames."""

    number: int


class Search(msgspec.Struct, array_like=True, tag=8):
    """Asks for one ``SearchIndex.step`` on the state as last committed. The response is ``SearchResult``."""

    query: SearchQuery | None
    expired_ms: int


class HasSessions(msgspec.Struct, array_like=True, tag=9):
    """Ask whether any session exists. The response is ``SessionsExist``."""


class RunLargeQuery(msgspec.Struct, array_like=True, tag=10):
    """Run a query on the state as last committed. The response is ``QueryResult``."""

    query: Query


class Scrub(msgspec.Struct, array_like=True, tag=11):
    """Asks for one call of ``ChatStateMachine.scrub``. The response is ``Scrubbed``."""

    now_ms: int
    period_ms: int


class PurgeFiles(msgspec.Struct, array_like=True, tag=12):
    """Asks for one call of ``ChatStateMachine.purge_files``. The response is ``Status``."""


Request: TypeAlias = (
    Release
    | Open
    | Apply
    | RunQuery
    | Commit
    | MarkCorrupt
    | Pin
    | Read
    | Search
    | HasSessions
    | RunLargeQuery
    | Scrub
    | PurgeFiles
)

# --- responses -------------------------------------------------------------------------------------------------------


class Done(msgspec.Struct, array_like=True, tag=0):
    pass


class Status(msgspec.Struct, array_like=True, tag=1):
    """The state machine's status, which the node caches."""

    statistics: StateMachineStatistics
    uncommitted: int
    auth: AuthMode


class Opened(msgspec.Struct, array_like=True, tag=2):
    status: Status
    credit_bytes: int


class Applied(msgspec.Struct, array_like=True, tag=3):
    status: Status
    replies: list[list[Reply]]  # per entry, one for each write
    changes: list[Change]


class QueryResult(msgspec.Struct, array_like=True, tag=4):
    reply: Reply


class Pinned(msgspec.Struct, array_like=True, tag=5):
    number: int
    applied_index: int


class SnapshotBlock(msgspec.Struct, array_like=True, tag=6):
    data: bytes  # empty at the end of the snapshot


class SearchResult(msgspec.Struct, array_like=True, tag=7):
    found: FoundMessages | None
    status: IndexStatus


class Failed(msgspec.Struct, array_like=True, tag=8):
    """The response to a request that raised an exception in the state machine: its type, message and error code."""

    kind: str
    message: str
    code: int | None = None  # SQLite error code or errno


class SessionsExist(msgspec.Struct, array_like=True, tag=9):
    exist: bool


class Scrubbed(msgspec.Struct, array_like=True, tag=10):
    is_done: bool


Response: TypeAlias = (
    Done
    | Status
    | Opened
    | Applied
    | QueryResult
    | Pinned
    | SnapshotBlock
    | SearchResult
    | Failed
    | SessionsExist
    | Scrubbed
)

SQLITE_ERRORS: Final = (
    sqlite3.OperationalError,
    sqlite3.DatabaseError,
    sqlite3.IntegrityError,
    sqlite3.InternalError,
    sqlite3.ProgrammingError,
    sqlite3.DataError,
)
KNOWN_ERRORS: Final[dict[str, type[Exception]]] = {
    kind.__name__: kind
    for kind in (OutOfOrder, UnusableEntry, StateUnusable, StateDamaged, SnapshotAbandoned, *SQLITE_ERRORS)
}


def encode_error(error: Exception) -> Failed:
    if isinstance(error, OSError):
        return Failed("OSError", error.strerror or str(error), error.errno)
    return Failed(type(error).__name__, str(error), getattr(error, "sqlite_errorcode", None))


def decode_error(failed: Failed) -> Exception:
    """Reconstruct the exception that a ``Failed`` frame describes."""
    if failed.kind == "OSError":
        return OSError(failed.code, failed.message)
    if failed.kind not in KNOWN_ERRORS:
        return RuntimeError(f"the state machine process failed: {failed.kind}: {failed.message}")
    error = KNOWN_ERRORS[failed.kind](failed.message)
    if failed.code is not None:
        error.sqlite_errorcode = failed.code  # type: ignore[attr-defined]
    return error


# --- the connection --------------------------------------------------------------------------------------------------


_encode = msgspec.msgpack.Encoder().encode
request_decoder: Final[msgspec.msgpack.Decoder[Request]] = msgspec.msgpack.Decoder(Request)
response_decoder: Final[msgspec.msgpack.Decoder[Response]] = msgspec.msgpack.Decoder(Response)


class Channel[T]:
    """One end of a socket that carries length-prefixed frames. Not thread-safe, except for ``abort``."""

    def __init__(self, connection: socket.socket, decoder: msgspec.msgpack.Decoder[T]) -> None:
        self._connection = connection
        self._decoder = decoder
        self._received = bytearray()

    def send(self, frame: Request | Response) -> None:
        """Send a frame. Raises ``Disconnected``."""
        data = _encode(frame)
        try:
            self._connection.sendall(len(data).to_bytes(LENGTH_BYTES) + data)
        except OSError as error:
            raise Disconnected from error

    def receive(self) -> T:
        """Return the next frame. Raises ``Disconnected``."""
        length = int.from_bytes(self._next(LENGTH_BYTES))
        return self._decoder.decode(self._next(length))

    def _next(self, size: int) -> bytes:
        """Read exactly ``size`` bytes. Raises ``Disconnected``."""
        received = self._received
        while len(received) < size:
            try:
                data = self._connection.recv(RECEIVE_BYTES)
            except OSError as error:
                raise Disconnected from error
            if not data:
                raise Disconnected
            received += data
        data = bytes(received[:size])
        del received[:size]
        return data

    def call(self: Channel[Response], frame: Request | None = None) -> Any:
        """Send a request, if given, and return the next response. Raises ``Disconnected``, or the state machine's
        exception."""
        if frame is not None:
            self.send(frame)
        answer = self.receive()
        if isinstance(answer, Failed):
            raise decode_error(answer)
        return answer

    def abort(self) -> None:
        """Make current and later calls raise ``Disconnected``. Thread-safe."""
        with suppress(OSError):  # already disconnected
            self._connection.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        with suppress(OSError):  # some systems report a reset here; the descriptor is closed all the same
            self._connection.close()
