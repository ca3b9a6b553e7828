"""Runs many seeds, adds up their outcomes, and decides the verdict.

Outcomes are added in seed order, so the summary does not depend on how many processes or machines ran them. A failure
makes a campaign ``invalid``. It is ``valid`` only if every seed has a result and every required event has occurred.

    runs/simulate/20260801T120000Z-1/
      verdict.json      the ``Summary``
      digest.txt        the digest of all seeds
      versions.json     the software on which the digest depends
      seed-7/           the plan and digest of each seed that failed or has no result

``harness.simulation.search.replay`` adds the files of the first failure.
"""

from __future__ import annotations

import math
import shlex
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from dataclasses import dataclass
from hashlib import blake2b
from pathlib import Path

import msgspec

from harness.run.run_folder import RunFolder
from harness.simulation.checks.coverage import required_events
from harness.simulation.cluster.draw import draw_plan
from harness.simulation.cluster.outcome import Outcome
from harness.simulation.cluster.plan import Plan
from harness.simulation.search.counterexample import Counterexample
from harness.simulation.search.processes import NoResult, Results, RunnerError
from harness.simulation.search.versions import versions
from linearizability.report.formatting import plural
from linearizability.verdict import Verdict

MAX_FAILURES_PER_PROPERTY = 100
"""Further failures are only counted. The bound is per property, so that a common failure cannot hide a rare one."""

MAX_WITHOUT_RESULT = 20
"""A campaign gives up after this many seeds without a result."""

MISSING_EVENTS_NAMED = 8

PLAN_FILE, DIGEST_FILE, VERSIONS_FILE = "plan.json", "digest.txt", "versions.json"


class FailedSeed(msgspec.Struct, frozen=True):
    """A seed that violated a property. ``folder`` holds its plan.json, and the command ``replay`` repeats it."""

    seed: int
    property: str
    detail: str
    traceback: str
    digest: str
    folder: str
    replay: str


class SeedWithoutResult(msgspec.Struct, frozen=True):
    seed: int
    reason: str
    replay: str


class Summary(msgspec.Struct, kw_only=True):
    """The result of a campaign: the content of verdict.json, which ``--json`` also prints."""

    verdict: Verdict = Verdict.UNKNOWN
    reason: str = "the campaign did not finish"
    first_seed: int
    seeds: int = 0
    """How many consecutive seeds ran."""
    bug: str = ""
    state_machine: str = ""
    failures: list[FailedSeed] = []
    failures_by_property: dict[str, int] = msgspec.field(default_factory=Counter)
    """Counts all failures, including those that ``failures`` omits."""
    without_result: list[SeedWithoutResult] = []
    interrupted: bool = False
    faults: int = 0
    faults_by_kind: dict[str, int] = msgspec.field(default_factory=Counter)
    operations: int = 0
    simulated_s: float = 0.0
    cpu_s: float = 0.0
    duration_s: float = 0.0
    coverage: dict[str, int] = {}
    """How often each required event occurred."""
    other_events: dict[str, int] = msgspec.field(default_factory=Counter)
    """How often each event occurred that is counted but not required."""
    digest: str = ""
    """Covers the digests of all seeds, in order."""
    run_dir: str = ""
    replay: str = ""
    """The command that runs the same seeds again."""
    counterexample: Counterexample | None = None
    """The first failure, shrunk unless that was turned off."""

    def headline(self) -> str:
        """Return ``reason``, without the details of a failure that the counterexample gives for its shrunk plan."""
        if self.counterexample is None:
            return self.reason
        failed = sum(self.failures_by_property.values())
        others = f" ({failed:,} of {self.seeds:,} seeds failed)" if failed > 1 else ""
        return f"seed {self.counterexample.seed} violates {self.counterexample.failure.property}{others}"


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
        words += ["--bug", self.bug] if self.bug else []
        words += ["--state-machine", self.state_machine] if self.state_machine else []
        return shlex.join(words + (["--keep-going"] if self.keep_going else []))


