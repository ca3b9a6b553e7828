"""Complete nodes serve their snapshots as backups, in virtual time."""

import errno
from contextlib import suppress
from itertools import count

import pytest
import trio
import trio.testing

from telegraft.harness.simulation.cluster.machines import DATA_DIR
from telegraft.impl.node import reasons
from telegraft.impl.node.backups.online_backup import BACKUP_ATTEMPTS
from telegraft.impl.node.node import BLOCKING_THREADS
from telegraft.impl.node.service import NotDone
from telegraft.impl.node.tests.chatting import OFTEN, chatting, open_chat
from telegraft.impl.node.tests.inline_workers import InlineRunner, InlineWorker
from telegraft.impl.node.tests.scripted_cluster import ScriptedCluster
from telegraft.impl.node.tests.snapshotting import SELDOM, damage, download, fails_cleanly, files
from telegraft.impl.runtime.limits import Limits
from telegraft.impl.storage.errors import StorageFailed
from telegraft.impl.storage.initialization import SNAPSHOTS_FOLDER
from telegraft.impl.storage.snapshots import SnapshotStore

UNCONFIRMED = DATA_DIR / f"{SNAPSHOTS_FOLDER}.unconfirmed"


def has_no_snapshot(refusal):
    return refusal.reason == reasons.NO_SNAPSHOT


@pytest.mark.long
async def test_a_fresh_backup_holds_all_that_was_acknowledged_and_stays_while_it_is_read(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1, **OFTEN) as chat:
        node = chat.leader
        await chat.send_many(node, "a", 50)
        index, _ = await download(node, fresh=False)
        assert 40 <= index < node.status().applied_index
        async with node.backup(fresh=True, timeout_s=3.0) as fresh:
            assert fresh.view.index == node.status().applied_index
            async with node.backup(fresh=False, timeout_s=3.0):
                pass  # another one who reads the same, and leaves first
            await chat.send_many(node, "b", 150)
            assert node.statistics().snapshots.newest_index > fresh.view.index + 100
            assert len(await fresh.read(0, 1_000_000)) == fresh.view.size_bytes
        await chat.send_many(node, "c", 3)
        taken = node.statistics().snapshots.taken
        assert await download(node) == await download(node)
        assert node.statistics().snapshots.taken == taken + 1, "nothing was written since"
        assert len(files(chat.cluster, node)) == 1, "nobody reads the others any more"
        await chat.send(node, "d")
        chat.cluster.machines[1].disk_delay_s = 10.0
        with pytest.raises(NotDone, check=has_no_snapshot):  # not an old one instead
            await download(node)


async def test_backups_take_no_threads_from_the_log_and_the_state_machine(tmp_path, virtual_clock):
    class FewThreads(InlineRunner):
        """As many calls at a time as a node has threads. Reading a snapshot through takes long."""

        limiter = trio.CapacityLimiter(BLOCKING_THREADS)

        async def __call__(self, function, /, *arguments):
            async with self.limiter:
                if getattr(function, "__func__", None) is SnapshotStore.read:
                    await trio.sleep(10.0)
                return await super().__call__(function, *arguments)

    cluster = ScriptedCluster(tmp_path, 1, seed=1)
    threads = FewThreads()
    cluster.environment = {"worker": lambda *_: InlineWorker(threads), "thread_pool": lambda _: threads}
    async with cluster.running(), trio.open_nursery() as nursery:
        chat = await open_chat(cluster)

        async def back_up():
            async with chat.leader.backup(fresh=False, timeout_s=1000.0) as reader:
                assert await reader.read(0, 1000)

        for _ in range(2 * BLOCKING_THREADS):
            nursery.start_soon(back_up)
        await trio.sleep(1.0)
        await chat.send(chat.leader, "meanwhile", timeout_s=1.0)
        nursery.cancel_scope.cancel()


@pytest.mark.long
async def test_a_backup_without_a_leader_reaches_the_known_commit_index(tmp_path, virtual_clock):
    async with chatting(tmp_path, **SELDOM) as chat:
        committed = chat.leader.status().commit_index
        chat.cluster.isolate(chat.leader_id)
        await fails_cleanly(chat, chat.leader, "nobody knows")
        for node_id in (1, 2, 3):
            await chat.cluster.stop(node_id)
        survivor = await chat.cluster.start(chat.leader_id)
        assert (await download(survivor))[0] == committed < survivor.status().last_index


