"""Turns parsed options back into a command line, for reports that say how to repeat a command."""

from collections.abc import Collection

import typer

from telegraft.impl.cli.portable_paths import portable


def given_arguments(context: typer.Context, *, without: Collection[str]) -> list[str]:
    """Return the arguments that repeat the running command, with canonical names and ``without`` some options."""
    words = []
    for parameter in context.command.params:
        name = parameter.opts[0]
        value = context.params[parameter.name or ""]
        source = context.get_parameter_source(parameter.name or "")
        # A command may choose another default, depending on its other options.
        was_typed = source is not None and source.name == "COMMANDLINE" and not isinstance(value, bool)
        if value is None or (str(value) == str(parameter.default) and not was_typed) or name in without:
            continue

        for item in value if isinstance(value, list | tuple) else [value]:
            if parameter.param_type_name == "option":
                words.append(name)
            if item is not True:
                words.append(portable(str(item)))
    return words
