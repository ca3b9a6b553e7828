"""With ``--fail-fast``, ends the faults once the history has a violation that nothing later can excuse.

That is all it does. Healing, the final reads and the check of the whole history still give the verdict.

No later record takes a violation out of the history. But other checks excuse one that a mistake in the set-up explains,
and they need a pattern to recognize that mistake. So the clients go on until they have made as many calls as follow a
failed control, and for as long as any check says that it may still find an excuse.
"""

import trio

from telegraft.harness.checks.check import Check, Context, Found
from telegraft.harness.checks.setup.control import EVIDENCE, MAX_CALLS_PER_S
from telegraft.harness.systems.service.adapter import DescribedService
from telegraft.harness.verdict import doubts, hints, warnings
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.decide import Findings
from telegraft.harness.verdict.follower_process import follow_in_subprocess
from telegraft.harness.verdict.remarks import HARNESS_RUN
from telegraft.harness.verdict.result_keys import SystemKeys

EVIDENCE_CALLS = 2 * EVIDENCE.operations
"""Each operation of that round is followed by a read."""

POLL_S = 0.1


class FailFast(Check):
    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._is_under_load = trio.Event()
        self._following = trio.CancelScope()
        self._began_s = 0.0
        self._earlier_calls = 0
        self._obstacle = ""
        self._violation: HistoryCheck | None = None  # the one at which it has ended the faults

    async def before_faults(self) -> None:
        self._began_s = trio.current_time()
        self._earlier_calls = self.run.recorder.operations_completed
        self._is_under_load.set()

    async def after_faults(self) -> None:
        self._following.cancel()

    async def during_workload(self) -> None:
        has_only_images = self.params.image_faults and not self.run.schedule.faults
        if not self.params.fail_fast or has_only_images:
            return

        with self._following:
            await self._is_under_load.wait()
            if not self.params.has_load:
                await self._follow()
            elif isinstance(self.system, DescribedService) and not self.system.description.check_always:
                self._give_up("`check` runs only after the workload, unless the file has `check_always`")

    async def _follow(self) -> None:
        params = self.params
        run = self.run
        found = await follow_in_subprocess(
            run.folder.history,
            run.check_deadline_s,
            params.model_name,
            params.partition_by,
            self.context.all_check_options,
        )
        if found.verdict != "invalid":
            self._give_up(found.reason)
            return

        checks = self.context.checks.values()
        while self._lacks_evidence() or any(check.may_excuse(found) for check in checks):  # noqa: ASYNC110
            await trio.sleep(POLL_S)
        context = self.context
        if context.has_ended_faults:  # at a failed ``check``, as without the option
            return
        context.end_faults()
        if context.has_ended_faults:  # unless the nodes' exits have ended them already
            context.has_failed_fast = True
            self._violation = found
            context.announce("the history has a violation, so the faults end here")

    def _lacks_evidence(self) -> bool:
        waited_s = trio.current_time() - self._began_s
        calls = self.run.recorder.operations_completed - self._earlier_calls
        is_short = calls < EVIDENCE_CALLS or waited_s < EVIDENCE_CALLS / MAX_CALLS_PER_S
        return is_short and waited_s < EVIDENCE.longest_s

    def _give_up(self, obstacle: str) -> None:
        self._obstacle = obstacle
        self.context.announce(warnings.RunNotShortened(detail=obstacle).sentence(HARNESS_RUN))

    def judge(self, history: HistoryCheck) -> Found:
        if self._obstacle and not self.context.has_ended_faults:
            yield warnings.RunNotShortened(detail=self._obstacle)
        if self._violation and history.verdict == "valid":
            yield doubts.ViolationNotConfirmed(detail=self._violation.summary)

    def describe(self, findings: Findings, keys: SystemKeys) -> None:
        if self.params.fail_fast and self.context.has_ended_faults:
            planned = len(self.run.schedule.faults)
            started = len(self.run.nemesis.started) if self.run.nemesis else 0
            findings.hints.append(hints.FaultsEndedEarly(planned=planned, left_out=max(planned - started, 0)))
