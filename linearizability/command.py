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
from typing import Any, NamedTuple

from linearizability import formats, models
from linearizability.checker import check
from linearizability.ci_report import JUNIT_HELP, MARKDOWN_HELP, CheckResult, write_ci_reports
from linearizability.explanation import format_state
from linearizability.history import CheckError, History, HistoryError, Operation
from linearizability.model import Model, initial_operations, name_of
from linearizability.models.keyed import Keyed
from linearizability.models.register import Register
from linearizability.models.reply_modes import MEANINGS
from linearizability.online.follow import StopReason, follow
from linearizability.output import OutputLost, writing_to
from linearizability.report import contradiction_text, write_report
from linearizability.report.cycle import cycle_lines
from linearizability.report.formatting import NS_PER_S, clock_of
from linearizability.report.headline import allowed_sentence, counts_sentence, split_reason
from linearizability.transactions.levels import KNOWN_LEVELS
from linearizability.transactions.list_append import ListAppend
from linearizability.verdict import EXIT_CODES, ExitCode, Result, Verdict, describe_check, reason_lines

DEADLINE_S = 60.0
"""The default deadline: enough for any history that can be decided in practice."""

OPERATION_ERROR = re.compile(r"operation (-?\d+)\b")
"""Matches the start of a model's error message about one operation."""

STANDARD_INPUT = Path("/dev/stdin")


STOP_MESSAGES = {
    StopReason.VIOLATION: "followed up to the first violation",
    StopReason.MARK: "followed up to the end-of-run mark",
    StopReason.INTERRUPT: "followed until interrupted",
}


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
    Option("--level", "level", str, "LEVEL", f"The isolation level for list-append: {KNOWN_LEVELS} (the default)."),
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
    _print_json(arguments, verdict=str(Verdict.UNKNOWN), history=str(arguments.history), reason=why)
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
        reported = _json_report(model, recorded, result, arguments, end)
        text = _text_report(model, recorded, result, arguments.explain, end)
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
        reported = _json_report(model, recorded, result, arguments, end)
        text = _text_report(model, recorded, result, False, end)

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


def _json_report(
    model: Model[Any], recorded: History, result: Result, arguments: Arguments, end: StopReason | None
) -> dict[str, Any]:
    """Return the object that ``--json`` prints. ``core`` holds the indices of the contradicting operations; ``seconds``
    excludes the time to read the file."""
    offending = result.offending
    reported: dict[str, Any] = {
        "verdict": str(result.verdict),
        "model": result.model,
        "history": recorded.source,
        "format": recorded.format,
        "partition": arguments.partition or None,
        "operations": result.operations,
        "partitions": len(result.partitions),
        "where": _invalid_partition(model, result),
        "seconds": round(result.seconds, 6),
        "class": result.anomaly,
        "clock_error_ns": result.clock_error,
        "core": [op.index for op in result.core],
        "core_is_minimal": result.core_is_minimal,
        "offending": offending.index if offending is not None else None,
        "reason": result.reason,
        "progress": result.progress,
    }

    reported |= _guarantee_fields(model, result)

    if result.evidence:
        reported["evidence"] = [call.input for call in result.evidence]
    if result.coverage:
        reported["coverage"] = result.coverage
    if result.warnings:
        reported["warnings"] = list(result.warnings)
    if end is not None:
        reported["followed_to"] = str(end)

    if arguments.explain:
        reported["contradiction"] = [_format_operation(model, op) for op in result.core]
        reported["explained_order"] = [op.index for op in result.explained_order]
        reported["states"] = [format_state(model, state) for state in result.states]
    return reported


def _guarantee_fields(model: Model[Any], result: Result) -> dict[str, Any]:
    """Return the JSON fields that only guarantees other than linearizability have."""
    reported: dict[str, Any] = {}
    if result.guarantee:
        reported["guarantee"] = result.guarantee
        reported["anomalies"] = dict(result.anomalies)
        reported["allowed_anomalies"] = list(result.allowed_anomalies)
    if isinstance(model, ListAppend):
        reported["level"] = model.level.name
        reported["weakest_violated"] = result.weakest_violated
        reported["cycle"] = [edge._asdict() for edge in result.cycle]
    return reported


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
    if arguments.partition and isinstance(model, ListAppend):
        raise CheckError(f"--partition does not apply to the model {model.name}, whose transactions span keys. Omit it")
    if model.guarantee and arguments.follow:
        raise CheckError(
            f"--follow checks only linearizability, and the model {arguments.model} checks {model.guarantee}. "
            "Check the file without --follow; calls that are still open count as unknown"
        )
    return Keyed(model, arguments.partition) if arguments.partition else model


def _invalid_partition(model: Model[Any], result: Result) -> str | None:
    """Describe the partition that is invalid. Return None if none is, or if the history has a single partition."""
    bad = [part.label for part in result.partitions if part.verdict is Verdict.INVALID]
    return model.describe_partition(bad[0]) if bad and len(result.partitions) > 1 else None


def _text_report(
    model: Model[Any], recorded: History, result: Result, explain: bool, end: StopReason | None
) -> list[str]:
    reason, *more = reason_lines(result)
    if result.cycle:  # the drawing has the other sentences
        reason = split_reason(reason, None)[0]
        more = ["", *cycle_lines(result.cycle), ""]
    where = _invalid_partition(model, result)
    is_named = where is None or where in reason
    text = [
        f"{result.verdict} ({describe_check(result)}, {result.seconds:.2f} s)",
        reason if is_named else f"in {where}: {reason}",
        *more,
    ]

    if result.anomalies:
        text.append(counts_sentence(result.anomalies))
    if result.allowed_anomalies:
        text.append(allowed_sentence(result))
    if result.verdict is Verdict.INVALID and (first := _likely_initial_value(model, recorded)):
        text.append(f"if the register held {first} before the first call, add --initial {shlex.quote(first)}")
    if result.clock_error is not None:
        skew = clock_of(recorded).duration(result.clock_error)
        text.append(f"a clock error of {skew} in each direction would explain the violation")
    if end is not None:
        text.append(STOP_MESSAGES[end])
    text += [f"warning: {warning}" for warning in result.warnings]

    if explain and result.core:
        heading = "conflicting operations" + ("" if result.core_is_minimal else " (may not be minimal)")
        text.append("the reply, and the calls that produced the state:" if result.core_is_of_state else f"{heading}:")
        text += ["", *contradiction_text(model, recorded, result)]
    return text


def _likely_initial_value(model: Model[Any], recorded: History) -> str:
    """Return, as JSON, a number or string that was read from a register before any write, or "" if there is none."""
    if not isinstance(model, Register):
        return ""
    written_from = min((op.call for op in recorded.operations if op.input[0] != "read"), default=None)
    early: Sequence[Operation] = recorded.operations
    if written_from is not None:
        early = [op for op in early if op.ret is not None and op.ret < written_from]
    values = (op.output for op in early if isinstance(op.output, int | float | str))
    return next(map(json.dumps, values), "")


def _format_operation(model: Model[Any], op: Operation) -> str:
    call_s = op.call / NS_PER_S
    span = f"from {call_s:.9f} s on" if op.ret is None else f"{call_s:.9f} to {op.ret / NS_PER_S:.9f} s"
    return f"operation {op.index}, process {op.process}, {span}: {model.describe_operation(op)}"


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
