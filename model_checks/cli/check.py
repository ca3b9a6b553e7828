"""``telegraft model check``: explore a profile, and report the result.

Theory of operation
-------------------
The exit code is the verdict: 0 valid, 1 violated, 2 the command cannot be understood, 3 unknown. With ``--json`` one
object goes to standard output and all words go to standard error. While the search runs, one line is kept up to date on
a terminal; elsewhere a line is printed every ``LINE_EVERY_S`` seconds. Ctrl-C ends the search like a deadline: the
result so far is reported. A second Ctrl-C ends the command.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import sys
from collections.abc import Callable, Sequence
from pathlib import Path as File
from typing import Annotated, Any

import typer

from impl.cli.options import JsonOption
from linearizability.verdict import EXIT_CODES, ExitCode
from model_checks.cli.exit_codes import NoAnswer
from model_checks.cli.options import print_list
from model_checks.explorer.limits import Limits, Progress
from model_checks.explorer.result import Path, Result
from model_checks.explorer.transition_system import ExplorerError, WorkerLost

DEFAULT_PROFILE = "election"
"""Small enough to explore in a few seconds."""


OUT_OF_MEMORY = (
    "the memory of this machine did not suffice: end earlier with --max-states, keep fingerprints only with --memory, "
    "or choose a smaller model"
)

LINE_EVERY_S = 5.0

UNITS = {"": 1, "K": 1 << 10, "M": 1 << 20, "G": 1 << 30}


def check_command(
    profile: Annotated[str, typer.Option(help="Which model; 'list' names them all.")] = DEFAULT_PROFILE,
    size: Annotated[str, typer.Option(help="ci: seconds. deep: as long as it takes.")] = "ci",
    servers: Annotated[int | None, typer.Option(min=1, help="How many servers.", show_default=False)] = None,
    values: Annotated[int | None, typer.Option(min=1, help="How many values clients ask for.")] = None,
    max_term: Annotated[int | None, typer.Option(min=1, help="No server beyond this term.")] = None,
    max_log: Annotated[int | None, typer.Option(min=0, help="No log longer than this.")] = None,
    max_messages: Annotated[int | None, typer.Option(min=0, help="No more different messages under way.")] = None,
    max_copies: Annotated[int | None, typer.Option(min=1, help="No more copies of one message.")] = None,
    max_restarts: Annotated[int | None, typer.Option(min=0, help="No more crashes in one behaviour.")] = None,
    max_losses: Annotated[int | None, typer.Option(min=0, help="No more messages lost or doubled.")] = None,
    max_requests: Annotated[int | None, typer.Option(min=0, help="No more reads, changes and transfers.")] = None,
    max_writes: Annotated[int | None, typer.Option(min=1, help="No more writes that wait for one disk.")] = None,
    max_rounds: Annotated[int | None, typer.Option(min=1, help="No more confirmations of one leader.")] = None,
    symmetry: Annotated[bool, typer.Option("--symmetry", help="One state of each orbit.")] = False,
    workers: Annotated[int, typer.Option(min=0, help="Processes; 0: one for each core that is free.")] = 0,
    simulate: Annotated[int, typer.Option(min=0, help="This number of random runs instead of a search.")] = 0,
    seed: Annotated[int, typer.Option(help="Of the random runs.")] = 0,
    weight: Annotated[
        list[str] | None, typer.Option(help="NAME=NUMBER: how likely an action is drawn; 1 if not said.")
    ] = None,
    depth_first: Annotated[bool, typer.Option("--depth-first", help="Down one path first.")] = False,
    max_states: Annotated[int | None, typer.Option(min=1, help="End after this number of states.")] = None,
    max_depth: Annotated[int | None, typer.Option(min=1, help="No path of more states.")] = None,
    deadline: Annotated[float | None, typer.Option(min=0, help="End after this time, in seconds.")] = None,
    memory: Annotated[str, typer.Option(help="Keep fingerprints only, in this much memory, like 512M.")] = "",
    direct: Annotated[bool, typer.Option("--direct", help="Without the grouped compilation: slow, plain.")] = False,
    save: Annotated[
        File | None, typer.Option("--save", help="Keep the path that violates a property.", show_default=False)
    ] = None,
    page: Annotated[
        File | None, typer.Option("--page", help="Write its story as an HTML page.", show_default=False)
    ] = None,
    as_json: JsonOption = False,
) -> None:
    """Explore a model and judge its properties. Exit code: 0 valid, 1 violated, 2 unusable input, 3 unknown."""
    from model_checks import profiles
    from model_checks.explorer.explore import Search, explore

    if profile == "list":
        about = {each.name: each.about for each in profiles.PROFILES.values()}
        about["two-phase-N"] = f"two-phase commit among N resource managers, N up to {profiles.MAX_MANAGERS}"
        print_list(about, as_json=as_json)
        return
    given = {"servers": servers, "values": values, "max_term": max_term, "max_log": max_log}
    given |= {"max_messages": max_messages, "max_copies": max_copies, "max_restarts": max_restarts}
    given |= {"max_losses": max_losses, "max_requests": max_requests}
    given |= {"max_writes": max_writes, "max_rounds": max_rounds}
    try:
        if size not in ("ci", "deep"):
            raise ExplorerError(f"--size is ci or deep, not {size!r}")
        if depth_first and simulate:
            raise ExplorerError("--depth-first is a search and --simulate is none: choose one")
        if weight and not simulate:
            raise ExplorerError("--weight is for random runs: say how many with --simulate, or leave it out")
        chosen = profiles.find(profile)
        constants = chosen.constants(
            "ci" if size == "ci" else "deep", {name: value for name, value in given.items() if value is not None}
        )
        search: Search = "simulation" if simulate else "depth-first" if depth_first else "breadth-first"
        interruption = Interruption()
        limits = Limits(max_states, max_depth, deadline, bytes_of(memory) if memory else None, interruption.has_come)
        with interruption, Telling() as telling:
            result = explore(
                chosen.specification,
                constants,
                search=search,
                symmetry=symmetry,
                grouped=False if direct else None,
                workers=workers or free_cores() if search == "breadth-first" and not memory else workers or 1,
                limits=limits,
                runs=simulate or 1,
                seed=seed,
                weights=weights_of(weight or []),
                on_progress=telling,
            )
    except WorkerLost as error:
        raise NoAnswer(str(error), ExitCode.UNKNOWN) from None
    except ExplorerError as error:
        raise NoAnswer(str(error)) from None
    except MemoryError:
        raise NoAnswer(OUT_OF_MEMORY, ExitCode.UNKNOWN) from None
    if as_json:
        typer.echo(json.dumps({"profile": chosen.name, "constants": named(constants), **record(result)}))
    lines, problems = words(chosen.name, constants, result), list[str]()
    if result.path is not None:
        from model_checks.cli.counterexample import counterexample

        story, problems = counterexample(
            chosen.name, chosen.specification, constants, result.path, save=save, page=page
        )
        lines += story
    typer.echo("\n".join(lines), err=as_json)
    for problem in problems:
        typer.echo(f"telegraft: {problem}", err=True)
    if problems:
        raise typer.Exit(ExitCode.USAGE)
    raise typer.Exit(EXIT_CODES[result.verdict])


def free_cores() -> int:
    """The number of idle cores, estimated from the load average of the last minute; at least one. Workers synchronise
    at every level: one that has to wait for a core delays all others, and then fewer workers are faster."""
    cores = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    try:
        busy = os.getloadavg()[0]
    except (OSError, AttributeError):  # not available on Windows
        busy = 0.0
    return max(1, min(cores, round(cores - busy)))


def bytes_of(text: str) -> int:
    """``512M`` -> 536870912. Raises ``ExplorerError``."""
    match = re.fullmatch(r"(\d+)([KMG]?)B?", text.upper())
    if not match:
        raise ExplorerError(f"--memory {text!r}: a number of bytes, or with K, M or G behind it, like 512M")
    return int(match[1]) * UNITS[match[2]]


def weights_of(texts: Sequence[str]) -> dict[str, float]:
    """``["Timeout=0.1"]`` -> {"Timeout": 0.1}. Raises ``ExplorerError``."""
    weights: dict[str, float] = {}
    for text in texts:
        name, _, number = text.partition("=")
        try:
            weight = float(number)
        except ValueError:
            name = ""
        if not name:
            raise ExplorerError(f"--weight {text!r}: the name of an action and a number, like Timeout=0.1")
        if name in weights:
            raise ExplorerError(f"--weight {text!r}: the weight of {name} is given twice")
        weights[name] = weight
    return weights


class Interruption:
    """Within this block the first Ctrl-C only sets a flag; the next one interrupts the command as usual."""

    def __init__(self) -> None:
        self._came = False
        self._is_noted = False

    def has_come(self) -> bool:
        return self._came

    def __enter__(self) -> None:
        # A background command of a shell script ignores Ctrl-C, and must continue to do so.
        if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
            signal.signal(signal.SIGINT, self._note)
            self._is_noted = True

    def __exit__(self, *exc: object) -> None:
        if self._is_noted:
            signal.signal(signal.SIGINT, signal.default_int_handler)

    def _note(self, *signal_and_frame: object) -> None:
        self._came = True
        signal.signal(signal.SIGINT, signal.default_int_handler)


class Telling:
    """Lines of progress on standard error."""

    def __init__(self) -> None:
        self._on_terminal = sys.stderr.isatty()
        self._next_s = 0.0 if self._on_terminal else LINE_EVERY_S
        self._is_shown = False

    def __enter__(self) -> Callable[[Progress], None]:
        return self._tell

    def __exit__(self, *exc: object) -> None:
        if self._is_shown:
            sys.stderr.write("\r\x1b[K")

    def _tell(self, progress: Progress) -> None:
        if progress.seconds < self._next_s:
            return
        if self._on_terminal:
            sys.stderr.write(f"\r\x1b[K{str(progress)[: columns() - 1]}")
            sys.stderr.flush()
            self._is_shown = True
            self._next_s = progress.seconds + 0.1
        else:
            typer.echo(str(progress), err=True)
            self._next_s = progress.seconds + LINE_EVERY_S


def columns() -> int:
    """The width of the terminal behind standard error: a progress line that wraps could not be erased."""
    try:
        return os.get_terminal_size(sys.stderr.fileno()).columns or shutil.get_terminal_size().columns
    except (OSError, ValueError):
        return shutil.get_terminal_size().columns


def named(value: Any) -> Any:
    """Constants for JSON: NamedTuples become objects, at every depth."""
    return {name: named(each) for name, each in value._asdict().items()} if hasattr(value, "_asdict") else value


def record(result: Result) -> dict[str, Any]:
    """The object of ``--json``."""
    return {
        "verdict": str(result.verdict),
        "reason": result.reason,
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
        "counterexample": steps(result.path) if result.path is not None else None,
        "loop": result.path.loop if result.path is not None else None,
        "search": result.search,
        "compilation": result.compilation,
        "symmetry": result.symmetry,
        "workers": result.workers,
        "seed": result.seed,
        "bytes_per_state": round(result.bytes_per_state, 1) if result.bytes_per_state is not None else None,
        "collision_probability": result.collision_probability,
    }


def steps(path: Path) -> list[str]:
    """The actions, as stories, files and `telegraft model why` write them."""
    from model_checks.counterexamples.notation import action_text

    return ["stays as it is" if action is None else action_text(action) for action in path.actions]


def words(name: str, constants: Any, result: Result) -> list[str]:
    """The report as lines of text."""
    from model_checks.counterexamples.text import constants_text

    orbits = "orbits" if result.symmetry else "distinct states"
    lines = [
        f"{result.verdict}: {result.reason}",
        f"{result.word}: {result.distinct:,} {orbits}, {result.generated:,} generated, depth {result.depth}, "
        f"{result.seconds:.2f} s ({name} with {constants_text(constants)})",
    ]
    if result.stopped is not None:
        lines.append(f"ended early at {result.stopped}")
    if result.bytes_per_state is not None:
        lines.append(f"{result.bytes_per_state:.0f} bytes of memory for each")
    if result.collision_probability:
        lines.append(f"probability that a state was missed: {result.collision_probability:.1e}")
    lines += [f"bound {each.bound} cut {each.steps:,} steps" for each in result.cut]
    lines += [f"{'reached' if each.reached else 'NEVER REACHED'}: {each.name}" for each in result.sometimes]
    width = max((len(each.name) for each in result.actions), default=0)
    lines.append(f"{'action':{width}}  {'generated':>12}  {'first to find':>13}")
    for each in result.actions:
        note = "" if each.generated else "  NEVER HAPPENED"
        lines.append(f"{each.name:{width}}  {each.generated:12,}  {each.new:13,}{note}")
    if result.path is not None:
        lines.append("")
    return lines
