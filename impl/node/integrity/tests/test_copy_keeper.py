"""The safety copies of every kind of repair are reported and then erased, unless they may still be needed."""

import sqlite3
from contextlib import asynccontextmanager, closing
from dataclasses import replace
from random import Random

import pytest
import trio

from harness.simulation.cluster.machines import DATA_DIR, SIMULATED_LIMITS
from harness.simulation.faults.file_damage import flip_last_write, snapshots_of
from impl.chat.commands import CreateUser, RemoveFiles
from impl.chat.node.tests.uploads import send_file
from impl.node.alarms import FOREIGN_PEER
from impl.node.comparison.rounds import COMPARISON_KIND
from impl.node.tests.chatting import chatting
from impl.node.tests.log_damage import alarms, files_of, flip_text
from impl.node.tests.scripted_cluster import direct, losing, until

pytestmark = pytest.mark.long

SECRET = b"payroll of the orchard"
DAY_MS = 86_400_000
LIMIT_S = 10.0
LIMITS = replace(SIMULATED_LIMITS, startup_check_bytes=2**20, comparison_period_s=1e9)
WRONG_ROW = "UPDATE messages SET text = 'wrong' WHERE text = 'early1'"


@asynccontextmanager
async def stopped(machine):
    await machine.cluster.stop(machine.node_id)
    yield
    await machine.cluster.start(machine.node_id)
    await trio.sleep(2)


def change_database(machine, statement):
    with closing(sqlite3.connect(machine.database)) as connection:
        connection.executescript(statement)


def change_live_state(machine):
    state = machine.process.state_machine
    state.commit()
    state.database.conn.executescript(WRONG_ROW)


async def damaged_log(machine):
    async with stopped(machine):
        flip_text(machine.disk)


async def damaged_snapshot(machine):
    await machine.call(machine.raft.snapshotter.take)
    async with stopped(machine):
        machine.disk.flip_bit(snapshots_of(machine.disk)[-1], 20, 0)


async def snapshot_damaged_while_running(machine):
    snapshot = await machine.call(machine.raft.snapshotter.take)
    machine.disk.flip_bit(snapshot.path, 20, 0)
    await machine.call(machine.raft.snapshots.read, snapshot, 0, 1, reverify=True)
    await trio.sleep(2)


async def unreadable_database(machine):
    async with stopped(machine):
        machine.database.write_bytes(b"rubbish" + machine.database.read_bytes()[7:])


async def wrong_database(machine):
    async with stopped(machine):
        change_database(machine, WRONG_ROW)


async def state_diverged_while_running(machine):
    change_live_state(machine)
    await machine.call(machine.raft.snapshotter.take)
    await trio.sleep(3)


CAUSES = {
    damaged_log: "log-repair",
    damaged_snapshot: "snapshot-repair",
    snapshot_damaged_while_running: "snapshot-repair",
    unreadable_database: "state-repair",
    wrong_database: "state-repair",
    state_diverged_while_running: "state-repair",
}


def files_with_secret(cluster):
    return [name for one in cluster.machines.values() for name, content in files_of(one).items() if SECRET in content]


@pytest.mark.nightly_except("-1", "damaged_log", "state_diverged")
@pytest.mark.parametrize("voters", [1, 3])
@pytest.mark.parametrize("fault", CAUSES)
async def test_after_a_repair_a_deleted_file_leaves_every_data_directory(tmp_path, virtual_clock, fault, voters):
    async with chatting(tmp_path, voters, limits=replace(LIMITS, max_erase_s=LIMIT_S)) as chat:
        cluster = chat.cluster
        sent = await send_file(chat, "payroll", SECRET * 20)
        await chat.send_many(chat.leader, "early", 6)
        await cluster.settled()
        machine = cluster.machines[max(chat.followers, default=1)]
        await fault(machine)
        await cluster.commit(RemoveFiles(chat.user, (sent.file_id,)))
        assert any(name.startswith("set-aside/") for name in files_with_secret(cluster))

        health = (await machine.http("GET", "/v1/cluster/health")).json()
        listed = health["members"][machine.node_id - 1]["safety_copies"]
        assert listed == (await machine.http("GET", "/v1/status")).json()["safety_copies"]
        (copy,) = [copy for copy in listed if copy["cause"] == CAUSES[fault]]
        assert (health["status"], copy["expires"], copy["size_bytes"] > len(SECRET)) == ("healthy", True, True)
        sample = f'telegraft_disk_safety_copy_bytes{{cause="{copy["cause"]}"}} {copy["size_bytes"]}'
        assert sample in (await machine.http("GET", "/metrics")).text

        await trio.sleep(LIMIT_S)
        assert (files_with_secret(cluster), machine.node.status().safety_copies, alarms(cluster)) == ([], (), {})


