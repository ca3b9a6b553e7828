"""The safety copies of every kind of repair are reported and then erased, unless they may still be needed."""

import sqlite3
from contextlib import AsyncExitStack, asynccontextmanager, closing, contextmanager
from dataclasses import replace
from itertools import product
from random import Random
from typing import get_args
from unittest.mock import patch

import pytest
import trio

from telegraft.dev.sizes import sampled
from telegraft.harness.simulation.cluster.machines import DATA_DIR, SIMULATED_LIMITS
from telegraft.harness.simulation.faults.file_damage import flip_last_write, snapshots_of
from telegraft.impl.chat.commands import CreateUser, RemoveFiles
from telegraft.impl.chat.node.tests.uploads import send_file
from telegraft.impl.node import alarms as alarm_kinds
from telegraft.impl.node.alarms import FOREIGN_PEER, AlarmKind
from telegraft.impl.node.comparison.rounds import COMPARISON_KIND
from telegraft.impl.node.service import ComparisonResult
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.log_damage import alarms, files_of, flip_text
from telegraft.impl.node.tests.scripted_cluster import direct, losing, until

pytestmark = pytest.mark.long

SECRET = b"payroll of the orchard"
DAY_MS = 86_400_000
LIMIT_S = 10.0
LIMITS = replace(SIMULATED_LIMITS, startup_check_bytes=2**20, comparison_period_s=1e9)
WRONG_ROW = "UPDATE messages SET text = 'wrong' WHERE text = 'early1'"
WRONG_INDEX = """
    PRAGMA writable_schema = ON;
    UPDATE sqlite_schema SET sql = replace(sql, '!=', '=') WHERE name = 'moves';
    PRAGMA writable_schema = RESET;
"""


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


@sampled("-1", "damaged_log", "state_diverged")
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


def pass_days(machine, days):
    for one in machine.cluster.machines.values():
        one.suspended_ms += days * DAY_MS


def has_copy(machine):
    return any(name.startswith(("set-aside/log-1/log", "set-aside/db-1/chat")) for name in files_of(machine))


async def has_copy_after(machine, days):
    pass_days(machine, days)
    await trio.sleep(0.5)
    await machine.call(machine.raft.copies.erase_expired)
    return has_copy(machine)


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


# --- every outcome of a verification ---------------------------------------------------------------------------------


@contextmanager
def after_each_call(component, name, change):
    """Pass each result of an async method through ``change``, which must be called at least once."""
    method = getattr(component, name)
    results = []

    async def changed(*arguments, **options):
        results.append(await method(*arguments, **options))
        return await change(results[-1])

    with patch.object(component, name, changed):
        yield
    assert results, f"the node has not called {name}"


async def write(machine):
    """Make the state newer than every snapshot."""
    name = f"user{machine.node.status().last_index}"
    await machine.cluster.commit(CreateUser(name, name))
    await machine.cluster.settled()


@pytest.mark.parametrize("voters", [1, 3])
async def test_copy_stays_unless_the_comparison_confirms_the_state(tmp_path, virtual_clock, voters):
    async with repaired(tmp_path, voters) as machine:
        for result in [None, *sorted(set(get_args(ComparisonResult)) - {"confirmed", "alone"})]:

            async def conclude(part, result=result):
                return result and replace(part, result=result)

            with after_each_call(machine.raft.comparisons, "compare", conclude):
                assert await has_copy_after(machine, days=12), result
        assert not await has_copy_after(machine, days=0)


@asynccontextmanager
async def no_comparison(machine):
    async def find_no_leader(**_):
        return None

    with patch.object(machine.raft.comparisons, "compare", find_no_leader):
        yield


async def has_copy_while(machine, obstacle):
    async with obstacle(machine):
        return await has_copy_after(machine, days=12)


@asynccontextmanager
async def full_disk(machine):
    with machine.without_space():
        yield


@asynccontextmanager
async def abandoned_snapshot(machine):
    async def abandon(*_):
        return None

    with patch.object(machine.raft.snapshotter.alone, "take", abandon):
        yield


@asynccontextmanager
async def snapshot_being_sent(machine):
    with patch.object(machine.raft.snapshotter.transfers, "receivers", lambda: {9}):
        yield


@asynccontextmanager
async def snapshot_changed(machine, change):
    """Change the snapshot's file once the node has chosen it."""

    async def strike(snapshot):
        change(snapshot)
        return snapshot

    with after_each_call(machine.raft.snapshotter, "cover", strike):
        yield


def flipped_at(share):
    def flipped(machine):
        def flip(snapshot):
            machine.disk.flip_bit(snapshot.path, int(share * (snapshot.size_bytes - 1)), 0)

        return snapshot_changed(machine, flip)

    return flipped


def removed_snapshot(machine):
    return snapshot_changed(machine, lambda snapshot: machine.disk.remove_tree(snapshot.path))


@pytest.mark.parametrize("older", ["no snapshot", "snapshot and whole log", "snapshot and shortened log"])
async def test_copy_of_a_sole_voter_stays_until_it_can_take_a_snapshot(tmp_path, virtual_clock, older):
    async with repaired(tmp_path, 1, unreadable_database, keep_entries=0 if "shortened" in older else 1000) as machine:
        if older != "no snapshot":
            await machine.call(machine.raft.snapshotter.take)
        await write(machine)
        assert (machine.raft.snapshots.newest is None) == (older == "no snapshot")
        assert (machine.raft.driver.core.log.base.index > 0) == ("shortened" in older)

        for obstacle in (full_disk, abandoned_snapshot, snapshot_being_sent):
            assert await has_copy_while(machine, obstacle), obstacle
        assert not await has_copy_after(machine, days=0)
        assert machine.raft.snapshots.newest_index == machine.node.status().applied_index


