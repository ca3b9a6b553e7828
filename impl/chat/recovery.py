"""Rebuilds ``chat.db`` from a snapshot and the log, to replace the file or to verify it.

*Replacing.* The file holds nothing that cannot be derived again, so ``open_or_rebuild`` replaces it automatically if it
is

- missing, corrupt, or from another cluster, incarnation or obsolete schema;
- behind the start of the log: a power loss undid unsynced transactions after compaction, or a received snapshot was
  never installed;
- ahead of the log, or at an index where the log has another term, which means that it belongs to another log. Callers
  first rule out a truncated log with ``applied_in``.

A damaged file becomes a safety copy. A file of another program or a newer release, or one without read
permission, is left alone and raises ``StateUnusable``.

*Verifying.* SQLite has no page checksums, but snapshots and the log do. ``verify`` (``telegraft doctor
--compare-state``) builds a copy from them and compares every logical row, and SQLite's ``integrity_check`` compares
each index with its table. This does not cover unused pages, or a snapshot that was already wrong when it was taken;
the nodes' comparisons find that. The copy needs as much disk space as the database. If the process is killed, the
next comparison or node start removes it.
"""

import hashlib
import sqlite3
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

from sqlite_utils import Database

from telegraft.impl.chat.commands.batch_entry import count_writes
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store import abridged
from telegraft.impl.chat.store.database import (
    IN_MEMORY,
    Connect,
    Origin,
    StateDamaged,
    StateUnusable,
    derived_data_problems,
    is_corruption,
    lock_database,
    lookup_failed,
    open_database,
    open_read_only,
    to_state_error,
)
from telegraft.impl.chat.store.logical_state import (
    ADDED_TABLES,
    LOGICAL_TABLES,
    RETENTION_MS,
    LogicalTable,
    progress_of,
    rows_of,
)
from telegraft.impl.chat.store.snapshots import (
    SCRATCH_SUFFIX,
    place_database,
    prepare_state,
    remove_leftovers,
    set_aside,
)
from telegraft.impl.raft.messages import Entry
from telegraft.impl.storage.disk import Disk, DiskFile, RealDisk, file_exists
from telegraft.impl.storage.spans import Position
lazy from telegraft.impl.plugin.process import PluginProcess

# --- replacing the database -------------------------------------------------------------------------------------


SELECT_ORIGIN: Final = "SELECT cluster, group_number, incarnation FROM origin"


class LogExtent(NamedTuple):
    """The range of the node's log: entries ``base_index + 1`` to ``last_index``. ``term_at`` returns the term of any of
    these entries, or of the entry ``base_index``."""

    base_index: int
    last_index: int
    term_at: Callable[[int], int]


def applied_in(path: str | Path, origin: Origin) -> int:
    return position_of(path, origin).log_index


def position_of(path: str | Path, origin: Origin) -> Position:
    """Return the last applied entry of the database at ``path``; 0 if it is missing, corrupt or another node's.

    Raises ``StateUnusable`` if the file is temporarily unreadable, for example because another program has locked it.
    """
    try:
        if str(path) == IN_MEMORY or not file_exists(Path(path)):
            return Position()
        with open_read_only(Path(path)) as reader:
            stored_origin = reader.execute(SELECT_ORIGIN).fetchone()
            progress = reader.execute("SELECT applied_term, applied_index FROM progress").fetchone()
    except sqlite3.Error as error:
        if is_corruption(error):
            return Position()
        raise to_state_error(path, error) from error
    except OSError as error:
        raise lookup_failed(error) from error

    if stored_origin != origin or progress is None:
        return Position()
    return Position(*progress) if all(type(number) is int for number in progress) else Position()


def rebuild(
    path: str | Path,
    origin: Origin,
    blocks: Iterable[bytes] | None,
    log: LogExtent,
    disk: Disk | None = None,
    *,
    is_damaged: bool = True,
) -> None:
    """Replace the file at ``path`` with the state in a snapshot (None for the initial state), and set the old file
    aside if it ``is_damaged``.

    After a crash at any point, either the new state is in place or ``open_or_rebuild`` rebuilds again. Raises
    ``SnapshotUnusable``, ``StateUnusable``, ``OSError`` or ``sqlite3.Error``; the old file then remains, unless the
    disk failed midway.
    """
    disk = disk or RealDisk()
    file = Path(path)
    lock = lock_database(disk, file)
    try:
        prepared = prepare_state(file, blocks, origin, disk)
        reason = _mismatch(file, log, prepared.progress.applied_index, prepared.progress.applied_term)
        if reason is not None:
            prepared.discard(disk)
            raise StateUnusable(
                f"{file} cannot be rebuilt: the newest snapshot ends at entry {prepared.applied_index}, and the log "
                f"holds entries {log.base_index + 1} to {log.last_index}. Replace this node with a new one, which gets "
                "its state from the others"
            )

        if is_damaged and _is_foreign(file, origin, log):
            set_aside(disk, file, is_foreign=True)
        elif is_damaged:
            retire(disk, file, origin, log.last_index)
        assert prepared.path is not None
        place_database(disk, prepared.path, file)
    finally:
        lock.release()


