"""Chooses the error in a program's output that best explains its exit.

In this order, it is the last exception or panic, a final report such as that of Go's ``log.Fatal``, the first line that
mentions an error, or the last line.
"""

import re
from collections.abc import Sequence

from linearizability.shared_output.formatting import shortened, visible
from telegraft.harness.cluster.log_entries import Entry, Form, last_entries

LINES_SEARCHED = 200

LINES_READ = 50_000
"""A stack trace that ends in the searched lines is followed back this far, to find its error."""

MAX_COLUMNS = 280
"""Maximum line width, since some systems log entire requests."""

CLOSING_LINES = 2
"""After logging an error, a program may print this many lines, such as that it stops."""

NUMBER = re.compile(r"\b\w*\d\w*")  # without the boundary, a long word would take quadratic time

NAMED = re.compile(r"\w(Exception|Error)( \[\w+\])?(:|$)|\b(?i:panic|panicked|fatal)\b|^Caused by: ")
ERROR = re.compile(r"\b(error|corrupt\w*)\b", re.IGNORECASE)

REPORT = re.compile(r"Error( \[\w+\])?: |memory allocation of \d+ bytes failed")
"""How Rust reports an error from ``main`` or a lack of memory, and many programs their last error."""

GO_REPORT = re.compile(
    r"\d{4}/\d\d/\d\d [\d:.]+ (?!\[)(\S+\.go:\d+: )?+.*(: |\b(cannot|could not|unable|failed|invalid|error|corrupt))"
)
"""A failure in the format of Go's ``log``. Only its place at the end shows that it came from ``log.Fatal``."""

SURVIVED = re.compile(r"http: panic serving |^\(node:\d+\) .*Warning: ")

AFTERMATH = re.compile(
    r"""
      ^npm\ (error|ERR!) | \bELIFECYCLE\b | ^make(\[\d+\])?:\ \*\*\*
    | ^\W*(?i:error\W+)?(?i:(command\ failed\ with\ )?exit\ (status|code)\ \d+|exiting|aborting|startup\ failed)\W*$
    | ^Error:\ A\ fatal\ exception\ has\ occurred | ^SIGABRT:\ abort$
    | \bpanicked\ at\ .*(Any\ \{\ \.\.\ \}|PoisonError|JoinError::Panic|panic\ in\ a\ (destructor|function\ that))
    | ^thread\ caused\ non-unwinding\ panic | ^fatal\ runtime\ error:\ failed\ to\ initiate\ panic
    """,
    re.VERBOSE,
)
"""What a launcher, a runtime or another thread says because of an earlier error."""


def error_line(log: str) -> str:
    """Return the error that best explains an exit, on one line."""
    entries = _entries(log)
    if cause := _cause(entries):
        return _quoted(cause)

    errors = [entry for entry in entries if ERROR.search(entry.text)]
    chosen = _report(entries) or errors[:1] or entries[-1:]
    # The error of a dump may lie beyond what was read, which leaves only frames.
    return _quoted(chosen[0] if chosen else Entry(log.strip().rpartition("\n")[2].strip()))


def exception_line(log: str) -> str:
    """Return the last exception, panic or fatal error, or ""."""
    cause = _cause(_entries(log))
    return _quoted(cause) if cause else ""


def uncaught_error(log: str) -> str:
    """Return the error of which a program in Node.js, Java, Go or Rust has died, or ""."""
    cause = _cause(_entries(log))
    return _quoted(cause) if cause and cause.form is Form.UNCAUGHT else ""


def buried_error(log: str) -> str:
    """Return the error of an output whose last words are only its stack trace, or ""."""
    if uncaught := uncaught_error(log):
        return uncaught

    closing = _entries(log)[-1 - CLOSING_LINES :]
    traced = [at for at, entry in enumerate(closing) if entry.form is Form.TRACED]
    return " ".join(map(_quoted, closing[traced[-1] :])) if traced else ""


def is_same_error(one: str, other: str) -> bool:
    """Compare two quotations without their numbers, such as times and ports."""
    if one.endswith("…") or other.endswith("…"):
        # Longer numbers leave room for less of the text, and the last word may be a part of a number.
        one, other = (NUMBER.sub("", re.sub(r"\w*…$", "", text)) for text in (one, other))
        return bool(one and other) and (one.startswith(other) or other.startswith(one))
    return NUMBER.sub("", one) == NUMBER.sub("", other)


def _entries(log: str) -> list[Entry]:
    entries = last_entries(log, LINES_SEARCHED)
    first_hand = [entry for entry in entries if not AFTERMATH.search(entry.text)]
    # If nothing else looks like an error, even the aftermath says more than an ordinary line.
    has_error = any(_is_cause(entry) or ERROR.search(entry.text) or REPORT.match(entry.text) for entry in first_hand)
    return first_hand if has_error else entries


def _is_cause(entry: Entry) -> bool:
    return entry.form is not Form.LINE or bool(NAMED.search(entry.text))


def _cause(entries: Sequence[Entry]) -> Entry | None:
    causes: list[Entry] = []
    for entry in entries:
        is_error = ERROR.search(entry.text) or (entry is entries[-1] and GO_REPORT.match(entry.text))
        if _is_cause(entry):
            causes.append(entry)
        elif is_error:
            while causes and _may_be_handled(causes[-1]):  # the program went on after it
                causes.pop()
    return causes[-1] if causes else None


def _may_be_handled(cause: Entry) -> bool:
    return cause.form is not Form.UNCAUGHT and bool(SURVIVED.search(cause.text) or not NAMED.search(cause.text))


def _report(entries: Sequence[Entry]) -> list[Entry]:
    """Return the report after which no other error follows, if there is one. Of adjacent ones, the first counts."""
    if entries and GO_REPORT.match(entries[-1].text):
        return [entries[-1]]

    found: list[Entry] = []
    for entry in reversed(entries):
        if REPORT.match(entry.text):
            found = [entry]
        elif found or ERROR.search(entry.text):
            break
    return found


def _quoted(entry: Entry) -> str:
    return visible(shortened(entry.text, MAX_COLUMNS))
