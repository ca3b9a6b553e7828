"""Backs a cluster up in each documented way, restores the backup as a new cluster, and repeats that with the new one.

The checks are the promises of ``docs/recovery.md``. A damaged backup is refused, a failed restore leaves nothing, and
an interrupted one nothing that starts. The new cluster has exactly the state of the backup, but no one-time secrets.
It announces a new epoch, and accepts exactly those positions of subscribers that are in its own history.
"""

from __future__ import annotations

import errno
import os
import tempfile
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, closing, suppress
from copy import copy
from functools import partial
from io import BytesIO
from pathlib import Path
from typing import Any, NamedTuple

import trio

from harness.simulation.cluster.machines import DATA_DIR
from harness.simulation.disk import SimulatedDisk
from harness.simulation.faults.file_damage import damage_file
from harness.simulation.themes.common import BEHIND_PROXY
from harness.simulation.workloads.operations.logins import check_claim, new_claim, valid_secrets
from harness.simulation.workloads.operations.operated_cluster import Account, OperatedCluster, OperatedMachine, dealt
from harness.simulation.workloads.workload import Workload
from impl.chat import commands
from impl.chat.node.node import ChatNode
from impl.chat.rules.accounts import REVOKED_CLAIM
from impl.cli.backup import save
from impl.cli.restore import restore_chat
from impl.node.data_directory import check_owner, open_directory
from impl.node.environment import Environment
from impl.node.integrity.rescue import RESCUE_FOLDER
from impl.node.restore import CannotRestore
from impl.storage.errors import StorageError
from impl.storage.identity import IDENTITY_FILE
from impl.storage.snapshot_file import Header

NODE_IDS = (71, 72, 73)
BACKUP = Path("/chat.backup")

RESCUE_FAILED = "the rescue failed"

WRONG_RESTORE = "wrong-restore"


class Backup(NamedTuple):
    content: bytes
    last_index: int  # that it must have


# --- taking backups ---------------------------------------------------------------------------------------------------


async def _from_leader(cluster: OperatedCluster, account: Account) -> Backup:
    """Take a fresh backup from the leader, which holds all that was acknowledged before."""

    async def read(node: ChatNode) -> bytes:
        async with node.backup(fresh=True, timeout_s=10.0) as reader:
            return await reader.read(0, reader.view.size_bytes)

    leader, *_ = await cluster.settled()
    await cluster.send(account)
    last_index = cluster.history.last_index
    content = await leader.call(read)
    if isinstance(content, Exception):
        raise content
    return Backup(content, last_index)


def _copy_out(disk: SimulatedDisk, source: Path, target: Path) -> None:
    """Copy a simulated directory to the real file system."""
    target.mkdir(exist_ok=True)
    for name in disk.list_directory(source):
        try:
            (target / name).write_bytes(disk.read_file(source / name))
        except IsADirectoryError:
            _copy_out(disk, source / name, target / name)


async def _from_survivor(cluster: OperatedCluster, account: Account) -> Backup:
    """Lose all nodes but the leader, and back up its files. They hold a last write that may not be committed."""
    await _from_leader(cluster, account)  # so that the files hold a snapshot, and a log after it
    survivor, *others = await cluster.settled()
    for machine in others:
        machine.kill()
    await survivor.execute(cluster.new_message(account), timeout_s=0.1)
    log = survivor.node.raft.driver.core.log
    cluster.history.extend(log.slice(log.base.index + 1, log.last_index))
    survivor.kill()

    _copy_out(survivor.disk, DATA_DIR, survivor.database_dir)
    file = cluster.folder / "survivor.backup"
    save(survivor.config().model_copy(update={"data_dir": survivor.database_dir}), file)
    return Backup(file.read_bytes(), log.last_index)


