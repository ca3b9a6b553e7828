"""The commands for saved paths, ``replay`` and ``why``, and the loading and saving of paths for other commands."""

import json
import shlex
import sys
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stdout
from dataclasses import replace
from pathlib import Path as File
from typing import Annotated, Any, Literal

import typer

from linearizability.shared_output.closing_lines import with_closing_lines
from linearizability.verdict import ExitCode
from telegraft.impl.cli.options import JsonOption
from telegraft.impl.cli.portable_paths import portable
from telegraft.model_checks import profiles
from telegraft.model_checks.cli.common import CommandError, write_file
from telegraft.model_checks.counterexamples.annotated_trace import Trace, build_trace
from telegraft.model_checks.counterexamples.disabled_actions import explain_action, vocabulary_of
from telegraft.model_checks.counterexamples.page import render
from telegraft.model_checks.counterexamples.path_file import MODEL_FILE, PathFileError, dumps, read
from telegraft.model_checks.counterexamples.property_results import Outcome
from telegraft.model_checks.counterexamples.spec_introspection import ModelInstance
from telegraft.model_checks.counterexamples.text import as_text, headlines
from telegraft.model_checks.explorer.notation import NotationError, action_text, standard_fields_of, text_of
from telegraft.model_checks.explorer.result import Path, to_behavior
from telegraft.model_checks.explorer.transitions.transition_system import ExplorerError, WorkerLost
from telegraft.model_checks.model_source import describe_error, load_model

OUT_OF_MEMORY = (
    "out of memory: stop earlier with --max-states, store only fingerprints with --memory, or choose a smaller model"
)

ModelOption = Annotated[
    File | None, typer.Option("--model", metavar="MODEL.py", help="The file of your own model.", show_default=False)
]

PathArgument = Annotated[
    File, typer.Argument(metavar="FILE", help="A path file saved by `telegraft model check` or `explore`.")
]

HtmlOption = Annotated[File | None, typer.Option("--html", help="Also write the trace as HTML.", show_default=False)]


def replay_command(
    file: PathArgument, out: HtmlOption = None, as_json: JsonOption = False, source: ModelOption = None
) -> None:
    """Replay a saved path and print its trace.

    Exit code: 0 no violation, 1 violation, 2 unusable file.

    Examples:
        telegraft model replay path.json --html counterexample.html
    """
    with running_model(source):
        model, path = read_path(file, source)
        trace = build_trace(model.specification, model.constants, path, model.profile)
        if out is not None and (problem := write_file(out, render(trace, dumps(model, path)))):
            raise CommandError(problem)
    if as_json:
        print(json.dumps(_replay_json(model, trace, out)))
        print("\n".join(headlines(trace)), file=sys.stderr)
    else:
        print(with_closing_lines(as_text(trace).removesuffix("\n")))
    if out is not None:
        print(f"The page is in {out}.", file=sys.stderr)
    raise typer.Exit(ExitCode.INVALID if trace.violated else ExitCode.VALID)


def _replay_json(model: ModelInstance, trace: Trace, out: File | None) -> dict[str, Any]:
    """Return the object that ``--json`` prints."""
    return {
        "verdict": "invalid" if trace.violated else "valid",
        "profile": model.profile,
        "specification": model.specification_name(),
        "constants": {name: text_of(value) for name, value in (standard_fields_of(model.constants) or {}).items()},
        "steps": [step.text for step in trace.steps],
        "loop": trace.path.loop,
        "properties": [
            {
                "name": status.checked.name,
                "kind": status.kind,
                "source": status.checked.source,
                "standing": str(status.outcome),
                "since": status.since,
                "missed": status.details,
            }
            for status in trace.statuses
        ],
        "page": None if out is None else str(out),
    }


ActionArgument = Annotated[
    str, typer.Argument(metavar="ACTION", help="An action as traces show it: 'BecomeLeader(2)'.", show_default=False)
]
AtOption = Annotated[
    int | None,
    typer.Option(
        "--at", metavar="STEP", min=0, help="After this step; 0 is the initial state.", show_default="the last"
    ),
]


