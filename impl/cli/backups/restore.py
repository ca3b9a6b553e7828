"""``telegraft restore``: bootstraps a new cluster from a backup.

``telegraft.impl.node.backups.restore`` creates the data directory. The chat's state begins a new epoch in it, by which
clients recognize the restore (``telegraft.impl.chat.store.epochs``), and loses every secret that may have been revoked
since the backup: claim secrets, reset codes, join links and, unless the operator keeps them, sessions and API tokens.
"""

import sqlite3
from contextlib import closing
from functools import partial
from pathlib import Path

from telegraft.impl.chat.node.data_directory import DATABASE, origin_of
from telegraft.impl.chat.node.write_times import time_of_backup
from telegraft.impl.chat.rules.accounts import delete_sessions, revoke_restored_secrets
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store.database import Origin, StateUnusable, check_sqlite_version, update_user_version
from telegraft.impl.chat.store.epochs import Epoch, save_epoch
from telegraft.impl.chat.store.snapshots import (
    SnapshotUnusable,
    place_database,
    prepare_state,
    read_rows,
    rename_cluster,
)
from telegraft.impl.cli.ownership import advice_for_root, keeping_owner
from telegraft.impl.cli.path_limits import check_path_length
from telegraft.impl.node.backups.restore import USE_ANOTHER, CannotRestore, restore_directory, unwritable
from telegraft.impl.node.environment import Environment
from telegraft.impl.raft.messages import Base
from telegraft.impl.runtime.config import ConfigError, NodeConfig, load_config
from telegraft.impl.runtime.entry_time import describe_entry
from telegraft.impl.runtime.output import print_confirmation, report_errors
from telegraft.impl.storage.disk import Disk, RealDisk, file_exists
from telegraft.impl.storage.errors import DiskFull, StorageError, StorageFailed
from telegraft.impl.storage.identity import Identity
from telegraft.impl.storage.initialization import SNAPSHOTS_FOLDER
from telegraft.impl.storage.snapshot_file import Header, payload
from telegraft.impl.storage.snapshots import SnapshotStore

TOKENS_ENDED = (
    "All sessions and API tokens have ended: everyone must log in again, and webhooks, backup tokens and other API "
    "tokens must be made again. Join links and reset codes have ended too, and registration is closed."
)

TOKENS_KEPT = (
    "Sessions and API tokens are kept, including any that were revoked after the backup. Pass --keep-tokens for every "
    "member. Join links and reset codes have ended, and registration is closed."
)


def restore(
    config: NodeConfig, backup: Path, *, same_name: bool = False, keep_tokens: bool = False, disk: Disk | None = None
) -> Header:
    """Create an initial member's data directory from a backup, and return the backup's header. Raises
    ``CannotRestore``, ``ConfigError`` and ``StorageError``, leaving no files behind."""
    try:
        is_file = file_exists(backup) and backup.is_file()
    except OSError as error:
        raise CannotRestore(f"{backup} cannot be read: {error.strerror}") from error
    if not is_file:
        raise CannotRestore(f"{backup} does not exist: specify a file written by `telegraft backup`")
    check_path_length(config.data_dir)
    environment = Environment(disk=disk or RealDisk())
    return restore_chat(environment, config, backup, same_name=same_name, keep_tokens=keep_tokens)


def restore_chat(
    environment: Environment,
    config: NodeConfig,
    backup: Path,
    *,
    same_name: bool,
    keep_tokens: bool = False,
    replaces: bool = False,
) -> Header:
    """Do what ``restore`` does, in any environment. For ``replaces``, see ``restore_directory``."""
    import_chat = partial(import_state, keep_tokens=keep_tokens, database_dir=environment.database_dir)
    variant = partial(_import_variant, environment.disk, backup, keep_tokens=keep_tokens)
    try:
        return restore_directory(
            environment, config, backup, import_chat, same_name=same_name, replaces=replaces, import_variant=variant
        )
    except SnapshotUnusable as error:
        raise CannotRestore(f"{backup} is not a backup that this release can use: {error}. {USE_ANOTHER}") from error
    except sqlite3.Error as error:
        raise unwritable(config.data_dir, error, replaces=replaces) from error


def _import_variant(disk: Disk, backup: Path, *, keep_tokens: bool) -> bytes:
    """Name what this restore removes from the backup and another might not.

    Versions before 0.4.0 keep claim secrets and reset codes, and those before 0.11.0 keep sessions and API tokens.
    """
    has_secrets = False
    has_tokens = False
    for table, row in read_rows(payload(disk, backup), ("claims", "offered_claims", "reset_codes", "sessions")):
        has_ended = table == "reset_codes" and row[-1:] == [0]  # the column ``ends_ms``
        if table == "sessions":
            has_tokens = True
        elif not has_ended:
            has_secrets = True

    variant = b"secrets revoked" if has_secrets else b""
    if has_tokens and not keep_tokens:
        variant += b"tokens ended"
    return variant


def import_state(
    disk: Disk,
    directory: Path,
    backup: Path,
    header: Header,
    identity: Identity,
    base: Base,
    *,
    keep_tokens: bool,
    database_dir: Path | None = None,
) -> None:
    """Build the new cluster's database, begin a new epoch in it, and save it as the first snapshot.

    ``database_dir`` is as in ``Environment``: the real folder of the database, if that is not ``directory``.
    """
    origin = origin_of(identity)
    database = (database_dir or directory) / DATABASE
    blocks = rename_cluster(payload(disk, backup), Origin(header.cluster, header.group), origin.cluster)
    prepared = prepare_state(database, blocks, origin)
    assert prepared.path is not None
    place_database(RealDisk(), prepared.path, database)
    store = SnapshotStore(disk, directory / SNAPSHOTS_FOLDER, identity)
    with closing(ChatStateMachine.open(database, origin)) as machine:
        if base.index:  # otherwise the backup is empty, and nodes would join without receiving the snapshot
            machine.database.conn.execute("PRAGMA synchronous = FULL")  # no log entry could replay this write
            with machine.database.conn as connection:
                save_epoch(connection, Epoch(machine.last_id, 0))
                revoke_restored_secrets(machine)
                if not keep_tokens:
                    delete_sessions(machine, "TRUE")  # triggers delete their scopes and push subscriptions
                update_user_version(connection)
        store.save(base, machine.export_snapshot)


def main(config_path: Path | None, backup: Path, *, same_name: bool, keep_tokens: bool = False) -> int:
    """Run ``telegraft restore`` and return the exit status."""
    try:
        check_sqlite_version()
        config = load_config(config_path)
        with keeping_owner(config.data_dir):
            header = restore(config, backup, same_name=same_name, keep_tokens=keep_tokens)
    except Exception as raised:
        return report_errors(
            raised, (CannotRestore, ConfigError, StateUnusable, StorageError), (StorageFailed, DiskFull)
        )
    others = [voter for voter in config.voters if voter != config.node_id]
    also = f"; do the same for nodes {', '.join(map(str, others))} with the same backup" if others else ""
    last = describe_entry(header.base.index, time_of_backup(backup))
    print_confirmation(
        f"{config.data_dir} holds the state of cluster {header.cluster!r} up to entry {header.base.index}, as node "
        f"{config.node_id} of cluster {config.cluster!r}{also}; then start the node{'s' if others else ''}\n"
        f"Writes after {last} are lost, including password changes, demotions, removals and deletions. Stop all "
        f"nodes of the old cluster for good. Clients are told to reload, and an opened registration is closed.\n"
        f"{TOKENS_KEPT if keep_tokens else TOKENS_ENDED}{advice_for_root(config.data_dir)}"
    )
    return 0
