"""Nodes whose log is damaged or rolled back are fenced and repaired, and lose no acknowledged write."""

from contextlib import closing, suppress
from dataclasses import replace
from io import BytesIO
from itertools import count
from random import Random

import pytest
import trio

from telegraft.dev.sizes import sampled
from telegraft.harness.simulation.cluster.machines import DATA_DIR, SIMULATED_LIMITS
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.disk import PowerLost
from telegraft.harness.simulation.faults.file_damage import (
    DirectoryCopy,
    erase_log_end,
    flip_last_write,
    segments_of,
    snapshots_of,
)
from telegraft.harness.simulation.plans.run import run_plan
from telegraft.impl.node.disk.data_directory import open_directory
from telegraft.impl.node.integrity.log_guard import LogGuard
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.log_damage import alarms, assert_repaired, flip_text
from telegraft.impl.storage.errors import LogDamaged

SMALL_SEGMENTS = replace(SIMULATED_LIMITS, segment_bytes=1024)


DAMAGES = {
    "old entry": flip_text,
    "header": lambda disk: disk.flip_bit(segments_of(disk)[-1], 30, 0),
    "truncated segment": lambda disk: disk.open_file(segments_of(disk)[1]).truncate(200),
    "missing segment": lambda disk: disk.remove(segments_of(disk)[1]),
}


@pytest.mark.long
@pytest.mark.parametrize("fault", ["flip", "rollback"])
async def test_forgetful_node_elects_no_leader_until_the_other_copy_returns(tmp_path, virtual_clock, fault):
    async with chatting(tmp_path) as chat:
        cluster = chat.cluster
        forgetful, absent = chat.followers
        await cluster.stop(forgetful)
        copy = DirectoryCopy(cluster.machines[forgetful], Random(1))
        await cluster.start(forgetful)
        await trio.sleep(0.2)
        await cluster.crash(absent)
        await chat.send(chat.leader, "acknowledged")
        await cluster.crash(forgetful)
        await cluster.crash(chat.leader_id)
        if fault == "flip":
            flip_text(cluster.machines[forgetful].disk, b"acknowledged")
        else:
            copy.restore()

        await cluster.start(absent)
        for _ in range(2):
            await cluster.start(forgetful)
            await trio.sleep(2)
            assert (cluster.leader_id(), alarms(cluster)) == (0, {forgetful: ["fenced"]})
            await cluster.crash(forgetful)
        await cluster.start(forgetful)
        await cluster.start(chat.leader_id)
        await assert_repaired(chat, ["acknowledged"])


@pytest.mark.long
@pytest.mark.parametrize("seed", [0, 1], ids=["zeroed frames", "deleted segment"])
async def test_node_with_an_erased_log_end_elects_no_leader_until_the_other_copy_returns(tmp_path, virtual_clock, seed):
    async with chatting(tmp_path, limits=SMALL_SEGMENTS) as chat:
        cluster = chat.cluster
        forgetful, absent = chat.followers
        await cluster.crash(absent)
        texts = await chat.send_many(chat.leader, "acknowledged", 10)
        machine = cluster.machines[forgetful]
        machine.kill()
        await cluster.crash(chat.leader_id)
        assert len(segments_of(machine.disk)) > 1
        erase_log_end(machine.disk, Random(seed))

        await cluster.start(absent)
        await cluster.start(forgetful)
        await trio.sleep(2)
        assert (cluster.leader_id(), alarms(cluster)) == (0, {forgetful: ["fenced"]})
        await cluster.start(chat.leader_id)
        await assert_repaired(chat, texts)


@pytest.mark.long
async def test_lost_snapshot_is_not_replaced_with_an_unconfirmed_one(tmp_path, virtual_clock):
    async with chatting(tmp_path, snapshot_entries=5, keep_entries=0) as chat:
        cluster = chat.cluster
        lagging, current = chat.followers
        await cluster.stop(lagging)
        texts = await chat.send_many(chat.leader, "early", 15)
        await trio.sleep(2)
        await cluster.stop(current)
        disk = cluster.machines[chat.leader_id].disk
        disk.flip_bit(snapshots_of(disk)[-1], 20, 0)

        await cluster.start(lagging)
        await trio.sleep(5)
        assert snapshots_of(cluster.machines[lagging].disk) == []
        assert alarms(cluster) == {chat.leader_id: ["snapshot-lost"]}
        await cluster.start(current)
        await trio.sleep(3)
        await assert_repaired(chat, texts)


@pytest.mark.long
@pytest.mark.parametrize("voters", [2, 3])
async def test_damaged_segment_headers_on_all_nodes_cost_no_vote(tmp_path, virtual_clock, voters):
    async with chatting(tmp_path, voters) as chat:
        texts = await chat.send_many(chat.leader, "early", 2)
        await chat.cluster.settled()
        for node_id, machine in chat.cluster.machines.items():
            await chat.cluster.crash(node_id)
            machine.disk.flip_bit(segments_of(machine.disk)[0], 30, 0)
        for node_id in chat.cluster.machines:
            await chat.cluster.start(node_id)
        await assert_repaired(chat, texts)


@pytest.mark.long
async def test_cluster_without_any_intact_copy_of_an_entry_stays_fenced(tmp_path, virtual_clock):
    async with chatting(tmp_path, 2) as chat:
        cluster = chat.cluster
        await chat.send_many(chat.leader, "early", 6)
        for node_id, machine in cluster.machines.items():
            await cluster.stop(node_id)
            flip_text(machine.disk)
        for node_id in cluster.machines:
            await cluster.start(node_id)
        await trio.sleep(3)
        assert (cluster.leader_id(), alarms(cluster)) == (0, {1: ["fenced"], 2: ["fenced"]})


