"""Defines what a check may yield, and ``Findings``, which has all that a run has found.

    Violation     makes the run invalid; ``violations.py`` has them all
    Doubt         makes it unknown, unless it is invalid; ``doubts.py``
    Suspicion     a warning, which leaves the verdict as it is; ``warnings.py``
    Hint          helps to understand the verdict; ``hints.py``

This file defines the others.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

import msgspec

from telegraft.harness.faults.ledger import Entry, FaultOutcome, Unreached
from telegraft.harness.message import Text
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.doubts import NodeCrashed, TooFew
from telegraft.harness.verdict.remarks import Doubt, Hint, Problem, Remark, Suspicion
from telegraft.harness.verdict.result_keys import Keys
from telegraft.harness.verdict.violations import Loss, Violation
from telegraft.harness.workloads.recorder import Tally

NEVER_LOSSES = ("phantom", "duplicate-element", "duplicate-delivery", "overcount")
"""The anomalies that a lost write cannot cause. A stale read may be its first sign."""

UNSETTLED = ("lost-write", "undercount", "impossible-sum")
"""The anomalies that a correct, eventually consistent system shows until it has settled."""


# --- findings that can make a run unknown ---


class SanityRow(msgspec.Struct, frozen=True):
    """An event that a run must observe at least ``required`` times to be ``valid``, and how often it was observed."""

    name: str
    required: int
    observed: int
    advice: Remark | str = ""  # what to do if there are too few

    @property
    def ok(self) -> bool:
        return self.observed >= self.required

    @property
    def doubt(self) -> Doubt:
        """The doubt about a run with too few."""
        advice = Problem(detail=self.advice) if isinstance(self.advice, str) else self.advice
        return TooFew(
            event=self.name, required=self.required, observed=self.observed, advice=advice if self.advice else None
        )


def success_row(kind: str, observed: int) -> SanityRow:
    return SanityRow(f"{kind} that succeeded and was not rejected", 1, observed)


class Excuse(NamedTuple):
    """A doubt that explains violations, and counts only if none remains. If it stands anyway, yield it alone too."""

    doubt: Doubt | None
    only: Collection[str] = ()  # the anomalies that it explains, if not all of the history
    never: Collection[str] = ()
    from_start: bool = False  # it would show at once, so it explains nothing that begins only after a fault
    reason: str = ""  # why the history is undecided, unless that is a mistake in the set-up

    def explains(self, check: HistoryCheck, anomaly: str = "") -> bool:
        """Return whether it explains this anomaly of an invalid ``check``, by default the one that it reports."""
        return self.covers(anomaly or check.anomaly or next(iter(check.violations), ""), check.follows_fault)

    def covers(self, anomaly: str, follows_fault: bool) -> bool:
        if self.from_start and follows_fault:
            return False
        return anomaly in self.only if self.only else anomaly not in self.never


class NotReached(NamedTuple):
    """A fault has tested nothing, although it took effect."""

    fault: Entry
    cause: Unreached


@dataclass(frozen=True)
class Stall:
    """The cluster has made no progress when it had to."""

    text: Text


# --- findings that only add to the result ---


class Comment(NamedTuple):
    """Words around the checker's reason, unless its violations are excused. See ``HistoryCheck.amended``."""

    before: str = ""
    after: str = ""
    remark: str = ""


@dataclass(frozen=True)
class Covered:
    """What a valid verdict covers besides the history."""

    clause: str


@dataclass(frozen=True)
class NotChecked:
    """What a check that has passed has left out."""

    subject: str


@dataclass(frozen=True)
class FaultNote:
    """What a single fault did, or why it was missed."""

    text: Text


@dataclass(frozen=True)
class StallNote:
    """A further sentence about the lack of progress, if the run has one."""

    sentence: str


@dataclass(frozen=True)
class Outlined:
    """A text of some ``Keys``, of which the summary shows only a part."""

    text: Text


type Explanation = Hint | Keys | Loss | Covered | NotChecked | FaultNote | StallNote | Outlined
"""None of these can change a verdict. ``Keys`` go into verdict.json, and a ``Loss`` describes an invalid history."""

type Finding = Violation | Doubt | Suspicion | SanityRow | Excuse | NotReached | Stall | Comment | Explanation


class PowerLoss(NamedTuple):
    at_s: float
    has_discarded: bool


class Findings(msgspec.Struct, frozen=True):
    """The evidence from which a run's verdict is derived."""

    # What the run has measured.
    history_check: HistoryCheck
    operations: dict[str, Tally]
    faults: dict[str, int]  # family -> how often it fired
    leader_changes: int
    uncounted: Mapping[str, int] = {}  # see ``Recorder.begin_counting``
    leader_problem: str = ""  # why the adapter never named a leader
    fault_outcomes: dict[str, dict[str, int]] = {}  # by family and outcome; see ``telegraft.harness.faults.ledger``
    untested: list[str] = []  # describes each fault that took effect, but tested nothing
    unreached: Mapping[Entry, Unreached] = {}  # those of them that missed their subject
    faults_required: tuple[str, ...] = ()  # families that must not be among the missed ones
    faults_not_tried: list[str] = []  # families that the run could have had, but that were not requested
    updates_until_healed: int = 0  # acknowledged before the last fault had healed
    crashes: list[NodeCrashed] = []  # each crash or unclean shutdown that the supervisor saw
    kills_s: list[float] = []  # when the harness took a node down, apart from power losses
    power_losses: list[PowerLoss] = []
    interrupted: bool = False
    obstacle: str = ""  # why the run was waiting when it was interrupted
    has_ended_early: bool = False  # with its control
    machine: dict[str, Any] = {}  # see ``telegraft.harness.cluster.machine_load``
    rate: dict[str, Any] = {}  # see ``telegraft.harness.run.rate_monitor``

    # What ``telegraft.harness.verdict.merge`` adds from the checks.
    violations: list[Violation] = []  # those besides the one that ``history_check`` proves
    doubts: list[Doubt] = []  # ``doubts_about`` derives further ones
    liveness: Text = ""  # what did not make progress after everything was healed, or empty
    workload_rows: list[SanityRow] = []
    warnings: list[Suspicion] = []
    hints: list[Hint] = []  # those that do not follow from the keys of the result
    keys: list[Keys] = []  # the result gets only those that are set
    also_covered: list[str] = []
    not_checked: list[str] = []
    fault_notes: list[Text] = []
    outlined: list[Text] = []

    def has_anomaly(self, anomaly: str) -> bool:
        return any(violation.anomaly == anomaly for violation in self.violations)

    def count(self, family: str, outcome: FaultOutcome) -> int:
        return self.fault_outcomes.get(family, {}).get(outcome, 0)

    def unreached_of(self, family: str) -> list[Unreached]:
        return [cause for fault, cause in self.unreached.items() if fault.family == family]

    @property
    def faults_missed(self) -> list[str]:
        """The requested families of which no fault was tested."""
        return [name for name in self.faults if not self.count(name, "tested")]
