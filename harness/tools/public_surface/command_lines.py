"""The public commands and their options: those of ``telegraft``, and the modules for ``python -m``."""

import argparse
import runpy
import warnings
from collections.abc import Iterator
from typing import Any, NoReturn
from unittest.mock import patch

import click
import typer.main

from linearizability.command.arguments import OPTIONS
from telegraft.harness.tools.public_surface.record import Item, marked
from telegraft.impl.cli.app import build

PROGRAMS = (
    "telegraft.harness.campaign.raft_core.lockstep",
    "telegraft.harness.mutation",
    "telegraft.harness.systems.expected_verdicts",
    "telegraft.harness.tools.api_fuzzing",
    "linearizability.compare_runs",
)
"""The modules with an ``argparse`` parser that a manual tells its readers to run."""


def items() -> Iterator[Item]:
    yield from _commands("telegraft", typer.main.get_command(build()))

    flags = [flag for option in OPTIONS for flag in (option.flag, *option.aliases)]
    yield "program linearizability", ["!HISTORY", *flags]
    for module in PROGRAMS:
        yield f"program {module}", list(_arguments(_parser_of(module)))


def _commands(name: str, command: Any) -> Iterator[Item]:
    if isinstance(command, click.Group) or hasattr(command, "commands"):
        for subcommand, inner in command.commands.items():
            yield from _commands(f"{name} {subcommand}", inner)
        return

    parts = []
    for one in command.params:
        names = (*one.opts, *one.secondary_opts) if one.param_type_name == "option" else (one.name.upper(),)
        parts += [marked(part, one.required) for part in names if part != "--help"]
    yield name, parts


class _Parsing(SystemExit):
    """Stops a program when it is about to parse its command line. Its guard against crashes lets an exit pass."""

    def __init__(self, parser: argparse.ArgumentParser) -> None:
        self.parser = parser


def _parser_of(module: str) -> argparse.ArgumentParser:
    """Start a module as ``python -m`` would, and return the parser that it has built."""

    def stop(parser: argparse.ArgumentParser, *arguments: object) -> NoReturn:
        raise _Parsing(parser)

    with patch.object(argparse.ArgumentParser, "parse_known_args", stop), warnings.catch_warnings():
        warnings.filterwarnings("ignore", category=RuntimeWarning, module="runpy")  # it may be imported already
        try:
            runpy.run_module(module, run_name="__main__")
        except _Parsing as parsing:
            return parsing.parser
    raise SystemExit(f"python -m {module} no longer reads its command line")


def _arguments(parser: argparse.ArgumentParser) -> Iterator[str]:
    for action in parser._actions:
        if not action.option_strings:
            # Whether argparse marks a list that may be empty as required depends on the Python version.
            yield marked(action.dest.upper(), action.nargs not in ("*", "?"))
        elif action.dest != "help":
            yield from (marked(flag, action.required) for flag in action.option_strings)
