"""Implements the commands that run and shrink campaigns of real runs. ``harness/cli`` declares their options."""

import shlex
from contextlib import suppress
from functools import partial
from pathlib import Path

import typer

from telegraft.harness.campaign.console import (
    ProgressDisplay,
    choose_runner,
    conclude,
    describe_seeds,
    progress,
    usable_cores,
)
from telegraft.harness.campaign.real.campaign import WRAP_UP_S, Campaign, CampaignRun
from telegraft.harness.campaign.real.capacity import Capacity
from telegraft.harness.campaign.real.pace import OVERHEAD_S, Pace
from telegraft.harness.campaign.real.processes import FORK_SERVER, RunOutcome, run_plans
from telegraft.harness.campaign.real.report import detail_lines, write_report
from telegraft.harness.campaign.real.suspects import read_timeline
from telegraft.harness.report import page as run_page
from telegraft.harness.run.run_setup import with_local_code
from telegraft.harness.saved_runs.run_folder import (
    CAMPAIGN_FILE,
    load_params,
    load_schedule,
    mark_latest,
    new_folder,
    saving_evidence,
)
from telegraft.harness.saved_runs.saved_verdict import ReportError, read_verdict
from telegraft.harness.saved_runs.user_code import CodeFinder
from telegraft.impl.cli.portable_paths import portable
from telegraft.impl.runtime.output import ERROR, print_error
from telegraft.impl.runtime.processes.shutdown import sigterm_as_interrupt


def execute_campaign(
    campaign: Campaign,
    *,
    out: Path,
    json: bool,
    jobs: int | None,
    scheduler: str | None = None,
    name: str = "",
    junit: Path | None = None,
    markdown: Path | None = None,
) -> int:
    """Run a campaign, print the verdict, and return the exit code. Raises ``BadParameter``."""
    params = campaign.params_of(campaign.seeds[0])
    capacity = Capacity(usable_cores()) if jobs is None and scheduler is None else None
    pace = Pace(jobs or usable_cores(), capacity=capacity, is_mixed=bool(campaign.survey))
    if campaign.budget_s < (run_s := params.duration_s + OVERHEAD_S + WRAP_UP_S):
        message = f"a campaign of one run takes about {run_s:g} s; allow more time, or use a shorter --duration"
        raise typer.BadParameter(message, param_hint="--minutes")
    line = ProgressDisplay()
    # A Dask worker has no terminal. It gets one task per thread, because a queued run would end late.
    local = run_plans if scheduler else partial(run_plans, notify=line.notify, tick=line.repeat)
    runner = choose_runner(
        local, pace.jobs, scheduler, params.user_file, tasks_per_thread=1, ordered=False, tick=line.repeat
    )
    try:
        if scheduler is None:
            FORK_SERVER.start()  # before the signal mask changes, which nodes would inherit
        folder = new_folder(out, "campaign", campaign.seeds[0])
        (folder.path / CAMPAIGN_FILE).write_text(f"{portable(params.system_name)}\n")
        mark_latest(folder)
        if not campaign.recorded:
            what = describe_seeds(campaign.seeds, campaign.budget_s, pace.jobs(), scheduler)
            ERROR.write_line(f"running {what}{'' if jobs or scheduler else ' or more'}")
        with sigterm_as_interrupt(), line:
            running = CampaignRun(
                campaign, runner, pace, folder, lambda *state: line.show(progress(*state)), line.notify, line.notices
            )
            summary = running.run()
        FORK_SERVER.stop()  # waits for the nodes of canceled runs
        running.remove_other_runs()
        if campaign.report and (example := summary.counterexample):
            with suppress(ReportError):
                example.report = str(run_page.write_report(Path(example.folder)))
        if folder.save_verdict(summary) and campaign.report:
            with saving_evidence(folder.report):
                write_report(folder.path)
    except OSError as error:
        return print_error(f"the campaign cannot be run or recorded: {error}. Check --out and --jobs")
    details = "\n".join(detail_lines(summary, report=folder.report.exists()))
    return conclude("run", name, summary, running.notes(), details, json=json, junit=junit, markdown=markdown)


def recorded_campaign(path: Path, finder: CodeFinder, shrink_s: float, *, report: bool) -> Campaign:
    """Return the campaign that only shrinks the run in ``path``. Raises ``BadParameter``."""
    try:
        params = load_params(path)
        if params.crash_states and params.nodes > 1:
            raise ValueError("it takes crash images. If its kills alone gave the violation, search with --faults kill")
        if params.crash_states:
            raise ValueError("each finding of crash images is a single crash, so there is nothing to remove")
        params = params.with_schedule(load_schedule(path, params).faults)
        outcome = RunOutcome(path.resolve(), read_verdict(path))
        if not outcome.violations:
            raise ValueError(f"its verdict is {outcome.result.verdict}, not invalid")
        read_timeline(params, outcome)
    except (OSError, ReportError, ValueError, KeyError, TypeError) as error:
        raise typer.BadParameter(f"{path} cannot be shrunk: {error}", param_hint="RUN_DIR") from None

    params = with_local_code(params, finder)
    command = shlex.join(["telegraft", "harness", "shrink", portable(outcome.folder)])
    seeds = range(params.seed, params.seed + 1)
    return Campaign(lambda _: params, lambda _: command, seeds, shrink_s=shrink_s, report=report, recorded=outcome)
