"""Compares a stopped node's chat state with a temporary copy rebuilt from its snapshot and log.

``chat.db`` is the only file without checksums, so a flipped bit shows only in a comparison. Damage that the snapshot
already holds is in both copies; only the peers can tell that (``telegraft.impl.node.comparison.rounds``).
"""

import sqlite3
from pathlib import Path

from telegraft.impl.chat.recovery import verify
from telegraft.impl.chat.store.database import Origin, open_read_only
from telegraft.impl.chat.store.logical_state import UnusableEntry, progress_of
from telegraft.impl.chat.store.snapshots import SnapshotUnusable
from telegraft.impl.node.disk.copies import Inventory
from telegraft.impl.plugin.process import ProcessFailed, running_plugin
from telegraft.impl.storage.disk import Disk, file_exists
from telegraft.impl.storage.identity import Identity
from telegraft.impl.storage.initialization import STATE_FILE


class NotComparable(Exception):
    """The chat state cannot be compared with the log."""


def differences(disk: Disk, directory: Path, identity: Identity, program: Path | None) -> list[str]:
    """Describe each difference between ``chat.db`` and the rebuilt state.

    ``program`` is the state-machine plug-in, if any. The caller must hold the directory lock. Raises ``NotComparable``,
    and ``StorageError`` for an unreadable log.
    """
    inventory = Inventory(disk, directory, identity)
    database = directory / STATE_FILE
    if not file_exists(database):
        raise NotComparable("there is no chat.db: the next start rebuilds it from snapshot and log")
    origin = Origin(identity.cluster, identity.group, identity.incarnation)
    try:
        with open_read_only(database) as ours, running_plugin(program) as plugin:
            applied_index = progress_of(ours).applied_index
            copies = (copy for copy in inventory.copies() if copy.end == inventory.reached)
            copy = next((copy for copy in copies if copy.state.position.log_index <= applied_index), None)
            if copy is None:
                raise NotComparable(
                    f"chat.db has entries applied up to {applied_index}, and the log begins only after that: the next "
                    "start rebuilds the state from the newest snapshot"
                )
            return verify(ours, origin, copy.state.read(), copy.entries(), database, plugin)
    except (UnusableEntry, SnapshotUnusable, ProcessFailed, ValueError, sqlite3.Error, OSError) as error:
        raise NotComparable(str(error)) from error
