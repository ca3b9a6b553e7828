"""Compares a stopped node's chat state with a temporary copy rebuilt from its snapshot and log.

``chat.db`` is the only file without checksums, so this is the only way to detect a flipped bit in it.
"""

from __future__ import annotations

import sqlite3
from contextlib import ExitStack
from pathlib import Path

from impl.chat.recovery import verify
from impl.chat.store.database import Origin, open_read_only
from impl.chat.store.logical_state import UnusableEntry, progress_of
from impl.chat.store.snapshots import SnapshotUnusable
from impl.plugin.process import PluginProcess, ProcessFailed
from impl.storage.codec import frame_seed
from impl.storage.disk import Disk
from impl.storage.identity import Identity
from impl.storage.initialization import SNAPSHOTS_FOLDER, STATE_FILE, check_formatted
from impl.storage.recovery import Recovery, read_extent
from impl.storage.snapshot_file import payload, read_header


class NotComparable(Exception):
    """The chat state cannot be compared with the log."""


def differences(disk: Disk, directory: Path, identity: Identity, program: Path | None) -> list[str]:
    """Describe each difference between ``chat.db`` and the rebuilt state.

    ``program`` is the state-machine plug-in, if any. The caller must hold the directory lock. Raises ``NotComparable``,
    and ``StorageError`` for an unreadable log.
    """
    log = Recovery(directory, check_formatted(disk, directory), disk.read_file, identity, max_memory_bytes=0)
    log.run()
    database = directory / STATE_FILE
    if not database.exists():
        raise NotComparable("there is no chat.db: the next start rebuilds it from snapshot and log")
    origin = Origin(identity.cluster, identity.group, identity.incarnation)
    try:
        with open_read_only(database) as ours, ExitStack() as cleanup:
            plugin = None if program is None else PluginProcess(program)
            if plugin is not None:
                plugin.start()
                cleanup.callback(plugin.close)
            applied_index = progress_of(ours).applied_index
            if log.base is not None and applied_index < log.base.index:
                raise NotComparable(
                    f"chat.db has entries applied up to {applied_index}, and the log begins only after "
                    f"{log.base.index}: the next start rebuilds the state from the newest snapshot"
                )
            snapshot = _newest(disk, directory / SNAPSHOTS_FOLDER, applied_index)
            blocks = None if snapshot is None else payload(disk, snapshot)
            extents, seed = log.segments.extents(log.end.base_index + 1, applied_index), frame_seed(identity)
            entries = (entry for extent in extents for entry in read_extent(disk, directory, seed, extent))
            return verify(ours, origin, blocks, entries, database, plugin)
    except (UnusableEntry, SnapshotUnusable, ProcessFailed, ValueError, sqlite3.Error, OSError) as error:
        raise NotComparable(str(error)) from error


def _newest(disk: Disk, directory: Path, applied_index: int) -> Path | None:
    """Return the newest complete snapshot at or before ``applied_index``, if any."""
    names = sorted(disk.list_directory(directory), reverse=True) if directory.exists() else []
    for name in names:
        if "." not in name and read_header(disk, directory / name)[0].base.index <= applied_index:
            return directory / name
    return None
