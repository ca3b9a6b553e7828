"""``telegraft model check``: model-checks a profile or a model file and reports the result.

The first Ctrl-C ends the search like a deadline and reports the partial result; a second one aborts the command.
"""

import json
import os
import re
import signal
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path as File
from typing import Annotated, Any, ClassVar

import typer

from linearizability.shared_output.closing_lines import closing_lines
from linearizability.shared_output.formatting import plural, visible
from linearizability.shared_output.progress import INTERVAL_S, StatusLine
from linearizability.verdict import ExitCode
from telegraft.impl.cli.help import PlainCommand
from telegraft.impl.cli.options import JsonOption
from telegraft.impl.runtime.output import ERROR, print_error
from telegraft.model_checks import profiles
from telegraft.model_checks.ci_options import Junit, Markdown
from telegraft.model_checks.cli.common import CiReports, parse_size, print_list
from telegraft.model_checks.cli.saved_paths import counterexample_trace, running_model, save_counterexample
from telegraft.model_checks.conformance.program_logs.saved_runs import save_runs
from telegraft.model_checks.counterexamples.annotated_trace import Trace
from telegraft.model_checks.counterexamples.spec_introspection import ModelInstance
from telegraft.model_checks.counterexamples.text import (
    _counterexample_lines,
    _failure_sentence,
    as_text,
    constants_text,
)
from telegraft.model_checks.explorer.explore import explore
from telegraft.model_checks.explorer.limits import Limits
from telegraft.model_checks.explorer.notation import action_text, standard_fields_of, text_of
from telegraft.model_checks.explorer.result import Path, Result, Verdict
from telegraft.model_checks.explorer.search.search_plan import Search
from telegraft.model_checks.explorer.transitions.transition_system import ExplorerError
from telegraft.model_checks.profiles import model_file
from telegraft.spec.language import Liveness, Sometimes, SometimesStep

DEFAULT_PROFILE = "election"
"""Small enough to explore in a few seconds."""

MAX_NAMED_PROPERTIES = 5

UNITS = {"": 1, "K": 1 << 10, "M": 1 << 20, "G": 1 << 30}


class CheckOptions(PlainCommand):
    sections: ClassVar = {
        "Model": "--profile --size --constants",
        "Bounds of a Raft profile": "--servers --values --max-term --max-log --max-messages --max-copies "
        "--max-restarts --max-losses --max-requests --max-writes --max-rounds",
        "Search": "--jobs --symmetry --depth-first --direct --simulate --seed --weight --save-runs",
        "Limits": "--deadline --max-states --max-depth --memory",
    }


