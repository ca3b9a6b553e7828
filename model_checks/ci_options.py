"""The options ``--junit`` and ``--markdown`` of ``telegraft model``, ``telegraft harness`` and ``telegraft verify``."""

import os
import shlex
from pathlib import Path
from typing import Annotated

import typer

from linearizability.shared_output.ci_report import JUNIT_HELP, MARKDOWN_HELP, CheckResult, write_ci_reports
from linearizability.verdict import Verdict
from telegraft.impl.cli.arguments import given_arguments

INPUT_SUFFIXES = (".py", ".jsonl", ".ndjson", ".gz")
"""Models and traces. One becomes the report's path if that is left out, as in ``model check --junit bank.py``."""

NOT_IN_NAMES = ("--json", "--junit", "--markdown", "--html", "--save", "--out", "--no-report", "--jobs", "--scheduler")
"""The options that do not change what is checked."""


def check_name(context: typer.Context) -> str:
    """Return the name of a command's only check. It has the arguments, because GitLab keeps one test of each name."""
    return shlex.join([str(context.command.name), *given_arguments(context, without=NOT_IN_NAMES)])


def would_overwrite_input(report: Path) -> bool:
    return report.suffix in INPUT_SUFFIXES and os.path.exists(report)


def _reset_report(context: typer.Context, option: typer.CallbackParam, path: Path | None) -> Path | None:
    """Write a placeholder CI report with the verdict ``unknown`` to ``path``, before the other options are parsed.

    A bad path then fails early, and a usage error or a kill cannot leave the report of an earlier run in place.
    """
    if path is None:
        return None
    if would_overwrite_input(path):
        raise typer.BadParameter(f"the report would overwrite {path}; give it a path of its own")

    command = context.command_path
    result = CheckResult(command, Verdict.UNKNOWN, 0.0, command, "the command ended without a verdict; see its output")
    if option.name == "junit":
        errors = write_ci_reports(command, [result], junit=path, markdown=None)
    else:
        errors = write_ci_reports(command, [result], junit=None, markdown=path)
    if errors:
        raise typer.BadParameter(errors[0])
    return path


Junit = Annotated[Path | None, typer.Option("--junit", callback=_reset_report, is_eager=True, help=JUNIT_HELP)]
Markdown = Annotated[Path | None, typer.Option("--markdown", callback=_reset_report, is_eager=True, help=MARKDOWN_HELP)]
