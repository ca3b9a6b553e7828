"""``telegraft restore``: bootstraps a new cluster from a backup.

Every initial member is restored from the same snapshot file, with its own configuration. Its log starts at the
snapshot's index, with the new membership. Incarnations are derived from the backup and the new cluster name, so members
agree on them without communicating and cannot be confused with surviving nodes of the old cluster. The ``has_accounts``
flag is inherited (``impl.storage.identity``). The state begins a new epoch, by which clients recognize the restore
(``impl.chat.store.epochs``).

The backup is verified before anything is written. Files are staged inside the data directory, which may be a mount
point, and ``identity`` is moved into place last, so an interrupted restore leaves nothing that can start.
"""

from __future__ import annotations

import hashlib
import shutil
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from msgspec.structs import replace

from impl.chat.node.data_directory import DATABASE, origin_of
from impl.chat.state_machine import ChatStateMachine
from impl.chat.store.database import Origin, StateUnusable, check_sqlite_version, update_user_version
from impl.chat.store.epochs import Epoch, save_epoch
from impl.chat.store.snapshots import SnapshotUnusable, place_database, prepare_state, rename_cluster
from impl.cli.ownership import advice_for_root, keeping_owner
from impl.cli.path_limits import check_path_length
from impl.raft.configuration import initial_configuration
from impl.raft.messages import Base, Configuration, HardState, NodeId
from impl.runtime.config import ConfigError, NodeConfig, load_config
from impl.runtime.output import print_confirmation, report_errors
from impl.storage.disk import Disk, RealDisk
from impl.storage.errors import DiskFull, SnapshotDamaged, StorageError, StorageFailed
from impl.storage.identity import IDENTITY_FILE, LOCK_FILE, Identity, new_incarnation
from impl.storage.initialization import SNAPSHOTS_FOLDER, format_directory
from impl.storage.snapshot_file import Header, payload, read_header, verify_snapshot
from impl.storage.snapshots import SnapshotStore
from impl.storage.wal import Wal
from impl.transport.peer_tls import check_cluster_name, peer_security
from impl.transport.tls.certificates import CertificateUnusable

STAGING_FOLDER = "restoring"
"""The staging directory inside the data directory."""

LOST_AND_FOUND = "lost+found"
"""Present at the root of a file system, and ignored."""

USE_ANOTHER = "Nothing was created. Copy it again from its source, or use another backup"


class CannotRestore(Exception):
    """The restore failed and changed nothing. The message gives the cause and the remedy."""


def restore(config: NodeConfig, backup: Path, *, same_name: bool = False) -> Header:
    """Create an initial member's data directory from a backup, and return the backup's header. Raises
    ``CannotRestore``, ``ConfigError`` and ``StorageError``, leaving no files behind."""
    disk = RealDisk()
    if not backup.is_file():
        raise CannotRestore(f"{backup} does not exist: specify a file written by `telegraft backup`")
    header = check_backup(disk, backup)
    if header.cluster == config.cluster and not same_name:
        raise CannotRestore(
            f"the backup is from a cluster also named {header.cluster!r}: choose another name in the "
            "configuration, so that nodes and clients of the old one cannot confuse the two; or, if the old "
            "one is permanently gone, pass --same-name"
        )
    if header.cluster != config.cluster:
        check_cluster_name(config.cluster)
    check_certificate(config, header.cluster)
    target = config.data_dir
    check_path_length(target)

    configuration = members_of(config, backup)
    member = configuration.member(config.node_id)
    assert member is not None
    identity = Identity(config.cluster, config.node_id, header.group, member.incarnation)
    base = Base(header.base.index, header.base.term, configuration)

    staging_folder = target / STAGING_FOLDER
    try:
        with _all_or_nothing(target):
            format_directory(disk, staging_folder, identity, base, has_accounts=header.has_accounts)
            write_term(disk, staging_folder, identity, base.term)
            import_state(disk, staging_folder, backup, header, identity, base)
            move_into_place(disk, staging_folder, target)
    except SnapshotUnusable as error:
        raise CannotRestore(f"{backup} is not a backup that this release can use: {error}. {USE_ANOTHER}") from error
    except (DiskFull, StorageFailed, OSError, sqlite3.Error) as error:
        why = error.error if isinstance(error, DiskFull | StorageFailed) else error
        raise CannotRestore(
            f"{target} cannot be written ({why}). Nothing was created. Check that its disk has space for several times "
            "the backup, and that you have write permission; then restore again"
        ) from error
    return header


@contextmanager
def _all_or_nothing(target: Path) -> Iterator[None]:
    """Check that the directory ``target`` is empty or absent, and undo all writes to it if the block raises."""
    was_there = target.exists()
    names = [path.name for path in _content(target)] if was_there else []
    if STAGING_FOLDER in names and IDENTITY_FILE not in names:
        raise CannotRestore(f"{target} holds files of an interrupted restore: empty it, and restore again")
    if names:
        raise CannotRestore(f"{target} is not empty: move it away, or choose another data_dir")
    try:
        yield
    except BaseException:
        if was_there:
            for path in _content(target):
                shutil.rmtree(path) if path.is_dir() else path.unlink()
        else:
            shutil.rmtree(target, ignore_errors=True)
        raise


