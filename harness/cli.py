"""Defines the commands ``telegraft demo``, ``telegraft verify`` and ``telegraft harness``.

Exit codes: 0 valid, 1 invalid, 2 usage error, 3 unknown, 130 interrupted.
"""

from __future__ import annotations

import difflib
import os
import random
import shlex
import sys
import time
from collections.abc import Mapping
from contextlib import redirect_stdout
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, ClassVar, Literal, TextIO, cast

import msgspec
import typer

from linearizability.display.ci_report import CheckResult, write_ci_reports
from linearizability.verdict import Verdict
from telegraft.harness.faults.family import TARGETS
from telegraft.harness.params.base import (
    ALL_FAULTS,
    DEFAULT_CHATS,
    DEFAULT_FAULTS,
    DEFAULT_RATE,
    MAX_DURATION_S,
    MAX_NODES,
    MIN_DURATION_S,
    OPTIONAL_FAULTS,
    Params,
)
from telegraft.harness.params.defaults import DEFAULT_CLIENTS, MAX_CLIENTS, RUNS
from telegraft.harness.params.shape import Shape, part_name
from telegraft.harness.run.options import (
    campaign_command,
    parse_fault_duration,
    parse_faults,
    parse_shape,
    parse_targets,
    require_system,
    split_names,
    validated_params,
)
from telegraft.impl.cli.help import Application, PlainCommand, PlainGroup
from telegraft.impl.cli.options import JsonOption
from telegraft.impl.runtime.output import ERROR, EXIT_INTERRUPTED, EXIT_USAGE, print_error
from telegraft.model_checks.ci_options import Junit, Markdown
from telegraft.model_checks.mutants.demo_bug_names import DEMONSTRATED, FALSE_FAILURE, IN_SESSIONS

if TYPE_CHECKING:
    from telegraft.harness.faults.schedule import Schedule
    from telegraft.harness.verdict.result import Result

SEEDS = 1_000_000
"""Upper bound of randomly chosen seeds, which keeps them easy to type."""

SHRINK_S = 90
"""The default time limit for shrinking a simulated failure."""

REAL_SHRINK_S = 300
"""The default time limit for shrinking the violation of a real run."""

DRAWN = "or drawn in a campaign"

Out = Annotated[Path, typer.Option("--out", metavar="DIR", help="The parent folder of run folders.")]
Seed = Annotated[int | None, typer.Option("--seed", min=0, help="Seed of the fault schedule; random by default.")]
Bug = Annotated[str, typer.Option("--bug", help=f"Run nodes with an injected bug: {', '.join(DEMONSTRATED)}.")]
Duration = Annotated[
    float,
    typer.Option(
        "--duration",
        metavar="SECONDS",
        min=MIN_DURATION_S,
        max=MAX_DURATION_S,
        help="Seconds of workload and faults; longer if the machine is busy.",
    ),
]
Nodes = Annotated[int, typer.Option("--nodes", min=1, max=MAX_NODES, help="Number of nodes.")]
RunNodes = Annotated[
    int,
    typer.Option(
        "--nodes",
        min=1,
        max=MAX_NODES,
        help="Number of nodes. With only crash-images or start-errors, the default is 1.",
    ),
]
Trace = Annotated[
    bool, typer.Option("--trace", help="Record the nodes' steps in traces/, for `telegraft model trace`.")
]
NoReport = Annotated[bool, typer.Option("--no-report", help="Do not write report.html.")]
StateMachine = Annotated[
    Path | None,
    typer.Option("--state-machine", exists=True, dir_okay=False, help="A program for the nodes to replicate."),
]
Jobs = Annotated[
    int | None,
    typer.Option("--jobs", min=1, max=512, help="Runs to execute in parallel.", show_default="enough for all cores"),
]
Minutes = Annotated[
    float | None, typer.Option("--minutes", metavar="MINUTES", help="Run fresh seeds for this long instead.")
]
Scheduler = Annotated[
    str | None, typer.Option("--scheduler", metavar="ADDRESS", help="Run the seeds on this Dask cluster.")
]
KeepGoing = Annotated[bool, typer.Option("--keep-going", help="Do not stop at the first failure.")]
NoShrink = Annotated[bool, typer.Option("--no-shrink", help="Do not minimize the first failure.")]
Code = Annotated[
    Path | None,
    typer.Option(
        "--code",
        exists=True,
        metavar="PATH",
        help="The checkout with the run's service, plug-in or adapter, or that file.",
        show_default="the current checkout",
    ),
]
RunDir = Annotated[Path, typer.Argument(help="The folder of a run, for example runs/latest.")]


