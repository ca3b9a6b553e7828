"""Doubts a run in which most calls failed before any fault. A rate limit, for example, may hide a race.

Correct systems fail some calls by design, so these are no failures:

- A call that began before its operation first succeeded, as during the first election.
- A call for one particular node, which may be a follower that refuses updates. ``load`` must work on every node.
- A refusal of an operation that has a condition, such as a transaction that aborts.
- In a user's own workload, any refusal or timeout, such as that of a lock which another client holds.
"""

from collections.abc import Collection
from dataclasses import dataclass

from telegraft.harness.checks.check import Found
from telegraft.harness.checks.history.failed_calls import Errors
from telegraft.harness.checks.system_check import SystemCheck, SystemView
from telegraft.harness.systems.system import System
from telegraft.harness.verdict import doubts
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.workloads.recorded_calls import Caller, Completion
from telegraft.harness.workloads.recorder import Value
from telegraft.harness.workloads.workload import BuiltInWorkload

MIN_FAILURES = 5
"""Fewer may be most of the calls by chance. The manual states it."""

UNCONDITIONAL = ("read", "write", "get", "put", "add", "enqueue")
"""The operations of the built-in workloads that no state of the data gives a reason to refuse."""

RAISE_LIMIT = "if that is a limit of the service, raise it"
EXPECTED_REFUSAL = "If the application is right to refuse, let `load` exit with 0"


class MostlyFailing(SystemCheck):
    def __init__(self, run: SystemView, system: System) -> None:
        super().__init__(run, system)
        self._successes = 0
        self._errors = Errors()

    def watching(self, caller: Caller, reads: Collection[str]) -> Caller:
        return _Watcher(caller, self)

    def counts(self, f: str, node: int | None) -> bool:
        """Return whether a call that begins now counts."""
        tally = self.run.recorder.tallies.get(f)
        has_succeeded = tally is not None and tally.ok > 0
        return self._is_undisturbed and has_succeeded and (node is None or self.params.has_load)

    def note(self, f: str, done: Completion) -> None:
        if done.outcome == "ok" or self._is_answer(f, done.value):
            self._successes += 1  # even after a fault has begun, or only the quick failures would count
        elif self._is_undisturbed:
            self._errors.add(done.value)

    @property
    def _is_undisturbed(self) -> bool:
        faults = (entry for entry in self.run.recorder.ledger.entries if entry.family not in self.params.image_faults)
        return not any(faults) and not self.run.course.recovery_index  # images are tried only after the workload

    def _is_answer(self, f: str, failure: Value) -> bool:
        if self.params.has_load or failure["method"] != "ask":
            return False
        is_refusal: bool = failure["error"] == "not done"
        if isinstance(self.run.course.workload, BuiltInWorkload):
            return is_refusal and f not in UNCONDITIONAL
        return is_refusal or bool(failure["timed_out"])

    def judge(self, history: HistoryCheck) -> Found:
        failed = self._errors.total
        if failed < MIN_FAILURES or failed <= self._successes or self.run.recorder.never_succeeded:
            return
        failure, times = self._errors.most_common()
        advice = f"{RAISE_LIMIT}. {EXPECTED_REFUSAL}" if self.params.has_load else RAISE_LIMIT
        yield doubts.MostCallsFailed(
            failed=failed,
            calls=failed + self._successes,
            times=times,
            error=str(failure["detail"]),
            detail=self.words.longer("operation_timeout_s") if failure["timed_out"] else advice,
        )


@dataclass(frozen=True)
class _Watcher:
    caller: Caller
    check: MostlyFailing

    async def call(self, f: str, request: Value, *, node: int | None, timeout_s: float) -> Completion:
        counts = self.check.counts(f, node)
        done = await self.caller.call(f, request, node=node, timeout_s=timeout_s)
        if counts:
            self.check.note(f, done)
        return done
