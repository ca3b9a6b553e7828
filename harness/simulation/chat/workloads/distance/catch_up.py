"""The workload ``distant-catch-up``: a follower returns after it has missed bulk data.

With the option ``keep_entries = 0`` it needs a snapshot, and otherwise the log. Meanwhile the leader may be asked for
backups, and other followers may stop until the quorum depends on the returning node.
"""

import math
from contextlib import ExitStack
from typing import Any

import trio

from telegraft.harness.simulation.chat.checks.distance import CATCH_UP, REQUEST
from telegraft.harness.simulation.chat.machines import ChatMachine
from telegraft.harness.simulation.chat.workloads.distance.files import upload_whole
from telegraft.harness.simulation.chat.workloads.distance.user import STEP_BYTES, DistantUser, background
from telegraft.harness.simulation.runtime.scheduler import wait_out
from telegraft.impl.node.node import Node

BACKUP_PAUSE_S = 1.5
FROM_LOG = "distant node caught up from the log"
FROM_SNAPSHOT = "distant node caught up from a snapshot"

CHATTER_BYTES_PER_S = 4096
"""For heartbeats and the user's messages, which go on during a transfer."""


async def catch_up(user: DistantUser) -> None:
    workload = user.workload
    leader = user.cluster.machines[user.cluster.leader_id()]
    returning, *others = user.followers()
    takes_backups = workload.random.random() < 0.5
    is_needed = workload.random.random() < 0.4
    size_bytes = workload.steps * STEP_BYTES

    with ExitStack() as outage:
        _take_down(user, returning, outage)
        await upload_whole(user, leader.node_id, user.chat_id, workload.random.randbytes(size_bytes))
        await _back_up(user, leader)  # lets it compact its log

    with ExitStack() as outage:
        async with background() as nursery:
            nursery.start_soon(user.watch_readiness, returning)
            if takes_backups:
                nursery.start_soon(_keep_backing_up, user, leader)
            if is_needed:
                nursery.start_soon(_make_needed, user, returning, others, outage)
            else:
                nursery.start_soon(user.keep_chatting, [machine.node_id for machine in (leader, *others)])
            await _check_transfer(user, leader, returning, size_bytes)
        await user.write_and_read(returning.node_id, REQUEST)


def _take_down(user: DistantUser, machine: ChatMachine, outage: ExitStack) -> None:
    user.workload.journal.note("fault", f"node {machine.node_id} is killed", machine.node_id)
    outage.enter_context(user.workload.supervisor.holding(machine))
    machine.kill()


async def _make_needed(user: DistantUser, returning: ChatMachine, others: list[ChatMachine], outage: ExitStack) -> None:
    """Once the leader can have heard from the returning node, leave it only a bare majority."""
    await wait_out(lambda: returning.node_id not in user.cluster.nodes, math.inf)
    core = user.cluster.nodes[returning.node_id].raft.driver.core
    await wait_out(lambda: not core.leader_id, math.inf)
    await trio.sleep(2 * user.checks.peers.round_trip_s)
    for machine in others[: (user.workload.plan.voters - 1) // 2]:
        _take_down(user, machine, outage)


async def _back_up(user: DistantUser, leader: ChatMachine) -> None:
    user.workload.journal.note("operator", f"the operator takes a backup from node {leader.node_id}", leader.node_id)
    response = await user.http.get(f"{leader.url}/v1/cluster/snapshot?fresh=true", timeout=None)
    if response.is_error:
        user.checks.fail("distant-request-failed", f"a backup from node {leader.node_id} fails: {response.text}")


async def _keep_backing_up(user: DistantUser, leader: ChatMachine) -> None:
    while True:
        await trio.sleep(BACKUP_PAUSE_S)
        await _back_up(user, leader)


async def _check_transfer(user: DistantUser, leader: ChatMachine, returning: ChatMachine, size_bytes: int) -> None:
    """Wait until a node that has just started has caught up, and check the time and the bytes that this takes."""
    cluster = user.cluster
    leading = cluster.nodes[leader.node_id].raft
    link = cluster.network.bottleneck((leader.host, returning.host))
    before_bytes = link.carried_bytes if link else 0
    begin_s = trio.current_time()

    await wait_out(lambda: returning.node_id not in cluster.nodes, math.inf)
    following = cluster.nodes[returning.node_id].raft
    needs_snapshot = following.driver.core.log.last_index < leading.driver.core.log.base.index
    if needs_snapshot:
        size_bytes = leading.statistics().snapshots.newest_bytes

    source = "a snapshot" if needs_snapshot else "the log"
    work = f"sending {size_bytes:,} bytes of {source} to node {returning.node_id}"
    with user.checks.within(CATCH_UP, work, peer_bytes=size_bytes):
        for _ in range(2):  # what it has missed, and then what was written meanwhile
            await _wait_until_applied(following, leading.applier.applied_index)

    if link is not None:
        chatter_bytes = int(CHATTER_BYTES_PER_S * (trio.current_time() - begin_s))
        user.checks.check_sent(work, link.carried_bytes - before_bytes, size_bytes + chatter_bytes)
    user.workload.journal.coverage[FROM_SNAPSHOT if needs_snapshot else FROM_LOG] += 1


async def _wait_until_applied(node: Node[Any], index: int) -> None:
    await wait_out(lambda: node.applier.applied_index < index, math.inf)
