"""Snapshots of complete nodes in virtual time: taken while clients write, sent to members, backed up, and damaged.

Whatever is damaged, nobody is kept waiting for it: the node says that it has lost a snapshot, takes another one of the
state that it has, and serves that.
"""

from __future__ import annotations

import errno
import sqlite3
from contextlib import closing, suppress
from itertools import count, pairwise
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
import trio.testing
from msgspec.structs import replace

from impl.chat.store.snapshots import decode_header, read_blocks
from impl.node.node import BLOCKING_THREADS
from impl.node.service import NotDone, OutcomeUnknown
from impl.node.snapshots import BACKUP_ATTEMPTS
from impl.node.tests.chatting import OFTEN, chatting, open_chat
from impl.node.tests.inline_workers import InlineRunner, InlineWorker
from impl.node.tests.scripted_cluster import ScriptedCluster
from impl.raft.events import StoreChunk
from impl.raft.messages import Base
from impl.runtime.limits import DEFAULT_LIMITS, Limits
from impl.storage.errors import DiskFull, StorageFailed
from impl.storage.initialization import SNAPSHOTS_FOLDER
from impl.storage.snapshots import SnapshotStore, SnapshotWriter

SELDOM = {**OFTEN, "snapshot_entries": 100_000}
"""Settings under which a node takes a snapshot when it must, and else none."""

CHUNK_BYTES = 700
"""Of a snapshot that is sent: few enough for a small one to travel in many."""


async def download(node, *, fresh=True):
    """A backup, as it comes: where it ends, and its bytes."""
    async with node.backup(fresh=fresh, timeout_s=3.0) as reader:
        content = b""
        while chunk := await reader.read(len(content), 1000):
            content += chunk
        assert len(content) == reader.view.size_bytes
        return reader.view.index, content


