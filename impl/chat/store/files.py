"""Stores the files of messages, and purges the bytes of deleted ones.

``files`` has a row for each upload and sent file, and ``file_chunks`` holds their bytes. A chunk belongs to the
replicated state only while its file has a row that is not marked as removed. So one small change deletes a file of any
size. A trigger then queues it in ``dropped_files``, and each node deletes the chunks at its own pace. Nothing may read
a chunk without looking up its file first.

The table ``messages`` does not say which messages have files, so that the others pay nothing when they are sent. A
query looks up the files of all its messages with one statement (``telegraft.impl.chat.store.message_details``).

A node purges a few chunks per step in the background, more for each new chunk, and all of them before it overwrites the
unused space of the database.
"""

import sqlite3
import struct
from collections.abc import Iterable
from typing import Final, NamedTuple

import msgspec

from telegraft.impl.chat.commands import CHUNK_BYTES, File
from telegraft.impl.runtime.checksum import crc32c, extend_crc32c

_COUNT_NEW: Final = """
    UPDATE file_totals
    SET files = files + 1, bytes = bytes + new.size, upload_bytes = upload_bytes + iif(new.seq, 0, new.size)
    WHERE NOT new.is_removed
"""
_DISCOUNT_OLD: Final = """
    UPDATE file_totals
    SET files = files - 1, bytes = bytes - old.size, upload_bytes = upload_bytes - iif(old.seq, 0, old.size)
    WHERE NOT old.is_removed
"""
_QUEUE_OLD: Final = """
    INSERT OR IGNORE INTO dropped_files SELECT file_id FROM file_chunks WHERE file_id = old.file_id LIMIT 1
"""

SCHEMA: Final = (
    """
    CREATE TABLE files (
        file_id    INTEGER PRIMARY KEY,
        chat_id    INTEGER NOT NULL,
        author     INTEGER NOT NULL,
        seq        INTEGER NOT NULL,  -- of its message; 0 for an upload
        position   INTEGER NOT NULL,  -- among the files of that message, from 0
        name       TEXT NOT NULL,
        size       INTEGER NOT NULL,
        began_ms   INTEGER NOT NULL,  -- log time
        is_removed INTEGER NOT NULL   -- an operator has erased its bytes
    ) STRICT
    """,
    "CREATE INDEX files_by_message ON files (chat_id, seq)",
    "CREATE INDEX unremoved_files ON files (file_id) WHERE NOT is_removed",
    "CREATE INDEX uploads_by_age ON files (began_ms) WHERE seq = 0",
    "CREATE INDEX uploads_by_author ON files (author) WHERE seq = 0",
    """
    CREATE TABLE file_chunks (
        file_id INTEGER NOT NULL,
        number  INTEGER NOT NULL,
        crc32c  INTEGER NOT NULL,  -- of the other three columns
        data    BLOB NOT NULL
    ) STRICT
    """,
    "CREATE UNIQUE INDEX chunks_by_file ON file_chunks (file_id, number)",
    # The deleted and removed files whose chunks this node has yet to purge; not replicated.
    "CREATE TABLE dropped_files (file_id INTEGER PRIMARY KEY) STRICT",
    # One row of sums over the unremoved files. Derived, not replicated.
    "CREATE TABLE file_totals (files INTEGER NOT NULL, bytes INTEGER NOT NULL, upload_bytes INTEGER NOT NULL) STRICT",
    "INSERT INTO file_totals VALUES (0, 0, 0)",
    f"CREATE TRIGGER file_added AFTER INSERT ON files BEGIN {_COUNT_NEW}; END",
    f"CREATE TRIGGER file_changed AFTER UPDATE ON files BEGIN {_DISCOUNT_OLD}; {_COUNT_NEW}; END",
    f"CREATE TRIGGER file_removed AFTER UPDATE ON files WHEN new.is_removed BEGIN {_QUEUE_OLD}; END",
    f"CREATE TRIGGER file_deleted AFTER DELETE ON files BEGIN {_DISCOUNT_OLD}; {_QUEUE_OLD}; END",
)

