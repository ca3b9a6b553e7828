"""Replicas find a damaged state, keep it from spreading, and rebuild it."""

from contextlib import closing
from dataclasses import replace
from itertools import count

import pytest
import trio

from telegraft.dev.sizes import sized
from telegraft.harness.simulation.cluster.machines import DATA_DIR, SIMULATED_LIMITS
from telegraft.impl.chat.search_index import SearchQuery
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.node.comparison.rounds import MIN_PEER_TIMEOUT_S
from telegraft.impl.node.disk.state_marker import MARKER_FILE
from telegraft.impl.node.integrity.tests.state_damage import TEXT, alter, flip, rebuilt, send_and_commit
from telegraft.impl.node.service import NotDone
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.scripted_cluster import (
    until,
)

OFTEN = {"snapshot_entries": 6, "keep_entries": 0}


async def is_backup_confirmed(node):
    async with node.backup(fresh=True, timeout_s=10) as reader:
        assert TEXT.encode() in await reader.read(0, reader.view.size_bytes)
        return reader.view.is_confirmed


@pytest.mark.long
@pytest.mark.parametrize(("tree", "mask"), [("messages", 8), ("messages", 0x80), ("answers_by_scope", 8)])
async def test_bit_flipped_under_a_running_leader_makes_it_resign_and_rebuild(tmp_path, virtual_clock, tree, mask):
    async with chatting(tmp_path) as chat:
        await send_and_commit(chat)
        flip(chat.cluster.machines[chat.leader_id].database, tree, mask=mask)
        chat.cluster.machines[chat.leader_id].disk_delay_s = 0.1

        view = await chat.leader.compare()
        assert view.verdict == "different"
        assert view.members == dict.fromkeys(chat.followers, "confirmed") | {chat.leader_id: "diverged"}
        with pytest.raises(NotDone, match="out of service"):
            await chat.texts(chat.leader, consistency="stale")

        await rebuilt(chat.leader)
        assert chat.leader.status().role == "follower"
        assert await chat.texts(chat.leader) == [TEXT]
        assert (await chat.leader.compare()).verdict == "equal"


@pytest.mark.long
@pytest.mark.parametrize("chat_process", ["none", "separate"])
async def test_periodic_comparison_repairs_state_and_search_index_under_writes(tmp_path, virtual_clock, chat_process):
    async with chatting(tmp_path, chat_process=chat_process) as chat:
        await send_and_commit(chat)
        odd = chat.cluster.nodes[chat.followers[0]]
        machine = chat.cluster.machines[chat.followers[0]]
        alter(chat.cluster, machine.node_id)
        machine.disk_delay_s = 0.03
        await until(lambda: odd.status().alarms)
        for number in range(12):
            await chat.send(chat.leader, f"more {number}")
            await trio.sleep(0.05)

        await rebuilt(odd)
        assert await chat.texts(odd) == await chat.texts(chat.leader)
        assert (await odd.search(SearchQuery(chat.user, frozenset({"1000"}), 2**62, 5), timeout_s=3)).items
        assert b"pay 9000" in (machine.database_dir / "set-aside/db-1/chat.db").read_bytes()


