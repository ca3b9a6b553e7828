"""Reports what the faults did, and those that could not be healed."""

from telegraft.harness.checks.check import Check, Found
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.doubts import FaultNotHealed
from telegraft.harness.verdict.findings import FaultNote


class Healing(Check):
    def judge(self, history: HistoryCheck) -> Found:
        if nemesis := self.run.nemesis:
            yield from (FaultNotHealed(detail=text) for text in nemesis.problems)
            yield from map(FaultNote, nemesis.notes)
