"""Formats the result of the ``check`` command as lines of text and as a JSON object."""

import math
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from linearizability import formats
from linearizability.history import OK, PENDING, History, HistoryError, Operation, by_call, by_end
from linearizability.model import Model
from linearizability.report import contradiction_text
from linearizability.report.headline import (
    MAX_WARNINGS,
    UNCLASSIFIED,
    distinct_examples,
    example_title,
    found_sentences,
    invalid_partition,
    title,
)
from linearizability.shared_output.streams import escaped_line
from linearizability.values import describe_request, is_initial, literal, shorten
from linearizability.verdict import AnomalyExample, Result, Verdict
from linearizability.wording import describe_check, reason_lines
lazy from linearizability.explanation.explanation import format_state
lazy from linearizability.explanation.suspect import furthest_order_lines
lazy from linearizability.models.transactions.isolation import IsolationModel
lazy from linearizability.models.transactions.levels import CALL_PREFIX, SEQUENTIAL
lazy from linearizability.online.follow import StopReason
lazy from linearizability.report.contradiction import contradiction_lines
lazy from linearizability.report.cycle import cycle_lines
lazy from linearizability.report.page import operation_rows
lazy from linearizability.report.violation_counts import CountsViolations, count_by_class
lazy from linearizability.root_causes.value_sources import overwritten_read
lazy from linearizability.shared_output.formatting import NS_PER_S, RECORDS, clock_of, visible

MAX_COUNTED_OPERATIONS = 5_000
"""In a longer partition, only the HTML report counts the violations: that may take longer than the check."""

MAX_REREAD_RECORDS = 20_000
"""Only ``--explain`` reads further than this: line by line, that takes several times as long as the check."""

MAX_REREAD_CHARACTERS = 3_000_000
"""The same limit for a file whose records are long, such as the reads of a large set."""

MAX_LISTED_OPERATIONS = 8

STOP_MESSAGES = {
    "violation": "followed up to the first violation",
    "end-of-run": "followed up to the end-of-run mark",
    "interrupt": "followed until interrupted",
}


