"""Simulates many seeds. Such a campaign is ``valid`` only if every required event has occurred, too.

    runs/simulate/20260801T120000Z-1/
      verdict.json      the ``Summary``
      digest.txt        the digest of all seeds
      versions.json     the software on which the digest depends
      seed-7/           the plan and digest of each seed that failed or has no result

``harness.campaign.simulated.replay`` adds the files of the first failure.
"""

from __future__ import annotations

import math
import shlex
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from hashlib import blake2b
from pathlib import Path

from harness.campaign.processes import NoResult, Runner
from harness.campaign.seeds import BaseSummary, FailedSeed, SeedWithoutResult, run_seeds
from harness.campaign.simulated.counterexample import Counterexample
from harness.campaign.versions import versions
from harness.run.run_folder import RunFolder
from harness.simulation.checks.coverage import required_events
from harness.simulation.cluster.draw import draw_plan
from harness.simulation.cluster.outcome import Outcome
from harness.simulation.cluster.plan import Plan
from linearizability.report.formatting import plural
from linearizability.verdict import Verdict

MISSING_EVENTS_NAMED = 8

PLAN_FILE = "plan.json"
DIGEST_FILE = "digest.txt"
VERSIONS_FILE = "versions.json"


class Summary(BaseSummary, kw_only=True):
    counterexample: Counterexample | None = None

    def headline(self) -> str:
        """Return ``reason``, without the details of a failure that the counterexample gives for its shrunk plan."""
        if self.counterexample is None:
            return self.reason
        headline = f"seed {self.counterexample.seed} violates {self.counterexample.failure.property}"
        if self.failed > 1:
            headline += f" ({self.failed:,} of {self.seeds:,} seeds failed)"
        return headline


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

    def plans(self) -> Iterator[Plan]:
        deadline = time.monotonic() + self.budget_s
        for seed in self.seeds:
            yield self.plan or draw_plan(seed, bug=self.bug, state_machine=self.state_machine)
            if time.monotonic() >= deadline:
                return

    def command(self, seeds: range) -> str:
        """Return the command that runs ``seeds`` with this campaign's options."""
        words = ["telegraft", "harness", "simulate", "--seeds", f"{seeds[0]}..{seeds[-1]}"]
        if self.bug:
            words += ["--bug", self.bug]
        if self.state_machine:
            words += ["--state-machine", self.state_machine]
        if self.keep_going:
            words.append("--keep-going")
        return shlex.join(words)


def run_campaign(
    campaign: Campaign,
    runner: Runner[Plan, Outcome],
    folder: RunFolder,
    on_progress: Callable[[Summary], None] = lambda _: None,
) -> Summary:
    """Run the campaign's plans with ``runner``, and record it in ``folder``. Ctrl-C ends it early, with a summary."""
    required = () if campaign.plan else required_events(has_state_machine=bool(campaign.state_machine))
    summary = Summary(
        first_seed=campaign.seeds[0],
        bug=campaign.bug,
        state_machine=campaign.state_machine,
        coverage=dict.fromkeys(required, 0),
        run_dir=str(folder.path),
    )
    digest = blake2b(digest_size=16)

    def add(plan: Plan, result: Outcome | NoResult) -> bool:
        """Count a result, and return whether the campaign can end early."""
        _add_to_summary(summary, plan, result, folder)
        seed_digest = result.digest if isinstance(result, Outcome) else None
        digest.update(f"{plan.seed} {seed_digest}\n".encode())
        on_progress(summary)
        return campaign.until_covered and all(summary.coverage.values())

    run_seeds(summary, runner(campaign.plans()), add, folder, keep_going=campaign.keep_going)

    summary.digest = digest.hexdigest()
    if campaign.plan:
        summary.replay = replay_command(folder.path)
    else:
        summary.replay = campaign.command(campaign.seeds[: summary.seeds or 1])
    if summary.verdict is Verdict.VALID:
        summary.verdict, summary.reason = _check_coverage(summary, campaign)

    folder.write_json(folder.verdict, summary)
    _save_digest(summary.digest, campaign.state_machine, folder, folder.path)
    return summary


def _add_to_summary(summary: Summary, plan: Plan, result: Outcome | NoResult, folder: RunFolder) -> None:
    """Add one seed's result to ``summary``. Save its plan for replay if it has no result or is a listed failure."""
    if isinstance(result, NoResult):
        path = _save(plan, None, folder)
        summary.without_result.append(SeedWithoutResult(plan.seed, result.reason, replay_command(path)))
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
        )
        summary.failures.append(failed_seed)


def save_plan(plan: Plan, outcome: Outcome | None, folder: RunFolder, path: Path) -> None:
    """Write a plan and the digest of its run into ``path``, a folder of the campaign."""
    folder.write_json(path / PLAN_FILE, plan)
    _save_digest(outcome.digest if outcome else "", plan.state_machine, folder, path)


def _save_digest(digest: str, state_machine: str, folder: RunFolder, path: Path) -> None:
    (path / DIGEST_FILE).write_text(f"{digest}\n")
    folder.write_json(path / VERSIONS_FILE, versions(state_machine))


def _save(plan: Plan, outcome: Outcome | None, folder: RunFolder) -> Path:
    """Write the plan into a folder of its own, and return that folder."""
    path = folder.path / f"seed-{plan.seed}"
    path.mkdir()
    save_plan(plan, outcome, folder, path)
    return path


def replay_command(path: Path) -> str:
    return shlex.join(["telegraft", "harness", "replay", str(path)])


def _check_coverage(summary: Summary, campaign: Campaign) -> tuple[Verdict, str]:
    """Return the verdict and its reason for a campaign whose seeds all passed.

    The verdict is unknown if a required event never occurred, because the campaign has then tested too little.
    """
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
    if campaign.until_covered and summary.seeds < len(campaign.seeds):
        advice = f"The {campaign.budget_s:g} s ran out first; without a limit: {campaign.command(campaign.seeds)}"
    return Verdict.UNKNOWN, f"{passed}, but {plural(len(missing), 'required event')} never occurred: {named}. {advice}"
