"""Snapshots of complete nodes in virtual time: taken while clients write, sent to members, and damaged.

Whatever is damaged, nobody is kept waiting for it: the node says that it has lost a snapshot, takes another one of the
state that it has, and serves that.
"""

import errno
import sqlite3
from contextlib import closing
from itertools import pairwise
from pathlib import Path

import hypothesis.strategies as st
import pytest
import trio
import trio.testing
from hypothesis import example, given, settings
from msgspec.structs import replace

from telegraft.dev.sizes import sampled
from telegraft.harness.simulation.plans.run import scratch_folder
from telegraft.harness.simulation.runtime.scheduler import VirtualClock, run_deterministically
from telegraft.impl.chat.commands import UseSession
from telegraft.impl.chat.store.logical_state import NEVER_AN_ID
from telegraft.impl.chat.store.snapshots import decode_header, read_blocks
from telegraft.impl.node.service import NotDone
from telegraft.impl.node.snapshots.taker import SnapshotStatistics
from telegraft.impl.node.tests.chatting import OFTEN, chatting
from telegraft.impl.node.tests.inline_workers import InlineRunner
from telegraft.impl.node.tests.scripted_cluster import ScriptedCluster, ask
from telegraft.impl.node.tests.snapshotting import SELDOM, damage, download, fails_cleanly, files
from telegraft.impl.raft.events import StoreChunk
from telegraft.impl.raft.log import ENTRY_OVERHEAD_BYTES
from telegraft.impl.raft.messages import Base
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits
from telegraft.impl.storage.errors import DiskFull
from telegraft.impl.storage.snapshots import SnapshotStore, SnapshotWriter
from telegraft.impl.tests.budget import examples

CHUNK_BYTES = 700
"""Of a snapshot that is sent: few enough for a small one to travel in many."""


async def stop_one_behind_a_snapshot(chat, piece_bytes=CHUNK_BYTES):
    """Stop a follower that will need the leader's only snapshot: its id, and the snapshot as a backup."""
    core = chat.leader.raft.driver.core
    core.leader._settings = replace(core.leader._settings, snapshot_chunk_bytes=piece_bytes)
    away = chat.followers[0]
    await chat.cluster.stop(away)
    await chat.send_many(chat.leader, "a", 60)
    index, content = await download(chat.leader)
    assert index == chat.leader.status().applied_index
    return away, content


# --- taken -----------------------------------------------------------------------------------------------------------


async def write_nothing(node, count=1):
    """Commit entries that leave the state as it is."""
    for _ in range(count):
        await ask(node, UseSession(NEVER_AN_ID))


def is_due(config, sizes, state_bytes):
    """Return whether entries of these sizes call for a snapshot, after one of ``state_bytes``."""
    is_long = len(sizes) >= config.snapshot_entries or sum(sizes) >= config.snapshot_bytes
    is_in_proportion = sum(sizes) + ENTRY_OVERHEAD_BYTES * len(sizes) >= 2 * state_bytes
    return is_long and (state_bytes <= config.snapshot_bytes or is_in_proportion)


async def check_next_write(node, sizes):
    """``sizes`` holds those of all applied entries, and grows with this one."""
    before = node.statistics()
    await write_nothing(node)
    await trio.sleep(0.1)
    after = node.statistics()

    assert after.snapshots.entries_since == len(sizes) - after.snapshots.newest_index
    if not is_due(node.config, sizes[before.snapshots.newest_index :], before.snapshots.newest_bytes):
        assert after.snapshots.taken == before.snapshots.taken
        return
    assert after.snapshots.taken == before.snapshots.taken + 1
    assert after.snapshots.newest_index == len(sizes)
    assert after.machine.open_snapshots == 0

    kept = sizes[before.raft.first_index - 1 :]
    while len(kept) > node.config.keep_entries or sum(kept) > node.config.snapshot_bytes:
        del kept[0]
    assert after.raft.first_index == len(sizes) - len(kept) + 1


