"""Turns parsed options back into a command line, for reports that say how to repeat a command."""

from collections.abc import Collection

import typer

from impl.cli.portable_paths import portable


def given_arguments(context: typer.Context, *, without: Collection[str]) -> list[str]:
    """Return the arguments that repeat the running command, with canonical names and ``without`` some options."""
    words = []
    for parameter in context.command.params:
        name = parameter.opts[0]
        value = context.params[parameter.name or ""]
        if value is None or str(value) == str(parameter.default) or name in without:
            continue

        for item in value if isinstance(value, list | tuple) else [value]:
            if parameter.param_type_name == "option":
                words.append(name)
            if item is not True:
                words.append(portable(str(item)))
    return words
