"""Lockstep and trace validation follow a node that forgets, provided that it continues as a new incarnation."""

from random import Random

import pytest
import trio

from telegraft.harness.simulation.cluster.machines import DATA_DIR
from telegraft.harness.simulation.faults.file_damage import DirectoryCopy
from telegraft.impl.node.integrity.log_guard import MARK_PERIOD_S
from telegraft.impl.node.tests.chatting import open_chat
from telegraft.impl.node.tests.log_damage import assert_repaired, flip_text
from telegraft.impl.node.tests.scripted_cluster import ScriptedCluster
from telegraft.impl.raft.core import Core
from telegraft.impl.raft.events import Forgot, Receive
from telegraft.impl.raft.messages import HardState
from telegraft.impl.storage.initialization import SNAPSHOTS_FOLDER
from telegraft.model_checks.conformance.traces.tests.corruption import judged, loaded
from telegraft.model_checks.conformance.traces.tests.recorded_world import RecordedWorld
from telegraft.model_checks.conformance.traces.validation import validate
from telegraft.model_checks.raft_cores.invariants import Violation
from telegraft.model_checks.raft_cores.lockstep import LockstepWorld

pytestmark = pytest.mark.long


def led(world_class, size=3):
    world = world_class(size, election_ticks=3, heartbeat_ticks=1)
    world.elect(1)
    world.propose(1, 3)
    world.tick_all(2)
    return world


def readmit(world, node):
    for _ in range(3):
        world.tick_all(2)
        world.readmit(1, node)
    world.tick_all(2)
    assert world.core(node).is_voter


def damage(world):
    world.crash(2)
    world.forget(2, 1, HardState(1))
    world.restart(2)


def roll_back(world):
    copy = world.members[2].copy_disk()
    world.propose(1)
    world.settle()
    world.crash(2)
    world.roll_back(copy)
    world.restart(2)
    world.tick(2, 6)  # it asks for pre-votes before it finds out


def roll_back_before_a_repair(world):
    copy = world.members[2].copy_disk()
    damage(world)
    readmit(world, 2)
    world.crash(2)
    world.roll_back(copy)
    world.restart(2)


def suspect(world):
    world.propose(1)
    world.deliver_all(1, 2)  # the write is still pending
    world.reincarnate(2)


def wipe(world):
    world.wipe(2)


@pytest.mark.parametrize("loss", [damage, roll_back, roll_back_before_a_repair, suspect, wipe])
def test_repair_is_valid(loss, tmp_path):
    for world in (led(LockstepWorld), led(RecordedWorld)):
        loss(world)
        readmit(world, 2)
        world.transfer(1, 2)
        world.settle()
        assert world.leader() == 2

    result = validate(world.write(tmp_path))
    assert result.verdict == "valid", result.why


@pytest.mark.parametrize("index", [0, 1, 4])
def test_restart_from_another_base_needs_no_new_incarnation(index, tmp_path):
    for world in (led(LockstepWorld), led(RecordedWorld)):
        world.compact(2, 3, keep=1)
        world.crash(2, survive=1)
        world.rebase(2, index)
        world.restart(2)
        world.tick_all(2)

    result = validate(world.write(tmp_path))
    assert (result.verdict, result.actions["Rebase"]) == ("valid", 1)
    assert "Forget" not in result.actions


def test_real_cores_elect_a_new_incarnation_with_a_vote_for_its_predecessor():
    world = led(LockstepWorld, 5)
    world.transfer(1, 2)
    world.deliver_all(1, 2)
    world.flush(2)
    world.deliver_all(2, 5)
    world.flush(5)
    late_vote = world.drop(5, 2)
    for other in (1, 3, 4):
        world.drop_all(2, other)
    world.isolate(5)

    damage(world)
    world.tick_all(3)  # the transfer expires
    readmit(world, 2)
    world.transfer(1, 2)
    world.deliver_all(1, 2)
    world.settle([2, 3])
    assert world.core(2).role == "candidate"

    world.repeat(late_vote)
    assert world.core(2).role == "leader"
    assert world.lockstep.protocol.taken["inherit_vote"] == 1


# --- nodes that keep their incarnation -------------------------------------------------------------------------------


def hear_leader_unaware(world):
    world.tick(1)
    world.core(2).step(Receive(world.drop(1, 2)))