@pytest.mark.long
@settings(max_examples=examples(2, 5), deadline=None)
@given(
    entries=st.integers(2, 12),
    size_bytes=st.integers(30, 1000),
    keep=st.integers(0, 20),
    writes=st.lists(st.integers(1, 15), min_size=1, max_size=3),
)
@example(entries=5, size_bytes=10_000, keep=2, writes=[7, 9])  # by count
@example(entries=1000, size_bytes=200, keep=1000, writes=[8, 22])  # by size
@example(entries=2, size_bytes=60, keep=0, writes=[12, 12])  # in proportion to a large state
def test_sole_voter_takes_each_snapshot_with_the_entry_that_makes_it_due(entries, size_bytes, keep, writes):
    """The node restarts after each number of ``writes``."""
    sizes = []

    def note_sizes(applied, _):
        sizes.extend([len(entry.payload) for entry in applied if entry.index > len(sizes)])

    async def run():
        options = {"snapshot_entries": entries, "snapshot_bytes": size_bytes, "keep_entries": keep}
        cluster = ScriptedCluster(Path(folder), 1, **options)
        cluster.on_start.append(lambda process: process.node.raft.on_applied.append(note_sizes))
        async with cluster.running():
            # Entries that arrive during a snapshot are not counted by size, so begin with one that is taken at rest.
            await trio.sleep(1.0)
            await download(await cluster.leader())
            for count in writes:
                await trio.sleep(1.0)
                for _ in range(count):
                    await check_next_write(cluster.nodes[1], sizes)
                assert len(files(cluster, cluster.nodes[1])) == 1
                await cluster.stop(1)
                await cluster.start(1)

    with scratch_folder() as folder:
        run_deterministically(run, VirtualClock(), seed=1)


@pytest.mark.long
async def test_members_take_only_due_snapshots_and_the_leader_keeps_what_a_follower_lacks(tmp_path, virtual_clock):
    async with chatting(tmp_path, snapshot_entries=10, keep_entries=1) as chat:
        lagging, current = chat.followers
        await write_nothing(chat.leader, 7 - chat.leader.status().last_index)
        await chat.leader.compare()
        for node in chat.cluster.nodes.values():
            assert node.statistics().snapshots == SnapshotStatistics(entries_since=7)

        chat.cluster.isolate(lagging)
        await write_nothing(chat.leader, 3)
        await trio.sleep(0.8)
        assert chat.leader.statistics().snapshots.taken == 1
        assert chat.leader.statistics().raft.first_index == 8
        assert chat.cluster.nodes[current].statistics().raft.first_index == 10


@pytest.mark.long
async def test_follower_without_space_drops_its_draft_and_pauses(tmp_path, virtual_clock):
    async with chatting(tmp_path, snapshot_entries=10, limits=Limits(snapshot_pause_s=3.0)) as chat:
        node = chat.cluster.nodes[chat.followers[0]]
        disk = chat.cluster.machines[node.config.node_id].disk
        disk.capacity_bytes = disk.used_bytes + 200
        await write_nothing(chat.leader, 10)
        await trio.sleep(2.5)
        assert 1 <= node.statistics().snapshots.failed <= 3, "once in each member's comparison"
        assert files(chat.cluster, node) == []

        disk.capacity_bytes = None
        await trio.sleep(1.5)
        assert node.statistics().snapshots.taken == 1


