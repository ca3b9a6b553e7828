"""Defines the result of a campaign of real runs, which is the content of its verdict.json."""

from collections import Counter
from collections.abc import Iterable

import msgspec

from linearizability.shared_output.formatting import plural
from telegraft.harness.campaign.campaign_verdict import BaseSummary
from telegraft.harness.campaign.real.family_table import FamilyResult
from telegraft.harness.campaign.real.run_warnings import RunWarning
from telegraft.harness.faults.families.kill import Kill
from telegraft.harness.report.crash_findings import ShownFinding
from telegraft.harness.saved_runs.relocation import Relocation
from telegraft.harness.verdict import start_faults
from telegraft.harness.verdict.counts import crashes, with_outcomes
from telegraft.harness.verdict.result import Result
from telegraft.harness.verdict.result_keys import StartFaults


class Reproduction(msgspec.Struct, kw_only=True):
    """The smallest run that shows a violation. It recurred in ``reproduced`` of ``runs`` fresh runs."""

    seed: int
    property: str
    detail: str
    faults: list[str]
    original_faults: int
    duration_s: float
    options: dict[str, str]
    shape: dict[str, float] = {}
    trials: int = 0
    reproduced: int = 0
    runs: int = 0
    shrinking: str = ""
    folder: str
    schedule: str
    replay: str
    retest: str = ""  # the command that tests a fix
    shrink: str = ""  # the command that continues an unfinished shrinking
    report: str = ""
    control_failed: bool = False  # the run ended before its faults
    contradiction: list[str] = []  # the calls of a failed control


class Summary(BaseSummary, kw_only=True):
    counterexample: Reproduction | None = None
    system: str = ""
    folders: dict[int, str] = msgspec.field(default_factory=dict)
    """The run folders that are kept, by seed."""
    fault_outcomes: dict[str, int] = msgspec.field(default_factory=Counter)
    faults_not_tried: list[str] = msgspec.field(default_factory=list)
    """The families that no run requested."""
    unfinished: list[int] = msgspec.field(default_factory=list)
    """The seeds among ``folders`` whose runs were canceled or died."""
    warnings: list[str] = msgspec.field(default_factory=list)
    """A sentence for each of ``coded_warnings``."""
    coded_warnings: list[RunWarning] = msgspec.field(default_factory=list)
    restarts: dict[str, int] = msgspec.field(default_factory=Counter)
    """How often each node with ``restart`` exited by itself in the seeds' runs, by host name."""
    unknown_control: list[str] = msgspec.field(default_factory=list)
    """Of the first unknown run whose control has failed, a sentence about that and then the calls."""
    crash_places: int = 0
    """The places at which crash images were checked, summed over the runs."""
    crash_places_left: int = 0
    start_errors: int = 0
    """The kinds of file calls that ``start-errors`` has failed, summed over the runs."""
    start_errors_left: int = 0
    crash_call_kinds: list[str] = msgspec.field(default_factory=list)
    """The distinct file calls after which any run took an image."""
    crash_nodes: int = 1
    """The most nodes whose files were in one image."""
    crash_rare_calls: list[str] = msgspec.field(default_factory=list)
    """In a cluster, those of ``crash_call_kinds`` that were rare in any run."""
    crash_missed_updates: int = 0
    """In a cluster, the most acknowledged updates that one member missed in any run while it was down."""
    crash_findings: list[ShownFinding] = msgspec.field(default_factory=list)
    crash_method: list[str] = msgspec.field(default_factory=list)
    families: list[FamilyResult] = msgspec.field(default_factory=list)
    """What ``--minutes`` without ``--faults`` has tried. The next three keys are also only for that."""
    minutes_needed: int = 0
    """If the time did not suffice to test every family that applies, about how many minutes would."""
    incomplete: list[int] = msgspec.field(default_factory=list)
    """The seeds that ran out of time, or whose families cannot work here. They leave no doubt about the system."""
    other_families: list[str] = msgspec.field(default_factory=list)
    """The commands that try all families but those of the counterexample."""

    @property
    def passed(self) -> int:
        return super().passed - len(self.incomplete)

    @property
    def families_not_tried(self) -> list[str]:
        return [row.family for row in self.families if row.result == "not-tried"]

    @property
    def has_crash_images(self) -> bool:
        return bool(self.crash_places or self.crash_places_left or self.failed_calls)

    @property
    def failed_calls(self) -> StartFaults | None:
        kinds = self.start_errors + self.start_errors_left
        return StartFaults(kinds=kinds, injected=self.start_errors) if kinds else None

    @property
    def faults_tested(self) -> int:
        return self.fault_outcomes.get("tested", self.faults)

    def discount(self, result: Result, families: Iterable[str]) -> None:
        """Take the faults of these families in a run out of the totals."""
        for family in families:
            self.faults -= result.faults.get(family, 0)
            for outcome, count in result.fault_outcomes.get(family, {}).items():
                self.fault_outcomes[outcome] -= count

    def remedy(self) -> str:
        if self.minutes_needed:
            return f"use --minutes {self.minutes_needed}, or name the families that matter to you in --faults"
        return super().remedy()

    def move(self, relocation: Relocation) -> None:
        super().move(relocation)
        self.crash_findings = [finding.moved(relocation) for finding in self.crash_findings]
        self.other_families = list(map(relocation.command, self.other_families))
        if example := self.counterexample:
            example.schedule = relocation.path(example.schedule)
            example.replay = relocation.command(example.replay)
            example.retest = relocation.command(example.retest)
            example.shrink = relocation.command(example.shrink)

    def describe_survived(self) -> str:
        if self.families and self.has_crash_images:
            return f"{plural(self.faults_tested, 'fault')}, and {self._describe_images('')}"
        return self._describe_images("") or super().describe_survived()

    def _describe_images(self, left: str) -> str:
        places = f"{crashes(self.crash_nodes)} at {plural(self.crash_places, 'place')}{left}"
        parts = [places] if self.crash_places or left else []
        if failed_calls := self.failed_calls:
            parts.append(start_faults.errors(failed_calls))
        text = " and ".join(parts)
        if text and not self.families and (kills := self.faults_by_kind.get(Kill.name)):
            text += f", beside {plural(kills, 'real kill')}"
        return text

    def describe_faults(self, started: str) -> str:
        if self.has_crash_images and not self.families:
            left = f", {self.crash_places_left:,} left unchecked" if self.crash_places_left else ""
            return self._describe_images(left)
        return with_outcomes(started, self.fault_outcomes)
