"""``telegraft restore``: a new group that begins with the state of a backup.

Theory of operation
-------------------
A backup is a snapshot file of the old group. Every founding member of the new group is made from the same backup, each
with its own configuration. It gets a data directory that is formatted with the base at which the snapshot ends, in
which the new members replace the old ones, and the state as a snapshot of the new group. The members' incarnations are
computed from the backup and the name of the new cluster. So all members agree on them without a message, and a node of
the old group that still runs is not mistaken for one of them.

If the old group was founded by a release that has accounts, so was the new one (``impl.storage.identity``).

The backup is read to its end before anything is made. Everything is made in a folder of the data directory, which may
be the root of a disk, and then moved to its place, the file ``identity`` last: a restore that is cut short leaves
nothing that would start.
"""

from __future__ import annotations

import hashlib
import shutil
import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import msgspec

from impl.chat.node.data_directory import DATABASE
from impl.chat.store.database import Origin, StateUnusable, check_sqlite_version, open_reader
from impl.chat.store.logical_state import RETENTION_MS
from impl.chat.store.snapshots import SnapshotUnusable, StateSnapshot, prepare_state
from impl.node.data_directory import SNAPSHOTS
from impl.raft.configuration import founding
from impl.raft.messages import Base, Configuration, HardState, NodeId
from impl.runtime.config import ConfigError, NodeConfig, load_config
from impl.runtime.output import done, explain
from impl.storage.disk import Disk, RealDisk
from impl.storage.errors import DiskFull, SnapshotDamaged, StorageError, StorageFailed
from impl.storage.identity import IDENTITY_FILE, LOCK_FILE, Identity
from impl.storage.initialization import format_directory
from impl.storage.snapshot_file import Header, payload, read_header
from impl.storage.snapshots import SnapshotStore
from impl.storage.wal import Wal

MAKING = "restoring"
"""The folder in the data directory in which everything is made."""

LOST_AND_FOUND = "lost+found"
"""The file system's own folder at the root of a disk."""

HASH_BYTES = 1024 * 1024

USE_ANOTHER = "Nothing was made. Copy it again from where it was taken, or use another backup"


class CannotRestore(Exception):
    """The restore is refused; the message says why and what to do. Nothing was changed."""


@dataclass(frozen=True, slots=True)
class Restored:
    """The result of a restore."""

    cluster_before: str
    index: int
    voters: tuple[NodeId, ...]


def restore(config: NodeConfig, backup: Path, *, same_name: bool = False, disk: Disk | None = None) -> Restored:
    """Make the data directory of one founding member out of a backup.

    Raises ``CannotRestore`` and ``StorageError``; nothing is left then.
    """
    disk = disk or RealDisk()
    if not backup.is_file():
        raise CannotRestore(f"{backup} is not there: name a file that `telegraft backup` has written")
    header = check_backup(disk, backup)
    if header.cluster == config.cluster and not same_name:
        raise CannotRestore(
            f"the backup is of a cluster that is called {header.cluster!r} too: choose another name in the "
            "configuration, so that nodes and clients of the old one cannot take the new one for it; or, if the old "
            "one is gone for good, say --same-name"
        )
    target = config.data_dir
    configuration = members_of(config, digest_of(backup))
    member = configuration.member(config.node_id)
    assert member is not None
    identity = Identity(config.cluster, config.node_id, header.group, member.incarnation)
    base = Base(header.base.index, header.base.term, configuration)
    with _writing(target), _all_or_nothing(target):
        making = target / MAKING
        format_directory(disk, making, identity, base, has_accounts=header.has_accounts)
        remember_term(disk, making, identity, base.term)
        try:
            take_over(disk, making, backup, header, identity, base)
        except SnapshotUnusable as error:
            raise CannotRestore(
                f"{backup} is not a backup that this release can use: {error}. {USE_ANOTHER}"
            ) from error
        put_in_place(disk, making, target)
    return Restored(header.cluster, base.index, config.voters)


@contextmanager
def _writing(target: Path) -> Iterator[None]:
    """Turn an error of the disk into ``CannotRestore``, which says what to do."""
    try:
        yield
    except (DiskFull, StorageFailed, OSError, sqlite3.Error) as error:
        why = error.error if isinstance(error, DiskFull | StorageFailed) else error
        raise CannotRestore(
            f"{target} cannot be written ({why}). Nothing was made. See that its disk has room for several times the "
            "backup, and that you may write there; then restore again"
        ) from error


