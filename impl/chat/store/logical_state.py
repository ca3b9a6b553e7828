"""Defines the chat's logical state and its digest. That state is the log position plus all rows in canonical order.

Replicas that applied the same entries hold the same rows but not the same files, so snapshots and digests are built
from rows: the progress row, then each table in primary key order, each row as a msgpack array. Equal states thus give
equal bytes. Expired responses and the chunks of deleted files are excluded, because each node purges them at its own
pace.

Rows are fetched ``ROWS_PER_FETCH`` at a time to bound memory, and encoded as one list whose header is then stripped.
"""

import hashlib
import sqlite3
from collections.abc import Iterator
from types import GenericAlias
from typing import Any, Final, NamedTuple

import msgspec

from telegraft.impl.chat.commands import Page
from telegraft.impl.chat.snowflake import ID_MAX
from telegraft.impl.chat.store.corrections import NO_CORRECTION, Correction, read_last_correction
from telegraft.impl.chat.store.epochs import Epoch, read_epochs
from telegraft.impl.chat.store.files import IS_LIVE_CHUNK, NO_FILES, FileTotals, read_totals

RETENTION_MS: Final = 24 * 60 * 60 * 1000
"""The log time for which a transaction's response is stored: longer than any client retries."""

LOG_TIME_STEP_MS: Final = 60 * 60 * 1000
"""The most that one entry advances log time, which limits how much retention a leader's wrong clock can cost."""

ROWS_PER_FETCH: Final = 64
"""Rows per fetch: enough to amortize the call, and few enough that the longest rows total a few megabytes."""

DIGEST_BYTES: Final = 32
"""The size of the BLAKE2b digests of states and of request bodies."""

ARRAY_HEADERS: Final = ((15, 1), (65535, 3))
"""The msgpack array headers, as (maximum items, size in bytes). A longer array has a 5-byte header."""

_encoder = msgspec.msgpack.Encoder()
END_OF_TABLE: Final = _encoder.encode(None)


class ProgressRow(NamedTuple):
    """The single row of the table ``progress``: the last applied entry, last id, clocks and number of users."""

    applied_index: int
    applied_term: int
    last_id: int
    time_ms: int
    users: int
    stamp_ms: int


SAVE_PROGRESS: Final = f"UPDATE progress SET {', '.join(f'{name} = ?' for name in ProgressRow._fields)}"


class LogicalTable(NamedTuple):
    """Describes a table of the replicated state: its name, sort key, columns, and a decoder that validates its rows."""

    name: str
    key: str
    columns: tuple[str, ...]
    rows: msgspec.msgpack.Decoder[Any]
    condition: str = "1"
    rows_per_fetch: int = ROWS_PER_FETCH

    @property
    def select(self) -> str:
        return f"SELECT {', '.join(self.columns)} FROM {self.name} WHERE {self.condition} ORDER BY {self.key}"


def _table(name: str, key_columns: int = 1, condition: str = "1", /, **columns: type) -> LogicalTable:
    """Return a ``LogicalTable`` with these columns and types. The first ``key_columns`` columns are its sort key."""
    names = tuple(columns)
    # ``sqlite3`` binds a ``bytearray`` directly, whereas it first looks for an adapter for ``bytes``.
    column_types = tuple(bytearray if kind is bytes else kind for kind in columns.values())
    rows = GenericAlias(list, GenericAlias(tuple, column_types))
    return LogicalTable(name, ", ".join(names[:key_columns]), names, msgspec.msgpack.Decoder(rows), condition)


LOGICAL_TABLES: Final = (
    _table("users", user_id=int, username=str),
    _table("chats", chat_id=int, name=str),
    _table("members", 2, chat_id=int, user_id=int),
    _table("messages", message_id=int, chat_id=int, seq=int, kind=str, author=int, txn_id=str, text=str),
    _table("answers", 1, "time_ms >= :horizon_ms", log_index=int, scope=bytes, body=bytes, reply=bytes, time_ms=int),
)