@pytest.mark.parametrize("loss", [roll_back, roll_back_before_a_repair])
def test_rolled_back_node_that_responds_before_it_finds_out_is_invalid(loss, tmp_path):
    world = led(LockstepWorld)
    loss(world)
    with pytest.raises(Violation, match="receives only as a new incarnation"):
        hear_leader_unaware(world)

    world = led(RecordedWorld)
    loss(world)
    hear_leader_unaware(world)
    world.reincarnate(2)
    assert validate(world.write(tmp_path)).verdict == "invalid"


@pytest.mark.parametrize("loss", [damage, wipe])
def test_node_that_restarts_with_less_as_the_same_incarnation_is_invalid(loss, tmp_path):
    world = led(RecordedWorld)
    loss(world)
    trace = loaded(world.lines)
    trace[2][-1] |= {"incarnation": 1, "group": trace[2][0]["group"]}
    assert judged(trace, tmp_path).verdict == "invalid"


def test_core_that_responds_as_its_old_incarnation_is_invalid(monkeypatch, tmp_path):
    reincarnate = Core._reincarnate
    monkeypatch.setattr(Core, "_reincarnate", lambda core, incarnation: reincarnate(core, core.incarnation))
    world = led(RecordedWorld)
    world.reincarnate(2)
    world.tick_all()
    result = validate(world.write(tmp_path))
    assert result.verdict == "invalid"
    assert "the specification sends AppendEntriesResponse" in result.why


def test_new_incarnation_that_takes_over_for_its_predecessor_is_no_step_of_the_specification(monkeypatch):
    world = led(LockstepWorld)
    world.transfer(1, 2)
    world.reincarnate(2)
    world.tick(1)
    world.deliver(1, 2, position=1)  # a heartbeat overtakes the request
    monkeypatch.setattr(Core, "may_stand", True)
    with pytest.raises(Violation, match=r"TimeoutNow.*the specification writes nothing"):
        world.deliver(1, 2)


def test_incarnation_is_never_used_again():
    world = led(LockstepWorld)
    damage(world)
    with pytest.raises(Violation, match="has been this incarnation before"):
        world.core(2).step(Forgot(1))


def test_new_incarnation_inherits_only_entries_that_a_leader_appended(tmp_path):
    world = led(RecordedWorld)
    world.crash(2, applied=0)
    world.forget(2, 2, HardState(1))
    world.restart(2)
    trace = loaded(world.lines)
    trace[2][-1]["entries"][-1][-1] = "0123456789abcdef"
    assert judged(trace, tmp_path).verdict == "unknown"


def test_node_without_peers_that_loses_the_end_of_its_log_is_unknown(tmp_path):
    world = led(RecordedWorld, 1)
    world.crash(1, applied=0)
    world.members[1].disk_entries.pop()
    world.restart(1)
    result = validate(world.write(tmp_path))
    assert result.verdict == "unknown"
    assert "has lost the end of its log" in result.why


# --- whole nodes -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("loss", "actions"),
    [
        ("damaged log", {"Forget", "Reincarnate", "Rebase"}),
        ("rollback", {"Forget", "Reincarnate", "Rebase"}),
        ("lost snapshot", {"Rebase"}),
    ],
)
async def test_traces_of_whole_nodes_are_valid_through_a_repair(loss, actions, tmp_path, virtual_clock):
    cluster = ScriptedCluster(tmp_path, 3, 1, snapshot_entries=12, keep_entries=5)
    for machine in cluster.machines.values():
        machine.trace_bytes = 2**24

    async with cluster.running():
        chat = await open_chat(cluster)
        machine = cluster.machines[chat.leader_id]
        texts = await chat.send_many(chat.leader, "first", 10)
        await cluster.settled()
        copy = DirectoryCopy(machine, Random(1))
        texts += await chat.send_many(chat.leader, "early", 5)
        await trio.sleep(2 * MARK_PERIOD_S)

        await cluster.crash(machine.node_id)
        if loss == "damaged log":
            flip_text(machine.disk)
        elif loss == "rollback":
            copy.restore()
        else:
            for name in machine.disk.list_directory(DATA_DIR / SNAPSHOTS_FOLDER):
                machine.disk.remove(DATA_DIR / SNAPSHOTS_FOLDER / name)
        await cluster.start(machine.node_id)
        await trio.sleep(2)
        await assert_repaired(chat, texts)

    result = validate([machine.config().trace_file for machine in cluster.machines.values()])
    assert result.verdict == "valid", result.why
    assert result.actions.keys() & {"Forget", "Reincarnate", "Rebase"} == actions
