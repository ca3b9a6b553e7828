"""Backs up a running or stopped embedded node, and restores the backup. The file is a snapshot, as for the chat."""

import errno
import os
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Unpack

import msgspec
import trio

from telegraft.impl.embedded.config import EmbeddedConfig, Options, configure
from telegraft.impl.embedded.machine import StateMachine, StateMachineWithContext, check_machine
from telegraft.impl.embedded.member import EmbeddedMember
from telegraft.impl.embedded.records import decode_state
from telegraft.impl.embedded.replica import Replica
from telegraft.impl.embedded.state_hashes import last_confirmed_hash
from telegraft.impl.embedded.write_times import time_of_copy
from telegraft.impl.node import reasons
from telegraft.impl.node.backups.backup_file import backup_draft
from telegraft.impl.node.backups.offline_backup import PartialCopy, Recovered, inventories_of, save_best_copy
from telegraft.impl.node.backups.restore import CannotRestore, restore_directory
from telegraft.impl.node.disk.copies import Copy, Inventory
from telegraft.impl.node.environment import Environment
from telegraft.impl.node.service import BackupView, NotDone
from telegraft.impl.raft.messages import Base
from telegraft.impl.runtime.config import ConfigError
from telegraft.impl.storage.disk import Disk, RealDisk, find_file
from telegraft.impl.storage.identity import Identity, read_identity
from telegraft.impl.storage.initialization import SNAPSHOTS_FOLDER
from telegraft.impl.storage.snapshot_file import BLOCK_BYTES, SNAPSHOT_FORMAT, Encoder, Header, payload
from telegraft.impl.storage.snapshots import SnapshotStore


async def backup_member(member: EmbeddedMember, file: Path, timeout_s: float) -> BackupView:
    """Save a snapshot that has every command acknowledged so far. Raises ``NotDone`` or ``OSError``."""
    raft = member.raft
    await raft.captures.outlast(partial(_catch_up, member), timeout_s)

    chunks = []
    chunk_bytes = raft.limits.snapshot_chunk_bytes
    async with raft.backup(fresh=True, timeout_s=timeout_s) as reader:
        for offset in range(0, reader.view.size_bytes, chunk_bytes):
            chunks.append(await reader.read(offset, chunk_bytes))
    await raft.run_blocking(_write_file, member.environment.disk, file, chunks)
    return reader.view


async def _catch_up(member: EmbeddedMember, deadline: float) -> None:
    """Wait until this node has applied and confirmed all that is committed now. Raises ``NotDone``."""
    raft = member.raft
    replica = member.replica
    with trio.move_on_at(deadline):
        index = await raft.requests.retry(partial(raft.reads.read_index, deadline), deadline, has_effect=False)
        await member.until(lambda: replica.applied_index >= index and not replica.awaits_receipt(index))
        raft.alarms.check_in_service()
        return
    raise NotDone(reasons.READ_TIMEOUT, "this node did not catch up with a majority in time; try another node")


def _write_file(disk: Disk, file: Path, chunks: Iterable[bytes]) -> None:
    if find_file(disk, file) is not None:
        raise FileExistsError(errno.EEXIST, "A backup never replaces a file; choose another name", str(file))
    with backup_draft(disk, file) as draft:
        offset = 0
        for chunk in chunks:
            draft.write(offset, chunk)
            offset += len(chunk)


def backup_directory(
    machine: StateMachine | StateMachineWithContext,
    data_dir: str | os.PathLike[str],
    file: str | os.PathLike[str],
    **options: Unpack[Options],
) -> tuple[int, int]:
    """Back up a stopped node, which needs no majority. Blocks while it replays the whole log into a new ``machine``.

    Returns the term and the index of the last entry; of several nodes' backups, restore the one with the greatest pair.
    Raises ``ConfigError``, ``StateMachineError`` or ``OSError``, and ``StorageError`` if entries are or may be lost.
    """
    check_machine(machine)
    if read_identity(RealDisk(), Path(data_dir)) is None:
        raise ConfigError(f"{data_dir} holds no node")
    with inventories_of(RealDisk(), [Path(data_dir)], time_of=time_of_copy) as (inventory,):
        if inventory.may_lack_end:
            raise PartialCopy(f"{data_dir} may hold only a partial copy: {inventory.damage}. Use recover()")
        if not inventory.reached.log_index:
            raise ConfigError(f"{data_dir} holds no entries; back up another node")
        recovered = _save(machine, [inventory], Path(file), options, accepts_partial=False)
    return recovered.term, recovered.last_index


