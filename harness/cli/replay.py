"""``telegraft harness replay``: repeats a saved run, real or simulated."""

from pathlib import Path
from typing import Annotated

import typer

from telegraft.harness.cli.execution import execute_run
from telegraft.harness.cli.options import Code, NoReport, Out
from telegraft.harness.params.defaults import RUNS
from telegraft.impl.cli.options import JsonOption
lazy from telegraft.harness.run.run_setup import with_local_code
lazy from telegraft.harness.saved_runs.run_folder import (
    NotARunFolder,
    is_simulated,
    load_params,
    load_schedule,
    single_run,
)
lazy from telegraft.harness.saved_runs.saved_verdict import ReportError, read_verdict
lazy from telegraft.harness.saved_runs.user_code import CodeFinder
lazy from telegraft.harness.simulation.campaign.execution import repeat
lazy from telegraft.harness.verdict.result import Result


def replay_command(
    context: typer.Context,
    run_dir: Annotated[Path, typer.Argument(help="The folder of a run, such as runs/latest, or a simulation's plan.")],
    json: JsonOption = False,
    out: Out = RUNS,
    no_report: NoReport = False,
    code: Code = None,
) -> None:
    """Repeat a recorded run: a simulated one byte for byte, a real one with the same seed and fault schedule.

    Examples:
        telegraft harness replay runs/latest
        telegraft harness replay downloads/failed-run --code ../my-project
    """
    if is_simulated(run_dir):
        raise typer.Exit(repeat(run_dir, code=code, out=out, json=json, report=not no_report))
    try:
        params = load_params(single_run(run_dir))
        schedule = load_schedule(single_run(run_dir), params)
    except NotARunFolder as error:
        raise typer.BadParameter(str(error), param_hint="RUN_DIR") from None
    params = with_local_code(params, CodeFinder(single_run(run_dir), code, out))
    replayed = recorded_result(single_run(run_dir))
    raise typer.Exit(
        execute_run(params, context, out, json=json, report=not no_report, schedule=schedule, replayed=replayed)
    )


def recorded_result(run_dir: Path) -> Result | None:
    """Return the result of a saved run, or None. A run that was killed has none, and can still be replayed."""
    try:
        return read_verdict(run_dir)
    except ReportError:
        return None
