"""A database made from a snapshot of the chat state, to replace the present one.

Theory of operation
-------------------
``prepare_state`` reads a snapshot into a new database beside the old one, which it does not touch. The new tables have
all their constraints, and at the end the digest of the rows that are *in the tables* is compared with the exported one.
Only a database that passed this check and is durable is a ``PreparedState``; a rename replaces the old database by it
(``place_database``). A crash before that leaves a file, which the next attempt removes, or the next start of the node.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from impl.chat.store.database import COMPANIONS, IN_MEMORY, Origin, create_tables, make_private, mark_format_2
from impl.chat.store.logical_state import (
    FORMAT_2_TABLES,
    LOGICAL_TABLES,
    RETENTION_MS,
    SAVE_PROGRESS,
    LogicalTable,
    ProgressRow,
    digest_of,
    progress_of,
    tables_of,
)
from impl.chat.store.mentions import catch_up
from impl.chat.store.snapshot_format import (
    FOOTER,
    LATEST_FORMAT,
    ROWS,
    Block,
    Footer,
    SnapshotUnusable,
    decode_footer,
    decode_header,
    read_blocks,
)
from impl.storage.disk import Disk, RealDisk

NEW_SUFFIX: Final = ".new"
"""``chat.db.new`` is a database that is being made, or is ready to replace ``chat.db``."""

SCRATCH_SUFFIX: Final = ".verify"
"""``chat.db.verify.new`` is the state that is made a second time, to be compared (``impl.chat.store.log_comparison``).
"""

IMPORT_CACHE_KIB: Final = 32 * 1024
"""Pages of the new database kept in memory while it is filled: its indexes are filled out of order."""


class PreparedState(msgspec.Struct, frozen=True):
    """A complete database that was made from a snapshot, checked and durable, but not yet in place.

    ``path`` is its present path, None for one in memory. ``digest`` is that of the logical state.
    """

    origin: Origin
    progress: ProgressRow
    digest: str
    path: Path | None
    database: sqlite3.Connection | None = None

    @property
    def applied_index(self) -> int:
        """The index of the last entry in this state."""
        return self.progress.applied_index

    def discard(self, disk: Disk | None = None) -> None:
        """Remove it, when it is not wanted after all. Raises ``OSError``."""
        if self.database is not None:
            self.database.close()
        if self.path is not None:
            remove_database(disk or RealDisk(), self.path)


def prepare_state(
    path: str | Path, blocks: Iterable[bytes] | None, origin: Origin, disk: Disk | None = None
) -> PreparedState:
    """Make a database from a snapshot, to replace the one at ``path``, which is neither read nor touched.

    ``blocks`` is the stream in pieces of any size; None makes the state before the first entry. One call at a time for
    one ``path``; it may run while a machine works on the database there. Takes about as much disk space as the
    database will have, and a few dozen megabytes of memory.

    Raises ``SnapshotUnusable`` for a snapshot that cannot be used, ``sqlite3.Error`` or ``OSError`` when the new file
    cannot be written, and any exception of ``blocks``. No file is left behind then.
    """
    disk = disk or RealDisk()
    new = None if str(path) == IN_MEMORY else Path(path).with_name(Path(path).name + NEW_SUFFIX)
    if new is not None:
        remove_database(disk, new)  # a crash may have left one
        make_private(new)
    connection = sqlite3.connect(new or IN_MEMORY, isolation_level=None, check_same_thread=False)
    try:
        try:
            progress, digest = _fill(connection, blocks, origin)
            if new is None:
                connection.execute("PRAGMA journal_mode = MEMORY")  # from now on a batch may be rolled back
                connection.isolation_level = "DEFERRED"  # what sqlite-utils wants
                return PreparedState(origin, progress, digest, None, connection)
            connection.execute("PRAGMA journal_mode = WAL")  # a property of the file, as the machine wants it
        except BaseException:
            connection.close()
            raise
        connection.close()
        file = disk.open_file(new)
        try:
            file.sync()
        finally:
            file.close()
        disk.sync_directory(new.parent)
    except BaseException:
        if new is not None:
            with suppress(OSError):  # the next attempt removes it; the error that counts is the first one
                remove_database(disk, new)
        raise
    return PreparedState(origin, progress, digest, new)


def remove_leftovers(disk: Disk, path: Path) -> None:
    """Remove the databases beside ``path`` that a process was making when it was killed. They are as large as the
    state, and nobody uses them. No process may be making one during this call. A file that cannot be removed does no
    harm."""
    for suffix in (NEW_SUFFIX, SCRATCH_SUFFIX + NEW_SUFFIX):
        with suppress(OSError):
            remove_database(disk, path.with_name(path.name + suffix))


def place_database(disk: Disk, new: Path, path: Path) -> None:
    """Replace the database at ``path``, which no process has open, by the complete database ``new``.

    After a crash at any point, either the old or the new database is there, intact. The companions of the old one are
    durably removed before the new one takes its name, because SQLite would replay them into it. Raises ``OSError``.
    """
    _remove_all(disk, path, COMPANIONS)
    disk.sync_directory(path.parent)
    disk.rename(new, path)
    disk.sync_directory(path.parent)


def remove_database(disk: Disk, path: Path) -> None:
    """Remove a database and its companions, as far as they are there. Raises ``OSError``."""
    _remove_all(disk, path, (*COMPANIONS, ""))


def _remove_all(disk: Disk, path: Path, suffixes: Iterable[str]) -> None:
    for suffix in suffixes:
        with suppress(FileNotFoundError):
            disk.remove(path.with_name(path.name + suffix))


def _fill(connection: sqlite3.Connection, blocks: Iterable[bytes] | None, origin: Origin) -> tuple[ProgressRow, str]:
    """Fill an empty database from a snapshot, or with the state before the first entry."""
    # Until it is complete and synced, a crash discards it: so it needs no journal.
    connection.execute("PRAGMA journal_mode = OFF")
    connection.execute("PRAGMA synchronous = OFF")
    connection.execute("PRAGMA locking_mode = EXCLUSIVE")
    connection.execute(f"PRAGMA cache_size = -{IMPORT_CACHE_KIB}")
    connection.execute("BEGIN")
    create_tables(connection, origin)
    footer = None if blocks is None else _load(connection, blocks, origin)
    catch_up(connection)
    connection.execute("COMMIT")
    progress = progress_of(connection)
    digest = digest_of(connection, progress.time_ms - RETENTION_MS)
    if footer is not None and footer.digest != digest:
        raise SnapshotUnusable(
            f"the snapshot of entry {progress.applied_index} does not hold the state that was exported (digest "
            f"{digest} instead of {footer.digest}): take a new one on another node"
        )
    return progress, digest


def _load(connection: sqlite3.Connection, pieces: Iterable[bytes], origin: Origin) -> Footer:
    """Insert everything in the stream, checking that it is whole and in order. Returns its footer."""
    stream = read_blocks(pieces)
    first = next(stream, None)
    if first is None:
        raise SnapshotUnusable("the snapshot is empty: fetch it again")
    header = decode_header(first)
    if (header.cluster, header.group) != (origin.cluster, origin.group):
        raise SnapshotUnusable(
            f"the snapshot is that of group {header.group} of cluster {header.cluster!r}, and this node belongs to "
            f"{origin}: take one of its own cluster"
        )
    progress = ProgressRow(
        header.applied_index, header.applied_term, header.last_id, header.time_ms, header.users, header.stamp_ms
    )
    _insert(connection, first, SAVE_PROGRESS, [progress])
    tables = (*LOGICAL_TABLES, *FORMAT_2_TABLES) if header.format == LATEST_FORMAT else LOGICAL_TABLES
    counts = [0] * len(tables)
    reached = 0
    footer: Footer | None = None
    for block in stream:
        if footer is not None:
            raise SnapshotUnusable(f"{block.place} stands behind the end of the snapshot: fetch it again")
        if block.kind == FOOTER:
            footer = decode_footer(block)
            continue
        if block.kind != ROWS or not block.content or not reached <= block.content[0] < len(tables):
            raise SnapshotUnusable(f"{block.place} is out of place: fetch the snapshot again")
        reached = block.content[0]
        counts[reached] += _insert_rows(connection, block, tables[reached])
    if footer is None:
        raise SnapshotUnusable("the snapshot has no end: fetch it again")
    if tables_of(connection) != LOGICAL_TABLES:
        mark_format_2(connection)
    if (*footer.rows, *[0] * (len(tables) - len(footer.rows))) != tuple(counts):  # it may be older than some tables
        raise SnapshotUnusable(
            f"the snapshot has {counts} rows by table, and {footer.rows} were exported: fetch it again"
        )
    return footer


def _insert_rows(connection: sqlite3.Connection, block: Block, table: LogicalTable) -> int:
    try:
        rows = table.rows.decode(block.content[1:])  # behind the number of the table
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise SnapshotUnusable(f"{block.place} does not hold rows of the table {table.name}: {error}") from error
    _insert(connection, block, table.insert, rows)
    return len(rows)


def _insert(connection: sqlite3.Connection, block: Block, statement: str, rows: list[tuple[object, ...]]) -> None:
    try:
        connection.executemany(statement, rows)
    except (sqlite3.IntegrityError, OverflowError) as error:
        raise SnapshotUnusable(f"{block.place} holds what cannot be ({error}): take a new snapshot") from error
