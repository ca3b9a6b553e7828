"""Comparing ``chat.db`` with the log: ``telegraft doctor --compare-state``.

Theory of operation
-------------------
SQLite has no checksums over its pages, so it serves a stored text with a flipped bit unnoticed. But the state can be
made a copy time: from a snapshot, whose blocks have checksums, and the entries after it, whose frames have checksums,
too. ``verify`` does so beside the database, and compares the two table by table.

*Covered*: every column of every logical row, progress and remembered answers included, and (by SQLite's
``integrity_check``) that each index has exactly the rows of its table. *Not covered*: pages that nothing uses; a
snapshot that was wrong when it was taken, on a node whose memory or program is at fault: compare the digests of two
nodes for that. Without a snapshot the whole log has to be there.

A process that is killed meanwhile leaves the copy state behind. The next comparison removes it, and so does the next
start of the node.

It costs what importing the snapshot and applying the entries cost, and as much disk space as the database.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Iterator
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Final

from sqlite_utils import Database

from impl.chat.state_machine import ChatStateMachine
from impl.chat.store.database import IN_MEMORY, Origin, open_database
from impl.chat.store.logical_state import (
    FORMAT_2_TABLES,
    LOGICAL_TABLES,
    RETENTION_MS,
    Digest,
    LogicalTable,
    ProgressRow,
    progress_of,
    rows_of,
)
from impl.chat.store.snapshot_import import SCRATCH_SUFFIX, prepare_state
from impl.raft.messages import Entry

if TYPE_CHECKING:
    from impl.plugin.process import CustomProcess  # few nodes have one

ENTRIES_AT_ONCE: Final = 512
"""The number of entries that ``verify`` applies in one transaction."""

NO_PROGRESS: Final = ProgressRow(*[0] * len(ProgressRow._fields))

NO_ROWS: Final = Digest(NO_PROGRESS).hexdigest()
"""The digest of an empty table."""


def verify(
    ours: sqlite3.Connection,
    origin: Origin,
    blocks: Iterable[bytes] | None,
    entries: Iterable[Entry],
    path: Path | None = None,
    custom: CustomProcess | None = None,
) -> list[str]:
    """Rebuild the state from a snapshot and the log, compare it with the database ``ours``, and describe each
    difference.

    ``blocks`` is a snapshot at or before the applied index of ``ours``, or None for the initial state, and ``entries``
    follow it. The copy is built next to ``path``, or in memory if that is None. ``custom`` applies plug-in commands.
    Nothing may write to ``ours`` meanwhile.

    Raises ``SnapshotUnusable`` for a corrupt snapshot, ``ValueError`` if it is ahead of the state or ``entries`` do not
    reach the state, ``UnusableEntry`` for a plug-in command without ``custom``, and ``sqlite3.Error`` or ``OSError`` if
    the copy cannot be written.
    """
    wanted = progress_of(ours).applied_index
    scratch = IN_MEMORY if path is None else path.with_name(path.name + SCRATCH_SUFFIX)
    prepared = prepare_state(scratch, blocks, origin)
    try:
        if prepared.applied_index > wanted:
            raise ValueError(
                f"the snapshot ends at entry {prepared.applied_index}, and the state at {wanted}: take an older one"
            )
        if prepared.path is None:
            assert prepared.database is not None
            copy = ChatStateMachine(Database(prepared.database, execute_plugins=False), None, origin)
        else:
            copy = ChatStateMachine(open_database(prepared.path, origin), prepared.path, origin)
        copy.custom = custom
        try:
            for batch in _batches(entries, prepared.applied_index, wanted):
                copy.apply(batch)
            if copy.applied_index != wanted:
                raise ValueError(
                    f"the entries end at {copy.applied_index}, and the state at {wanted}: pass all entries between"
                )
            return _compare(ours, copy)
        finally:
            copy.custom = None  # it belongs to the caller
            copy.close()
    finally:
        prepared.discard()


def _batches(entries: Iterable[Entry], after: int, up_to: int) -> Iterator[list[Entry]]:
    wanted = (entry for entry in entries if after < entry.index <= up_to)
    while batch := list(islice(wanted, ENTRIES_AT_ONCE)):
        yield batch


def _compare(ours: sqlite3.Connection, copy: ChatStateMachine) -> list[str]:
    theirs = copy.database.conn
    problems = []
    horizon_ms = copy.statistics().time_ms - RETENTION_MS
    try:
        if progress_of(ours) != progress_of(theirs):
            problems.append(f"its progress is {progress_of(ours)}, but the log gives {progress_of(theirs)}")
        known = {name for (name,) in ours.execute("SELECT name FROM sqlite_schema WHERE type = 'table'")}
        for table in (*LOGICAL_TABLES, *FORMAT_2_TABLES):
            expected = _digest_of_table(theirs, table, horizon_ms)
            # A file of an earlier release lacks the newer tables.
            found = _digest_of_table(ours, table, horizon_ms) if table.name in known else NO_ROWS
            if found != expected:
                problems.append(f"the rows of its table {table.name} differ from the log")
        broken = ours.execute("PRAGMA integrity_check(10)").fetchall()
        problems += [f"SQLite reports {line}" for (line,) in broken if line != "ok"]
    except sqlite3.DatabaseError as error:
        problems.append(f"it cannot be read to its end: {error}")
    return problems


def _digest_of_table(connection: sqlite3.Connection, table: LogicalTable, horizon_ms: int) -> str:
    digest = Digest(NO_PROGRESS)
    for rows in rows_of(connection, table, horizon_ms):
        digest.add(rows.data)
    return digest.hexdigest()
