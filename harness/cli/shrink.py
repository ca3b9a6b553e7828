"""``telegraft harness shrink``: minimizes the faults of a failed run, real or simulated."""

import os
from pathlib import Path
from typing import Annotated

import typer

from telegraft.harness.cli.options import REAL_SHRINK_S, SHRINK_S, Code, Jobs, NoReport, Out
from telegraft.harness.params.defaults import RUNS
from telegraft.impl.cli.options import JsonOption
lazy from telegraft.harness.campaign.real.execution import execute_campaign, recorded_campaign
lazy from telegraft.harness.saved_runs.run_folder import single_run
lazy from telegraft.harness.saved_runs.user_code import CodeFinder
lazy from telegraft.harness.simulation.campaign.execution import repeat


def shrink_command(
    run_dir: Annotated[Path, typer.Argument(help="The folder of a run that failed, or a simulation's plan.")],
    deadline_s: Annotated[
        int | None,
        typer.Option(
            "--deadline",
            metavar="SECONDS",
            min=1,
            help="The time limit.",
            show_default=f"{SHRINK_S}, or {REAL_SHRINK_S} for a real run",
        ),
    ] = None,
    jobs: Jobs = None,
    json: JsonOption = False,
    out: Out = RUNS,
    no_report: NoReport = False,
    code: Code = None,
) -> None:
    """Minimize the faults of a failed run while the same property fails, and show the counterexample.

    Examples:
        telegraft harness shrink runs/latest --deadline 600
    """
    if os.path.isfile(single_run(run_dir) / "params.json"):
        finder = CodeFinder(single_run(run_dir), code, out)
        campaign = recorded_campaign(single_run(run_dir), finder, deadline_s or REAL_SHRINK_S, report=not no_report)
        raise typer.Exit(execute_campaign(campaign, out=out, json=json, jobs=jobs))
    raise typer.Exit(
        repeat(run_dir, code=code, out=out, json=json, report=not no_report, shrink_s=deadline_s or SHRINK_S, jobs=jobs)
    )
