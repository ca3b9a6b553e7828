"""Keeps a system call that the harness has refused from counting against the system.

A node's exit names its refused calls itself, and ``telegraft.harness.run.failed_restarts`` rules them out before it
blames a restart.
"""

from telegraft.harness.checks.check import Check, Found
from telegraft.harness.cluster.tracer.system_calls.refused_calls import ADVICE
from telegraft.harness.message import joined
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.decide import Findings
from telegraft.harness.verdict.doubts import FaultNotSupported
from telegraft.harness.verdict.merge import NEVER_LOSSES, Excuse
from telegraft.harness.verdict.result_keys import SystemKeys


class RefusedCalls(Check):
    def judge(self, history: HistoryCheck) -> Found:
        if self.run.cluster is None:
            return
        if not self.run.recorder.operations_succeeded and history.verdict != "invalid":
            yield from self._refusals_at_start()

        # A system that is tested with kills must survive any exit. In other runs, it may keep its data in memory.
        if self.params.kills_nodes or self.params.crash_states:
            return
        for node in self.cluster.nodes.values():
            if node.refusal_before_exit:
                detail = joined(
                    f"{node.label} exited after {node.refusal_before_exit}, and may have lost its data", ADVICE
                )
                yield Excuse(FaultNotSupported(detail=detail), never=NEVER_LOSSES)

    def _refusals_at_start(self) -> Found:
        for node in self.cluster.nodes.values():
            if node.refusal_before_exit:
                yield FaultNotSupported(detail=joined(f"{node.label} exited after {node.refusal_before_exit}", ADVICE))
                return

    def describe(self, findings: Findings, keys: SystemKeys) -> None:
        # A wrapper or a master process may outlive the process that needed the call.
        if self.run.cluster is None or (self.run.recorder.operations_succeeded and not self.run.liveness):
            return
        for node in self.cluster.nodes.values():
            if not node.crashed and (refusal := node.refusal()):
                findings.fault_notes.append(f"on {node.label}, {refusal}. {ADVICE}")
