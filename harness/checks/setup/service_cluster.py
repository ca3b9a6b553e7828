"""Warns of what is suspicious in a TOML file, and of nodes that do not act like one cluster."""

from telegraft.harness.checks.check import Found
from telegraft.harness.checks.setup.shared_files import DataFiles
from telegraft.harness.checks.system_check import ServiceCheck, SystemView
from telegraft.harness.systems.system import System
from telegraft.harness.verdict import doubts, warnings
from telegraft.harness.verdict.checker_process import HistoryCheck


class ServiceCluster(ServiceCheck):
    def __init__(self, run: SystemView, system: System, files: DataFiles) -> None:
        super().__init__(run, system)
        self._files = files

    def judge(self, history: HistoryCheck) -> Found:
        yield from (warnings.AboutFile(detail=text) for text in self.system.warnings)
        if self.system.do_all_nodes_lead and self.run.schedule.faults:
            yield doubts.AllNodesLead()

        needs_traffic = self.params.nodes > 1 and not self.params.tiers and not self._files.shared
        if history.verdict == "invalid" and needs_traffic and not self.cluster.links.peer_bytes(self.cluster.nodes):
            yield warnings.NoPeerTraffic()
