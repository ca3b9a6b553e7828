"""Registers ``telegraft check`` with typer. The options and the logic are in ``command``."""

from inspect import Parameter, Signature
from pathlib import Path
from typing import Annotated, Any

import typer

from linearizability.command import DEADLINE_S, DESCRIPTION, HISTORY_HELP, OPTIONS, Arguments, run

EXAMPLES = """Examples:
    telegraft check store/latest
    telegraft check history.jsonl --model register --explain
    telegraft check runs/*.edn --junit results.xml
    telegraft check history.edn --model cas-register --html report.html
    telegraft check history.jsonl --model list-append --level serializable"""


def register(app: typer.Typer) -> None:
    """Add the ``check`` command to ``app``."""

    # No parameter is named here: newer versions of typer would prefer its annotation to the signature below.
    def check(**options: Any) -> None:
        first, *others = options.pop("history")
        raise typer.Exit(run(Arguments(first, more_histories=tuple(others), **options)))

    # An unreadable file must not keep the others from being checked.
    history = Annotated[
        list[Path], typer.Argument(metavar="HISTORY...", help=HISTORY_HELP, show_default=False, readable=False)
    ]
    parameters = [Parameter("history", Parameter.KEYWORD_ONLY, annotation=history)]
    defaults = Arguments(Path())
    for each in OPTIONS:
        flag, field, kind, metavar, _ = each
        default = getattr(defaults, field)
        minimum = 0 if kind is float else None
        shown = f"{DEADLINE_S:g}" if field == "deadline_s" else False
        option = typer.Option(flag, metavar=metavar, help=each.help, min=minimum, show_default=shown)
        parameters.append(Parameter(field, Parameter.KEYWORD_ONLY, default=default, annotation=Annotated[kind, option]))
    vars(check)["__signature__"] = Signature(parameters)  # typer reads the options from the signature
    app.command("check", help=f"{DESCRIPTION}\n\n{EXAMPLES}")(check)