def damage(cluster, node):
    """Flip a bit in the middle of the newest snapshot of a node."""
    newest = node.raft.snapshotter.newest
    cluster.machines[node.config.node_id].disk.flip_bit(newest.path, newest.size_bytes // 2, 3)


def files(cluster, node):
    """Of the snapshots of a node, complete or not."""
    return cluster.machines[node.config.node_id].disk.list_directory(node.config.data_dir / SNAPSHOTS_FOLDER)


async def fails_cleanly(chat, node, text):
    with pytest.raises((NotDone, OutcomeUnknown)):
        await chat.send(node, text, timeout_s=0.1)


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


@pytest.mark.long
async def test_the_larger_the_state_the_fewer_snapshots(tmp_path, virtual_clock):
    """All snapshots together hold less than twice the bytes of the entries; else it would be ten times as many."""
    settings = {"snapshot_entries": 5, "snapshot_bytes": 20_000, "keep_entries": 5}
    async with chatting(tmp_path, 1, **settings) as chat:
        written, newest = 0, None
        for number in range(100):
            await chat.send(chat.leader, f"{number}".ljust(1000, "x"))
            await trio.sleep(0.1)
            if chat.leader.raft.snapshotter.newest != newest:
                newest = chat.leader.raft.snapshotter.newest
                written += newest.size_bytes
        assert newest.size_bytes > 60_000
        assert 100_000 < written < 200_000


@pytest.mark.long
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
        snapshots = chat.leader.raft.snapshotter
        base = snapshots.newest.base
        header = decode_header(next(iter(read_blocks(snapshots._store.open(base)))))
        assert (header.applied_index, header.applied_term) == (base.index, base.term)


@pytest.mark.long
async def test_snapshots_and_compaction_follow_the_configured_limits(tmp_path, virtual_clock):
    """Since the last snapshot, also if the node was started in between."""
    async with chatting(tmp_path, 1, snapshot_entries=40, keep_entries=5) as chat:
        cluster, node = chat.cluster, chat.leader
        before = node.status().applied_index
        for newest_index in (40, 80):
            await chat.send_many(node, f"{newest_index}-", newest_index - 1 - before)
            await trio.sleep(1.0)
            assert node.statistics().snapshots.newest_index == newest_index - 40
            await chat.send(node, f"{newest_index}")
            await trio.sleep(1.0)
            assert node.statistics().snapshots.newest_index == newest_index
            assert node.statistics().raft.first_index == newest_index - 5 + 1
            await chat.send_many(node, f"{newest_index}+", 9)
            assert node.statistics().snapshots.entries_since == 9
            await cluster.stop(1)
            node = await cluster.start(1)
            await cluster.leader()
            await cluster.settled()
            assert node.statistics().snapshots.entries_since == 10, "and the first entry of another term"
            before = node.status().applied_index
        assert len(files(cluster, node)) == 1
        assert node.statistics().machine.open_snapshots == 0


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
async def test_a_node_without_its_database_makes_it_anew_from_snapshot_and_log(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1, **OFTEN) as chat:
        sent = await chat.send_many(chat.leader, "a", 100)
        assert chat.leader.statistics().raft.first_index > 50
        await chat.cluster.stop(1)
        for file in chat.cluster.machines[1].database_dir.glob("chat.db*"):
            file.unlink()
        await chat.cluster.start(1)
        assert await chat.texts(await chat.cluster.leader()) == sent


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
        away, _ = await stop_one_behind_a_snapshot(chat)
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
    async with chatting(tmp_path, snapshot_entries=160, keep_entries=5) as chat:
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
async def test_a_restart_does_not_postpone_a_snapshot(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1, snapshot_bytes=10_000) as chat:
        for number in range(4):
            await chat.send(await chat.cluster.leader(), f"{number}".ljust(3000, "x"))
            await trio.sleep(0.1)
            await chat.cluster.stop(1)
            await chat.cluster.start(1)
        assert chat.cluster.nodes[1].statistics().snapshots.newest_index


@pytest.mark.long
async def test_a_snapshot_that_is_done_after_a_newer_one_was_received_is_not_the_newest(
    tmp_path, virtual_clock, monkeypatch
):
    """The request that waited for the older snapshot gets the newer one. An isolated node takes a snapshot only
    while a member runs an earlier release."""
    monkeypatch.setattr("impl.node.integrity.comparison.Comparisons.is_possible", False)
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

        monkeypatch.setattr(node.raft.snapshotter._verifier, "run_blocking", PausesAfterWriting())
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


# --- backed up -------------------------------------------------------------------------------------------------------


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
        with pytest.raises(NotDone, match="in time"):  # not an old one instead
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
            with pytest.raises(NotDone, match="could not take a snapshot"):
                await download(chat.leader)
        assert chat.leader.statistics().snapshots.failed == 1
        assert (await download(chat.leader))[0] == chat.leader.status().applied_index


# --- damaged ---------------------------------------------------------------------------------------------------------


@pytest.mark.long
@pytest.mark.parametrize("written_since", [0, 20])
async def test_a_damaged_snapshot_is_replaced_as_soon_as_a_member_needs_it(written_since, tmp_path, virtual_clock):
    """Also when nothing was written since, and the new one ends at the same entry."""
    async with chatting(tmp_path, **SELDOM) as chat:
        cluster, leader = chat.cluster, chat.leader
        away, _ = await stop_one_behind_a_snapshot(chat)
        await chat.send_many(leader, "b", written_since)
        leader.raft.snapshotter._store._verified.clear()  # as after a start
        damage(cluster, leader)
        node = await cluster.start(away)
        await cluster.settled(within_s=3.0)
        assert node.statistics().applier.restored == 1
        snapshots = leader.statistics().snapshots
        assert (snapshots.lost, snapshots.taken, snapshots.newest_index) == (1, 2, leader.status().applied_index)
        assert len(set(cluster.digests().values())) == 1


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
    assert raised.group_contains(StorageFailed, match="The node stops")


async def test_entries_that_are_applied_while_a_snapshot_is_finished_are_counted_once(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1) as chat:
        raft, snapshotter = chat.leader.raft, chat.leader.raft.snapshotter
        snapshot = await snapshotter.take()

        def finish_snapshot(*_):  # runs after the state has changed, and before the snapshotter is told
            snapshotter._set_newest(snapshot)

        raft.on_applied.append(finish_snapshot)
        await chat.send(chat.leader, "one")
        assert snapshotter.statistics().entries_since == raft.applier.applied_index - snapshot.base.index == 1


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
    is_disk_nearly_full, tmp_path, virtual_clock, monkeypatch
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
            monkeypatch.setattr("shutil.disk_usage", lambda _: SimpleNamespace(free=0))
            with pytest.raises(NotDone, match="could not take a snapshot"):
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
        with pytest.raises(NotDone, match="could not take a snapshot"):
            await download(chat.leader)
