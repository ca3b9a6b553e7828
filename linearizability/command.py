"""The command ``check``: a recorded history and a model in, a verdict out.

Theory of operation
-------------------
The exit code is the verdict: 0 valid, 1 invalid, 2 the history or the command cannot be understood, 3 unknown. With
``--json`` exactly one object goes to standard output, and words go to standard error. No error ends in a traceback: a
damaged file is named with its line, and a model that crashes leaves the verdict unknown, because nothing was proved. So
do an interrupt, running out of memory and any other crash. Code 2 also means that the verdict could not be written to
standard output, or that a requested report could not be written. The reports for CI are written however the check ends.

``cli`` and ``__main__`` parse the command line into an ``Inquiry``.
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
from linearizability.checker import check, name_of
from linearizability.ci_report import JUNIT_HELP, MARKDOWN_HELP, CheckResult, write_ci_reports
from linearizability.explanation import described
from linearizability.history import CheckError, History, HistoryError, Operation
from linearizability.model import Model, beginning_of
from linearizability.models.keyed import Keyed
from linearizability.models.register import Register
from linearizability.models.reply_modes import MEANINGS
from linearizability.online.follow import End, follow
from linearizability.output import OutputLost, writing_to
from linearizability.report import contradiction_text, write_report
from linearizability.report.formatting import NS_PER_S, clock_of
from linearizability.verdict import EXIT_CODES, ExitCode, Result, Verdict, checked, statements

DEADLINE_S = 60.0
"""Long enough for any history that can be decided in practice, short enough to wait for."""

OPERATION = re.compile(r"operation (-?\d+)\b")
"""The beginning of a model's error message about one operation."""

STANDARD_INPUT = Path("/dev/stdin")


ENDINGS = {
    End.VIOLATION: "followed up to the first violation",
    End.MARK: "followed up to the end-of-run mark",
    End.INTERRUPT: "followed until interrupted",
}


class Help:
    """The help text of each argument and option."""

    COMMAND = (
        "Check whether a recorded history is linearizable. Exit code: 0 valid, 1 invalid, 2 unusable input, 3 unknown."
    )
    HISTORY = "The recorded history; - reads standard input."
    MODEL = f"What the system should be: {', '.join(models.BUILT_IN)}, or one that a package brings."
    FORMAT = f"The format of the file, where it is not recognised: {', '.join(formats.FORMATS)}."
    PARTITION = "Check each KEY by itself: a field of the values, or a position in them from 0."
    DEADLINE = "Seconds after which to give up."
    OUT = "Also write a report: one HTML file."
    AS_JSON = "Print the result as one JSON object on stdout."
    EXPLAIN = "Also draw what contradicts what."
    INITIAL = "What the object held before the first call, as JSON: 0, '\"a\"', '[1, 2]'."
    REPLIES = f"What the replies to updates say, so that they are checked: {', '.join(MEANINGS)}."
    JUNIT = JUNIT_HELP
    MARKDOWN = MARKDOWN_HELP
    FOLLOW = "The history is still being written: stop at the first violation, the end-of-run mark, or Ctrl-C."


@dataclass(frozen=True, slots=True)
class Inquiry:
    """The arguments of the command. An empty string means that the argument was not given.

    ``out`` is the path of the report to write. ``program`` is the command's name in a shell, which the report quotes.
    """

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


class _Outcome(NamedTuple):
    """How the command ended, for the CI reports."""

    code: ExitCode
    reason: str
    details: str = ""


def run(inquiry: Inquiry) -> ExitCode:
    """Check, print the result, and return the exit code."""
    started_s = time.monotonic()
    if str(inquiry.history) == "-":
        inquiry = replace(inquiry, history=STANDARD_INPUT)
    try:
        _spare_the_history(inquiry)
    except CheckError as error:
        return _refuse(error, inquiry).code
    outcome = _guarded(inquiry, lambda: _run(inquiry))
    return _guarded(inquiry, lambda: _write_ci_reports(inquiry, outcome, time.monotonic() - started_s)).code


