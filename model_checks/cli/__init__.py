"""``telegraft model``: the specification and its checker. One module of ``commands`` for each sub-command."""

from __future__ import annotations

from collections.abc import Callable

import typer

from impl.cli.plain_help import PlainGroup
from model_checks.cli.check import check_command
from model_checks.cli.contracts import contracts_command
from model_checks.cli.cover import cover_command
from model_checks.cli.exit_codes import judging
from model_checks.cli.explore import explore
from model_checks.cli.mutants import mutants_command
from model_checks.cli.replay import replay
from model_checks.cli.trace import trace
from model_checks.cli.why import why_command

model_app = typer.Typer(
    cls=PlainGroup,
    help="Explore the specification: every interleaving, up to a bound.",
    no_args_is_help=True,
    add_completion=False,
)
COMMANDS: dict[str, Callable[..., None]] = {
    "check": check_command,
    "mutants": mutants_command,
    "replay": replay,
    "why": why_command,
    "explore": explore,
    "trace": trace,
    "contracts": contracts_command,
    "cover": cover_command,
}
for name, command in COMMANDS.items():
    model_app.command(name)(judging(command))


def register(app: typer.Typer) -> None:
    """Add ``model`` to the ``telegraft`` command."""
    app.add_typer(model_app, name="model")
