"""Prints the outcomes of the ``check`` command: in full for one history, or one line each for several."""

import json
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from linearizability.command.arguments import Arguments
from linearizability.command.outcome import Outcome
from linearizability.command.summary import warning_lines
from linearizability.shared_output.streams import OutputLost, displayed, escaped_line, writing_to
from linearizability.verdict import ExitCode

LABELS = {ExitCode.VALID: "valid", ExitCode.INVALID: "invalid", ExitCode.UNKNOWN: "unknown", ExitCode.USAGE: "unusable"}
INDENT = " " * 9


def print_in_full(outcome: Outcome, arguments: Arguments) -> Outcome:
    """Print the only outcome. Return it, with an error if its result cannot be written."""
    try:
        _print(outcome.text, outcome.fields, arguments)
    except OutputLost as lost:
        if verdict := outcome.found:
            outcome = outcome.with_write_error(f"the verdict ({verdict}) cannot be written to standard output: {lost}")
    for message in outcome.messages:
        print_stderr(message)
    return outcome


def print_line(history: Path, outcome: Outcome, arguments: Arguments) -> None:
    """Print one of several outcomes, with its warnings or its explanation below it. May raise ``OutputLost``."""
    name = str(history)
    result = outcome.brief or outcome.reason
    result, *continued = result.split("\n")  # an error may list options
    below = warning_lines(outcome.warnings)
    if arguments.explain and outcome.code is not ExitCode.VALID:
        is_headline_repeated = outcome.code is not ExitCode.INVALID  # that of a violation says what and where it is
        text = outcome.text[1:] if is_headline_repeated else outcome.text
        below = "\n".join(text or [outcome.details]).splitlines()

    lines = [f"{LABELS[outcome.code]:{len(INDENT)}}{name}: {result}", *(INDENT + line for line in continued + below)]
    _print([escaped_line(line).rstrip() for line in lines], outcome.fields, arguments)


def print_count(codes: Sequence[ExitCode], arguments: Arguments) -> None:
    """Print the closing line for several histories. May raise ``OutputLost``."""
    counts = ", ".join(f"{codes.count(code)} {label}" for code, label in LABELS.items() if code in codes)
    advice = ". Add --explain for the reasons" if ExitCode.INVALID in codes and not arguments.explain else ""
    _print([f"{len(codes)} histories: {counts}{advice}"], {}, arguments)


def print_stderr(text: str) -> None:
    """Print to stderr, ignoring write errors."""
    with suppress(OutputLost), writing_to(sys.stderr):
        print(displayed(text), file=sys.stderr)


def _print(text: Sequence[str], fields: dict[str, Any], arguments: Arguments) -> None:
    if arguments.as_json and fields:
        with writing_to(sys.stdout):
            print(json.dumps(fields))

    if text and arguments.as_json:
        print_stderr("\n".join(text))
    elif text:
        with writing_to(sys.stdout):
            print(displayed("\n".join(text)))
