"""Excuses the updates that a system with stale reads lacks at the end, if they may only be late."""

from telegraft.harness.checks.check import Found
from telegraft.harness.checks.setup.tiers import Tiers
from telegraft.harness.checks.system_check import SystemCheck, SystemView
from telegraft.harness.systems.system import System
from telegraft.harness.verdict import doubts
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.findings import UNSETTLED, Excuse
from telegraft.harness.workloads.add_backlog import Shortfall


class LateUpdates(SystemCheck):
    def __init__(self, run: SystemView, system: System, tiers: Tiers) -> None:
        super().__init__(run, system)
        self._tiers = tiers

    @property
    def _may_lag(self) -> bool:
        return bool(self.system.workload().settle_s) or self.params.allows_stale_reads

    @property
    def _shortfall(self) -> Shortfall:
        return self.run.course.shortfall or Shortfall(0.0, was_gaining=False)

    @property
    def after_wait(self) -> str:
        """A clause that says how long the run has waited for missing updates, or ""."""
        waited_s = self._shortfall.waited_s
        return f" after a wait of {waited_s:.0f} s" if self._may_lag and waited_s >= 1 else ""

    @property
    def unsettled(self) -> str:
        """Why missing updates may still arrive, or ""."""
        if not self._may_lag:
            return ""
        if not self.run.course.has_read_everything:
            return "the final reads did not finish"
        if self.params.tiers and (absent := self._absent_workers(has_arrivals=not self._shortfall.is_total)):
            return f"{' and '.join(absent)} did not work"
        return "the reads were still gaining" if self._shortfall.was_gaining else ""

    def judge(self, history: HistoryCheck) -> Found:
        if history.verdict != "invalid" or not self.unsettled:
            return
        waited_s, was_gaining, _, is_overtaken = self._shortfall
        doubt = doubts.StillCatchingUp(waited_s=round(waited_s, 1), is_overtaken=is_overtaken) if was_gaining else None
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