class _Commands(PlainGroup):
    sections: ClassVar = {
        "Run a test": "run simulate day new-system",
        "Investigate a run": "replay shrink report",
    }


class _RunOptions(PlainCommand):
    sections: ClassVar = {
        "System under test": "--system --option --list-systems --nodes",
        "Workload": "--duration --model --clients --rate --shape",
        "Faults": "--seed --faults --targets --fault-duration --fault-ports --schedule --lose-unsynced "
        "--unsynced-loss --file-system --fail-fast",
        "Campaign": "--seeds --minutes --jobs --scheduler --fixed-shape --keep-going --no-shrink",
        "Run folder": "--out --name --no-report",
        "Output": "--json --junit --markdown",
        "Telegraft's own nodes, without --system": "--state-machine --trace --chats --sessions --secured --bug",
    }


harness_app = Application(cls=_Commands, help="Test your own system or Telegraft under faults.")


def register(app: typer.Typer) -> None:
    """Add ``demo``, ``verify`` and ``harness`` to the ``telegraft`` command."""
    app.command()(demo)
    app.command()(verify)
    app.add_typer(harness_app, name="harness")


def demo(
    context: typer.Context,
    seed: Seed = None,
    bug: Bug = "",
    json: JsonOption = False,
    duration: Duration = 30.0,
    out: Out = RUNS,
    nodes: Nodes = 3,
    no_report: NoReport = False,
    trace: Trace = False,
) -> None:
    """Run a chat workload on a local cluster under random faults, and check its history.

    Exit code: 0 valid, 1 invalid, 2 usage error, 3 unknown.

    Examples:
        telegraft demo
        telegraft demo --bug stale-read --seed 1
    """
    from telegraft.harness.chat.params import ChatParams

    params = ChatParams.of_demo(
        seed=choose_seed(seed), bug=validate_bug(bug), duration_s=duration, nodes=nodes, trace=trace
    )
    status = execute_run(params, context, out, json=json, report=not no_report)
    if sys.stdout.isatty() and not json and not bug and status != EXIT_INTERRUPTED:
        _restart_for_guests(out / "latest" / "nodes")
    raise typer.Exit(status)


def _restart_for_guests(nodes: Path) -> None:
    """Restart the demo's nodes so that people can try the chat, until the time limit or Ctrl-C."""
    import trio

    from telegraft.harness.chat.demo.guest_chat import restart_for_guests

    try:
        trio.run(restart_for_guests, nodes, typer.echo)
    except* KeyboardInterrupt:  # trio wraps it if a nursery was open
        pass


