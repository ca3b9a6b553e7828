"""A restore is all or nothing, and gives a cluster with the backup's state, a new epoch and no old secrets."""

import errno
from contextlib import closing, suppress
from dataclasses import replace
from io import BytesIO
from pathlib import Path
from random import Random
from tempfile import mkdtemp

import pytest
import trio

from telegraft.harness.simulation.chat.claims import has_request, request_claim, secret_on
from telegraft.harness.simulation.cluster.machines import DATA_DIR
from telegraft.harness.simulation.disk import SimulatedDisk
from telegraft.harness.simulation.faults.file_damage import damage_file
from telegraft.impl.chat.commands import (
    CatchUp,
    ClaimAdministration,
    Done,
    IssueResetCode,
    LogIn,
    QueryInSession,
    Rejected,
)
from telegraft.impl.chat.node.maintenance import PROPOSAL_TIMEOUT_S
from telegraft.impl.chat.rules.accounts import REVOKED_CLAIM
from telegraft.impl.chat.secrets import digest_of
from telegraft.impl.cli.backups.backup import save
from telegraft.impl.cli.backups.restore import restore_chat
from telegraft.impl.node.backups.rescue import RESCUE_FOLDER, RETRY_S
from telegraft.impl.node.backups.restore import CannotRestore
from telegraft.impl.node.disk.data_directory import check_owner, open_directory
from telegraft.impl.node.environment import Environment
from telegraft.impl.node.tests.chatting import SESSION_SECRET, chatting
from telegraft.impl.node.tests.replayed_log import ReplayedLog, assert_specified
from telegraft.impl.node.tests.scripted_cluster import BEHIND_PROXY, QUIET, ScriptedCluster, capture_node_logs, until
from telegraft.impl.storage.checksummed_file import replace_file
from telegraft.impl.storage.errors import StorageError
from telegraft.impl.storage.identity import IDENTITY_FILE
from telegraft.spec.chat.account_rules.sessions import without_claims

pytestmark = pytest.mark.long

BACKUP = Path("/chat.backup")
SECURED = QUIET | BEHIND_PROXY


def disk_with(backup, *, is_mounted=False):
    disk = SimulatedDisk()
    if is_mounted:
        disk.make_directory(DATA_DIR)
    replace_file(disk, BACKUP, Path("/draft"), backup)
    return disk


def restore(machine, disk, *, keep_tokens=False):
    cluster = machine.cluster
    machine.database_dir = Path(mkdtemp(dir=cluster.folder))
    entropy = Random(10 * cluster.seed + machine.node_id)
    environment = Environment(disk=disk, limits=cluster.limits, entropy=entropy, database_dir=machine.database_dir)
    return restore_chat(environment, machine.config(), BACKUP, same_name=True, keep_tokens=keep_tokens)


def names_on(disk):
    with suppress(FileNotFoundError):
        return disk.list_directory(DATA_DIR)


def assert_refused(machine, disk):
    before = names_on(disk)
    with pytest.raises((CannotRestore, StorageError)):
        restore(machine, disk)
    assert names_on(disk) == before


async def machine_and_backup(folder):
    async with chatting(folder, 1) as chat:
        machine = chat.cluster.machines[1]
        return machine, await machine.backup()


async def test_restore_of_a_damaged_backup_or_onto_a_failing_disk_leaves_nothing(tmp_path, virtual_clock):
    machine, backup = await machine_and_backup(tmp_path)
    for seed in range(8):
        disk = disk_with(backup)
        damage_file(disk, BACKUP, Random(seed), may_remove=False)
        assert_refused(machine, disk)

    for room_bytes in (0, 100, 10_000):
        disk = disk_with(backup)
        disk.capacity_bytes = disk.used_bytes + room_bytes
        assert_refused(machine, disk)

    disk = disk_with(backup)
    first = disk.operations + 1
    restore(machine, disk)
    for failing in range(first, disk.operations - 5, 5):

        def fail(number, operation, _path, failing=failing):
            if number >= failing and operation in ("sync", "sync_directory", "rename"):
                raise OSError(errno.EIO, "injected")

        disk = disk_with(backup, is_mounted=failing % 2)
        disk.observe = fail
        assert_refused(machine, disk)