@pytest.mark.long
@sampled("-1", "old entry", "missing segment")
@pytest.mark.parametrize("voters", [1, 3])
@pytest.mark.parametrize("damage", DAMAGES)
async def test_damaged_log_is_kept_aside_and_repaired(tmp_path, virtual_clock, damage, voters):
    async with chatting(tmp_path, voters, limits=SMALL_SEGMENTS) as chat:
        texts = await chat.send_many(chat.leader, "early", 25)
        await chat.cluster.stop(1)
        disk = chat.cluster.machines[1].disk
        DAMAGES[damage](disk)
        damaged = {path.name: disk.read_file(path) for path in segments_of(disk)}
        await chat.cluster.start(1)
        await assert_repaired(chat, texts)
        assert {name: disk.read_file(DATA_DIR / "set-aside/log-1" / name) for name in damaged} == damaged


async def test_sole_voter_exports_a_damaged_snapshot_again_without_a_fence(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1, snapshot_entries=5, keep_entries=0) as chat:
        texts = await chat.send_many(chat.leader, "early", 8)
        await chat.cluster.stop(1)
        disk = chat.cluster.machines[1].disk
        disk.flip_bit(snapshots_of(disk)[-1], 20, 0)
        await chat.cluster.start(1)
        assert alarms(chat.cluster) == {}
        await assert_repaired(chat, texts)


@pytest.mark.long
async def test_sole_voter_with_a_damaged_last_write_serves_with_a_lasting_alarm(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1) as chat:
        texts = await chat.send_many(chat.leader, "early", 2)
        machine = chat.cluster.machines[1]
        sent_at = (await machine.execute(chat.query)).items[-1].sent_at
        kept = f"made after entry {chat.leader.status().last_index} ({sent_at:%Y-%m-%d %H:%M:%S} UTC)"
        await chat.cluster.stop(1)
        flip_last_write(machine.disk, Random(1))
        for _ in range(2):
            node = await chat.cluster.start(1)
            await trio.sleep(1)
            assert (await chat.texts(node), alarms(chat.cluster)) == (texts, {1: ["log-end-lost"]})
            assert kept in node.raft.alarms.details()["log-end-lost"]
            await chat.cluster.stop(1)
        machine.disk.rename(DATA_DIR / "set-aside/log-1", DATA_DIR.parent / "inspected")
        await chat.cluster.start(1)
        await assert_repaired(chat, texts)


async def test_sole_voter_without_any_copy_of_an_entry_does_not_start(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1) as chat:
        await chat.send_many(chat.leader, "early", 6)
        await chat.cluster.stop(1)
        flip_text(chat.cluster.machines[1].disk)
        chat.cluster.machines[1].database.unlink()
        for _ in range(2):
            with pytest.raises(LogDamaged):
                await chat.cluster.start(1)


@pytest.mark.long
async def test_damage_found_while_running_is_repaired_at_the_restart(tmp_path, virtual_clock):
    async with chatting(tmp_path, limits=replace(SIMULATED_LIMITS, max_log_memory_bytes=500)) as chat:
        cluster = chat.cluster
        lagging = chat.followers[0]
        await cluster.stop(lagging)
        texts = await chat.send_many(chat.leader, "early", 15)
        flip_text(cluster.machines[chat.leader_id].disk)
        errors = []
        cluster.on_exit = lambda _process, error: errors.append(error)
        await cluster.start(lagging)
        await trio.sleep(1)
        assert errors[0].subgroup(LogDamaged)
        await cluster.start(chat.leader_id)
        await assert_repaired(chat, texts)


@pytest.mark.long
async def test_power_loss_at_any_step_of_a_repair_gives_the_same_fenced_log(tmp_path, virtual_clock):
    async with chatting(tmp_path, limits=SMALL_SEGMENTS) as chat:
        await chat.send_many(chat.leader, "early", 15)
        await chat.cluster.stop(1)
    machine = chat.cluster.machines[1]
    flip_text(machine.disk)

    def recovered(disk):
        with closing(open_directory(disk, machine.config(), lambda *_: BytesIO(), limits=SMALL_SEGMENTS)) as opened:
            kept = disk.list_directory(DATA_DIR / "set-aside/log-1")
            return opened.hard_state, opened.entries, kept, bool(opened.integrity.stored.fenced)

    expected = recovered(machine.disk.crash(Random(0)))
    assert all(expected)
    for operations in count():
        disk = machine.disk.crash(Random(0))
        disk.power_off_after(operations)
        with suppress(PowerLost):
            recovered(disk)
            break
        assert all(recovered(disk.crash(Random(seed))) == expected for seed in range(3))
    assert operations > 15


@pytest.mark.long
@pytest.mark.parametrize(
    ("removed", "violated"), [(None, None), ("_check_mark", "unfenced"), ("_diverge", "silent-divergence")]
)
def test_simulated_rollback_fails_only_without_a_part_of_the_guard(monkeypatch, removed, violated):
    if removed:
        monkeypatch.setattr(LogGuard, removed, lambda *_: None)
    faults = (Fault("rollback", 0.1, 0.5, hits_peer=True),)
    options = {"snapshot_entries": 9, "keep_entries": 0}
    plan = Plan(seed=1, duration_s=1.5, rate_per_client=10, options=options, faults=faults, loses_history=True)
    outcome = run_plan(plan)
    assert (outcome.failure and outcome.failure.property) == violated
    assert violated or outcome.coverage["lost history contained"]