def _guarded(inquiry: Inquiry, work: Callable[[], _Outcome]) -> _Outcome:
    """Turn any crash into the verdict unknown. By default Python would exit with 1, which means invalid."""
    try:
        return work()
    except KeyboardInterrupt:
        why = "interrupted: no verdict"
    except MemoryError:
        why = "out of memory: no verdict. Allow the process more memory, or check a shorter history"
    except BaseException as error:  # also a model that calls sys.exit
        traceback.clear_frames(error.__traceback__)  # the cause may be a lack of memory under another name
        why = f"the checker crashed, no verdict: {type(error).__name__}: {error}"
    gc.collect()  # the traceback has kept the history alive until here
    if inquiry.as_json:
        with suppress(OutputLost), writing_to(sys.stdout):
            print(json.dumps({"verdict": str(Verdict.UNKNOWN), "history": str(inquiry.history), "reason": why}))
    _say(why)
    return _Outcome(ExitCode.UNKNOWN, why)


def _write_ci_reports(inquiry: Inquiry, outcome: _Outcome, seconds: float) -> _Outcome:
    if inquiry.junit is None and inquiry.markdown is None:
        return outcome
    verdict = next((verdict for verdict, code in EXIT_CODES.items() if code is outcome.code), Verdict.UNKNOWN)
    options = _options(inquiry, "model", "format", "partition", "replies", "initial")
    deadline = "" if inquiry.deadline_s == DEADLINE_S else f" --deadline {inquiry.deadline_s:g}"
    command = f"{inquiry.program} {shlex.quote(str(inquiry.history))}{options}{deadline} --explain"
    result = CheckResult(str(inquiry.history), verdict, seconds, command, outcome.reason, outcome.details)
    errors = write_ci_reports(inquiry.program, [result], junit=inquiry.junit, markdown=inquiry.markdown)
    for error in errors:
        _say(f"error: {error}")
    return outcome._replace(code=ExitCode.USAGE) if errors else outcome


def _options(inquiry: Inquiry, *names: str) -> str:
    """Those of these options that were given, as they are typed, each with a space before it."""
    return "".join(f" --{name} {shlex.quote(value)}" for name in names if (value := getattr(inquiry, name)))


def _run(inquiry: Inquiry) -> _Outcome:
    file = inquiry.history
    try:
        model = _model(inquiry)
        initial = _initial(model, inquiry)
        recorded = None if inquiry.follow else formats.read(file, inquiry.format or None)
    except CheckError as error:
        return _refuse(error, inquiry)
    except OSError as error:
        return _refuse(_unreadable(file, error), inquiry)

    end: End | None = None
    try:
        if recorded is None:
            recorded, result, end = _follow(model, inquiry, initial)
        else:
            # If every operation failed, check the failed ones: the result then says why there is nothing to check.
            operations = recorded.operations or recorded.failed
            result = check(model, operations, deadline_s=inquiry.deadline_s, initial=initial)
        recorded = _with_beginning(model, recorded, initial)
        told = report(model, recorded, result, inquiry, end)
        words = _in_words(model, recorded, result, inquiry.explain, end)
    except HistoryError as error:
        return _refuse(_with_line(error, model, inquiry), inquiry)
    except OSError as error:
        return _refuse(_unreadable(file, error), inquiry)
    except MemoryError:
        raise
    except Exception as error:
        what = " ".join([f"{type(error).__name__}: {error}", *getattr(error, "__notes__", ())])
        why = f"the model {name_of(model)!r} failed on this history: {what}"
        recorded = recorded or History(str(file), ())
        result = Result(Verdict.UNKNOWN, name_of(model), len(recorded.operations), 0.0, reason=why, progress=why)
        told = report(model, recorded, result, inquiry, end)
        words = _in_words(model, recorded, result, False, end)
    unwritten = _write_report(model, recorded, result, inquiry)
    try:
        with writing_to(sys.stdout):
            print(json.dumps(told) if inquiry.as_json else "\n".join(words))
    except OutputLost as lost:
        unwritten = f"the verdict ({result.verdict}) cannot be written to standard output: {lost}"
    else:
        if inquiry.as_json:
            _say("\n".join(words))
    if unwritten:
        _say(f"error: {unwritten}")
        return _Outcome(ExitCode.USAGE, unwritten, "\n".join(words))
    return _Outcome(EXIT_CODES[result.verdict], words[1], "\n".join([words[0], *words[2:]]))


