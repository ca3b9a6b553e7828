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
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Literal, NamedTuple

from linearizability import formats, models
from linearizability.checker import check
from linearizability.ci_report import JUNIT_HELP, MARKDOWN_HELP, CheckResult, write_ci_reports
from linearizability.history import CheckError, History, HistoryError, Operation
from linearizability.initial_hint import suggest_initial
from linearizability.model import Model, initial_operations, name_of
from linearizability.models.keyed import Keyed
from linearizability.models.reply_modes import MEANINGS
from linearizability.online.follow import StopReason, follow
from linearizability.output import OutputLost, writing_to
from linearizability.report import write_report
from linearizability.saved_runs.availability import required_share
from linearizability.saved_runs.choices import CHOOSABLE, Choices, choose_options
from linearizability.saved_runs.conclusion import conclude
from linearizability.saved_runs.evident_model import NO_MODEL
from linearizability.saved_runs.folders import history_files, locate, run_files, run_of
from linearizability.saved_runs.saved_run import SavedRun, read_run
from linearizability.summary import json_summary, text_summary
from linearizability.transactions.isolation import IsolationModel
from linearizability.transactions.levels import KNOWN_LEVELS
from linearizability.verdict import EXIT_CODES, NO_VERDICT, ExitCode, Result, Verdict

DEADLINE_S = 60.0
"""The default deadline: enough for any history that can be decided in practice."""

OPERATION_ERROR = re.compile(r"operation (-?\d+)\b")
"""Matches the start of a model's error message about one operation."""

STANDARD_INPUT = Path("/dev/stdin")

DESCRIPTION = (
    "Check a recorded history for linearizability, an isolation level or eventual consistency.\n\n"
    "Exit code: 0 valid, 1 invalid, 2 unusable input, 3 unknown."
)
HISTORY_HELP = "A history file, or the folder of a Jepsen, Maelstrom or Telegraft run; - reads standard input."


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
_MODEL_HELP = f"The model, chosen by default if it is evident: {_MODELS}, one from a plug-in, or FILE.py:CLASS."
_AVAILABILITY_HELP = "Require successful operations: some (one of each type), also a share from 0 to 1, total, or none."

OPTIONS = (
    Option("--model", "model", str, "NAME", _MODEL_HELP),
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
    Option("--availability", "availability", str, "SHARE", _AVAILABILITY_HELP),
    Option("--junit", "junit", Path, "FILE", JUNIT_HELP),
    Option("--markdown", "markdown", Path, "FILE", MARKDOWN_HELP),
)


@dataclass(frozen=True, slots=True)
class Arguments:
    """The parsed command line; see ``OPTIONS``. An empty string means that the option was not given. ``program`` is the
    name of the command as it is printed in reports."""

    history: Path
    model: str = ""
    format: formats.FormatName | Literal[""] = ""
    partition: str = ""
    deadline_s: float = DEADLINE_S
    out: Path | None = None
    as_json: bool = False
    explain: bool = False
    follow: bool = False
    program: str = "telegraft check"
    initial: str = ""
    replies: models.ReplyMeaning | Literal[""] = ""
    junit: Path | None = None
    markdown: Path | None = None
    level: models.LevelName | Literal[""] = ""
    availability: str = ""


class _Input(NamedTuple):
    """What to check. In ``arguments``, the history is a file and the chosen options are set. ``recorded`` is None if
    the file has not been read yet."""

    arguments: Arguments
    recorded: History | None = None
    run: SavedRun | None = None
    choices: Choices | None = None
    is_file: bool = False  # whether the user named one file of the run

    @property
    def notes(self) -> list[str]:
        """Return the sentences that say what was chosen."""
        return [*(self.run.notes if self.run else ()), *(self.choices.notes if self.choices else ())]

    @property
    def warnings(self) -> list[str]:
        return [*(self.run.warnings if self.run else ()), *(self.choices.warnings if self.choices else ())]

    @property
    def command(self) -> str:
        """Return the command that repeats the check. It names the run itself, since a link may move."""
        arguments = self.arguments
        path = arguments.history
        if self.run and self.is_file and history_files(self.run.folder)[:1] != [self.run.folder / path.name]:
            # The folder stands for another file, and with --model this one would be checked without its run.
            path = self.run.folder / path.name
            arguments = replace(arguments, model="")
        elif self.run:
            path = self.run.folder

        repeated = ("model", "level", "format", "partition", "replies", "initial", "availability")
        deadline = "" if arguments.deadline_s == DEADLINE_S else f" --deadline {arguments.deadline_s:g}"
        return f"{arguments.program} {shlex.quote(str(path))}{_format_options(arguments, *repeated)}{deadline}"