def why_command(
    file: PathArgument,
    action: ActionArgument,
    at: AtOption = None,
    as_json: JsonOption = False,
    source: ModelOption = None,
) -> None:
    """Show which guard disables an action after a step of a path, or that the action is enabled.

    Exit code: 0 answered, 2 unusable file or action.

    Examples:
        telegraft model why path.json 'BecomeLeader(2)' --at 4
    """
    with running_model(source):
        model, path = read_path(file, source)
    states = to_behavior(path).states
    step = len(states) - 1 if at is None else at
    if step >= len(states):
        raise CommandError(f"{file} has {len(states) - 1} steps, and no step {step}: --at takes 0 to {len(states) - 1}")
    try:
        wanted = vocabulary_of(model, states, (a for a in path.actions if a is not None)).action(action)
    except NotationError as error:
        raise CommandError(str(error)) from None
    found = explain_action(model, states[step], wanted)
    message = f"At step {step}, {found.text()}."
    if as_json:
        fields = {"action": action_text(wanted), "at": step, "answer": str(found.enablement), "reason": found.reason}
        print(json.dumps(fields))
    print(message, file=sys.stderr if as_json else sys.stdout)
    raise typer.Exit(ExitCode.VALID)


def counterexample_trace(model: ModelInstance, path: Path) -> Trace:
    """Return the trace of a path that a search has found."""
    trace = build_trace(model.specification, model.constants, path, model.profile)
    if not trace.violated:
        # The search says which goals were reached. That a possible deadlock misses one would seem to contradict it.
        statuses = tuple(each for each in trace.statuses if each.outcome is not Outcome.NOT_REACHED)
        trace = replace(trace, statuses=statuses)
    return trace


def save_counterexample(
    model: ModelInstance, path: Path, trace: Trace, save: File | None, page: File | None
) -> tuple[list[str], list[str]]:
    """Save a counterexample as requested, and return the lines that say what to do next, and any write errors.

    A write error does not end the command, because the search may have taken hours.
    """
    lines = []
    contents = dumps(model, path)
    problems = []
    if page is not None:
        if problem := write_file(page, render(trace, contents)):
            problems.append(problem)
        else:
            lines.append(f"The page is in {page}.")
    if save is None:
        lines.append("Use --save FILE to keep the path for `telegraft model replay`, `why` and `explore --path`.")
    elif problem := write_file(save, contents):
        problems.append(problem)
    else:
        option = f" --model {shlex.quote(model.profile)}" if model.specification_name() == MODEL_FILE else ""
        lines.append(f"The path is in {save}: telegraft model replay {shlex.quote(portable(save))}{option}")
    return lines, problems


@contextmanager
def running_model(source: File | None) -> Iterator[None]:
    """Turn the failures of a model into a ``CommandError``. ``source`` is its file, if it is not built in."""
    try:
        with redirect_stdout(sys.stderr):  # a model's own output must not corrupt the JSON
            yield
    except WorkerLost as error:
        raise CommandError(str(error), ExitCode.UNKNOWN) from None
    except ExplorerError as error:
        raise CommandError(str(error)) from None
    except MemoryError:
        raise CommandError(OUT_OF_MEMORY, ExitCode.UNKNOWN) from None
    except (Exception, SystemExit) as error:
        if source is None or isinstance(error, CommandError):
            raise
        lines = [describe_error(source, error), *getattr(error, "__notes__", ())]
        raise CommandError("\n".join(lines), ExitCode.UNKNOWN) from None


def read_path(file: File, source: File | None = None) -> tuple[ModelInstance, Path]:
    """Load a path file and return its model and path. Raises ``CommandError`` if it is unusable.

    A model file runs only if the user names it as ``source``, never because a path file does.
    """
    try:
        return read(file, find_model if source is None else lambda profile: load_model(source))
    except PathFileError as error:
        raise CommandError(f"{file}: {error}") from None
    except OSError as error:
        raise CommandError(f"{file} cannot be read: {error.strerror or error}") from None


def find_model(profile: str, size: Literal["ci", "deep"] = "ci") -> ModelInstance:
    """Return a profile's model in the given size. Raises ``LookupError``, listing all profiles, if it is unknown."""
    try:
        found = profiles.find(profile)
        return ModelInstance(found.name, found.specification, found.constants(size, {}))
    except ExplorerError as error:
        raise LookupError(str(error)) from None