def verify(
    full: Annotated[
        bool, typer.Option("--full", help="Check all models and contracts, clusters of 4 and 5 nodes, and more seeds.")
    ] = False,
    only: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NAMES", help="Run only the checks whose names begin with these words, such as proof,edge-cover."
        ),
    ] = None,
    fail_fast: Annotated[bool, typer.Option("--fail-fast", help="Stop at the first check that is not valid.")] = False,
    seed: Annotated[int, typer.Option(min=0, help="The seed of the fault run and of the random campaigns.")] = 1,
    jobs: Annotated[int, typer.Option(min=1, help="Checks to run in parallel.", show_default="all cores")] = (
        os.cpu_count() or 1
    ),
    out: Out = RUNS,
    json: JsonOption = False,
    junit: Junit = None,
    markdown: Markdown = None,
) -> None:
    """Check that the code conforms to the specification.

    Exit code: 0 valid, 1 invalid, 3 unknown.

    Examples:
        telegraft verify
        telegraft verify --only lockstep,contracts --fail-fast
        telegraft verify --full --junit junit.xml --markdown summary.md
    """
    from telegraft.harness.verify.checks import NOT_COVERED, select, stages
    from telegraft.harness.verify.runner import Results

    try:
        results = Results("telegraft verify", out / "verify", junit=junit, markdown=markdown)
    except OSError as error:
        raise typer.BadParameter(f"{out} cannot be written: {error.strerror}", param_hint="--out") from None

    plan = stages(full=full, seed=seed, folder=results.folder)
    all_names = [check.name for stage in plan for check in stage]
    if only:
        try:
            plan = select(plan, [name for names in only for name in names.split(",")])
        except ValueError as error:
            raise typer.BadParameter(str(error), param_hint="--only") from None

    for stage in plan:
        for check in stage:
            results.expect(check)
    if omitted := [name for name in all_names if name not in results.checks]:
        results.notes.append(f"--only omitted {len(omitted)} of {len(all_names)} checks ({', '.join(omitted)}).")
    if "contracts" in results.checks and not full:
        results.notes.append("The slow contracts run only with --full.")
    results.notes.extend(NOT_COVERED)

    results.progress(f"running {len(results.checks)} checks on the code in {Path(__file__).resolve().parents[1]}")
    results.collect(lambda: results.run_stages(plan, jobs, fail_fast=fail_fast))
    raise typer.Exit(results.report(as_json=json))


