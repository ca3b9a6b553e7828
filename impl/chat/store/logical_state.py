"""The logical state of the chat service: its rows in a fixed order, whatever pages SQLite has put them on.

Theory of operation
-------------------
Two replicas that have applied the same entries hold the same rows, but not the same files. So snapshots and digests are
made of the rows: the progress row, then each of the tables in the order of its primary key, each row as a
msgpack array of its columns. msgpack has one encoding for each value here, so equal states are equal bytes. Answers
that have expired by log time are not part of the state: when their rows are deleted depends on how the entries fell
into batches.

Rows are fetched and encoded ``ROWS_AT_ONCE`` at a time, so memory stays bounded. One call encodes them all: the
encoding of a list is a short header and the encodings of its rows.
"""

from __future__ import annotations

import hashlib
import sqlite3
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

import msgspec

RETENTION_MS: Final = 24 * 60 * 60 * 1000
"""The log time for which the first answer to a transaction is kept: longer than any client retries."""

LOG_TIME_STEP_MS: Final = 60 * 60 * 1000
"""The most that one entry advances log time: a leader with a wrong clock takes no more than this from the retention."""

ROWS_AT_ONCE: Final = 64
"""Rows per fetch: enough to make the call cheap, few enough that 64 of the longest rows are a few megabytes."""

DIGEST_BYTES: Final = 32
"""BLAKE2b-256: no two states, and no two bodies of a transaction, will ever have the same digest."""

ARRAY_HEADERS: Final = ((15, 1), (65535, 3))
"""msgpack: (items at most, bytes of the array's header); the header of a longer array has 5 bytes."""

_encoder = msgspec.msgpack.Encoder()
END_OF_TABLE: Final = _encoder.encode(None)


class ProgressRow(NamedTuple):
    """The replicated columns of the table ``progress``."""

    applied_index: int
    applied_term: int
    last_id: int
    time_ms: int
    users: int
    stamp_ms: int


SAVE_PROGRESS: Final = f"UPDATE progress SET {', '.join(f'{name} = ?' for name in ProgressRow._fields)}"


class LogicalTable(NamedTuple):
    """One table: its columns, the first of which (``key``) sort it, and the decoder that checks its ``rows``."""

    name: str
    key: str
    columns: tuple[str, ...]
    rows: msgspec.msgpack.Decoder[Any]
    condition: str = "1"

    @property
    def select(self) -> str:
        return f"SELECT {', '.join(self.columns)} FROM {self.name} WHERE {self.condition} ORDER BY {self.key}"

    @property
    def insert(self) -> str:
        return f"INSERT INTO {self.name} ({', '.join(self.columns)}) VALUES ({', '.join('?' * len(self.columns))})"


LOGICAL_TABLES: Final = (
    LogicalTable("users", "user_id", ("user_id", "username"), msgspec.msgpack.Decoder(list[tuple[int, str]])),
    LogicalTable("chats", "chat_id", ("chat_id", "name"), msgspec.msgpack.Decoder(list[tuple[int, str]])),
    LogicalTable("members", "chat_id, user_id", ("chat_id", "user_id"), msgspec.msgpack.Decoder(list[tuple[int, int]])),
    LogicalTable(
        "messages",
        "message_id",
        ("message_id", "chat_id", "seq", "kind", "author", "txn_id", "text"),
        msgspec.msgpack.Decoder(list[tuple[int, int, int, str, int, str, str]]),
    ),
    LogicalTable(
        "answers",
        "log_index",
        ("log_index", "scope", "body", "reply", "time_ms"),
        msgspec.msgpack.Decoder(list[tuple[int, bytes, bytes, bytes, int]]),
        "time_ms >= :horizon_ms",
    ),
)