@asynccontextmanager
async def repaired(folder, voters=1, fault=damaged_log, **options):
    """Yield a node with a safety copy, whose age has begun to count. The erasure age is 11.25 days."""
    async with chatting(folder, voters, limits=LIMITS, **options) as chat:
        await chat.send_many(chat.leader, "early", 6)
        await chat.cluster.settled()
        machine = chat.cluster.machines[max(chat.followers, default=1)]
        await fault(machine)
        assert await has_copy_after(machine, days=0)
        yield machine


async def has_copy_after(machine, days):
    for one in machine.cluster.machines.values():
        one.suspended_ms += days * DAY_MS
    await trio.sleep(0.5)
    await machine.call(machine.raft.copies.erase_expired)
    return any(name.startswith(("set-aside/log-1/log", "set-aside/db-1/chat")) for name in files_of(machine))


async def test_age_continues_across_a_restart(tmp_path, virtual_clock):
    async with repaired(tmp_path) as machine:
        assert await has_copy_after(machine, days=10)
        async with stopped(machine):
            pass
        assert await has_copy_after(machine, days=1)
        assert not await has_copy_after(machine, days=1)


@pytest.mark.parametrize("jump_days", [-400, 400])
async def test_age_ignores_a_jump_of_the_clock(tmp_path, virtual_clock, jump_days):
    async with repaired(tmp_path) as machine:
        await machine.cluster.set_clocks(jump_days * DAY_MS)
        assert await has_copy_after(machine, days=11)
        assert not await has_copy_after(machine, days=1)


async def test_date_in_the_future_is_replaced(tmp_path, virtual_clock):
    async with repaired(tmp_path) as machine:
        async with stopped(machine):
            machine.set_clock(-400 * DAY_MS)
        assert await has_copy_after(machine, days=0)
        async with stopped(machine):
            pass
        assert not await has_copy_after(machine, days=12)


async def test_later_copy_with_the_same_name_has_its_own_age(tmp_path, virtual_clock):
    async with repaired(tmp_path, 3, state_diverged_while_running) as machine:
        assert not await has_copy_after(machine, days=12)
        await machine.cluster.commit(CreateUser("t-bob", "bob"))  # or no snapshot would be due
        await machine.cluster.settled()
        await state_diverged_while_running(machine)
        assert await has_copy_after(machine, days=1)


async def test_nothing_is_erased_if_erasure_is_off(tmp_path, virtual_clock):
    async with repaired(tmp_path, erase_hours=0) as machine:
        assert await has_copy_after(machine, days=99)
        assert [copy.expires for copy in machine.node.status().safety_copies] == [False]

        machine.disk.remove_tree(DATA_DIR / "set-aside")
        await until(lambda: not machine.node.status().safety_copies)


async def test_erasure_waits_for_the_end_of_an_alarm_and_for_a_majority_but_not_for_space(tmp_path, virtual_clock):
    async with repaired(tmp_path, 3) as machine:
        machine.raft.alarms.activate(FOREIGN_PEER, "any alarm")
        assert await has_copy_after(machine, days=12)
        machine.raft.alarms.clear(FOREIGN_PEER)

        machine.route = losing(COMPARISON_KIND)
        assert await has_copy_after(machine, days=0)
        machine.route = direct
        await trio.sleep(3)

        with machine.without_space():
            assert not await has_copy_after(machine, days=0)