IS_LIVE_CHUNK: Final = "coalesce((SELECT NOT is_removed FROM files WHERE files.file_id = file_chunks.file_id), 0)"
"""An SQL condition: the row of ``file_chunks`` belongs to the replicated state."""

FILE_COUNT: Final = "(SELECT count(*) FROM files WHERE files.chat_id = messages.chat_id AND files.seq = messages.seq)"
"""SQL for the number of files of a row of ``messages``."""

FILE_NAMES: Final = """iif(EXISTS (SELECT 1 FROM files), coalesce((
    SELECT group_concat(' ' || name, '') FROM files WHERE files.chat_id = messages.chat_id AND files.seq = messages.seq
), ''), '')"""
"""SQL for the names of the files of a row of ``messages``, each after a space. Without any file, it looks up none."""

FILE_BYTES: Final = 200
"""What a file adds to the size of a message besides its name, in limits on memory and work."""

_CHUNK_KEY: Final = struct.Struct("<qq")

# --- totals -----------------------------------------------------------------------------------------------------


class FileTotals(NamedTuple):
    """A summary of the uploads and unremoved files."""

    files: int = 0
    used_bytes: int = 0
    upload_bytes: int = 0  # the part of ``used_bytes`` that is in no message yet
    oldest_upload_ms: int | None = None  # the log time at which it began; None without uploads


NO_FILES: Final = FileTotals()


def read_totals(connection: sqlite3.Connection) -> FileTotals:
    oldest = "SELECT min(began_ms) FROM files INDEXED BY uploads_by_age WHERE seq = 0"
    row = connection.execute(f"SELECT files, bytes, upload_bytes, ({oldest}) FROM file_totals").fetchone()
    if row is None:
        raise sqlite3.DatabaseError("the row with the totals of the files is missing")
    return FileTotals(*row)


# --- the files of messages --------------------------------------------------------------------------------------


def of_seqs(connection: sqlite3.Connection, chat_id: int, seqs: list[int]) -> dict[int, tuple[File, ...]]:
    """Return the files of those of a chat's messages that have any, by sequence number."""
    # The subquery saves the lookups in a chat without files.
    rows = connection.execute(
        """
        SELECT seq, position, file_id, name, size FROM (SELECT 1 FROM files WHERE chat_id = :chat LIMIT 1)
        CROSS JOIN json_each(:seqs) CROSS JOIN files ON chat_id = :chat AND seq = value
        """,
        {"chat": chat_id, "seqs": msgspec.json.encode(seqs).decode()},
    )
    by_seq: dict[int, tuple[File, ...]] = {}
    for seq, _, file_id, name, size in sorted(rows):
        by_seq[seq] = (*by_seq.get(seq, ()), File(file_id, name, size))
    return by_seq


def listed_bytes(files: Iterable[File]) -> int:
    """Return what these files add to the size of a message."""
    return sum([FILE_BYTES + len(file.name.encode()) for file in files])


# --- chunks -----------------------------------------------------------------------------------------------------


def chunk_count(size: int) -> int:
    """Return the number of chunks of a file with this many bytes."""
    return (size + CHUNK_BYTES - 1) // CHUNK_BYTES


def checksum_of(file_id: int, number: int, data: bytes) -> int:
    """Return a chunk's checksum. It covers the key, so that a damaged index cannot yield another file's bytes."""
    return extend_crc32c(crc32c(_CHUNK_KEY.pack(file_id, number)), data)


def check_chunk(file_id: int, number: int, checksum: object, data: object) -> None:
    """Raise ``sqlite3.DatabaseError`` if a row of ``file_chunks`` is damaged. Damage can also change a value's type."""
    has_key = isinstance(file_id, int) and isinstance(number, int)
    if not has_key or not isinstance(data, bytes) or checksum != checksum_of(file_id, number, data):
        raise sqlite3.DatabaseError(f"chunk {number} of file {file_id} does not match its checksum")


def save_chunk(connection: sqlite3.Connection, file_id: int, number: int, data: bytes) -> None:
    row = (file_id, number, checksum_of(file_id, number, data), data)
    connection.execute("INSERT INTO file_chunks (file_id, number, crc32c, data) VALUES (?, ?, ?, ?)", row)