async def test_restore_that_loses_power_at_any_step_starts_with_the_whole_backup_or_not_at_all(tmp_path, virtual_clock):
    machine, backup = await machine_and_backup(tmp_path)
    random = Random(1)
    disk = disk_with(backup)
    interrupted = []

    def lose_power(_number, _operation, path):
        makes_files_visible = DATA_DIR in (path, path.parent)
        interrupted.extend(disk.crash(random) for _ in range(3 if makes_files_visible else 1))

    def read_snapshot(_identity, _base, _entries, read_blocks):
        return BytesIO(b"".join(read_blocks() or ()))

    disk.observe = lose_power
    base = restore(machine, disk).base
    for crashed in filter(names_on, interrupted):
        if IDENTITY_FILE in names_on(crashed):
            with closing(open_directory(crashed, machine.config(), read_snapshot)) as opened:
                assert (opened.newest.base.index, opened.hard_state.term) == (base.index, base.term)
        else:
            with pytest.raises(StorageError):
                open_directory(crashed, machine.config(), read_snapshot)
    for crashed in [*filter(names_on, interrupted)][::-8]:
        assert_refused(machine, crashed)


def restored_cluster(folder, size, backup, log, seed=2, *, keep_tokens=False):
    """Return a stopped cluster that has lost power right after its restore, and the state with which it must begin."""
    cluster = ScriptedCluster(folder / f"restored-{seed}", size, seed, **SECURED)
    for machine in cluster.machines.values():
        disk = disk_with(backup, is_mounted=machine.node_id % 2)
        assert restore(machine, disk, keep_tokens=keep_tokens).base.index == max(log.states)
        machine.disk = disk.crash(Random(machine.node_id))
        machine.incarnation = check_owner(machine.disk, machine.config()).incarnation

    claim = REVOKED_CLAIM if log.state.needs_sessions and not log.state.administrators else ""
    codes = tuple(code._replace(ends_ms=0) for code in log.state.reset_codes)
    sessions = log.state.sessions if keep_tokens else ()
    return cluster, without_claims(log.state)._replace(
        claim=claim, reset_codes=codes, sessions=sessions, is_registration_opened=False
    )


def copy_out(disk, source, target):
    target.mkdir(exist_ok=True)
    for name in disk.list_directory(source):
        try:
            (target / name).write_bytes(disk.read_file(source / name))
        except IsADirectoryError:
            copy_out(disk, source / name, target / name)


async def from_survivor(chat, machine, other):
    """Back up the files of a stopped node. They hold a snapshot, and a last write that is not committed."""
    await machine.backup()
    other.kill()
    await machine.execute(chat.new_message(), timeout_s=0.1)
    log = ReplayedLog(machine)
    machine.kill()

    copy_out(machine.disk, DATA_DIR, machine.database_dir)
    file = chat.cluster.folder / "survivor.backup"
    save(machine.config().model_copy(update={"data_dir": machine.database_dir}), file)
    return file.read_bytes(), log


async def from_rescue(_chat, machine, other):
    """Have a running node that has lost a file save its state. At first, there is no space for that."""
    other.kill()
    folder = DATA_DIR / RESCUE_FOLDER
    with machine.without_identity():
        await trio.sleep(3)
        with capture_node_logs() as lines:
            with machine.without_space():
                machine.disk.make_directory(folder)
                await trio.sleep(3)
            await trio.sleep(RETRY_S + 3)
    attempts = [line["log_level"] for line in lines if line["log_level"] == "error" or "file" in line]
    assert attempts == ["error", "warning"]

    log = ReplayedLog(machine)
    machine.power_off()
    (backup,) = machine.disk.files(folder).values()
    return backup, log


