"""Implements the ``check`` command for both entry points, ``cli`` and ``__main__``.

The exit code is the verdict (``ExitCode``). With ``--json``, exactly one object goes to stdout and the text goes to
stderr. No error ends in a traceback: a malformed file is reported with its line, and a crash, an interrupt or running
out of memory gives the verdict unknown. Exit code 2 also means that the verdict or a requested report could not be
written. CI reports are written however the check ends.
"""

from __future__ import annotations

import gc
import json
import os
import re
import shlex
import sys
import time
import traceback
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, NamedTuple

from linearizability import formats, models
from linearizability.checker import check
from linearizability.ci_report import JUNIT_HELP, MARKDOWN_HELP, CheckResult, write_ci_reports
from linearizability.history import CheckError, History, HistoryError, Operation
from linearizability.model import Model, initial_operations, name_of
from linearizability.models.keyed import Keyed
from linearizability.models.reply_modes import MEANINGS
from linearizability.online.follow import StopReason, follow
from linearizability.output import OutputLost, writing_to
from linearizability.report import write_report
from linearizability.summary import json_summary, text_summary
from linearizability.transactions.isolation import IsolationModel
from linearizability.transactions.levels import KNOWN_LEVELS
from linearizability.verdict import EXIT_CODES, ExitCode, Result, Verdict

DEADLINE_S = 60.0
"""The default deadline: enough for any history that can be decided in practice."""

OPERATION_ERROR = re.compile(r"operation (-?\d+)\b")
"""Matches the start of a model's error message about one operation."""

STANDARD_INPUT = Path("/dev/stdin")

DESCRIPTION = (
    "Check a recorded history for linearizability, an isolation level or eventual consistency.\n\n"
    "Exit code: 0 valid, 1 invalid, 2 unusable input, 3 unknown."
)
HISTORY_HELP = "The history file; - reads standard input."


class Option(NamedTuple):
    """A command-line option, from which both parsers are built. It sets the ``field`` of ``Arguments``."""

    flag: str
    field: str
    type: type
    metavar: str | None
    help: str
    aliases: tuple[str, ...] = ()


_MODELS = ", ".join([*models.BUILT_IN, *models.OTHER_GUARANTEES])
_FORMATS = ", ".join(formats.FORMATS)
_MEANINGS = ", ".join(MEANINGS)

OPTIONS = (
    Option("--model", "model", str, "NAME", f"The model: {_MODELS}, one from a plug-in, or FILE.py:CLASS."),
    Option("--level", "level", str, "LEVEL", f"The isolation level of transactions: {KNOWN_LEVELS} (the default)."),
    Option("--format", "format", str, "NAME", f"The file format, detected by default: {_FORMATS}."),
    Option("--partition", "partition", str, "KEY", "Check each KEY separately: a field name, or a position from 0."),
    Option("--deadline", "deadline_s", float, "SECONDS", "Give up with the verdict unknown after this time."),
    Option("--html", "out", Path, "FILE", "Also write an HTML report.", aliases=("--out",)),
    Option("--json", "as_json", bool, None, "Print the result as one JSON object on stdout."),
    Option("--explain", "explain", bool, None, "Also draw the operations that contradict each other."),
    Option("--follow", "follow", bool, None, "Check a growing file until a violation, the end-of-run mark or Ctrl-C."),
    Option("--initial", "initial", str, "JSON", "The initial value of the object, as JSON: 0, '\"a\"', '[1, 2]'."),
    Option("--replies", "replies", str, "MEANING", f"Check replies to updates with this meaning: {_MEANINGS}."),
    Option("--junit", "junit", Path, "FILE", JUNIT_HELP),
    Option("--markdown", "markdown", Path, "FILE", MARKDOWN_HELP),
)


@dataclass(frozen=True, slots=True)
class Arguments:
    """The parsed command line; see ``OPTIONS``. An empty string means that the option was not given. ``program`` is the
    name of the command as it is printed in reports."""

    history: Path
    model: str = ""
    format: str = ""
    partition: str = ""
    deadline_s: float = DEADLINE_S
    out: Path | None = None
    as_json: bool = False
    explain: bool = False
    follow: bool = False
    program: str = "telegraft check"
    initial: str = ""
    replies: str = ""
    junit: Path | None = None
    markdown: Path | None = None
    level: str = ""


class _Outcome(NamedTuple):
    """How the command ended, for the CI reports."""

    code: ExitCode
    reason: str
    details: str = ""


def run(arguments: Arguments) -> ExitCode:
    """Check the history, print the result, and return the exit code."""
    started_s = time.monotonic()
    if str(arguments.history) == "-":
        arguments = replace(arguments, history=STANDARD_INPUT)
    try:
        _require_distinct_files(arguments)
    except CheckError as error:
        return _report_error(error, arguments).code
    outcome = _guarded(arguments, lambda: _run(arguments))
    return _guarded(arguments, lambda: _write_ci_reports(arguments, outcome, time.monotonic() - started_s)).code