def check_command(
    context: typer.Context,
    file: Annotated[
        File | None, typer.Argument(metavar="FILE", help="A Python file with your own model.", show_default=False)
    ] = None,
    profile: Annotated[
        str | None, typer.Option(help="The built-in model to check; 'list' shows all.", show_default=DEFAULT_PROFILE)
    ] = None,
    file_constants: Annotated[
        str | None,
        typer.Option(
            "--constants", metavar="VALUE", help="Replace the CONSTANTS of FILE: 3, or 'Constants(tellers=3)'."
        ),
    ] = None,
    size: Annotated[str, typer.Option(metavar="ci|deep", help="ci (takes seconds) or deep (larger bounds).")] = "ci",
    servers: Annotated[int | None, typer.Option(min=1, help="Number of servers.", show_default=False)] = None,
    values: Annotated[int | None, typer.Option(min=1, help="Number of distinct client values.")] = None,
    max_term: Annotated[int | None, typer.Option(min=1, help="Maximum term.")] = None,
    max_log: Annotated[int | None, typer.Option(min=0, help="Maximum log length.")] = None,
    max_messages: Annotated[int | None, typer.Option(min=0, help="Maximum distinct messages in flight.")] = None,
    max_copies: Annotated[int | None, typer.Option(min=1, help="Maximum copies of one message.")] = None,
    max_restarts: Annotated[int | None, typer.Option(min=0, help="Maximum crashes in one behavior.")] = None,
    max_losses: Annotated[int | None, typer.Option(min=0, help="Maximum lost or duplicated messages.")] = None,
    max_requests: Annotated[int | None, typer.Option(min=0, help="Maximum reads, changes and transfers.")] = None,
    max_writes: Annotated[int | None, typer.Option(min=1, help="Maximum unsynced writes per disk.")] = None,
    max_rounds: Annotated[int | None, typer.Option(min=1, help="Maximum heartbeat rounds per leader.")] = None,
    symmetry: Annotated[bool, typer.Option("--symmetry", help="Use symmetry reduction.")] = False,
    workers: Annotated[int, typer.Option("--jobs", min=0, help="Worker processes; 0 uses one per idle core.")] = 0,
    simulate: Annotated[int, typer.Option(min=0, help="Do this many random runs instead of a search.")] = 0,
    seed: Annotated[int, typer.Option(help="Seed for --simulate.")] = 0,
    weight: Annotated[
        list[str] | None, typer.Option(metavar="NAME=NUMBER", help="An action's weight in --simulate, instead of 1.")
    ] = None,
    runs_folder: Annotated[
        File | None,
        typer.Option("--save-runs", metavar="DIR", help="Save the runs of --simulate as logs.", show_default=False),
    ] = None,
    depth_first: Annotated[bool, typer.Option("--depth-first", help="Search depth-first.")] = False,
    max_states: Annotated[int | None, typer.Option(min=1, help="Stop after this many states.")] = None,
    max_depth: Annotated[int | None, typer.Option(min=1, help="Maximum states on a path.")] = None,
    deadline: Annotated[
        float | None, typer.Option(metavar="SECONDS", min=0, help="Stop after this many seconds.")
    ] = None,
    memory: Annotated[
        str, typer.Option(metavar="SIZE", help="Store only fingerprints, in this much memory (e.g. 512M).")
    ] = "",
    direct: Annotated[bool, typer.Option("--direct", help="Disable step caching (slow).")] = False,
    save: Annotated[
        File | None, typer.Option("--save", help="Save the counterexample to this file.", show_default=False)
    ] = None,
    page: Annotated[
        File | None, typer.Option("--html", help="Write the counterexample as HTML.", show_default=False)
    ] = None,
    as_json: JsonOption = False,
    junit: Junit = None,
    markdown: Markdown = None,
) -> None:
    """Model-check a profile or your own model.

    Exit code: 0 valid, 1 violated, 2 usage error, 3 unknown.

    Examples:
        telegraft model check --profile list
        telegraft model check --profile replication --size deep --deadline 600
        telegraft model check bank.py --save path.json --html counterexample.html
    """
    if profile == "list":
        about = {each.name: each.about for each in profiles.PROFILES.values()}
        about["two-phase-N"] = f"two-phase commit among N resource managers, N up to {profiles.MAX_MANAGERS}"
        print_list(about, as_json=as_json)
        return

    ci_reports = CiReports(context, junit, markdown)
    bounds = {
        "servers": servers,
        "values": values,
        "max_term": max_term,
        "max_log": max_log,
        "max_messages": max_messages,
        "max_copies": max_copies,
        "max_restarts": max_restarts,
        "max_losses": max_losses,
        "max_requests": max_requests,
        "max_writes": max_writes,
        "max_rounds": max_rounds,
    }
    overrides = {name: value for name, value in bounds.items() if value is not None}
    with running_model(file):
        search = choose_search(depth_first=depth_first, simulate=simulate > 0, has_weights=bool(weight))
        if runs_folder is not None and not simulate:
            raise ExplorerError("--save-runs requires --simulate")
        chosen = choose_model(file, profile, file_constants)
        constants = chosen.constants(parse_size(size), overrides)
        if not workers:
            can_run_in_parallel = search == "breadth-first" and not memory
            workers = free_cores() if can_run_in_parallel else 1

        memory_bytes = parse_bytes(memory) if memory else None
        with deferred_interrupt() as interrupted, StatusLine(INTERVAL_S, ERROR.write_line) as line:
            result = explore(
                chosen.specification,
                constants,
                search=search,
                symmetry=symmetry,
                grouped=False if direct else None,
                workers=workers,
                limits=Limits(max_states, max_depth, deadline, memory_bytes, interrupted),
                runs=simulate or 1,
                seed=seed,
                weights=parse_weights(weight or []),
                keep_runs=runs_folder is not None,
                on_progress=lambda progress: line.show(str(progress)),
            )
        if result.verdict is Verdict.VALID and not result.properties:
            result = replace(result, verdict=Verdict.UNKNOWN, reason="nothing was checked: the model has no properties")

        model = ModelInstance(chosen.name, chosen.specification, constants)
        path = result.path or result.deadlock
        trace = None if path is None else counterexample_trace(model, path)
        lines = report_lines(model, result, trace)
        problems: list[str] = []
        if path is not None and trace is not None:
            next_steps, problems = save_counterexample(model, path, trace, save, page)
            lines += next_steps
        has_limit = bool(max_states or max_depth or memory) or deadline is not None
        may_be_at_limit = has_limit and not simulate and not interrupted()
        if result.verdict is Verdict.UNKNOWN and result.stopped and may_be_at_limit:
            lines.append("To get a verdict, raise the limit or check a smaller model.")
        if runs_folder is not None:
            try:
                saved = save_runs(model, result.runs, runs_folder)
                lines.append(f"{plural(saved, 'run')} saved in {runs_folder}")
            except OSError as error:
                problems.append(f"the runs cannot be saved in {runs_folder}: {error.strerror or error}")

    exit_code = ci_reports.conclude(result.verdict, lines)
    if as_json:
        record = {"profile": chosen.name, "constants": constants_json(constants), **to_json(result)}
        typer.echo(json.dumps(record, default=text_of, skipkeys=True))
    written_page = page if path is not None and not problems else None
    text = "\n".join(lines)
    if closing := closing_lines(text, lines[0], report=written_page):
        text = "\n".join([text, "", *warning_lines(result), *closing[1:]])
    typer.echo(text, err=as_json)
    for problem in problems:
        print_error(problem)
    raise typer.Exit(ExitCode.USAGE if problems else exit_code)


