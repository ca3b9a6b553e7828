"""A snapshot that no majority confirms is verified with the node's own data before it replaces anything."""

import errno
import sqlite3
from dataclasses import replace

import pytest
import trio
from msgspec import structs

from telegraft.dev.sizes import sampled
from telegraft.harness.simulation.cluster.machines import SIMULATED_LIMITS
from telegraft.impl.chat import recovery
from telegraft.impl.node.integrity.tests.state_damage import TEXT, alter, flip, rebuilt, send_and_commit
from telegraft.impl.node.node import Node
from telegraft.impl.node.service import NotDone
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.scripted_cluster import until
from telegraft.impl.node.tests.snapshotting import damage, download, files
from telegraft.impl.storage.errors import LogDamaged, StorageFailed
from telegraft.impl.storage.snapshots import SnapshotStore, SnapshotWriter
from telegraft.impl.storage.wal import Wal

pytestmark = pytest.mark.long

LOG_ON_DISK = replace(SIMULATED_LIMITS, max_log_memory_bytes=1000)


async def take_first_snapshot(chat):
    """Leave ``TEXT`` in a snapshot and further messages in the log, and return all texts."""
    await send_and_commit(chat)
    await download(chat.leader)
    later = await chat.send_many(chat.leader, "later", 12)
    await chat.leader.raft.applier.between_batches(lambda _: None)  # commits
    return [TEXT, *later]


async def texts_without_database(chat):
    await chat.cluster.stop(1)
    for file in chat.cluster.machines[1].database_dir.glob("chat.db*"):
        file.unlink()
    return await chat.texts(await chat.cluster.start(1))


def before_each_batch(monkeypatch, action):
    next_batch = recovery._next_batch

    def observed(entries):
        batch = next_batch(entries)
        if batch:
            action()
        return batch

    monkeypatch.setattr(recovery, "VERIFY_BATCH", 1)
    monkeypatch.setattr(recovery, "_next_batch", observed)


def raising(error):
    def fail(*_, **__):
        raise error

    return fail


@sampled("backup-8-none", "backup-128-separate", "periodic-8-separate", "erasure-8-none")
@pytest.mark.parametrize("chat_process", ["none", "separate"])
@pytest.mark.parametrize(("cause", "mask"), [("backup", 8), ("backup", 0x80), ("periodic", 8), ("erasure", 8)])
async def test_snapshot_of_a_sole_voter_repairs_a_flipped_bit(tmp_path, virtual_clock, cause, mask, chat_process):
    settings = {"snapshot_entries": 20, "keep_entries": 0, "chat_process": chat_process}
    async with chatting(tmp_path, 1, limits=LOG_ON_DISK, **settings) as chat:
        node = chat.leader
        sent = await take_first_snapshot(chat)
        assert node.statistics().applier.rebuilds == 0
        if cause == "periodic":
            alter(chat.cluster, 1)  # further writes would overwrite a bit in the file from SQLite's cache
            sent += await chat.send_many(node, "more", 8)
        else:
            flip(chat.cluster.machines[1].database, mask=mask)
            await (download(node) if cause == "backup" else node.raft.snapshotter.cover(node.status().applied_index))

        await rebuilt(node)
        assert await chat.texts(node) == sent
        assert [*tmp_path.glob("*/*set-aside")]
        assert not [*tmp_path.glob("*/*.verify*")]
        assert await texts_without_database(chat) == sent


async def test_rebuild_keeps_the_writes_that_arrive_during_the_replay(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1, keep_entries=0) as chat:
        node = chat.leader
        sent = await take_first_snapshot(chat)
        alter(chat.cluster, 1)
        verifier = node.raft.snapshotter.alone.verifier

        async def after_writes(function, *arguments):
            sent.extend(await chat.send_many(node, "meanwhile", 5))
            return function(*arguments)

        verifier.run_blocking = after_writes
        applied = []
        node.raft.alarms.on_change.append(lambda: applied.append(node.raft.applier.applied_index))
        index, _ = await download(node)

        await rebuilt(node)
        assert applied == [index + 5, index + 5]  # when it left service, and when it returned
        assert await chat.texts(node) == sent


@pytest.mark.parametrize("cause", ["backup", "periodic"])
async def test_sole_voter_whose_learner_is_down_verifies_its_snapshot(tmp_path, virtual_clock, cause):
    async with chatting(tmp_path, 2, snapshot_entries=20, keep_entries=0) as chat:
        node = chat.leader
        (learner,) = chat.followers
        base = node.raft.driver.core.base_at(node.status().applied_index)
        view = await node.cluster(timeout_s=1, confirm=True)
        expected = view.configuration_index, view.configuration_term
        await node.reconfigure(*expected, base.configuration.members, (chat.leader_id,), timeout_s=3)
        await chat.cluster.stop(learner)
        sent = await take_first_snapshot(chat)
        alter(chat.cluster, chat.leader_id)
        if cause == "periodic":
            sent += await chat.send_many(node, "more", 8)
        else:
            await download(node)

        await rebuilt(node)
        assert node.status().comparison.result == "alone"
        assert await chat.texts(node) == sent


async def test_backup_without_a_majority_omits_the_damage_of_the_state(tmp_path, virtual_clock):
    async with chatting(tmp_path, keep_entries=0) as chat:
        await take_first_snapshot(chat)
        before = chat.leader.raft.snapshots.newest
        chat.cluster.isolate(chat.leader_id)
        alter(chat.cluster, chat.leader_id)

        _, content = await download(chat.leader)
        assert b"later11" in content
        assert b"pay 9000" not in content
        assert chat.leader.raft.snapshots.newest == before


