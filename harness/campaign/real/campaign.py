"""Executes a real run for each seed, then shrinks the first violation and measures how often the result reproduces.

runs/campaign/20260801T120000Z-1/
  verdict.json      the ``Summary``
  report.html
  campaign.txt      the name of the system; marks the folder as that of a campaign
  run/              the folders of the seeds' runs that are kept; named by --name
  shrink/           the run with the smallest schedule that reproduced the violation
  counterexample    a link to that run, or to the first invalid one

Runs count in order of completion, not of seeds, so that a stalled run cannot hide another's violation.
"""

import math
import shlex
import shutil
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from importlib import metadata
from pathlib import Path
from typing import get_args

import typer
from msgspec.structs import replace

from linearizability.shared_output.formatting import plural
from linearizability.shared_output.html_document import sentence
from linearizability.verdict import Verdict
from telegraft.harness.campaign.campaign_verdict import (
    FIX_AND_RUN_AGAIN,
    NO_COMPLETE_RUN,
    FailedSeed,
    SeedWithoutResult,
    run_seeds,
)
from telegraft.harness.campaign.processes import NoResult, Notice, Results, Runner, RunnerError
from telegraft.harness.campaign.real.crash_findings import Kind, add_findings
from telegraft.harness.campaign.real.pace import HEADROOM, Pace
from telegraft.harness.campaign.real.processes import RunOutcome, RunPlan
from telegraft.harness.campaign.real.run_warnings import add_warnings
from telegraft.harness.campaign.real.shrink import RunShrinker, faults_of
from telegraft.harness.campaign.real.summary import Reproduction, Summary
from telegraft.harness.campaign.real.survey import COUNTED, Survey
from telegraft.harness.campaign.real.suspects import read_timeline, suspects
from telegraft.harness.campaign.real.unknown_seeds import cause_of, without_numbers
from telegraft.harness.campaign.shrink import INTERRUPTED
from telegraft.harness.cluster.tracer.messages import CrashState
from telegraft.harness.faults.families.double_request import DoubleRequest
from telegraft.harness.faults.ledger import OUTCOMES
from telegraft.harness.message import Message, as_message, beginning_with, joined, prefixed
from telegraft.harness.params.base import Params
from telegraft.harness.params.defaults import RUNS
from telegraft.harness.report import page as run_page
from telegraft.harness.report.crash_findings import FOLDER, ShownFinding, coverage, method_notes
from telegraft.harness.report.scope import Scope, add_crash_images, faults_left_out, has_history, scope_of_checks
from telegraft.harness.run.options import schedule_command
from telegraft.harness.saved_runs.run_folder import (
    COUNTEREXAMPLE,
    NotARunFolder,
    RunFolder,
    load_params,
    load_schedule,
    saving_evidence,
    update_symlink,
)
from telegraft.harness.saved_runs.saved_verdict import ReportError
from telegraft.harness.verdict.counts import operation_totals
from telegraft.harness.verdict.hints import (
    DoublingSuspected,
    FaultsEndedEarly,
    FaultsLeftOut,
    FaultsNotTried,
    FilesLost,
    RequestsDoubled,
    SearchEndedEarly,
    StartupNamesLost,
    TryDoubleRequest,
)
from telegraft.harness.verdict.remarks import HARNESS_RUN, NO_COMMAND, Command
from telegraft.harness.verdict.result import Result
from telegraft.harness.verdict.result_keys import CrashOutcome, StartFaults
from telegraft.harness.verdict.violations import CrashImage
from telegraft.impl.cli.portable_paths import portable

WRAP_UP_S = 15.0
"""The part of the budget that is left for starting this program, stopping canceled runs and writing the reports."""

FRESH_RUNS = 10
"""How many runs measure how often the shrunk schedule reproduces."""

RETEST_SEEDS = "1..20"
"""The seeds that test a fix. A violation that recurs in one run of five is missed by 1% of such campaigns."""