ADDED_TABLES: Final = (
    _table("passwords", user_id=int, password=str),
    _table("sessions", session_id=int, user_id=int, secret=str, label=str, opened_ms=int, used_ms=int),
    _table("administrators", user_id=int),
    _table("claims", claim=str),
    _table("private_chats", chat_id=int),
    _table("guests", 2, chat_id=int, user_id=int),
    _table("markers", 2, user_id=int, chat_id=int, seq=int),
    _table("programs", session_id=int, scope=str, only_chat=int, ends_ms=int),
    _table("closed_names", name=str),
    _table("profiles", user_id=int, name=str, about=str),
    _table("roles", 2, chat_id=int, user_id=int, role=str),
    _table("direct_chats", chat_id=int, one=int, other=int),
    _table("topics", chat_id=int, topic=str),
    _table("forgotten", log_index=int),
    _table("custom_rows", key=str, value=str),
    _table("implicit_guests", chat_id=int),
    _table("epochs", after_id=int, first_id=int),
    _table("bans", 2, chat_id=int, user_id=int),
    _table("invitations", 2, chat_id=int, user_id=int, invited_by=int),
    _table("mutes", 2, user_id=int, chat_id=int),
    _table("reset_codes", user_id=int, secret=str, ends_ms=int),
    _table("offered_claims", claim=str),
    _table("clock_corrections", after_id=int, ahead_ms=int, stamp_ms=int),
    _table("narrow_scopes", session_id=int, narrow_scope=str),
    _table("replaced_invitations", 3, chat_id=int, user_id=int, invited_by=int),
    _table("reset_code_issuers", user_id=int, issuer=int, tenure=int),
    _table("tenures", issuer=int, tenure=int),
    _table(
        "files",
        file_id=int,
        chat_id=int,
        author=int,
        seq=int,
        position=int,
        name=str,
        size=int,
        began_ms=int,
        is_removed=int,
    ),
    _table("file_chunks", 2, IS_LIVE_CHUNK, file_id=int, number=int, crc32c=int, data=bytes)._replace(rows_per_fetch=4),
    _table("bot_messages", 2, chat_id=int, seq=int, label=str),
    _table("followed_chats", 2, user_id=int, chat_id=int),
    _table("push_subscriptions", session_id=int, endpoint=str, p256dh=str, auth=str, server_key=str, position=int),
    _table("join_links", link_id=int, issuer=int, secret=str, label=str, chat_ids=str, ends_ms=int, uses=int),
    _table("backup_tokens", session_id=int),
    _table("opened_registration", only_row=int),
    _table("standby_claims", claim=str),
    _table("adopted_rules", version=int),
)
"""Tables added by later releases; append new ones at the end. While they are empty, digests and snapshots equal those
of earlier releases, whose nodes may be in the same cluster."""

CHUNKS: Final = next(table for table in ADDED_TABLES if table.name == "file_chunks")
"""In digests and snapshots it follows the last table in use, so that a reader can stop before the bytes of files."""

BEFORE_CHUNKS: Final = tuple(table for table in (*LOGICAL_TABLES, *ADDED_TABLES) if table is not CHUNKS)

ALWAYS_IN_FORMAT_2: Final = 6
"""The number of added tables that every format 2 state includes. Later ones count only up to the last non-empty one, so
that adding a table does not change existing digests."""


def tables_of(connection: sqlite3.Connection) -> tuple[LogicalTable, ...]:
    """Return the tables that this database's digest and snapshots include.

    Empty tables at the end of the list are left out, so that the result matches that of releases which lack them.
    """
    tables: tuple[LogicalTable, ...] = LOGICAL_TABLES
    for count in range(len(BEFORE_CHUNKS), len(LOGICAL_TABLES), -1):
        if _has_rows(connection, BEFORE_CHUNKS[count - 1]):
            tables = BEFORE_CHUNKS[: max(count, len(LOGICAL_TABLES) + ALWAYS_IN_FORMAT_2)]
            break
    return (*tables, CHUNKS) if _has_rows(connection, CHUNKS) else tables


def _has_rows(connection: sqlite3.Connection, table: LogicalTable) -> bool:
    return bool(connection.execute(f"SELECT 1 FROM {table.name} WHERE {table.condition} LIMIT 1").fetchall())


class Rows(NamedTuple):
    """Consecutive rows of a table: how many there are, and their concatenated msgpack encodings."""

    number: int
    data: memoryview


def progress_of(connection: sqlite3.Connection) -> ProgressRow:
    return ProgressRow(*connection.execute(f"SELECT {', '.join(ProgressRow._fields)} FROM progress").fetchone())


def encode_rows(rows: list[tuple[object, ...]]) -> Rows:
    """Encode rows for a digest or a snapshot, without the array header, which would depend on the fetch size."""
    encoded = _encoder.encode(rows)
    header_bytes = next((size for most, size in ARRAY_HEADERS if len(rows) <= most), 5)
    return Rows(len(rows), memoryview(encoded)[header_bytes:])