async def _from_rescue(cluster: OperatedCluster, account: Account) -> Backup:
    """Have a running node that has lost a file save its state. At first, there is no space for that."""
    await cluster.send(account)
    machine, *others = await cluster.settled()
    for other in others:
        other.kill()

    def count_logged(message: str) -> int:
        return len(machine.logged(message))

    folder = DATA_DIR / RESCUE_FOLDER
    cluster.expected_errors.append(RESCUE_FAILED)
    with machine.without_identity():
        await trio.sleep(3.0)  # the node finds no folder at first
        with machine.without_space():
            machine.disk.make_directory(folder)
            await cluster.expect_soon("wrong-backup", "the failed rescues", partial(count_logged, RESCUE_FAILED), 1)
            await trio.sleep(1.5)
        await cluster.expect_soon("wrong-backup", "the rescues", partial(count_logged, "rescued the state"), 1)
        await trio.sleep(1.5)
        attempts = count_logged(RESCUE_FAILED) + count_logged("rescued the state")
        cluster.expect("wrong-backup", f"the attempts of {machine} to rescue its state", attempts, 2)

    machine.power_off()
    (name,) = machine.disk.list_directory(folder)
    return Backup(machine.disk.read_file(folder / name), cluster.history.last_index)


SOURCES: dict[str, Callable[[OperatedCluster, Account], Awaitable[Backup]]] = {
    "the leader": _from_leader,
    "a survivor": _from_survivor,
    "a rescue": _from_rescue,
}

COVERAGE = tuple(f"restored from {source}" for source in SOURCES)


# --- restoring one machine --------------------------------------------------------------------------------------------


def _restore(machine: OperatedMachine, *, same_name: bool = True) -> Header:
    cluster = machine.cluster
    machine.database_dir = Path(tempfile.mkdtemp(dir=cluster.folder))
    environment = Environment(
        disk=machine.disk, limits=cluster.limits, entropy=cluster.random, database_dir=machine.database_dir
    )
    return restore_chat(environment, machine.config(), BACKUP, same_name=same_name)


def _new_disk(machine: OperatedMachine, backup: Backup) -> None:
    machine.disk = SimulatedDisk(machine.cluster.random.getrandbits(32))
    if machine.cluster.random.random() < 0.5:
        machine.disk.make_directory(DATA_DIR)  # as a mount point
    machine.write_file(BACKUP, backup.content)


def _names_in_data_dir(disk: SimulatedDisk) -> list[str] | None:
    with suppress(FileNotFoundError):
        return disk.list_directory(DATA_DIR)
    return None


def _expect_failure(machine: OperatedMachine, cause: str, *, same_name: bool = True) -> None:
    """Check that a restore fails, and leaves the data directory as it was."""
    before = _names_in_data_dir(machine.disk)
    with suppress(CannotRestore, StorageError):
        _restore(machine, same_name=same_name)
        machine.cluster.journal.fail(WRONG_RESTORE, f"{machine} is restored although {cause}")
    subject = f"the data directory after a restore that fails because {cause},"
    machine.cluster.expect(WRONG_RESTORE, subject, _names_in_data_dir(machine.disk), before)


def _check_failures(machine: OperatedMachine, backup: Backup, operations: int) -> None:
    """Restore damaged backups, and fail one of the ``operations`` disk operations of a restore."""
    random = machine.cluster.random
    for _ in range(4):
        _new_disk(machine, backup)
        _expect_failure(machine, damage_file(machine.disk, BACKUP, random, may_remove=False))

    def fail(failing: int, number: int, operation: str, _path: Path) -> None:
        if number >= failing and operation in ("sync", "sync_directory", "rename"):
            raise OSError(errno.EIO, os.strerror(errno.EIO))

    _new_disk(machine, backup)
    machine.disk.observe = partial(fail, machine.disk.operations + random.randint(1, operations - 5))
    _expect_failure(machine, "its disk fails")

    _new_disk(machine, backup)
    machine.disk.capacity_bytes = machine.disk.used_bytes + random.randrange(machine.cluster.limits.segment_bytes)
    _expect_failure(machine, "its disk is full")

    cluster = machine.cluster
    options = cluster.options
    certificate = cluster.folder / "peer.pem"
    certificate.write_text("not a certificate")
    cluster.options = options | {"peer_certificate": certificate, "peer_ca": certificate}
    _new_disk(machine, backup)
    _expect_failure(machine, "it would not start with its certificate")
    cluster.options = options


