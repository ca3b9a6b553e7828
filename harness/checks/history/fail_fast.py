"""With ``--fail-fast``, ends the faults once the history has a violation that nothing later can excuse.

That is all it does. Healing, the final reads and the check of the whole history still give the verdict.

No later record takes a violation out of the history. But other checks excuse one that a mistake in the set-up explains,
and they need a pattern to recognize that mistake. So the clients go on until they have made as many calls as follow a
failed control, and for as long as the wrong read may only be one page of a set.
"""

import trio

from telegraft.harness.checks.check import Found
from telegraft.harness.checks.history.paged_reads import PagedReads
from telegraft.harness.checks.run_view import EarlyEnd
from telegraft.harness.checks.setup.control import EVIDENCE, MAX_CALLS_PER_S
from telegraft.harness.checks.system_check import SystemCheck, SystemView, check_options
from telegraft.harness.faults.family import Target
from telegraft.harness.faults.repeated_calls import is_repetition
from telegraft.harness.systems.service.adapter import DescribedService
from telegraft.harness.systems.system import System
from telegraft.harness.verdict import doubts, hints, warnings
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.follower_process import follow_in_subprocess
from telegraft.harness.verdict.remarks import HARNESS_RUN

EVIDENCE_CALLS = 2 * EVIDENCE.operations
"""Each operation of that round is followed by a read."""

POLL_S = 0.1


class FailFast(SystemCheck):
    def __init__(self, run: SystemView, system: System, pages: PagedReads | None) -> None:
        super().__init__(run, system)
        self._pages = pages
        self._is_under_load = trio.Event()
        self._following = trio.CancelScope()
        self._began_s = 0.0
        self._earlier_calls = 0
        self._obstacle = ""
        self._violation: HistoryCheck | None = None  # the one at which it has asked to end the faults

    async def before_faults(self, target: Target) -> None:
        self._began_s = trio.current_time()
        self._earlier_calls = self.run.recorder.operations_completed
        self._is_under_load.set()

    async def after_faults(self, target: Target) -> None:
        self._following.cancel()

    async def during_workload(self) -> EarlyEnd | None:
        has_only_images = self.params.image_faults and not self.run.schedule.faults
        if not self.params.fail_fast or has_only_images:
            return None

        with self._following:
            await self._is_under_load.wait()
            if not self.params.has_load:
                await self._follow()
            elif isinstance(self.system, DescribedService) and not self.system.description.check_always:
                self._give_up("`check` runs only after the workload, unless the file has `check_always`")
        return "fail-fast" if self._violation else None

    async def _follow(self) -> None:
        params = self.params
        found = await follow_in_subprocess(
            self.run.folder.history,
            params.check_deadline_s,
            params.model_name,
            params.partition_by,
            check_options(self.run),
        )
        if found.verdict != "invalid":
            self._give_up(found.reason)
            return

        while self._lacks_evidence() or (self._pages and self._pages.may_excuse(found)):  # noqa: ASYNC110
            await trio.sleep(POLL_S)
        self._violation = found

    def _lacks_evidence(self) -> bool:
        waited_s = trio.current_time() - self._began_s
        calls = self.run.recorder.operations_completed - self._earlier_calls
        is_short = calls < EVIDENCE_CALLS or waited_s < EVIDENCE_CALLS / MAX_CALLS_PER_S
        return is_short and waited_s < EVIDENCE.longest_s

    def _give_up(self, obstacle: str) -> None:
        self._obstacle = obstacle
        self.run.progress.alert(warnings.RunNotShortened(detail=obstacle).sentence(HARNESS_RUN))

    def judge(self, history: HistoryCheck) -> Found:
        end = self.run.course.faults_end
        has_failed = end in ("fail-fast", "failed-check")
        if self._obstacle and not has_failed:
            yield warnings.RunNotShortened(detail=self._obstacle)
        if self._violation and end == "fail-fast" and history.verdict == "valid":
            yield doubts.ViolationNotConfirmed(detail=self._violation.summary)
        if self.params.fail_fast and has_failed:
            planned = len(self.run.schedule.faults)
            started = sum(not is_repetition(plan) for plan in self.run.nemesis.started) if self.run.nemesis else 0
            yield hints.FaultsEndedEarly(planned=planned, left_out=max(planned - started, 0))
