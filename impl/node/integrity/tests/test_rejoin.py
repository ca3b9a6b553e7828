"""A fenced node returns as a new incarnation in its old role, with the help of a majority."""

from random import Random

import pytest
import trio
from msgspec.structs import replace

from telegraft.dev.sizes import sampled
from telegraft.harness.simulation.cluster.machines import DATA_DIR
from telegraft.harness.simulation.faults.file_damage import DirectoryCopy, segments_of, snapshots_of
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.log_damage import alarms, assert_repaired, flip_text
from telegraft.impl.raft.events import Receive
from telegraft.impl.raft.messages import TimeoutNow
from telegraft.impl.storage.incarnation_file import IncarnationFile
from telegraft.impl.storage.repair.integrity_file import IntegrityFile

pytestmark = pytest.mark.long


async def damage(cluster, *node_ids):
    for node_id in node_ids:
        await cluster.stop(node_id)
        flip_text(cluster.machines[node_id].disk)
    for node_id in node_ids:
        await cluster.start(node_id)


async def configuration_of(cluster):
    return (await cluster.leader()).raft.driver.core.configuration


@pytest.mark.parametrize(("damaged", "down"), [((1,), (2,)), ((1, 2), ())])
async def test_bare_majority_replaces_the_incarnations_and_nothing_else(tmp_path, virtual_clock, damaged, down):
    async with chatting(tmp_path, 5) as chat:
        cluster = chat.cluster
        texts = await chat.send_many(chat.leader, "early", 6)
        before = await configuration_of(cluster)
        for node_id in down:
            await cluster.stop(node_id)
        await damage(cluster, *damaged)
        await assert_repaired(chat, texts)

        after = await configuration_of(cluster)
        assert tuple(member.node_id for member in after.members if member.incarnation != 1) == damaged
        assert tuple(replace(member, incarnation=1) for member in after.members) == before.members
        assert after.voters == before.voters


@pytest.mark.parametrize(("change", "learners", "raised"), [("demote", (1,), {}), ("remove", (), {1: ["fenced"]})])
async def test_repair_does_not_undo_an_operators_change(tmp_path, virtual_clock, change, learners, raised):
    async with chatting(tmp_path) as chat:
        cluster = chat.cluster
        await chat.send_many(chat.leader, "early", 6)
        await cluster.change(**{change: [1]})
        await damage(cluster, 1)
        await trio.sleep(4)
        after = await configuration_of(cluster)
        assert (after.voters, after.learners, alarms(cluster)) == ((2, 3), learners, raised)


@pytest.mark.parametrize("changes", range(1, 6))
async def test_node_that_crashes_after_any_change_still_gets_its_vote_back(tmp_path, virtual_clock, changes):
    async with chatting(tmp_path) as chat:
        cluster = chat.cluster
        texts = await chat.send_many(chat.leader, "early", 6)
        node_id = chat.followers[0]
        log = chat.leader.raft.driver.core.log
        await damage(cluster, node_id)
        with trio.fail_after(5):
            while len(log.configurations_since(0)) <= changes:
                await trio.sleep(0.0005)
        await cluster.crash(node_id)
        await cluster.start(node_id)
        await trio.sleep(3)
        await assert_repaired(chat, texts)
        assert (await configuration_of(cluster)).voters == (1, 2, 3)