def retire(disk: Disk, file: Path, origin: Origin, last_index: int) -> None:
    """Set a database aside, given the end of the log."""
    is_covered = 0 < applied_in(file, origin) <= last_index  # an unreadable one may reach any index
    set_aside(disk, file, may_exceed_log=not is_covered)


def _is_foreign(file: Path, origin: Origin, log: LogExtent) -> bool:
    """Return whether a database seems to hold another history than this node's, which no repair would bring back."""
    with suppress(sqlite3.Error), open_read_only(file) as reader:
        stored_origin = reader.execute(SELECT_ORIGIN).fetchone()
        if stored_origin not in (None, origin):
            return True
    term, index = position_of(file, origin)
    return max(log.base_index, 1) <= index <= log.last_index and log.term_at(index) != term


def open_or_rebuild[M: ChatStateMachine](
    machine_class: type[M],
    path: str | Path,
    origin: Origin,
    log: LogExtent,
    newest: Callable[[], Iterable[bytes] | None],
    disk: Disk | None = None,
    connect: Connect = sqlite3.connect,
) -> tuple[M, str | None]:
    """Open the database at ``path``, rebuilding it if it does not match the log, and remove leftover temporary
    databases.

    ``newest`` returns the newest local snapshot or None, and is called only for a rebuild. Returns the machine and the
    reason for the rebuild, if any, which the caller should log. Raises as ``rebuild`` and ``ChatStateMachine.open`` do.
    """
    if str(path) != IN_MEMORY:
        remove_leftovers(disk or RealDisk(), Path(path))
    try:
        machine = machine_class.open(path, origin, disk, connect)
        reason = _mismatch(path, log, machine.applied_index, machine.applied_term)
        if reason is None:
            return machine, None
        if str(path) == IN_MEMORY:
            try:
                machine.install(prepare_state(IN_MEMORY, newest(), origin))
            except BaseException:
                machine.close()
                raise
            return machine, reason
        machine.close()
        is_damaged = machine.applied_index >= log.base_index  # a file that is only behind is not worth keeping
    except StateDamaged as error:
        reason = str(error)
        is_damaged = True

    rebuild(path, origin, newest(), log, disk, is_damaged=is_damaged)
    return machine_class.open(path, origin, disk, connect), reason


def _mismatch(path: str | Path, log: LogExtent, applied_index: int, applied_term: int) -> str | None:
    """Return why a database with this last applied index and term contradicts the Raft log, or None if it matches."""
    beginning = f"{path} has entries applied up to {applied_index}, and the log"
    if applied_index < log.base_index:
        return f"{beginning} begins only after {log.base_index}: the state is rebuilt from the newest snapshot"
    if applied_index > log.last_index:
        return f"{beginning} ends at {log.last_index}: the state belongs to another log"
    if applied_index and log.term_at(applied_index) != applied_term:
        return (
            f"{path} has applied entry {applied_index} of term {applied_term}, and in the log that entry has term "
            f"{log.term_at(applied_index)}: the state belongs to another log"
        )
    return None


# --- verifying the database -------------------------------------------------------------------------------------

VERIFY_BATCH: Final = 512
"""The number of writes after which ``replayed`` ends a transaction. Their rows stay in memory until then."""

VERIFY_BATCH_BYTES: Final = 1024 * 1024
"""The same in payload bytes."""

WRITE_BACK_BYTES: Final = 8 * 1024 * 1024
"""The payload after which the copy goes to the disk. Otherwise the system would write gigabytes at once."""


def verify(
    actual: sqlite3.Connection,
    origin: Origin,
    blocks: Iterable[bytes] | None,
    entries: Iterable[Entry],
    path: Path | None = None,
    plugin: PluginProcess | None = None,
    *,
    is_abridged: bool = False,
) -> list[str]:
    """Rebuild the state from a snapshot and the log, compare it with the database ``actual``, and describe each
    difference.

    The arguments and errors are those of ``replayed``. Nothing may write to ``actual`` meanwhile.
    """
    index = progress_of(actual).applied_index
    with replayed(origin, blocks, entries, index, path, plugin, is_hollow=is_abridged) as copy:
        return _compare(actual, copy, is_abridged=is_abridged)


