"""Bootstraps a new cluster from a backup, for any state machine.

Every initial member is restored from the same snapshot file, with its own configuration. Its log starts at the
snapshot's index, with the new membership. Incarnations are derived from the backup and the new cluster name, so members
agree on them without communicating and cannot be confused with surviving nodes of the old cluster.

The backup is verified before anything is written. Files are staged inside the data directory, which may be a mount
point, and ``identity`` is moved into place last, so an interrupted restore leaves nothing that can start.
"""

import hashlib
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import TypeAlias

from msgspec.structs import replace

from telegraft.impl.node.environment import Environment
from telegraft.impl.raft.configuration import initial_configuration
from telegraft.impl.raft.messages import Base, Configuration, HardState, NodeId
from telegraft.impl.runtime.config import NodeConfig
from telegraft.impl.storage.disk import Disk, file_exists
from telegraft.impl.storage.errors import DiskFull, SnapshotDamaged, StorageFailed
from telegraft.impl.storage.identity import (
    FIRST_INCARNATION,
    IDENTITY_FILE,
    LOCK_FILE,
    Identity,
    lock_directory,
    new_directory_id,
    new_incarnation,
)
from telegraft.impl.storage.initialization import format_directory
from telegraft.impl.storage.repair.quarantine import move_aside
from telegraft.impl.storage.snapshot_file import BLOCK_BYTES, Header, read_header, verify_snapshot
from telegraft.impl.storage.wal import Wal
from telegraft.impl.transport.peer_tls import check_cluster_name, peer_security
from telegraft.impl.transport.tls.errors import CertificateUnusable

STAGING_FOLDER = "restoring"
"""The staging directory inside the data directory."""

LOST_AND_FOUND = "lost+found"
"""Present at the root of a file system, and ignored."""

USE_ANOTHER = "Nothing was created. Copy it again from its source, or use another backup"

ImportState: TypeAlias = Callable[[Disk, Path, Path, Header, Identity, Base], None]
"""Given a new directory, the backup and its header, and the new owner and base, store the state as its snapshot."""


class CannotRestore(Exception):
    """The restore failed and changed nothing. The message gives the cause and the remedy."""


def restore_directory(
    environment: Environment,
    config: NodeConfig,
    backup: Path,
    import_state: ImportState,
    *,
    same_name: bool = False,
    replaces: bool = False,
    import_variant: Callable[[], bytes] = bytes,
) -> Header:
    """Create an initial member's data directory from a backup, and return the backup's header. Raises
    ``CannotRestore``, ``ConfigError`` and ``StorageError``, leaving no files behind.

    With ``replaces``, the directory may hold a node. Its files are moved aside once the new ones are complete.

    ``import_variant`` returns a name for what ``import_state`` does to this backup, if other options or earlier
    releases give another state. It goes into the incarnations, so members whose first states differ refuse each other.
    """
    disk = environment.disk
    header = check_backup(disk, backup)
    if header.cluster == config.cluster and not same_name:
        raise CannotRestore(
            f"the backup is from a cluster also named {header.cluster!r}: choose another name in the "
            "configuration, so that nodes and clients of the old one cannot confuse the two; or, if the old "
            "one is permanently gone, pass --same-name (in Python, same_name=True)"
        )
    if header.cluster != config.cluster:
        check_cluster_name(config.cluster)
    check_certificate(config, header.cluster)
    target = config.data_dir

    configuration = members_of(environment, config, backup, import_variant())
    member = configuration.member(config.node_id)
    assert member is not None
    assert member.incarnation != FIRST_INCARNATION, "a restored node differs from the old cluster's initial members"
    identity = Identity(config.cluster, config.node_id, header.group, member.incarnation)
    base = Base(header.base.index, header.base.term, configuration)

    staging_folder = target / STAGING_FOLDER
    try:
        with (_beside_old_files if replaces else _all_or_nothing)(disk, target):
            format_directory(
                disk,
                staging_folder,
                identity,
                base,
                segment_bytes=environment.limits.segment_bytes,
                directory_id=new_directory_id(environment.entropy),
            )
            write_term(disk, staging_folder, identity, base.term)
            import_state(disk, staging_folder, backup, header, identity, base)
            if replaces and _content(disk, target) != [STAGING_FOLDER]:
                move_aside(disk, target)
            move_into_place(disk, staging_folder, target)
    except (DiskFull, StorageFailed, OSError) as error:
        raise unwritable(target, error, replaces=replaces) from error
    return header


