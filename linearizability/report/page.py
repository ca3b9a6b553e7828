"""Renders the HTML report of one check: verdict, contradiction, reproduction, partitions, tables and charts.

The duration of the check is not on the page, so the same history and verdict give the same bytes.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Mapping, Sequence
from typing import Any

from linearizability.explanation import format_state
from linearizability.history import CheckError, History, Operation, Outcome, validated
from linearizability.log.claims import Claims
from linearizability.model import Model
from linearizability.model_wrappers import CopyingModel
from linearizability.report import html_document, log_length_plot, sections
from linearizability.report.contradiction import ROWS_MAX, Row
from linearizability.report.formatting import count, escaped, plural
from linearizability.report.headline import counted, faults_at, split_reason, term, title
from linearizability.report.history_view import ENDINGS, HistoryView, display_text
from linearizability.report.html_document import Column, Html, note, section, table
from linearizability.report.minimal_history import Reproduction, reproduction
from linearizability.report.payload import pack
from linearizability.report.sections import copyable
from linearizability.report.violation_counts import count_by_class
from linearizability.verdict import Result, Verdict, reason_lines

PARTITIONS_LISTED = 40
"""Rows in the table of partitions: those that decide first, then the largest."""


STEPS_LISTED = 200
"""Only the last steps of the valid prefix are listed."""

STEPS_OPEN = 10
"""The steps that are expanded at first, so that the impossible one is visible."""

STATES_NAMED = 3
"""The maximum number of states in a row, for nondeterministic models."""


FACT_FIRST = (Outcome.OK, Outcome.UNKNOWN, Outcome.PENDING)

REPRODUCTION_FILE = "contradiction.jsonl"

NO_REPRODUCTION = '<p class="note">No short history was found that shows this violation: check the whole one again.</p>'


def render(model: Model[Any], history: History, result: Result, command: str = "telegraft check") -> str:
    """Return the report as an HTML document. The reproduction quotes ``command`` as the way to run the check."""
    recording = _recording(model, history, result)
    logs, has_core = _logs(model, history, result), bool(result.core)
    is_invalid = result.verdict is Verdict.INVALID
    main = [
        banner(recording, result, count_by_class(model, history.operations, result) if is_invalid else {}),
        contradiction(model, recording, result, command),
        partitions(model, result),
        section("operations", "Operations", sections.operations_table(recording)),
        section("timeline", "Over time", sections.timeline(recording, logs, has_core)),
        section("faults", "Faults", sections.faults_table(recording)) if recording.faults else "",
        section("reading", "How to read this page", sections.legend(recording, logs, has_core)),
    ]
    return sections.page(
        title=f"{result.verdict} – {recording.name} – {result.model}",
        brand=f"Linearizability, {recording.name} as {result.model}",
        name=f"format {history.format}",
        main="\n".join(part for part in main if part),
        made_from=f"Made from {escaped(recording.name)} and the verdict of the check.",
        data=pack(recording, [op.index for op in result.core], logs),
    )


def _recording(model: Model[Any], history: History, result: Result) -> HistoryView:
    """Prepare the history for display, grouped by partition if there are several."""
    if len(result.partitions) < 2:
        return HistoryView(history)
    parts = model.partition(validated(history.operations))
    group_of: dict[int, int] = {}
    for number, projected in enumerate(parts.values()):
        for op in projected:
            group_of.setdefault(op.index, number)
    return HistoryView(history, [_name(model, label) for label in parts], group_of)


def _name(model: Model[Any], label: Hashable) -> str:
    return display_text(model.describe_partition(label))


def _logs(model: Model[Any], history: History, result: Result) -> list[log_length_plot.Stairs]:
    if not result.partitions:
        return []
    try:
        logs: Mapping[str, Claims] = model.logs(validated(history.operations))
    except CheckError:
        return []
    return log_length_plot.chosen(logs, [op.index for op in result.core])


def rows_of(model: Model[Any], result: Result, origin: int = 0) -> list[Row]:
    """Return the core as rows described by the model, with times relative to ``origin``."""
    return [
        Row(
            index=op.index,
            name=f"process {op.process}",
            who=f"#{op.index} · process {op.process}",
            asked=model.describe_operation(op),
            answered="",
            call=op.call - origin,
            end=None if op.ret is None else op.ret - origin,
            ending=ENDINGS[op.outcome],
        )
        for op in result.core
    ]


# --- sections ---------------------------------------------------------------------------------------------------


def headline(result: Result, anomaly: str) -> str:
    """Return the verdict in one sentence. ``anomaly`` is the class of the violation."""
    match result.verdict:
        case Verdict.VALID:
            each = " in each partition" if len(result.partitions) > 1 else ""
            return f"Valid: one order of the operations{each} explains every reply."
        case Verdict.INVALID:
            return f"Violation: {title(anomaly)}."
        case _:
            return "Unknown: the check shows neither that every reply was right, nor that one was wrong."


def banner(recording: HistoryView, result: Result, violations: Mapping[str, int]) -> str:
    history = recording.history
    facts = [("operations", count(len(recording.operations)))]
    for outcome in FACT_FIRST:
        number = sum(op.outcome is outcome for op in history.operations)
        if number or outcome is not Outcome.PENDING:
            facts.append((outcome.value, count(number)))
    facts += [("fail", count(len(history.failed))), ("clients", count(len(recording.lanes)))]
    if len(result.partitions) > 1:
        facts.append(("partitions", count(len(result.partitions))))
    if recording.faults:
        facts.append(("faults", count(len(recording.faults))))
    facts += [("duration", recording.clock.duration(recording.end - recording.start)), ("model", result.model)]
    if result.clock_error is not None:
        facts.append(("clock error that would excuse it", "± " + recording.clock.duration(result.clock_error)))
    sentences = reason_lines(result)
    if result.core:
        sentences[0] = split_reason(sentences[0], result.anomaly)[0]
    if violations:
        sentences.append(counted(violations))
    if result.core and recording.faults:
        sentences.append(faults_at(recording.faults, result.core, recording.origin).sentence)
    if recording.origin:
        sentences.append(
            f"times on this page count from the first record, which is at {recording.origin:,} ns of its clock"
        )
    return sections.banner(str(result.verdict), headline(result, next(iter(violations), "")), sentences, facts, "")


def contradiction(model: Model[Any], recording: HistoryView, result: Result, command: str) -> str:
    """Return the sections with the contradiction and its reproduction; empty without a core."""
    if not result.core:
        return ""
    rows = rows_of(model, result, recording.origin)
    rest = ""
    if not result.core_is_minimal:
        rest += '<p class="note">This set of operations may not be minimal.</p>'
    if len(rows) > ROWS_MAX:
        rest += f'<p class="note">Showing the first {ROWS_MAX} of {plural(len(rows), "operation")}.</p>'
    if result.clock_error is not None:
        off = recording.clock.duration(result.clock_error)
        rest += (
            f"<p>Clocks that were off by {escaped(off)} each way would excuse it. If the recording hosts’ clocks "
            "are more accurate, the system is at fault.</p>"
        )
    rest += valid_prefix(model, result)
    made = reproduction(model, recording.history, result)
    drawn = sections.contradiction(recording, rows, split_reason(result.reason, result.anomaly)[1], rest)
    return drawn + (_reproduction(made, result, command) if made is not None else NO_REPRODUCTION)


def _reproduction(made: Reproduction, result: Result, command: str) -> str:
    is_other = made.shows is result.anomaly is None and not made.is_same
    words = f"A history of {plural(made.operations, 'operation')} with this contradiction."
    if is_other:
        words = (
            f"A history of {plural(made.operations, 'operation')} from this contradiction. It lacks the earlier "
            f"operations, so its check says something else: {html_document.sentence(made.reason)} "
            "For the reason above, check the "
            "whole history."
        )
    others = made.operations - len(result.core)
    if others > 0:
        words += f" {plural(others, 'operation is', 'operations are')} included to make the others possible."
    if made.shows != result.anomaly:
        shows = f"as “{term(made.shows)}”" if made.shows else "without a class"
        words += f" Alone it is reported {shows}, because it lacks operations that these depend on."
    if made.is_renumbered:
        words += " Records are renumbered; “was” is the original index."
    run = f"{command} {REPRODUCTION_FILE} --model {result.model} --explain"
    return section(
        "reproduction",
        "Reproduce it",
        f'<p class="note">{escaped(words)} Save it as {REPRODUCTION_FILE}:</p>'
        f'<div class="copyable"><pre id="history">{html_document.block(made.lines.rstrip())}\n</pre>'
        f"{sections.copy_button('history')}</div>{copyable('then', 'command', run)}",
    )


def partitions(model: Model[Any], result: Result) -> str:
    """Return the section with the verdict of each partition; empty if there is only one."""
    if len(result.partitions) < 2:
        return ""
    worst = {Verdict.INVALID: 0, Verdict.UNKNOWN: 1, Verdict.VALID: 2}
    ordered = sorted(result.partitions, key=lambda part: (worst[part.verdict], -part.operations))
    columns = [Column("partition", "words"), Column("verdict"), Column("operations", "n")]
    columns += [Column("returns explained", "n"), Column("decided by"), Column("configurations", "n")]
    rows = [
        [
            _name(model, part.label),
            Html(f'<span class="verdict {part.verdict}">{part.verdict}</span>'),
            count(part.operations),
            f"{count(part.explained)} of {count(part.events)}" if part.events else "–",
            part.method if part.verdict is not Verdict.UNKNOWN or part.configurations else "not decided",
            count(part.configurations) if part.configurations else "–",
        ]
        for part in ordered[:PARTITIONS_LISTED]
    ]
    more = len(ordered) - PARTITIONS_LISTED
    return section("partitions", "Partitions", table(columns, rows) + (note(f"and {more:,} more") if more > 0 else ""))


def valid_prefix(model: Model[Any], result: Result) -> str:
    """Return a collapsed table of the order that explains every reply before the offending one, with the states."""
    offending, order = result.offending, result.explained_order
    if offending is None or not order:
        return ""

    def row(op: Operation, state: str) -> list[str]:
        return [f"#{op.index} · process {op.process}", display_text(model.describe_operation(op)), state]

    copying = CopyingModel(model)
    rows = [
        row(op, "; ".join(format_state(copying, state) for state in states[:STATES_NAMED]))
        for op, states in list(_replay(model, copying, order))[-STEPS_LISTED:]
    ]
    columns = [Column("operation", "nowrap"), Column("request and reply", "words"), Column("state afterwards", "words")]
    html = ""
    if len(rows) > STEPS_OPEN:
        omitted = len(order) - len(rows)
        html = f"<details><summary>{plural(len(rows) - STEPS_OPEN, 'earlier step')}</summary>"
        html += note(f"{count(omitted)} earlier steps are omitted.") if omitted else ""
        html += table(columns, rows[:-STEPS_OPEN], "steps-taken") + "</details>"
    html += table(columns, [*rows[-STEPS_OPEN:], row(offending, "impossible here")], "steps-taken")
    if offending.index not in {op.index for op in result.core}:
        html += note(
            f"#{offending.index} is the first reply that no order explains; the one drawn above is easier to see."
        )
    return (
        f"<details><summary>Step by step: an order that explains every reply before #{offending.index} "
        f"({plural(len(order), 'operation')})</summary>{html}</details>"
    )


def _replay(
    model: Model[Any], copying: Model[Any], order: Sequence[Operation]
) -> Iterator[tuple[Operation, Sequence[Hashable]]]:
    """Yield each operation with the states that are possible after it."""
    states: list[Hashable] = [copying.init()]
    for op in order:
        # A read changes nothing, but it may rule out some of several states.
        if len(states) > 1 or not model.only_reads(op.input, op.output):
            after = [other for state in states for other in copying.step(state, op.input, op.output)]
            states = list(dict.fromkeys(after)) or states
        yield op, states
