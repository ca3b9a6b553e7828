"""Parses the command line of ``python -m linearizability`` with the standard library alone; see ``command``."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence
from pathlib import Path

PROGRAM = "python -m linearizability"


def main(argv: Sequence[str] | None = None) -> int:
    """Run the command and return its exit code. Raise ``SystemExit`` for invalid arguments."""
    try:
        return _main(argv)
    except Exception as error:  # the command guards itself, but memory may run out while it is imported
        cause = "out of memory" if isinstance(error, MemoryError) else f"{type(error).__name__}: {error}"
    print(f"the checker crashed, no verdict: {cause}", file=sys.stderr)
    return 3  # ExitCode.UNKNOWN; importing it may be what failed


def _main(argv: Sequence[str] | None) -> int:
    from linearizability.command import DESCRIPTION, HISTORY_HELP, OPTIONS, Arguments, run

    parser = argparse.ArgumentParser(prog=PROGRAM, description=DESCRIPTION, argument_default=argparse.SUPPRESS)
    parser.add_argument("history", type=Path, metavar="HISTORY", help=HISTORY_HELP)
    for flag, field, kind, metavar, help, aliases in OPTIONS:
        if kind is bool:
            parser.add_argument(flag, *aliases, dest=field, action="store_true", help=help)
        else:
            parser.add_argument(
                flag, *aliases, dest=field, type=_seconds if kind is float else kind, metavar=metavar, help=help
            )
    return run(Arguments(program=PROGRAM, **vars(parser.parse_args(argv))))


def _seconds(text: str) -> float:
    try:
        seconds = float(text)
    except ValueError:
        seconds = -1.0
    if not seconds >= 0:
        raise argparse.ArgumentTypeError(f"invalid duration {text!r}; expected a non-negative number of seconds")
    return seconds


if __name__ == "__main__":
    sys.exit(main())