def _check_power_loss(machine: OperatedMachine, header: Header, disk: SimulatedDisk) -> None:
    """Check that a disk on which a restore was interrupted cannot start, unless it has all of the backup."""

    def read_snapshot(_identity: object, _base: object, _entries: object, read_blocks: Any) -> Any:
        return BytesIO(b"".join(read_blocks() or ()))

    try:
        opened = open_directory(disk, machine.config(), read_snapshot, limits=machine.cluster.limits)
    except StorageError:
        if IDENTITY_FILE in (_names_in_data_dir(disk) or ()):
            machine.cluster.journal.fail(WRONG_RESTORE, "an interrupted restore leaves an identity, but cannot start")
        return

    with closing(opened):
        found = (opened.newest and opened.newest.base.index, opened.hard_state.term)
    subject = "the snapshot and the term of a node that starts after an interrupted restore"
    machine.cluster.expect(WRONG_RESTORE, subject, found, (header.base.index, header.base.term))


def _restore_members(cluster: OperatedCluster, backup: Backup, *, same_name: bool) -> int:
    """Restore all members, each just before a power loss. Try all that can go wrong, and return the backup's index."""
    random = cluster.random
    first = cluster.members[0]
    interrupted: list[SimulatedDisk] = []

    def lose_power(_number: int, _operation: str, path: Path) -> None:
        if DATA_DIR in (path, path.parent) or random.random() < 0.1:  # the last operations make files visible
            interrupted.append(first.disk.crash(random))

    for machine in cluster.members:
        _new_disk(machine, backup)
        if machine is first:
            machine.disk.observe = lose_power
        if same_name:
            _expect_failure(machine, "the old cluster has the same name", same_name=False)
        operations_before = machine.disk.operations
        header = _restore(machine, same_name=same_name)
        operations = machine.disk.operations - operations_before
        _expect_failure(machine, "it was restored already")
        machine.disk = machine.disk.crash(random)
        machine.incarnation = check_owner(machine.disk, machine.config()).incarnation

    spare = copy(first)  # it gets other disks
    for disk in interrupted:
        spare.disk = disk
        if _names_in_data_dir(disk):
            _expect_failure(spare, "it holds an interrupted restore")
        _check_power_loss(first, header, disk)
    _check_failures(spare, backup, operations)
    return header.base.index


# --- the new cluster --------------------------------------------------------------------------------------------------