class _NothingRecorded(CheckError):
    """A run has no operations, and so no evident model."""


class _Outcome(NamedTuple):
    """How the command ended, for the CI reports."""

    code: ExitCode
    reason: str
    details: str = ""
    command: str = ""  # if the input could be read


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
    return _report_no_verdict(arguments, why)


def _report_no_verdict(arguments: Arguments, why: str) -> _Outcome:
    _print_json(arguments, verdict=str(Verdict.UNKNOWN), complete=False, history=str(arguments.history), reason=why)
    _print_stderr(why)
    return _Outcome(ExitCode.UNKNOWN, why)


def _write_ci_reports(arguments: Arguments, outcome: _Outcome, seconds: float) -> _Outcome:
    if arguments.junit is None and arguments.markdown is None:
        return outcome
    verdict = next((verdict for verdict in Verdict if EXIT_CODES[verdict] is outcome.code), Verdict.UNKNOWN)
    command = f"{outcome.command or _Input(arguments).command} --explain"
    result = CheckResult(str(arguments.history), verdict, seconds, command, outcome.reason, outcome.details)
    errors = write_ci_reports(arguments.program, [result], junit=arguments.junit, markdown=arguments.markdown)
    for error in errors:
        _print_stderr(f"error: {error}")
    return outcome._replace(code=ExitCode.USAGE) if errors else outcome


def _format_options(arguments: Arguments, *names: str) -> str:
    """Format the named options for a shell, each with a leading space. Options not given are skipped."""
    return "".join(f" --{name} {shlex.quote(value)}" for name in names if (value := getattr(arguments, name)))


def _run(arguments: Arguments) -> _Outcome:
    try:
        given = _resolve_input(arguments)
    except _NothingRecorded as error:
        return _report_no_verdict(arguments, f"{NO_VERDICT}{error}")
    except (CheckError, OSError) as error:
        return _report_error(error, arguments)
    return _check(given)._replace(command=given.command)


def _resolve_input(arguments: Arguments) -> _Input:
    """Find the history and complete the options. A file with a model is checked exactly as given."""
    file = None
    location = locate(arguments.history)
    if location is None and arguments.model:
        return _Input(arguments)
    if location is None:
        file = arguments.history
        location = run_of(file)

    run = None
    if location is not None:
        run = read_run(location, arguments.format or None, file, follow=arguments.follow)
        arguments = replace(arguments, follow=run.is_growing)

    has_model = bool(arguments.model or (run and (run.workload or run.options)))
    if arguments.follow and not has_model:
        raise CheckError(f"{NO_MODEL}, and --follow needs one before the first record. Select one with --model")
    recorded = run.history if run else _read_without_model(arguments)
    if run and not has_model and not recorded.operations and not recorded.failed:
        raise _NothingRecorded(f"{run.folder} has no operations" + (f": {run.doubt}" if run.doubt else ""))

    try:
        choices = choose_options({name: getattr(arguments, name) for name in CHOOSABLE}, recorded, run)
    except CheckError as error:
        if run is None:
            raise
        raise HistoryError(str(error), source=recorded.source) from None  # the user may have named only the store
    chosen: dict[str, Any] = choices.chosen
    completed = replace(arguments, history=Path(recorded.source), **chosen)
    return _Input(completed, None if arguments.follow else recorded, run, choices, is_file=file is not None)


def _read_without_model(arguments: Arguments) -> History:
    try:
        return formats.read(arguments.history, arguments.format or None)
    except HistoryError as error:
        advice = f"{error.advice}. Also, {NO_MODEL}, and only a readable history can show one".removeprefix(". ")
        raise HistoryError(error.fault, source=error.source, line=error.line, advice=advice) from None