def choose_search(*, depth_first: bool, simulate: bool, has_weights: bool) -> Search:
    """Return the kind of search that the command line asks for. Raises ``ExplorerError``."""
    if depth_first and simulate:
        raise ExplorerError("--depth-first and --simulate are incompatible; choose one")
    if simulate:
        return "simulation"
    if has_weights:
        raise ExplorerError("--weight requires --simulate")
    return "depth-first" if depth_first else "breadth-first"


def choose_model(file: File | None, profile: str | None, file_constants: str | None) -> profiles.Profile:
    """Return the model that the command line names. Raises ``ExplorerError``."""
    if file is None:
        if file_constants is not None:
            raise ExplorerError("--constants requires a model file")
        if profile is not None and profile.endswith(".py"):
            raise ExplorerError(f"--profile names a built-in model; for a file, use `telegraft model check {profile}`")
        return profiles.find(DEFAULT_PROFILE if profile is None else profile)
    if profile is not None:
        raise ExplorerError("FILE and --profile are incompatible; choose one")
    if str(file) in profiles.PROFILES and not file.is_file():
        raise ExplorerError(f"there is no file {file}; for the built-in model, use --profile {file}")
    return model_file.load(file, file_constants)


def free_cores() -> int:
    """Estimate the number of idle cores from the load average; at least one.

    Workers synchronize after each level of the search, so one that waits for a CPU core delays all others.
    """
    cores = os.process_cpu_count() or 1
    try:
        busy = os.getloadavg()[0]
    except OSError, AttributeError:  # not available on Windows
        busy = 0.0
    return max(1, min(cores, round(cores - busy)))