@contextmanager
def replayed(
    origin: Origin,
    blocks: Iterable[bytes] | None,
    entries: Iterable[Entry],
    index: int,
    path: Path | None = None,
    plugin: PluginProcess | None = None,
    connect: Connect = sqlite3.connect,
    *,
    is_hollow: bool = False,
) -> Iterator[ChatStateMachine]:
    """Yield a temporary state machine that has applied the log up to ``index``.

    ``blocks`` is a snapshot at or before that index, or None for the initial state, and ``entries`` follow it. The copy
    is built next to ``path``, or in memory if that is None. ``plugin`` applies plug-in commands. With ``is_hollow``,
    the copy lacks the bytes of files (``telegraft.impl.chat.store.abridged``).

    Raises ``SnapshotUnusable`` for a corrupt snapshot, ``ValueError`` if it is ahead of ``index`` or ``entries`` do
    not reach that, ``UnusableEntry`` for a plug-in command without ``plugin``, and ``sqlite3.Error`` or ``OSError`` if
    the copy cannot be written.
    """
    scratch = IN_MEMORY if path is None else path.with_name(path.name + SCRATCH_SUFFIX)
    prepared = prepare_state(scratch, blocks, origin, connect=connect, is_hollow=is_hollow)
    with ExitStack() as cleanup:
        cleanup.callback(prepared.discard)
        if prepared.applied_index > index:
            raise ValueError(
                f"the snapshot ends at entry {prepared.applied_index}, and the state at {index}: take an older one"
            )

        if prepared.path is None:
            assert prepared.database is not None
            copy = ChatStateMachine(Database(prepared.database, execute_plugins=False), None, origin)
        else:
            file = cleanup.enter_context(closing(RealDisk().open_file(prepared.path)))
            database = open_database(prepared.path, origin, check=False, connect=connect)
            cleanup.callback(database.conn.close)
            # The copy need not survive a crash, and its syncs would delay those of a running node's log.
            database.conn.execute("PRAGMA synchronous = OFF")
            database.conn.execute("PRAGMA journal_mode = MEMORY")
            entries = _writing_back(file, database.conn, entries)
            copy = ChatStateMachine(database, prepared.path, origin)
        cleanup.callback(copy.close)
        copy.plugin = plugin
        if is_hollow:
            abridged.keep_hollow(copy.database.conn)

        missing = (entry for entry in entries if prepared.applied_index < entry.index <= index)
        try:
            while batch := _next_batch(missing):
                copy.apply(batch)
                while copy.needs_purge and not is_hollow:  # or the copy would need space for every file in the log
                    copy.purge_files()
        finally:
            copy.plugin = None  # it belongs to the caller
        if copy.applied_index != index:
            raise ValueError(
                f"the entries end at {copy.applied_index}, and the state at {index}: pass all entries between"
            )

        yield copy


def _writing_back(file: DiskFile, connection: sqlite3.Connection, entries: Iterable[Entry]) -> Iterator[Entry]:
    """Yield the entries, and after every ``WRITE_BACK_BYTES`` start writing ``file`` to disk and empty its cache."""
    size_bytes = 0
    for entry in entries:
        yield entry
        size_bytes += len(entry.payload)
        if size_bytes >= WRITE_BACK_BYTES:
            file.write_back()
            connection.execute("PRAGMA shrink_memory")  # chunks would fill it with pages that are never read
            size_bytes = 0


def _next_batch(entries: Iterator[Entry]) -> list[Entry]:
    """Take entries until they hold ``VERIFY_BATCH`` writes or ``VERIFY_BATCH_BYTES``, or none remain."""
    batch = []
    writes = 0
    size_bytes = 0
    for entry in entries:
        batch.append(entry)
        writes += count_writes(entry.payload)
        size_bytes += len(entry.payload)
        if writes >= VERIFY_BATCH or size_bytes >= VERIFY_BATCH_BYTES:
            break
    return batch


def _compare(actual: sqlite3.Connection, copy: ChatStateMachine, *, is_abridged: bool) -> list[str]:
    """Describe each difference between the database ``actual`` and the rebuilt copy."""
    rebuilt = copy.database.conn
    problems = []
    horizon_ms = copy.statistics().time_ms - RETENTION_MS
    try:
        if progress_of(actual) != progress_of(rebuilt):
            problems.append(f"its progress is {progress_of(actual)}, but the log gives {progress_of(rebuilt)}")

        known = {name for (name,) in actual.execute("SELECT name FROM sqlite_schema WHERE type = 'table'")}
        tables = abridged.TABLES if is_abridged else (*LOGICAL_TABLES, *ADDED_TABLES)
        for table in tables:
            expected = _digest_of_table(rebuilt, table, horizon_ms)
            stored = hashlib.blake2b().digest()  # of no rows: a file of an earlier release lacks the newer tables
            if table.name in known:
                stored = _digest_of_table(actual, table, horizon_ms)
            if stored != expected:
                problems.append(f"the rows of its table {table.name} differ from the log")
        problems += derived_data_problems(actual, is_abridged=is_abridged)
    except (sqlite3.DatabaseError, UnicodeDecodeError) as error:  # the latter: SQLite's message quotes damaged bytes
        problems.append(f"it cannot be read completely: {error}")
    return problems


def _digest_of_table(connection: sqlite3.Connection, table: LogicalTable, horizon_ms: int) -> bytes:
    digest = hashlib.blake2b()
    for rows in rows_of(connection, table, horizon_ms):
        digest.update(rows.data)
    return digest.digest()
