"""Defines the *abridged* state: the logical state without the bytes of files, but with the keys of their chunks.

Files can be a thousand times as large as the rest, and have their own checksums. So the frequent checks cover the
abridged state, and only its size decides whether they are affordable.

No rule changes the state according to what a stored chunk holds. A *hollow* database, whose chunks are all empty,
therefore reaches the same abridged state from the same log.
"""

import sqlite3
from collections.abc import Iterable
from typing import Final

import msgspec

from telegraft.impl.chat.store import files
from telegraft.impl.chat.store.logical_state import BEFORE_CHUNKS, CHUNKS, rows_of

CHUNK_KEYS: Final = CHUNKS._replace(
    columns=("file_id", "number"), rows=msgspec.msgpack.Decoder(list[tuple[int, int]]), rows_per_fetch=1024
)
"""Reading these takes only the table's index."""

TABLES: Final = (*BEFORE_CHUNKS, CHUNK_KEYS)

SAMPLE_CHUNKS: Final = 64
"""The chunks that an abridged export verifies: a few milliseconds of work."""

_DROP_BYTES: Final = """
    CREATE TEMP TRIGGER hollow BEFORE INSERT ON file_chunks WHEN length(new.data) BEGIN
        INSERT INTO file_chunks VALUES (new.file_id, new.number, checksum_of(new.file_id, new.number, x''), x'');
        SELECT RAISE(IGNORE);
    END
"""


def fits(connection: sqlite3.Connection, limit_bytes: int) -> bool:
    """Return whether a database has files or chunks, and its abridged state fits the limit. Reads no more than that.

    This measures rows, because not every build of SQLite can tell which pages belong to a table.
    """
    if not connection.execute("SELECT 1 FROM files UNION ALL SELECT 1 FROM file_chunks LIMIT 1").fetchall():
        return False

    size_bytes = 0
    for table in TABLES:
        for rows in rows_of(connection, table, horizon_ms=0):
            size_bytes += len(rows.data)
            if size_bytes > limit_bytes:
                return False
    return True


def add_empty_chunks(connection: sqlite3.Connection, keys: Iterable[tuple[int, int]]) -> None:
    for file_id, number in keys:
        files.save_chunk(connection, file_id, number, b"")


def keep_hollow(connection: sqlite3.Connection) -> None:
    """Make this connection store every further chunk without its bytes."""
    connection.create_function("checksum_of", 3, files.checksum_of)
    connection.execute(_DROP_BYTES)


def select_sample(chunks: int, turn: int) -> str:
    """Return the query for a few of a state's ``chunks``. Consecutive turns cover them all."""
    offsets = range(0, max(chunks, 1), SAMPLE_CHUNKS)
    return f"{CHUNKS.select} LIMIT {SAMPLE_CHUNKS} OFFSET {offsets[turn % len(offsets)]}"