@harness_app.command("run", cls=_RunOptions)
def run_command(
    context: typer.Context,
    seed: Seed = None,
    seeds: Annotated[
        str | None, typer.Option("--seeds", metavar="A..B", help="Run a campaign: one run for each of these seeds.")
    ] = None,
    minutes: Minutes = None,
    jobs: Jobs = None,
    scheduler: Scheduler = None,
    keep_going: KeepGoing = False,
    no_shrink: NoShrink = False,
    bug: Bug = "",
    json: JsonOption = False,
    duration: Duration = 30.0,
    out: Out = RUNS,
    nodes: RunNodes = 3,
    no_report: NoReport = False,
    trace: Trace = False,
    sessions: Annotated[
        bool,
        typer.Option(
            "--sessions",
            help="Clients log in and delete chats and accounts; checks that revoked access stays revoked.",
        ),
    ] = False,
    secured: Annotated[
        bool,
        typer.Option("--secured", help="Like --sessions, with TLS and a token required for every request."),
    ] = False,
    name: Annotated[str, typer.Option("--name", help="The subfolder of --out for this run.")] = "run",
    clients: Annotated[
        int | None,
        typer.Option(
            "--clients", min=1, max=MAX_CLIENTS, help="Number of clients.", show_default=f"{DEFAULT_CLIENTS}, {DRAWN}"
        ),
    ] = None,
    chats: Annotated[
        int | None,
        typer.Option(
            "--chats",
            min=1,
            max=64,
            help="Number of chats; not used with --system or --state-machine.",
            show_default=f"{DEFAULT_CHATS}, {DRAWN}",
        ),
    ] = None,
    rate: Annotated[
        float | None,
        typer.Option(
            "--rate",
            min=0.1,
            max=1000,
            help="Operations per second per client.",
            show_default=f"{DEFAULT_RATE:g}, {DRAWN}",
        ),
    ] = None,
    shape: Annotated[
        list[str] | None,
        typer.Option(
            "--shape",
            metavar="NAME=VALUE,...",
            help=f"Set parts of the workload's shape: {', '.join(map(part_name, Shape.model_fields))}.",
        ),
    ] = None,
    fixed_shape: Annotated[
        bool, typer.Option("--fixed-shape", help="Give every seed the workload of a single run; draw no shape.")
    ] = False,
    faults: Annotated[
        str,
        typer.Option(
            "--faults",
            metavar="NAME,...",
            help=f"Comma-separated fault families, or none. `all` is {', '.join(DEFAULT_FAULTS)}; with --system, "
            f"disk faults must be named. Optional: {', '.join(OPTIONAL_FAULTS)}, and the adapter's own. If a named "
            "family does not fire, the verdict is unknown.",
        ),
    ] = ALL_FAULTS,
    targets: Annotated[
        str | None,
        typer.Option(
            "--targets", metavar="NAME,...", help=f"The nodes that faults hit: any of {', '.join(TARGETS)}, or a tier."
        ),
    ] = None,
    fault_duration: Annotated[
        str, typer.Option("--fault-duration", metavar="A..B", help="The shortest and longest fault, in seconds.")
    ] = "",
    fault_ports: Annotated[
        str, typer.Option("--fault-ports", metavar="NAME,...", help="The adapter's ports that link faults affect.")
    ] = "",
    schedule: Annotated[
        Path | None, typer.Option("--schedule", metavar="FILE", help="Inject exactly the faults in this JSON file.")
    ] = None,
    state_machine: StateMachine = None,
    model: Annotated[
        str, typer.Option("--model", help="With --state-machine or --system: the model to generate and check.")
    ] = "",
    system: Annotated[
        str,
        typer.Option(
            "--system", metavar="FILE|NAME", help="A TOML file, an adapter (.py), or a built-in system's name."
        ),
    ] = "",
    option: Annotated[
        list[str] | None, typer.Option("--option", metavar="NAME[=VALUE]", help="An option of the system; repeatable.")
    ] = None,
    lose_unsynced: Annotated[
        bool,
        typer.Option("--lose-unsynced", help="A killed node also loses its unsynced writes."),
    ] = False,
    unsynced_loss: Annotated[
        Literal["all", "random"] | None,
        typer.Option(
            "--unsynced-loss", help="Which unsynced writes are lost; without power-loss, implies --lose-unsynced."
        ),
    ] = None,
    file_system: Annotated[
        Literal["posix", "ext4"],
        typer.Option("--file-system", help="A power loss keeps only what fsync(2) promises, or also what ext4 keeps."),
    ] = "posix",
    fail_fast: Annotated[
        bool,
        typer.Option("--fail-fast", help="With --system: leave out the remaining faults once a violation is certain."),
    ] = False,
    list_systems: Annotated[
        bool, typer.Option("--list-systems", help="List the available systems and their missing dependencies.")
    ] = False,
    junit: Junit = None,
    markdown: Markdown = None,
) -> None:
    """Run a fault-injection test.

    Describe your system in a TOML file, and pass it with --system. `telegraft harness new-system app.toml` writes one
    to start from. `telegraft manual faults/applications` is the tutorial, and `telegraft manual reference/system_file`
    lists the keys.

    The run starts real processes, calls them while it injects faults, and checks the history of the calls. Without
    --system, it tests Telegraft's chat.

    Exit code: 0 valid, 1 invalid, 2 usage error, 3 unknown.

    Examples:
        telegraft harness run --system app.toml
        telegraft harness run --system app.toml --minutes 5
        telegraft harness run --system etcd --seeds 1..20
        telegraft harness run --system my_service.py --faults none --duration 5
        telegraft harness run --faults kill,partition --duration 60
    """
    from telegraft.harness.run.run_setup import check_shape, with_schedule_file, with_system

    if list_systems:
        from telegraft.harness.systems.registry import describe_systems

        typer.echo(describe_systems())
        return

    is_campaign = seeds is not None or minutes is not None
    if is_campaign and seed is not None:
        raise typer.BadParameter("--seed cannot be combined with --seeds or --minutes", param_hint="--seed")
    if not is_campaign and (jobs or scheduler is not None or keep_going or no_shrink):
        raise typer.BadParameter("--jobs, --scheduler, --keep-going and --no-shrink require --seeds or --minutes")
    if not system or state_machine or sessions or secured or bug:  # a run of another system imports nothing of the chat
        from telegraft.harness.chat.options import check_workload

        check_workload(
            model, system=system, has_plugin=state_machine is not None, sessions=sessions, secured=secured, bug=bug
        )
    require_system(system, {"--option": option, "--fault-ports": fault_ports, "--fail-fast": fail_fast})
    adds_images = set(split_names(faults)) - {"kill"} == {"crash-images"}
    if schedule and ((faults != ALL_FAULTS and not adds_images) or targets or fault_duration):
        message = "the file determines the faults; remove --faults, --targets and --fault-duration"
        raise typer.BadParameter(message, param_hint="--schedule")

    fault_names = split_names(faults)
    families, adapter_faults = parse_faults(fault_names, has_adapter=bool(system))
    named_families = tuple(family for family in families if family in fault_names)
    load = {"clients": clients, "rate_per_client": rate}
    given_load: dict[str, Any] = {field: value for field, value in load.items() if value is not None}
    subject: dict[str, Any] = {
        "kind": "run",
        "bug": validate_bug(bug),
        "sessions": sessions or secured or bug in IN_SESSIONS,
        "secured": secured,
    }
    if chats is not None:
        subject["chats"] = chats
    if state_machine is not None:
        subject |= {"kind": "state-machine", "state_machine": str(state_machine.resolve())}
    if system:
        subject = {"kind": "system", "adapter": system, "model": model, "operations": ()}
    params = validated_params(
        **subject,
        name=name,
        seed=choose_seed(seed),
        duration_s=duration,
        nodes=nodes,
        **given_load,
        shape=parse_shape(shape or []),
        faults=families,
        named_faults=named_families,
        targets=parse_targets(targets),
        fault_duration_s=parse_fault_duration(fault_duration),
        fault_ports=split_names(fault_ports),
        lose_unsynced=lose_unsynced,
        unsynced_loss=unsynced_loss or "all",
        file_system=file_system,
        trace=trace,
    )
    if system:
        params = with_system(params, system, model, option or [], adapter_faults)
        params = params.model_copy(update={"fail_fast": fail_fast})
    source = context.get_parameter_source("nodes")
    has_only_images = params.crash_states and params.faults == params.image_faults and not schedule
    if has_only_images and source is not None and source.name == "DEFAULT":
        params = params.model_copy(update={"nodes": 1})
    if unsynced_loss is not None:
        implied = params.model_copy(update={"lose_unsynced": True})
        if not with_schedule_file(implied, schedule).has_power_faults:
            params = implied
    check_shape(params)

    if not is_campaign:
        params = with_schedule_file(params, schedule)
        raise typer.Exit(
            execute_run(params, context, out, json=json, report=not no_report, junit=junit, markdown=markdown)
        )

    from telegraft.harness.campaign.cli import choose_seeds
    from telegraft.harness.campaign.real.campaign import Campaign
    from telegraft.harness.campaign.real.cli import execute_campaign
    from telegraft.harness.campaign.real.shapes import campaign_params

    campaign = Campaign(
        partial(campaign_params, params, schedule, draws_shape=not fixed_shape, given=tuple(given_load)),
        partial(campaign_command, context),
        *choose_seeds(seeds, minutes),
        shrink_s=0 if no_shrink else REAL_SHRINK_S,
        keep_going=keep_going,
        report=not no_report,
        is_remote=scheduler is not None,
    )
    raise typer.Exit(
        execute_campaign(campaign, out=out, json=json, jobs=jobs, scheduler=scheduler, junit=junit, markdown=markdown)
    )


