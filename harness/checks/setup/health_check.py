"""If the first keys have lost their values after the final reads, tests whether the health check deletes data.

The test comes last, because an earlier write would create files that count as those of the first start.
"""

from telegraft.harness.checks.check import Found
from telegraft.harness.checks.setup.canary import data_survives
from telegraft.harness.checks.setup.initial_data import EmptyKeys
from telegraft.harness.checks.system_check import SystemCheck, SystemView
from telegraft.harness.systems.system import System
from telegraft.harness.verdict import doubts
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.findings import Excuse

DELETION_TRIALS = 2
"""A system that loses a value now and then must not pass for a health check that deletes it."""


class HealthCheck(SystemCheck):
    _deletes = False

    def __init__(self, run: SystemView, system: System, keys: EmptyKeys) -> None:
        super().__init__(run, system)
        self._keys = keys

    async def after_final_reads(self) -> None:
        if self.run.course.liveness or not await self._keys.have_lost_values():
            return
        system = self.system
        sites = self.cluster.sites
        for _ in range(DELETION_TRIALS):
            survives = await data_survives(system, system.is_healthy, sites, self.run.machine.move_on_after)
            if survives != "no":
                return
        self._deletes = True

    def judge(self, history: HistoryCheck) -> Found:
        if self._deletes:
            yield doubts.HealthCheckDeletes()
            if not history.core or max(history.core) >= self.run.course.recovery_index:
                yield Excuse(doubts.HealthCheckDeletes())
