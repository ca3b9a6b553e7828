"""Simulates many seeds. Such a campaign is ``valid`` only if every required event has occurred, too.

    runs/simulate/20260801T120000Z-1/
      verdict.json      the ``Summary``
      digest.txt        the digest of all seeds
      versions.json     the software on which the digest depends
      code.json         with a user's service or plug-in: how to find it
      seed-7/           the plan and digest of each seed that failed or has no result
      corpus/           of a guided campaign: the plans that reached new code, the rarest first

``telegraft.harness.simulation.campaign.replay`` adds the files of the first failure.
"""

import math
import shlex
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from hashlib import blake2b
from pathlib import Path

import msgspec

from linearizability.shared_output.formatting import plural, visible
from linearizability.verdict import Verdict
from telegraft.harness.campaign.campaign_verdict import BaseSummary, FailedSeed, SeedWithoutResult, run_seeds, seed_name
from telegraft.harness.campaign.processes import NoResult, Results, Runner
from telegraft.harness.campaign.versions import versions
from telegraft.harness.message import Text, beginning_with, joined
from telegraft.harness.saved_runs.run_folder import RunFolder, saving_evidence
from telegraft.harness.saved_runs.user_code import save_code
from telegraft.harness.simulation.campaign.corpus import Corpus
from telegraft.harness.simulation.campaign.counterexample import Counterexample
from telegraft.harness.simulation.checks import repairs
from telegraft.harness.simulation.cluster.outcome import CHECK_FAILED, Outcome
from telegraft.harness.simulation.cluster.plan import Plan
from telegraft.harness.simulation.code_coverage import CodeCoverage, coverage_of
from telegraft.harness.simulation.plans.coverage import required_events
from telegraft.harness.simulation.plans.draw import CYCLE, draw_plan
from telegraft.harness.simulation.retired import RETIRED_CHECKS, RETIRED_WORKLOADS
from telegraft.harness.simulation.service import coverage as service_coverage
from telegraft.harness.simulation.service.diagnosis import UNUSABLE, ServiceUnusable
from telegraft.harness.simulation.service.loading import split_reference
from telegraft.impl.cli.portable_paths import portable, working_directory

MISSING_EVENTS_NAMED = 8

ROUND_GROWTH = 4
"""A round of a guided campaign has up to this fraction (one in N) of the plans before it, to keep many workers busy."""

MAX_ROUND_CYCLES = 200

CORPUS_FOLDER = "corpus"
PLAN_FILE = "plan.json"
DIGEST_FILE = "digest.txt"
VERSIONS_FILE = "versions.json"


class Summary(BaseSummary, kw_only=True):
    counterexample: Counterexample | None = None
    service: str = ""
    theme: str = ""
    guided: bool = False
    code: CodeCoverage | None = None
    """None if the campaign did not have every theme, or ran a user's state machine."""
    kept_plans: int = 0
    """The size of a guided campaign's corpus."""
    retired_workloads: list[str] = msgspec.field(default_factory=list)
    """The workloads of a saved plan that the simulator no longer has."""
    retired_checks: list[str] = msgspec.field(default_factory=list)
    """The same for the properties that a saved run violated."""

    def omissions(self) -> str:
        """Return a sentence that names the retired workloads and checks, or "" if there are none."""
        names = ", ".join([*self.retired_workloads, *self.retired_checks])
        return f"Left out, because the simulator no longer has them: {names}" if names else ""

    def headline(self) -> list[str]:
        if self.counterexample:
            failure = self.counterexample.failure
            detail = beginning_with(visible(failure.summary), visible(failure.detail))
            when = f" at {failure.time_s:.3f} s" if failure.time_s else ""
            return list(filter(None, [f"{self.statement()}{when}: {detail.summary}", detail.details]))
        if self.verdict is Verdict.VALID:
            return [self.reason]
        return super().headline()

    def statement(self) -> str:
        """Return ``reason``, without the details of a failure that the counterexample gives for its shrunk plan."""
        if self.counterexample is None:
            return self.reason
        variant = self.failures[0].variant if self.failures else 0
        others = f" ({self.failed:,} of {self.seeds:,} seeds failed)" if self.failed > 1 else ""
        seed = seed_name(self.counterexample.seed, variant)
        return f"seed {seed} violates {self.counterexample.failure.property}{others}"