@harness_app.command("simulate")
def simulate_command(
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
    from telegraft.harness.simulation.campaign.processes import FORK_SERVER, SERVICE_FORK_SERVER

    if service is not None and (state_machine or guided or bug):
        raise typer.BadParameter("it excludes --state-machine, --guided and --bug", param_hint="--service")
    if theme and (service is not None or state_machine):
        raise typer.BadParameter("it excludes --service and --state-machine", param_hint="--theme")
    service = "" if service is None else _absolute_service(service)
    if scheduler is None:
        (SERVICE_FORK_SERVER if service else FORK_SERVER).start()  # it warms up during the imports below
    from telegraft.harness.campaign.cli import choose_seeds
    from telegraft.harness.simulation.campaign.campaign import Campaign
    from telegraft.harness.simulation.campaign.cli import (
        DEFAULT_BUDGET_S,
        DEFAULT_SEEDS,
        DEFAULT_SERVICE_SEEDS,
        simulate,
    )
    from telegraft.harness.simulation.chat.plugin_clients import program_problem
    from telegraft.harness.simulation.plans.draw import THEMES
    from telegraft.model_checks.mutants.node import BUGS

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
        junit=junit,
        markdown=markdown,
        report=not no_report,
        shrink_s=0 if no_shrink else SHRINK_S,
    )
    raise typer.Exit(status)


