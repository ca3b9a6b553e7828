"""The command that checks the chat state machine against its specification: ``chat``."""

import json
from contextlib import AbstractContextManager, nullcontext
from typing import Annotated

import typer

from linearizability.shared_output.closing_lines import with_closing_lines
from linearizability.shared_output.progress import StatusLine
from linearizability.verdict import EXIT_CODES
from telegraft.impl.cli.options import JsonOption
from telegraft.model_checks.cli.common import CommandError, parse_size
from telegraft.model_checks.mutants import injected
from telegraft.model_checks.mutants.demo_bug_names import IN_FILES
lazy from telegraft.model_checks.conformance.chat_rules.check import SIZES, check, parts_of
lazy from telegraft.model_checks.mutants.node import BUGS


def chat_command(
    size: Annotated[
        str, typer.Option(metavar="ci|deep", help="ci: every pair of roles. deep: in every state, and more walks.")
    ] = "ci",
    seed: Annotated[int, typer.Option(help="Selects the random walks.")] = 0,
    shrink: Annotated[bool, typer.Option(help="Search for the shortest sequence that shows a difference.")] = True,
    as_json: JsonOption = False,
    bug: Annotated[str, typer.Option(metavar="NAME", help=f"Inject a bug: {', '.join(IN_FILES)}.")] = "",
) -> None:
    """Run the chat state machine and its specification in lockstep, through every rule.

    Exit code: 0 valid, 1 they differ, 2 usage error, 3 a branch of the specification was never taken.

    Examples:
        telegraft model chat --size deep --seed 7
    """
    with _injection(bug), StatusLine() as line:
        result = check(parts_of(SIZES[parse_size(size)], seed), shrink=shrink, progress=line.show)

    typer.echo(with_closing_lines(f"{result.verdict}: {result.reason}\n{result.details}".rstrip()), err=as_json)
    if as_json:
        typer.echo(json.dumps(result._asdict()))
    raise typer.Exit(EXIT_CODES[result.verdict])


def _injection(bug: str) -> AbstractContextManager[None]:
    if not bug:
        return nullcontext()
    if bug not in IN_FILES:
        raise CommandError(f"unknown bug {bug!r}; expected one of {', '.join(IN_FILES)}")

    return injected(BUGS[bug])
