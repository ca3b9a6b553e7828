"""On a low disk, nodes free the space of removed files, and report the quota that is in effect."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
import trio

from telegraft.harness.simulation.faults.file_damage import snapshots_of
from telegraft.impl.chat.commands import CHUNK_BYTES, CancelUpload, DeleteChat, ForgetTexts, PutChunk, RemoveFiles
from telegraft.impl.chat.node import log_shortener
from telegraft.impl.chat.node.file_quota import RESERVED_BYTES
from telegraft.impl.chat.node.node import FILE_QUOTA_KIND
from telegraft.impl.chat.node.tests.uploads import begin, send_file
from telegraft.impl.chat.recovery import replayed
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.scripted_cluster import ScriptedMachine, losing, until

pytestmark = pytest.mark.long

DATA = b"t" * 4 * CHUNK_BYTES
PLENTY_BYTES = 2**40
QUIET_S = 5


@pytest.fixture(autouse=True)
def disks(monkeypatch):
    """The free space of all disks, unless ``by_node`` has another."""
    disks = SimpleNamespace(free_bytes=PLENTY_BYTES, by_node={})
    usual = ScriptedMachine._environment

    def environment(machine, process):
        return replace(
            usual(machine, process), free_bytes=lambda _: disks.by_node.get(machine.node_id, disks.free_bytes)
        )

    monkeypatch.setattr(ScriptedMachine, "_environment", environment)
    monkeypatch.setattr(log_shortener, "MIN_FREED_BYTES", CHUNK_BYTES // 2)
    return disks


def held_bytes(node):
    return node.raft.snapshotter.statistics().newest_bytes + node.raft.persistence.statistics().log.bytes


def taken(chat):
    return [node.raft.snapshotter.statistics().taken for node in chat.cluster.nodes.values()]


async def freed(chat):
    """Wait until no node has more of the file than the chunk in its current segment."""
    await until(lambda: max(map(held_bytes, chat.cluster.nodes.values())) < 2 * CHUNK_BYTES)


async def send_and_remove(chat, name="a"):
    sent = await send_file(chat, name, DATA)
    await chat.cluster.commit(RemoveFiles(chat.user, (sent.file_id,)))


async def send_and_delete_chat(chat):
    await send_file(chat, "a", DATA)
    await chat.cluster.commit(DeleteChat(chat.user, chat.chat))


async def send_and_erase_messages(chat):
    await send_file(chat, "a", DATA)
    await chat.cluster.commit(ForgetTexts(chat.user, chat.user, 0))


async def abandon_upload(chat):
    file_id = (await begin(chat, "a", len(DATA))).file_id
    for number in range(3):
        await chat.cluster.commit(PutChunk(chat.user, chat.chat, file_id, number, DATA[:CHUNK_BYTES]))
    await chat.cluster.commit(CancelUpload(chat.user, chat.chat, file_id))


@pytest.mark.parametrize(
    ("count", "lose_file"),
    [(3, send_and_remove), (1, send_and_delete_chat), (1, send_and_erase_messages), (1, abandon_upload)],
)
async def test_each_node_frees_a_removed_file_with_one_snapshot_once_its_disk_is_low(
    tmp_path, virtual_clock, disks, count, lose_file
):
    async with chatting(tmp_path, count) as chat:
        await lose_file(chat)
        await trio.sleep(QUIET_S)
        assert taken(chat) == [0] * count

        disks.free_bytes = RESERVED_BYTES
        await freed(chat)
        for number in range(QUIET_S):
            await chat.cluster.commit(CancelUpload(chat.user, chat.chat, number))
            await trio.sleep(1)
        assert taken(chat) == [1] * count


async def test_restarted_node_frees_a_file_in_its_snapshot_without_a_write(tmp_path, virtual_clock, disks):
    async with chatting(tmp_path, 1) as chat:
        sent = await send_file(chat, "a", DATA)
        await chat.cluster.machines[1].backup()
        await chat.cluster.commit(RemoveFiles(chat.user, (sent.file_id,)))
        await chat.cluster.stop(1)

        disks.free_bytes = RESERVED_BYTES
        await chat.cluster.start(1)
        await freed(chat)
        assert taken(chat) == [1]


async def test_log_before_a_snapshot_is_freed_without_another(tmp_path, virtual_clock, disks):
    async with chatting(tmp_path, 1) as chat:
        await send_and_remove(chat)
        await chat.cluster.machines[1].backup()
        await chat.post()
        assert held_bytes(chat.leader) > len(DATA)

        disks.free_bytes = RESERVED_BYTES
        await freed(chat)
        assert taken(chat) == [1]


async def test_old_snapshot_is_removed_when_its_backup_ends(tmp_path, virtual_clock, disks):
    async with chatting(tmp_path, 1) as chat:
        disk = chat.cluster.machines[1].disk
        sent = await send_file(chat, "a", DATA)
        async with chat.leader.backup(fresh=True, timeout_s=10):
            await chat.cluster.commit(RemoveFiles(chat.user, (sent.file_id,)))
            disks.free_bytes = RESERVED_BYTES
            await freed(chat)
            await trio.sleep(QUIET_S)
            assert len(snapshots_of(disk)) == 2
        await until(lambda: len(snapshots_of(disk)) == 1)


async def test_messages_and_stored_files_cause_no_snapshot(tmp_path, virtual_clock, disks):
    async with chatting(tmp_path, 1) as chat:

        async def write(name):
            await send_file(chat, name, DATA)
            for _ in range(20):
                await chat.post("tea " * 900)

        await write("in the snapshot")
        await chat.cluster.machines[1].backup()
        await write("in the log")
        await chat.cluster.stop(1)

        disks.free_bytes = RESERVED_BYTES
        await chat.cluster.start(1)
        await trio.sleep(QUIET_S)
        assert taken(chat) == [0]


async def test_snapshot_waits_until_the_replay_of_a_sole_voter_fits(tmp_path, virtual_clock, disks):
    async with chatting(tmp_path, 1) as chat:
        await send_and_remove(chat)
        disks.free_bytes = len(DATA) // 2
        await trio.sleep(QUIET_S)
        assert taken(chat) == [0]

        disks.free_bytes = 2 * len(DATA)
        await freed(chat)


async def test_disk_that_is_low_only_during_a_snapshot_causes_no_other(tmp_path, virtual_clock, disks):
    async with chatting(tmp_path, 1) as chat:
        await send_and_remove(chat)
        async with chat.leader.raft.snapshotter.attempts.lock:
            disks.free_bytes = RESERVED_BYTES
            await trio.sleep(QUIET_S)
            disks.free_bytes = PLENTY_BYTES
        await trio.sleep(QUIET_S)
        assert taken(chat) == [0]


async def test_failing_snapshot_is_retried_ever_more_rarely(tmp_path, virtual_clock, disks, monkeypatch):
    attempts = []

    async def fail(index):
        attempts.append(index)

    async with chatting(tmp_path, 1) as chat:
        await send_and_remove(chat)
        monkeypatch.setattr(chat.leader.raft.snapshotter, "cover", fail)
        disks.free_bytes = RESERVED_BYTES
        await trio.sleep(6 * chat.leader.raft.limits.snapshot_pause_s)
        assert len(attempts) == 3


async def test_replay_keeps_no_removed_file(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1) as chat:
        await send_and_remove(chat)
        raft = chat.leader.raft
        index = raft.applier.applied_index
        with replayed(raft.machine.origin, None, await raft.log_reader.read(1, index), index) as copy:
            assert copy.database["file_chunks"].count == 0


@pytest.mark.parametrize("options", [{}, {"chat_process": "child"}], ids=["node", "child"])
async def test_free_pages_of_the_database_count_as_room_until_they_are_used(tmp_path, virtual_clock, disks, options):
    async with chatting(tmp_path, 1, **options) as chat:
        await send_and_remove(chat)
        disks.free_bytes = RESERVED_BYTES + 4 * len(DATA)
        await freed(chat)
        assert chat.leader.statistics().effective_file_quota_bytes > 1.2 * len(DATA)

        await chat.cluster.stop(1)
        node = await chat.cluster.start(1)
        assert node.statistics().effective_file_quota_bytes > 1.2 * len(DATA)
        await send_file(chat, "b", DATA)
        await until(lambda: node.raft.machine.reusable_bytes < CHUNK_BYTES)


async def test_follower_reports_the_leaders_quota_or_else_its_own(tmp_path, virtual_clock, disks):
    async with chatting(tmp_path, 2) as chat:
        follower = chat.cluster.machines[chat.followers[0]]
        disks.by_node = {chat.leader_id: RESERVED_BYTES + 4000, follower.node_id: RESERVED_BYTES + 8000}
        headers = {"Telegraft-User": str(chat.user)}

        async def quotas(query=""):
            usage = (await follower.http("GET", f"/v1/files/usage{query}", headers=headers)).json()
            return usage["quota_bytes"], usage["effective_quota_bytes"]

        assert await quotas() == (2**31, 1000)
        assert await quotas("?consistency=stale") == (2**31, 2000)
        metrics = (await follower.http("GET", "/metrics")).text
        assert 'telegraft_server_file_effective_quota_bytes{group="0"} 2000' in metrics

        path = f"/v1/chats/{chat.chat}/uploads/a"
        refusal = await follower.http("PUT", path, headers=headers, content=bytes(1001))
        assert "from 2,147,483,648 to 1,000 bytes" in refusal.json()["detail"]

        follower.route = losing(FILE_QUOTA_KIND)
        assert await quotas() == (2**31, 2000)
        assert (await follower.http("PUT", path, headers=headers, content=bytes(1000))).status_code == 201
