"""What was deleted leaves the files of all nodes in time, whether anybody writes or not."""

from dataclasses import replace

import pytest
import trio

from telegraft.dev.sizes import sampled
from telegraft.harness.simulation.chat.databases import FULL
from telegraft.harness.simulation.cluster.machines import SIMULATED_LIMITS
from telegraft.impl.chat.commands import CHUNK_BYTES, ForgetTexts, RemoveFiles, Send, SendAbout
from telegraft.impl.chat.node import maintenance
from telegraft.impl.chat.node.maintenance import HOUR_MS
from telegraft.impl.chat.node.tests.sole_voter import INDEXED_S, sole_voter
from telegraft.impl.chat.node.tests.uploads import send_file
from telegraft.impl.chat.tests.erased_words import leave_stale_copies, marker, markers_in_index
from telegraft.impl.node.disk import eraser
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.scripted_cluster import (
    ask,
    until,
)
from telegraft.impl.storage.errors import DiskFull

pytestmark = pytest.mark.long

LIMIT_H = 16


def kept(cluster, words, *, with_database=False):
    """The files of log, snapshots and database, of all nodes, that have these words."""
    found = []
    for node_id, node in cluster.nodes.items():
        disk, folder = cluster.machines[node_id].disk, node.config.data_dir
        names = [name for name in disk.list_directory(folder) if name.endswith(".segment")]
        if "snapshots" in disk.list_directory(folder):
            names += [f"snapshots/{name}" for name in disk.list_directory(folder / "snapshots")]
        found += [folder / name for name in names if words in disk.read_file(folder / name)]
        if with_database:
            database = cluster.machines[node_id].database
            found += [
                file
                for file in database.parent.glob(f"{database.name}*")
                if file.is_file() and words in file.read_bytes()
            ]
    return found


async def pass_time(cluster, hours):
    """Hours pass while nobody writes, and each node looks at its log as often as it would."""
    for _ in range(hours):
        for node_id in cluster.nodes:
            cluster.machines[node_id].suspended_ms += HOUR_MS
        await trio.sleep(0.01)
        for node in cluster.nodes.values():
            await node._erasure.erase_once()
            await node._erasure.scrub_database()
        await trio.sleep(0.1)


async def deleted(chat, text):
    """Send a message, delete it, and say something else."""
    posted = await ask(chat.leader, Send(chat.user, chat.chat, "t-send", text))
    await chat.leader.raft.applier.between_batches(maintenance.try_commit)  # so that the text reaches a file
    await ask(chat.leader, SendAbout(chat.user, chat.chat, "t-delete", "delete", posted.seq, ""))
    await chat.send(chat.leader, "nothing")
    await chat.cluster.settled()


