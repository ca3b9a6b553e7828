"""If the first keys have lost their values after the final reads, tests whether the health check deletes data.

The test comes last, because an earlier write would create files that count as those of the first start.
"""

from telegraft.harness.checks.check import Check, Context, Found
from telegraft.harness.checks.setup.canary import data_survives
from telegraft.harness.checks.setup.initial_data import EmptyKeys
from telegraft.harness.verdict import doubts
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.merge import Excuse

DELETION_TRIALS = 2
"""A system that loses a value now and then must not pass for a health check that deletes it."""


class HealthCheck(Check):
    _deletes = False

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._keys = context.need(EmptyKeys)

    async def after_final_reads(self) -> None:
        if self.run.liveness or not await self._keys.reader.has_lost_first_keys(self.context.first_generation):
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
            if not history.core or max(history.core) >= self.context.recovery_index:
                yield Excuse(doubts.HealthCheckDeletes())
