"""``telegraft harness day``: runs the scripted day of ``harness/chat/day``."""

from typing import Annotated

import typer

from telegraft.harness.cli.execution import execute_run
from telegraft.harness.cli.options import NoReport, Out, Seed, choose_seed
from telegraft.harness.params.defaults import RUNS
from telegraft.impl.cli.options import JsonOption
from telegraft.model_checks.ci_options import Junit, Markdown
lazy from telegraft.harness.chat.day.params import DayParams


def day_command(
    context: typer.Context,
    seed: Seed = None,
    json: JsonOption = False,
    duration_scale: Annotated[
        float,
        typer.Option(
            "--duration-scale",
            metavar="FACTOR",
            min=0.02,
            max=20.0,
            help="Scales pauses and data size; 1 is 200 MB. Below 1, the load is lighter too.",
        ),
    ] = 1.0,
    out: Out = RUNS,
    no_report: NoReport = False,
    junit: Junit = None,
    markdown: Markdown = None,
) -> None:
    """Run a scripted day under load: membership changes, restarts, full and slow disks, a 200 MB snapshot.

    Exit code: 0 valid, 1 invalid, 2 usage error, 3 unknown.

    Examples:
        telegraft harness day --duration-scale 0.1 --junit junit.xml
    """
    params = DayParams(seed=choose_seed(seed), duration_scale=duration_scale)
    status = execute_run(
        params, context, out, json=json, report=not no_report, junit=junit, markdown=markdown, suite="day"
    )
    raise typer.Exit(status)