async def test_whole_log_is_replayed_if_the_previous_snapshot_is_damaged(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1, keep_entries=1000) as chat:
        sent = await take_first_snapshot(chat)
        damage(chat.cluster, chat.leader)
        alter(chat.cluster, 1)
        await download(chat.leader)
        await rebuilt(chat.leader)
        assert await chat.texts(chat.leader) == sent


@pytest.mark.parametrize("obstacle", ["snapshot", "log"])
@pytest.mark.parametrize("state", ["intact", "fails the check", "fails the import"])
async def test_state_that_cannot_be_replayed_must_pass_the_check_and_an_import(
    tmp_path, virtual_clock, monkeypatch, obstacle, state
):
    async with chatting(tmp_path, 1, limits=LOG_ON_DISK, keep_entries=0) as chat:
        node = chat.leader
        sent = await take_first_snapshot(chat)
        before = files(chat.cluster, node), node.statistics().raft.first_index
        if obstacle == "snapshot":
            damage(chat.cluster, node)
        else:
            monkeypatch.setattr(Wal, "read", raising(LogDamaged(tmp_path, 0, "wrong checksum")))

        if state == "intact":
            await download(node)
            monkeypatch.undo()
            assert await texts_without_database(chat) == sent
            return

        if state == "fails the check":
            alter(chat.cluster, 1, "DELETE FROM open_chats")
        else:
            monkeypatch.setattr("telegraft.impl.chat.store.snapshots._has_expired_rows", lambda *_: True)
        with pytest.raises(NotDone):
            await download(node)
        assert (files(chat.cluster, node), node.statistics().raft.first_index) == before
        assert not [*tmp_path.glob("*/*.verify*")]


@pytest.mark.parametrize(("reader", "method"), [(Wal, "read"), (SnapshotStore, "open")])
async def test_temporary_read_error_does_not_let_the_state_replace_the_log(
    tmp_path, virtual_clock, monkeypatch, reader, method
):
    async with chatting(tmp_path, 1, limits=LOG_ON_DISK, keep_entries=0) as chat:
        sent = await take_first_snapshot(chat)
        alter(chat.cluster, 1)
        error = StorageFailed("read", tmp_path, OSError(errno.EMFILE, "Too many open files"))
        monkeypatch.setattr(reader, method, raising(error))
        with pytest.raises(NotDone):
            await download(chat.leader)

        monkeypatch.undo()
        assert await texts_without_database(chat) == sent


async def test_replayed_snapshot_that_does_not_read_back_replaces_nothing(tmp_path, virtual_clock, monkeypatch):
    async with chatting(tmp_path, 1, keep_entries=0) as chat:
        sent = await take_first_snapshot(chat)
        write = SnapshotWriter.write
        monkeypatch.setattr(SnapshotWriter, "write", lambda writer, block: write(writer, block[:-1]))
        assert await chat.leader.raft.snapshotter.take() is None
        assert await texts_without_database(chat) == sent


async def test_scratch_database_without_space_fails_only_the_snapshot(tmp_path, virtual_clock, monkeypatch):
    async with chatting(tmp_path, 1, keep_entries=0) as chat:
        await take_first_snapshot(chat)
        before_each_batch(monkeypatch, raising(sqlite3.OperationalError("database or disk is full")))
        assert await chat.leader.raft.snapshotter.take() is None
        assert not [*tmp_path.glob("*/*.verify*")]

        monkeypatch.undo()
        await download(chat.leader)
        counters = chat.leader.statistics().snapshots
        assert (counters.taken, counters.failed) == (2, 1)


async def test_replay_reports_progress_for_each_entry(tmp_path, virtual_clock, monkeypatch):
    async with chatting(tmp_path, 1) as chat:
        await take_first_snapshot(chat)
        seen = set()
        before_each_batch(monkeypatch, lambda: seen.add(chat.leader.raft.snapshotter.progress_bytes))
        await download(chat.leader)
        assert len(seen) == 12


async def test_canceled_snapshot_ends_its_replay_and_leaves_no_file(tmp_path, virtual_clock, monkeypatch):
    async with chatting(tmp_path, 1) as chat:
        await take_first_snapshot(chat)
        snapshotter = chat.leader.raft.snapshotter
        scope = trio.CancelScope()
        batches = []

        async def cancel():
            scope.cancel()
            for _ in range(3):  # lets the other tasks see it
                await trio.lowlevel.cancel_shielded_checkpoint()

        snapshotter.alone.verifier.run_blocking = trio.to_thread.run_sync
        before_each_batch(monkeypatch, lambda: batches.append(trio.from_thread.run(cancel)))
        with scope:
            await snapshotter.take()

        assert len(batches) == 1
        assert (snapshotter.statistics().taken, snapshotter.statistics().failed) == (1, 0)
        assert not [*tmp_path.glob("*/*.verify*")]


@pytest.mark.parametrize("count", [1, 3])
async def test_idle_node_that_starts_without_its_snapshot_takes_another(tmp_path, virtual_clock, monkeypatch, count):
    async with chatting(tmp_path, count, keep_entries=0) as chat:
        await take_first_snapshot(chat)
        await chat.cluster.stop(chat.leader_id)
        set_up = Node._set_up_retention
        monkeypatch.setattr(
            Node, "_set_up_retention", lambda self, opened: set_up(self, structs.replace(opened, newest=None))
        )

        node = await chat.cluster.start(chat.leader_id)
        await until(lambda: node.statistics().snapshots.taken == 1, within_s=3)
        assert node.statistics().snapshots.lost == 1