def unwritable(target: Path, error: Exception, *, replaces: bool = False) -> CannotRestore:
    """Return the error of a restore whose disk has failed or is full."""
    why = error.error if isinstance(error, DiskFull | StorageFailed) else error
    outcome = "Its old files are kept, in place or in a folder damaged-N" if replaces else "Nothing was created"
    remedy = "repeat the command" if replaces else "restore again"
    return CannotRestore(
        f"{target} cannot be written ({why}). {outcome}. Check that its disk has space for several times "
        f"the backup, and that you have write permission; then {remedy}"
    )


@contextmanager
def _all_or_nothing(disk: Disk, target: Path) -> Iterator[None]:
    """Check that the directory ``target`` is empty or absent, and undo all writes to it if the block raises."""
    was_there = False
    names = []
    with suppress(FileNotFoundError):
        names = _content(disk, target)
        was_there = True
    if STAGING_FOLDER in names and IDENTITY_FILE not in names:
        raise CannotRestore(f"{target} holds files of an interrupted restore: empty it, and restore again")
    if names:
        raise CannotRestore(f"{target} is not empty: move it away, or choose another data_dir")
    try:
        yield
    except BaseException:
        if was_there:
            for name in _content(disk, target):
                disk.remove_tree(target / name)
        else:
            with suppress(OSError):
                disk.remove_tree(target)
        raise


@contextmanager
def _beside_old_files(disk: Disk, target: Path) -> Iterator[None]:
    """Lock the directory ``target``, and remove the staging folder of an earlier or a failed attempt."""
    lock = lock_directory(disk, target, make=True)
    try:
        if STAGING_FOLDER in _content(disk, target):
            disk.remove_tree(target / STAGING_FOLDER)
        yield
    finally:
        with suppress(OSError):
            disk.remove_tree(target / STAGING_FOLDER)
        lock.release()


def _content(disk: Disk, directory: Path) -> list[str]:
    """List a directory, ignoring ``lost+found`` and the lock file, which ``telegraft init`` leaves on a full disk."""
    return [name for name in disk.list_directory(directory) if name not in (LOST_AND_FOUND, LOCK_FILE)]


def move_into_place(disk: Disk, staging_folder: Path, target: Path) -> None:
    """Move the restored files into ``target``. The ``identity`` file goes last, so a partial restore cannot start."""
    for name in disk.list_directory(staging_folder):
        if name not in (IDENTITY_FILE, LOCK_FILE):
            disk.rename(staging_folder / name, target / name)
    disk.sync_directory(target)
    disk.rename(staging_folder / IDENTITY_FILE, target / IDENTITY_FILE)
    disk.sync_directory(target)
    disk.remove_tree(staging_folder)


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
        if not any(map(_is_absent, files)):
            peer_security(config)
    except CertificateUnusable as error:
        raise CannotRestore(
            f"{error}. Nothing was created. A peer certificate contains the cluster's name, which was {old_cluster!r} "
            f"in the backup: copy ca.pem and ca.key to a new folder, so that clients keep their trust. Then run "
            f"`telegraft certs {config.cluster} {config.node_id}=HOST ... --dir NEW-FOLDER`, name the new certificates "
            "in the configuration, and restore again"
        ) from error


def _is_absent(file: Path) -> bool:
    try:
        return not file_exists(file)
    except OSError:  # loading it reports the error
        return False


def members_of(environment: Environment, config: NodeConfig, backup: Path, variant: bytes) -> Configuration:
    """Return the restored cluster's membership. Each member's incarnation (the number that distinguishes it from
    earlier nodes with its id) is derived from the cluster name and a hash of the backup. A sole member agrees
    with nobody and draws its own, which also fences the nodes of an earlier restore of the same backup."""
    hashed = hashlib.blake2b(digest_size=32)
    for offset in range(0, environment.disk.file_size(backup), BLOCK_BYTES):
        hashed.update(environment.disk.read_at(backup, offset, BLOCK_BYTES))
    digest = hashed.digest() + variant
    group = initial_configuration(config.voters)

    def incarnation(node_id: NodeId) -> int:
        if len(group.members) == 1:
            return new_incarnation(environment.entropy)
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