def rows_of(connection: sqlite3.Connection, table: LogicalTable, horizon_ms: int) -> Iterator[Rows]:
    """Yield all rows of a table in order, omitting responses stored before the log time ``horizon_ms``."""
    cursor = connection.execute(table.select, {"horizon_ms": horizon_ms})
    while rows := cursor.fetchmany(table.rows_per_fetch):
        yield encode_rows(rows)


def begin_digest(progress: ProgressRow) -> hashlib.blake2b:
    """Start a state digest by hashing ``progress``. The caller adds each table's rows, followed by ``END_OF_TABLE``."""
    return hashlib.blake2b(_encoder.encode(tuple(progress)) + END_OF_TABLE, digest_size=DIGEST_BYTES)


def digest_of(connection: sqlite3.Connection, horizon_ms: int) -> str:
    """Return the digest of the state that the connection sees, in hex. Reads every row."""
    digest = begin_digest(progress_of(connection))
    for table in tables_of(connection):
        for rows in rows_of(connection, table, horizon_ms):
            digest.update(rows.data)
        digest.update(END_OF_TABLE)
    return digest.hexdigest()


NEVER_AN_ID: Final = 0
"""An id that is never assigned."""


class UnusableEntry(Exception):
    """This release cannot apply a committed entry. No entry of the batch was applied, and the node must stop.

    Every replica of this release stops at the same entry, so their states stay equal.
    """


class Progress(msgspec.Struct):
    """The state machine's position in the log (the table ``progress``), and counters since the database was opened."""

    applied_index: int  # of the last entry applied
    applied_term: int  # of the same entry
    last_id: int  # the greatest id assigned
    time_ms: int  # log time, in ms: the sum of the times between stamps
    users: int  # the number of open accounts
    stamp_ms: int  # the greatest time in any stamp, in ms since the Snowflake epoch
    epochs: tuple[Epoch, ...] = ()  # the table ``epochs``: one for each restore in the cluster's history
    correction: Correction = NO_CORRECTION  # the last row of the table ``clock_corrections``
    file_totals: FileTotals = NO_FILES  # updated after each batch
    batches: int = 0  # calls of ``apply`` with at least one entry
    entries: int = 0  # entries applied
    repeated_answers: int = 0  # retries that got a stored response
    rejections: int = 0  # rejected commands, not counting retries
    snapshots: int = 0  # snapshots opened
    snapshots_abandoned: int = 0  # snapshots abandoned because the -wal file grew too large
    installs: int = 0  # snapshots installed

    @property
    def clock_ms(self) -> int:
        """The cluster time of the latest stamp. Unlike log time, it includes downtime, and can be set back."""
        return self.stamp_ms - self.correction.ahead_ms

    def next_id(self, proposed_id: int) -> int:
        """Return the next id to assign: ``proposed_id``, or ``last_id + 1`` if that is greater.

        Raises ``UnusableEntry`` if the ids are exhausted.
        """
        new_id = proposed_id if proposed_id > self.last_id else self.last_id + 1  # faster than ``max``
        if new_id > ID_MAX:
            raise UnusableEntry(
                f"log entry {self.applied_index} needs the id {new_id}, ids end at {ID_MAX}: "
                "a leader with a wrong clock stamped it; restore a backup from before that entry"
            )
        return new_id


def stored_progress(connection: sqlite3.Connection) -> dict[str, Any]:
    """Return the fields of ``Progress`` that the database holds."""
    tables = {
        "epochs": read_epochs(connection),
        "correction": read_last_correction(connection),
        "file_totals": read_totals(connection),
    }
    return progress_of(connection)._asdict() | tables


def storable(some_id: int) -> int:
    """Return the id if it fits SQLite's 64 bits. Otherwise return ``NEVER_AN_ID``, so that a lookup finds no row."""
    return some_id if -ID_MAX <= some_id <= ID_MAX else NEVER_AN_ID


def bounds_of(page: Page | None) -> tuple[int, int]:
    """Return the id after which a page starts, and its SQL ``LIMIT``, which is negative for no limit."""
    if page is None:
        return 0, -1
    after = min(max(page.after, 0), ID_MAX)
    limit = min(max(page.limit, 0), ID_MAX)
    return after, limit
