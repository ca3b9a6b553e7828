"""Checks that the client program or [http] of a TOML file reaches the nodes, and reports what they answered."""

from telegraft.harness.checks.check import Found
from telegraft.harness.checks.history_calls import operations_at
from telegraft.harness.checks.system_check import ServiceCheck
from telegraft.harness.systems.service.replies import READS
from telegraft.harness.verdict import doubts, warnings
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.findings import NEVER_LOSSES, Excuse
from telegraft.harness.workloads.workload import FINAL_READ


class ServiceClient(ServiceCheck):
    def judge(self, history: HistoryCheck) -> Found:
        if answer := self.system.extra_answer():
            yield doubts.ExtraAnswer(answer=answer)
            yield Excuse(doubts.ExtraAnswer(answer=answer))

        if (status := self.system.statuses.error_as_null) and history.verdict == "invalid":
            yield doubts.ErrorTakenForNull(status=status)
            core = operations_at(self.run.folder.history, history.core)
            if not core or any(call.input[0] in (*READS, FINAL_READ) and not call.output for call in core):
                yield Excuse(doubts.ErrorTakenForNull(status=status), never=NEVER_LOSSES)
        if status := self.system.statuses.error_as_refusal:
            yield warnings.ErrorTakenForRefusal(status=status)

        if self.system.description.client and not self.params.has_load and self.run.recorder.operations_succeeded:
            unused = sorted(self.cluster.sites.keys() - self.cluster.links.nodes_with_clients())
            if len(unused) == self.params.nodes:
                yield doubts.HostIgnored(nodes=unused)
                yield Excuse(doubts.HostIgnored(nodes=unused))
            elif unused:  # many real clients talk only to the primary
                yield warnings.NodesNotAsked(nodes=unused)