class _Generations:
    """A cluster, and what its users know of the clusters from which it descends."""

    def __init__(self, workload: Workload, clusters: ExitStack, first: OperatedCluster, account: Account) -> None:
        self._workload = workload
        self._clusters = clusters
        self._cluster = first
        self._account = account
        self._is_kept: dict[int, bool] = {}  # whether the current cluster has a message, by its id
        self._incarnations = {machine.incarnation for machine in first.members}

    async def restore(self, source: str, size: int, *, is_claimed: bool) -> None:
        """Replace the cluster with one of this size. ``is_claimed`` says whether that gets an administrator."""
        old = self._cluster
        account = self._account
        if old.history.state.administrators:
            secrets = [await new_claim(old.members[0])]
            await old.commit(
                account.signed(commands.IssueResetCode(account.user_id, account.user_id, old.new_txn_id()))
            )
        else:
            secrets = await valid_secrets(old)
        retried = old.new_message(account)
        self._is_kept[(await old.commit(retried)).message_id] = True

        old.journal.note("operator", f"the operator restores {size} nodes from {source}")
        backup = await SOURCES[source](old, account)
        new = self._restored(old, backup, size)
        if old.leader_id():
            await check_claim(old, account, secrets[0], is_valid=True)
            self._is_kept[await old.send(account)] = False
        await self._start(new)

        await new.commit(retried)  # the history checks that it gets its stored response
        for secret in secrets:
            await check_claim(new, account, secret, is_valid=False)
        if old.leader_id():  # its operator has failed to stop it, so its ids lie among those of the new cluster
            self._is_kept[await old.send(account)] = False
        old.stop()
        self._cluster = new

        if is_claimed and not new.history.state.administrators:
            await check_claim(new, account, (await valid_secrets(new))[-1], is_valid=True)
        await self._check_positions()
        await new.history.check_states()
        new.journal.coverage[f"restored from {source}"] += 1

    def _restored(self, old: OperatedCluster, backup: Backup, size: int) -> OperatedCluster:
        """Return a stopped cluster that is restored from a backup, and must begin with the old one's state."""
        new = self._clusters.enter_context(OperatedCluster(self._workload, NODE_IDS[:size], BEHIND_PROXY))
        new.watch_files()
        new.name = old.random.choice((old.name, f"restored-{new.seed:x}"))
        index = _restore_members(new, backup, same_name=new.name == old.name)
        new.expect("wrong-backup", "the last entry of the backup", index, max(index, backup.last_index))

        incarnations = {machine.incarnation for machine in new.members}
        new.expect(WRONG_RESTORE, "the incarnations that an old node has too", incarnations & self._incarnations, set())
        self._incarnations |= incarnations

        state = old.history.states[index]
        claim = "" if state.administrators else REVOKED_CLAIM
        codes = tuple(code._replace(ends_ms=0) for code in state.reset_codes)
        new.history.begin_at(index, state._replace(claim=claim, offered_claims=frozenset(), reset_codes=codes))
        return new

    async def _start(self, cluster: OperatedCluster) -> None:
        """Start one node long before the others. Without any request, all must then show one new epoch."""
        cluster.members[0].start()
        await trio.sleep(5.5 if len(cluster.members) == 2 else 0.1)
        cluster.start()
        await cluster.expect_soon(WRONG_RESTORE, "whether an epoch began", lambda: bool(cluster.history.commands), True)

        epoch = cluster.history.commands[0].proposed_id
        for machine in await cluster.settled():
            status = machine.node.status()
            cluster.expect(WRONG_RESTORE, f"the epoch of {machine}", status.epoch, epoch)
            cluster.expect(WRONG_RESTORE, f"whether {machine} requires logins", status.needs_sessions, True)
            has_accounts = machine.node.raft.introduce(0).has_accounts
            cluster.expect(WRONG_RESTORE, f"whether {machine} knows that it has accounts", has_accounts, True)

    async def _check_positions(self) -> None:
        """Send a message in each of two terms, and then resume from every message that any cluster has posted."""
        cluster = self._cluster
        account = self._account
        self._is_kept[await cluster.send(account)] = True
        leader, *_ = await cluster.settled()
        leader.restart()
        self._is_kept[await cluster.send(account)] = True

        machine = cluster.random.choice(await cluster.settled())
        for message_id, is_kept in self._is_kept.items():
            position = message_id - cluster.random.randrange(2) if is_kept else message_id
            query = commands.CatchUp(account.user_id, position, 1)
            reply = await machine.execute(commands.QueryInSession(account.session_id, query))
            subject = f"the rejection of a position that the restore has {'kept' if is_kept else 'lost'}"
            cluster.expect(WRONG_RESTORE, subject, getattr(reply, "reason", ""), "" if is_kept else "cluster-restored")

        lost = [message_id for message_id, is_kept in self._is_kept.items() if not is_kept]
        if lost:
            path = f"{cluster.random.choice(('/v1/sync', '/v1/events'))}?since={lost[-1]}"
            response = await machine.open("GET", path, headers={"Authorization": f"Bearer {account.token}"})
            await response.aclose()
            cluster.expect(WRONG_RESTORE, "the status of a subscription at a lost position", response.status_code, 410)


async def run_restores(workload: Workload) -> None:
    """Each step is one restore; three steps have all sources and sizes. The first backup is of an unclaimed cluster."""
    sizes = workload.random.sample((1, 2, 3), 3)
    with ExitStack() as clusters:
        first = clusters.enter_context(OperatedCluster(workload, NODE_IDS[:2], BEHIND_PROXY))
        first.watch_files()
        first.start()
        generations = _Generations(workload, clusters, first, await first.register())
        for number, source in enumerate(dealt(workload, list(SOURCES))):
            is_claimed = number > 0 or workload.random.random() < 0.5
            await generations.restore(source, sizes[number % len(sizes)], is_claimed=is_claimed)
