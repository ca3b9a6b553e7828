"""Keeps a system call that the harness has refused from counting against the system.

A node's exit names its refused calls itself, and ``telegraft.harness.checks.nodes.failed_restarts`` rules them out
before it blames a restart.
"""

from telegraft.harness.checks.check import Found
from telegraft.harness.checks.system_check import SystemCheck
from telegraft.harness.cluster.tracer.system_calls.refused_calls import ADVICE
from telegraft.harness.message import joined
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.doubts import FaultNotSupported
from telegraft.harness.verdict.findings import NEVER_LOSSES, Excuse, FaultNote


class RefusedCalls(SystemCheck):
    def judge(self, history: HistoryCheck) -> Found:
        has_served = self.run.recorder.operations_succeeded > 0
        if not has_served and history.verdict != "invalid":
            yield from self._refusals_at_start()
        if not has_served or self.run.course.liveness:
            yield from self._refusals_of_running_nodes()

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

    def _refusals_of_running_nodes(self) -> Found:
        """A wrapper or a master process may outlive the process that needed the call."""
        for node in self.cluster.nodes.values():
            if not node.crashed and (refusal := node.refusal()):
                yield FaultNote(f"on {node.label}, {refusal}. {ADVICE}")