async def claim(chat, secret):
    return await chat.cluster.commit(chat.signed(ClaimAdministration(chat.user, digest_of(secret))))


@pytest.mark.parametrize(("source", "size", "is_claimed"), [(from_survivor, 3, False), (from_rescue, 2, True)])
async def test_restored_cluster_has_the_state_and_a_new_epoch_but_no_old_secret(
    source, size, is_claimed, tmp_path, virtual_clock
):
    async with chatting(tmp_path, 2, logs_in=True, **SECURED) as chat:
        machines = await chat.cluster.by_role()
        await until(lambda: all(map(secret_on, machines)))
        if is_claimed:
            assert await claim(chat, secret_on(machines[0])) == Done()
            await chat.cluster.commit(chat.signed(IssueResetCode(chat.user, chat.user, "code")))
            request_claim(machines[0])
            await until(lambda: not has_request(machines[0]))
        secrets = [*map(secret_on, machines)]
        retried = chat.new_message()
        posted = await chat.cluster.commit(retried)
        backup, log = await source(chat, *machines)

    cluster, state = restored_cluster(tmp_path, size, backup, log)
    chat = replace(chat, cluster=cluster)
    async with cluster.running():
        if size == 2:
            with cluster.machines[2].down():
                await trio.sleep(PROPOSAL_TIMEOUT_S + 0.5)
        await until(lambda: cluster.nodes[1].status().epoch)
        for machine in await cluster.by_role():
            assert machine.node.status().epoch == ReplayedLog(machine, state).commands[0].proposed_id
            assert machine.node.status().needs_sessions

        assert await cluster.commit(retried) == Rejected("session-ended", 0)
        (password,) = state.passwords
        chat.session = (await cluster.commit(LogIn(chat.user, password.password, "new secret", ""))).session_id
        assert await cluster.commit(chat.signed(retried.command)) == posted
        for secret in secrets:
            assert isinstance(await claim(chat, secret), Rejected)
        if not is_claimed:
            await until(lambda: secret_on(machine))
            assert await claim(chat, secret_on(machine)) == Done()
        await assert_specified(cluster, state)


async def test_subscribers_resume_only_from_positions_that_every_restore_has_kept(tmp_path, virtual_clock):
    kept = []
    lost = []

    async def back_up_and_go_on(chat, state=None):
        machine = chat.cluster.machines[1]
        kept.append(await chat.post())
        backup = await machine.backup()
        log = ReplayedLog(machine, state)
        lost.append(await chat.post())
        machine.suspended_ms = 1000  # an old cluster that is not stopped assigns ids among those of the new one
        lost.append(await chat.post())
        return backup, log

    async with chatting(tmp_path, 1, logs_in=True, **SECURED) as chat:
        backup, log = await back_up_and_go_on(chat)

    for seed in (2, 3, 4):
        cluster, state = restored_cluster(tmp_path, 1, backup, log, seed, keep_tokens=True)
        chat = replace(chat, cluster=cluster)
        machine = cluster.machines[1]
        async with cluster.running():
            kept.append(await chat.post())
            machine.restart()
            await trio.sleep(1.5)
            kept.append(await chat.post())

            for position in (*kept, *(message_id - 1 for message_id in kept), *lost):
                reply = await machine.execute(QueryInSession(chat.session, CatchUp(chat.user, position, 1)))
                assert getattr(reply, "reason", None) == ("cluster-restored" if position in lost else None)
            headers = {"Authorization": f"Bearer tgs_{chat.session}_{SESSION_SECRET}"}
            for path in ("/v1/sync", "/v1/events") if seed == 4 else ():
                response = await machine.http("GET", f"{path}?since={lost[-1]}", headers=headers, stream=True)
                await response.aclose()
                assert response.status_code == 410
            await assert_specified(cluster, state)
            backup, log = await back_up_and_go_on(chat, state)
