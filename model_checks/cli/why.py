"""``telegraft model why``: which guard keeps an action from being taken after a step of a path."""

from __future__ import annotations

import json
import sys
from typing import Annotated

import typer

from impl.cli.options import JsonOption
from linearizability.verdict import ExitCode
from model_checks.cli.exit_codes import NoAnswer
from model_checks.cli.options import PathArgument

ActionArgument = Annotated[
    str, typer.Argument(metavar="ACTION", help="As stories write it: 'BecomeLeader(2)'.", show_default=False)
]
AtOption = Annotated[
    int | None, typer.Option("--at", min=0, help="After this step; 0: in the beginning.", show_default="the last")
]


def why_command(file: PathArgument, action: ActionArgument, at: AtOption = None, as_json: JsonOption = False) -> None:
    """Say which guard of an action failed after a step, or that it is enabled.

    Exit code: 0 answered, 2 the file or the action cannot be understood.
    """
    from model_checks.cli.input_files import read_path
    from model_checks.counterexamples.behavior import behaviour
    from model_checks.counterexamples.disabled_actions import vocabulary_of, why
    from model_checks.counterexamples.notation import NotationError, action_text

    subject, path = read_path(file)
    states = behaviour(path).states
    step = len(states) - 1 if at is None else at
    if step >= len(states):
        raise NoAnswer(f"{file} has {len(states) - 1} steps, and no step {step}: --at takes 0 to {len(states) - 1}")
    try:
        wanted = vocabulary_of(subject, states, (a for a in path.actions if a is not None)).action(action)
    except NotationError as error:
        raise NoAnswer(str(error)) from None
    said = why(subject, states[step], wanted)
    words = f"At step {step}, {said.text()}."
    if as_json:
        told = {"action": action_text(wanted), "at": step, "answer": str(said.answer), "reason": said.reason}
        print(json.dumps(told))
    print(words, file=sys.stderr if as_json else sys.stdout)
    raise typer.Exit(ExitCode.VALID)