RESERVED_SHARE = 1 / 3
"""The most time that a search leaves for shrinking, and shrinking for the fresh runs."""

INCOMPLETE = "incomplete"
"""Stands for the verdict of a run in ``Summary.incomplete``."""

RUNS_KEPT = 20
"""Of the valid runs, and of the runs with each kind of violation. Only the first of each kind keeps its nodes' data."""


@dataclass
class Campaign:
    """The seeds to run and their options. ``budget_s`` covers the search and the shrinking."""

    params_of: Callable[[int], Params]  # raises ``BadParameter``
    command: Callable[[range], str]  # returns the command that runs these seeds
    seeds: range
    budget_s: float = math.inf
    shrink_s: float = 0.0  # the time for shrinking if there is no budget; 0 turns shrinking off
    keep_going: bool = False
    report: bool = True
    is_remote: bool = False
    recorded: RunOutcome | None = None  # stands in for the run of the only seed
    survey: Survey | None = None  # chooses the families of each seed, which otherwise are the same for all


@dataclass
class CampaignRun:
    """Executes a campaign with ``runner``, and records it in ``folder``."""

    campaign: Campaign
    runner: Runner[RunPlan, RunOutcome]
    pace: Pace
    folder: RunFolder
    show: Callable[[Summary, str], None] = lambda summary, activity: None
    notify: Callable[[Notice], None] = lambda notice: None
    notices: Sequence[Notice] = ()  # those shown so far, also of runs that have not ended
    clock: Callable[[], float] = time.monotonic
    _kinds: Counter[str] = field(default_factory=Counter)
    _last_seed: int = 0
    _first: tuple[RunPlan, RunOutcome] | None = None
    _smallest: RunOutcome | None = None  # the result of shrinking
    _has_used_time: bool = False  # no further run fitted
    _not_checked: Sequence[str] = ()  # by a file's ``check``
    _scope: Scope = field(default_factory=Scope)  # of the runs' checks, without their faults
    _left_out: list[str] | None = None  # the faults of tiers that every run so far has left out
    _is_ended_by_control: bool = False
    _messages: dict[int, Message] = field(default_factory=dict)  # why each listed seed is not valid
    _first_with_cause: dict[str, int] = field(default_factory=dict)  # of the unknown seeds
    _states_left: set[str] = field(default_factory=set)  # those that some run has not tried at every place
    _start_kills: StartFaults = field(default_factory=StartFaults)
    _has_history: bool = True
    _doubled: RequestsDoubled | None = None  # summed over the runs
    _crash_findings: dict[Kind, list[ShownFinding]] = field(default_factory=dict)

    def run(self) -> Summary:
        campaign = self.campaign
        started = self.clock()
        self._deadline = started + campaign.budget_s - WRAP_UP_S
        params = campaign.params_of(campaign.seeds[0])
        self._name = params.name
        self._first_faults = params.faults
        self.summary = summary = Summary(
            first_seed=campaign.seeds[0],
            bug=params.subject.bug,
            system=portable(params.system_name),
            run_dir=str(self.folder.path),
        )

        recorded = campaign.recorded
        results = ((plan, recorded) for plan in self._plans()) if recorded else self._run(self._plans())
        run_seeds(summary, results, self._add, self.folder, keep_going=campaign.keep_going, messages=self._messages)
        if self._was_stopped_at_errors and not summary.without_result:  # whose reasons are listed
            errors = "; ".join(notice.text for notice in self.notices)
            summary.decide(Verdict.UNKNOWN, joined(summary.reason, f"It had reported for {errors}"))
        if campaign.survey and (summary.verdict is Verdict.VALID or summary.reason == NO_COMPLETE_RUN):
            self._require_every_family(campaign.survey)
        if summary.verdict is Verdict.VALID and self._not_checked:
            summary.reason += f" (not checked: {'; '.join(self._not_checked)})"
        if summary.verdict is Verdict.VALID and self._left_out:
            summary.reason += f"; {self._describe_left_out(self._left_out)}"
        if campaign.survey:
            summary.replay = campaign.survey.command(None)
        else:
            self._describe_single_search(params)
        self.folder.save_verdict(summary)

        if self._first:
            explain = self._shrink if self._can_shrink else self._explain_unscheduled
            summary.counterexample = example = explain(*self._first)
            with suppress(ValueError):  # a recorded run is elsewhere
                target = Path(example.folder).relative_to(self.folder.path)
                update_symlink(self.folder.path / COUNTEREXAMPLE, str(target))
        if campaign.survey:
            self._describe_survey(campaign.survey)
        summary.duration_s = self.clock() - started
        return summary

    def _require_every_family(self, survey: Survey) -> None:
        summary = self.summary
        if not (untested := survey.untested):
            return
        further_s = survey.further_s(lambda params: self.pace.least_s(RunPlan(params, self.folder.path)))
        summary.minutes_needed = math.ceil((self.campaign.budget_s + further_s) / 60)
        advice = f"About {summary.minutes_needed} minutes would do, or choose the families with --faults"
        summary.decide(Verdict.UNKNOWN, joined(f"the time did not suffice to test {', '.join(untested)}", advice))

    def _describe_survey(self, survey: Survey) -> None:
        summary = self.summary
        if self._first:
            plan, outcome = self._first
            seed = plan.params.seed
            families = survey.blame(seed, (self._smallest or outcome).result)
            if families:
                summary.other_families = survey.other_commands(seed)
            reason = beginning_with(summary.reason_summary, summary.reason)
            faults = f"under {', '.join(families)}" if families else "without any fault"
            summary.decide(summary.verdict, prefixed(f"{faults}: ", reason))
        summary.families = survey.rows(has_ended_early=not self._has_used_time)
        untried = len(summary.families_not_tried)
        if summary.verdict is Verdict.VALID and untried:
            summary.reason += f"; {plural(untried, 'family was', 'families were')} not tried"

    def _describe_single_search(self, params: Params) -> None:
        campaign = self.campaign
        summary = self.summary
        if summary.verdict is Verdict.VALID and summary.has_crash_images:
            covered = coverage(self._crash_total(), has_history=self._has_history)
            summary.reason += f"; summed over the runs, {covered}"
        elif summary.verdict is Verdict.VALID and summary.faults_not_tried:
            command = Command(None, has_schedule=params.schedule is not None)
            summary.reason += f". {FaultsNotTried(families=summary.faults_not_tried).sentence(command)}"
        summary.replay = campaign.command(range(campaign.seeds[0], max(self._last_seed, campaign.seeds[0]) + 1))

    @property
    def _was_stopped_at_errors(self) -> bool:
        """A user who sees an error presses Ctrl-C. If a seed has passed, the error did not last."""
        summary = self.summary
        return summary.interrupted and bool(self.notices) and summary.seeds == len(summary.without_result)

    def notes(self) -> list[str]:
        """Return the lines that follow the verdict on the terminal: warnings, what was checked, and the next step."""
        summary = self.summary
        params = self.campaign.params_of(self.campaign.seeds[0])
        command = NO_COMMAND if self.campaign.recorded else Command(None, has_schedule=params.schedule is not None)
        warnings = list(summary.warnings)
        if summary.verdict is Verdict.VALID and self._left_out:
            warnings.append(self._describe_left_out(self._left_out))

        scope = Scope()
        scope.add(self._scope)
        if summary.has_crash_images:
            add_crash_images(scope, self._crash_total())
        else:
            scope.not_tried = faults_left_out(summary.faults_by_kind, summary.faults_not_tried)
        if summary.families:
            tried = {row.family: row.tried for row in summary.families if row.tried}
            untried = dict.fromkeys([*summary.families_not_tried, *summary.faults_not_tried])
            scope.not_tried = faults_left_out(tried, list(untried))
        lines = [f"warning: {text}" for text in warnings]
        lines += [self._doubled.sentence(command)] if self._doubled else []
        lines += [scope.line(), f"Next: {self._next_step(command)}."]
        if summary.verdict is Verdict.VALID and params.subject.has_load and not params.doubles_requests:
            advice = f"use --faults {DoubleRequest.name}{command.redirect('--faults')}"
            lines[-1] += f" {TryDoubleRequest.purpose}, {advice}."
        return lines

    def _crash_total(self) -> CrashOutcome:
        summary = self.summary
        places = summary.crash_places + summary.crash_places_left
        return CrashOutcome(
            nodes=summary.crash_nodes,
            states=[state for state in get_args(CrashState) if places and state not in self._states_left],
            places=places,
            checked=summary.crash_places,
            unsteady=summary.crash_places_left,
            start_kills=self._start_kills if summary.crash_nodes == 1 else None,
            start_errors=summary.failed_calls,
        )

    def _next_step(self, command: Command) -> str:
        summary = self.summary
        if summary.verdict is Verdict.UNKNOWN:
            return FIX_AND_RUN_AGAIN if self._was_stopped_at_errors else summary.remedy()
        if summary.verdict is Verdict.INVALID:
            return "read the counterexample below. After a fix, run the command in the row `test a fix`"
        if summary.families:
            return "to search further, use more --minutes"
        advice = "" if summary.has_crash_images else FaultsNotTried(families=summary.faults_not_tried).advice(command)
        return f"to find a missing fsync, {advice}" if advice else "to search further, run fresh seeds with --minutes"

    def _describe_left_out(self, faults: list[str]) -> str:
        text = FaultsLeftOut(faults=faults).sentence(HARNESS_RUN)
        if self._deadline < math.inf:
            text += ". A run also leaves out faults when its --minutes are nearly over"
        return text

    @property
    def _can_shrink(self) -> bool:
        if self._first is None:
            return False
        plan, outcome = self._first
        return not (plan.params.crash_states or outcome.result.has_failed_control)

    def _plans(self) -> Iterator[RunPlan]:
        """Yield the runs that should end in time. One that does not is canceled, and is unknown or invalid."""
        campaign = self.campaign
        deadline = time.time() + self._deadline - self.clock()
        for seed in campaign.seeds:
            try:
                params = self._next_params(seed)
            except typer.BadParameter as error:
                raise RunnerError(f"seed {seed} cannot be run: {error}") from None
            if params is None:
                self._has_used_time = True
                return
            plan = RunPlan(params, self.folder.path, campaign.report, campaign.is_remote, deadline=deadline)
            if survey := campaign.survey:
                plan = self._leaving_time(plan, survey)
            yield plan

    def _leaving_time(self, plan: RunPlan, survey: Survey) -> RunPlan:
        """Limit a run while other families are waiting for their first."""
        left_s = self._deadline - self.clock()
        if plan.params.image_faults:
            longest_s = max(survey.longest_images_s(left_s, self.pace.cores), self.pace.least_s(plan))
            plan = replace(plan, deadline=plan.deadline - max(left_s - longest_s, 0))
        return replace(plan, longest_faults_s=survey.longest_faults_s(plan.params, left_s))

    def _next_params(self, seed: int) -> Params | None:
        campaign = self.campaign
        reserved_s = min(campaign.shrink_s, campaign.budget_s * RESERVED_SHARE) if self._can_shrink else 0
        left_s = self._deadline - self.clock() - reserved_s

        def fits(params: Params, earlier_s: float) -> bool:
            needed_s = self.pace.least_s(RunPlan(params, self.folder.path))
            if params.image_faults:  # further ones are worth their time only if they can be completed
                needed_s = max(needed_s, earlier_s)
            elif params.topology.tiers and earlier_s:  # the outages of a brief run make all others seem slow
                needed_s = min(needed_s, HEADROOM * earlier_s)
            return needed_s <= left_s

        if campaign.survey:
            return campaign.survey.choose(seed, self.clock(), self.pace.cores, fits, left_s)
        params = campaign.params_of(seed)
        is_first = seed == campaign.seeds[0]
        return params if is_first or self.pace.longest_s(RunPlan(params, self.folder.path)) <= left_s else None

    def _run(self, plans: Iterable[RunPlan]) -> Results[RunPlan, RunOutcome]:
        with closing(self.runner(self.pace.watch(plans))) as results:
            for plan, result in results:
                self.pace.add(plan, result)
                if isinstance(result, RunOutcome):
                    with saving_evidence(result.folder):
                        result = result.unpack()
                    if plan.out != self.folder.path:
                        _prune(result.folder, keep_files=bool(result.violations))
                yield plan, result

    def _add(self, plan: RunPlan, outcome: RunOutcome | NoResult) -> bool:
        """Count a seed's run. Return whether the campaign should end, whatever that run's verdict."""
        summary = self.summary
        seed = plan.params.seed
        self._last_seed = max(self._last_seed, seed)  # earlier seeds may still be running
        survey = self.campaign.survey
        excuse = survey.add(seed, outcome, self.clock()) if survey else ""
        if excuse:
            summary.incomplete.append(seed)
        command = plan.params.replay_command(RUNS) if survey else self.campaign.command(range(seed, seed + 1))
        if isinstance(outcome, NoResult):
            if not excuse:
                self._add_unknown(seed, as_message(outcome.reason), without_numbers(str(outcome.reason)), command)
            return False

        result = outcome.result
        kind = INCOMPLETE if excuse else next(iter(outcome.violations), result.verdict)
        summary.count_work(result.faults, operation_totals(result.operations.values())["all"], outcome.cpu_s)
        not_tried = dict.fromkeys([*summary.faults_not_tried, *result.faults_not_tried])
        summary.faults_not_tried = [name for name in not_tried if name not in summary.faults_by_kind]
        for name in OUTCOMES:
            summary.fault_outcomes[name] += result.fault_totals[name]
        if survey:  # its table counts the places of crash images instead
            summary.discount(result, plan.params.image_faults if excuse in COUNTED else result.faults)
        left_out = [name for hint in result.coded_hints if isinstance(hint, FaultsLeftOut) for name in hint.faults]
        if plan.params.faults == self._first_faults:  # other families leave out other things
            self._left_out = [name for name in left_out if self._left_out is None or name in self._left_out]
        if not excuse:
            self._scope.add(scope_of_checks(result))
        if result.check:
            self._not_checked = result.check.not_checked
        self._add_warnings(seed, outcome)
        for doubled in (hint for hint in result.coded_hints if isinstance(hint, RequestsDoubled)):
            self._doubled = self._doubled.plus(doubled) if self._doubled else doubled
        for host, times in result.restarts.items():
            summary.restarts[host] += times

        self._kinds[kind] += 1
        has_new_finding = self._add_crash_images(seed, outcome)
        is_kept = self._kinds[kind] <= RUNS_KEPT or has_new_finding
        replay = _replay_command(outcome.folder) if is_kept else command
        if kind == "unknown":
            reason = result.outlined(result.reason_for(HARNESS_RUN))
            self._add_unknown(seed, reason, cause_of(result), replay)
            self.notify(Notice("an unknown run", f"seed {seed} is unknown: {reason.summary}"))
            if result.has_failed_control and not summary.unknown_control:
                summary.unknown_control = [f"Seed {seed}: {sentence(result.failed_control)}", *result.contradiction]
        elif outcome.violations and summary.count_failure(kind):
            folder = str(outcome.folder) if is_kept else ""
            detail = self._messages[seed] = _detail(outcome)
            failed_seed = FailedSeed(seed, kind, str(detail), traceback="", digest="", folder=folder, replay=replay)
            summary.failures.append(failed_seed)
            self._first = self._first or (plan, outcome)

        if is_kept:
            summary.folders[seed] = str(outcome.folder)
        if kind in ("valid", INCOMPLETE) or (self._kinds[kind] > 1 and not has_new_finding):
            _prune(outcome.folder, keep_files=is_kept)
        if survey:
            summary.families = survey.rows(has_ended_early=True)  # as they stay if this process is killed
        self.show(summary, f"{len(summary.without_result)} unknown")

        # A control has no faults, so other seeds would probably fail in the same way.
        self._is_ended_by_control = result.has_failed_control and not self.campaign.keep_going
        return self._is_ended_by_control

    def _add_unknown(self, seed: int, reason: Message, cause: str, replay: str) -> None:
        self._messages[seed] = reason
        like = self._first_with_cause.setdefault(cause, seed)
        self.summary.without_result.append(SeedWithoutResult(seed, str(reason), replay, like=like))

    def _add_warnings(self, seed: int, outcome: RunOutcome) -> None:
        summary = self.summary
        command = NO_COMMAND if self.campaign.recorded else HARNESS_RUN
        add_warnings(summary.coded_warnings, outcome.result, seed, command)
        summary.warnings = [warning.describe() for warning in summary.coded_warnings]

    def _add_crash_images(self, seed: int, outcome: RunOutcome) -> bool:
        """Return whether the run has a finding that no earlier one had."""
        summary = self.summary
        if not (images := outcome.result.crash_images):
            return False
        summary.crash_places += images.checked
        summary.crash_places_left += images.places - images.checked
        if images.places:
            self._states_left.update(state for state in get_args(CrashState) if state not in images.states)
        if kills := images.start_kills:
            self._start_kills.kinds += kills.kinds
            self._start_kills.injected += kills.injected
        if errors := images.start_errors:
            summary.start_errors += errors.injected
            summary.start_errors_left += errors.kinds - errors.injected
        summary.crash_call_kinds = list(dict.fromkeys([*summary.crash_call_kinds, *images.call_kinds]))
        summary.crash_nodes = max(summary.crash_nodes, images.nodes)
        summary.crash_rare_calls = list(dict.fromkeys([*summary.crash_rare_calls, *images.rare_calls]))
        summary.crash_missed_updates = max(summary.crash_missed_updates, images.missed_updates)
        self._has_history = has_history(outcome.result)
        summary.crash_method = summary.crash_method or method_notes(outcome.result, metadata.version("telegraft"))
        new = add_findings(self._crash_findings, outcome, seed)
        summary.crash_findings += new
        return bool(new)

    def _explain_unscheduled(self, plan: RunPlan, outcome: RunOutcome) -> Reproduction:
        """Return the counterexample of a run that has crash images, or that ended before its faults."""
        example = _reproduction(plan, outcome, outcome.violations[0], original_faults=0)
        example.shrinking = f"Seed {example.seed} ended before its first fault, so there is nothing to shrink."
        if not example.control_failed:
            example.shrinking = _why_not_shrunk(outcome.result)

        campaign = self.campaign
        example.schedule = ""
        if campaign.recorded:
            example.retest = outcome.result.replay
        elif campaign.survey:
            example.retest = campaign.survey.command(campaign.survey.params_of_search(example.seed))
        elif campaign.budget_s < math.inf:  # its seeds have no end
            example.retest = self.summary.replay
        else:
            example.retest = campaign.command(campaign.seeds)
        return example

    def _shrink(self, plan: RunPlan, outcome: RunOutcome) -> Reproduction:
        """Return the counterexample: the first invalid run, shrunk as far as time permits."""
        left_s = self._deadline - self.clock() if self._deadline < math.inf else self.campaign.shrink_s
        deadline = self.clock() + left_s
        # A trial must show the same anomaly, which an earlier one of another kind would hide.
        plan = replace(plan, params=plan.params.changed(fail_fast=False))
        plan = replace(plan, out=self.folder.path / "shrink", report=False, deadline=time.time() + left_s)
        plan = replace(plan, longest_faults_s=math.inf)
        if plan.params.topology.tiers or plan.params.paces_faults:  # it has the links and the times that the run chose
            saved = load_schedule(outcome.folder, plan.params)
            plan = replace(plan, params=plan.params.with_schedule(saved.faults))

        def fits(candidate: RunPlan, best: RunPlan) -> bool:
            fresh_s = math.ceil(FRESH_RUNS / self.pace.jobs()) * self.pace.typical_s(best)
            return self.clock() + self.pace.typical_s(candidate) + min(fresh_s, left_s * RESERVED_SHARE) <= deadline

        def show(activity: str) -> None:
            # The line also counts the faults that have started, which may be fewer than the plan has.
            left = len(faults_of(shrinker.best.plan))
            planned = plural(len(faults_of(plan)), "planned fault")
            self.show(self.summary, f"shrinking: {left} of {planned} left, {activity}")

        guesses = list(suspects(plan.params, read_timeline(plan.params, outcome)))
        shrinker = RunShrinker(plan, outcome, self._run, guesses, fits)
        fresh = []
        problem = ""
        if self.campaign.shrink_s and not self.summary.interrupted:
            try:
                shrinker.run(left_s, lambda: show(plural(shrinker.trials, "trial")))
                best = shrinker.best.plan
                # A run that waits for lost adds takes longer than others, and the deadline does not cancel it.
                hit_s = min(hit.elapsed_s for hit in shrinker.best.hits)
                repeats = (
                    best for _ in range(FRESH_RUNS) if self.clock() + max(self.pace.typical_s(best), hit_s) <= deadline
                )
                with closing(self._run(repeats)) as results:
                    for _, result in results:
                        if isinstance(result, RunOutcome):
                            fresh.append(shrinker.reproduces(result))
                        show(f"reproduced in {sum(fresh)} of {len(fresh)}")
            except KeyboardInterrupt:  # keep the smallest schedule so far
                self.summary.interrupted = True
                problem = f" {INTERRUPTED}"
            except RunnerError as error:
                problem = f" Shrinking stopped: {error}."

        example = _reproduction(shrinker.best.plan, shrinker.best.hits[0], shrinker.violation, len(faults_of(plan)))
        self._smallest = shrinker.best.hits[0]
        example.trials = shrinker.trials
        example.reproduced = sum(fresh)
        example.runs = len(fresh)
        is_smaller = shrinker.best.plan is not plan
        example.shrinking = _describe_shrinking(example, is_smaller=is_smaller) + problem
        if not shrinker.is_done and not example.control_failed:
            example.shrink = shlex.join(["telegraft", "harness", "shrink", portable(example.folder)])
        self._add_warnings(example.seed, shrinker.best.hits[0])
        return example

    def _keep_unfinished_runs(self) -> None:
        """Keep the logs of the runs without a result, unless they were canceled because of another's violation."""
        summary = self.summary
        unknown = {lost.seed for lost in summary.without_result}
        for path in sorted((self.folder.path / self._name).glob("*")):
            if path.is_symlink() or str(path) in summary.folders.values():
                continue
            with suppress(NotARunFolder):  # it was canceled before it began
                seed = load_params(path).seed
                if seed in summary.incomplete:
                    continue
                if seed in unknown or summary.interrupted or not (summary.failures or self._is_ended_by_control):
                    summary.folders[seed] = str(path)
                    summary.unfinished.append(seed)
                    _prune(path, keep_files=True)

    def remove_other_runs(self) -> None:
        """Once all runs have ended, remove those that are not kept, such as all trials but the counterexample."""
        self._keep_unfinished_runs()
        example = self.summary.counterexample
        kept = {*self.summary.folders.values(), example.folder if example else ""}
        for out in (self.folder.path, self.folder.path / "shrink"):
            for path in (out / "latest", *(out / self._name).glob("*")):
                if path.is_symlink():
                    path.unlink()
                elif str(path) not in kept and path.name != self._name:
                    shutil.rmtree(path, ignore_errors=True)


