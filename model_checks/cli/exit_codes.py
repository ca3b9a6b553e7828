"""How every sub-command of ``telegraft model`` ends: its exit code is a verdict, and no failure may look like one.

Python exits with 1 after an exception, and typer after a closed pipe, but here 1 says that something is violated. So
the exit code is 2 if the answer cannot be written, as for any file that cannot, and 3 (unknown) if the checker itself
fails. With ``--json`` a command that cannot answer (``NoAnswer``) still prints an object, which says why.
"""

from __future__ import annotations

import json
import sys
import traceback
from collections.abc import Callable
from contextlib import suppress
from functools import wraps

import typer

from linearizability.output import OutputLost, writing_to
from linearizability.verdict import ExitCode


class NoAnswer(typer.Exit):
    """Ends a sub-command that cannot answer. ``words`` say why, and what to do instead."""

    def __init__(self, words: str, exit_code: int = ExitCode.USAGE) -> None:
        super().__init__(exit_code)
        self.words = words


def judging(command: Callable[..., None]) -> Callable[..., None]:
    """The command, with a reliable exit code."""

    @wraps(command)
    def run(*arguments: object, **options: object) -> None:
        ended = typer.Exit()
        try:
            with writing_to(sys.stdout):
                try:
                    command(*arguments, **options)
                except NoAnswer as refused:
                    ended = refused
                    say(f"telegraft: {refused.words}")
                    if options.get("as_json"):
                        print(json.dumps({"verdict": "unknown", "error": refused.words}))
                except typer.Exit as raised:
                    ended = raised
        except OutputLost as lost:
            say(f"telegraft: the answer cannot be written: {lost}")
            ended = typer.Exit(ExitCode.USAGE)
        except Exception:
            say(f"{traceback.format_exc()}telegraft: this is a mistake of the checker, and nothing is known")
            ended = typer.Exit(ExitCode.UNKNOWN)
        raise ended

    return run


def say(words: str) -> None:
    """Print to standard error, if it is still open."""
    with suppress(OutputLost), writing_to(sys.stderr):
        print(words, file=sys.stderr)
