"""Hung disks and missing files. First the watchdog with only a log, then complete nodes."""

import errno
import shutil
from contextlib import closing, contextmanager, suppress

import pytest
import trio

from telegraft.harness.simulation.cluster.environment import SimulatedThreads
from telegraft.harness.simulation.cluster.machines import DATA_DIR
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.node.alarms import DISK_HUNG, FILES_MISSING, STATE_MACHINE_HUNG
from telegraft.impl.node.backups.rescue import RESCUE_FOLDER
from telegraft.impl.node.disk.disk_watchdog import CHECKS_PER_PROBE, HANG_CHECKS
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.node.tests.chatting import OFTEN, chatting
from telegraft.impl.node.tests.watched_log import PROMPT_S, WatchedLog
from telegraft.impl.raft.messages import Base
from telegraft.impl.storage.codec import segment_name
from telegraft.impl.storage.errors import StorageFailed
from telegraft.impl.storage.snapshots import Snapshot, SnapshotStore
from telegraft.impl.storage.tests.faulty_host import DIRECTORY
from telegraft.impl.storage.tests.log_changes import Change

SLOW_TICKS = {"tick_ms": 100, "election_ticks": 10}
MOVED = DATA_DIR.with_name("moved")


def hang(log, thread, duration_s):
    """Begin a call that takes this long, and return when it ends. That of the state machine ends with an error."""

    async def collect():
        with pytest.raises(ZeroDivisionError):
            await log.watchdog.state_thread.result()

    log.threads[thread].hangs_until_s = trio.current_time() + duration_s
    if thread == "log":
        log.take(Change())
    elif thread == "state":
        log.watchdog.state_thread.begin(divmod, 1, 0)
        log.nursery.start_soon(collect)
    return log.threads[thread].hangs_until_s + PROMPT_S


@contextmanager
def moved_away(log, name, is_replaced=False):
    disk = log.host.disk
    disk.rename(DIRECTORY / name, DIRECTORY / "away")
    if is_replaced:
        disk.open_file(DIRECTORY / name, create=True)
    yield
    disk.rename(DIRECTORY / "away", DIRECTORY / name)
    disk.sync_directory(DIRECTORY)


@pytest.mark.parametrize(("election_s", "interval_s"), [(0.5, 1), (1.5, 1.5)])
@pytest.mark.parametrize(
    ("thread", "alarm"), [("log", DISK_HUNG), ("watchdog", DISK_HUNG), ("state", STATE_MACHINE_HUNG)]
)
async def test_hang_raises_its_alarm_on_time_and_withholds_acknowledgments(
    thread, alarm, election_s, interval_s, autojump_clock
):
    async with WatchedLog(election_s).running() as log:
        for _ in range(2):
            await trio.sleep_until(hang(log, thread, (HANG_CHECKS - 0.6) * interval_s))
        assert not log.raised

        end_s = hang(log, thread, (HANG_CHECKS + 4) * interval_s)
        await trio.sleep((HANG_CHECKS + 2.7) * interval_s)
        assert log.alarms.all_blocking() == [alarm]
        assert f"{HANG_CHECKS * interval_s:g}" in log.alarms.details()[alarm.name]
        assert log.monitor.may_hang == (thread == "log")
        await log.write(Change())
        assert log.waiting
        await trio.sleep_until(end_s)


async def test_pause_of_the_process_during_a_slow_write_raises_no_alarm(autojump_clock):
    async with WatchedLog().running() as log:
        end_s = hang(log, "log", 40)
        log.is_paused = True
        await trio.sleep(30)
        log.is_paused = False
        await trio.sleep_until(end_s)
    assert not log.raised


@pytest.mark.parametrize("is_state_on_disk", [False, True])
async def test_long_call_raises_no_alarm_if_it_is_excused_or_needs_no_disk(is_state_on_disk, autojump_clock):
    async with WatchedLog(is_state_on_disk=is_state_on_disk).running() as log:
        end_s = hang(log, "state", HANG_CHECKS + 4)
        log.watchdog.state_thread.is_excused = True
        await trio.sleep_until(end_s)
        assert not log.raised
        await trio.sleep_until(hang(log, "state", HANG_CHECKS + 4))
    assert bool(log.raised) == is_state_on_disk


async def test_removed_segment_counts_once_as_progress_of_a_slow_write(autojump_clock):
    async with WatchedLog().running() as log:
        await log.write(Change(entries=("sectors",)), Change(entries=("sectors",)))
        log.threads["log"].hangs_until_s = trio.current_time() + 2 * HANG_CHECKS
        log.take(Change("compact"))
        await trio.sleep(HANG_CHECKS - 5)
        log.wal.append(None, (), log.batches[-1].base)  # as the slow call would
        log.wal.sync()

        await trio.sleep(HANG_CHECKS - 2)
        assert not log.raised
        await trio.sleep(7)
        assert log.raised == {DISK_HUNG.name}