def _why_not_shrunk(result: Result) -> str:
    if not any(result.real_faults.values()):
        return "Crash images have no schedule of faults, so shrinking has nothing to remove."
    if isinstance(result.violation, CrashImage):
        return "Each finding can be started again from its image, so the kills before it are not shrunk."
    return "This violation needed no crash image. To shrink its kills, search for it with --faults kill."


def _prune(folder: Path, *, keep_files: bool) -> None:
    """Remove a run's folder, or with ``keep_files`` only the data of its nodes and its crash images."""
    images = list(folder.glob(FOLDER))
    for path in [*folder.glob("nodes/*/"), *images] if keep_files else [folder]:
        shutil.rmtree(path, ignore_errors=True)
    if images and (folder / "report.html").exists():  # it offers to start the node on them
        with suppress(ReportError):
            run_page.write_report(folder)


def _replay_command(folder: Path) -> str:
    return shlex.join(["telegraft", "harness", "replay", portable(folder)])


def _violation(result: Result) -> Message:
    """Return what a campaign says about the violation of a run. The summary goes into the campaign's headline."""
    violation = result.violation
    place = f" ({violation.place})" if violation.place else ""
    return joined(f"{violation.claim}{place}", violation.explanation)


def _detail(outcome: RunOutcome, *, with_control: bool = False) -> Message:
    """Return the violation with the hints that could explain it away. ``harness shrink`` shows them too."""
    result = outcome.result
    detail = _violation(result)
    kinds = (StartupNamesLost, FilesLost) if result.beyond_ext4 else (StartupNamesLost,)
    hints = result.hint_sentences(NO_COMMAND, *kinds, DoublingSuspected, FaultsEndedEarly, SearchEndedEarly)
    if with_control and result.failed_control:
        hints.append(sentence(result.failed_control))
    if not hints:
        return detail
    return beginning_with(detail.summary.rstrip("."), " ".join([f"{detail.text.rstrip('.')}.", *hints]))


