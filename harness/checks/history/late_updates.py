"""Excuses the updates that a system with stale reads lacks at the end, if they may only be late."""

from telegraft.harness.checks.check import Check, Context, Found
from telegraft.harness.checks.setup.tiers import Tiers
from telegraft.harness.verdict import doubts
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.merge import UNSETTLED, Excuse
from telegraft.harness.workloads.add_backlog import Shortfall


class LateUpdates(Check):
    unsettled = ""  # why the missing updates may still arrive
    after_wait = ""  # a clause that says how long the run has waited for them

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._tiers = context.need(Tiers)

    def judge(self, history: HistoryCheck) -> Found:
        if history.verdict != "invalid" or not (self.system.workload().settle_s or self.params.allows_stale_reads):
            return

        waited_s, was_gaining, is_total, is_overtaken = self.context.shortfall or Shortfall(0.0, was_gaining=False)
        self.after_wait = f" after a wait of {waited_s:.0f} s" if waited_s >= 1 else ""
        if not self.context.has_read_everything:
            self.unsettled = "the final reads did not finish"
        elif self.params.tiers and (absent := self._absent_workers(has_arrivals=not is_total)):
            self.unsettled = f"{' and '.join(absent)} did not work"
        else:
            self.unsettled = "the reads were still gaining" if was_gaining else ""

        if self.unsettled:
            doubt = (
                doubts.StillCatchingUp(waited_s=round(waited_s, 1), is_overtaken=is_overtaken) if was_gaining else None
            )
            reason = f"the last reads lack acknowledged writes, but {self.unsettled}, so they may be stale"
            yield Excuse(doubt, only=UNSETTLED, reason=reason)

    def _absent_workers(self, *, has_arrivals: bool) -> list[str]:
        """Name the nodes and tiers for which jobs may still be waiting in a queue."""
        topology = self.params.topology
        nodes = self.cluster.nodes
        absent = [name for n, name in topology.names.items() if nodes[n].crashed and not nodes[n].may_exit]
        if not has_arrivals:
            policies = {topology.host_name(number): node.restart_policy for number, node in nodes.items()}
            absent += [name for name, policy in policies.items() if policy and not policy.is_steady]
            absent += self._tiers.unused()
        return list(dict.fromkeys(absent))
