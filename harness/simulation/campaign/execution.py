"""Implements the commands that simulate, replay and shrink. ``telegraft.harness.cli`` declares their options."""

from collections.abc import Iterator
from pathlib import Path

import typer

from linearizability.shared_output.formatting import plural
from telegraft.harness.campaign.console import (
    ProgressDisplay,
    choose_runner,
    conclude,
    describe_seeds,
    failure_lines,
    progress,
    total_lines,
    usable_cores,
)
from telegraft.harness.campaign.processes import Runner
from telegraft.harness.report.scope import Scope
from telegraft.harness.saved_runs.run_folder import NotARunFolder, RunFolder, mark_latest, new_folder, saving_evidence
from telegraft.harness.saved_runs.user_code import CodeFinder, CodeNotFound
from telegraft.harness.simulation.campaign import replay
from telegraft.harness.simulation.campaign.campaign import Campaign, Summary, program_of, run_campaign
from telegraft.harness.simulation.campaign.counterexample import as_text
from telegraft.harness.simulation.campaign.processes import run_plans
from telegraft.harness.simulation.campaign.report import write_report
from telegraft.harness.simulation.cluster.outcome import Outcome
from telegraft.harness.simulation.cluster.plan import Plan
from telegraft.harness.simulation.service.diagnosis import ServiceUnusable
from telegraft.impl.runtime.output import ERROR, print_error
from telegraft.impl.runtime.processes.shutdown import sigterm_as_interrupt

DEFAULT_SEEDS = range(1, 61)
"""The default campaign runs these until every required event has occurred."""

DEFAULT_SERVICE_SEEDS = range(1, 13)

DEFAULT_BUDGET_S = 90.0
"""About twice the time in which two cores reach every required event."""


def simulate(
    campaign: Campaign,
    *,
    out: Path,
    json: bool,
    report: bool,
    shrink_s: float,
    jobs: int | None = None,
    scheduler: str | None = None,
    name: str = "",
    junit: Path | None = None,
    markdown: Path | None = None,
    original: Path | None = None,
) -> int:
    """Run a campaign, shrink its first failure for up to ``shrink_s``, print the verdict, and return the exit code.

    When a saved run is replayed or shrunk, ``original`` is its path.
    """
    jobs = jobs or usable_cores()
    original_digest = replay.recorded_digest(original) if original else ""
    runner = choose_runner(run_plans, jobs, scheduler, program_of(campaign))

    try:
        folder = new_folder(out, "replay" if original else "simulate", campaign.seeds[0])
        # After a replay, runs/latest must still point to the campaign, which may have other failures to look at.
        mark_latest(folder, everywhere=not original)
        seeds = describe_seeds(campaign.seeds, campaign.budget_s, jobs, scheduler)
        ERROR.write_line(f"simulating {'a saved plan' if campaign.plan else seeds}")
        summary = _run_and_explain(campaign, runner, folder, jobs, shrink_s)
        if folder.save_verdict(summary) and report:
            with saving_evidence(folder.report):
                write_report(folder.path)
    except ServiceUnusable as error:
        return print_error(str(error))
    except OSError as error:
        return print_error(f"the campaign cannot be run or recorded: {error}. Check --out and --jobs")

    details = "\n".join(_details(summary, campaign.plan, report=report))
    if original and original_digest and not shrink_s:
        digest = replay.recorded_digest(folder.path) if campaign.plan else summary.digest
        repetition = replay.describe_repetition(original, original_digest, digest, program_of(campaign))
        details += f"\n{'run':12}{repetition}"
    notes = [_scope(summary, campaign).line(), f"Next: {_next_step(summary)}."]
    if original and shrink_s and summary.verdict == "valid":
        notes.insert(0, "The plan does not fail, so there is nothing to shrink.")
    return conclude("simulate", name, summary, notes, details, json=json, junit=junit, markdown=markdown)


