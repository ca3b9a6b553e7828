"""Plain-text help for command groups. Importing ``rich`` would double the time that ``--help`` takes."""

from __future__ import annotations

import sys
from typing import Any

from typer.core import TyperGroup


class PlainGroup(TyperGroup):
    """A command group that shows each subcommand's first sentence in full, where Typer would truncate it."""

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        commands = ((name, self.get_command(ctx, name)) for name in self.list_commands(ctx))
        with formatter.section("Commands"):
            formatter.write_dl([(name, one.get_short_help_str(sys.maxsize)) for name, one in commands if one])
