"""Executes one real run for ``demo``, ``run``, ``replay`` or ``day``, and prints its progress and verdict."""

import sys
import time
from functools import partial
from pathlib import Path
from typing import TextIO, cast

import msgspec
import typer
lazy import trio
lazy from rich.console import Console

from linearizability.shared_output.ci_report import CheckResult, write_ci_reports
from linearizability.verdict import Verdict
from telegraft.harness.params.base import Params
from telegraft.impl.runtime.output import ERROR, EXIT_INTERRUPTED, EXIT_USAGE, print_error, without_ci_commands
from telegraft.model_checks.ci_options import check_name
lazy from linearizability.shared_output.streams import OutputLost, writing_to
lazy from telegraft.harness.faults.schedule import Schedule
lazy from telegraft.harness.report.summary import details_text, headline_text, show
lazy from telegraft.harness.run.display import LiveDisplay, PlainLines
lazy from telegraft.harness.run.one_run import run
lazy from telegraft.harness.run.run_setup import enter_network
lazy from telegraft.harness.systems.registry import SystemUnusable
lazy from telegraft.harness.verdict.remarks import Command
lazy from telegraft.harness.verdict.result import Result


def execute_run(
    params: Params,
    context: typer.Context,
    out: Path,
    *,
    json: bool,
    report: bool,
    junit: Path | None = None,
    markdown: Path | None = None,
    schedule: Schedule | None = None,
    suite: str = "run",
    replayed: Result | None = None,
) -> int:
    """Execute a run, print the verdict, and return the exit code. The CI reports are named after ``suite``."""
    started = time.monotonic()
    options = {option for parameter in context.command.params for option in parameter.opts}
    command = Command(options, has_schedule=params.schedule is not None)
    console = Console(stderr=True)
    log = Console(file=cast("TextIO", ERROR))  # it drops what a full disk does not take
    display = LiveDisplay(console) if console.is_terminal and not console.is_dumb_terminal else PlainLines(log)
    try:
        enter_network(params)
        outcome = trio.run(partial(run, params, out, display, report=report, schedule=schedule, command=command))
    except KeyboardInterrupt:
        typer.echo("interrupted before the run's verdict was written", err=True)
        return EXIT_INTERRUPTED
    except SystemUnusable as error:  # a replay whose adapter is gone
        raise typer.BadParameter(str(error), param_hint="RUN_DIR") from None
    except OSError as error:
        return print_error(f"the run cannot be recorded: {error}. Choose another folder with --out")
    finally:
        display.close()

    result = outcome.result
    details = details_text(result)
    seconds = time.monotonic() - started
    headline = headline_text(result, command)
    check = CheckResult(check_name(context), Verdict(result.verdict), seconds, result.replay, headline, details)
    errors = write_ci_reports(f"telegraft harness {suite}", [check], junit=junit, markdown=markdown)
    for message in errors:
        print_error(message)

    status_without_output = outcome.exit_code if result.verdict == "invalid" else EXIT_USAGE
    try:
        with writing_to(sys.stdout):
            if json:
                text = msgspec.json.encode(outcome.record).decode() + "\n"
            else:
                output = Console()
                with output.capture() as captured:  # only the wrapped text shows what begins a line
                    show(result, command, output, replayed)
                text = captured.get()
            sys.stdout.write(without_ci_commands(text))
    except OutputLost as lost:
        problem = f"the verdict cannot be written to standard output ({lost})"
        return print_error(f"{problem}: it is in {outcome.folder.verdict}", status_without_output)
    return status_without_output if errors else outcome.exit_code