def _scope(summary: Summary, campaign: Campaign) -> Scope:
    scope = Scope(not_checked=["real processes, disks and networks"])
    if finished := summary.seeds - len(summary.without_result):
        runs = "one saved plan" if campaign.plan else plural(finished, "seed")
        theme = f" of the theme {summary.theme}" if summary.theme else ""
        scope.checked.append(f"{runs}{theme} in the simulator")
    return scope


def _next_step(summary: Summary) -> str:
    if summary.verdict == "valid":
        return "to search further, run fresh seeds with `telegraft harness simulate --minutes`"
    if summary.verdict == "unknown":
        return summary.remedy()
    evidence = "the events" if summary.counterexample else "the failure"
    return f"read {evidence} below. After a fix, run the replay command"


def _run_and_explain(
    campaign: Campaign, runner: Runner[Plan, Outcome], folder: RunFolder, jobs: int, shrink_s: float
) -> Summary:
    """Run a campaign and return its summary.

    The first failing plan, or the saved plan that is being replayed, is then run again to record its history and logs.
    If it fails, the summary gets a counterexample.
    """
    with sigterm_as_interrupt(), ProgressDisplay() as line:
        summary = run_campaign(campaign, runner, folder, lambda now: line.show(progress(now, _coverage(now))))
        if not summary.interrupted and (campaign.plan or summary.failures):
            plan = campaign.plan or replay.first_failing_plan(campaign, summary)
            with saving_evidence(folder.path):
                summary.counterexample = replay.explain(plan, folder, jobs, shrink_s, line.show)
    return summary


def repeat(
    path: Path, *, code: Path | None, out: Path, json: bool, report: bool, shrink_s: float = 0, jobs: int | None = None
) -> int:
    """Run a saved plan or campaign again, and return the exit code. Raises ``BadParameter``."""
    try:
        campaign = replay.load_campaign(path, CodeFinder(path, code, out), needs_plan=shrink_s > 0)
    except (NotARunFolder, CodeNotFound) as error:
        raise typer.BadParameter(str(error), param_hint="RUN_DIR") from None
    return simulate(campaign, out=out, json=json, report=report, shrink_s=shrink_s, jobs=jobs, original=path)


def _coverage(summary: Summary) -> str:
    if not summary.coverage:
        return ""
    occurred = [event for event, count in summary.coverage.items() if count]
    return f"{len(occurred)} of {len(summary.coverage)} required events"


def _details(summary: Summary, plan: Plan | None, *, report: bool) -> Iterator[str]:
    """Yield the lines below the verdict: the counterexample, the first failure of each property, and the totals."""
    if summary.counterexample:
        yield as_text(summary.counterexample) + "\n"
    yield from failure_lines(summary)
    yield from [lost.traceback for lost in summary.without_result if lost.traceback][:1]
    if omissions := summary.omissions():
        yield f"{omissions}\n"

    planned = plural(len(summary.faults_by_kind), "kind")
    if plan:
        planned = (
            "1 planned fault or action" if len(plan.faults) == 1 else f"{len(plan.faults):,} planned faults and actions"
        )
    rows = {
        "seeds": f"{summary.seeds:,} from {summary.first_seed}",
        "faults": f"{summary.faults:,} took effect, of {planned}",
        "operations": f"{summary.operations:,}",
        "time": f"{summary.simulated_s:,.0f} s simulated in {summary.duration_s:,.1f} s ({summary.cpu_s:,.1f} s CPU)",
        "coverage": _coverage(summary),
        "code": summary.code.describe() if summary.code else "",
        "corpus": f"{plural(summary.kept_plans, 'plan')} reached new code" if summary.guided else "",
        "digest": summary.digest,
    }

    # Hide the rows that do not apply to a single saved plan. Empty rows are not printed.
    if plan:
        rows.update(seeds="", digest="")
        if summary.counterexample and summary.counterexample.shrinking:
            rows.update(faults="", operations="", time="")  # they describe the plan before shrinking
    yield from total_lines(summary, rows, report=report)