def recover(
    machine: StateMachine | StateMachineWithContext,
    data_dirs: Sequence[str | os.PathLike[str]],
    file: str | os.PathLike[str],
    **options: Unpack[Options],
) -> Recovered:
    """Write a backup from the best copies in the directories of stopped nodes, which may be damaged. Blocks.

    The result's ``losses`` say what may be lost, apart from what the nodes wrote after a directory was copied. Raises
    like ``backup_directory``, but accepts a partial copy.
    """
    check_machine(machine)
    if isinstance(data_dirs, str | os.PathLike) or not data_dirs:
        raise ConfigError("data_dirs must be a list with at least one directory")
    with inventories_of(RealDisk(), [Path(data_dir) for data_dir in data_dirs], time_of=time_of_copy) as inventories:
        return _save(machine, inventories, Path(file), options, accepts_partial=True)


def _save(
    machine: object, inventories: Sequence[Inventory], file: Path, options: Options, *, accepts_partial: bool
) -> Recovered:
    disk = RealDisk()
    identity = inventories[0].identity
    config = configure(identity.node_id, {identity.node_id: "unused:1"}, inventories[0].directory, options)

    def replay(copy: Copy, end: Base) -> None:
        replica = Replica(machine, config, disk, copy.state.read(), end)
        replica.expect(last_confirmed_hash(copy.entries(), end.configuration))
        for entry in copy.entries():
            replica.apply([entry], commit=False)

        data = replica.open_snapshot().data
        encoder = Encoder()
        header = encoder.header(Header(SNAPSHOT_FORMAT, identity.cluster, identity.group, end))
        blocks = [encoder.block(data[start : start + BLOCK_BYTES]) for start in range(0, len(data), BLOCK_BYTES)]
        _write_file(disk, file, [header, *blocks, encoder.footer()])

    return save_best_copy(inventories, replay, accepts_partial=accepts_partial)


def restore(
    file: str | os.PathLike[str],
    *,
    node_id: int,
    peers: Mapping[int, str],
    data_dir: str | os.PathLike[str],
    same_name: bool = False,
    **options: Unpack[Options],
) -> None:
    """Create the ``data_dir`` of one member of a new cluster from a backup. Blocks.

    Restore every member from the same file, and then open each with the same arguments. The option ``cluster`` must
    differ from the backup's, unless ``same_name`` says that the old cluster is gone for good.

    Raises ``CannotRestore``, ``ConfigError`` or ``StorageError``, and then leaves nothing behind.
    """
    restore_node(configure(node_id, peers, data_dir, options), Path(file), Environment(), same_name=same_name)


def restore_node(config: EmbeddedConfig, file: Path, environment: Environment, *, same_name: bool = False) -> None:
    """Restore a backup on the disk of an environment."""
    try:
        restore_directory(environment, config, file, _import_state, same_name=same_name)
    except OSError as error:
        raise CannotRestore(f"the backup {file} cannot be read: {error.strerror or error}") from error


def _import_state(disk: Disk, directory: Path, backup: Path, header: Header, identity: Identity, base: Base) -> None:
    data = b"".join(payload(disk, backup))
    try:
        decode_state(data)
    except (msgspec.MsgspecError, ValueError) as error:
        raise CannotRestore(f"{backup} is a backup of the chat, or of a later release. Nothing was created") from error
    SnapshotStore(disk, directory / SNAPSHOTS_FOLDER, identity).save(base, lambda write: write(data))
