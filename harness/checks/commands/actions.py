"""Judges a run's actions: each must have succeeded, and one that removes files may explain a loss."""

from contextlib import suppress

from telegraft.harness.checks.check import Found
from telegraft.harness.checks.commands.check_command import CheckCommand
from telegraft.harness.checks.commands.digest_command import DigestCommand
from telegraft.harness.checks.system_check import SystemCheck, SystemView
from telegraft.harness.faults.action_log import Removal
from telegraft.harness.faults.episodes import becomes_healthy
from telegraft.harness.faults.families.action import CallAction, DownAction
from telegraft.harness.faults.family import FaultMissed, Target
from telegraft.harness.message import joined
from telegraft.harness.systems.system import System
from telegraft.harness.verdict import doubts
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.findings import NEVER_LOSSES, Excuse, FaultNote, NotChecked
from telegraft.harness.verdict.violations import DIGEST_MISMATCH, FAILED_CHECK
from telegraft.harness.verdict.warnings import ActionChangedNothing

MAY_REFUSE = "Its member may rightly refuse to run, since the action has removed its files, or has failed"


class Actions(SystemCheck):
    def __init__(
        self, run: SystemView, system: System, check: CheckCommand | None, digest: DigestCommand | None
    ) -> None:
        super().__init__(run, system)
        self._commands = {FAILED_CHECK: check, DIGEST_MISMATCH: digest}
        self._have_faults_begun = False

    async def before_faults(self, target: Target) -> None:
        self._have_faults_begun = True

    async def after_faults(self, target: Target) -> None:
        """If the time has ended before their retries, find out whether the calls have failed only because of faults."""
        run = self.run
        failed = [name for name in run.actions.failures if not run.actions.successes[name]]
        if not (failed and run.course.faults_end == "time-limit" and await becomes_healthy(target)):
            return
        for family in map(self.params.families.get, failed):
            if isinstance(family, CallAction):
                with suppress(FaultMissed):  # the log of actions has the error
                    await family.call(min(self.cluster.sites), target)

    def judge(self, history: HistoryCheck) -> Found:
        log = self.run.actions
        if log.obstacle:
            yield doubts.NotCaughtUp(detail=joined(log.obstacle, MAY_REFUSE if log.unsettled else ""))
        if log.has_left_out_kill:
            yield FaultNote("the kill after the actions was left out, because it might have cured a member")
            yield NotChecked("a restart after the actions, since a member did not serve or show all data in time")
        for name in self.params.actions if self._have_faults_begun else ():
            if not log.successes[name]:
                yield doubts.ActionNeverSucceeded(action=name, detail=log.failures.get(name, ""))
            elif isinstance(self.params.families[name], DownAction) and name not in log.changed_files:
                yield ActionChangedNothing(action=name)
        for removal in log.removals:
            if 2 * (1 + removal.others) >= self.params.nodes:  # no majority is left that has all its data
                yield from self._excuse_losses(removal, history)
                return

    def _excuse_losses(self, first: Removal, history: HistoryCheck) -> Found:
        doubt = doubts.DataRemoved(action=first.action, node=first.node)
        is_earlier = history.at_s is not None and history.at_s < first.began_s
        if not is_earlier:
            yield Excuse(doubt, never=NEVER_LOSSES, reason="the history lacks data that an action may have removed")

        for anomaly, command in self._commands.items():
            if command and command.verdict == "invalid":
                yield Excuse(doubt, only=(anomaly,))
                yield doubt
