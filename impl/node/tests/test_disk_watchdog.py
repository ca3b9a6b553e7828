"""Hung disks and missing files. Complete nodes in virtual time."""

import shutil
from contextlib import closing, suppress

import pytest
import trio

from harness.simulation.cluster.environment import SimulatedThreads
from harness.simulation.cluster.machines import DATA_DIR
from impl.chat.state_machine import ChatStateMachine
from impl.node.integrity.rescue import RESCUE_FOLDER
from impl.node.service import NotDone, OutcomeUnknown
from impl.node.tests.chatting import OFTEN, chatting
from impl.storage.snapshots import SnapshotStore

SLOW_TICKS = {"tick_ms": 100, "election_ticks": 10}
MOVED = DATA_DIR.with_name("moved")


def record_alarms(node):
    raised = set()
    node.raft.alarms.on_change.append(lambda: raised.update(node.status().alarms))
    return raised


def delay_state_machine(machine, delays_s):
    """Make the next calls of the state machine take this long, and no other call."""
    remaining = iter(delays_s)
    worker = machine.process.node.raft._state_thread._worker
    worker._threads = SimulatedThreads(machine.process, lambda: next(remaining, 0.0))


@pytest.mark.long
@pytest.mark.parametrize("is_idle", [False, True])
async def test_a_node_is_out_of_service_while_its_disk_hangs(is_idle, tmp_path, virtual_clock):
    async with chatting(tmp_path, 1, **SLOW_TICKS) as chat:
        await trio.sleep(1)
        machine = chat.cluster.machines[1]
        machine.disk_delay_s = 25
        if not is_idle:
            with pytest.raises(OutcomeUnknown):
                await chat.send(chat.leader, "stuck", timeout_s=1)
        await trio.sleep(19)
        assert chat.leader.status().refuses_reads == "disk-hung"

        machine.disk_delay_s = 0
        await trio.sleep(30)
        await chat.send(chat.leader, "again")


async def test_an_idle_node_syncs_a_file_and_a_busy_one_does_not(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1, **SLOW_TICKS) as chat:
        operations = []
        chat.cluster.machines[1].disk.observe = lambda _, operation, path: operations.append((operation, path.name))
        for number in range(6):
            await trio.sleep(1)
            await chat.send(chat.leader, str(number))
        assert ("sync", "lock") not in operations
        await trio.sleep(6.5)
        assert operations.count(("sync", "lock")) == 2


@pytest.mark.long
async def test_a_follower_whose_database_hangs_acknowledges_nothing(tmp_path, virtual_clock):
    async with chatting(tmp_path, **SLOW_TICKS) as chat:
        follower_id = chat.followers[0]
        follower = chat.cluster.nodes[follower_id]
        delay_state_machine(chat.cluster.machines[follower_id], [20])
        await chat.send(chat.leader, "first")
        await trio.sleep(18)
        assert follower.status().refuses_reads == "state-machine-hung"

        await chat.send(chat.leader, "second")
        await trio.sleep(1)
        core = chat.leader.raft.driver.core
        assert core.progress[follower_id].match < core.commit_index
        await trio.sleep(3)
        assert await chat.texts(follower) == ["first", "second"]


@pytest.mark.long
async def test_neither_a_slow_disk_nor_a_pause_raises_an_alarm(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1, **SLOW_TICKS) as chat:
        raised = record_alarms(chat.leader)
        machine = chat.cluster.machines[1]
        machine.disk_delay_s = 4
        for number in range(20):
            with suppress(OutcomeUnknown):
                await chat.send(chat.leader, str(number), timeout_s=1)
        machine.process.pause()
        await trio.sleep(600)
        machine.process.resume()
        await trio.sleep(20)
        assert not raised


@pytest.mark.long
async def test_a_long_import_of_a_snapshot_raises_no_alarm(tmp_path, virtual_clock):
    async with chatting(tmp_path, **SLOW_TICKS, **OFTEN) as chat:
        follower_id = chat.followers[0]
        await chat.cluster.stop(follower_id)
        await chat.send_many(chat.leader, "m", 90)
        follower = await chat.cluster.start(follower_id)
        raised = record_alarms(follower)
        delay_state_machine(chat.cluster.machines[follower_id], [20])
        await trio.sleep(25)
        assert (follower.statistics().applier.restored, raised) == (1, set())


@pytest.mark.parametrize("text", ["short", "needs a new segment" * 1000], ids=["same segment", "new segment"])
async def test_no_write_is_acknowledged_after_the_directory_is_replaced_by_a_copy(text, tmp_path, virtual_clock):
    async with chatting(tmp_path, 1) as chat:
        disk = chat.cluster.machines[1].disk
        disk.rename(DATA_DIR, MOVED)
        disk.make_directory(DATA_DIR)
        for name in disk.list_directory(MOVED):
            with suppress(IsADirectoryError):
                content = disk.read_file(MOVED / name)
                disk.open_file(DATA_DIR / name, create=True).write(0, content)

        with pytest.raises(OutcomeUnknown):
            await chat.send(chat.leader, text)
        assert chat.leader.status().refuses_reads == "files-missing"


@pytest.mark.long
async def test_a_leader_is_out_of_service_until_each_missing_file_is_back(tmp_path, virtual_clock):
    async with chatting(tmp_path, **SLOW_TICKS) as chat:
        await chat.send(chat.leader, "needs a new segment" * 1000)
        await trio.sleep(1)
        machine = chat.cluster.machines[chat.leader_id]
        segments = [name for name in machine.disk.list_directory(DATA_DIR) if name.endswith(".segment")]
        files = [
            (machine.disk.rename, DATA_DIR / name) for name in ("identity", "lock", "pins", "log.integrity", *segments)
        ]
        files += [(shutil.move, machine.database_dir / name) for name in ("chat.db", "chat.db-wal")]

        for move, path in files:
            move(path, path.with_name("away"))
            await trio.sleep(2.5)
            with pytest.raises(NotDone, match=f"its file {path.name},"):
                await chat.texts(chat.leader, consistency="stale")
            move(path.with_name("away"), path)
            await trio.sleep(1.5)
            assert not chat.leader.status().alarms
        await chat.send(chat.leader, "again")


async def test_a_deleted_snapshot_is_replaced_without_an_alarm(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1) as chat:
        raised = record_alarms(chat.leader)
        disk = chat.cluster.machines[1].disk
        snapshot = await chat.leader.raft.snapshotter.take()
        disk.remove(snapshot.path)
        await trio.sleep(3)
        assert (disk.file_size(snapshot.path), raised) == (snapshot.size_bytes, set())


async def test_a_single_node_whose_files_are_deleted_writes_a_backup_on_request(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1) as chat:
        await chat.send(chat.leader, "precious")
        machine = chat.cluster.machines[1]
        machine.disk.rename(DATA_DIR, MOVED)
        shutil.rmtree(machine.database_dir)
        await trio.sleep(3)

        machine.disk.make_directory(DATA_DIR)
        machine.disk.make_directory(DATA_DIR / RESCUE_FOLDER)
        await trio.sleep(2)
        store = SnapshotStore(machine.disk, DATA_DIR / RESCUE_FOLDER, chat.leader.raft.identity)
        with closing(ChatStateMachine.open(":memory:", chat.leader.raft.machine.origin)) as restored:
            restored.restore(store.open(store.newest().base))
            assert [message.text for message in restored.query(chat.query).items] == ["precious"]
