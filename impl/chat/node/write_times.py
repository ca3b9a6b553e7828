"""Finds the time of the last write in a database, a backup or a copy, without rebuilding its state.

The result is the cluster's Unix time in milliseconds, by which messages are dated too. It is None if there was no
write, or if the data is unreadable: a missing time must never prevent a repair.
"""

import sqlite3
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from telegraft.impl.chat.commands import CorrectClock
from telegraft.impl.chat.snowflake import EPOCH_MS, TIME_SHIFT
from telegraft.impl.chat.state_machine import writes_of
from telegraft.impl.chat.store.corrections import Correction, read_last_correction
from telegraft.impl.chat.store.database import open_read_only
from telegraft.impl.chat.store.logical_state import UnusableEntry
from telegraft.impl.chat.store.snapshots import SnapshotUnusable, decode_header, read_blocks, rows_in
from telegraft.impl.node.disk.copies import Copy
from telegraft.impl.raft.messages import NORMAL, Entry
from telegraft.impl.storage.disk import RealDisk
from telegraft.impl.storage.errors import StorageError
from telegraft.impl.storage.snapshot_file import payload

UNREADABLE: Final = (sqlite3.Error, SnapshotUnusable, UnusableEntry, StorageError, OSError, UnicodeDecodeError)


@dataclass
class _Clock:
    """The part of the state that gives ``Progress.clock_ms``."""

    stamp_ms: int = 0
    ahead_ms: int = 0

    @property
    def unix_ms(self) -> int | None:
        return EPOCH_MS + self.stamp_ms - self.ahead_ms if self.stamp_ms else None

    def follow(self, entry: Entry) -> None:
        if not entry.payload or entry.kind != NORMAL:
            return
        batch = writes_of(entry)
        self.stamp_ms = max(self.stamp_ms, batch.proposed_id >> TIME_SHIFT)
        for command in batch.commands:
            if type(command) is CorrectClock:
                self.stamp_ms = max(self.stamp_ms, command.skip_to_ms)
                self.ahead_ms = command.ahead_ms


def time_of_database(file: Path) -> int | None:
    with suppress(*UNREADABLE):
        return _database_clock(file).unix_ms
    return None


def time_of_backup(file: Path) -> int | None:
    with suppress(*UNREADABLE):
        return _snapshot_clock(payload(RealDisk(), file)).unix_ms
    return None


def time_of_copy(copy: Copy) -> int | None:
    state = copy.state
    with suppress(*UNREADABLE):
        clock = _database_clock(state.database) if state.database else _snapshot_clock(state.read() or ())
        for entry in copy.entries():
            clock.follow(entry)
        return clock.unix_ms
    return None


def _database_clock(file: Path) -> _Clock:
    with open_read_only(file) as connection:
        (stamp_ms,) = connection.execute("SELECT max(stamp_ms) FROM progress").fetchone()
        # The files of early releases lack this table.
        has_corrections = connection.execute("SELECT 1 FROM sqlite_schema WHERE name = 'clock_corrections'").fetchall()
        ahead_ms = read_last_correction(connection).ahead_ms if has_corrections else 0
    if type(stamp_ms) is not int or type(ahead_ms) is not int:
        raise sqlite3.DatabaseError("the stored time is damaged")
    return _Clock(stamp_ms, ahead_ms)


def _snapshot_clock(chunks: Iterable[bytes]) -> _Clock:
    blocks = read_blocks(chunks)
    first = next(blocks, None)
    if first is None:
        return _Clock()  # of the initial state

    clock = _Clock(decode_header(first).stamp_ms)
    for _, row in rows_in(blocks, ("clock_corrections",)):
        clock.ahead_ms = Correction(*row).ahead_ms
    return clock
