"""Reads the history of a crash image for the timeline. The run's own history has neither that crash nor its proof."""

from collections.abc import Mapping
from dataclasses import replace
from functools import cached_property

from linearizability.history import History, Record
from linearizability.report.fault_intervals import Fault
from linearizability.shared_output.html_document import note
from linearizability.shared_output.markup import Html
from telegraft.harness.report.crash_findings import findings_of
from telegraft.harness.report.recorded_run import RecordedRun, WallClock, read_history
from telegraft.harness.saved_runs.saved_verdict import ReportError
from telegraft.harness.verdict.result_keys import CrashFinding
from telegraft.harness.workloads.recorder import IMAGE_CRASH


class ImageHistory(RecordedRun):
    """The calls of a run up to the crash of one finding, followed by those of the recovery."""

    def __init__(
        self,
        run: RecordedRun,
        finding: CrashFinding,
        crash: Record,
        history: History,
        ends: Mapping[int, Record],
        wall_clock: WallClock,
    ) -> None:
        self._finding = finding
        self._crash = crash
        proof = crash.value["proof"]
        verdict = run.verdict.model_copy(update={"core": proof, "sources": []})
        super().__init__(run.folder, history, ends, verdict, run.params, wall_clock)
        self.location_prefix = f'In {finding.folder}/history.jsonl: the record with "index":'

        recovery = {op.process for op in self.operations if op.call >= crash.time}
        self.lane_of |= dict.fromkeys(recovery, len(self.lanes))
        self.lanes += ("recovery",)

    @cached_property
    def faults(self) -> tuple[Fault, ...]:
        """The run's faults until the crash, and the crash, which lasts until the first call of the recovery."""
        at = self.ticks(self._crash.time)
        until = next((self.ticks(op.call) for op in self.operations if op.call >= self._crash.time), None)
        crash = Fault(IMAGE_CRASH, self._finding.state, (), self._finding.violation.crash_text, at, until)
        earlier = (replace(fault, end=fault.end_or(at)) for fault in super().faults)
        return (*earlier, crash)

    def introduction(self) -> Html:
        """Return the HTML that says whose history the timeline shows."""
        at = self.clock.instant(self.ticks(self._crash.time))
        return note(
            f"This is {self._finding.folder}/history.jsonl: the run until the crash at {at}, and then the calls to the "
            "recovered image. Those were made later, and are moved here with their real durations."
        )


def read_image(run: RecordedRun) -> ImageHistory | None:
    """Return the history of the first finding, unless the run has a contradiction of its own or the image is gone."""
    findings = findings_of(run.verdict)
    if run.core or not findings or not findings[0].folder:
        return None
    try:
        history, ends, wall_clock = read_history(run.folder / findings[0].folder)
    except ReportError:  # the folder was copied without it
        return None
    crash = next((record for record in history.observations if record.f == IMAGE_CRASH), None)
    return ImageHistory(run, findings[0], crash, history, ends, wall_clock) if crash else None