@pytest.mark.parametrize("voters", [1, 3])
async def test_copy_stays_if_the_state_is_wrong_and_no_alarm_shows_it_yet(tmp_path, virtual_clock, voters):
    async with repaired(tmp_path, voters) as machine:
        await trio.sleep(2)
        change_live_state(machine)
        assert await has_copy_after(machine, days=12)


async def test_copy_stays_if_the_snapshot_is_damaged_and_no_alarm_shows_it_yet(tmp_path, virtual_clock):
    async with repaired(tmp_path, 3, keep_entries=0) as machine:
        snapshot = await machine.call(machine.raft.snapshotter.take)
        machine.disk.flip_bit(snapshot.path, snapshot.size_bytes // 2, 0)
        assert await has_copy_after(machine, days=12)


async def lost_last_write(machine):
    async with stopped(machine):
        flip_last_write(machine.disk, Random(1))
    assert alarms(machine.cluster) == {1: ["log-end-lost"]}
    async with stopped(machine):
        machine.disk.flip_bit(DATA_DIR / "log.integrity", 5, 0)  # which ends the alarm


async def database_of_another_cluster(machine):
    async with stopped(machine):
        change_database(machine, "UPDATE origin SET cluster = 'another'")


@pytest.mark.parametrize("fault", [lost_last_write, database_of_another_cluster])
async def test_possible_only_copy_outlasts_its_age_and_later_repairs(tmp_path, virtual_clock, fault):
    async with repaired(tmp_path, 1, fault) as machine:
        await unreadable_database(machine)
        assert await has_copy_after(machine, days=0)
        assert await has_copy_after(machine, days=12)
        assert [copy.expires for copy in machine.node.status().safety_copies] == [False]


async def test_copies_of_operators_and_earlier_releases_are_listed_and_stay(tmp_path, virtual_clock):
    causes = dict.fromkeys(("damaged-1", "rescue", "set-aside/notes"), "operator")
    earlier = ("damaged-log-1", "chat.db.set-aside", "state.set-aside", "snapshots/snapshot-1-1.damaged")
    causes |= dict.fromkeys(earlier, "earlier-release")
    async with repaired(tmp_path) as machine:
        for name in causes:
            machine.disk.put(DATA_DIR / name, SECRET)
        assert not await has_copy_after(machine, days=12)
        listed = {
            copy.name: (copy.cause, copy.size_bytes, copy.expires) for copy in machine.node.status().safety_copies
        }
        assert listed == {name: (cause, len(SECRET), False) for name, cause in causes.items()}


async def test_start_removes_the_download_of_an_interrupted_rebuild(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1) as chat:
        machine = chat.cluster.machines[1]
        async with stopped(machine):
            machine.disk.make_directory(DATA_DIR / "snapshots.fetched")
            machine.disk.put(DATA_DIR / "snapshots.fetched" / "snapshot.part", SECRET)
        assert files_with_secret(chat.cluster) == []


async def test_further_repairs_erase_no_copy_and_do_not_fill_the_disk(tmp_path, virtual_clock):
    async with repaired(tmp_path, fault=wrong_database, erase_hours=0) as machine:
        for _ in range(3):
            await wrong_database(machine)
        assert [copy.name for copy in machine.node.status().safety_copies] == ["set-aside/db-1", "set-aside/db-2"]

        await unreadable_database(machine)
        assert files_of(machine)["set-aside/db-3/chat.db"].startswith(b"rubbish")
        assert not files_of(machine)["set-aside/db-1/chat.db"].startswith(b"rubbish")


async def test_a_loss_that_the_operator_has_cleared_does_not_return_with_the_next_repair(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1, limits=LIMITS) as chat:
        machine = chat.cluster.machines[1]
        await chat.send_many(chat.leader, "first", 2)
        async with stopped(machine):
            flip_last_write(machine.disk, Random(1))
        assert alarms(chat.cluster) == {1: ["log-end-lost"]}

        async with stopped(machine):
            machine.disk.remove_tree(DATA_DIR / "set-aside" / "log-1")
        await chat.send_many(machine.node, "early", 6)
        await damaged_log(machine)
        assert alarms(chat.cluster) == {}
