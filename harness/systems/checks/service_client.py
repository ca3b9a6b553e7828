"""Checks that the client program or [http] of a TOML file reaches the nodes, and reports what they answered."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import ExitStack

from harness.report import doubts, warnings
from harness.run.checker_process import HistoryCheck
from harness.systems.checks.check import Found, ServiceCheck
from harness.systems.checks.merge import NEVER_LOSSES, Excuse


class ServiceClient(ServiceCheck):
    _contacted: Collection[int] = ()  # the nodes to which client programs connected before the workload

    async def before_workload(self, timeout_s: float, until_final_reads: ExitStack) -> None:
        self._contacted = self.cluster.links.nodes_with_clients(or_connections=True)  # the harness connects only later

    def judge(self, history: HistoryCheck) -> Found:
        if answer := self.system.extra_answer():
            yield doubts.ExtraAnswer(answer=answer)
            yield Excuse(doubts.ExtraAnswer(answer=answer))

        if (status := self.system.statuses.error_as_null) and history.verdict == "invalid":
            yield doubts.ErrorTakenForNull(status=status)
            yield Excuse(doubts.ErrorTakenForNull(status=status), never=NEVER_LOSSES)
        if status := self.system.statuses.error_as_refusal:
            yield warnings.ErrorTakenForRefusal(status=status)

        if self.system.description.client and self.run.recorder.operations_succeeded:
            unused = sorted(self.cluster.sites.keys() - self.cluster.links.nodes_with_clients())
            if ignored := [node for node in unused if node not in self._contacted]:
                yield doubts.HostIgnored(nodes=ignored)
                if len(unused) == self.params.nodes:
                    yield Excuse(doubts.HostIgnored(nodes=ignored))
            if idle := [node for node in unused if node in self._contacted]:
                yield warnings.NodesNotAsked(nodes=idle)