@sampled("1")
@pytest.mark.parametrize("voters", [1, 3])
async def test_copy_stays_until_a_snapshot_has_been_read_back_whole(tmp_path, virtual_clock, voters):
    async with repaired(tmp_path, voters, keep_entries=0) as machine:
        for obstacle in (snapshot_being_sent, removed_snapshot, flipped_at(0), flipped_at(0.5), flipped_at(1)):
            await write(machine)
            snapshot = await machine.call(machine.raft.snapshotter.take)
            assert await machine.call(machine.raft.snapshots.is_intact, snapshot)  # which must not be remembered
            assert await has_copy_while(machine, obstacle), obstacle
            await trio.sleep(2)
        assert not await has_copy_after(machine, days=0)


async def test_copy_stays_while_a_lost_snapshot_cannot_be_replaced(tmp_path, virtual_clock):
    async with repaired(tmp_path, 3, keep_entries=0) as machine:
        snapshot = await machine.call(machine.raft.snapshotter.take)
        machine.disk.remove_tree(snapshot.path)
        for _ in range(2):  # the first check finds the loss
            assert await has_copy_while(machine, full_disk)
        await trio.sleep(3)
        assert not await has_copy_after(machine, days=0)


async def test_copy_stays_if_a_sole_voter_has_a_wrong_state_and_a_full_disk(tmp_path, virtual_clock):
    async with repaired(tmp_path) as machine:
        await machine.call(machine.raft.snapshotter.take)
        await write(machine)
        change_live_state(machine)
        assert await has_copy_while(machine, full_disk)


async def test_copy_stays_if_only_an_index_is_wrong(tmp_path, virtual_clock):
    async with repaired(tmp_path, 3) as machine:
        await trio.sleep(2)
        await machine.call(machine.raft.snapshotter.take)  # which has no indexes, so only a full comparison can tell
        state = machine.process.state_machine
        state.commit()
        state.database.conn.executescript(WRONG_INDEX)
        assert await has_copy_after(machine, days=12)


async def raise_alarm(machine, undo):
    machine.raft.alarms.activate(FOREIGN_PEER, "any alarm")
    undo.callback(machine.raft.alarms.clear, FOREIGN_PEER)


async def lose_the_leader(machine, undo):
    undo.push_async_callback(machine.cluster.settled)
    undo.enter_context(machine.isolated())
    await until(lambda: not machine.node.status().leader_id)


async def mark_for_keeping(machine, undo):
    machine.disk.put(DATA_DIR / "set-aside/log-1/keep", b"")
    undo.push_async_callback(until, lambda: machine.node.status().safety_copies[0].expires)
    undo.callback(machine.disk.remove_tree, DATA_DIR / "set-aside/log-1/keep")


async def repair_again(machine, undo):
    await snapshot_damaged_while_running(machine)


@pytest.mark.parametrize(
    ("voters", "events"), [(1, [raise_alarm, mark_for_keeping, repair_again]), (3, [raise_alarm, lose_the_leader])]
)
async def test_copy_stays_if_a_condition_ends_during_the_verification(tmp_path, virtual_clock, voters, events):
    async with repaired(tmp_path, voters, keep_entries=0) as machine:
        raft = machine.raft
        await machine.call(raft.snapshotter.take)
        steps = [(raft.comparisons, "compare"), (raft.snapshotter, "cover"), (raft.snapshots, "is_intact")]
        for (component, name), event in product(steps, events):
            await write(machine)
            async with AsyncExitStack() as undo:
                due = [event]

                async def strike(result, due=due, undo=undo):
                    if due:
                        await due.pop()(machine, undo)
                    return result

                with after_each_call(component, name, strike):
                    assert await has_copy_after(machine, days=12), (name, event)
            assert await has_copy_while(machine, no_comparison), "a verification is never reused"
        assert not await has_copy_after(machine, days=0)


async def test_alarm_during_the_comparison_prevents_the_snapshot(tmp_path, virtual_clock):
    async with repaired(tmp_path) as machine, AsyncExitStack() as undo:

        async def strike(part):
            await raise_alarm(machine, undo)
            return part

        with after_each_call(machine.raft.comparisons, "compare", strike):
            assert await has_copy_after(machine, days=12)
        assert machine.raft.snapshotter.statistics().taken == 0


async def test_every_alarm_keeps_the_copy(tmp_path, virtual_clock):
    async with repaired(tmp_path) as machine:
        for kind in vars(alarm_kinds).values():
            if isinstance(kind, AlarmKind):
                pass_days(machine, 12)
                machine.raft.alarms.activate(kind, "any alarm")
                await machine.call(machine.raft.copies.erase_expired)
                assert has_copy(machine), kind
                machine.raft.alarms.clear(kind)
        assert not await has_copy_after(machine, days=0)


async def test_each_copy_ages_from_its_first_check_in_good_health(tmp_path, virtual_clock):
    async with repaired(tmp_path, 3) as machine:
        await snapshot_damaged_while_running(machine)
        for event in (raise_alarm, lose_the_leader):
            async with AsyncExitStack() as undo:
                await event(machine, undo)
                assert await has_copy_after(machine, days=0)

        assert not await has_copy_after(machine, days=12)
        for days, names in [(0, ["set-aside/snapshot-1"]), (11, ["set-aside/snapshot-1"]), (1, [])]:
            await has_copy_after(machine, days)
            assert [copy.name for copy in machine.node.status().safety_copies] == names


# --- what the node keeps and lists -----------------------------------------------------------------------------------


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
