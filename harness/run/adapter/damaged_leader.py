"""Tries to make a node with damaged files the leader, so that it serves the final reads.

In many systems only the leader serves reads, so damage to a follower stays hidden until that node is elected. There is
no general way to choose a leader, so intact leaders are restarted one at a time. The clients have stopped by then, so
these failovers put no write in flight at risk.
"""

from collections.abc import Awaitable, Callable

import trio

from telegraft.harness.faults.family import Target
from telegraft.impl.runtime.processes.supervisor import TimeLimit

MAX_ELECTIONS = 4
"""With three nodes and fair elections, the damaged one wins one of them in 15 of 16 runs."""

POLL_S = 0.1


def needs_promotion(target: Target) -> bool:
    """Return whether a damaged node is running while an intact node leads."""
    nodes = target.cluster.nodes
    leader = target.leader()
    if leader is None or nodes[leader].may_exit:
        return False
    return any(node.may_exit and node.state == "up" for node in nodes.values())


async def promote_damaged_node(
    target: Target, recover: Callable[[], Awaitable[bool]], move_on_after: TimeLimit, election_s: float
) -> str:
    """Restart leaders until a damaged node leads, and return a note on the result. May raise ``NodeFailed``.

    ``recover`` waits for the cluster after each restart, and returns whether it serves again.
    """
    nodes = target.cluster.nodes
    restarted: list[str] = []
    while needs_promotion(target) and len(restarted) < MAX_ELECTIONS:
        deposed = target.leader()
        assert deposed is not None
        await nodes[deposed].kill()
        with move_on_after(election_s):
            while target.leader() == deposed:  # noqa: ASYNC110 (it polls other processes)
                await trio.sleep(POLL_S)
        has_failed_over = target.leader() != deposed

        await target.cluster.start([deposed])
        restarted.append(f"node {deposed}")
        if not await recover() or not has_failed_over:
            break

    leader = target.leader()
    winner = f"damaged node {leader}" if leader is not None and nodes[leader].may_exit else "no damaged node"
    return f"{winner} led during the final reads, after restarting the leader ({', '.join(restarted)})"