async def test_each_step_of_a_repair_waits_for_a_slow_disk(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        cluster = chat.cluster
        node_id = chat.followers[0]
        machine = cluster.machines[node_id]
        copy = DirectoryCopy(machine, Random(1))
        texts = await chat.send_many(chat.leader, "early", 6)
        await trio.sleep(2)
        await cluster.stop(node_id)
        copy.restore()
        machine.disk_delay_s = 0.3
        raft = (await cluster.start(node_id)).raft
        leader = chat.leader.raft.driver.core
        seen = set()

        def stored():
            return IncarnationFile(machine.disk, DATA_DIR, raft.identity).stored

        def note_message(core, event, *_):
            if isinstance(event, Receive):
                seen.add(("handles a message", stored().current == core.incarnation))

        raft.driver.on_step.append(note_message)
        with trio.fail_after(60):
            while leader.configuration.member(node_id).incarnation == 1 or alarms(cluster):
                if node_id not in leader.configuration.voters:
                    seen.add(("has lost its vote", stored().reclaims_vote))
                await trio.sleep(0.005)
        assert seen == {("handles a message", True), ("has lost its vote", True)}
        machine.disk_delay_s = 0
        await assert_repaired(chat, texts)


@pytest.mark.parametrize("is_joint", [True, False])
async def test_fence_stays_until_the_vote_is_committed(tmp_path, virtual_clock, is_joint):
    async with chatting(tmp_path) as chat:
        cluster = chat.cluster
        await chat.send_many(chat.leader, "early", 6)
        node_id, other_id = chat.followers
        await damage(cluster, node_id)
        core = chat.leader.raft.driver.core

        def is_promoted():
            configuration = core.configuration
            is_listed = configuration.member(node_id).incarnation != 1
            return is_listed and node_id in configuration.voters and configuration.joint == is_joint

        def stall_others(*_):
            if is_promoted():
                cluster.machines[core.node_id].disk_delay_s = cluster.machines[other_id].disk_delay_s = 5.0

        chat.leader.raft.driver.on_step.append(stall_others)
        await trio.sleep(1.5)
        await cluster.crash(node_id)  # so that it no longer waits for the response
        node = await cluster.start(node_id)
        await trio.sleep(1)
        assert node.raft.driver.core.is_voter
        assert core.commit_index < core.configuration_index
        assert "fenced" in node.status().alarms


async def test_fenced_directory_does_not_take_the_place_of_its_successor(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        cluster = chat.cluster
        await chat.send_many(chat.leader, "early", 6)
        node_id = chat.followers[0]
        view = await chat.leader.raft.cluster(timeout_s=5)
        await damage(cluster, node_id)

        rejoiner = cluster.nodes[node_id].raft._rejoiner
        for incarnation, is_requested in ((1, True), (77, False)):
            learners = tuple(replace(member, incarnation=incarnation, role="learner") for member in view.members)
            assert bool(rejoiner._next_change(replace(view, members=learners))) == is_requested


async def test_every_leader_knows_that_a_dead_node_awaits_its_vote(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        cluster = chat.cluster
        texts = await chat.send_many(chat.leader, "early", 6)
        node_id, other_id = chat.followers
        core = chat.leader.raft.driver.core

        async def awaiting():
            view = await (await cluster.leader()).raft.cluster(timeout_s=5)
            return [member.node_id for member in view.members if member.awaits_vote]

        await damage(cluster, node_id)
        with trio.fail_after(5):
            while node_id in core.configuration.voters:
                await trio.sleep(0.0005)
        await cluster.crash(node_id)
        await trio.sleep(1)
        assert await awaiting() == [node_id]

        for survivor in (core.node_id, other_id):
            await cluster.crash(survivor)
            await cluster.start(survivor)
        assert await awaiting() == [node_id]

        await cluster.start(node_id)
        await assert_repaired(chat, texts)
        await cluster.change(demote=[node_id])
        assert await awaiting() == []


async def test_rollback_to_before_a_repair_takes_a_third_incarnation(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        cluster = chat.cluster
        texts = await chat.send_many(chat.leader, "early", 6)
        copy = DirectoryCopy(cluster.machines[1], Random(1))
        await damage(cluster, 1)
        await assert_repaired(chat, texts)
        second = cluster.nodes[1].status().incarnation

        await cluster.stop(1)
        copy.restore()
        await cluster.start(1)
        await assert_repaired(chat, texts)
        assert (await configuration_of(cluster)).member(1).incarnation not in (1, second)


async def test_cluster_of_two_changes_nothing_and_names_the_recovery(tmp_path, virtual_clock):
    async with chatting(tmp_path, 2) as chat:
        cluster = chat.cluster
        await chat.send_many(chat.leader, "early", 6)
        (node_id,) = chat.followers
        await damage(cluster, node_id)
        await trio.sleep(6)
        assert (cluster.leader_id(), chat.leader.status().configuration_index) == (0, 0)
        assert "telegraft recover" in cluster.nodes[node_id].status().alarms["fenced"]


@pytest.mark.parametrize("voters", [1, 3])
async def test_fence_that_version_0_5_has_left_is_lifted(tmp_path, virtual_clock, voters):
    async with chatting(tmp_path, voters) as chat:
        texts = await chat.send_many(chat.leader, "early", 2)
        await chat.cluster.stop(1)
        IntegrityFile(chat.cluster.machines[1].disk, DATA_DIR).fence("it was rolled back", (0, 0))
        node = await chat.cluster.start(1)
        await assert_repaired(chat, texts)
        assert (node.status().incarnation == 1) == (voters == 1)


@sampled("2")
@pytest.mark.parametrize("voters", [2, 3])
async def test_node_without_snapshot_and_database_keeps_its_log_and_its_vote(tmp_path, virtual_clock, voters):
    async with chatting(tmp_path, voters, snapshot_entries=10, keep_entries=5) as chat:
        cluster = chat.cluster
        texts = await chat.send_many(chat.leader, "x" * 90, 120)  # so that the first segment is removed
        await trio.sleep(1)
        await cluster.stop(1)
        machine = cluster.machines[1]
        machine.remove_database()
        for snapshot in snapshots_of(machine.disk):
            machine.disk.remove(snapshot)

        node = await cluster.start(1)
        assert alarms(cluster) == {1: ["state-diverged"]}
        await trio.sleep(5)
        await assert_repaired(chat, texts)
        assert node.status().incarnation == 1
        assert not machine.disk.exists(DATA_DIR / "set-aside/log-1")


async def test_node_in_a_later_term_than_the_leader_is_repaired(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        cluster = chat.cluster
        texts = await chat.send_many(chat.leader, "early", 6)
        node_id = chat.followers[0]
        cluster.drop_messages_of(node_id)
        await cluster.nodes[node_id].raft.deliver(TimeoutNow(0, chat.leader_id, node_id, chat.leader.status().term))
        await trio.sleep(0.1)
        await damage(cluster, node_id)
        assert cluster.nodes[node_id].status().term > chat.leader.status().term
        cluster.heal()
        await trio.sleep(2)
        await assert_repaired(chat, texts)


async def test_fence_outlasts_the_loss_of_its_file_and_the_copy(tmp_path, virtual_clock):
    async with chatting(tmp_path, 2) as chat:
        cluster = chat.cluster
        await chat.send_many(chat.leader, "early", 6)
        await cluster.stop(2)
        await damage(cluster, 1)
        await cluster.stop(1)
        for name in ("incarnation", "incarnation.copy"):
            cluster.machines[1].disk.remove(DATA_DIR / name)
        await cluster.start(1)
        assert alarms(cluster) == {1: ["fenced"]}


async def test_node_that_is_rolled_back_after_its_demotion_gets_its_vote_back(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        cluster = chat.cluster
        texts = await chat.send_many(chat.leader, "early", 6)
        node_id = chat.followers[0]
        copy = DirectoryCopy(cluster.machines[node_id], Random(1))
        await damage(cluster, node_id)
        with trio.fail_after(5):
            while not (await configuration_of(cluster)).learners:
                await trio.sleep(0.01)
        await cluster.stop(node_id)
        copy.restore()
        await cluster.start(node_id)
        await assert_repaired(chat, texts)
        assert (await configuration_of(cluster)).voters == (1, 2, 3)


async def test_damaged_integrity_file_after_a_harmless_repair_costs_no_vote(tmp_path, virtual_clock):
    async with chatting(tmp_path, 2) as chat:
        machine = chat.cluster.machines[1]
        for file in (segments_of(machine.disk)[0], DATA_DIR / "log.integrity"):
            await chat.cluster.stop(1)
            machine.disk.flip_bit(file, 30, 0)
            await chat.cluster.start(1)
            await assert_repaired(chat, [])


@pytest.mark.parametrize("has_log", [True, False])
async def test_a_removed_node_advises_only_stopping_itself(tmp_path, virtual_clock, has_log):
    async with chatting(tmp_path) as chat:
        cluster = chat.cluster
        await chat.send_many(chat.leader, "early", 6)
        await cluster.stop(1)
        flip_text(cluster.machines[1].disk)
        if not has_log:
            for segment in segments_of(cluster.machines[1].disk):
                cluster.machines[1].disk.remove(segment)
            cluster.machines[1].remove_database()
        await cluster.change(remove=[1])

        node = await cluster.start(1)
        await trio.sleep(2)
        advice = " ".join(node.status().alarms.values())
        assert advice.endswith("its data directory" if has_log else "stop it")
        assert "recover" not in advice