def _reproduction(plan: RunPlan, outcome: RunOutcome, violation: str, original_faults: int) -> Reproduction:
    timeline = read_timeline(plan.params, outcome)
    faults = [
        f"{_interval(span_s)} (planned: {_interval([fault.start_ms / 1000, fault.end_ms / 1000])}): {text}"
        for fault, span_s, text in zip(timeline.faults, timeline.spans_s, timeline.descriptions, strict=True)
    ]
    schedule = RunFolder(plan.out, outcome.folder).schedule
    return Reproduction(
        seed=plan.params.seed,
        property=violation,
        detail=str(_detail(outcome, with_control=True)),
        faults=faults,
        original_faults=original_faults,
        duration_s=plan.params.duration_s,
        options=dict(plan.params.subject.options),
        shape=plan.params.shape_record,
        folder=str(outcome.folder),
        schedule=str(schedule),
        replay=_replay_command(outcome.folder),
        retest=schedule_command(plan.params.with_schedule(faults_of(plan)), schedule, RETEST_SEEDS),
        control_failed=outcome.result.has_failed_control,
        contradiction=outcome.result.contradiction if outcome.result.has_failed_control else [],
    )


def _interval(times_s: list[float]) -> str:
    return " to ".join(f"{at_s:.1f} s" for at_s in times_s)


def _describe_shrinking(example: Reproduction, *, is_smaller: bool) -> str:
    text = f"Seed {example.seed} was not shrunk."
    if example.trials:
        change = f"shrunk from {plural(example.original_faults, 'fault')} to {len(example.faults)}"
        if len(example.faults) >= example.original_faults:
            change = f"shrunk to a shorter run with {plural(len(example.faults), 'fault')}"
        text = f"Seed {example.seed} {change if is_smaller else 'did not shrink'}"
        text += f" in {plural(example.trials, 'trial')}."
    if example.runs:
        text += (
            f" The schedule reproduced the violation in {example.reproduced} of {plural(example.runs, 'fresh run')}."
        )
    elif example.trials:
        text += " How often the schedule reproduces the violation was not measured."
    return text
