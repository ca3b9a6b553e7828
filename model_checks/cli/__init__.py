"""The ``telegraft model`` command: model checking, counterexamples and conformance checks."""

from collections.abc import Callable
from typing import ClassVar

import typer

from telegraft.impl.cli.help import Application, PlainGroup
from telegraft.model_checks.cli.chat import chat_command
from telegraft.model_checks.cli.check import CheckOptions, check_command
from telegraft.model_checks.cli.common import with_exit_codes
from telegraft.model_checks.cli.conformance import contracts_command, cover_command, trace_command
from telegraft.model_checks.cli.explore import explore_command
from telegraft.model_checks.cli.mutants import mutants_command
from telegraft.model_checks.cli.prove import prove_command
from telegraft.model_checks.cli.saved_paths import replay_command, why_command


class _Commands(PlainGroup):
    sections: ClassVar = {
        "Check the specification": "check prove mutants",
        "Check the implementation against it": "trace contracts cover chat",
        "Study a counterexample": "replay why explore",
    }


model_app = Application(cls=_Commands, help="Check your protocol's model or Telegraft's, and a program against it.")
COMMANDS: dict[str, Callable[..., None]] = {
    "mutants": mutants_command,
    "replay": replay_command,
    "why": why_command,
    "explore": explore_command,
    "trace": trace_command,
    "contracts": contracts_command,
    "cover": cover_command,
    "chat": chat_command,
    "prove": prove_command,
}
model_app.command("check", cls=CheckOptions)(with_exit_codes(check_command))
for name, command in COMMANDS.items():
    model_app.command(name)(with_exit_codes(command))


def register(app: typer.Typer) -> None:
    """Add ``model`` to the ``telegraft`` command."""
    app.add_typer(model_app, name="model")