def _absolute_service(service: str) -> str:
    """Return a reference to a service that holds in any working directory. Raises ``BadParameter``."""
    from telegraft.harness.simulation.service.loading import split_reference

    file, name = split_reference(service)
    if not Path(file).is_file():
        raise typer.BadParameter(f"{file or service!r} is not a file", param_hint="--service")
    return str(Path(file).resolve()) + (f":{name}" if name else "")


@harness_app.command("new-system")
def new_system_command(
    path: Annotated[Path, typer.Argument(help="The file to write, such as app.toml or adapter.py.", dir_okay=False)],
) -> None:
    """Create a commented file for testing your own application or service.

    A TOML file describes an application in any language, with its database and workers. Begin with that, and see
    `telegraft manual faults/applications`. A name that ends in .py gives a Python adapter, for faults of your own.

    Examples:
        telegraft harness new-system app.toml
        telegraft harness new-system my_service.py
    """
    from importlib.resources import files

    if path.suffix == ".toml":
        template = "template.toml"
        task = f"Enter your commands and requests in {path}, then test the file"
    elif path.suffix == ".py":
        template = "template.txt"
        task = f"Implement the five methods in {path}, then test the adapter"
    else:
        raise typer.BadParameter(f"{path} must end in .toml or .py", param_hint="PATH")

    try:
        with path.open("x", encoding="utf-8") as file:
            file.write((files("telegraft.harness.systems") / template).read_text(encoding="utf-8"))
    except FileExistsError:
        raise typer.BadParameter(f"{path} already exists; choose another path", param_hint="PATH") from None
    except OSError as error:
        raise typer.BadParameter(f"{path} cannot be written: {error.strerror}", param_hint="PATH") from None
    run = f"telegraft harness run --system {shlex.quote(str(path))}"
    typer.echo(f"{task}: {run} --duration 5 --faults none\nThen run with the default faults: {run}")


@harness_app.command("replay")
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
    from telegraft.harness.saved_runs.run_folder import (
        NotARunFolder,
        is_simulated,
        load_params,
        load_schedule,
        single_run,
    )

    if is_simulated(run_dir):
        from telegraft.harness.simulation.campaign.cli import repeat

        raise typer.Exit(repeat(run_dir, code=code, out=out, json=json, report=not no_report))
    from telegraft.harness.run.run_setup import with_local_code
    from telegraft.harness.saved_runs.user_code import CodeFinder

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
    from telegraft.harness.report import ReportError
    from telegraft.harness.report.recorded_run import read_verdict

    try:
        return read_verdict(run_dir)
    except ReportError:
        return None


@harness_app.command("shrink")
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
    from telegraft.harness.saved_runs.run_folder import single_run

    if os.path.isfile(single_run(run_dir) / "params.json"):
        from telegraft.harness.campaign.real.cli import execute_campaign, recorded_campaign
        from telegraft.harness.saved_runs.user_code import CodeFinder

        finder = CodeFinder(single_run(run_dir), code, out)
        campaign = recorded_campaign(single_run(run_dir), finder, deadline_s or REAL_SHRINK_S, report=not no_report)
        raise typer.Exit(execute_campaign(campaign, out=out, json=json, jobs=jobs))
    from telegraft.harness.simulation.campaign.cli import repeat

    raise typer.Exit(
        repeat(run_dir, code=code, out=out, json=json, report=not no_report, shrink_s=deadline_s or SHRINK_S, jobs=jobs)
    )


