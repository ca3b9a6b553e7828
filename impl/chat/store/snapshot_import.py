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
"""The suffix of a database that is being built to replace ``chat.db``."""

SCRATCH_SUFFIX: Final = ".verify"
"""The infix of ``chat.db.verify.new``, the copy that ``impl.chat.recovery.verify`` builds."""

IMPORT_CACHE_KIB: Final = 32 * 1024
"""The size of the page cache during an import, which fills the indexes out of order."""


class PreparedState(msgspec.Struct, frozen=True):
    """A verified, durable database built from a snapshot, which is not yet in place. ``path`` is None in memory."""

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
        """Delete the prepared database. Raises ``OSError``."""
        if self.database is not None:
            self.database.close()
        if self.path is not None:
            remove_database(disk or RealDisk(), self.path)


def prepare_state(
    path: str | Path, blocks: Iterable[bytes] | None, origin: Origin, disk: Disk | None = None
) -> PreparedState:
    """Build a database from a snapshot to replace the one at ``path``, which is not accessed and may be in use.

    ``blocks`` is the stream in pieces of any size, or None for the initial state. Only one call may run for a ``path``
    at a time. It needs disk space for the new database and a few dozen megabytes of memory.

    Raises ``SnapshotUnusable``, ``sqlite3.Error``, ``OSError`` or whatever ``blocks`` raises, and then leaves no file
    behind.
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
                connection.isolation_level = "DEFERRED"  # required by sqlite-utils
                return PreparedState(origin, progress, digest, None, connection)
            connection.execute("PRAGMA journal_mode = WAL")  # stored in the file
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
            with suppress(OSError):  # the next attempt removes it; report the first error
                remove_database(disk, new)
        raise
    return PreparedState(origin, progress, digest, new)


def remove_leftovers(disk: Disk, path: Path) -> None:
    """Remove the temporary databases that a killed process left next to ``path``, ignoring errors. No process may be
    building one."""
    for suffix in (NEW_SUFFIX, SCRATCH_SUFFIX + NEW_SUFFIX):
        with suppress(OSError):
            remove_database(disk, path.with_name(path.name + suffix))


def place_database(disk: Disk, new: Path, path: Path) -> None:
    """Replace the closed database at ``path`` with the complete database ``new``. Raises ``OSError``.

    After a crash at any point, either the old or the new database is intact. The old auxiliary files are durably
    removed before the rename, because SQLite would replay them into the new database.
    """
    _remove_all(disk, path, COMPANIONS)
    disk.sync_directory(path.parent)
    disk.rename(new, path)
    disk.sync_directory(path.parent)


def remove_database(disk: Disk, path: Path) -> None:
    """Remove a database and its auxiliary files, if they exist. Raises ``OSError``."""
    _remove_all(disk, path, (*COMPANIONS, ""))


def _remove_all(disk: Disk, path: Path, suffixes: Iterable[str]) -> None:
    for suffix in suffixes:
        with suppress(FileNotFoundError):
            disk.remove(path.with_name(path.name + suffix))


def _fill(connection: sqlite3.Connection, blocks: Iterable[bytes] | None, origin: Origin) -> tuple[ProgressRow, str]:
    """Fill an empty database from a snapshot, or with the initial state. Return its progress row and digest."""
    # An incomplete database is discarded after a crash, so it needs no journal.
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
    """Insert all rows of the stream, checking that it is complete and in order, and return its footer."""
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
            raise SnapshotUnusable(f"{block.place} follows the end of the snapshot: fetch it again")
        if block.kind == FOOTER:
            footer = decode_footer(block)
            continue
        if block.kind != ROWS or not block.content or not reached <= block.content[0] < len(tables):
            raise SnapshotUnusable(f"{block.place} is out of order: fetch the snapshot again")
        reached = block.content[0]
        counts[reached] += _insert_rows(connection, block, tables[reached])
    if footer is None:
        raise SnapshotUnusable("the snapshot has no footer: fetch it again")
    if tables_of(connection) != LOGICAL_TABLES:
        mark_format_2(connection)
    if (*footer.rows, *[0] * (len(tables) - len(footer.rows))) != tuple(counts):  # the snapshot may predate some tables
        raise SnapshotUnusable(
            f"the snapshot has {counts} rows by table, and {footer.rows} were exported: fetch it again"
        )
    return footer


def _insert_rows(connection: sqlite3.Connection, block: Block, table: LogicalTable) -> int:
    try:
        rows = table.rows.decode(block.content[1:])  # skip the table number
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise SnapshotUnusable(f"{block.place} does not hold rows of the table {table.name}: {error}") from error
    _insert(connection, block, table.insert, rows)
    return len(rows)


def _insert(connection: sqlite3.Connection, block: Block, statement: str, rows: list[tuple[object, ...]]) -> None:
    try:
        connection.executemany(statement, rows)
    except (sqlite3.IntegrityError, OverflowError) as error:
        raise SnapshotUnusable(f"{block.place} holds invalid data ({error}): take a new snapshot") from error
