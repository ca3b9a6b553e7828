"""Shows the sub-commands of the command line as plain text.

The library that draws boxes around a help text takes as long to import as everything else that the text needs.
"""

from __future__ import annotations

import sys
from typing import Any

from typer.core import TyperGroup


class PlainGroup(TyperGroup):
    """A command with sub-commands. The first sentence about each of them is shown whole: Typer cuts it where the line
    ends."""

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        commands = ((name, self.get_command(ctx, name)) for name in self.list_commands(ctx))
        with formatter.section("Commands"):
            formatter.write_dl([(name, one.get_short_help_str(sys.maxsize)) for name, one in commands if one])
