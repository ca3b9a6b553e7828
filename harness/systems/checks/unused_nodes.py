"""Finds the nodes to which a client program or ``load`` has sent no request.

Many real clients talk only to the primary. Such a client has asked the node that leads at the end, where the final
reads went. Any other client must ask every node, since a node that nobody reads may have lost anything.
"""

from __future__ import annotations

from harness.cluster.topology import list_nodes
from harness.report import doubts
from harness.report.result_keys import SystemKeys
from harness.run.checker_process import HistoryCheck
from harness.run.verdict import Findings
from harness.systems.checks.check import Found, ServiceCheck
from harness.systems.checks.merge import Excuse


class UnusedNodes(ServiceCheck):
    _last_leader: int | None = None

    async def after_final_reads(self) -> None:
        if self.params.has_leader and self.run.observer:
            self._last_leader = self.run.observer.leader()

    def _unused(self) -> list[int]:
        has_own_requests = self.params.has_load or self.system.description.client
        if not has_own_requests or not self.run.recorder.counted_successes:
            return []
        return sorted(self.cluster.sites.keys() - self.cluster.links.nodes_with_clients())

    def judge(self, history: HistoryCheck) -> Found:
        unused = self._unused()
        if len(unused) == self.params.nodes and not self.params.has_load:
            yield doubts.HostIgnored(nodes=unused)
            yield Excuse(doubts.HostIgnored(nodes=unused))
        elif unused and (self._last_leader is None or self._last_leader in unused):
            yield doubts.NodesUnused(nodes=unused)

    def describe(self, findings: Findings, keys: SystemKeys) -> None:
        if unused := self._unused():
            findings.not_checked.append(f"requests to {list_nodes(unused, self.params.topology.names)}")
