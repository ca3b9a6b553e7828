"""Parses the command line with the standard library alone."""

import argparse
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any, NoReturn

from linearizability.command.arguments import DESCRIPTION, HISTORY_HELP, OPTIONS, Arguments
from linearizability.shared_output.streams import error_line
from linearizability.verdict import ExitCode


class _Parser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        self.exit(ExitCode.USAGE, f"{self.format_usage()}{error_line(message)}\n")


class _SilentParser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        raise argparse.ArgumentError(None, message)


def parse(words: Sequence[str], program: str) -> Arguments:
    """Parse a command line. Raise ``SystemExit`` after printing the help or a usage error."""
    return parse_plain(words, program) or _parse(_Parser(program, description=DESCRIPTION), words)


def parse_plain(words: Sequence[str], program: str) -> Arguments | None:
    """Parse a command line that means the same to argparse and typer, without loading what the help needs.

    Return None for any other: a request for help, an error, an abbreviation, or a path that looks like an option.
    """
    if any(word == "--" or word.endswith("=--") for word in words):
        return None

    formatter = partial(argparse.HelpFormatter, width=80)  # measuring the terminal would import shutil
    parser = _SilentParser(program, usage="", formatter_class=formatter, add_help=False, allow_abbrev=False)
    try:
        arguments = _parse(parser, words)
    except argparse.ArgumentError:
        return None
    return None if any(str(path).startswith("-") for path in arguments.histories) else arguments


def _parse(parser: argparse.ArgumentParser, words: Sequence[str]) -> Arguments:
    parser.add_argument("history", type=Path, nargs="+", metavar="HISTORY", help=HISTORY_HELP)
    for option in OPTIONS:
        settings: dict[str, Any] = {"action": "store_true"}
        if option.type is not bool:
            settings = {"type": _seconds if option.type is float else option.type, "metavar": option.metavar}
        if parser.add_help:
            settings["help"] = option.help
        parser.add_argument(option.flag, dest=option.field, default=argparse.SUPPRESS, **settings)

    options = vars(parser.parse_intermixed_args(words))  # takes options between the histories
    first, *more = options.pop("history")
    return Arguments(first, more_histories=tuple(more), program=parser.prog, **options)


def _seconds(text: str) -> float:
    try:
        seconds = float(text)
    except ValueError:
        seconds = -1.0
    if not seconds >= 0:
        raise argparse.ArgumentTypeError(f"invalid duration {text!r}; expected a non-negative number of seconds")
    return seconds
