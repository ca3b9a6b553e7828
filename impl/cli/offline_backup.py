"""``telegraft backup --config``: backs up a stopped node from its data directory.

This works without a quorum, which an online backup needs to verify the operator's token.
"""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

from impl.chat.node.data_directory import DATABASE, open_chat_directory
from impl.chat.store.database import StateUnusable
from impl.raft.log import RaftLog
from impl.runtime.config import ConfigError, NodeConfig, load_config
from impl.runtime.output import done, explain
from impl.storage.disk import RealDisk
from impl.storage.errors import DiskFull, StorageError, StorageFailed
from impl.storage.snapshots import Snapshot, SnapshotStore


def save(config: NodeConfig, file: Path) -> Snapshot:
    """Write the node's applied state to a new snapshot file. Raises ``StorageError``, ``StateUnusable`` and
    ``OSError``, in which case no file is left."""
    disk = RealDisk()
    opened = open_chat_directory(disk, config, config.data_dir / DATABASE)
    try:
        with TemporaryDirectory(prefix=f"{file.name}.", dir=file.parent) as folder:
            with closing(opened.machine.open_snapshot()) as state:
                base = RaftLog(opened.entries, opened.base).base_at(state.applied_index)
                store = SnapshotStore(disk, Path(folder), opened.identity, has_accounts=opened.snapshots.has_accounts)
                writer = store.create(base)
                state.write_to(writer.write)
                made = writer.finish()
            made.path.rename(file)
    finally:
        opened.close()
    return made


def main(config_path: Path, file: Path) -> int:
    """Run the backup and return the exit status."""
    try:
        made = save(load_config(config_path), file)
    except Exception as raised:
        return explain(raised, (ConfigError, StorageError, StateUnusable, OSError), (StorageFailed, DiskFull))
    done(f"{file}: everything up to entry {made.base.index}, {made.size_bytes:,} bytes")
    return 0
