"""Polls an adapter for the leader."""

import trio

from telegraft.harness.run.adapter.queries import describe_call, query
from telegraft.harness.run.node_status import StatusObserver
from telegraft.harness.systems.adapter_calls import FAILOVER_SHARE, AdaptiveLimit
from telegraft.harness.systems.clusters.system_cluster import SystemCluster
from telegraft.harness.systems.params import SystemParams
from telegraft.harness.systems.system import System
from telegraft.harness.workloads.adapter_error import wrong_result
from telegraft.harness.workloads.recorder import Recorder
from telegraft.harness.workloads.words import words_of

LEADER_POLL_S = 0.3


class SystemObserver(StatusObserver):
    """Adapters report no terms, so the leaders are only numbered."""

    has_terms = False

    def __init__(
        self, cluster: SystemCluster, system: System, params: SystemParams, recorder: Recorder, time_scale: float
    ) -> None:
        super().__init__(cluster.node_ids, recorder)
        self._cluster = cluster
        self._system = system
        self._has_leader = params.has_leader
        self._timeout_s = params.operation_timeout_s * time_scale
        words = words_of(system)
        self._timed_out = f"{words.of('leader')} timed out; {words.longer('operation_timeout_s')}"
        self._last_call = self._timed_out

    @property
    def leader_problem(self) -> str:
        return self._last_call if self._has_leader and not self.leaders else ""

    async def run(self) -> None:
        limit = AdaptiveLimit()
        while True:
            found = None
            with limit.attempt(FAILOVER_SHARE * self._timeout_s, len(self.views) * self._timeout_s) as asking:
                found, error = await query(self._system.leader, self._cluster.sites)
            self._last_call = (
                self._timed_out if asking.cancelled_caught else describe_call(self._system, "leader", found, error)
            )
            try:
                is_node = found in self.views
            except TypeError:
                raise wrong_result(self._system.leader, found, "a node's number, or None") from None

            for node, view in self.views.items():
                view.responsive = self._cluster.nodes[node].state == "up"
                view.role = "leader" if node == found else ""
            is_back = is_node and self._is_leader_down and self.views[found].responsive
            if is_back or (is_node and found != self.leader()):
                self.record_leader(found, max(self.leaders, default=0) + 1)
            await trio.sleep(LEADER_POLL_S)