def _guarded(arguments: Arguments, work: Callable[[], _Outcome]) -> _Outcome:
    """Run ``work``, and report a crash as the verdict unknown. Python's own exit code, 1, would mean invalid."""
    try:
        return work()
    except KeyboardInterrupt:
        why = "interrupted: no verdict"
    except MemoryError:
        why = "out of memory: no verdict. Allow the process more memory, or check a shorter history"
    except BaseException as error:  # also a model that calls sys.exit
        traceback.clear_frames(error.__traceback__)  # free memory, in case running out of it was the cause
        why = f"the checker crashed, no verdict: {type(error).__name__}: {error}"
    gc.collect()  # the traceback has kept the history alive until here
    _print_json(arguments, verdict=str(Verdict.UNKNOWN), complete=False, history=str(arguments.history), reason=why)
    _print_stderr(why)
    return _Outcome(ExitCode.UNKNOWN, why)


def _write_ci_reports(arguments: Arguments, outcome: _Outcome, seconds: float) -> _Outcome:
    if arguments.junit is None and arguments.markdown is None:
        return outcome
    verdict = next((verdict for verdict in Verdict if EXIT_CODES[verdict] is outcome.code), Verdict.UNKNOWN)
    repeated = ("model", "level", "format", "partition", "replies", "initial")
    options = _format_options(arguments, *repeated)
    deadline = "" if arguments.deadline_s == DEADLINE_S else f" --deadline {arguments.deadline_s:g}"
    command = f"{arguments.program} {shlex.quote(str(arguments.history))}{options}{deadline} --explain"
    result = CheckResult(str(arguments.history), verdict, seconds, command, outcome.reason, outcome.details)
    errors = write_ci_reports(arguments.program, [result], junit=arguments.junit, markdown=arguments.markdown)
    for error in errors:
        _print_stderr(f"error: {error}")
    return outcome._replace(code=ExitCode.USAGE) if errors else outcome


def _format_options(arguments: Arguments, *names: str) -> str:
    """Format the named options for a shell, each with a leading space. Options not given are skipped."""
    return "".join(f" --{name} {shlex.quote(value)}" for name in names if (value := getattr(arguments, name)))


def _run(arguments: Arguments) -> _Outcome:
    file = arguments.history
    format = arguments.format or None
    try:
        if Path(file).is_dir():
            raise HistoryError("is a directory. Name a history file, such as a run's history.jsonl", source=str(file))
        model = _find_model(arguments)
        initial = _parse_initial(model, arguments)
        recorded = None if arguments.follow else formats.read(file, format)
    except (CheckError, OSError) as error:
        return _report_error(error, arguments)

    end: StopReason | None = None
    try:
        if recorded is None:
            recorded, result, end = follow(
                model,
                file,
                format,
                deadline_s=arguments.deadline_s,
                initial=initial,
                on_start=lambda: _print_stderr(f"following {file}; press Ctrl-C to stop and check what has been read"),
                on_wait=_print_stderr,
            )
        else:
            # Linearizability ignores failed operations, except to say why there is nothing to check.
            needs_failed = model.guarantee or not recorded.operations
            operations = recorded.operations + recorded.failed if needs_failed else recorded.operations
            result = check(model, operations, deadline_s=arguments.deadline_s, initial=initial)
        if end in (None, StopReason.MARK):
            result = model.check_recording(recorded, result, arguments.deadline_s)
        if before := initial_operations(model, initial, recorded.operations):  # a contradiction may name them
            recorded = replace(recorded, operations=(*before, *recorded.operations))
        reported = json_summary(model, recorded, result, end, partition=arguments.partition, explain=arguments.explain)
        text = text_summary(model, recorded, result, end, explain=arguments.explain)
    except HistoryError as error:
        return _report_error(_add_line_number(error, model, arguments), arguments)
    except OSError as error:
        return _report_error(error, arguments)
    except MemoryError:
        raise
    except Exception as error:
        exception = " ".join([f"{type(error).__name__}: {error}", *getattr(error, "__notes__", ())])
        reason = f"the model {name_of(model)!r} failed on this history: {exception}"
        recorded = recorded or History(str(file), ())
        result = Result(Verdict.UNKNOWN, name_of(model), len(recorded.operations), 0.0, reason=reason, progress=reason)
        reported = json_summary(model, recorded, result, end, partition=arguments.partition, explain=arguments.explain)
        text = text_summary(model, recorded, result, end, explain=False)

    write_error = _write_report(model, recorded, result, arguments)
    write_error = _print_result(result, reported, text, as_json=arguments.as_json) or write_error
    if write_error:
        _print_stderr(f"error: {write_error}")
        return _Outcome(ExitCode.USAGE, write_error, "\n".join(text))
    return _Outcome(EXIT_CODES[result.verdict], text[1], "\n".join([text[0], *text[2:]]))


