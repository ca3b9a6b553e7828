"""Checks that healthy nodes serve writes and reads, and that they do so without waiting for a timer."""

import math
from contextlib import suppress
from dataclasses import replace

import trio

from telegraft.harness.simulation.chat.machines import ChatCluster, ChatProcess
from telegraft.harness.simulation.checks.liveness import Liveness
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.runtime.scheduler import POLL_S
from telegraft.impl.chat.commands import ListMembers, UseSession
from telegraft.impl.chat.store.logical_state import NEVER_AN_ID
from telegraft.impl.node.service import NotDone, OutcomeUnknown

FAST_S = 0.00001
"""The latency of networks and disks while that of requests is measured."""

PROMPT_S = 0.0009
"""A time for a request that allows many such round trips, but no timer."""

PROBES = (("write", UseSession(NEVER_AN_ID)), ("read", ListMembers(1, 1)))


async def check_serving(cluster: ChatCluster, journal: Journal, node_ids: list[int], name: str) -> None:
    """Check that each of these nodes completes a write and a linearizable read in time."""
    limit_s = Liveness(cluster, journal).limit_s
    deadline_s = trio.current_time() + limit_s
    for node_id in node_ids:
        for kind, command in PROBES:
            if not await _serves(cluster, node_id, command, deadline_s):
                nodes = f"nodes {', '.join(map(str, node_ids))} are healthy"
                journal.fail(name, f"{nodes}, but node {node_id} serves no {kind} in {limit_s:g} s")


async def _serves(cluster: ChatCluster, node_id: int, command: UseSession | ListMembers, deadline_s: float) -> bool:
    """Retry a command on a node, and return whether it completes before the deadline."""
    while trio.current_time() < deadline_s:
        await trio.sleep(POLL_S)
        process = cluster.machines[node_id].process
        if process is None or not process.has_recovered:
            continue
        with process.entered(), suppress(NotDone, OutcomeUnknown):
            await process.node.execute(command, timeout_s=1.0)
            return True
    return False


async def check_latency(cluster: ChatCluster, journal: Journal) -> None:
    """Check that the leader and one follower serve requests almost instantly when networks and disks are fast.

    A slower request must have waited for a timer, which means that a wakeup was lost.
    """
    cluster.network.conditions = replace(cluster.network.conditions, latency_s=(FAST_S, FAST_S))
    slow_s = cluster.network.longest_round_trip_s()
    cluster.set_links(None)
    cluster.disk_latency_s = FAST_S
    await trio.sleep(POLL_S + slow_s)  # let messages and disk operations that began at the old latency finish

    leader = cluster.leader()
    if leader is None:
        return
    followers = list(leader.raft.driver.core.progress)
    for node_id in (leader.raft.config.node_id, *followers[:1]):
        process = cluster.machines[node_id].process
        assert process is not None
        best_s = await _best_latency_s(process)
        if best_s > PROMPT_S:
            detail = f"a write and a read on node {node_id} take {best_s * 1000:.1f} ms"
            journal.fail("latency", f"{detail}, although networks and disks take only {FAST_S * 1000:g} ms")


async def _best_latency_s(process: ChatProcess) -> float:
    """Return the shortest time that a node takes for a write and a read, or infinity if they always fail.

    Background work can delay a single attempt, so up to three are made.
    """
    best_s = math.inf
    for _ in range(3):
        started_s = trio.current_time()
        with process.entered(), suppress(NotDone, OutcomeUnknown):
            for _, command in PROBES:
                await process.node.execute(command, timeout_s=1.0)
            best_s = min(best_s, trio.current_time() - started_s)
        if best_s <= PROMPT_S:
            break
    return best_s
