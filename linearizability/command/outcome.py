"""Defines how the check of one history ended, also if it gave no result."""

import gc
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

from linearizability.history import CheckError, HistoryError
from linearizability.shared_output.streams import error_line
from linearizability.verdict import EXIT_CODES, ExitCode, Verdict


class Outcome(NamedTuple):
    """What there is to print and report about one history. It does not keep the history in memory."""

    code: ExitCode
    reason: str
    fields: dict[str, Any]  # for --json
    text: Sequence[str] = ()  # the summary, if there is a result
    messages: Sequence[str] = ()  # for standard error
    details: str = ""  # for the CI reports
    command: str = ""  # if the input could be read
    brief: str = ""  # the result in one line
    warnings: Sequence[str] = ()
    found: Verdict | None = None  # the verdict of the result, even if that could not be written
    is_interrupted: bool = False

    @property
    def verdict(self) -> Verdict:
        return next((verdict for verdict in Verdict if EXIT_CODES[verdict] is self.code), Verdict.UNKNOWN)

    def with_write_error(self, error: str) -> Outcome:
        """Return the outcome for a result that could not be written."""
        messages = [*self.messages, error_line(error)]
        return self._replace(code=ExitCode.USAGE, reason=error, messages=messages, details="\n".join(self.text))


def no_verdict(history: Path, why: str) -> Outcome:
    fields = {"verdict": str(Verdict.UNKNOWN), "complete": False, "history": str(history), "reason": why}
    return Outcome(ExitCode.UNKNOWN, why, fields, messages=[why])


class Crash(NamedTuple):
    """Why an exception ended a check."""

    reason: str
    is_interrupt: bool = False

    @property
    def message(self) -> str:
        """The line for standard error. An interrupt is not an error."""
        return self.reason if self.is_interrupt else error_line(self.reason)


def crashed(history: Path, crash: Crash) -> Outcome:
    """Return the outcome of a check that an exception ended."""
    return no_verdict(history, crash.reason)._replace(messages=[crash.message], is_interrupted=crash.is_interrupt)


def input_error(error: CheckError | OSError, history: Path, notes: Sequence[str] = ()) -> Outcome:
    """Return the outcome of unusable input. ``notes`` describe the choices that may have led to the error."""
    if isinstance(error, OSError):
        error = HistoryError(f"cannot be read: {error.strerror or error}", source=str(error.filename or history))
    source, line = (error.source, error.line) if isinstance(error, HistoryError) else ("", 0)
    message = brief = str(error)
    if isinstance(error, HistoryError) and not source:
        message = f"{history}: {message}"
    elif isinstance(error, HistoryError) and source == str(history):  # the line of a history begins with its name
        brief = str(HistoryError(error.fault, source=f"line {line}" if line else "", advice=error.advice))

    fields = {"error": message, "history": str(history), "file": source or str(history), "line": line or None}
    return Outcome(
        ExitCode.USAGE, message, fields, messages=[*notes, error_line(message)], details="\n".join(notes), brief=brief
    )


def crash_of(error: BaseException) -> Crash:
    """Describe an exception that ended a check, and free its frames, in case memory has run out."""
    error.__traceback__ = None
    error.__context__ = None
    error.__cause__ = None
    if isinstance(error, KeyboardInterrupt):
        return Crash("interrupted: no verdict", is_interrupt=True)

    gc.collect()
    if isinstance(error, MemoryError):
        return Crash("out of memory: no verdict. Allow the process more memory, or check a shorter history")
    return Crash(f"the checker crashed, no verdict: {type(error).__name__}: {error}")
