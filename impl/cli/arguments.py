"""Turns parsed options back into a command line, for reports that say how to repeat a command."""

from collections.abc import Collection

import typer

from telegraft.impl.cli.portable_paths import portable


def given_arguments(context: typer.Context, *, without: Collection[str]) -> list[str]:
    """Return the arguments that repeat the running command, with canonical names and ``without`` some options."""
    words = []
    typed = typed_options(context)
    for parameter in context.command.params:
        name = parameter.opts[0]
        value = context.params[parameter.name or ""]
        # A command may choose another default, depending on its other options.
        was_typed = name in typed and not isinstance(value, bool)
        if value is None or (str(value) == str(parameter.default) and not was_typed) or name in without:
            continue

        for item in value if isinstance(value, list | tuple) else [value]:
            if parameter.param_type_name == "option":
                words.append(name)
            if item is not True:
                words.append(portable(str(item)))
    return words


def typed_options(context: typer.Context) -> set[str]:
    """Return the canonical names of the options on the command line, even of those that have their default value."""
    sources = ((each.opts[0], context.get_parameter_source(each.name or "")) for each in context.command.params)
    return {name for name, source in sources if source is not None and source.name == "COMMANDLINE"}