@pytest.mark.long
async def test_node_that_diverges_repeatedly_keeps_two_copies(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        machine = chat.cluster.machines[chat.followers[0]]
        for times in (1, 2, 3):
            alter(chat.cluster, machine.node_id, "DELETE FROM open_chats")
            await chat.leader.compare()
            await rebuilt(machine.process.node, times)
        assert len([*machine.database_dir.glob("set-aside/*/*")]) == 2
        assert machine.disk.list_directory(DATA_DIR / "snapshots.fetched") == []


@pytest.mark.long
async def test_dispute_replaces_nothing_until_the_third_node_returns(tmp_path, virtual_clock):
    async with chatting(tmp_path, **OFTEN) as chat:
        cluster = chat.cluster
        lagging, other = chat.followers
        await send_and_commit(chat)
        await cluster.stop(lagging)
        await chat.send_many(chat.leader, "before", 3)
        assert await is_backup_confirmed(chat.leader)
        confirmed = chat.leader.raft.snapshots.newest
        alter(cluster, chat.leader_id)
        await chat.send_many(chat.leader, "after", 8)

        await until(lambda: all("state-disputed" in node.status().alarms for node in cluster.nodes.values()))
        with pytest.raises(NotDone, match="differs from that of its peers"):
            await is_backup_confirmed(chat.leader)
        assert chat.leader.raft.snapshots.newest == confirmed
        assert not [*tmp_path.glob("*/*set-aside")]

        await cluster.stop(other)
        returned = await cluster.start(lagging)
        await cluster.settled()
        assert returned.statistics().applier.restored == 1
        assert (await chat.texts(returned))[0] == TEXT

        await cluster.start(other)
        await rebuilt(chat.leader)
        await until(lambda: not returned.status().alarms)
        assert (await chat.texts(chat.leader))[0] == TEXT


@pytest.mark.long
async def test_power_loss_at_each_disk_operation_of_a_rebuild_ends_in_a_rebuilt_state(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        await send_and_commit(chat)
        cluster = chat.cluster
        machine = cluster.machines[chat.followers[0]]
        marked = 0
        for step in count(step=sized(3, 1)):
            seen = count()
            alter(cluster, machine.node_id)
            machine.disk.observe = lambda *_, seen=seen, step=step: next(seen) == step and machine.power_off()
            await chat.leader.compare()
            await trio.sleep(0.3)
            if machine.process is not None:
                break

            machine.disk.observe = None
            is_marked = MARKER_FILE in machine.disk.list_directory(DATA_DIR)
            marked += is_marked
            node = await cluster.start(machine.node_id)
            assert ("state-diverged" in node.status().alarms) == is_marked
            await until(lambda node=node: node.status().comparison and not node.status().alarms)
            assert await chat.texts(node) == [TEXT]
        assert marked > sized(1, 5)


@pytest.mark.long
@pytest.mark.parametrize("tree", ["messages", "answers_by_scope"])
async def test_single_node_repairs_a_small_database_before_it_serves(tmp_path, virtual_clock, tree):
    async with chatting(tmp_path, 1, limits=replace(SIMULATED_LIMITS, startup_check_bytes=2**20)) as chat:
        await send_and_commit(chat)
        for is_damaged in (False, True):
            await chat.cluster.stop(1)
            if is_damaged:
                flip(chat.cluster.machines[1].database, tree)
            node = await chat.cluster.start(1)
            await chat.send(node, TEXT)  # a retry, which needs the stored response
            assert await chat.texts(node) == [TEXT]
            assert bool([*tmp_path.glob("*/*set-aside")]) == is_damaged
            assert node.statistics().startup_rebuilds == is_damaged
        assert not await is_backup_confirmed(node)
        assert (await node.compare()).verdict == "unknown"


@pytest.mark.long
@pytest.mark.parametrize("is_damaged", [False, True])
async def test_a_database_without_applied_entries_is_checked_too(tmp_path, virtual_clock, is_damaged):
    async with chatting(tmp_path, 1, limits=replace(SIMULATED_LIMITS, startup_check_bytes=2**20)) as chat:
        origin = chat.leader.raft.machine.origin
        await chat.cluster.stop(1)
        database = chat.cluster.machines[1].database
        database.unlink()
        with closing(ChatStateMachine.open(database, origin)) as empty:
            empty.database.conn.execute("UPDATE progress SET time_ms = ?", (is_damaged,))
            empty.database.conn.commit()

        node = await chat.cluster.start(1)
        assert node.statistics().startup_rebuilds == is_damaged


@pytest.mark.long
@pytest.mark.parametrize("offset", [20, 300], ids=["header", "body"])
async def test_node_with_a_damaged_snapshot_and_database_serves_only_after_its_rebuild(tmp_path, virtual_clock, offset):
    async with chatting(tmp_path, limits=replace(SIMULATED_LIMITS, startup_check_bytes=2**20), keep_entries=0) as chat:
        await send_and_commit(chat)
        machine = chat.cluster.machines[chat.followers[0]]
        snapshot = await machine.process.node.raft.snapshotter.take()
        await trio.sleep(0.1)
        await chat.cluster.stop(machine.node_id)
        machine.disk.flip_bit(snapshot.path, offset, 0)
        flip(machine.database)

        node = await chat.cluster.start(machine.node_id)
        assert node.status().refuses_reads == "state-diverged"
        await until(lambda: not node.status().alarms)
        assert any(b"pay 9000" in file.read_bytes() for file in machine.database_dir.glob("set-aside/*/chat.db"))
        assert await chat.texts(node) == [TEXT]


@pytest.mark.long
@pytest.mark.parametrize(
    ("exports_s", "busy_s", "longest_s"),
    [
        ([0] + [9000] * 4, 300, 300),
        ([9000, 0], 5, 5),
        ([10] * 5, 500, 2000),
        ([10] * 5 + [9000], 500, 2000),
        ([9000] * 5, 3600, 3600),
    ],
)
async def test_long_pause_needs_five_slow_rounds_and_is_bounded(tmp_path, virtual_clock, exports_s, busy_s, longest_s):
    async with chatting(tmp_path, 1) as chat:
        comparisons = chat.leader.raft.comparisons
        read = comparisons._read
        durations_s = iter(exports_s)

        async def slow_export(part):
            part.duration_s = next(durations_s)
            await read(part)

        comparisons._read = slow_export
        for _ in exports_s:
            await chat.leader.compare()
        assert round(comparisons.statistics().interval_s) == longest_s
        assert comparisons.min_pause_s <= busy_s
        assert comparisons.peer_timeout_s <= busy_s + MIN_PEER_TIMEOUT_S

        await chat.send(chat.leader, TEXT)
        assert round(comparisons.statistics().interval_s) == busy_s


@pytest.mark.long
async def test_idle_node_doubles_its_pause_until_the_next_write(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1) as chat:
        await trio.sleep(60)
        assert chat.leader.statistics().comparisons.rounds == 5  # after 5, 10, 15, 25 and 45 s
        await send_and_commit(chat)
        assert chat.leader.statistics().comparisons.rounds == 6


def delay_exports(node, delay_s):
    export = node.raft.comparisons.export

    async def delayed(part, read):
        await trio.sleep(delay_s)
        await export(part, read)

    node.raft.comparisons.export = delayed


@pytest.mark.long
async def test_leader_with_much_slower_peers_takes_snapshots(tmp_path, virtual_clock):
    async with chatting(tmp_path, snapshot_entries=12) as chat:
        for follower in chat.followers:
            delay_exports(chat.cluster.nodes[follower], 3)
        await chat.send_many(chat.leader, "more", 12)
        await until(lambda: chat.leader.statistics().snapshots.taken, within_s=30)


@pytest.mark.long
async def test_odd_node_with_much_slower_peers_is_rebuilt(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        await send_and_commit(chat)
        odd_id, other_id = chat.followers
        odd = chat.cluster.nodes[odd_id]
        delay_exports(chat.leader, 3)
        delay_exports(chat.cluster.nodes[other_id], 3)
        alter(chat.cluster, odd_id)

        await until(lambda: odd.statistics().applier.rebuilds and not odd.status().alarms, within_s=40)
        assert await chat.texts(odd) == [TEXT]
