"""Error handling and output helpers shared by the ``telegraft model`` commands.

Exit code 1 means a violation, but Python and typer also use it for exceptions and closed pipes. So an output error
exits with 2 and an internal error with 3 (unknown). With ``--json``, a ``CommandError`` still prints an object.
"""

import json
import shlex
import sys
import time
import traceback
from collections.abc import Callable, Mapping, Sequence
from functools import wraps
from pathlib import Path as File
from typing import Literal

import typer

from linearizability.shared_output.ci_report import CheckResult, overall_verdict, write_ci_reports
from linearizability.shared_output.streams import OutputLost, writing_to
from linearizability.verdict import EXIT_CODES, ExitCode, Verdict
from telegraft.impl.cli.arguments import given_arguments
from telegraft.impl.cli.portable_paths import portable
from telegraft.impl.runtime.output import ERROR, print_error
from telegraft.model_checks.ci_options import check_name


class CommandError(typer.Exit):
    """Ends a command that cannot produce a verdict, with a message that explains why."""

    def __init__(self, message: str, exit_code: int = ExitCode.USAGE) -> None:
        super().__init__(exit_code)
        self.message = message


def with_exit_codes(command: Callable[..., None]) -> Callable[..., None]:
    """Wrap a command so that a failure never exits with the code of a verdict."""

    @wraps(command)
    def run(*arguments: object, **options: object) -> None:
        ended = typer.Exit()
        try:
            with writing_to(sys.stdout):
                try:
                    command(*arguments, **options)
                except CommandError as error:
                    ended = error
                    print_error(error.message)
                    if options.get("as_json"):
                        print(json.dumps({"verdict": "unknown", "error": error.message}))
                except typer.Exit as raised:
                    ended = raised
        except OutputLost as lost:
            print_error(f"cannot write the output: {lost}")
            ended = typer.Exit(ExitCode.USAGE)
        except Exception:
            ERROR.write(traceback.format_exc())
            print_error("internal error in the checker; the verdict is unknown")
            ended = typer.Exit(ExitCode.UNKNOWN)
        raise ended

    return run


class CiReports:
    """Times a command from now on, and writes its verdict for ``--junit`` and ``--markdown``."""

    def __init__(self, context: typer.Context, junit: File | None, markdown: File | None) -> None:
        self._context = context
        self._name = f"model {context.command.name}"
        self._junit = junit
        self._markdown = markdown
        self._started_s = time.monotonic()

    def conclude(self, verdict: str, lines: Sequence[str]) -> int:
        """Write the reports and return the exit code. The first of ``lines`` is the reason for the verdict."""
        result = CheckResult(
            name=f"model {check_name(self._context)}",
            verdict=Verdict(verdict),
            seconds=time.monotonic() - self._started_s,
            command=self.command(),
            reason=lines[0].removeprefix(f"{verdict}: "),
            details="\n".join(lines[1:]),
        )
        return self.conclude_all([result])

    def conclude_all(self, results: Sequence[CheckResult], notes: Sequence[str] = ()) -> int:
        """Write the reports of several checks and return the exit code."""
        title = f"telegraft {self._name}"
        errors = write_ci_reports(title, results, junit=self._junit, markdown=self._markdown, notes=notes)
        for message in errors:
            print_error(message)
        return ExitCode.USAGE if errors else EXIT_CODES[overall_verdict(results)]

    def command(self, only: File | None = None) -> str:
        """Return the command line that repeats the check, if wanted for ``only`` one of its ``files``."""
        words = ["telegraft", *self._name.split()]
        omitted = ["--json", "--junit", "--markdown"]
        if only is not None:
            words.append(portable(only))
            omitted += ["files", "--html"]
        return shlex.join([*words, *given_arguments(self._context, without=omitted)])


def parse_size(size: str) -> Literal["ci", "deep"]:
    """Return the value of ``--size``. Raises ``CommandError``, which unlike Typer's own check also prints JSON."""
    if size == "ci":
        return "ci"
    if size == "deep":
        return "deep"
    raise CommandError(f"invalid --size {size!r}; expected ci or deep")


def write_file(file: File, text: str) -> str:
    """Write a text file. Return an error message, or "" on success."""
    try:
        file.write_text(text, encoding="utf-8")
    except OSError as error:
        return f"{file} cannot be written: {error.strerror or error}"
    return ""


def print_list(about: Mapping[str, str], *, as_json: bool) -> None:
    """Print the available choices with their descriptions."""
    if as_json:
        print(json.dumps(about))
        return
    width = max(map(len, about))
    for name, description in about.items():
        print(f"{name:{width}}  {description}")
