"""Files in running clusters: the leader's quota, upgrades, retries, expiry, the purge and damage."""

import sqlite3
from contextlib import closing
from dataclasses import replace

import pytest
import trio

from telegraft.dev.sizes import sampled
from telegraft.harness.simulation.chat.databases import FULL
from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import (
    CHUNK_BYTES,
    UPLOAD_LIFETIME_MS,
    BeginUpload,
    Granted,
    PutChunk,
    ReadChunk,
    UploadBegun,
)
from telegraft.impl.chat.node import maintenance
from telegraft.impl.chat.node.file_quota import RESERVED_BYTES
from telegraft.impl.chat.node.tests.sole_voter import INDEXED_S, sole_voter
from telegraft.impl.chat.node.tests.uploads import begin, send_file
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.scripted_cluster import ScriptedMachine, ask, until

pytestmark = pytest.mark.long

MIB = 1024 * 1024

in_both_processes = pytest.mark.parametrize("options", [{}, {"chat_process": "child"}], ids=["node", "child"])


def stored_chunks(machine):
    """Count the rows of chunks in the database of a stopped node."""
    with closing(sqlite3.connect(machine.database)) as connection:
        return connection.execute("SELECT count(*) FROM file_chunks").fetchone()[0]


async def test_leader_replaces_the_callers_quota_with_its_own(tmp_path, virtual_clock):
    async with chatting(tmp_path, 2, logs_in=True, file_quota_mib=1) as chat:
        follower = chat.cluster.nodes[chat.followers[0]]
        fitting = BeginUpload(chat.user, chat.chat, "fitting", "a", MIB)
        greedy = BeginUpload(chat.user, chat.chat, "greedy", "b", 1, quota_bytes=10 * MIB)
        assert isinstance(await ask(follower, chat.signed(fitting)), UploadBegun)
        assert (await ask(follower, chat.signed(greedy))).reason == "file-quota-full"
        await chat.post()


async def test_low_disk_refuses_only_new_uploads(tmp_path, virtual_clock, monkeypatch):
    usual = ScriptedMachine._environment
    monkeypatch.setattr(ScriptedMachine, "_environment", lambda *of: replace(usual(*of), free_bytes=lambda _: free))
    free = RESERVED_BYTES + 6 * MIB
    async with chatting(tmp_path, 1) as chat:
        small = await begin(chat, "small", 3)
        assert isinstance(await begin(chat, "first", MIB), UploadBegun)
        assert (await begin(chat, "second", MIB)).reason == "file-quota-full"  # the first will need its space

        free = RESERVED_BYTES // 2
        assert (await begin(chat, "third", 1)).reason == "file-quota-full"
        assert (await send_file(chat, "small", b"tea")).file_id == small.file_id
        await chat.post()

        free = 2 * RESERVED_BYTES
        assert isinstance(await begin(chat, "fourth", MIB), UploadBegun)


async def test_chunk_is_stored_although_its_leader_crashes(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        file_id = (await begin(chat, "a", 3)).file_id
        follower = chat.cluster.nodes[chat.followers[0]]
        before = chat.leader.status().last_index

        async def crash_after_proposal():
            while chat.leader.status().last_index == before:
                await trio.sleep(0.0001)
            await chat.cluster.crash(chat.leader_id)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(crash_after_proposal)
            assert isinstance(await ask(follower, PutChunk(chat.user, chat.chat, file_id, 0, b"tea"), 10.0), Granted)
        await ask(follower, commands.SendFiles(chat.user, chat.chat, "t", "", (file_id,)))
        assert (await ask(follower, ReadChunk(chat.user, chat.chat, file_id, 0))).data == b"tea"


@in_both_processes
async def test_uploads_expire_in_an_idle_cluster_without_sessions(tmp_path, virtual_clock, options):
    async with sole_voter(tmp_path, options, log_time_check_s=0.1, step_units=1) as (machine, chat):

        async def pass_hours(hours):
            for _ in range(hours):
                machine.suspended_ms += maintenance.HOUR_MS
                await trio.sleep(0.15)

        await send_file(chat, "sent", b"tea")
        for number in range(6):
            await begin(chat, f"abandoned {number}", 10)
        await pass_hours(UPLOAD_LIFETIME_MS // maintenance.HOUR_MS - 1)
        assert machine.node.statistics().machine.files == 7
        await pass_hours(2)
        statistics = machine.node.statistics().machine
        assert (statistics.files, statistics.file_bytes) == (1, 3)

        await pass_hours(2)
        assert machine.node.status().last_index == statistics.applied_index


@sampled("none-child", "restart-node", "full disk-node")
@in_both_processes
@pytest.mark.parametrize("interruption", ["none", "restart", "full disk"])
async def test_idle_node_purges_a_removed_file(tmp_path, virtual_clock, options, interruption):
    async with sole_voter(tmp_path, options, purge_step_chunks=1) as (machine, chat):
        sent = await send_file(chat, "a", bytes(8 * CHUNK_BYTES))
        await ask(machine.node, commands.RemoveFiles(chat.user, (sent.file_id,)))
        await until(lambda: not machine.raft.machine.uncommitted)

        if interruption == "restart":
            await machine.stop()
            assert stored_chunks(machine)
            await chat.cluster.start(1)
        elif interruption == "full disk":
            with machine.failing("db.state.commit", FULL) as failing:
                await until(lambda: failing.errors)

        await until(lambda: not machine.node.statistics().machine.needs_purge)
        await machine.stop()
        assert not stored_chunks(machine)
        await chat.cluster.start(1)


@in_both_processes
@pytest.mark.parametrize("damage", ["UPDATE file_chunks SET data = x'000000'", "DELETE FROM file_chunks"])
async def test_download_of_a_damaged_chunk_fails_and_has_the_database_rebuilt(tmp_path, virtual_clock, options, damage):
    async with sole_voter(tmp_path, options) as (machine, chat):
        read = ReadChunk(chat.user, chat.chat, (await send_file(chat, "a", b"tea")).file_id, 0)
        await trio.sleep(INDEXED_S)
        await machine.raft.applier.between_batches(maintenance.try_commit)
        served = machine.process.companion.server.machine if options else machine.raft.machine
        served.database.conn.executescript(damage)

        machine.may_exit = True
        assert isinstance(await machine.execute(read), Exception)
        await until(lambda: machine.process is None)
        assert (await ask(await chat.cluster.start(1), read)).data == b"tea"