def parse_bytes(text: str) -> int:
    """Parse a size such as ``512M`` into bytes. Raises ``ExplorerError``."""
    match = re.fullmatch(r"(\d+)([KMG]?)B?", text.upper())
    if not match:
        raise ExplorerError(f"--memory {text!r}: expected a number of bytes with an optional K, M or G, like 512M")
    return int(match[1]) * UNITS[match[2]]


def parse_weights(texts: Sequence[str]) -> dict[str, float]:
    """Parse options such as ``Timeout=0.1`` into weights by action name. Raises ``ExplorerError``."""
    weights: dict[str, float] = {}
    for text in texts:
        name, _, number = text.rpartition("=")
        try:
            weight = float(number)
        except ValueError:
            name = ""
        if not name:
            raise ExplorerError(f"--weight {text!r}: expected an action name and a number, like Timeout=0.1")
        if name in weights:
            raise ExplorerError(f"--weight {text!r}: the weight of {name} is given twice")
        weights[name] = weight
    return weights


@contextmanager
def deferred_interrupt() -> Iterator[Callable[[], bool]]:
    """Yield a function that returns whether Ctrl-C was pressed. A second Ctrl-C interrupts as usual."""
    # A background command of a shell script ignores Ctrl-C, and must continue to do so.
    is_default = signal.getsignal(signal.SIGINT) is signal.default_int_handler
    is_pressed = False

    def handle(*signal_and_frame: object) -> None:
        nonlocal is_pressed
        is_pressed = True
        signal.signal(signal.SIGINT, signal.default_int_handler)

    if is_default:
        signal.signal(signal.SIGINT, handle)
    try:
        yield lambda: is_pressed
    finally:
        if is_default:
            signal.signal(signal.SIGINT, signal.default_int_handler)


def constants_json(value: Any) -> Any:
    """Convert a model's constants, which are nested records, to dicts for JSON."""
    fields = standard_fields_of(value)
    return value if fields is None else {name: constants_json(each) for name, each in fields.items()}


def to_json(result: Result) -> dict[str, Any]:
    """Return the object that ``--json`` prints."""
    return {
        "verdict": str(result.verdict),
        "reason": result.reason,
        "evidence": list(result.evidence),
        "warnings": list(result.warnings),
        "distinct": result.distinct,
        "generated": result.generated,
        "depth": result.depth,
        "seconds": round(result.seconds, 3),
        "exhaustive": result.exhaustive,
        "stopped": result.stopped,
        "cut": {each.bound: each.steps for each in result.cut},
        "actions": {each.name: each.generated for each in result.actions},
        "new": {each.name: each.new for each in result.actions},
        "idle_actions": list(result.idle_actions),
        "properties": list(result.properties),
        "sometimes": {each.name: each.reached for each in result.sometimes},
        "violated": result.violated,
        "counterexample": action_texts(result.path) if result.path is not None else None,
        "loop": result.path.loop if result.path is not None else None,
        "bounds": result.bounds,
        "undecided": list(result.undecided),
        "deadlocks": result.deadlocks,
        "deadlock": action_texts(result.deadlock) if result.deadlock is not None else None,
        "search": result.search,
        "compilation": result.compilation,
        "symmetry": result.symmetry,
        "workers": result.workers,
        "seed": result.seed,
        "bytes_per_state": round(result.bytes_per_state, 1) if result.bytes_per_state is not None else None,
        "collision_probability": result.collision_probability,
    }


def action_texts(path: Path) -> list[str]:
    """Return the actions of a path in the notation of traces and path files."""
    return ["stays as it is" if action is None else action_text(action) for action in path.actions]