def _check(given: _Input) -> _Outcome:
    arguments = given.arguments
    file = arguments.history
    format = arguments.format or None
    recorded = given.recorded
    try:
        model = _find_model(arguments)
        initial = _parse_initial(model, arguments)
        share = required_share(arguments.availability)
        if recorded is None and not arguments.follow:
            recorded = formats.read(file, format)
    except (CheckError, OSError) as error:
        return _report_error(error, arguments, given.notes)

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
            operations = recorded.operations + recorded.failed
            result = check(model, operations, deadline_s=arguments.deadline_s, initial=initial)
        if end in (None, StopReason.MARK):
            result = model.check_recording(recorded, result, arguments.deadline_s)
        if initial is None:
            result = suggest_initial(model, recorded, result, arguments.deadline_s)
        result = conclude(result, recorded, given.run, share)
        result = replace(result, warnings=(*result.warnings, *given.warnings))
        if before := initial_operations(model, initial, recorded.operations):  # a contradiction may name them
            recorded = replace(recorded, operations=(*before, *recorded.operations))
        reported = json_summary(model, recorded, result, end, partition=arguments.partition, explain=arguments.explain)
        text = text_summary(model, recorded, result, end, explain=arguments.explain)
    except HistoryError as error:
        return _report_error(_add_line_number(error, model, arguments), arguments, given.notes)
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

    if given.choices is not None and (given.notes or given.run is not None):
        folder = str(given.run.folder) if given.run else None
        reported |= {"run": folder, "chosen": given.choices.chosen, "notes": given.notes, "command": given.command}
        text += [*given.notes, f"repeat with: {given.command}"]

    write_error = _write_report(model, recorded, result, given)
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


def _write_report(model: Model[Any], recorded: History, result: Result, given: _Input) -> str:
    """Write the HTML report if one was requested. Return an error message, or "" on success."""
    arguments = given.arguments
    out = arguments.out
    if out is None:
        return ""
    command = arguments.program + _format_options(arguments, "level", "partition", "replies")
    try:
        write_report(out, model, recorded, result, command, notes=given.notes)
    except OSError as error:
        why = error.strerror or str(error)
        return f"the report cannot be written to {out}: {why}. Choose a file in an existing folder with free space"
    except MemoryError:
        return "the report cannot be generated: out of memory"
    except Exception as error:  # for example, the model cannot describe an operation; the verdict stands
        return f"the report cannot be generated: {type(error).__name__}: {error}"
    return ""


def _require_distinct_files(arguments: Arguments) -> None:
    """Raise ``CheckError`` if a report would overwrite the history, a file of its run, or another report."""
    files = {"the history itself": arguments.history}
    with suppress(HistoryError, OSError):  # reported when the run is read
        if location := locate(arguments.history) or run_of(arguments.history):
            files |= {f"the run's {file.name}": file for file in run_files(location.folder)}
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


def _report_error(error: CheckError | OSError, arguments: Arguments, notes: Sequence[str] = ()) -> _Outcome:
    """Print an input error, after ``notes`` on the choices that may have led to it. Return a usage error."""
    if isinstance(error, OSError):
        error = HistoryError(f"cannot be read: {error.strerror}", source=str(error.filename or arguments.history))
    source, line = (error.source, error.line) if isinstance(error, HistoryError) else ("", 0)
    message = str(error)
    if isinstance(error, HistoryError) and not source:
        message = f"{arguments.history}: {message}"
    _print_json(arguments, error=message, file=source or str(arguments.history), line=line or None)
    _print_stderr("\n".join([*notes, f"error: {message}"]))
    return _Outcome(ExitCode.USAGE, message, "\n".join(notes))


def _print_json(arguments: Arguments, **fields: object) -> None:
    """Print an object to stdout if ``--json`` was given, ignoring write errors."""
    if arguments.as_json:
        with suppress(OutputLost), writing_to(sys.stdout):
            print(json.dumps(fields))


def _print_stderr(text: str) -> None:
    """Print to stderr, ignoring write errors."""
    with suppress(OutputLost), writing_to(sys.stderr):
        print(text, file=sys.stderr)