def run_campaign(
    campaign: Campaign,
    runner: Callable[[Iterable[Plan]], Results],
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
    folder.write_json(folder.verdict, summary)  # stays if this process is killed
    started, digest, problem = time.monotonic(), blake2b(digest_size=16), ""
    try:
        with closing(runner(campaign.plans())) as results:
            for plan, result in results:
                _add(summary, plan, result, folder)
                digest.update(f"{plan.seed} {result.digest if isinstance(result, Outcome) else None}\n".encode())
                summary.duration_s = time.monotonic() - started
                on_progress(summary)
                if (summary.failures and not campaign.keep_going) or len(summary.without_result) >= MAX_WITHOUT_RESULT:
                    break
                if campaign.until_covered and all(summary.coverage.values()):
                    break
    except KeyboardInterrupt:
        summary.interrupted, problem = True, f"the campaign was interrupted after {plural(summary.seeds, 'seed')}"
    except RunnerError as error:
        problem = str(error)
    summary.duration_s, summary.digest = time.monotonic() - started, digest.hexdigest()
    summary.replay = (
        replay_command(folder.path) if campaign.plan else campaign.command(campaign.seeds[: summary.seeds or 1])
    )
    summary.verdict, summary.reason = _decide(summary, problem, campaign)
    folder.write_json(folder.verdict, summary)
    _save_digest(summary.digest, campaign.state_machine, folder, folder.path)
    return summary


def _add(summary: Summary, plan: Plan, result: Outcome | NoResult, folder: RunFolder) -> None:
    summary.seeds += 1
    if isinstance(result, NoResult):
        summary.without_result.append(SeedWithoutResult(plan.seed, result.reason, _save(plan, None, folder)[1]))
        return
    summary.faults += sum(result.faults.values())
    summary.operations += result.operations
    summary.simulated_s += result.simulated_s
    summary.cpu_s += result.cpu_s
    for kind, count in result.faults.items():
        summary.faults_by_kind[kind] += count
    for event, count in result.coverage.items():
        (summary.coverage if event in summary.coverage else summary.other_events)[event] += count
    if failure := result.failure:
        summary.failures_by_property[failure.property] += 1
        if summary.failures_by_property[failure.property] <= MAX_FAILURES_PER_PROPERTY:
            path, replay = _save(plan, result, folder)
            summary.failures.append(
                FailedSeed(
                    plan.seed, failure.property, failure.detail, failure.traceback, result.digest, str(path), replay
                )
            )


def save_plan(plan: Plan, outcome: Outcome | None, folder: RunFolder, path: Path) -> None:
    """Write a plan and the digest of its run into ``path``, a folder of the campaign."""
    folder.write_json(path / PLAN_FILE, plan)
    _save_digest(outcome.digest if outcome else "", plan.state_machine, folder, path)


def _save_digest(digest: str, state_machine: str, folder: RunFolder, path: Path) -> None:
    (path / DIGEST_FILE).write_text(f"{digest}\n")
    folder.write_json(path / VERSIONS_FILE, versions(state_machine))


def _save(plan: Plan, outcome: Outcome | None, folder: RunFolder) -> tuple[Path, str]:
    """Write the plan into a folder of its own. Return that folder and the command that replays it."""
    path = folder.path / f"seed-{plan.seed}"
    path.mkdir()
    save_plan(plan, outcome, folder, path)
    return path, replay_command(path)


def replay_command(path: Path) -> str:
    return shlex.join(["telegraft", "harness", "replay", str(path)])


def _decide(summary: Summary, problem: str, campaign: Campaign) -> tuple[Verdict, str]:
    """Return the verdict and its reason. ``problem`` says why the campaign ended early, if it did."""
    seeds = plural(summary.seeds, "seed")
    if summary.failures:
        first, failed = summary.failures[0], sum(summary.failures_by_property.values())
        others = f" ({failed:,} of {seeds} failed)" if failed > 1 else ""
        return Verdict.INVALID, f"seed {first.seed} failed ({first.property}): {first.detail}{others}"
    if problem:
        return Verdict.UNKNOWN, problem
    if lost := summary.without_result:
        others = f", nor {plural(len(lost) - 1, 'other seed')}" if len(lost) > 1 else ""
        return Verdict.UNKNOWN, f"no result for seed {lost[0].seed}{others}: {lost[0].reason}. Try: {lost[0].replay}"
    passed = f"{'the plan' if campaign.plan else seeds} passed"
    passed += f" despite the injected bug {summary.bug}" if summary.bug else ""
    if missing := [event for event, count in summary.coverage.items() if not count]:
        named = "; ".join(missing[:MISSING_EVENTS_NAMED])
        more = f"; and {len(missing) - MISSING_EVENTS_NAMED} more" if len(missing) > MISSING_EVENTS_NAMED else ""
        advice = "Run more seeds with --seeds or --minutes"
        if campaign.until_covered and summary.seeds < len(campaign.seeds):
            advice = f"The {campaign.budget_s:g} s ran out first; without a limit: {campaign.command(campaign.seeds)}"
        events = plural(len(missing), "required event")
        return Verdict.UNKNOWN, f"{passed}, but {events} never occurred: {named}{more}. {advice}"
    covered = f", and all {len(summary.coverage)} required events occurred" if summary.coverage else ""
    return Verdict.VALID, passed + covered
