"""A node that may have forgotten votes, voters or entries never passes for healthy, and keeps its evidence."""

from random import Random

import pytest
import trio

from telegraft.harness.simulation.cluster.machines import DATA_DIR
from telegraft.harness.simulation.faults.file_damage import DirectoryCopy, erase_log_end, segments_of
from telegraft.impl.node.alarms import FENCED
from telegraft.impl.node.integrity.log_guard import MARK_PERIOD_S
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.log_damage import alarms, assert_repaired, flip_text
from telegraft.impl.node.tests.scripted_cluster import QUIET, until
from telegraft.impl.raft.messages import AppendEntries, Entry
from telegraft.impl.storage.repair.integrity_file import INTEGRITY_FILE
from telegraft.impl.storage.repair.log_replacement import damaged_log_folders

pytestmark = pytest.mark.long

MARKS_S = 2.5 * MARK_PERIOD_S
"""The time in which a node's progress reaches its peers' disks."""


@pytest.mark.parametrize(("loss", "is_full"), [("start", False), ("write", True)])
async def test_node_that_is_rolled_back_by_one_step_votes_again_as_a_new_incarnation(
    loss, is_full, tmp_path, virtual_clock
):
    async with chatting(tmp_path, **QUIET) as chat:
        leader, follower, _ = await chat.cluster.by_role()
        machine = follower if loss == "start" else leader
        copy = DirectoryCopy(machine, Random(1))
        if loss == "start":
            machine.restart()
        else:
            await chat.post()
        await trio.sleep(MARKS_S)
        assert machine.node.status().incarnation == machine.incarnation

        copy.restore()
        await chat.cluster.start(machine.node_id)
        machine.set_full(is_full)
        await trio.sleep(MARK_PERIOD_S)
        machine.set_full(False)
        await until(lambda: not alarms(chat.cluster))

        await chat.cluster.settled()
        assert machine.node.status().incarnation != machine.incarnation
        assert machine.raft.driver.core.configuration.voters == (1, 2, 3)
        assert len(set(chat.cluster.digests().values())) == 1


async def test_damaged_majority_commits_nothing_and_keeps_its_logs(tmp_path, virtual_clock):
    async with chatting(tmp_path, **QUIET) as chat:
        intact, *damaged = await chat.cluster.by_role()
        commit_index = intact.node.status().commit_index
        segments = {}
        for machine in damaged:
            with machine.down():
                erase_log_end(machine.disk, Random(0))
                segments[machine] = {path.name: machine.disk.read_file(path) for path in segments_of(machine.disk)}
        await intact.execute(chat.new_message())
        damaged[0].restart()
        await trio.sleep(MARKS_S)

        assert intact.node.status().commit_index == commit_index
        for machine in damaged:
            assert segments[machine] in map(machine.disk.files, damaged_log_folders(machine.disk, DATA_DIR))
            assert FENCED in machine.raft.alarms


async def grow_and_stop(chat):
    """Add two voters, write a message, and stop all nodes."""
    for node_id in (2, 3):
        await chat.cluster.join(node_id)
    await chat.send(chat.cluster.nodes[1], "late")
    await stop_all(chat.cluster)


async def stop_all(cluster):
    await trio.sleep(2 * MARK_PERIOD_S)
    for node_id in cluster.nodes:
        await cluster.crash(node_id)


async def test_initial_member_with_damage_before_the_growth_waits_for_the_added_voters(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1) as chat:
        cluster = chat.cluster
        texts = await chat.send_many(chat.leader, "early", 5)
        await grow_and_stop(chat)
        flip_text(cluster.machines[1].disk)
        for _ in range(2):
            await cluster.start(1)
            await trio.sleep(2)
            assert (cluster.leader_id(), alarms(cluster)) == (0, {1: ["fenced"]})
            await cluster.crash(1)
        for node_id in (1, 2, 3):
            await cluster.start(node_id)
        await assert_repaired(chat, [*texts, "late"])


@pytest.mark.parametrize("has_led_alone", [pytest.param(False, marks=pytest.mark.long), True])
async def test_initial_member_rolled_back_before_the_growth_serves_no_second_history(
    tmp_path, virtual_clock, has_led_alone
):
    async with chatting(tmp_path, 1) as chat:
        cluster = chat.cluster
        copy = DirectoryCopy(cluster.machines[1], Random(1))
        await grow_and_stop(chat)
        copy.restore()
        founder = await cluster.start(1)
        if has_led_alone:
            await chat.send(founder, "alone")
        for node_id in (2, 3):
            await cluster.start(node_id)

        if has_led_alone:
            await trio.sleep(2)
            assert alarms(cluster) == {1: ["log-diverged"]}
            assert await chat.texts(cluster.nodes[2]) == ["late"]
        else:
            await assert_repaired(chat, ["late"])


async def test_node_that_restarts_without_its_state_still_defends_its_committed_entries(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        cluster = chat.cluster
        await stop_all(cluster)
        cluster.machines[1].database.unlink()  # an embedded state is lost at every restart
        node = (await cluster.start(1)).raft
        core = node.driver.core
        index = core.log.last_index
        term = core.log.last_term
        assert core.commit_index < index

        other = Entry(index, core.term + 1, b"")
        await node.deliver(AppendEntries(core.settings.group, 2, 1, other.term, index - 1, term, (other,), 0, 1))
        await trio.sleep(0.1)
        assert (core.log.last_term, alarms(cluster)) == (term, {1: ["log-diverged"]})


async def test_initial_member_with_a_cut_log_and_no_marks_does_not_lead_as_the_sole_voter(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1) as chat:
        disk = chat.cluster.machines[1].disk
        size_bytes = len(disk.read_file(segments_of(disk)[0]).rstrip(b"\0"))
        await grow_and_stop(chat)
        disk = chat.cluster.machines[1].disk
        disk.remove(DATA_DIR / INTEGRITY_FILE)  # as before an upgrade
        disk.open_file(segments_of(disk)[0]).truncate(size_bytes)
        await chat.cluster.start(1)
        await trio.sleep(2)
        assert (chat.cluster.leader_id(), alarms(chat.cluster)) == (0, {1: ["fenced"]})
        for node_id in (2, 3):
            await chat.cluster.start(node_id)
        await assert_repaired(chat, ["late"])
