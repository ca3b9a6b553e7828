"""``telegraft harness run``: turns the options into parameters, and starts one real run or a campaign."""

from functools import partial
from pathlib import Path
from typing import Annotated, Any, ClassVar, Literal

import typer

from telegraft.harness.cli.execution import execute_run
from telegraft.harness.cli.options import (
    REAL_SHRINK_S,
    Bug,
    Duration,
    Jobs,
    KeepGoing,
    NoReport,
    NoShrink,
    Out,
    Scheduler,
    Seed,
    StateMachine,
    Trace,
    choose_seed,
    validate_bug,
)
from telegraft.harness.faults.family import TARGETS
from telegraft.harness.params.base import (
    ALL_FAULTS,
    DEFAULT_CHATS,
    DEFAULT_FAULTS,
    DEFAULT_RATE,
    MAX_NODES,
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
    search_command,
    split_names,
    validated_params,
)
from telegraft.impl.cli.arguments import typed_options
from telegraft.impl.cli.help import PlainCommand
from telegraft.impl.cli.options import JsonOption
from telegraft.model_checks.ci_options import Junit, Markdown, check_name
from telegraft.model_checks.mutants.demo_bug_names import IN_SESSIONS
lazy from telegraft.harness.campaign.console import choose_seeds
lazy from telegraft.harness.campaign.real.campaign import Campaign
lazy from telegraft.harness.campaign.real.execution import execute_campaign
lazy from telegraft.harness.campaign.real.searches import searches_of
lazy from telegraft.harness.campaign.real.shapes import Load, campaign_params
lazy from telegraft.harness.campaign.real.survey import Survey
lazy from telegraft.harness.chat.options import check_workload
lazy from telegraft.harness.run.run_setup import check_shape, params_of_system, with_schedule_file
lazy from telegraft.harness.systems.registry import describe_systems

DRAWN = "or drawn in a campaign"
RunNodes = Annotated[
    int,
    typer.Option(
        "--nodes",
        min=1,
        max=MAX_NODES,
        help="Number of nodes. With only crash-images or start-errors, the default is 1.",
    ),
]


class RunOptions(PlainCommand):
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


def run_command(
    context: typer.Context,
    seed: Seed = None,
    seeds: Annotated[
        str | None, typer.Option("--seeds", metavar="A..B", help="Run a campaign: one run for each of these seeds.")
    ] = None,
    minutes: Annotated[
        float | None,
        typer.Option(
            "--minutes",
            metavar="MINUTES",
            help="Run a campaign of fresh seeds for this long. Without --faults, it tries every family that applies.",
        ),
    ] = None,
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
        telegraft harness run --system app.toml --minutes 10
        telegraft harness run --system etcd --seeds 1..20
        telegraft harness run --system my_service.py --faults none --duration 5
        telegraft harness run --faults kill,partition --duration 60
    """
    if list_systems:
        typer.echo(describe_systems())
        return

    typed = typed_options(context)
    is_campaign = seeds is not None or minutes is not None
    if is_campaign and seed is not None:
        raise typer.BadParameter("--seed cannot be combined with --seeds or --minutes", param_hint="--seed")
    if not is_campaign and (jobs or scheduler is not None or keep_going or no_shrink):
        raise typer.BadParameter("--jobs, --scheduler, --keep-going and --no-shrink require --seeds or --minutes")
    if not system or state_machine or sessions or secured or bug:  # a run of another system imports nothing of the chat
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
    given = given_load | {
        "name": name,
        "seed": choose_seed(seed),
        "duration_s": duration,
        "shape": parse_shape(shape or []),
        "faults": families,
        "named_faults": named_families,
        "targets": parse_targets(targets),
        "fault_duration_s": parse_fault_duration(fault_duration),
        "fault_ports": split_names(fault_ports),
        "lose_unsynced": lose_unsynced,
        "unsynced_loss": unsynced_loss or "all",
        "file_system": file_system,
        "trace": trace,
        "fail_fast": fail_fast,
    }
    if "--nodes" in typed or schedule:  # otherwise the default depends on the faults
        given["nodes"] = nodes

    if system:
        params = params_of_system(system, model, option or [], given, adapter_faults)
    else:
        given |= {"bug": validate_bug(bug), "sessions": sessions or secured or bug in IN_SESSIONS, "secured": secured}
        if chats is not None:
            given["chats"] = chats
        if state_machine is not None:
            given["state_machine"] = str(state_machine.resolve())
        params = validated_params("state-machine" if state_machine else "run", **given)
    if unsynced_loss is not None:
        implied = params.changed(lose_unsynced=True)
        if not with_schedule_file(implied, schedule).has_power_faults:
            params = implied
    check_shape(params)

    if not is_campaign:
        params = with_schedule_file(params, schedule)
        raise typer.Exit(
            execute_run(params, context, out, json=json, report=not no_report, junit=junit, markdown=markdown)
        )

    def params_of(search: Params, seed: int, load: Load = "drawn") -> Params:
        return campaign_params(search, schedule, seed, load, has_fixed_shape=fixed_shape, given=given_load)

    survey = None
    if minutes is not None and typed.isdisjoint({"--faults", "--schedule"}):
        searches = searches_of(params, typed, keep_going=keep_going)
        survey = Survey(searches, params_of, partial(search_command, context))
        params = searches[0].params
    campaign = Campaign(
        partial(params_of, params),
        partial(campaign_command, context),
        *choose_seeds(seeds, minutes),
        shrink_s=0 if no_shrink else REAL_SHRINK_S,
        keep_going=keep_going,
        report=not no_report,
        is_remote=scheduler is not None,
        survey=survey,
    )
    raise typer.Exit(
        execute_campaign(
            campaign,
            out=out,
            json=json,
            jobs=jobs,
            scheduler=scheduler,
            name=check_name(context),
            junit=junit,
            markdown=markdown,
        )
    )