FORMAT_2_TABLES: Final = (
    LogicalTable("passwords", "user_id", ("user_id", "password"), msgspec.msgpack.Decoder(list[tuple[int, str]])),
    LogicalTable(
        "sessions",
        "session_id",
        ("session_id", "user_id", "secret", "label", "opened_ms", "used_ms"),
        msgspec.msgpack.Decoder(list[tuple[int, int, str, str, int, int]]),
    ),
    LogicalTable("administrators", "user_id", ("user_id",), msgspec.msgpack.Decoder(list[tuple[int]])),
    LogicalTable("claims", "claim", ("claim",), msgspec.msgpack.Decoder(list[tuple[str]])),
    LogicalTable("private_chats", "chat_id", ("chat_id",), msgspec.msgpack.Decoder(list[tuple[int]])),
    LogicalTable("guests", "chat_id, user_id", ("chat_id", "user_id"), msgspec.msgpack.Decoder(list[tuple[int, int]])),
    LogicalTable(
        "markers",
        "user_id, chat_id",
        ("user_id", "chat_id", "seq"),
        msgspec.msgpack.Decoder(list[tuple[int, int, int]]),
    ),
    LogicalTable(
        "programs",
        "session_id",
        ("session_id", "scope", "only_chat", "ends_ms"),
        msgspec.msgpack.Decoder(list[tuple[int, str, int, int]]),
    ),
    LogicalTable("closed_names", "name", ("name",), msgspec.msgpack.Decoder(list[tuple[str]])),
    LogicalTable(
        "profiles",
        "user_id",
        ("user_id", "name", "about"),
        msgspec.msgpack.Decoder(list[tuple[int, str, str]]),
    ),
    LogicalTable(
        "roles",
        "chat_id, user_id",
        ("chat_id", "user_id", "role"),
        msgspec.msgpack.Decoder(list[tuple[int, int, str]]),
    ),
    LogicalTable(
        "direct_chats", "chat_id", ("chat_id", "one", "other"), msgspec.msgpack.Decoder(list[tuple[int, int, int]])
    ),
    LogicalTable("topics", "chat_id", ("chat_id", "topic"), msgspec.msgpack.Decoder(list[tuple[int, str]])),
    LogicalTable("forgotten", "log_index", ("log_index",), msgspec.msgpack.Decoder(list[tuple[int]])),
    LogicalTable("custom_rows", "key", ("key", "value"), msgspec.msgpack.Decoder(list[tuple[str, str]])),
)
"""Empty in a group that does not use these features. Its state then has the same digest and snapshots as in earlier
releases, which may have nodes in the same group. New tables go to the end."""

ALWAYS_IN_FORMAT_2: Final = 6
"""The first tables, which are part of every state in this format. The later ones are part of it up to the last one with
rows, so that a state without rows in newer tables keeps its digest."""


def tables_of(connection: sqlite3.Connection) -> tuple[LogicalTable, ...]:
    """The tables that the state consists of."""
    filled = [number for number, table in enumerate(FORMAT_2_TABLES, start=1) if _has_rows(connection, table)]
    return (*LOGICAL_TABLES, *FORMAT_2_TABLES[: max(*filled, ALWAYS_IN_FORMAT_2)]) if filled else LOGICAL_TABLES


def _has_rows(connection: sqlite3.Connection, table: LogicalTable) -> bool:
    (found,) = connection.execute(f"SELECT EXISTS (SELECT 1 FROM {table.name})").fetchone()
    return bool(found)


class Rows(NamedTuple):
    """Some consecutive rows of a table: their number, and their encodings one behind the other."""

    number: int
    data: memoryview


def progress_of(connection: sqlite3.Connection) -> ProgressRow:
    """The progress along the log, and the values on which the next entry depends."""
    return ProgressRow(*connection.execute(f"SELECT {', '.join(ProgressRow._fields)} FROM progress").fetchone())


def encode_rows(rows: list[tuple[object, ...]]) -> Rows:
    """Encode rows for a digest or a snapshot: without the header, which says how many were encoded together."""
    encoded = _encoder.encode(rows)
    header_bytes = next((size for most, size in ARRAY_HEADERS if len(rows) <= most), 5)
    return Rows(len(rows), memoryview(encoded)[header_bytes:])


def rows_of(connection: sqlite3.Connection, table: LogicalTable, horizon_ms: int) -> Iterator[Rows]:
    """All rows of one table, in order. ``horizon_ms``: log time before which answers have expired."""
    cursor = connection.execute(table.select, {"horizon_ms": horizon_ms})
    while rows := cursor.fetchmany(ROWS_AT_ONCE):
        yield encode_rows(rows)


class Digest:
    """BLAKE2b-256 over a logical state that is added piece by piece, in its order."""

    def __init__(self, progress: ProgressRow) -> None:
        self._digest = hashlib.blake2b(digest_size=DIGEST_BYTES)
        self._digest.update(_encoder.encode(tuple(progress)))
        self.end_table()

    def add(self, data: bytes | memoryview) -> None:
        """Add encoded rows."""
        self._digest.update(data)

    def end_table(self) -> None:
        """End a table, whether rows were added or not."""
        self._digest.update(END_OF_TABLE)

    def hexdigest(self) -> str:
        return self._digest.hexdigest()


def digest_of(connection: sqlite3.Connection, horizon_ms: int) -> str:
    """The digest of the state that the connection sees, in 64 hex digits. Reads every row."""
    digest = Digest(progress_of(connection))
    for table in tables_of(connection):
        for rows in rows_of(connection, table, horizon_ms):
            digest.add(rows.data)
        digest.end_table()
    return digest.hexdigest()