def report_lines(model: ModelInstance, result: Result, trace: Trace | None) -> list[str]:
    """Return the report of a model-checking run as lines of text. ``trace`` is its counterexample or deadlock."""
    if trace is not None and result.verdict is Verdict.INVALID:
        for status in trace.violated:
            if status.checked.name == result.violated:
                return [
                    f"{result.verdict}: {_failure_sentence(trace, status)}",
                    *_exceeded_lines(result),
                    *warning_lines(result),
                    *_counterexample_lines(trace, status),
                    "",
                    _search_line(model, result),
                    *_undecided_lines(result, trace),
                ]

    lines = [
        f"{result.verdict}: {result.reason}",
        *(f"  {visible(line)}" for line in result.evidence),
        *warning_lines(result),
        _search_line(model, result),
    ]
    if result.stopped is not None:
        lines.append(f"ended early at {result.stopped}")
    if result.bytes_per_state is not None:
        lines.append(f"{result.bytes_per_state:.0f} bytes of memory per state")
    if result.collision_probability:
        lines.append(f"probability that a state was missed: {result.collision_probability:.1e}")
    lines += [f"bound {each.bound} cut {each.steps:,} steps" for each in result.cut]
    lines += _property_lines(result)
    lines += _action_table(result)

    if result.path is not None:
        lines.append("")
    if result.deadlock is not None:
        lines += ["", "Possible deadlock: no action is enabled at the end of the path below."]
        lines.append("Add a Terminal property to accept the intended ends and make all others violations.")
    if trace is not None:
        lines += as_text(trace).splitlines()
    return lines


def _search_line(model: ModelInstance, result: Result) -> str:
    orbits = "orbits" if result.symmetry else "distinct states"
    return (
        f"{result.word}: {result.distinct:,} {orbits}, {result.generated:,} generated, depth {result.depth}, "
        f"{result.seconds:.2f} s ({model.profile} with {constants_text(model.constants)})"
    )


def _exceeded_lines(result: Result) -> Iterator[str]:
    if result.exceeded_bound is not None:
        yield visible(f"{result.reason}; a bound ends the search, but does not make a state unreachable")


def _undecided_lines(result: Result, trace: Trace) -> Iterator[str]:
    """Yield a line with the properties that are left open, because the check ends at the first violation."""
    decided = {status.checked.name for status in trace.violated}
    decided |= {situation.name for situation in result.sometimes if situation.reached}
    if trace.path.loop is not None and result.stopped is None:  # cycles are sought only after all states have passed
        open_kinds = Liveness | Sometimes | SometimesStep
        decided |= {status.checked.name for status in trace.statuses if not isinstance(status.checked, open_kinds)}
    undecided = [name for name in result.properties if name not in decided]
    if len(undecided) > MAX_NAMED_PROPERTIES:
        yield f"The check ends at the first violation, so {len(undecided)} other properties are not decided."
    elif undecided:
        yield f"The check ends at the first violation, so it has not decided: {'; '.join(undecided)}"


def warning_lines(result: Result) -> list[str]:
    return [f"warning: {visible(warning)}" for warning in result.warnings]


def _property_lines(result: Result) -> Iterator[str]:
    situations = {each.name for each in result.sometimes}
    checked = [each for each in result.properties if each not in situations]
    yield f"properties: {'; '.join(checked) or 'NONE about safety or liveness'}"
    missed = "NEVER REACHED" if result.exhaustive else "not reached before the search ended"

    for situation in result.sometimes:
        yield f"{'reached' if situation.reached else missed}: {situation.name}"


def _action_table(result: Result) -> Iterator[str]:
    width = max((len(action.name) for action in result.actions), default=0)
    yield f"{'action':{width}}  {'generated':>12}  {'first to find':>13}"
    for action in result.actions:
        note = "" if action.generated else "  NEVER HAPPENED"
        yield f"{action.name:{width}}  {action.generated:12,}  {action.new:13,}{note}"
