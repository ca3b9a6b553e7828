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
    """Describe how the database differs from the snapshot and the log. Return nothing if it cannot be compared.

    A database that is older than the snapshot, as after a power loss, is replaced by it. Raises ``SnapshotDamaged``.
    """
    machine = opened.machine
    newest = opened.newest if machine.applied_index else None  # an empty database must equal the initial state
    first = newest.base.index + 1 if newest else 1
    if machine.path is None:
        return []
    if machine.plugin is not None:
        return []  # its program may have changed since it applied the entries

    log_bytes = opened.wal.bytes_between(first, machine.applied_index)
    snapshot_bytes = newest.size_bytes if newest else 0
    if max(size_bytes(machine.database.conn), snapshot_bytes, log_bytes) > limit_bytes:
        return []

    try:
        blocks = list(opened.snapshots.open(newest.base)) if newest else None
        is_behind_snapshot = machine.applied_index < first - 1
        if blocks is not None and is_behind_snapshot:
            machine.restore(blocks)
            return []
        entries = _entries(opened.wal, first, machine.applied_index)
        return verify(machine.database.conn, machine.origin, blocks, entries)
    except (LogDamaged, SnapshotUnusable, UnusableEntry, ValueError, OSError, sqlite3.Error):
        return []  # the state cannot be rebuilt either, so the database is the best copy that this node has


def _entries(wal: Wal, first: int, last: int) -> Iterator[Entry]:
    while first <= last and (entries := wal.read(first, last)):
        yield from entries
        first = entries[-1].index + 1