@pytest.mark.parametrize("content", [b"", b"pid 7"])
async def test_idle_disk_is_probed_and_a_busy_one_is_not(content, autojump_clock):
    async with WatchedLog(lock_content=content).running() as log:
        for _ in range(CHECKS_PER_PROBE + 2):
            await trio.sleep(0.9)
            await log.write(Change())
        assert ("write", DIRECTORY / "lock") not in log.host.changes

        await trio.sleep(2 * CHECKS_PER_PROBE + 1)
        assert log.host.changes.count(("sync", DIRECTORY / "lock")) == 2
        assert log.host.disk.files(DIRECTORY, durable=True)["lock"] == (content or b"\n")


async def test_failed_probe_stops_the_node_unless_the_disk_is_only_full(autojump_clock):
    log = WatchedLog()
    disk = log.host.disk
    with pytest.RaisesGroup(StorageFailed) as raised:
        async with log.running():
            disk.capacity_bytes = 0
            await trio.sleep(CHECKS_PER_PROBE + 1)
            disk.capacity_bytes = None
            disk.fail_nth_sync(1)
            await trio.sleep(CHECKS_PER_PROBE + 1)

    (failure,) = raised.value.exceptions
    assert [failed.call for failed in log.host.view.failed_calls] == ["write", "sync"]
    assert (failure.operation, failure.file) == ("write", DIRECTORY / "lock")


@pytest.mark.parametrize(
    ("name", "is_replaced"),
    [
        *((name, False) for name in (segment_name(1), "lock", "identity", "pins", "log.integrity", "state")),
        (segment_name(3), True),
        ("lock", True),
    ],
)
async def test_file_that_two_checks_miss_withholds_acknowledgments_until_it_is_back(name, is_replaced, autojump_clock):
    async with WatchedLog().running() as log:
        await log.write(Change(), Change(entries=("sectors",)))
        log.host.put("pins", b"")
        log.host.put("log.integrity", b"")
        await trio.sleep(1.7)
        with moved_away(log, name, is_replaced):
            await trio.sleep(0.8)
        await trio.sleep(1.6)
        assert not log.raised

        with moved_away(log, name, is_replaced):
            await trio.sleep(2.6)
            assert log.alarms.all_blocking() == [FILES_MISSING]
            assert name in log.alarms.details()[FILES_MISSING.name]
            await log.write(Change("vote"))
            assert log.waiting
        await trio.sleep(1.6)


@pytest.mark.parametrize("is_replaced", [False, True])
async def test_write_to_a_segment_without_its_name_raises_the_alarm_at_once(is_replaced, autojump_clock):
    async with WatchedLog().running() as log:
        with moved_away(log, log.wal.path.name, is_replaced):
            await log.write(Change())
            assert log.waiting
            assert log.wal.path.name in log.alarms.details()[FILES_MISSING.name]
        await trio.sleep(1.6)


@contextmanager
def failing_lookup(log, name):
    file_id = log.host.disk.file_id

    def fail(path):
        if path.name == name:
            raise OSError(errno.EIO, "Input/output error", str(path))
        return file_id(path)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(log.host.disk, "file_id", fail)
        yield


@pytest.mark.parametrize(("name", "idle_s"), [(segment_name(1), 0), (segment_name(1), 3), ("identity", 3), ("pins", 3)])
async def test_failed_lookup_withholds_acknowledgments_and_is_not_called_a_deletion(name, idle_s, autojump_clock):
    async with WatchedLog().running() as log:
        with failing_lookup(log, name):
            await trio.sleep(idle_s)
            await log.write(Change())
            assert log.waiting
            detail = f"looking up {name} in the data directory failed: Input/output error"
            assert log.alarms.details()[FILES_MISSING.name].startswith(detail)
        await trio.sleep(1.6)


async def test_snapshot_whose_lookup_fails_is_replaced_with_that_error(autojump_clock):
    async with WatchedLog().running() as log:
        log.snapshot = Snapshot(Base(1, 1), 0, DIRECTORY / "snapshot")
        log.host.put("snapshot", b"")
        with failing_lookup(log, "snapshot"):
            await trio.sleep(3)
    assert log.last_loss.endswith("snapshot cannot be looked up: Input/output error")
    assert not log.raised


async def test_snapshot_that_two_checks_miss_is_reported_without_an_alarm(autojump_clock):
    async with WatchedLog().running() as log:
        log.snapshot = Snapshot(Base(1, 1), 0, DIRECTORY / "snapshot")
        log.host.put("snapshot", b"")
        await trio.sleep(2.5)
        with moved_away(log, "snapshot"):
            await trio.sleep(1)
            assert not log.lost_snapshots
            await trio.sleep(1)
            assert log.lost_snapshots == [log.snapshot.base]
    assert not log.raised


def record_alarms(node):
    raised = set()
    node.raft.alarms.on_change.append(lambda: raised.update(node.status().alarms))
    return raised


def delay_state_machine(machine, delays_s):
    """Make the next calls of the state machine take this long, and no other call."""
    remaining = iter(delays_s)
    worker = machine.process.node.raft._watchdog.state_thread._worker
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
