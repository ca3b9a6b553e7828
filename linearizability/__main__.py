"""``python -m linearizability``: the command when only this package is installed (see ``command``)."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence
from pathlib import Path

from linearizability.verdict import ExitCode

PROGRAM = "python -m linearizability"


def main(words: Sequence[str] | None = None) -> int:
    """Run the command with these arguments; returns the exit code. Raises ``SystemExit`` for invalid ones."""
    try:
        return _main(words)
    except Exception as error:  # the command guards itself, but memory may run out while it is imported
        cause = "out of memory" if isinstance(error, MemoryError) else f"{type(error).__name__}: {error}"
    print(f"the checker crashed, no verdict: {cause}", file=sys.stderr)
    return ExitCode.UNKNOWN


def _main(words: Sequence[str] | None) -> int:
    from linearizability.command import DEADLINE_S, Help, Inquiry, run

    parser = argparse.ArgumentParser(prog=PROGRAM, description=Help.COMMAND)
    parser.add_argument("history", type=Path, metavar="HISTORY", help=Help.HISTORY)
    parser.add_argument("--model", default="", metavar="NAME", help=Help.MODEL)
    parser.add_argument("--format", default="", metavar="NAME", help=Help.FORMAT)
    parser.add_argument("--partition", default="", metavar="KEY", help=Help.PARTITION)
    parser.add_argument("--deadline", default=DEADLINE_S, type=_seconds, metavar="SECONDS", help=Help.DEADLINE)
    parser.add_argument("--out", type=Path, metavar="FILE", help=Help.OUT)
    parser.add_argument("--json", action="store_true", help=Help.AS_JSON)
    parser.add_argument("--explain", action="store_true", help=Help.EXPLAIN)
    parser.add_argument("--follow", action="store_true", help=Help.FOLLOW)
    parser.add_argument("--initial", default="", metavar="JSON", help=Help.INITIAL)
    parser.add_argument("--replies", default="", metavar="MEANING", help=Help.REPLIES)
    parser.add_argument("--junit", type=Path, metavar="FILE", help=Help.JUNIT)
    parser.add_argument("--markdown", type=Path, metavar="FILE", help=Help.MARKDOWN)
    said = parser.parse_args(words)
    return run(
        Inquiry(
            history=said.history,
            model=said.model,
            format=said.format,
            partition=said.partition,
            deadline_s=said.deadline,
            out=said.out,
            as_json=said.json,
            explain=said.explain,
            follow=said.follow,
            program=PROGRAM,
            initial=said.initial,
            replies=said.replies,
            junit=said.junit,
            markdown=said.markdown,
        )
    )


def _seconds(word: str) -> float:
    try:
        seconds = float(word)
    except ValueError:
        seconds = -1.0
    if not seconds >= 0:
        raise argparse.ArgumentTypeError(f"{word!r} is no number of seconds: give one that is not negative")
    return seconds


if __name__ == "__main__":
    sys.exit(main())
