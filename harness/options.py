"""Command-line options shared by ``telegraft demo``, ``telegraft harness`` and ``telegraft verify``."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from linearizability.ci_report import JUNIT_HELP, MARKDOWN_HELP, CheckResult, write_ci_reports
from linearizability.verdict import Verdict

RUNS = Path("runs")


def _reset_report(context: typer.Context, option: typer.CallbackParam, path: Path | None) -> Path | None:
    """Write an ``unknown`` report before the other options are parsed. A bad path then fails early, and a usage error
    or a kill cannot leave the report of an earlier run in place."""
    if path is not None:
        command = context.command_path
        result = CheckResult(
            command, Verdict.UNKNOWN, 0.0, command, "the command ended without a verdict; see its output"
        )
        junit, markdown = (path, None) if option.name == "junit" else (None, path)
        if errors := write_ci_reports(command, [result], junit=junit, markdown=markdown):
            raise typer.BadParameter(errors[0])
    return path


Junit = Annotated[
    Path | None, typer.Option("--junit", metavar="FILE", callback=_reset_report, is_eager=True, help=JUNIT_HELP)
]
Markdown = Annotated[
    Path | None, typer.Option("--markdown", metavar="FILE", callback=_reset_report, is_eager=True, help=MARKDOWN_HELP)
]
Out = Annotated[Path, typer.Option("--out", help="Where run folders are kept.")]
