"""``telegraft harness simulate``: starts a campaign of simulated runs."""

import sys
from contextlib import redirect_stdout
from pathlib import Path
from typing import Annotated

import typer

from telegraft.harness.cli.options import (
    SHRINK_S,
    Jobs,
    KeepGoing,
    Minutes,
    NoReport,
    NoShrink,
    Out,
    Scheduler,
    StateMachine,
    validate_bug,
)
from telegraft.harness.params.defaults import RUNS
from telegraft.impl.cli.options import JsonOption
from telegraft.model_checks.ci_options import Junit, Markdown, check_name
from telegraft.model_checks.mutants.demo_bug_names import DEMONSTRATED, FALSE_FAILURE
lazy from telegraft.harness.campaign.console import choose_seeds
lazy from telegraft.harness.simulation.campaign.campaign import Campaign
lazy from telegraft.harness.simulation.campaign.execution import (
    DEFAULT_BUDGET_S,
    DEFAULT_SEEDS,
    DEFAULT_SERVICE_SEEDS,
    simulate,
)
lazy from telegraft.harness.simulation.campaign.processes import FORK_SERVER, SERVICE_FORK_SERVER
lazy from telegraft.harness.simulation.chat.plugin_clients import program_problem
lazy from telegraft.harness.simulation.plans.draw import THEMES
lazy from telegraft.harness.simulation.service.loading import split_reference
lazy from telegraft.model_checks.mutants.node import BUGS


def simulate_command(
    context: typer.Context,
    seeds: Annotated[
        str | None,
        typer.Option(
            "--seeds", metavar="A..B", help="One seed or an inclusive range. Default: from 1 until coverage is full."
        ),
    ] = None,
    minutes: Minutes = None,
    jobs: Jobs = None,
    bug: Annotated[str, typer.Option("--bug", help=f"Inject a bug: {', '.join(DEMONSTRATED)}, {FALSE_FAILURE}.")] = "",
    service: Annotated[
        str | None,
        typer.Option("--service", metavar="FILE[:NAME]", help="Simulate the embedded service that a file describes."),
    ] = None,
    state_machine: StateMachine = None,
    scheduler: Scheduler = None,
    keep_going: KeepGoing = False,
    no_shrink: NoShrink = False,
    no_report: NoReport = False,
    out: Out = RUNS,
    json: JsonOption = False,
    junit: Junit = None,
    markdown: Markdown = None,
    guided: Annotated[
        bool | None,
        typer.Option(
            "--guided/--no-guided",
            help="Keep the plans that reach new code, and spend half of the time on variants of them.",
            show_default="with --minutes",
        ),
    ] = None,
    theme: Annotated[str, typer.Option("--theme", help="Give every seed this theme, such as repair.")] = "",
) -> None:
    """Simulate clusters under faults, deterministically.

    Exit code: 0 valid, 1 invalid, 2 usage error, 3 unknown.

    Examples:
        telegraft harness simulate
        telegraft harness simulate --seeds 1..20 --bug early-ack
        telegraft harness simulate --minutes 30 --keep-going
        telegraft harness simulate --service my_simulation.py
    """
    if service is not None and (state_machine or guided or bug):
        raise typer.BadParameter("it excludes --state-machine, --guided and --bug", param_hint="--service")
    if theme and (service is not None or state_machine):
        raise typer.BadParameter("it excludes --service and --state-machine", param_hint="--theme")
    service = "" if service is None else _absolute_service(service)
    if scheduler is None:
        (SERVICE_FORK_SERVER if service else FORK_SERVER).start()  # it warms up while this process loads the campaign
    if theme and theme not in THEMES:
        raise typer.BadParameter(f"unknown theme {theme!r}; expected one of {', '.join(THEMES)}", param_hint="--theme")
    validate_bug(bug, {name: each.effect for name, each in BUGS.items()})
    program = str(state_machine.resolve()) if state_machine else ""
    with redirect_stdout(sys.stderr):  # a failing program is logged
        if program and (problem := program_problem(Path(program))):
            raise typer.BadParameter(problem, param_hint="--state-machine")

    is_default = seeds is None and minutes is None
    default_seeds = DEFAULT_SERVICE_SEEDS if service else DEFAULT_SEEDS
    until_covered = is_default and not bug and not service and not theme
    chosen = (default_seeds, DEFAULT_BUDGET_S) if is_default else choose_seeds(seeds, minutes)
    if guided is None:
        guided = minutes is not None and not service
    status = simulate(
        Campaign(
            *chosen, bug, program, keep_going, until_covered=until_covered, guided=guided, service=service, theme=theme
        ),
        jobs=jobs,
        scheduler=scheduler,
        out=out,
        json=json,
        name=check_name(context),
        junit=junit,
        markdown=markdown,
        report=not no_report,
        shrink_s=0 if no_shrink else SHRINK_S,
    )
    raise typer.Exit(status)


def _absolute_service(service: str) -> str:
    """Return a reference to a service that holds in any working directory. Raises ``BadParameter``."""
    file, name = split_reference(service)
    if not Path(file).is_file():
        raise typer.BadParameter(f"{file or service!r} is not a file", param_hint="--service")
    return str(Path(file).resolve()) + (f":{name}" if name else "")