def _content(directory: Path) -> list[Path]:
    """List a directory, ignoring ``lost+found`` and the lock file, which ``telegraft init`` leaves on a full disk."""
    return [path for path in directory.iterdir() if path.name not in (LOST_AND_FOUND, LOCK_FILE)]


def move_into_place(disk: Disk, staging_folder: Path, target: Path) -> None:
    """Move the restored files into ``target``. The ``identity`` file goes last, so a partial restore cannot start."""
    for name in disk.list_directory(staging_folder):
        if name not in (IDENTITY_FILE, LOCK_FILE):
            disk.rename(staging_folder / name, target / name)
    disk.sync_directory(target)
    disk.rename(staging_folder / IDENTITY_FILE, target / IDENTITY_FILE)
    disk.sync_directory(target)
    shutil.rmtree(staging_folder)


def check_backup(disk: Disk, backup: Path) -> Header:
    """Verify the backup and return its header. Raises ``CannotRestore`` if it is corrupt, and ``FormatTooNew``."""
    try:
        header, _ = read_header(disk, backup)
        verify_snapshot(disk, backup)
    except SnapshotDamaged as error:
        raise CannotRestore(
            f"the backup {backup} is damaged at byte {error.offset}: {error.problem}. {USE_ANOTHER}"
        ) from error
    return header


def check_certificate(config: NodeConfig, old_cluster: str) -> None:
    """Raise ``CannotRestore`` if the node would not start with its peer certificate. It may also be installed later."""
    files = [file for file in (config.peer_certificate, config.peer_key, config.peer_ca) if file is not None]
    try:
        if all(file.exists() for file in files):
            peer_security(config)
    except CertificateUnusable as error:
        raise CannotRestore(
            f"{error}. Nothing was created. A peer certificate contains the cluster's name, which was {old_cluster!r} "
            f"in the backup: create new ones with `telegraft certs {config.cluster} {config.node_id}=HOST ... --dir "
            "NEW-FOLDER`, name them in the configuration, and restore again"
        ) from error


def members_of(config: NodeConfig, backup: Path) -> Configuration:
    """Return the restored cluster's membership. Each member's incarnation (the number that distinguishes it from
    earlier nodes with its id) is derived from the cluster name and a hash of the backup. A sole member agrees
    with nobody and draws its own, which also fences the nodes of an earlier restore of the same backup."""
    with backup.open("rb") as file:
        digest = hashlib.file_digest(file, lambda: hashlib.blake2b(digest_size=32)).digest()
    group = initial_configuration(config.voters)

    def incarnation(node_id: NodeId) -> int:
        if len(group.members) == 1:
            return new_incarnation()
        named = hashlib.blake2b(f"{config.cluster} {node_id} ".encode() + digest, digest_size=8).digest()
        return (int.from_bytes(named, "big") >> 1) | 2  # below 2^63, and never a bootstrap incarnation

    members = tuple(replace(member, incarnation=incarnation(member.node_id)) for member in group.members)
    return replace(group, members=members)


def write_term(disk: Disk, directory: Path, identity: Identity, term: int) -> None:
    """Write the backup's Raft term to the new log, so that the restored cluster's terms continue from there."""
    wal, _ = Wal.open(disk, directory, identity)
    with closing(wal):
        wal.append(HardState(term), [])
        wal.sync()


def import_state(disk: Disk, directory: Path, backup: Path, header: Header, identity: Identity, base: Base) -> None:
    """Build the new cluster's database, begin a new epoch in it, and save it as the first snapshot."""
    origin = origin_of(identity)
    database = directory / DATABASE
    blocks = rename_cluster(payload(disk, backup), Origin(header.cluster, header.group), origin.cluster)
    prepared = prepare_state(database, blocks, origin, disk)
    assert prepared.path is not None
    place_database(disk, prepared.path, database)
    store = SnapshotStore(disk, directory / SNAPSHOTS_FOLDER, identity, has_accounts=header.has_accounts)
    with closing(ChatStateMachine.open(database, origin)) as machine:
        if base.index:  # otherwise the backup is empty, and nodes would join without receiving the snapshot
            machine.database.conn.execute("PRAGMA synchronous = FULL")  # no log entry could replay this write
            with machine.database.conn as connection:
                save_epoch(connection, Epoch(machine.last_id, 0))
                update_user_version(connection)
        store.save(base, machine.export_snapshot)


def main(config_path: Path | None, backup: Path, *, same_name: bool) -> int:
    """Run ``telegraft restore`` and return the exit status."""
    try:
        check_sqlite_version()
        config = load_config(config_path)
        with keeping_owner(config.data_dir):
            header = restore(config, backup, same_name=same_name)
    except Exception as raised:
        return report_errors(
            raised, (CannotRestore, ConfigError, StateUnusable, StorageError), (StorageFailed, DiskFull)
        )
    others = [voter for voter in config.voters if voter != config.node_id]
    also = f"; do the same for nodes {', '.join(map(str, others))} with the same backup" if others else ""
    print_confirmation(
        f"{config.data_dir} holds the state of cluster {header.cluster!r} up to entry {header.base.index}, as node "
        f"{config.node_id} of cluster {config.cluster!r}{also}; then start the node{'s' if others else ''}\n"
        f"Writes after entry {header.base.index} are lost, including logouts and deletions. Stop all nodes of the old "
        f"cluster for good. Clients are told to reload.{advice_for_root(config.data_dir)}"
    )
    return 0