@harness_app.command("report")
def report_command(run_dir: RunDir, json: JsonOption = False) -> None:
    """Regenerate a run's report.html from its history and verdict.

    Examples:
        telegraft harness report runs/latest
    """
    from telegraft.harness.report import ReportError, write_report
    from telegraft.harness.saved_runs.run_folder import CAMPAIGN_FILE, NotARunFolder, is_simulated

    try:
        if is_simulated(run_dir):
            from telegraft.harness.simulation.campaign import report

            path = report.write_report(run_dir)
        elif os.path.isfile(run_dir / CAMPAIGN_FILE):
            from telegraft.harness.campaign.real import report as campaign_report

            path = campaign_report.write_report(run_dir)
        else:
            path = write_report(run_dir)
    except (ReportError, NotARunFolder, OSError) as error:
        raise typer.Exit(print_error(error)) from None
    typer.echo(msgspec.json.encode({"report": str(path)}).decode() if json else str(path))


@harness_app.command("day")
def day_command(
    context: typer.Context,
    seed: Seed = None,
    json: JsonOption = False,
    duration_scale: Annotated[
        float,
        typer.Option(
            "--duration-scale", metavar="FACTOR", min=0.02, max=20.0, help="Scales pauses and data size; 1 is 200 MB."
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
    from telegraft.harness.chat.day.params import DayParams

    params = DayParams(seed=choose_seed(seed), duration_scale=duration_scale)
    status = execute_run(
        params, context, out, json=json, report=not no_report, junit=junit, markdown=markdown, suite="day"
    )
    raise typer.Exit(status)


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
    import trio
    from rich.console import Console

    from linearizability.display.output import OutputLost, writing_to
    from telegraft.harness.report.summary import details_text, headline_text, show
    from telegraft.harness.run.display import LiveDisplay, PlainLines
    from telegraft.harness.run.run_setup import enter_network, run_class
    from telegraft.harness.run.runner import run
    from telegraft.harness.systems.registry import SystemUnusable
    from telegraft.harness.verdict.remarks import Command

    started = time.monotonic()
    options = {option for parameter in context.command.params for option in parameter.opts}
    command = Command(options, has_schedule=params.schedule is not None)
    console = Console(stderr=True)
    log = Console(file=cast("TextIO", ERROR))  # it drops what a full disk does not take
    display = LiveDisplay(console) if console.is_terminal and not console.is_dumb_terminal else PlainLines(log)
    try:
        enter_network(params)
        outcome = trio.run(
            partial(run, params, out, display, run_class(params), report=report, schedule=schedule, command=command)
        )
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
    check = CheckResult(params.name, Verdict(result.verdict), seconds, result.replay, headline, details)
    errors = write_ci_reports(f"telegraft harness {suite}", [check], junit=junit, markdown=markdown)
    for message in errors:
        print_error(message)

    status_without_output = outcome.exit_code if result.verdict == "invalid" else EXIT_USAGE
    try:
        with writing_to(sys.stdout):
            if json:
                sys.stdout.write(msgspec.json.encode(outcome.record).decode() + "\n")
            else:
                show(result, command, Console(), replayed)
    except OutputLost as lost:
        problem = f"the verdict cannot be written to standard output ({lost})"
        return print_error(f"{problem}: it is in {outcome.folder.verdict}", status_without_output)
    return status_without_output if errors else outcome.exit_code


def choose_seed(seed: int | None) -> int:
    """Return the given seed, or a random one."""
    return random.SystemRandom().randrange(SEEDS) if seed is None else seed


def validate_bug(bug: str, known: Mapping[str, str] = DEMONSTRATED) -> str:
    """Return ``bug`` if it is empty or among the ``known`` names and effects; otherwise raise ``BadParameter``."""
    if bug and bug not in known:
        near = difflib.get_close_matches(bug, known, n=1)
        hint = f"did you mean {near[0]}? " if near else ""
        listed = "".join(f"\n  {name}: {what}" for name, what in known.items())
        raise typer.BadParameter(f"unknown bug {bug!r}; {hint}expected one of:{listed}", param_hint="--bug")
    return bug
