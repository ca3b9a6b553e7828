"""The entry points of the ``check`` command that need only the standard library; see ``command``."""

import gc
import sys
from collections.abc import Sequence

lazy from linearizability.command import parser, run

PROGRAM = "python -m linearizability"


def main(argv: Sequence[str] | None = None, *, owns_process: bool = False) -> int:
    """Run the command and return its exit code. Raise ``SystemExit`` for invalid arguments."""
    try:
        if owns_process:
            _import_command()
        return run(parser.parse(sys.argv[1:] if argv is None else argv, PROGRAM), owns_process=owns_process)
    except Exception as error:  # the command guards itself, but memory may run out while it is imported
        cause = "out of memory" if isinstance(error, MemoryError) else f"{type(error).__name__}: {error}"
    print(f"error: the checker crashed, no verdict: {cause}", file=sys.stderr)  # as error_line, without the import
    return 3  # ExitCode.UNKNOWN; importing it may be what failed


def run_program() -> int:
    """Run the command as the only work of this process."""
    return main(owns_process=True)


def run_subcommand(words: Sequence[str], program: str) -> int | None:
    """Like ``run_program``, for ``telegraft check``. Return None if the command line is left to typer (``cli``)."""
    _import_command()
    arguments = parser.parse_plain(words, program)
    return None if arguments is None else run(arguments, owns_process=True)


def _import_command() -> None:
    """Import the command, and exempt its modules from garbage collection: they live as long as the process."""
    gc.disable()
    try:
        _ = parser.parse
    finally:
        gc.freeze()
        gc.enable()


if __name__ == "__main__":
    sys.exit(run_program())