def load_chunk(connection: sqlite3.Connection, file_id: int, number: int) -> bytes:
    """Return a chunk that was stored. Raises ``sqlite3.DatabaseError`` if it is damaged or missing."""
    select = "SELECT crc32c, data FROM file_chunks WHERE file_id = ? AND number = ?"
    row = connection.execute(select, (file_id, number)).fetchone()
    if row is None:
        raise sqlite3.DatabaseError(f"chunk {number} of file {file_id} is missing")
    checksum, data = row
    check_chunk(file_id, number, checksum, data)
    return bytes(data)


def has_chunk(connection: sqlite3.Connection, file_id: int, number: int) -> bool:
    select = "SELECT 1 FROM file_chunks WHERE file_id = ? AND number = ?"
    return bool(connection.execute(select, (file_id, number)).fetchall())


def is_complete(connection: sqlite3.Connection, file: File) -> bool:
    (stored,) = connection.execute("SELECT count(*) FROM file_chunks WHERE file_id = ?", (file.file_id,)).fetchone()
    return bool(stored == chunk_count(file.size))


# --- the purge --------------------------------------------------------------------------------------------------


def needs_purge(connection: sqlite3.Connection) -> bool:
    """Return whether the database still has chunks of deleted files."""
    return bool(connection.execute("SELECT 1 FROM dropped_files LIMIT 1").fetchall())


def purge(connection: sqlite3.Connection, chunks: int) -> None:
    """Delete up to this many chunks of deleted files, in the caller's transaction."""
    queued = connection.execute("SELECT file_id FROM dropped_files ORDER BY file_id LIMIT ?", (chunks,)).fetchall()
    for (file_id,) in queued:
        # No digest covers the queue, so it alone must not decide what is deleted.
        select = f"SELECT rowid FROM file_chunks WHERE file_id = ? AND NOT {IS_LIVE_CHUNK} LIMIT ?"
        rows = connection.execute(select, (file_id, chunks + 1)).fetchall()  # an extra row shows that more remain
        connection.executemany("DELETE FROM file_chunks WHERE rowid = ?", rows[:chunks])
        if len(rows) > chunks:
            return
        connection.execute("DELETE FROM dropped_files WHERE file_id = ?", (file_id,))
        chunks -= len(rows)


# --- checks -----------------------------------------------------------------------------------------------------

_PROBLEMS: Final = {
    "its table file_totals does not match the files": """
        SELECT count(*), coalesce(sum(size), 0), coalesce(sum(iif(seq, 0, size)), 0) FROM files WHERE NOT is_removed
        EXCEPT SELECT files, bytes, upload_bytes FROM file_totals
    """,
    "its table dropped_files lacks a deleted file": f"""
        SELECT 1 FROM file_chunks WHERE NOT {IS_LIVE_CHUNK} AND file_id NOT IN (SELECT file_id FROM dropped_files)
    """,
    "a sent file lacks a chunk": f"""
        SELECT 1 FROM files WHERE seq AND NOT is_removed
        AND size > {CHUNK_BYTES} * (SELECT count(*) FROM file_chunks WHERE file_id = files.file_id)
    """,
    "a file has outlived its message": """
        SELECT 1 FROM files WHERE seq AND NOT EXISTS (
            SELECT 1 FROM messages WHERE chat_id = files.chat_id AND seq = files.seq AND author = files.author
        )
    """,
    "an upload has outlived its user or chat": """
        SELECT 1 FROM files WHERE seq = 0
        AND (author NOT IN (SELECT user_id FROM users) OR chat_id NOT IN (SELECT chat_id FROM chats))
    """,
}
"""Queries that select nothing in an intact database."""


def problems(connection: sqlite3.Connection) -> list[str]:
    """Describe each way in which the tables of files are inconsistent. This reads all rows, but not their bytes."""
    return [problem for problem, select in _PROBLEMS.items() if connection.execute(f"{select} LIMIT 1").fetchall()]
