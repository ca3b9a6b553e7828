"""``telegraft check``: the command as a part of another application (see ``command``)."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Annotated

import typer

from linearizability.command import DEADLINE_S, Help, Inquiry, run


def register(app: typer.Typer) -> None:
    """Add ``check`` to this application."""
    app.command("check", help=Help.COMMAND)(check_command)


def check_command(
    history: Annotated[Path, typer.Argument(help=Help.HISTORY, show_default=False)],
    model: Annotated[str, typer.Option(help=Help.MODEL, show_default=False)] = "",
    format: Annotated[str, typer.Option(help=Help.FORMAT, show_default="recognised")] = "",
    partition: Annotated[str, typer.Option(help=Help.PARTITION, metavar="KEY", show_default=False)] = "",
    deadline: Annotated[float, typer.Option(help=Help.DEADLINE, min=0)] = DEADLINE_S,
    out: Annotated[Path | None, typer.Option(help=Help.OUT, metavar="FILE", show_default=False)] = None,
    as_json: Annotated[bool, typer.Option("--json", help=Help.AS_JSON)] = False,
    explain: Annotated[bool, typer.Option("--explain", help=Help.EXPLAIN)] = False,
    follow: Annotated[bool, typer.Option("--follow", help=Help.FOLLOW)] = False,
    initial: Annotated[str, typer.Option(help=Help.INITIAL, metavar="JSON", show_default=False)] = "",
    replies: Annotated[str, typer.Option(help=Help.REPLIES, metavar="MEANING", show_default=False)] = "",
    junit: Annotated[Path | None, typer.Option(help=Help.JUNIT, metavar="FILE", show_default=False)] = None,
    markdown: Annotated[Path | None, typer.Option(help=Help.MARKDOWN, metavar="FILE", show_default=False)] = None,
) -> None:
    inquiry = Inquiry(history, model, format, partition, deadline, out, as_json, explain, follow, initial=initial)
    raise typer.Exit(run(replace(inquiry, replies=replies, junit=junit, markdown=markdown)))