@pytest.mark.usefixtures("everywhere")
async def test_a_snapshot_that_vanishes_while_it_is_taken_is_given_up(tmp_path, virtual_clock, monkeypatch):
    """Like one for which there is no space. The node goes on."""
    async with chatting(tmp_path, 1, **SELDOM) as chat:
        create = SnapshotStore.create

        def create_and_remove(self, base):
            writer = create(self, base)
            chat.cluster.machines[1].disk.remove(writer._draft)
            return writer

        with monkeypatch.context() as while_removed:
            while_removed.setattr(SnapshotStore, "create", create_and_remove)
            with pytest.raises(NotDone, check=has_no_snapshot):
                await download(chat.leader)
        assert chat.leader.statistics().snapshots.failed == 1
        assert (await download(chat.leader))[0] == chat.leader.status().applied_index


async def test_another_snapshot_is_taken_for_a_backup_when_the_newest_is_damaged(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1, **SELDOM) as chat:
        cluster, node = chat.cluster, chat.leader
        await chat.send_many(node, "a", 30)
        first = await download(node)
        for lost, fresh in enumerate((True, False), 1):
            damage(cluster, node)
            assert await download(node, fresh=fresh) == first
            assert node.statistics().snapshots.lost == lost
        await cluster.stop(1)
        damage(cluster, node)
        node = await cluster.start(1)  # as `telegraft doctor` says: it has the state, and takes another one
        await cluster.leader()
        assert (await download(node))[0] == node.status().applied_index > first[0]


@pytest.mark.long
@pytest.mark.parametrize("failing", ["write", "sync", "verification", "read"])
async def test_a_node_stops_when_its_disk_fails_during_a_backup(failing, tmp_path, virtual_clock, monkeypatch):
    def read_fails(*_):
        raise OSError(errno.EIO, "Input/output error")

    async def back_up():
        async with chatting(tmp_path, 1, **SELDOM) as chat:
            node, disk = chat.leader, chat.cluster.machines[1].disk
            await chat.send_many(node, "a", 5)
            await download(node)
            await chat.send_many(node, "b", 5)
            await trio.sleep(1.0)  # the log is idle now
            if failing == "verification":
                monkeypatch.setattr(disk, "read_at", read_fails)
            elif failing != "read":
                getattr(disk, f"fail_nth_{failing}")(1)
            with suppress(NotDone, StorageFailed):  # as the HTTP server does
                async with node.backup(fresh=failing in ("write", "sync"), timeout_s=3.0) as reader:
                    monkeypatch.setattr(disk, "read_at", read_fails)
                    await reader.read(0, 1000)
            await trio.sleep(0.1)

    with pytest.raises(ExceptionGroup) as raised:
        await back_up()
    assert raised.group_contains(StorageFailed)


@pytest.mark.long
async def test_a_backup_waits_as_long_as_its_snapshot_advances(tmp_path, virtual_clock):
    class SlowExports(InlineRunner):
        """Every snapshot takes 20 s, in which it writes a byte a second."""

        async def __call__(self, function, /, *arguments):
            if getattr(function, "__name__", "") == "_write":
                for _ in range(20):
                    await trio.sleep(1.0)
                    function.__self__.store.progress_bytes += 1
            return await super().__call__(function, *arguments)

    cluster = ScriptedCluster(tmp_path, 1, seed=1)
    cluster.environment = {"thread_pool": lambda _: SlowExports()}
    async with cluster.running():
        chat = await open_chat(cluster)
        _, content = await download(chat.leader)
        assert chat.leader.status().snapshot_progress_bytes > 20 + len(content), "written, and verified"