@pytest.mark.long
@sampled("in the node-3", "apart-1")
@pytest.mark.parametrize("count", [1, 3])
@pytest.mark.usefixtures("everywhere")
async def test_everything_acknowledged_survives_power_cuts_of_all_while_snapshots_shorten_the_log(
    count, tmp_path, virtual_clock
):
    """Only the last frame of a log is ever at risk, because an append syncs the one before: so there are many cuts."""
    async with chatting(tmp_path, count, **OFTEN) as chat:
        cluster = chat.cluster
        sent = await chat.send_many(chat.leader, "a", 100)
        await cluster.settled()
        for node in cluster.nodes.values():
            assert node.statistics().snapshots.taken >= 2
            assert node.statistics().raft.first_index > 50
        for cut in range(12 // count):
            for node_id in range(1, count + 1):
                sent += await chat.send_many(cluster.nodes[node_id], f"{cut}-{node_id}-", 1)
            for node_id in range(1, count + 1):
                await cluster.crash(node_id)
            for node_id in range(1, count + 1):
                await cluster.start(node_id)
            await cluster.leader()
            for node in cluster.nodes.values():
                assert await chat.texts(node) == sent
        assert len(set(cluster.digests().values())) == 1


@pytest.mark.long
async def test_a_snapshot_holds_what_was_applied_up_to_the_index_that_it_names(tmp_path, virtual_clock):
    """Also while more is committed than applied."""
    async with chatting(tmp_path, 1, **OFTEN) as chat:
        chat.cluster.machines[1].disk_delay_s = 0.02
        async with trio.open_nursery() as nursery:
            for number in range(300):
                nursery.start_soon(chat.send, chat.leader, f"{number}", 30.0)
                await trio.sleep(0.003)
        snapshots = chat.leader.raft.snapshots
        base = snapshots.newest.base
        header = decode_header(next(iter(read_blocks(snapshots.store.open(base)))))
        assert (header.applied_index, header.applied_term) == (base.index, base.term)


@pytest.mark.long
async def test_a_snapshot_that_fails_leaves_no_file_and_is_tried_again_after_a_pause(
    tmp_path, virtual_clock, monkeypatch
):
    async with chatting(tmp_path, 1, **OFTEN) as chat:
        node, tried = chat.leader, []
        finish = SnapshotWriter.finish

        def finish_in_time(writer, check):
            tried.append(trio.current_time())
            if len(tried) < 4:
                raise DiskFull(Path("snapshot"), 1, OSError(errno.ENOSPC, "No space left on device"))
            return finish(writer, check)

        monkeypatch.setattr(SnapshotWriter, "finish", finish_in_time)
        chat.cluster.machines[1].disk_delay_s = 0.5
        await chat.send_many(node, "a", 50)
        await trio.sleep(1.0)
        assert files(chat.cluster, node) == []
        await trio.sleep(40.0)
        assert [round(later - earlier) for earlier, later in pairwise(tried)] == [11, 11, 11]
        now = node.statistics().snapshots
        assert (now.failed, now.taken, now.entries_since) == (3, 1, 0)
        assert now.last_seconds == pytest.approx(1.0)


@pytest.mark.long
@pytest.mark.usefixtures("everywhere")
async def test_a_long_log_is_applied_again_in_chunks_and_reads_wait_for_its_end(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1) as chat:
        count = 2 * DEFAULT_LIMITS.max_apply_entries + 100
        async with trio.open_nursery() as nursery:
            for number in range(count):
                nursery.start_soon(chat.send, chat.leader, f"{number}", 30.0)
        await chat.cluster.stop(1)
        chat.cluster.machines[1].database.unlink()
        chat.cluster.machines[1].disk_delay_s = 0.05  # so that the read comes while entries are still being applied
        node = await chat.cluster.start(1)
        assert len(await chat.texts(node, timeout_s=10.0)) == count
        assert node.statistics().machine.batches >= 3


# --- sent ------------------------------------------------------------------------------------------------------------


@pytest.mark.long
@pytest.mark.usefixtures("everywhere")
async def test_a_lagging_node_installs_a_snapshot_that_survives_a_power_loss(tmp_path, virtual_clock):
    async with chatting(tmp_path, **OFTEN) as chat:
        cluster, away = chat.cluster, chat.followers[0]
        await cluster.stop(away)
        sent = await chat.send_many(chat.leader, "a", 100)
        node = await cluster.start(away)
        await cluster.settled()
        assert node.statistics().applier.restored == 1
        await cluster.crash(away)
        node = await cluster.start(away)
        await cluster.settled()
        assert len(set(cluster.digests().values())) == 1
        assert await chat.texts(node) == sent


@pytest.mark.long
@pytest.mark.parametrize(("later_entries", "is_renewed"), [(1, False), (8, True)])
async def test_transfer_repeats_nothing_and_renews_only_an_old_snapshot(
    later_entries, is_renewed, tmp_path, virtual_clock
):
    limits = Limits(snapshot_chunk_bytes=90, max_log_memory_bytes=600)
    async with chatting(tmp_path, limits=limits, keep_entries=0) as chat:
        away = chat.followers[0]
        await download(chat.cluster.nodes[away])
        await chat.cluster.stop(away)
        await write_nothing(chat.leader, 3)
        await download(chat.leader)
        await write_nothing(chat.leader, later_entries)

        node = await chat.cluster.start(away)
        with trio.fail_after(2.0):
            while not node.statistics().transfers.received_chunks:
                await trio.sleep(0.01)
        await trio.sleep(0.05)  # too short for a timer between the chunks

        snapshots = chat.leader.statistics().snapshots
        assert snapshots.taken == 1 + is_renewed
        assert node.statistics().snapshots.newest_index == snapshots.newest_index
        assert node.statistics().transfers.received_bytes == snapshots.newest_bytes
        assert len(files(chat.cluster, node)) == 1


@pytest.mark.long
async def test_a_member_without_space_for_a_snapshot_does_not_keep_the_log_of_the_leader(tmp_path, virtual_clock):
    async with chatting(tmp_path, tick_ms=50, limits=Limits(transfer_stalled_s=3.0), **OFTEN) as chat:
        cluster, leader, away = chat.cluster, chat.leader, chat.followers[0]
        await cluster.stop(away)
        await chat.send_many(leader, "a", 100)
        cluster.machines[away].disk.capacity_bytes = 0
        node = await cluster.start(away)
        while leader.statistics().raft.peers[away].state != "snapshot":
            await trio.sleep(0.1)
        before = leader.statistics().raft
        await chat.send_many(leader, "b", 50)
        await trio.sleep(5.0)
        assert leader.statistics().raft.peers[away].state == "snapshot"
        assert leader.statistics().raft.first_index > before.last_index
        cluster.machines[away].disk.capacity_bytes = None
        await cluster.settled()
        assert await chat.texts(node) == await chat.texts(leader)


@pytest.mark.long
async def test_no_snapshot_is_taken_while_one_is_sent(tmp_path, virtual_clock):
    """It would take the place of the one that is being sent."""
    async with chatting(tmp_path, **OFTEN) as chat:
        cluster, leader = chat.cluster, chat.leader
        away, _ = await stop_one_behind_a_snapshot(chat, CHUNK_BYTES // DEFAULT_LIMITS.max_queued_chunks)
        taken = leader.statistics().snapshots.taken
        cluster.network.extra_latency_s[cluster.machines[away].host] = 0.05
        node = await cluster.start(away)
        while not leader.statistics().transfers.sent_chunks:
            await trio.sleep(0.01)
        while not node.statistics().applier.restored:
            assert leader.statistics().snapshots.taken == taken
            await chat.send_many(leader, f"{trio.current_time()} ", 10)
            await trio.sleep(0.1)
        await trio.sleep(2 * DEFAULT_LIMITS.transfer_active_s)
        assert leader.statistics().snapshots.taken > taken
        assert leader.statistics().snapshots.lost == 0
        assert len(files(cluster, node)) == 1


async def test_chunks_that_arrive_faster_than_a_disk_stores_them_are_dropped(tmp_path, virtual_clock):
    """The leader sends them again."""
    async with chatting(tmp_path, 1) as chat:
        chat.cluster.machines[1].disk_delay_s = 0.1
        for _ in range(100):
            chat.leader.raft.transfers.store_chunk(StoreChunk(Base(1000, 1), 0, b"a", 9))
        await trio.sleep(20.0)
        assert chat.leader.statistics().transfers.received_chunks == DEFAULT_LIMITS.max_queued_chunks


@pytest.mark.long
async def test_a_slow_member_is_served_from_the_log_which_is_shortened_all_the_same(tmp_path, virtual_clock):
    """It is always further behind than ``keep_entries``, and takes what it is sent: it needs no snapshot."""
    async with chatting(
        tmp_path, limits=Limits(max_in_flight_appends=64), snapshot_entries=160, keep_entries=5
    ) as chat:
        leader, slow = chat.leader, chat.followers[0]
        chat.cluster.machines[slow].disk_delay_s = 0.06
        unsent = 0
        for number in range(10):
            await chat.send_many(leader, f"{number}-", 100)
            raft = leader.statistics().raft
            unsent = max(unsent, raft.last_index - raft.peers[slow].next)
        assert unsent > 5, "the test wants one that is behind"
        after = leader.statistics()
        assert after.snapshots.taken > 4
        assert after.transfers.sent_chunks == 0
        assert after.raft.last_index - after.raft.first_index < 3 * 160


@pytest.mark.long
async def test_a_member_that_is_cut_off_does_not_keep_many_bytes_of_the_log(tmp_path, virtual_clock):
    async with chatting(tmp_path, snapshot_entries=100_000, snapshot_bytes=20_000, keep_entries=5) as chat:
        chat.cluster.isolate(chat.followers[0])
        for number in range(100):
            await chat.send(chat.leader, f"{number} {'x' * 1000}")
        raft = chat.leader.statistics().raft
        assert raft.last_index - raft.first_index < 60


async def test_the_entries_that_are_kept_before_a_snapshot_are_limited_in_bytes(tmp_path, virtual_clock):
    limits = Limits(max_log_memory_bytes=5000)
    async with chatting(tmp_path, 1, limits=limits, snapshot_bytes=10_000, keep_entries=1000) as chat:
        for number in range(30):
            await chat.send(chat.leader, f"{number}".ljust(1000, "x"))
        await chat.leader.raft.snapshotter.take()
        raft = chat.leader.statistics().raft
        assert 5 <= raft.last_index - raft.first_index < 10


@pytest.mark.long
async def test_a_snapshot_that_is_done_after_a_newer_one_was_received_is_not_the_newest(
    tmp_path, virtual_clock, monkeypatch
):
    """The request that waited for the older snapshot gets the newer one. An isolated node takes a snapshot only
    while a member runs an earlier release."""
    monkeypatch.setattr("telegraft.impl.node.comparison.rounds.Comparisons.is_possible", False)
    async with chatting(tmp_path, **SELDOM) as chat:
        cluster = chat.cluster
        away, _ = await stop_one_behind_a_snapshot(chat)
        cluster.isolate(away)
        node = await cluster.start(away)
        with trio.fail_after(1.0):
            while not node.status().applied_index:
                await trio.sleep(0.01)
        written, received = trio.Event(), trio.Event()
        work = node.raft.run_blocking

        class PausesAfterWriting(InlineRunner):
            async def __call__(self, function, /, *arguments):
                result = await work(function, *arguments)
                if function.__name__ == "_write" and not written.is_set():
                    written.set()
                    await received.wait()
                    await trio.sleep(1.0)
                return result

        monkeypatch.setattr(node.raft.snapshotter.alone.verifier, "run_blocking", PausesAfterWriting())
        async with trio.open_nursery() as nursery:
            got = []

            async def take():
                got.append((await node.raft.snapshotter.take()).base.index)

            nursery.start_soon(take)
            await written.wait()
            cluster.heal()
            await cluster.settled()
            received.set()
        newest = chat.leader.statistics().snapshots.newest_index
        assert got == [node.statistics().snapshots.newest_index] == [newest]
        assert (await download(node, fresh=False))[0] == newest


@pytest.mark.long
async def test_a_node_recovers_from_a_power_loss_between_a_received_snapshot_and_its_log_reset(
    tmp_path, virtual_clock, monkeypatch
):
    """A leader that was cut off has a long tail that nobody else has. The snapshot that it gets ends within that; the
    power goes when it is complete, and the database with it. What was committed counts, not the tail."""
    async with chatting(tmp_path, **OFTEN) as chat:
        cluster, old = chat.cluster, chat.leader
        await chat.send_many(old, "c", 60)
        await cluster.settled()
        assert old.statistics().raft.first_index > 1
        others = set(chat.followers)
        cluster.isolate(chat.leader_id)
        async with trio.open_nursery() as nursery:
            for number in range(200):
                nursery.start_soon(fails_cleanly, chat, old, f"x{number}")
                await trio.sleep(0.0001)  # concurrent writes would share an entry
        new = await cluster.leader(among=others)
        await chat.send_many(new, "a", 60)
        assert new.statistics().raft.first_index > old.status().commit_index + 1
        assert new.status().last_index < old.status().last_index
        complete = trio.Event()
        store = SnapshotStore.store

        def store_and_say(self, *chunk):
            progress = store(self, *chunk)
            if progress.complete:
                complete.set()
                cluster.machines[chat.leader_id].disk_delay_s = 60.0
            return progress

        monkeypatch.setattr(SnapshotStore, "store", store_and_say)
        cluster.heal()
        with trio.fail_after(5.0):
            await complete.wait()
        await cluster.crash(chat.leader_id)
        for file in cluster.machines[chat.leader_id].database_dir.glob("chat.db*"):
            file.unlink()
        cluster.machines[chat.leader_id].disk_delay_s = 0.0
        await cluster.start(chat.leader_id)
        await cluster.settled()
        assert len(set(cluster.digests().values())) == 1


# --- damaged ---------------------------------------------------------------------------------------------------------


@pytest.mark.long
@pytest.mark.parametrize("written_since", [0, 20])
async def test_a_damaged_snapshot_is_replaced_as_soon_as_a_member_needs_it(written_since, tmp_path, virtual_clock):
    """Also when nothing was written since, and the new one ends at the same entry."""
    async with chatting(tmp_path, **SELDOM) as chat:
        cluster, leader = chat.cluster, chat.leader
        away, _ = await stop_one_behind_a_snapshot(chat)
        await chat.send_many(leader, "b", written_since)
        leader.raft.snapshots.store._verified.clear()  # as after a start
        leader.raft.alarms.on_change.append(lambda: pytest.fail("a quorum can confirm another snapshot"))
        damage(cluster, leader)
        node = await cluster.start(away)
        await cluster.settled(within_s=3.0)
        assert node.statistics().applier.restored == 1
        snapshots = leader.statistics().snapshots
        assert (snapshots.lost, snapshots.taken, snapshots.newest_index) == (1, 2, leader.status().applied_index)
        assert len(set(cluster.digests().values())) == 1


@pytest.mark.long
async def test_lost_snapshot_on_a_full_disk_is_tried_once_after_each_pause(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1, limits=Limits(snapshot_pause_s=1.0)) as chat:
        node = chat.leader
        disk = chat.cluster.machines[1].disk
        await download(node)
        disk.put(node.raft.snapshots.newest.path, None)
        disk.capacity_bytes = disk.used_bytes
        with pytest.raises(NotDone):
            await download(node, fresh=False)

        await trio.sleep(2.5)
        snapshots = node.statistics().snapshots
        assert snapshots.failed == 4, "for the backup, at once, and after two pauses"
        assert (snapshots.lost, snapshots.newest_index, snapshots.newest_bytes) == (1, 0, 0)

        disk.capacity_bytes = None
        await trio.sleep(1.0)
        assert node.statistics().snapshots.newest_index == node.status().applied_index


@pytest.mark.long
async def test_a_snapshot_is_verified_for_each_member_and_each_restarted_transfer(tmp_path, virtual_clock):
    async with chatting(tmp_path, **SELDOM) as chat:
        cluster, leader = chat.cluster, chat.leader
        away, content = await stop_one_behind_a_snapshot(chat)
        assert len(content) > 3 * CHUNK_BYTES
        damage(cluster, leader)  # it was whole when it was read for the backup
        cluster.machines[chat.leader_id].disk_delay_s = 0.02
        node = await cluster.start(away)
        with trio.fail_after(3.0):
            while not node.statistics().transfers.received_chunks:
                await trio.sleep(0.001)
        assert leader.statistics().snapshots.lost == 1
        damage(cluster, leader)  # the new one, half-way: it arrives, is refused at its end, and starts over
        await cluster.settled(within_s=6.0)
        assert node.statistics().applier.restored == 1
        assert leader.statistics().snapshots.lost == 2
        assert len(set(cluster.digests().values())) == 1


@pytest.mark.long
async def test_a_snapshot_of_one_chunk_is_read_through_again_when_it_was_refused(tmp_path, virtual_clock, monkeypatch):
    """It is damaged between the moment when it was read through and that when it is sent."""
    async with chatting(tmp_path, **SELDOM) as chat:
        cluster, leader = chat.cluster, chat.leader
        away, content = await stop_one_behind_a_snapshot(chat, 1024 * 1024)
        verify = SnapshotStore._verify

        def verify_and_damage(store, path, reverify):
            verify(store, path, reverify)
            monkeypatch.undo()
            damage(cluster, leader)

        monkeypatch.setattr(SnapshotStore, "_verify", verify_and_damage)
        node = await cluster.start(away)
        await cluster.settled(within_s=6.0)
        assert len(content) < leader.statistics().transfers.sent_bytes < 3 * len(content)
        assert leader.statistics().snapshots.lost == 1
        assert node.statistics().applier.restored == 1


@pytest.mark.long
@pytest.mark.usefixtures("everywhere")
async def test_a_node_stops_when_it_reads_a_damaged_text_and_mends_its_state_at_the_next_start(tmp_path, virtual_clock):
    """The text is none any more, which SQLite does not see."""
    async with chatting(tmp_path, 1, **OFTEN) as chat:
        cluster = chat.cluster
        sent = await chat.send_many(chat.leader, "a", 60)
        await cluster.stop(1)
        with closing(sqlite3.connect(cluster.machines[1].database)) as database, database:
            database.execute("UPDATE messages SET text = CAST(x'ff' AS TEXT) WHERE seq = 5")
        lasting = cluster.nursery

        async def start_and_read():
            async with trio.open_nursery() as cluster.nursery:
                await cluster.start(1)
                node = await cluster.leader()
                await chat.texts(node)

        with pytest.raises(ExceptionGroup) as raised:
            await start_and_read()
        assert raised.group_contains(sqlite3.OperationalError, match="Could not decode")
        cluster.nursery = lasting
        await cluster.start(1)
        assert await chat.texts(await cluster.leader()) == sent


async def test_entries_that_are_applied_while_a_snapshot_is_finished_are_counted_once(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1) as chat:
        raft, snapshotter = chat.leader.raft, chat.leader.raft.snapshotter
        snapshot = await snapshotter.take()

        def finish_snapshot(*_):  # runs after the state has changed, and before the snapshotter is told
            raft.snapshots._set_newest(snapshot)

        raft.on_applied.append(finish_snapshot)
        await chat.send(chat.leader, "one")
        assert snapshotter.statistics().entries_since == raft.applier.applied_index - snapshot.base.index == 1
