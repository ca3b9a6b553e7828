"""Compares a small ``chat.db`` with the node's own snapshot and log, before the node serves from it.

Those files have checksums, so this needs no peer. A larger database, or one with a plug-in, is checked once the node
runs: by a comparison with the peers, and on a sole voter by an audit (``telegraft.impl.node.snapshots.schedule``).

The bytes of files do not count: beyond the limit, only the abridged state (``telegraft.impl.chat.store.abridged``) is
compared. ``telegraft.impl.chat.node.log_shortener`` keeps the log short enough although files postpone snapshots.
"""

import sqlite3
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import Final

from telegraft.impl.chat.commands import PutChunk, in_session
from telegraft.impl.chat.commands.batch_entry import is_batch_entry
from telegraft.impl.chat.recovery import verify
from telegraft.impl.chat.state_machine import ChatStateMachine, writes_of
from telegraft.impl.chat.store import abridged
from telegraft.impl.chat.store.database import is_corruption, used_bytes
from telegraft.impl.chat.store.logical_state import UnusableEntry
from telegraft.impl.chat.store.snapshots import SnapshotUnusable, abridge
from telegraft.impl.node.disk.data_directory import OpenDirectory
from telegraft.impl.node.state_machine import SnapshotSource
from telegraft.impl.raft.messages import NORMAL, Entry
from telegraft.impl.storage.codec import FRAME_HEADER_BYTES
from telegraft.impl.storage.errors import LogDamaged
from telegraft.impl.storage.wal import Wal

LOG_MARGIN: Final = 2
"""The log may reach this multiple of the limit, because it grows further while a snapshot is taken."""


class Deferred(Exception):
    """The comparison is left to the running node."""


class _TooLarge(Deferred):
    """The database, the snapshot or the log exceeds the limit even without the bytes of files."""


def differences(opened: OpenDirectory[ChatStateMachine], limit_bytes: int) -> list[str]:
    """Rebuild the state from the snapshot and the log, and return a description of each way the database differs.

    The list is also empty if no comparison is possible. A database that is older than the snapshot, as after a power
    loss, is restored from the snapshot instead. Raises ``SnapshotDamaged``, and ``Deferred`` if the data exceeds
    ``limit_bytes`` or there is a plug-in.
    """
    machine = opened.machine
    snapshot = opened.newest if machine.applied_index else None  # an empty database must equal the initial state
    first_index = snapshot.base.index + 1 if snapshot else 1
    if machine.path is None:
        return []
    if machine.plugin is not None:
        raise Deferred  # the plug-in may have changed, and only a snapshot's replay can tell that from damage

    connection = machine.database.conn
    database_bytes = used_bytes(connection)
    try:
        if database_bytes > limit_bytes and not abridged.fits(connection, limit_bytes):
            raise _TooLarge
    except sqlite3.Error as error:
        return [f"it cannot be read completely: {error}"] if is_corruption(error) else []

    log_bytes = opened.wal.bytes_between(first_index, machine.applied_index)
    snapshot_bytes = snapshot.size_bytes if snapshot else 0
    is_abridged = max(database_bytes, snapshot_bytes, log_bytes) > limit_bytes
    try:
        blocks = opened.snapshots.open(snapshot.base) if snapshot else None
        is_behind_snapshot = machine.applied_index < first_index - 1
        if blocks is not None and is_behind_snapshot:
            machine.restore(blocks)
            return []

        entries = _entries(opened.wal, first_index, machine.applied_index)
        if log_bytes > limit_bytes:
            entries = _limited(entries, abridged_bytes, LOG_MARGIN * limit_bytes)
        if blocks is not None and snapshot_bytes > limit_bytes:
            blocks = _limited(abridge(blocks), len, limit_bytes)
        return verify(connection, machine.origin, blocks, entries, is_abridged=is_abridged)
    except LogDamaged, SnapshotUnusable, UnusableEntry, ValueError, OSError, sqlite3.Error:
        return []  # the state cannot be rebuilt either, so the database is the best copy that this node has


def export_fits(state: SnapshotSource, limit_bytes: int) -> bool:
    """Return whether the export of a state fits the limit. Reads no more than that, and raises as the export does."""
    size_bytes = 0

    def count(block: bytes) -> None:
        nonlocal size_bytes
        size_bytes += len(block)
        if size_bytes > limit_bytes:
            raise _TooLarge

    with suppress(_TooLarge):
        state.write_to(count)
    return size_bytes <= limit_bytes


def _limited[T](items: Iterable[T], size_of: Callable[[T], int], limit_bytes: int) -> Iterator[T]:
    """Yield the items, and raise ``_TooLarge`` once their sizes exceed the limit."""
    size_bytes = 0
    for item in items:
        size_bytes += size_of(item)
        if size_bytes > limit_bytes:
            raise _TooLarge
        yield item


def abridged_bytes(entry: Entry) -> int:
    """Return about the space that an entry takes in the log, or 0 for a chunk."""
    is_single_write = entry.payload and entry.kind == NORMAL and not is_batch_entry(entry.payload)
    commands = writes_of(entry).commands if is_single_write else ()  # a chunk never shares its entry
    for command in commands:
        _, request = in_session(command)
        if isinstance(request, PutChunk):
            return 0
    return FRAME_HEADER_BYTES + len(entry.payload)


def _entries(wal: Wal, first: int, last: int) -> Iterator[Entry]:
    while first <= last and (entries := wal.read(first, last)):
        yield from entries
        first = entries[-1].index + 1
