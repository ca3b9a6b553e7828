"""The wire protocol between a node and its state-machine process.

A frame is a 4-byte length and a MessagePack array whose first item is the type. The node sends requests and gets the
responses in order. Only ``Apply`` is pipelined, up to a *credit* of unacknowledged entry bytes. The credit fits the
socket buffers, so the two sides cannot deadlock on writes.

A connection starts with ``Release`` (the main connection) or ``Look`` (a reader).
"""

from __future__ import annotations

import socket
import sqlite3
from contextlib import suppress
from typing import Any, Final, Generic, TypeAlias, TypeVar

import msgspec

from impl.chat.commands import FoundMessages, Query, Reply
from impl.chat.search_index import SearchQuery
from impl.chat.state_machine import OutOfOrder, StateMachineStatistics
from impl.chat.store.change_log import Change
from impl.chat.store.database import Origin, StateDamaged, StateUnusable
from impl.chat.store.logical_state import UnusableEntry
from impl.node.state_machine import SnapshotAbandoned
from impl.raft.messages import Entry

VERSION: Final = 1
"""Version of the frames and of the state machine's semantics. Both sides must match."""

CREDIT_BYTES: Final = 64 * 1024
"""Smaller than the kernel's socket buffer."""

LENGTH_BYTES: Final = 4
RECEIVE_BYTES: Final = 64 * 1024


class Ended(Exception):
    """The peer closed the connection or exited."""


# --- requests --------------------------------------------------------------------------------------------------------


class Release(msgspec.Struct, array_like=True, tag=0):
    """Close the database. Answered with ``Done`` once no connection has it open: the node may then replace the file."""


class Open(msgspec.Struct, array_like=True, tag=1):
    """Open the database. Answered with ``Opened``."""

    version: int
    origin: Origin
    program: str  # path of the plug-in; empty if none


class Apply(msgspec.Struct, array_like=True, tag=2):
    """Apply these entries, without a commit. Answered with ``Applied``."""

    entries: list[Entry]
    wants_news: bool


class Ask(msgspec.Struct, array_like=True, tag=3):
    """Run a query after all entries sent so far. Answered with ``Answered``."""

    query: Query


class Commit(msgspec.Struct, array_like=True, tag=4):
    """Commit the open transaction. Answered with ``Standing``."""


class Condemn(msgspec.Struct, array_like=True, tag=5):
    """Mark the database as corrupt. Answered with ``Done``."""


class Fix(msgspec.Struct, array_like=True, tag=6):
    """Commit, and pin the current state for a later ``Look``. Answered with ``Fixed``."""

    is_snapshot: bool  # True: for export; False: for search


class Look(msgspec.Struct, array_like=True, tag=7):
    """Read a pinned state. Answered with a snapshot's ``Part`` frames, or with ``Found`` for each later ``Search``."""

    number: int


class Search(msgspec.Struct, array_like=True, tag=8):
    question: SearchQuery


class HasSessions(msgspec.Struct, array_like=True, tag=9):
    """Answered with ``Told``."""


Request: TypeAlias = Release | Open | Apply | Ask | Commit | Condemn | Fix | Look | Search | HasSessions

# --- responses -------------------------------------------------------------------------------------------------------


class Done(msgspec.Struct, array_like=True, tag=0):
    pass


class Standing(msgspec.Struct, array_like=True, tag=1):
    """The state machine's status, which the node caches."""

    statistics: StateMachineStatistics
    uncommitted: int
    needs_sessions: bool
    claim: str


class Opened(msgspec.Struct, array_like=True, tag=2):
    standing: Standing
    credit_bytes: int


class Applied(msgspec.Struct, array_like=True, tag=3):
    standing: Standing
    replies: list[list[Reply]]  # per entry, one for each write
    news: list[Change]


class Answered(msgspec.Struct, array_like=True, tag=4):
    reply: Reply


class Fixed(msgspec.Struct, array_like=True, tag=5):
    number: int
    applied_index: int


class Part(msgspec.Struct, array_like=True, tag=6):
    data: bytes  # empty at the end of the snapshot


class Found(msgspec.Struct, array_like=True, tag=7):
    found: FoundMessages | None  # None: indexing is incomplete, retry


class Failed(msgspec.Struct, array_like=True, tag=8):
    """The exception that the state machine raised."""

    kind: str
    words: str
    code: int | None = None  # SQLite error code or errno


class Told(msgspec.Struct, array_like=True, tag=9):
    is_so: bool


Answer: TypeAlias = Done | Standing | Opened | Applied | Answered | Fixed | Part | Found | Failed | Told

SQLITE_ERRORS: Final = (
    sqlite3.OperationalError,
    sqlite3.DatabaseError,
    sqlite3.IntegrityError,
    sqlite3.InternalError,
    sqlite3.ProgrammingError,
    sqlite3.DataError,
)
RAISED: Final[dict[str, type[Exception]]] = {
    kind.__name__: kind
    for kind in (OutOfOrder, UnusableEntry, StateUnusable, StateDamaged, SnapshotAbandoned, *SQLITE_ERRORS)
}


def failure(error: Exception) -> Failed:
    if isinstance(error, OSError):
        return Failed("OSError", error.strerror or str(error), error.errno)
    return Failed(type(error).__name__, str(error), getattr(error, "sqlite_errorcode", None))


def raised(failed: Failed) -> Exception:
    """Reconstruct the exception that a ``Failed`` frame describes."""
    if failed.kind == "OSError":
        return OSError(failed.code, failed.words)
    if failed.kind not in RAISED:
        return RuntimeError(f"the state machine's process has failed: {failed.kind}: {failed.words}")
    error = RAISED[failed.kind](failed.words)
    if failed.code is not None:
        error.sqlite_errorcode = failed.code  # type: ignore[attr-defined]
    return error


# --- the connection --------------------------------------------------------------------------------------------------

T = TypeVar("T")

_encode = msgspec.msgpack.Encoder().encode
requests: Final[msgspec.msgpack.Decoder[Request]] = msgspec.msgpack.Decoder(Request)
answers: Final[msgspec.msgpack.Decoder[Answer]] = msgspec.msgpack.Decoder(Answer)


class Channel(Generic[T]):
    """One end of a framed connection. Not thread-safe, except for ``abort``."""

    def __init__(self, connection: socket.socket, decoder: msgspec.msgpack.Decoder[T]) -> None:
        self._connection = connection
        self._decoder = decoder
        self._received = bytearray()

    def send(self, frame: Request | Answer) -> None:
        """Send a frame. Raises ``Ended``."""
        data = _encode(frame)
        try:
            self._connection.sendall(len(data).to_bytes(LENGTH_BYTES) + data)
        except OSError as error:
            raise Ended from error

    def receive(self) -> T:
        """Return the next frame. Raises ``Ended``."""
        length = int.from_bytes(self._next(LENGTH_BYTES))
        return self._decoder.decode(self._next(length))

    def _next(self, size: int) -> bytes:
        received = self._received
        while len(received) < size:
            try:
                data = self._connection.recv(RECEIVE_BYTES)
            except OSError as error:
                raise Ended from error
            if not data:
                raise Ended
            received += data
        data = bytes(received[:size])
        del received[:size]
        return data

    def ask(self: Channel[Answer], frame: Request) -> Any:
        """Send a request and return its response. Raises ``Ended``, or the state machine's exception."""
        self.send(frame)
        answer = self.receive()
        if isinstance(answer, Failed):
            raise raised(answer)
        return answer

    def abort(self) -> None:
        """Make current and later calls raise ``Ended``. Thread-safe."""
        with suppress(OSError):  # already disconnected
            self._connection.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self._connection.close()