@sampled("in the node")
@pytest.mark.usefixtures("everywhere")
async def test_in_a_quiet_cluster_a_deleted_text_is_gone_in_time(tmp_path, virtual_clock):
    async with chatting(tmp_path, erase_hours=LIMIT_H) as chat:
        await deleted(chat, "a secret")
        await pass_time(chat.cluster, LIMIT_H // 4)
        assert len(kept(chat.cluster, b"a secret")) == 3
        await pass_time(chat.cluster, LIMIT_H - LIMIT_H // 4)
        assert kept(chat.cluster, b"a secret", with_database=True) == []
        taken = [node.statistics().snapshots.taken for node in chat.cluster.nodes.values()]
        await pass_time(chat.cluster, LIMIT_H)  # then there is nothing left to do
        assert [node.statistics().snapshots.taken for node in chat.cluster.nodes.values()] == taken == [1, 1, 1]
        assert await chat.texts(chat.leader) == ["", "2 ", "nothing"]


@sampled("apart")
@pytest.mark.usefixtures("everywhere")
async def test_names_and_bytes_of_deleted_files_leave_every_file_of_every_node_in_time(tmp_path, virtual_clock):
    limits = replace(SIMULATED_LIMITS, search_index_period_s=0.05)  # an hour takes 0.1 s here
    async with chatting(tmp_path, 2, limits=limits, erase_hours=LIMIT_H) as chat:
        sent = {}
        for fate in ("deleted", "removed", "kept"):
            sent[fate] = await send_file(chat, marker(fate), f"{fate} bytes".encode() * (CHUNK_BYTES // 10))
        await pass_time(chat.cluster, LIMIT_H // 2)  # which puts them into snapshots
        assert any("snapshots" in file.parts for file in kept(chat.cluster, b"deleted bytes"))
        databases = [machine.database for machine in chat.cluster.machines.values() if machine.process]
        await until(lambda: all(marker("deleted") in markers_in_index(database) for database in databases))

        await ask(chat.leader, SendAbout(chat.user, chat.chat, "t-delete", "delete", sent["deleted"].seq, ""))
        await ask(chat.leader, RemoveFiles(chat.user, (sent["removed"].file_id,)))
        await chat.cluster.settled()
        await pass_time(chat.cluster, LIMIT_H)

        for words in (b"deleted bytes", b"removed bytes", marker("deleted").encode()):
            assert kept(chat.cluster, words, with_database=True) == []
        assert set(databases) <= set(kept(chat.cluster, b"kept bytes", with_database=True))
        for database in databases:
            assert markers_in_index(database) == {marker("removed"), marker("kept")}


async def test_a_deleted_text_is_gone_in_time_with_occasional_writes_and_restarts(tmp_path, virtual_clock):
    async with chatting(tmp_path, erase_hours=LIMIT_H) as chat:
        await deleted(chat, "a secret")
        for hour in range(LIMIT_H):
            await pass_time(chat.cluster, 1)
            await chat.send(await chat.cluster.leader(), f"at {hour}")
            if hour == 5:
                node_id = chat.followers[0]
                await chat.cluster.stop(node_id)
                await chat.cluster.start(node_id)
        await chat.cluster.settled()
        assert kept(chat.cluster, b"a secret") == []
        assert len(await chat.texts(await chat.cluster.leader())) == 3 + LIMIT_H
        assert max(node.statistics().persistence.log.segments for node in chat.cluster.nodes.values()) <= 2


async def test_a_node_that_restarts_within_every_hour_erases_in_time(tmp_path, virtual_clock, monkeypatch):
    monkeypatch.setattr(eraser, "FIRST_ERASURE_S", 2.0)
    async with chatting(tmp_path, 1, erase_hours=LIMIT_H) as chat:
        await deleted(chat, "a secret")
        for _ in range(LIMIT_H):
            await chat.cluster.stop(1)
            chat.cluster.machines[1].clock_ahead_ms += HOUR_MS
            await chat.cluster.start(1)
            await trio.sleep(3)
        assert kept(chat.cluster, b"a secret") == []


async def test_a_clock_that_was_ahead_does_not_delay_erasure(tmp_path, virtual_clock):
    async with chatting(tmp_path, erase_hours=LIMIT_H) as chat:
        await chat.cluster.set_clocks(1000 * HOUR_MS)
        await chat.send(chat.leader, "from the future")
        await chat.cluster.set_clocks(0)
        await deleted(chat, "a secret")
        await pass_time(chat.cluster, LIMIT_H)
        assert kept(chat.cluster, b"a secret") == []


async def test_downtime_counts_toward_erasure_after_a_clock_correction(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1, erase_hours=LIMIT_H) as chat:
        await chat.cluster.set_clocks(1000 * HOUR_MS)
        await chat.send(chat.leader, "from the future")
        await chat.cluster.set_clocks(0)
        await deleted(chat, "a secret")

        await chat.cluster.stop(1)
        await chat.cluster.set_clocks(LIMIT_H * HOUR_MS)
        node = await chat.cluster.start(1)
        for _ in range(4):
            await trio.sleep(1)
            await node._erasure.erase_once()
        assert kept(chat.cluster, b"a secret") == []


async def test_without_a_limit_everything_stays_until_the_log_is_long(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1, erase_hours=0) as chat:
        await deleted(chat, "a secret")
        with trio.move_on_after(10):
            await chat.leader._erasure.run()
        assert trio.current_time() < 10  # it ends at once
        assert kept(chat.cluster, b"a secret")


async def test_log_continues_in_the_old_segment_on_a_full_disk(tmp_path, virtual_clock, monkeypatch):
    async with chatting(tmp_path, 1, erase_hours=LIMIT_H) as chat:
        await deleted(chat, "a secret")
        wal = chat.leader.raft.persistence._wal

        def has_no_room():
            raise DiskFull(tmp_path, 1, OSError())

        with monkeypatch.context() as patch:
            patch.setattr(wal, "begin_file", has_no_room)
            await pass_time(chat.cluster, LIMIT_H)
        assert kept(chat.cluster, b"a secret")
        await pass_time(chat.cluster, LIMIT_H)
        assert kept(chat.cluster, b"a secret") == []
        assert await chat.texts(chat.leader) == ["", "2 ", "nothing"]


async def test_a_log_that_is_empty_already_does_not_keep_the_file(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1, erase_hours=LIMIT_H, keep_entries=0) as chat:
        await deleted(chat, "a secret")
        await chat.leader.raft.snapshotter.take()
        await pass_time(chat.cluster, 2)
        assert kept(chat.cluster, b"a secret") == []


async def test_an_election_after_the_compaction_does_not_keep_the_file(tmp_path, virtual_clock):
    async with chatting(tmp_path, erase_hours=LIMIT_H) as chat:
        await deleted(chat, "a secret")
        await pass_time(chat.cluster, LIMIT_H * 6 // 16)
        assert not any(node.raft.driver.core.log.bytes_between(1, 10**6) for node in chat.cluster.nodes.values())
        await chat.leader.raft.transfer(0, timeout_s=5.0)  # the new leader's no-op joins the text in its segment
        await chat.cluster.settled()
        await pass_time(chat.cluster, LIMIT_H - LIMIT_H * 6 // 16)
        assert kept(chat.cluster, b"a secret") == []


async def test_a_node_that_has_not_reached_its_snapshot_again_erases_later(tmp_path, virtual_clock):
    async with chatting(tmp_path, erase_hours=LIMIT_H) as chat:
        cluster, node_id = chat.cluster, chat.followers[0]
        await deleted(chat, "a secret")
        await cluster.stop(node_id)
        database = cluster.machines[node_id].database.read_bytes()
        node = await cluster.start(node_id)
        await chat.send(chat.leader, "later")
        await cluster.settled()
        snapshot = await node.raft.snapshotter.take()
        await cluster.stop(node_id)
        cluster.machines[node_id].database.write_bytes(database)  # as after a power loss
        cluster.isolate(node_id)
        node = await cluster.start(node_id)
        await pass_time(cluster, LIMIT_H)
        assert node.status().applied_index < snapshot.base.index
        cluster.heal()
        await cluster.settled()
        await pass_time(cluster, LIMIT_H)
        assert kept(cluster, b"a secret") == []


ERASE_S = 4.0
KEPT_S = ERASE_S * 3 / 8
"""The time for which an entry stays in the log, for members that are away."""


async def indexed_and_forgotten(machine, chat):
    word = await machine.post()
    await machine.assert_indexed(word)
    await chat.cluster.commit(ForgetTexts(chat.user, chat.user, 0))
    return word


@sampled("in the node", "apart-restart")
@pytest.mark.usefixtures("everywhere")
@pytest.mark.parametrize("disturbance", ["nothing", "writes", "restart", "clock set back"])
async def test_background_tasks_erase_a_text_in_time_and_keep_recent_entries(disturbance, tmp_path, virtual_clock):
    async with sole_voter(tmp_path, max_erase_s=ERASE_S, scrub_step_pages=30) as (machine, chat):
        word = await indexed_and_forgotten(machine, chat)
        deleted_s = trio.current_time()
        written_s = {machine.node.status().last_index: deleted_s}
        if disturbance == "restart":
            await machine.stop()
            leave_stale_copies(machine.database, word)
            await chat.cluster.start(1)
        elif disturbance == "clock set back":
            machine.clock_ahead_ms = -HOUR_MS
            written_s.clear()  # the age of the entries is then unknown

        for step in range(1, 13):
            await trio.sleep_until(deleted_s + step * ERASE_S / 12)
            recent = [index for index, time_s in written_s.items() if trio.current_time() - time_s < KEPT_S - 0.02]
            assert all(index > machine.raft.driver.core.log.base.index for index in recent)
            if disturbance == "writes":
                await machine.post()
                written_s[machine.node.status().last_index] = trio.current_time()

        assert kept(chat.cluster, word.encode(), with_database=True) == []
        assert word not in markers_in_index(machine.database)
        if disturbance == "nothing":
            await machine.assert_idle(ERASE_S / 2)


@pytest.mark.parametrize("hours", [0, 2])
async def test_words_that_expired_while_the_node_was_down_leave_its_index_at_once(hours, tmp_path, virtual_clock):
    async with sole_voter(tmp_path, {"erase_hours": hours}, search_index_batch=1) as (machine, chat):
        word = await indexed_and_forgotten(machine, chat)
        await trio.sleep(INDEXED_S)
        for minutes, is_kept in ((20, True), (100, hours == 0)):
            await machine.stop()
            machine.suspended_ms += minutes * 60_000
            await chat.cluster.start(1)
            await trio.sleep(INDEXED_S)
            assert (word in markers_in_index(machine.database)) == is_kept


@pytest.mark.parametrize("error", [FULL, "SQLITE_IOERR_WRITE"])
async def test_a_failed_pass_over_the_database_is_repeated(error, tmp_path, virtual_clock):
    async with sole_voter(tmp_path, max_erase_s=ERASE_S, checkpoint_bytes=2**30) as (machine, chat):
        with machine.failing("db.state.copy", error, limit=1000) as failing:
            word = await indexed_and_forgotten(machine, chat)
            await until(lambda: failing.errors, 10 * ERASE_S)
        await trio.sleep(KEPT_S + ERASE_S / 4)
        assert kept(chat.cluster, word.encode(), with_database=True) == []
