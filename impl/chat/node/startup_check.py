"""Compares a small ``chat.db`` with the node's own snapshot and log, before the node serves from it.

Those files have checksums, so this needs no peer. A larger database is compared with the peers once the node runs.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator

from impl.chat.recovery import verify
from impl.chat.state_machine import ChatStateMachine
from impl.chat.store.database import size_bytes
from impl.chat.store.logical_state import UnusableEntry
from impl.chat.store.snapshots import SnapshotUnusable
from impl.node.data_directory import OpenDirectory
from impl.raft.messages import Entry
from impl.storage.errors import LogDamaged
from impl.storage.wal import Wal


def differences(opened: OpenDirectory[ChatStateMachine], limit_bytes: int) -> list[str]:
    """Rebuild the state from the snapshot and the log, and return a description of each way the database differs.

    The list is also empty if no comparison is possible, or if the data exceeds ``limit_bytes``. A database that is
    older than the snapshot, as after a power loss, is restored from the snapshot instead. Raises ``SnapshotDamaged``.
    """
    machine = opened.machine
    snapshot = opened.newest if machine.applied_index else None  # an empty database must equal the initial state
    first_index = snapshot.base.index + 1 if snapshot else 1
    if machine.path is None:
        return []
    if machine.plugin is not None:
        return []  # the plug-in may have changed since it applied the entries

    log_bytes = opened.wal.bytes_between(first_index, machine.applied_index)
    snapshot_bytes = snapshot.size_bytes if snapshot else 0
    if max(size_bytes(machine.database.conn), snapshot_bytes, log_bytes) > limit_bytes:
        return []

    try:
        blocks = list(opened.snapshots.open(snapshot.base)) if snapshot else None
        is_behind_snapshot = machine.applied_index < first_index - 1
        if blocks is not None and is_behind_snapshot:
            machine.restore(blocks)
            return []
        entries = _entries(opened.wal, first_index, machine.applied_index)
        return verify(machine.database.conn, machine.origin, blocks, entries)
    except (LogDamaged, SnapshotUnusable, UnusableEntry, ValueError, OSError, sqlite3.Error):
        return []  # the state cannot be rebuilt either, so the database is the best copy that this node has


def _entries(wal: Wal, first: int, last: int) -> Iterator[Entry]:
    while first <= last and (entries := wal.read(first, last)):
        yield from entries
        first = entries[-1].index + 1