def json_summary(
    model: Model[Any], recorded: History, result: Result, end: StopReason | None, *, partition: str, explain: bool
) -> dict[str, Any]:
    """Return the object that ``--json`` prints. ``core`` holds the indices of the contradicting operations; ``seconds``
    excludes the time to read the file."""
    offending = result.offending
    reported: dict[str, Any] = {
        "verdict": str(result.verdict),
        "complete": result.is_complete,
        "model": result.model,
        "history": recorded.source,
        "format": recorded.format,
        "partition": partition or None,
        "operations": result.operations,
        "partitions": len(result.partitions),
        "where": invalid_partition(model, result),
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

    if result.guarantee:
        reported["examples"] = [_example_fields(model, example, explain=explain) for example in result.examples]
    if result.suspect is not None:
        reported["suspect"] = result.suspect.index
    if result.sources:
        reported["sources"] = [op.index for op in result.sources]
    if result.failed_writes:
        reported["failed_writes"] = [op.index for op in result.failed_writes]
    if result.suggested_initial is not None:
        reported["suggested_initial"] = result.suggested_initial
    if result.evidence:
        reported["evidence"] = [call.input for call in result.evidence]
    if result.coverage:
        reported["coverage"] = result.coverage
    if result.warnings:
        reported["warnings"] = list(result.warnings)
    if end is not None:
        reported["followed_to"] = str(end)

    if explain:
        reported["contradiction"] = [_format_operation(model, op, result.labels) for op in result.core]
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
    if level := isolation_level(model):
        reported["level"] = level
        reported["weakest_violated"] = result.weakest_violated
    elif result.guarantee == SEQUENTIAL.noun:
        level = reported["level"] = SEQUENTIAL.name
    if level or result.cycle:
        reported |= _cycle_fields(result)
    return reported


def _cycle_fields(shown: Result | AnomalyExample) -> dict[str, Any]:
    reported: dict[str, Any] = {"cycle": [edge._asdict() for edge in shown.cycle]}
    if shown.cases:
        reported["cases"] = [
            {"assumption": case.assumption, "cycle": [edge._asdict() for edge in case.cycle]} for case in shown.cases
        ]
    return reported


def isolation_level(model: Model[Any]) -> str | None:
    """Return the name of the isolation level that a model checks, or None if it checks something else."""
    if not model.guarantee:
        return None
    return model.level.name if isinstance(model, IsolationModel) else None


def _noun(model: Model[Any]) -> str:
    """Return what precedes the index of an operation in a sentence."""
    if not model.guarantee:
        return "operation "
    return CALL_PREFIX if model.guarantee == SEQUENTIAL.noun else "operation "


def _example_fields(model: Model[Any], example: AnomalyExample, *, explain: bool) -> dict[str, Any]:
    reported: dict[str, Any] = {
        "class": example.anomaly,
        "allowed": example.is_allowed,
        "reason": example.sentence,
        "core": [op.index for op in example.core],
        **_cycle_fields(example),
    }
    if explain:
        reported["contradiction"] = [_format_operation(model, op, example.labels) for op in example.core]
    return reported


def verdict_line(result: Result, seconds: float) -> str:
    return f"{result.verdict} ({describe_check(result)}, {seconds:.2f} s)"


def scope_line(result: Result, seconds: float) -> str:
    """Say what was checked in an invalid history, whose first line is about the violation."""
    return f"Checked: {describe_check(result)}, {seconds:.2f} s. There may be further violations."


def brief_summary(model: Model[Any], result: Result, seconds: float) -> str:
    """Return the line for one of several histories, after its verdict and name. It needs no explained result."""
    parts = [f"{describe_check(result)}, {seconds:.2f} s"]
    if result.verdict is Verdict.UNKNOWN:
        parts.append(result.reason)
    elif result.anomalies:
        parts.append(", ".join(result.anomalies))
    elif where := invalid_partition(model, result):
        parts.append(f"in {where}")
    return "; ".join(parts)


def text_summary(
    model: Model[Any], recorded: History, result: Result, end: StopReason | None, *, explain: bool
) -> list[str]:
    """Return the lines that the command prints: the verdict, its reason, the warnings, and then the details."""
    reason, *more = reason_lines(result)
    names_partition = result.names_partition
    if result.cycle:  # the drawing has the other sentences
        reason = result.message.summary
        more = ["", *cycle_lines(result.cycle, result.cases, result.guarantee), ""]

    headline = verdict_line(result, result.seconds)
    counts = result.anomalies or _counts_in_partition(model, result)
    if result.verdict is Verdict.INVALID:
        places = Places(model, recorded, result, explain=explain)
        anomaly = result.anomaly or next(iter(counts), "" if result.guarantee or result.evidence else UNCLASSIFIED)
        headline = escaped_line(f"{result.verdict} {places.position()}: {title(anomaly)}")
        plain_reason = places.stale_read_sentence()
        if plain_reason:
            reason = plain_reason
            names_partition = False
        if explain or not plain_reason:
            more = [*places.listing("T" if isolation_level(model) else _noun(model)), *more]
        if counts == {anomaly: 1}:  # the headline has said it
            counts = {}

    where = invalid_partition(model, result)
    is_named = where is None or names_partition
    text = [headline, reason if is_named else f"in {where}: {reason}", *warning_lines(result.warnings), *more]

    text += found_sentences(result, counts)
    if result.clock_error is not None:
        skew = clock_of(recorded).duration(result.clock_error)
        text.append(f"a clock error of {skew} in each direction would explain the violation")
    if end is not None:
        text.append(STOP_MESSAGES[end])

    if result.suspect is not None:
        text += ["", *furthest_order_lines(model, result.explained_order, result.suspect)]
    if explain and result.core:
        heading = "conflicting operations" + ("" if result.core_is_minimal else " (may not be minimal)")
        text.append("the reply, and the calls that led to the state:" if result.core_is_of_state else f"{heading}:")
        text += ["", *contradiction_text(model, recorded, result)]
        if clock_of(recorded) is RECORDS:
            text.append("The history has no times, so the timeline counts its records, from 0. Lines count from 1.")
    for example in distinct_examples(result):
        text += ["", *_example_lines(model, recorded, example, explain=explain)]
    return text


def _counts_in_partition(model: Model[Any], result: Result) -> Mapping[str, int]:
    """Count the violations of the invalid partition by class, as the HTML report does for the whole history."""
    part = result.invalid_partition
    if result.anomaly or not 0 < len(part) <= MAX_COUNTED_OPERATIONS:
        return {}
    if isinstance(model, CountsViolations):  # it needs the whole history
        return {}
    counts = count_by_class(model, (), result, parts={None: part})
    return {} if UNCLASSIFIED in counts else counts


def warning_lines(warnings: Sequence[str]) -> list[str]:
    lines = [f"warning: {warning}" for warning in warnings[:MAX_WARNINGS]]
    if len(warnings) > MAX_WARNINGS:
        lines.append(f"warning: and {len(warnings) - MAX_WARNINGS:,} more, which --json lists")
    return lines


def _example_lines(model: Model[Any], recorded: History, example: AnomalyExample, *, explain: bool) -> list[str]:
    heading = f"example of {example_title(example)}:"
    drawing = cycle_lines(example.cycle, example.cases, model.guarantee)
    lines = [heading, *drawing] if drawing else [f"{heading} {visible(example.sentence)}"]
    if explain and example.core:
        rows = operation_rows(model, example.core, labels=example.labels)
        lines += ["", *contradiction_lines(rows, clock_of(recorded))]
    return lines


def _format_operation(model: Model[Any], op: Operation, labels: Mapping[int, str]) -> str:
    call_s = op.call / NS_PER_S
    span = f"from {call_s:.9f} s on" if op.ret is None else f"{call_s:.9f} to {op.ret / NS_PER_S:.9f} s"
    label = labels.get(op.index) or model.describe_operation(op)
    if is_initial(op):
        return f"initial value: {label}"
    return f"{_noun(model)}{op.index}, process {op.process}, {span}: {label}"


class Lines(NamedTuple):
    """Where an operation was called, and where it ended. ``end`` is ``call`` if it has one record."""

    call: int
    end: int


class Places:
    """The lines of the operations that an invalid result names. A pipe, for example, has none.

    The readers keep no line numbers, which would slow every check, so the file is read again up to these operations.
    """

    def __init__(self, model: Model[Any], recorded: History, result: Result, *, explain: bool) -> None:
        self._model = model
        self._result = result
        self._source = recorded.source

        replies = [op for op in result.core if op.outcome is OK]
        self._blamed = result.offending or max(replies, key=by_end, default=None)

        named = [*result.core, *result.sources, *result.failed_writes]
        if self._blamed is not None:
            named.insert(0, self._blamed)
        distinct = {op.index: op for op in named if not is_initial(op)}
        self._operations = sorted(distinct.values(), key=by_call)

        is_near = min(recorded.records, max(distinct, default=0)) <= MAX_REREAD_RECORDS
        limit = math.inf if explain else MAX_REREAD_CHARACTERS
        self._lines = _find_lines(recorded, self._operations, limit) if explain or is_near else {}

        # In a JSON array that is written as one line, the lines would not tell the operations apart.
        if len({lines.call for lines in self._lines.values()}) < len(self._lines):
            self._lines = {}

    def position(self) -> str:
        """Return a phrase such as "at history.jsonl:8", with the line of the reply that completes the violation."""
        if self._blamed is not None and self._blamed.index in self._lines:
            return f"at {self._source}:{self._lines[self._blamed.index].end}"
        if self._blamed is not None:
            return f"at {_noun(self._model)}{self._blamed.index} of {self._source or 'the history'}"
        return f"in {self._source or 'the history'}"

    def stale_read_sentence(self) -> str:
        """Return what can replace the reason if that says only that a read returned an overwritten value, or ""."""
        found = overwritten_read(self._model, self._result)
        if found is None:
            return ""
        read, write = found
        if read.index not in self._lines or write.index not in self._lines:
            return ""

        read_lines = self._lines[read.index]
        return (
            f"{read.input[0]} returned {shorten(literal(read.output))} (line {read_lines.end}), "
            f"but {self._describe(write)} (line {self._lines[write.index].end}) had overwritten that value "
            f"before the {read.input[0]} began (line {read_lines.call})"
        )

    def listing(self, noun: str) -> list[str]:
        """Return a line for each operation. ``noun`` precedes its index, as in the reason."""
        located = [op for op in self._operations if op.index in self._lines]
        lines = []
        for op in located[:MAX_LISTED_OPERATIONS]:
            call, end = self._lines[op.index]
            where = f"line {call}" if call == end else f"lines {call} and {end}"
            lines.append(escaped_line(f"  {where} ({noun}{op.index}): {self._describe(op)}"))
        if len(located) > MAX_LISTED_OPERATIONS:
            lines.append(f"  and {len(located) - MAX_LISTED_OPERATIONS:,} more")
        return lines

    def _describe(self, op: Operation) -> str:
        if op in self._result.failed_writes:
            return f"{shorten(describe_request(op))}, recorded as failed"
        try:
            return shorten(self._result.labels.get(op.index) or self._model.describe_operation(op))
        except Exception:  # the verdict stands, also if the model cannot describe an operation
            return shorten(describe_request(op))


def _find_lines(recorded: History, operations: Sequence[Operation], limit: float) -> dict[int, Lines]:
    """Return the lines of those ``operations`` that end within the file's first ``limit`` characters, by index."""
    path = Path(recorded.source)
    unfinished = {op.index: op for op in operations}
    calls: dict[int, int] = {}
    found: dict[int, Lines] = {}

    with suppress(HistoryError, OSError):  # the file may have changed since it was checked
        if not unfinished or not path.is_file():  # a pipe can be read only once
            return {}
        for line, op in formats._operations_by_line(path, recorded.format, limit):
            wanted = unfinished.get(op.index)
            if wanted is None or (wanted.process, wanted.call) != (op.process, op.call):
                continue
            call = calls.setdefault(op.index, line)
            if op.outcome is not PENDING or wanted.outcome is PENDING:  # a call that never ends has one record
                found[op.index] = Lines(call, line)
                del unfinished[op.index]
            if not unfinished:
                break
    return found
