"""Files make the checks of messages neither rarer nor more costly, and damage to their own bytes is found too."""

import sqlite3
from contextlib import closing
from dataclasses import replace
from random import Random

import pytest
import trio

from telegraft.dev.sizes import sampled
from telegraft.impl.chat import recovery
from telegraft.impl.chat.commands import (
    CHUNK_BYTES,
    BeginUpload,
    Posted,
    PutChunk,
    ReadChunk,
    RemoveFiles,
    Send,
    SendFiles,
    SetNotificationLevel,
)
from telegraft.impl.chat.node.tests.sole_voter import LIMITS, TICKS, sole_voter
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store import abridged, database, snapshots
from telegraft.impl.node.integrity.tests.state_damage import TEXT, alter, flip, rebuilt, send_and_commit
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.scripted_cluster import ask, until

pytestmark = pytest.mark.long

CHUNKS = 24
FILE_BYTES = CHUNKS * CHUNK_BYTES
DATA = Random(1).randbytes(CHUNK_BYTES)
SMALL = {"startup_check_bytes": FILE_BYTES // 2, "max_compared_file_bytes": 0, "segment_bytes": 4 * CHUNK_BYTES}
PERIOD_S = 2.0
DAMAGE_CHUNK = f"UPDATE file_chunks SET data = zeroblob({CHUNK_BYTES}) WHERE number = {CHUNKS - 1}"


async def put(chat, file_id, numbers):
    for number in numbers:
        await chat.cluster.commit(PutChunk(chat.user, chat.chat, file_id, number, DATA))


async def upload(chat, chunks=CHUNKS):
    begun = await chat.cluster.commit(BeginUpload(chat.user, chat.chat, "t-begin", "photo.png", FILE_BYTES))
    await put(chat, begun.file_id, range(chunks))
    return begun.file_id


async def is_sent(chat, file_id, txn_id="t-files"):
    return isinstance(await chat.cluster.commit(SendFiles(chat.user, chat.chat, txn_id, "", (file_id,))), Posted)


async def in_log(chat):
    file_id = await upload(chat)
    assert await is_sent(chat, file_id)
    return file_id


async def in_snapshot(chat):
    await in_log(chat)
    assert await chat.leader.raft.snapshotter.take()


async def beside_a_later_table(chat):
    """A snapshot has that table's rows before the chunks."""
    await chat.cluster.commit(SetNotificationLevel(chat.user, chat.chat, "all"))
    await in_snapshot(chat)


async def across_a_snapshot(chat):
    """What the later entries do depends on which chunks the snapshot has."""
    file_id = await upload(chat, CHUNKS - 1)
    assert await chat.leader.raft.snapshotter.take()
    assert not await is_sent(chat, file_id, "t-early")
    await put(chat, file_id, [0, CHUNKS - 1, CHUNKS - 1])
    assert await is_sent(chat, file_id)


async def in_free_pages(chat):
    await chat.cluster.commit(RemoveFiles(chat.user, (await in_log(chat),)))
    machine = chat.leader.raft.machine
    await until(lambda: not machine.needs_purge)
    assert database.used_bytes(machine.database.conn) < FILE_BYTES // 2


def three_nodes(folder):
    return chatting(folder, limits=replace(LIMITS, comparison_period_s=PERIOD_S, **SMALL), **TICKS)


@pytest.mark.parametrize("store_file", [in_log, in_snapshot, beside_a_later_table, across_a_snapshot, in_free_pages])
async def test_start_finds_a_damaged_message_without_copying_files(store_file, tmp_path, virtual_clock, monkeypatch):
    copied_bytes = []
    compare = recovery._compare

    def measured(actual, copy, **options):
        copied_bytes.append(database.size_bytes(copy.database.conn))
        return compare(actual, copy, **options)

    monkeypatch.setattr(recovery, "_compare", measured)
    async with sole_voter(tmp_path, **SMALL) as (machine, chat):
        await send_and_commit(chat)
        await store_file(chat)
        await machine.stop()
        node = await chat.cluster.start(1)
        assert node.statistics().startup_rebuilds == 0
        assert node.raft.snapshotter.progress_bytes < FILE_BYTES // 2

        await machine.stop()
        flip(machine.database)
        node = await chat.cluster.start(1)
        assert node.statistics().startup_rebuilds == 1
        assert TEXT in await chat.texts(node)
    assert max(copied_bytes) < FILE_BYTES // 2


async def lengthen_log(chat, size_bytes):
    """Repeat a write, which leaves the state as it is."""
    text = "x" * 3000
    for _ in range(size_bytes // len(text)):
        await chat.cluster.commit(Send(chat.user, chat.chat, "t-repeated", text))


@pytest.mark.parametrize(("is_removed", "chat_process"), [(True, "none"), (False, "child")])
async def test_start_finds_a_damaged_message_although_files_postpone_snapshots(
    is_removed, chat_process, tmp_path, virtual_clock
):
    limit_bytes = 100_000
    options = {"snapshot_bytes": limit_bytes, "chat_process": chat_process}
    async with sole_voter(tmp_path, options, **SMALL | {"startup_check_bytes": limit_bytes}) as (machine, chat):
        await send_and_commit(chat)
        file_id = await in_log(chat)
        assert await machine.raft.snapshotter.take()
        if is_removed:
            await chat.cluster.commit(RemoveFiles(chat.user, (file_id,)))
        for _ in range(4):  # restarts do not reset the count
            await machine.stop()
            await chat.cluster.start(1)
            await lengthen_log(chat, limit_bytes * 3 // 4)
            await trio.sleep(1)

        await machine.stop()
        flip(machine.database)
        node = await chat.cluster.start(1)
        assert node.statistics().startup_rebuilds == 1


async def test_neither_chunks_nor_the_log_of_a_large_state_cause_a_snapshot(tmp_path, virtual_clock):
    async with sole_voter(tmp_path, **SMALL | {"startup_check_bytes": 20_000}) as (machine, chat):
        await in_log(chat)
        await trio.sleep(1)
        for _ in range(20):
            await chat.post("x" * 4000)
        await trio.sleep(1)
        assert machine.raft.snapshotter.statistics().taken == 0


@pytest.mark.parametrize("store_file", [in_log, in_free_pages])
async def test_opening_finds_a_damaged_page_beside_files(store_file, tmp_path, virtual_clock, monkeypatch):
    monkeypatch.setattr(database, "CHECKED_BYTES", FILE_BYTES // 2)
    async with sole_voter(tmp_path, **SMALL) as (machine, chat):
        await store_file(chat)
        origin = machine.raft.machine.origin

    with closing(database.open_database(machine.database, origin).conn) as connection:
        (page,) = connection.execute("SELECT rootpage FROM sqlite_schema WHERE name = 'messages_by_chat'").fetchone()
    content = bytearray(machine.database.read_bytes())
    content[(page - 1) * 4096] = 0xFF
    machine.database.write_bytes(content)
    with pytest.raises(database.StateDamaged):
        database.open_database(machine.database, origin)


async def test_periodic_comparisons_find_any_damage_without_exporting_files(tmp_path, virtual_clock, monkeypatch):
    monkeypatch.setattr(abridged, "SAMPLE_CHUNKS", CHUNKS // 3)
    async with three_nodes(tmp_path) as chat:
        await send_and_commit(chat)
        file_id = await in_log(chat)
        node_id = chat.followers[0]
        node = chat.cluster.nodes[node_id]
        comparisons = chat.leader.raft.comparisons
        comparisons.note_export(60.0)  # as after a snapshot of gigabytes

        rounds = comparisons.statistics().rounds
        await until(lambda: comparisons.statistics().rounds == rounds + 2, 4 * PERIOD_S)
        assert comparisons.last().result == "confirmed"
        assert comparisons.progress_bytes < CHUNK_BYTES

        alter(chat.cluster, node_id)
        await rebuilt(node)
        await chat.post()
        alter(chat.cluster, node_id, DAMAGE_CHUNK)
        await rebuilt(node, times=2)
        assert (await ask(node, ReadChunk(chat.user, chat.chat, file_id, CHUNKS - 1))).data == DATA


@sampled("none")
@pytest.mark.parametrize("chat_process", ["none", "child"])
async def test_intact_sole_voter_with_files_exports_none_between_snapshots(chat_process, tmp_path, virtual_clock):
    options = {"snapshot_entries": 30, "snapshot_bytes": FILE_BYTES, "chat_process": chat_process}
    async with sole_voter(tmp_path, options, comparison_period_s=PERIOD_S, **SMALL) as (machine, chat):
        await in_snapshot(chat)
        snapshotter = machine.raft.snapshotter
        before = snapshotter.progress_bytes
        await chat.send_many(machine.node, "m", 35)
        await trio.sleep(2 * PERIOD_S)
        assert CHUNK_BYTES < snapshotter.progress_bytes - before < FILE_BYTES // 2


async def test_sole_voter_finds_a_changed_message_although_files_postpone_its_snapshot(tmp_path, virtual_clock):
    options = {"snapshot_entries": 30, "snapshot_bytes": FILE_BYTES}
    async with sole_voter(tmp_path, options, **SMALL) as (machine, chat):
        await send_and_commit(chat)
        await in_snapshot(chat)
        alter(chat.cluster, 1)
        for _ in range(30):
            await chat.post()
        await rebuilt(machine.node)
        assert TEXT in await chat.texts(machine.node)


async def test_damaged_chunk_enters_no_export_and_the_next_snapshot_repairs_it(tmp_path, virtual_clock):
    async with sole_voter(tmp_path, **SMALL) as (machine, chat):
        file_id = await in_log(chat)
        alter(chat.cluster, 1, DAMAGE_CHUNK)
        with pytest.raises(sqlite3.DatabaseError, match="checksum"):
            machine.raft.machine.export_snapshot(len)

        assert await machine.raft.snapshotter.take()
        await rebuilt(machine.node)
        assert (await ask(machine.node, ReadChunk(chat.user, chat.chat, file_id, CHUNKS - 1))).data == DATA


async def test_export_has_small_blocks_and_no_deleted_chunks_and_an_abridged_one_is_refused(tmp_path, virtual_clock):
    async with sole_voter(tmp_path, **SMALL) as (machine, chat):
        await in_log(chat)
        state = machine.raft.machine
        assert max(map(len, state.open_snapshot().blocks())) < 2 * snapshots.BLOCK_BYTES
        with pytest.raises(snapshots.SnapshotUnusable):
            snapshots.prepare_state(database.IN_MEMORY, state.open_snapshot(sample=0).blocks(), state.origin)

        alter(chat.cluster, 1, "DELETE FROM files")
        assert state.open_snapshot().write_to(len) < CHUNK_BYTES


async def test_transactions_of_a_replay_hold_few_chunks(tmp_path, virtual_clock, monkeypatch):
    held = []
    apply = ChatStateMachine.apply

    def counted(self, entries, **options):
        held.append(len(entries))
        return apply(self, entries, **options)

    monkeypatch.setattr(ChatStateMachine, "apply", counted)
    monkeypatch.setattr(recovery, "VERIFY_BATCH_BYTES", 2 * CHUNK_BYTES)
    async with sole_voter(tmp_path, **SMALL) as (_, chat):
        await in_snapshot(chat)
    assert max(held) < CHUNKS // 2