@dataclass(frozen=True)
class Campaign:
    """The seeds to run and their options. After ``budget_s``, no further seed starts."""

    seeds: range
    budget_s: float = math.inf
    bug: str = ""
    state_machine: str = ""
    keep_going: bool = False
    plan: Plan | None = None
    """A saved plan to run instead of a drawn one. No coverage is required of it."""
    until_covered: bool = False
    """Whether to stop once every required event has occurred."""
    guided: bool = False
    """Whether every second cycle of seeds gives way to variants of the plans that reached new code."""
    service: str = ""
    theme: str = ""
    """The theme of all seeds. It cannot reach the events that a whole cycle must."""
    saved_violations: tuple[str, ...] = ()
    """In a replay, the properties that the saved run violated."""

    def required_events(self) -> tuple[str, ...]:
        if self.plan:
            return (service_coverage.COMMAND_SUCCEEDED,) if self.service else ()
        if self.service:
            return service_coverage.COVERAGE
        if self.theme:
            return repairs.THEME_COVERAGE if self.theme == "repair" else ()
        return required_events(has_state_machine=bool(self.state_machine))

    def _draw(self, seed: int) -> Plan:
        return draw_plan(seed, bug=self.bug, state_machine=self.state_machine, service=self.service, theme=self.theme)

    def results(self, runner: Runner[Plan, Outcome], corpus: Corpus) -> Results[Plan, Outcome]:
        """Run the plans, and yield their results in order. The caller adds each to ``corpus``.

        Variants derive only from the rounds that have ended, so they do not depend on the number or speed of the jobs.
        """
        deadline = time.monotonic() + self.budget_s

        def plans(seeds: range, variants: dict[int, Plan]) -> Iterator[Plan]:
            for seed in seeds:
                yield self.plan or variants.get(seed) or self._draw(seed)
                if time.monotonic() >= deadline:
                    return

        for seeds in self._rounds():
            variants = corpus.variants(filter(self._is_variant, seeds)) if self.guided else {}
            yield from runner(plans(seeds, variants))
            if time.monotonic() >= deadline:
                return

    def _rounds(self) -> Iterator[range]:
        if not self.guided:
            yield self.seeds
            return

        done = 0
        while done < len(self.seeds):
            cycles = min(2 + done // len(CYCLE) // ROUND_GROWTH, MAX_ROUND_CYCLES)
            yield self.seeds[done : done + cycles * len(CYCLE)]
            done += cycles * len(CYCLE)

    def _is_variant(self, seed: int) -> bool:
        cycle = (seed - self.seeds[0]) // len(CYCLE)
        return cycle % 2 == 0  # the first round has no corpus yet, and so no variants

    def command(self, seeds: range) -> str:
        """Return the command that runs ``seeds`` with this campaign's options."""
        words = ["telegraft", "harness", "simulate", "--seeds", f"{seeds[0]}..{seeds[-1]}"]
        if self.bug:
            words += ["--bug", self.bug]
        if self.state_machine:
            words += ["--state-machine", portable(self.state_machine)]
        if self.service:
            words += ["--service", portable(self.service)]
        if self.theme:
            words += ["--theme", self.theme]
        if self.keep_going:
            words.append("--keep-going")
        if self.guided:
            words.append("--guided")
        return shlex.join(words)


def program_of(subject: Campaign | Plan) -> str:
    """Return the user's file that is simulated, or ""."""
    file, _ = split_reference(subject.service)
    return file or subject.state_machine


def run_campaign(
    campaign: Campaign,
    runner: Runner[Plan, Outcome],
    folder: RunFolder,
    on_progress: Callable[[Summary], None] = lambda _: None,
) -> Summary:
    """Run the campaign's plans with ``runner``, and record it in ``folder``. Ctrl-C ends it early, with a summary.

    Raises ``ServiceUnusable`` if a run shows a mistake in the description of a service.
    """
    summary = Summary(
        first_seed=campaign.seeds[0],
        bug=campaign.bug,
        state_machine=portable(campaign.state_machine),
        service=portable(campaign.service),
        theme=campaign.theme,
        coverage=dict.fromkeys(campaign.required_events(), 0),
        run_dir=str(folder.path),
        guided=campaign.guided,
        retired_checks=sorted(RETIRED_CHECKS.intersection(campaign.saved_violations)),
    )
    if campaign.plan:
        summary.retired_workloads = sorted(RETIRED_WORKLOADS.intersection(campaign.plan.workloads))
    corpus = Corpus()
    digest = blake2b(digest_size=16)

    def add(plan: Plan, result: Outcome | NoResult) -> bool:
        """Count a result, and return whether the campaign can end early."""
        if isinstance(result, Outcome) and campaign.service:
            _check_usable(result, summary)
            if not campaign.plan:
                _require_listed_events(result, summary)
        _add_to_summary(summary, plan, result, folder)
        if isinstance(result, Outcome):
            corpus.add(plan, result)
        seed_digest = result.digest if isinstance(result, Outcome) else None
        digest.update(f"{plan.seed} {seed_digest}\n".encode())
        on_progress(summary)
        return campaign.until_covered and all(summary.coverage.values())

    run_seeds(summary, campaign.results(runner, corpus), add, folder, keep_going=campaign.keep_going)

    if corpus.hits and summary.seeds >= len(CYCLE) and not campaign.state_machine and not campaign.theme:
        summary.code = coverage_of(corpus.hits.keys())
    if campaign.guided:
        summary.kept_plans = len(corpus.kept)
        with saving_evidence(folder.path):
            _save_corpus(corpus, folder)

    summary.digest = digest.hexdigest()
    if campaign.plan:
        summary.replay = replay_command(folder.path)
    else:
        summary.replay = campaign.command(campaign.seeds[: summary.seeds or 1])
    if summary.verdict is Verdict.VALID:
        summary.decide(*_check_coverage(summary, campaign))

    with saving_evidence(folder.path):
        folder.write_json(folder.verdict, summary)
        _save_provenance(summary.digest, program_of(campaign), folder, folder.path)
    return summary


def _check_usable(outcome: Outcome, summary: Summary) -> None:
    """Raise ``ServiceUnusable`` for a mistake in a service's description, unless a real failure is already known."""
    failure = outcome.failure
    if failure is not None and failure.property == UNUSABLE and not summary.failures:
        raise ServiceUnusable(f"with seed {outcome.seed}, {failure.detail}" if failure.time_s else failure.detail)


def _require_listed_events(outcome: Outcome, summary: Summary) -> None:
    for event in outcome.coverage:
        if event.startswith(service_coverage.PREFIX):
            summary.coverage.setdefault(event, 0)


def _add_to_summary(summary: Summary, plan: Plan, result: Outcome | NoResult, folder: RunFolder) -> None:
    """Add one seed's result to ``summary``. Save its plan for replay if it has no result or is a listed failure."""
    if isinstance(result, NoResult):
        path = _save(plan, None, folder)
        summary.without_result.append(SeedWithoutResult(plan.seed, str(result.reason), replay_command(path)))
        return

    summary.count_work(result.faults, result.operations, result.cpu_s)
    summary.simulated_s += result.simulated_s
    for event, count in result.coverage.items():
        if event in summary.coverage:
            summary.coverage[event] += count
        else:
            summary.other_events[event] += count

    failure = result.failure
    if failure is None:
        return
    if failure.property == CHECK_FAILED:
        reason = f"a check failed with {failure.detail}"
        replay = replay_command(_save(plan, result, folder))
        summary.without_result.append(SeedWithoutResult(plan.seed, reason, replay, failure.traceback))
        return

    is_listed = summary.count_failure(failure.property)
    if is_listed:
        path = _save(plan, result, folder)
        failed_seed = FailedSeed(
            seed=plan.seed,
            property=failure.property,
            detail=failure.detail,
            traceback=failure.traceback,
            digest=result.digest,
            folder=str(path),
            replay=replay_command(path),
            variant=plan.variant,
        )
        summary.failures.append(failed_seed)


def save_plan(plan: Plan, outcome: Outcome | None, folder: RunFolder, path: Path) -> None:
    """Write a plan and the digest of its run into ``path``, a folder of the campaign."""
    folder.write_json(path / PLAN_FILE, _portable_plan(plan))
    _save_provenance(outcome.digest if outcome else "", program_of(plan), folder, path)


def _portable_plan(plan: Plan) -> Plan:
    return msgspec.structs.replace(plan, service=portable(plan.service), state_machine=portable(plan.state_machine))


def _save_provenance(digest: str, program: str, folder: RunFolder, path: Path) -> None:
    """Write a digest, and what a replay needs to know about the code that gave it."""
    (path / DIGEST_FILE).write_text(f"{digest}\n")
    folder.write_json(path / VERSIONS_FILE, versions(program))
    save_code(path, program, working_directory())


def _save(plan: Plan, outcome: Outcome | None, folder: RunFolder) -> Path:
    """Write the plan into a folder of its own, and return that folder."""
    path = folder.path / _file_stem(plan)
    with saving_evidence(path):
        path.mkdir()
        save_plan(plan, outcome, folder, path)
    return path


def _save_corpus(corpus: Corpus, folder: RunFolder) -> None:
    path = folder.path / CORPUS_FOLDER
    path.mkdir()
    for rank, plan in enumerate(corpus.rarest_first(), 1):
        folder.write_json(path / f"{rank:04}-{_file_stem(plan)}.json", _portable_plan(plan))


def _file_stem(plan: Plan) -> str:
    return f"variant-{plan.variant}" if plan.variant else f"seed-{plan.seed}"


def replay_command(path: Path) -> str:
    return shlex.join(["telegraft", "harness", "replay", portable(path)])


def _check_coverage(summary: Summary, campaign: Campaign) -> tuple[Verdict, Text]:
    """Return the verdict and its reason for a campaign whose seeds all passed.

    The verdict is unknown if a required event never occurred, or if a workload or a check did not run.
    """
    if summary.retired_checks:
        names = ", ".join(summary.retired_checks)
        return Verdict.UNKNOWN, joined(
            f"the saved run violated {names}, which the simulator no longer checks",
            "Its other checks passed",
        )
    if summary.retired_workloads:
        names = ", ".join(summary.retired_workloads)
        return Verdict.UNKNOWN, joined(
            f"the plan's cluster passed, but the simulator no longer has {names}",
            "For a verdict on the cluster alone, remove these workloads from the plan",
        )

    subject = "the plan" if campaign.plan else plural(summary.seeds, "seed")
    passed = f"{subject} passed"
    if summary.bug:
        passed += f" despite the injected bug {summary.bug}"
    if not summary.coverage:
        return Verdict.VALID, passed

    missing = [event for event, count in summary.coverage.items() if not count]
    if not missing:
        return Verdict.VALID, f"{passed}, and all {len(summary.coverage)} required events occurred"

    named = "; ".join(missing[:MISSING_EVENTS_NAMED])
    if len(missing) > MISSING_EVENTS_NAMED:
        named += f"; and {len(missing) - MISSING_EVENTS_NAMED} more"
    advice = "Run more seeds with --seeds or --minutes"
    if any(event.startswith(service_coverage.PREFIX) for event in missing):
        advice = "Check that the operations make calls that the state machine accepts, or run more seeds"
    if campaign.until_covered and summary.seeds < len(campaign.seeds):
        advice = f"The {campaign.budget_s:g} s ran out first; without a limit: {campaign.command(campaign.seeds)}"
    cause = f"{passed}, but {plural(len(missing), 'required event')} never occurred: {named}"
    return Verdict.UNKNOWN, joined(cause, advice)
