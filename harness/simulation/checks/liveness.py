"""Checks that a cluster recovers within a bound."""

from collections.abc import Callable

import trio

from telegraft.harness.simulation.cluster.machines import RunningNode, SimulatedCluster
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.runtime.scheduler import wait_out
from telegraft.impl.node.alarms import FENCED
from telegraft.impl.raft import Core

RECONNECT_S = 3.0
"""The time for the transport to notice a dead connection and dial again, and for a full disk to be retried."""

ELECTION_TIMEOUTS = 15
"""Enough for a leader with a hung disk to step down, and for several split votes."""

ROUND_TRIPS = 30
"""What slow links add: two round trips for each of as many elections."""


def _follows(node: RunningNode, leader: Core) -> bool:
    known = node.raft.leadership()
    return known.term == leader.term and known.leader_id == leader.node_id


def unsettled(cluster: SimulatedCluster, members: list[int], last_indexes: dict[int, int]) -> str:
    """Describe why the cluster has not settled yet, or return "" if it has.

    It has settled when a leader has no membership change in progress, and all ``members`` follow that leader and have
    applied its log.

    ``last_indexes`` maps a term to the index that the members must reach. The first call in a term stores the leader's
    last index there, so that the target does not move while the caller polls.
    """
    nodes = cluster.nodes
    leader_id = cluster.leader_id()
    if not leader_id:
        return "there is no leader"

    leader = nodes[leader_id].raft.driver.core
    index = last_indexes.setdefault(leader.term, leader.log.last_index)
    is_changing = leader.configuration.joint or leader.configuration_index > leader.commit_index
    if is_changing or nodes[leader_id].raft.membership.statistics().waiting:
        return f"node {leader_id} still has a membership change or a transfer in progress"

    for node_id in members:
        if node_id not in nodes or not _follows(nodes[node_id], leader):
            return f"node {node_id} does not follow the leader, node {leader_id}"
        raft = nodes[node_id].raft
        if FENCED in raft.alarms:
            return f"node {node_id} is still fenced"
        if node_id in cluster.fault_model.impaired():
            return f"node {node_id} is not back from its repair or move, with the alarms {[*raft.alarms.details()]}"
        applied_index = raft.applier.applied_index
        if applied_index < index:
            return f"node {node_id} has applied only {applied_index} of the leader's {index} entries"
    return ""


class Liveness:
    """Waits for nodes to catch up, and fails the run if that takes longer than ``limit_s``."""

    def __init__(self, cluster: SimulatedCluster, journal: Journal) -> None:
        self._cluster = cluster
        self._journal = journal
        config = cluster.machines[1].config()
        self._local_s = RECONNECT_S + ELECTION_TIMEOUTS * config.election_ticks * config.tick_ms / 1000

    @property
    def limit_s(self) -> float:
        return self._local_s + ROUND_TRIPS * self._cluster.network.longest_round_trip_s()

    async def wait_until_settled(self, members: Callable[[], list[int]]) -> None:
        """Wait until ``members`` have caught up with a leader. Fail the run if that takes longer than ``limit_s``.

        This sends no request, because a request could wake a stuck node and so hide a missing wakeup.
        """
        last_indexes: dict[int, int] = {}  # by term
        if problem := await wait_out(lambda: unsettled(self._cluster, members(), last_indexes), self.limit_s):
            self._journal.fail("liveness", f"{self.limit_s:g} s after the last fault or action, {problem}")
            await trio.lowlevel.checkpoint()  # the failure has canceled the run
