"""Peers notice that a node was rolled back, and a node that may have forgotten something keeps its evidence."""

from random import Random

import pytest
import trio

from harness.simulation.cluster.machines import DATA_DIR
from harness.simulation.faults.file_damage import DirectoryCopy, erase_log_end, segments_of
from impl.node.integrity.log_guard import FENCED, MARK_PERIOD_S
from impl.node.tests.chatting import chatting
from impl.node.tests.log_damage import alarms
from impl.node.tests.scripted_cluster import QUIET, until
from impl.storage.log_replacement import damaged_log_folders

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