@contextmanager
def _all_or_nothing(target: Path) -> Iterator[None]:
    """Fill a directory that is empty, or not there, or leave it as it was."""
    was_there = target.exists()
    names = [path.name for path in _content(target)] if was_there else []
    if MAKING in names and IDENTITY_FILE not in names:
        raise CannotRestore(f"{target} holds the rest of a restore that was cut short: empty it, and restore again")
    if names:
        raise CannotRestore(f"{target} is not empty: move it away, or name another data_dir")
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
    """Files that belong to a node or a user. A lock alone may be left by a formatting that met a full disk."""
    return [path for path in directory.iterdir() if path.name not in (LOST_AND_FOUND, LOCK_FILE)]


def put_in_place(disk: Disk, making: Path, target: Path) -> None:
    """Move the new files to their places, ``identity`` last: a node does not start without it."""
    for name in disk.list_directory(making):
        if name not in (IDENTITY_FILE, LOCK_FILE):
            disk.rename(making / name, target / name)
    disk.sync_directory(target)
    disk.rename(making / IDENTITY_FILE, target / IDENTITY_FILE)
    disk.sync_directory(target)
    shutil.rmtree(making)


def check_backup(disk: Disk, backup: Path) -> Header:
    """Check the whole backup before anything is made. Raises ``CannotRestore`` if it is damaged, and
    ``FormatTooNew``."""
    try:
        header, _ = read_header(disk, backup)
        for _ in payload(disk, backup):
            pass
    except SnapshotDamaged as error:
        raise CannotRestore(
            f"the backup {backup} is damaged at byte {error.offset}: {error.problem}. {USE_ANOTHER}"
        ) from error
    return header


def digest_of(backup: Path) -> bytes:
    digest = hashlib.blake2b(digest_size=32)
    with backup.open("rb") as file:
        while piece := file.read(HASH_BYTES):
            digest.update(piece)
    return digest.digest()


def members_of(config: NodeConfig, digest: bytes) -> Configuration:
    """The new group: the voters of the configuration, with incarnations that no other group has."""
    group = founding(config.voters)

    def incarnation(node_id: NodeId) -> int:
        named = hashlib.blake2b(f"{config.cluster} {node_id} ".encode() + digest, digest_size=8).digest()
        return (int.from_bytes(named, "big") >> 1) | 2  # below 2^63, and never that of a founding member

    members = tuple(
        msgspec.structs.replace(member, incarnation=incarnation(member.node_id)) for member in group.members
    )
    return msgspec.structs.replace(group, members=members)


def remember_term(disk: Disk, directory: Path, identity: Identity, term: int) -> None:
    """Write the term of the state to the log, so that the new group's terms continue from it."""
    wal, _ = Wal.open(disk, directory, identity, format_new=False)
    try:
        wal.append(HardState(term), [])
        wal.sync()
    finally:
        wal.close()


def take_over(disk: Disk, directory: Path, backup: Path, header: Header, identity: Identity, base: Base) -> None:
    """Write the backup's state as a snapshot of the new group; its content is checked on the way."""
    before = Origin(header.cluster, header.group)
    origin = Origin(identity.cluster, identity.group, identity.incarnation)
    prepared = prepare_state(directory / DATABASE, payload(disk, backup), before, disk)
    try:
        assert prepared.path is not None
        horizon_ms = prepared.progress.time_ms - RETENTION_MS
        store = SnapshotStore(disk, directory / SNAPSHOTS, identity, has_accounts=header.has_accounts)
        writer = store.create(base)
        try:
            with StateSnapshot(open_reader(prepared.path), origin, horizon_ms) as state:
                state.write_to(writer.write)
            writer.finish()
        except BaseException:
            writer.abort()
            raise
    finally:
        prepared.discard(disk)


def main(config_path: Path, backup: Path, *, same_name: bool) -> int:
    """``telegraft restore``. Returns the exit status."""
    try:
        check_sqlite_version()
        config = load_config(config_path)
        made = restore(config, backup, same_name=same_name)
    except Exception as raised:
        return explain(raised, (CannotRestore, ConfigError, StateUnusable, StorageError), (StorageFailed, DiskFull))
    others = [voter for voter in made.voters if voter != config.node_id]
    also = f"; do the same for nodes {', '.join(map(str, others))} with the same backup" if others else ""
    done(
        f"{config.data_dir} holds the state of cluster {made.cluster_before!r} up to entry {made.index}, as node "
        f"{config.node_id} of cluster {config.cluster!r}{also}; then start"
    )
    return 0