def _print_result(result: Result, reported: dict[str, Any], text: list[str], *, as_json: bool) -> str:
    """Print a result. Return the error message if standard output cannot be written, or else ""."""
    try:
        with writing_to(sys.stdout):
            print(json.dumps(reported) if as_json else "\n".join(text))
    except OutputLost as lost:
        return f"the verdict ({result.verdict}) cannot be written to standard output: {lost}"

    if as_json:
        _print_stderr("\n".join(text))
    return ""


def _parse_initial(model: Model[Any], arguments: Arguments) -> Any:
    """Return the value of ``--initial``, or None. Raise ``CheckError`` if it is invalid."""
    try:
        initial = json.loads(arguments.initial) if arguments.initial else None
    except ValueError:
        raise CheckError(f"--initial {arguments.initial} is not valid JSON. Write a string as '\"text\"'") from None
    if initial is not None:
        model.beginning(initial, ())  # reports an unusable value before the file is read
    return initial


def _write_report(model: Model[Any], recorded: History, result: Result, arguments: Arguments) -> str:
    """Write the HTML report if one was requested. Return an error message, or "" on success."""
    out = arguments.out
    if out is None:
        return ""
    command = arguments.program + _format_options(arguments, "level", "partition", "replies")
    try:
        write_report(out, model, recorded, result, command)
    except OSError as error:
        why = error.strerror or str(error)
        return f"the report cannot be written to {out}: {why}. Choose a file in an existing folder with free space"
    except MemoryError:
        return "the report cannot be generated: out of memory"
    except Exception as error:  # for example, the model cannot describe an operation; the verdict stands
        return f"the report cannot be generated: {type(error).__name__}: {error}"
    return ""


def _require_distinct_files(arguments: Arguments) -> None:
    """Raise ``CheckError`` if a report would overwrite the history or another report."""
    files = {"the history itself": arguments.history}
    for option, path in (("--html", arguments.out), ("--junit", arguments.junit), ("--markdown", arguments.markdown)):
        if path is not None:
            for what, other in files.items():
                if _is_same_file(path, other):
                    raise CheckError(f"{option} {path} is {what}. Choose another file for the report")
            files[f"also the file of {option}"] = path


def _is_same_file(one: Path, other: Path) -> bool:
    try:
        return one.samefile(other)
    except OSError:  # one of them does not exist yet
        return os.path.realpath(one) == os.path.realpath(other)


def _find_model(arguments: Arguments) -> Model[Any]:
    if not arguments.model:
        known = ", ".join(models.names())
        raise CheckError(f"no model was given. Select one with --model; known models: {known}")
    model = models.find(arguments.model, replies=arguments.replies, level=arguments.level)
    if arguments.partition and isinstance(model, IsolationModel):
        raise CheckError(f"--partition does not apply to the model {model.name}, whose transactions span keys. Omit it")
    if model.guarantee and arguments.follow:
        raise CheckError(
            f"--follow checks only linearizability, and the model {arguments.model} checks {model.guarantee}. "
            "Check the file without --follow; calls that are still open count as unknown"
        )
    return Keyed(model, arguments.partition) if arguments.partition else model


def _add_line_number(error: HistoryError, model: Model[Any], arguments: Arguments) -> HistoryError:
    """Add the file and line number to a model's error about an operation."""
    named = OPERATION_ERROR.match(error.fault)
    if named is None or error.line or not arguments.history.is_file():  # a pipe can be read only once
        return error

    def is_rejected(op: Operation) -> bool:
        if op.index != int(named[1]):
            return False
        try:
            model.partition([op])
        except HistoryError:
            return True
        return False

    line = formats.line_of(arguments.history, arguments.format or None, is_rejected)
    # If the operation is rejected only together with others, use the line of its call.
    line = line or formats.line_of(arguments.history, arguments.format or None, lambda op: op.index == int(named[1]))
    return HistoryError(error.fault, source=str(arguments.history), line=line, advice=error.advice)


def _report_error(error: CheckError | OSError, arguments: Arguments) -> _Outcome:
    """Print an input error, and return the outcome for a usage error."""
    if isinstance(error, OSError):
        error = HistoryError(f"cannot be read: {error.strerror}", source=str(arguments.history))
    source, line = (error.source, error.line) if isinstance(error, HistoryError) else ("", 0)
    message = str(error)
    if isinstance(error, HistoryError) and not source:
        message = f"{arguments.history}: {message}"
    _print_json(arguments, error=message, file=source or str(arguments.history), line=line or None)
    _print_stderr(f"error: {message}")
    return _Outcome(ExitCode.USAGE, message)


def _print_json(arguments: Arguments, **fields: object) -> None:
    """Print an object to stdout if ``--json`` was given, ignoring write errors."""
    if arguments.as_json:
        with suppress(OutputLost), writing_to(sys.stdout):
            print(json.dumps(fields))


def _print_stderr(text: str) -> None:
    """Print to stderr, ignoring write errors."""
    with suppress(OutputLost), writing_to(sys.stderr):
        print(text, file=sys.stderr)