def _initial(model: Model[Any], inquiry: Inquiry) -> Any:
    """The value that the object held at the start; None if none was given. Raises ``CheckError``."""
    try:
        initial = json.loads(inquiry.initial) if inquiry.initial else None
    except ValueError:
        raise CheckError(f"--initial {inquiry.initial} is not JSON. Write text as '\"text\"'") from None
    if initial is not None:
        model.beginning(initial, ())  # reports an unusable value before the file is read
    return initial


def _with_beginning(model: Model[Any], recorded: History, initial: Any) -> History:
    """The history with the operations that stand for the initial value: a contradiction may name them."""
    before = beginning_of(model, initial, recorded.operations)
    return replace(recorded, operations=(*before, *recorded.operations)) if before else recorded


def _follow(model: Model[Any], inquiry: Inquiry, initial: Any) -> tuple[History, Result, End]:
    def began() -> None:
        _say(f"following {inquiry.history}; Ctrl-C ends it with a last check of what is there by then")

    file, format, deadline_s = inquiry.history, inquiry.format or None, inquiry.deadline_s
    return follow(model, file, format, deadline_s=deadline_s, began=began, initial=initial, waiting=_say)


def _write_report(model: Model[Any], recorded: History, result: Result, inquiry: Inquiry) -> str:
    """Write the report, if one is wanted. Returns why it could not be written; "" if it was."""
    out = inquiry.out
    if out is None:
        return ""
    command = inquiry.program + _options(inquiry, "partition", "replies")
    try:
        write_report(out, model, recorded, result, command)
    except OSError as error:
        why = error.strerror or str(error)
        return f"the report cannot be written to {out}: {why}. Name a file in a folder that exists and has room"
    except MemoryError:
        return "the report cannot be made: out of memory"
    except Exception as error:  # for example, the model cannot describe an operation; the verdict stands
        return f"the report cannot be made: {type(error).__name__}: {error}"
    return ""


def report(
    model: Model[Any], recorded: History, result: Result, inquiry: Inquiry, end: End | None = None
) -> dict[str, Any]:
    """The object of ``--json``. ``core`` holds the indices of operations, ``seconds`` the time of the check alone."""
    offending = result.offending
    told: dict[str, Any] = {
        "verdict": str(result.verdict),
        "model": result.model,
        "history": recorded.source,
        "format": recorded.format,
        "partition": inquiry.partition or None,
        "operations": result.operations,
        "partitions": len(result.partitions),
        "where": _where(model, result),
        "seconds": round(result.seconds, 6),
        "class": result.anomaly,
        "clock_error_ns": result.clock_error,
        "core": [op.index for op in result.core],
        "core_is_minimal": result.core_is_minimal,
        "offending": offending.index if offending is not None else None,
        "reason": result.reason,
        "progress": result.progress,
    }
    if result.warnings:
        told["warnings"] = list(result.warnings)
    if end is not None:
        told["followed_to"] = str(end)
    if inquiry.explain:
        told["contradiction"] = [_line(model, op) for op in result.core]
        told["explained_order"] = [op.index for op in result.explained_order]
        told["states"] = [described(model, state) for state in result.states]
    return told


def _spare_the_history(inquiry: Inquiry) -> None:
    """Raises ``CheckError`` if a report would overwrite the history or another report."""
    files = {"the history itself": inquiry.history}
    for option, path in (("--out", inquiry.out), ("--junit", inquiry.junit), ("--markdown", inquiry.markdown)):
        if path is not None:
            for what, other in files.items():
                if _is_same_file(path, other):
                    raise CheckError(f"{option} {path} is {what}. Name another file for the report")
            files[f"also the file of {option}"] = path


def _is_same_file(one: Path, other: Path) -> bool:
    try:
        return one.samefile(other)
    except OSError:  # one of them does not exist yet
        return os.path.realpath(one) == os.path.realpath(other)


def _model(inquiry: Inquiry) -> Model[Any]:
    if not inquiry.model:
        known = ", ".join(models.names())
        raise CheckError(f"no model was named. Name one with --model; known models: {known}")
    model = models.find(inquiry.model, replies=inquiry.replies)
    return Keyed(model, inquiry.partition) if inquiry.partition else model


