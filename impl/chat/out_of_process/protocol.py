"""What a node and the process of its state machine say to each other.

Theory of operation
-------------------
A frame is its length in 4 bytes and a msgpack array, whose first item is the kind. The node asks, and gets one answer
to each frame, in their order. Only ``Apply`` is sent before the last answer has come, as far as the *credit* allows:
that is the number of bytes of entries that the process may still have to answer. They fit into the buffers of the
connection, so neither side ever waits for the other to read while that one waits as well.

The first frame of a connection is ``Release``, for the one that has the state, or ``Look``.
"""

from __future__ import annotations

import socket
import sqlite3
from contextlib import suppress
from typing import Any, Final, Generic, TypeAlias, TypeVar

import msgspec

from impl.chat.commands import FoundMessages, Query, Reply
from impl.chat.search_index import Question
from impl.chat.state_machine import OutOfOrder, StateMachineStatistics
from impl.chat.store.change_log import Change
from impl.chat.store.database import Origin, StateDamaged, StateUnusable
from impl.chat.store.logical_state import UnusableEntry
from impl.node.state_machine import SnapshotAbandoned
from impl.raft.messages import Entry

VERSION: Final = 1
"""Of the frames, and of what the state machine does with an entry. Both sides need the same."""

CREDIT_BYTES: Final = 64 * 1024
"""Less than the system's buffer for a connection."""

LENGTH_BYTES: Final = 4
RECEIVE_BYTES: Final = 64 * 1024


class Ended(Exception):
    """The other side has closed the connection, or has ended."""


# --- of the node -----------------------------------------------------------------------------------------------------


class Release(msgspec.Struct, array_like=True, tag=0):
    """Close the database. Answered with ``Done`` once no connection has it open: the node may then replace the file."""


class Open(msgspec.Struct, array_like=True, tag=1):
    """Open the database. Answered with ``Opened``."""

    version: int
    origin: Origin
    program: str  # of the custom state machine; empty: there is none


class Apply(msgspec.Struct, array_like=True, tag=2):
    """Apply these entries, without a commit. Answered with ``Applied``."""

    entries: list[Entry]
    wants_news: bool


class Ask(msgspec.Struct, array_like=True, tag=3):
    """Answered with ``Answered``, from a state that has all entries that were sent before."""

    query: Query


class Commit(msgspec.Struct, array_like=True, tag=4):
    """Answered with ``Standing``."""


class Condemn(msgspec.Struct, array_like=True, tag=5):
    """Something in the file cannot be read. Answered with ``Done``."""


class Fix(msgspec.Struct, array_like=True, tag=6):
    """Commit, and keep the present state for a connection that will ``Look`` at it. Answered with ``Fixed``."""

    is_snapshot: bool  # to be exported; otherwise to be searched


class Look(msgspec.Struct, array_like=True, tag=7):
    """Answered with the ``Part``s of a snapshot, or with ``Found`` to each ``Search`` that follows."""

    number: int


class Search(msgspec.Struct, array_like=True, tag=8):
    question: Question


class HasSessions(msgspec.Struct, array_like=True, tag=9):
    """Answered with ``Told``."""


Request: TypeAlias = Release | Open | Apply | Ask | Commit | Condemn | Fix | Look | Search | HasSessions

# --- of the process --------------------------------------------------------------------------------------------------


class Done(msgspec.Struct, array_like=True, tag=0):
    pass


class Standing(msgspec.Struct, array_like=True, tag=1):
    """What a node has to know of its state machine at any time."""

    statistics: StateMachineStatistics
    uncommitted: int
    needs_sessions: bool
    claim: str


class Opened(msgspec.Struct, array_like=True, tag=2):
    standing: Standing
    credit_bytes: int


class Applied(msgspec.Struct, array_like=True, tag=3):
    standing: Standing
    replies: list[list[Reply]]  # to the writes of each entry
    news: list[Change]


class Answered(msgspec.Struct, array_like=True, tag=4):
    reply: Reply


class Fixed(msgspec.Struct, array_like=True, tag=5):
    number: int
    applied_index: int


class Part(msgspec.Struct, array_like=True, tag=6):
    data: bytes  # empty behind the last part


class Found(msgspec.Struct, array_like=True, tag=7):
    found: FoundMessages | None  # None: there is more to index, ask again


class Failed(msgspec.Struct, array_like=True, tag=8):
    """The exception that the state machine raised."""

    kind: str
    words: str
    code: int | None = None  # of SQLite, or of the system


class Told(msgspec.Struct, array_like=True, tag=9):
    is_so: bool


Answer: TypeAlias = Done | Standing | Opened | Applied | Answered | Fixed | Part | Found | Failed | Told

OF_SQLITE: Final = (
    sqlite3.OperationalError,
    sqlite3.DatabaseError,
    sqlite3.IntegrityError,
    sqlite3.InternalError,
    sqlite3.ProgrammingError,
    sqlite3.DataError,
)
RAISED: Final[dict[str, type[Exception]]] = {
    kind.__name__: kind
    for kind in (OutOfOrder, UnusableEntry, StateUnusable, StateDamaged, SnapshotAbandoned, *OF_SQLITE)
}


def failure(error: Exception) -> Failed:
    if isinstance(error, OSError):
        return Failed("OSError", error.strerror or str(error), error.errno)
    return Failed(type(error).__name__, str(error), getattr(error, "sqlite_errorcode", None))


def raised(failed: Failed) -> Exception:
    """The exception, as the node has to raise it."""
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
    """One side of a connection. One thread at a time, except for ``break_off``."""

    def __init__(self, connection: socket.socket, decoder: msgspec.msgpack.Decoder[T]) -> None:
        self._connection = connection
        self._decoder = decoder
        self._received = bytearray()

    def send(self, frame: Request | Answer) -> None:
        """Raises ``Ended``."""
        data = _encode(frame)
        try:
            self._connection.sendall(len(data).to_bytes(LENGTH_BYTES) + data)
        except OSError as error:
            raise Ended from error

    def receive(self) -> T:
        """The next frame. Raises ``Ended``."""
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
        """The answer to a frame. Raises ``Ended``, and what the state machine has raised."""
        self.send(frame)
        answer = self.receive()
        if isinstance(answer, Failed):
            raise raised(answer)
        return answer

    def break_off(self) -> None:
        """Make the present call, and any later one, raise ``Ended``. For any thread."""
        with suppress(OSError):  # it has ended
            self._connection.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self._connection.close()
