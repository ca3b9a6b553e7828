"""The leader's check that a membership change leaves a reachable quorum (etcd's strict reconfiguration check).

Theory of operation
-------------------
A configuration takes effect when it is appended. If its quorum needs a node that is down, nothing commits any more,
including a change that would undo it. So the leader first waits until a quorum of the new configuration (of both halves
of a joint one) has answered a heartbeat that was sent *after* the request arrived, and holds all that was committed by
then. Earlier answers do not count: a node may have died a moment ago. In a healthy cluster this takes one heartbeat.

If the request's deadline leaves no time for the whole wait, voters that answered the latest heartbeats count as well.
"""

from __future__ import annotations

import trio

from impl.node.service import NotDone
from impl.raft import Core
from impl.raft.configuration import all_voters
from impl.raft.messages import Configuration, NodeId
from impl.raft.progress import Progress
from impl.raft.quorum import has_quorum
from impl.runtime.config import NodeConfig

NO_QUORUM = "no-quorum"
"""The reason in ``NotDone`` for a change that would leave no reachable quorum."""

MIN_WAIT_S = 1.0
"""How long voters have to answer, unless the election timeout is longer."""

POLL_S = 0.01


async def check_quorum(core: Core, proposed: Configuration, config: NodeConfig, deadline: float) -> None:
    """Return once a quorum of ``proposed`` is known to be reachable. Raises ``NotDone`` otherwise."""
    leader = core.leader
    assert leader is not None
    last_round, commit_index = leader.round, core.commit_index
    wait_s = max(MIN_WAIT_S, config.election_ticks * config.tick_ms / 1000)
    available_s = (deadline - trio.current_time()) / 2  # the other half is for the change itself
    until = trio.current_time() + min(wait_s, available_s)

    def is_reachable(progress: Progress, *, is_cut_short: bool) -> bool:
        is_recent = progress.silent_ticks is not None and progress.silent_ticks <= 2 * config.heartbeat_ticks
        has_answered = progress.round_acked > last_round or (is_cut_short and is_recent)
        return has_answered and progress.reachable and not progress.has_lost and progress.match >= commit_index

    while core.leader is leader:
        is_over = trio.current_time() >= until
        reachable = {core.node_id} | {
            peer
            for peer, progress in leader.progress.items()
            if is_reachable(progress, is_cut_short=is_over and available_s < wait_s)
        }
        if has_quorum(proposed, reachable):
            return
        if is_over:
            raise _refusal(core.configuration, proposed, reachable)
        await trio.sleep(POLL_S)
    raise NotDone("not-leader", "the leader lost its leadership before it began the change")


def _refusal(current: Configuration, proposed: Configuration, reachable: set[NodeId]) -> NotDone:
    missing = all_voters(proposed) - reachable
    if joining := missing - all_voters(current):  # the core refuses these even in a forced change
        return NotDone(
            "not-caught-up",
            f"unreachable or behind: {_names(joining)}. A future voter must be a learner that runs and has caught up",
        )
    return NotDone(
        NO_QUORUM,
        f"the change would leave no reachable quorum (unreachable or behind: {_names(missing)}). Restart or remove "
        "those nodes first. To override this check, at the risk of an outage until they are back, use --force "
        '("force": true in the API)',
    )


def _names(nodes: frozenset[NodeId]) -> str:
    return ", ".join(f"node {node_id}" for node_id in sorted(nodes))
