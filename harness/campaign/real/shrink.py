"""Minimizes the fault schedule of a real run, whose violation recurs only with some probability.

Runs take seconds, so there is time for only a few dozen. The first candidates are therefore guesses: the faults just
before the violation, moved to the start of a short run. Everything but the schedule and the duration stays the same.

A candidate that reproduces the violation is run again, and replaces the plan only after ``CONFIRMING_HITS``. A single
hit still shows that so few faults suffice, so large candidates are skipped afterwards. The result is the smallest
candidate that is not much less reliable than the most reliable one. Choosing it by its hits biases their count, so the
reported rate comes from fresh runs.
"""

import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, field

from msgspec.structs import replace

from linearizability.shrinking import without_chunks
from telegraft.harness.campaign.processes import Runner
from telegraft.harness.campaign.real.processes import RunOutcome, RunPlan
from telegraft.harness.campaign.real.suspects import MAX_SUSPECTS
from telegraft.harness.campaign.shrink import BaseShrinker
from telegraft.harness.faults.families.action import REPEATED
from telegraft.harness.faults.family import FaultPlan
from telegraft.harness.faults.schedule import draw_schedule
from telegraft.harness.faults.schedule_slots import LEAD_IN_S

CONFIRMING_HITS = 3
CONFIRMING_ATTEMPTS = 6

SMALL_ATTEMPTS = 3
"""How many times as many attempts a candidate of at most ``MAX_SUSPECTS`` faults gets. It gives the bug few chances."""

MIN_RELATIVE_RELIABILITY = 0.25

TAIL_S = 4.0
"""Fault-free time at the end of a shortened run, in which the cluster recovers and the violation can show."""


@dataclass
class Score:
    """The attempts at one candidate. ``hits`` are those that reproduced the violation."""

    plan: RunPlan
    attempts: int = 0
    hits: list[RunOutcome] = field(default_factory=list)

    @property
    def reliability(self) -> float:
        """The share of hits, without the first, which may have been luck."""
        return (len(self.hits) - 1) / self.attempts


def faults_of(plan: RunPlan) -> tuple[FaultPlan, ...]:
    return draw_schedule(plan.params).faults


def size(plan: RunPlan) -> tuple[int, float]:
    return len(faults_of(plan)), plan.params.duration_s


def is_small(plan: RunPlan) -> bool:
    return sum(fault.kind != REPEATED for fault in faults_of(plan)) <= MAX_SUSPECTS


def moved_earlier(faults: Iterable[FaultPlan]) -> Iterator[FaultPlan]:
    """Shorten each fault-free interval to at most ``LEAD_IN_S``. A fault that had to wait stays behind the others."""
    cut_ms = end_ms = start_ms = 0
    for fault in faults:
        cut_ms += max(fault.start_ms - end_ms - round(LEAD_IN_S * 1000), 0)
        end_ms = max(end_ms, fault.end_ms)
        start_ms = max(start_ms, fault.start_ms - cut_ms)
        yield replace(fault, start_ms=start_ms)


def with_faults(plan: RunPlan, faults: Iterable[FaultPlan]) -> RunPlan:
    """Return the plan with only these faults, ending soon after the last one."""
    params = plan.params.with_schedule(faults)
    end_s = max((fault.end_ms / 1000 for fault in params.schedule or ()), default=LEAD_IN_S)
    update = {"duration_s": min(float(math.ceil(end_s + TAIL_S)), params.duration_s), "fault_duration_s": None}
    return replace(plan, params=params.changed(**update), attempt=0)


def candidates(plan: RunPlan, schedules: Iterable[Iterable[FaultPlan]]) -> Iterator[RunPlan]:
    """Yield the plan with each schedule, and only then repeat the small ones, so that a bad guess costs one run."""
    plans = [with_faults(plan, faults) for faults in schedules]
    yield from plans
    for attempt in range(1, SMALL_ATTEMPTS):
        yield from (replace(each, attempt=attempt) for each in plans if faults_of(each) and is_small(each))


class RunShrinker(BaseShrinker[RunPlan, RunOutcome]):
    """Tries ``guesses`` first. ``fits(plan, best)`` says if there is time to run ``plan`` and then measure ``best``."""

    def __init__(
        self,
        plan: RunPlan,
        outcome: RunOutcome,
        runner: Runner[RunPlan, RunOutcome],
        guesses: Sequence[Sequence[FaultPlan]],
        fits: Callable[[RunPlan, RunPlan], bool],
    ) -> None:
        passes: list[Callable[[RunPlan], Iterable[RunPlan]]] = [
            lambda plan: candidates(plan, map(moved_earlier, guesses)),
            lambda plan: candidates(plan, map(moved_earlier, (*without_chunks(faults_of(plan)), faults_of(plan)))),
            # Some violations need the state that builds up before the faults.
            lambda plan: candidates(plan, (*guesses, *without_chunks(faults_of(plan)))),
        ]
        super().__init__(plan, outcome, runner, passes)
        self.violation = outcome.violations[0]
        self._has_stopped = outcome.result.processing_stopped_s is not None
        self._fits = fits
        self._scores = {repr(plan.params): Score(plan, 1, [outcome])}

    @property
    def best(self) -> Score:
        """The result so far."""
        return min(self._reliable(), key=lambda score: (size(score.plan), -score.reliability))

    def _reliable(self) -> list[Score]:
        scores = [score for score in self._scores.values() if score.hits]
        floor = MIN_RELATIVE_RELIABILITY * max(score.reliability for score in scores)
        return [score for score in scores if score.reliability >= floor]

    def attempts(self, candidate: RunPlan, count: int) -> list[RunPlan]:
        faults, present = ({fault.index for fault in faults_of(plan)} for plan in (candidate, self.plan))
        is_simpler = len(faults) < len(present) or (faults == present and size(candidate) < size(self.plan))
        if not is_simpler or (len(faults) > len(faults_of(self.best.plan)) and not is_small(candidate)):
            return []
        return [replace(candidate, attempt=candidate.attempt + SMALL_ATTEMPTS * more) for more in range(count)]

    def reproduces(self, outcome: RunOutcome) -> bool:
        """A worker that hangs has the same anomaly as one lost job, which another schedule may cause."""
        if self._has_stopped and outcome.result.processing_stopped_s is None:
            return False
        return self.violation in outcome.violations

    def accepts(self, plan: RunPlan, outcome: RunOutcome) -> bool:
        score = self._scores.setdefault(repr(plan.params), Score(plan))
        score.attempts += 1
        if is_hit := self.reproduces(outcome):
            score.hits.append(outcome)
        return is_hit

    def confirms(self, plan: RunPlan) -> bool:
        score = self._scores[repr(plan.params)]
        attempts = (replace(plan, attempt=-1 - attempt) for attempt in range(CONFIRMING_ATTEMPTS))  # not those above
        with closing(self.failing(attempts)) as hits:
            while len(score.hits) < CONFIRMING_HITS and next(hits, None):
                pass
        return len(score.hits) >= CONFIRMING_HITS and score in self._reliable()

    def has_time_for(self, plan: RunPlan) -> bool:
        return self._fits(plan, self.best.plan)
