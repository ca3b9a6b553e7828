"""``telegraft harness report``: writes the HTML report of a saved run or campaign again."""

import os
from pathlib import Path
from typing import Annotated

import msgspec
import typer

from telegraft.impl.cli.options import JsonOption
from telegraft.impl.runtime.output import print_error
lazy from telegraft.harness.campaign.real import report as campaign_report
lazy from telegraft.harness.report.page import write_report
lazy from telegraft.harness.saved_runs.run_folder import CAMPAIGN_FILE, NotARunFolder, is_simulated
lazy from telegraft.harness.saved_runs.saved_verdict import ReportError
lazy from telegraft.harness.simulation.campaign import report

RunDir = Annotated[Path, typer.Argument(help="The folder of a run, for example runs/latest.")]


def report_command(run_dir: RunDir, json: JsonOption = False) -> None:
    """Regenerate a run's report.html from its history and verdict.

    Examples:
        telegraft harness report runs/latest
    """
    try:
        if is_simulated(run_dir):
            path = report.write_report(run_dir)
        elif os.path.isfile(run_dir / CAMPAIGN_FILE):
            path = campaign_report.write_report(run_dir)
        else:
            path = write_report(run_dir)
    except (ReportError, NotARunFolder, OSError) as error:
        raise typer.Exit(print_error(error)) from None
    typer.echo(msgspec.json.encode({"report": str(path)}).decode() if json else str(path))