@pytest.mark.long
@pytest.mark.parametrize("is_disk_nearly_full", [False, True])
async def test_a_backup_outlasts_the_snapshots_that_writes_make_the_node_abandon(
    is_disk_nearly_full, tmp_path, virtual_clock
):
    class ExportsUnderLoad(InlineRunner):
        """Before a snapshot is written, clients write four times the size of the database to the -wal file."""

        async def __call__(self, function, /, *arguments):
            if getattr(function, "__name__", "") == "_write":
                before = machine.statistics()
                while arguments[1].is_open and machine.statistics().wal_bytes < 4 * before.database_bytes:
                    await chat.send(chat.leader, f"{next(numbers)}")
                    await chat.leader.raft.applier.between_batches(lambda _: None)  # commits
                await chat.send(chat.leader, f"{next(numbers)}")
            return await super().__call__(function, *arguments)

    cluster, numbers = ScriptedCluster(tmp_path, 1, seed=1, limits=Limits(snapshot_wal_bytes=1)), count()
    cluster.environment = {"thread_pool": lambda _: ExportsUnderLoad()}
    async with cluster.running():
        chat = await open_chat(cluster)
        machine = chat.leader.raft.machine
        await chat.leader.raft.applier.between_batches(lambda _: machine.checkpoint())
        if is_disk_nearly_full:
            machine.free_bytes = lambda _: 0
            with pytest.raises(NotDone, check=has_no_snapshot):
                await download(chat.leader)
            assert machine.progress.snapshots_abandoned == BACKUP_ATTEMPTS
        else:
            index = chat.leader.status().applied_index
            assert (await download(chat.leader))[0] > index
            assert machine.progress.snapshots_abandoned >= 2


@pytest.mark.long
async def test_backup_that_outlives_the_tasks_of_its_node_is_refused(tmp_path, virtual_clock):
    async with chatting(tmp_path, 3, **SELDOM) as chat:
        await chat.cluster.stop(chat.leader_id)
        with pytest.raises(NotDone, check=has_no_snapshot):
            await download(chat.leader)


@pytest.mark.long
@pytest.mark.parametrize("count", [1, 3])
async def test_fresh_backup_is_confirmed_only_by_peers_and_reused_while_it_is_current(count, tmp_path, virtual_clock):
    async with chatting(tmp_path, count) as chat:
        for node in [*chat.cluster.nodes.values()] * 2:
            async with node.backup(fresh=True, timeout_s=3.0) as backup:
                assert backup.view.is_confirmed == (count > 1)
                assert backup.view.index == chat.leader.status().last_index
                assert node.statistics().snapshots.held == 1
            assert node.statistics().snapshots.held == 0
            assert node.statistics().snapshots.taken == 1


@pytest.mark.long
async def test_backup_whose_file_vanishes_is_refused_and_the_snapshot_replaced(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        node = chat.cluster.nodes[chat.followers[0]]
        async with node.backup(fresh=True, timeout_s=3.0) as backup:
            chat.cluster.machines[node.config.node_id].disk.put(node.raft.snapshots.newest.path, None)
            with pytest.raises(NotDone) as refusal:
                await backup.read(0, 100)
        assert refusal.value.reason == reasons.SNAPSHOT_GONE

        await trio.sleep(2.0)
        assert len(files(chat.cluster, node)) == 1
        assert not node.status().alarms


@pytest.mark.long
async def test_unconfirmed_backup_leaves_no_file_however_it_ends(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        node = chat.cluster.nodes[chat.followers[0]]
        disk = chat.cluster.machines[node.config.node_id].disk
        chat.cluster.isolate(node.config.node_id)

        with trio.CancelScope() as request:
            async with node.backup(fresh=True, timeout_s=5.0) as backup:
                assert not backup.view.is_confirmed
                ((name, content),) = disk.files(UNCONFIRMED).items()
                assert await backup.read(0, len(content)) == content
                request.cancel()
                await trio.lowlevel.checkpoint()
        assert not disk.files(UNCONFIRMED)
        assert node.raft.snapshots.newest is None

        disk.capacity_bytes = disk.used_bytes + 200
        with pytest.raises(NotDone, check=has_no_snapshot):
            await download(node)
        assert not disk.files(UNCONFIRMED)

        disk.capacity_bytes = None
        disk.put(UNCONFIRMED / name, content)  # as a crash would leave it
        chat.cluster.heal()
        await chat.cluster.settled()
        await download(node)
        assert not disk.files(UNCONFIRMED)


@pytest.mark.long
async def test_node_stops_when_its_disk_fails_during_an_unconfirmed_backup(tmp_path, virtual_clock):
    def fail_write(_, operation, path):
        if operation == "write" and path.parent == UNCONFIRMED:
            raise OSError(errno.EIO, "Input/output error")

    async def back_up():
        async with chatting(tmp_path) as chat:
            chat.cluster.isolate(chat.leader_id)
            chat.cluster.machines[chat.leader_id].disk.observe = fail_write
            with suppress(NotDone, StorageFailed):
                await download(chat.leader)
            await trio.sleep(0.1)

    with pytest.raises(ExceptionGroup) as raised:
        await back_up()
    assert raised.group_contains(StorageFailed)