def _where(model: Model[Any], result: Result) -> str | None:
    """The partition that is invalid, in words; None if there is none, or only one."""
    bad = [part.label for part in result.partitions if part.verdict is Verdict.INVALID]
    return model.describe_partition(bad[0]) if bad and len(result.partitions) > 1 else None


def _in_words(model: Model[Any], recorded: History, result: Result, explain: bool, end: End | None) -> list[str]:
    reason, *more = statements(result)
    where = _where(model, result)
    is_named = where is None or where in reason
    words = [
        f"{result.verdict} ({checked(result)}, {result.seconds:.2f} s)",
        reason if is_named else f"in {where}: {reason}",
        *more,
    ]
    if result.verdict is Verdict.INVALID and (first := _read_before_writes(model, recorded)):
        words.append(f"if the register held {first} before the first call, add --initial {shlex.quote(first)}")
    if result.clock_error is not None:
        words.append(
            f"clocks that were off by {clock_of(recorded).duration(result.clock_error)} each way would excuse it"
        )
    if end is not None:
        words.append(ENDINGS[end])
    words += [f"warning: {warning}" for warning in result.warnings]
    if explain and result.core:
        heading = "what cannot all be true" + ("" if result.core_is_minimal else " (there may be less)")
        words.append("the reply, and the calls behind the state:" if result.core_is_of_state else f"{heading}:")
        words += ["", *contradiction_text(model, recorded, result)]
    return words


def _read_before_writes(model: Model[Any], recorded: History) -> str:
    """The number or text, as JSON, that a register's reads returned before any write was called; "" if none."""
    if not isinstance(model, Register):
        return ""
    written_from = min((op.call for op in recorded.operations if op.input[0] != "read"), default=None)
    early = (op for op in recorded.operations if written_from is None or (op.ret is not None and op.ret < written_from))
    values = (op.output for op in early if isinstance(op.output, int | float | str))
    return next(map(json.dumps, values), "")


def _line(model: Model[Any], op: Operation) -> str:
    call_s = op.call / NS_PER_S
    span = f"from {call_s:.9f} s on" if op.ret is None else f"{call_s:.9f} to {op.ret / NS_PER_S:.9f} s"
    return f"operation {op.index}, process {op.process}, {span}: {model.describe_operation(op)}"


def _unreadable(file: Path, error: OSError) -> HistoryError:
    return HistoryError(f"cannot be read: {error.strerror}", source=str(file))


def _with_line(error: HistoryError, model: Model[Any], inquiry: Inquiry) -> HistoryError:
    """A model's error about an operation, with the line of the file that shows the fault."""
    named = OPERATION.match(error.fault)
    if named is None or error.line or not inquiry.history.is_file():  # a pipe can be read only once
        return error

    def is_refused(op: Operation) -> bool:
        if op.index != int(named[1]):
            return False
        try:
            model.partition([op])
        except HistoryError:
            return True
        return False

    line = formats.line_of(inquiry.history, inquiry.format or None, is_refused)
    # An operation that is refused only beside others: the line of its call.
    line = line or formats.line_of(inquiry.history, inquiry.format or None, lambda op: op.index == int(named[1]))
    return HistoryError(error.fault, source=str(inquiry.history), line=line, advice=error.advice)


def _refuse(error: CheckError, inquiry: Inquiry) -> _Outcome:
    """Report unusable input."""
    source, line = (error.source, error.line) if isinstance(error, HistoryError) else ("", 0)
    message = str(error)
    if isinstance(error, HistoryError) and not source:
        message = f"{inquiry.history}: {message}"
    if inquiry.as_json:
        with suppress(OutputLost), writing_to(sys.stdout):
            print(json.dumps({"error": message, "file": source or str(inquiry.history), "line": line or None}))
    _say(f"error: {message}")
    return _Outcome(ExitCode.USAGE, message)


def _say(words: str) -> None:
    """Print to standard error; if that fails, the exit code has to suffice."""
    with suppress(OutputLost), writing_to(sys.stderr):
        print(words, file=sys.stderr)
