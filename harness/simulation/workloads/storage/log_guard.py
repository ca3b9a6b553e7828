"""Rolls back the nodes of a quiet cluster in turn, and at last damages the logs of a majority.

A node that was only restarted keeps its incarnation. One that was rolled back votes again under a new one, even if its
disk was full at first. Without an intact majority, the alarms stay, nothing is committed, and no log is discarded.
"""

from __future__ import annotations

from contextlib import nullcontext
from functools import partial

import trio

from harness.simulation.cluster.machines import DATA_DIR
from harness.simulation.faults.file_damage import DirectoryCopy, erase_log_end, segments_of
from harness.simulation.workloads.operations.operated_cluster import Account, OperatedCluster, OperatedMachine, dealt
from harness.simulation.workloads.workload import Workload
from impl.node.integrity.log_guard import FENCED, MARK_PERIOD_S
from impl.storage.log_replacement import damaged_log_folders

NAME = "log-guard"
NODE_IDS = (81, 82, 83)

MARKS_S = 2.5 * MARK_PERIOD_S
"""The time in which a node's progress reaches its peers' disks."""


async def run(workload: Workload) -> None:
    """Each step is one rollback."""
    with OperatedCluster(workload, NODE_IDS) as cluster:
        cluster.expected_errors.append("alarm raised fenced")
        cluster.start()
        account = await cluster.create_user()
        for loss in dealt(workload, ("a start", "a write", "a write and its space")):
            await _roll_back(cluster, account, loss)
        await cluster.history.check_states()
        await _damage_majority(cluster, account)


def _incarnation(machine: OperatedMachine) -> int:
    return machine.node.raft.driver.core.incarnation


async def _roll_back(cluster: OperatedCluster, account: Account, loss: str) -> None:
    expect = partial(cluster.expect, NAME)
    machine = cluster.random.choice(await cluster.settled())
    old = _incarnation(machine)
    copy = DirectoryCopy(machine, cluster.random)
    if loss == "a start":
        machine.restart()
    else:
        await cluster.send(account)
    await trio.sleep(MARKS_S)
    expect(f"the incarnation of the intact {machine}", _incarnation(machine), old)

    cluster.journal.note("fault", f"{machine} is rolled back, and loses {loss}", machine.node_id)
    copy.restore()
    machine.start()
    await trio.sleep(cluster.disk_latency_s / 100)  # it has opened its files, but has met no peer
    with machine.without_space() if loss == "a write and its space" else nullcontext():
        await trio.sleep(MARK_PERIOD_S)

    leader, *_ = await cluster.settled()
    expect(f"whether {machine} was fenced after a rollback", _incarnation(machine) != old, True)
    expect("the list of voters after a repair", leader.node.raft.driver.core.configuration.voters, NODE_IDS)


async def _damage_majority(cluster: OperatedCluster, account: Account) -> None:
    expect = partial(cluster.expect, NAME)
    intact, *damaged = cluster.random.sample(await cluster.settled(), len(NODE_IDS))
    last_index = cluster.history.last_index

    segments = {}
    for machine in damaged:
        with machine.down():
            cluster.journal.note("fault", f"on {machine}, {erase_log_end(machine.disk, cluster.random)}")
            segments[machine] = {path.name: machine.disk.read_file(path) for path in segments_of(machine.disk)}
    await intact.execute(cluster.new_message(account))
    damaged[0].restart()
    await trio.sleep(MARKS_S)

    expect("the commit index without an intact majority", cluster.history.last_index, last_index)
    for machine in damaged:
        kept = [machine.disk.files(folder) for folder in damaged_log_folders(machine.disk, DATA_DIR)]
        expect(f"whether {machine} has kept its damaged log", segments[machine] in kept, True)
        expect(f"whether {machine} stays fenced", FENCED in machine.node.raft.alarms, True)
