"""The page of one check: the verdict on a history, the reason, and everything that was recorded.

Theory of operation
-------------------
The first part needs no script: the verdict in a sentence, the operations that cannot all be true drawn to true time
scale, a small history that reproduces them, partitions, counts. Below it are the charts over time, drawn in the
browser: the staircase of each log, a lane for each client, latency, throughput. ``document`` describes what all pages
share.

The time that the check took is not on the page: the same history and the same verdict give the same bytes.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping
from typing import Any

from linearizability.history import CheckError, History, Outcome, validated
from linearizability.log.claims import Claims
from linearizability.model import Model
from linearizability.report import html_document, log_length_plot, tables, valid_prefix
from linearizability.report.contradiction_rows import ROWS_MAX, Row
from linearizability.report.formatting import count, escaped, plural
from linearizability.report.headline import counted, faults_at, split_reason, term, title
from linearizability.report.history_view import ENDINGS, Recording, shown
from linearizability.report.html_document import copyable, section
from linearizability.report.minimal_history import Reproduction, reproduction
from linearizability.report.payload import pack
from linearizability.report.violation_counts import census
from linearizability.verdict import PartitionResult, Result, Verdict, statements

PARTITIONS_LISTED = 40
"""Rows in the table of partitions: those that decide first, then the largest."""

FACT_FIRST = (Outcome.OK, Outcome.UNKNOWN, Outcome.PENDING)

REPRODUCTION_FILE = "contradiction.jsonl"

NO_REPRODUCTION = '<p class="note">No short history was found that shows this violation: check the whole one again.</p>'


def render(model: Model[Any], history: History, result: Result, command: str = "telegraft check") -> str:
    """The page as one HTML document. ``command`` runs the check; the reproduction quotes it."""
    recording = _recording(model, history, result)
    logs, has_core = _logs(model, history, result), bool(result.core)
    is_invalid = result.verdict is Verdict.INVALID
    main = [
        banner(recording, result, census(model, history.operations, result) if is_invalid else {}),
        contradiction(model, recording, result, command),
        partitions(model, result),
        section("operations", "Operations", tables.operations(recording)),
        section("timeline", "Over time", html_document.timeline(recording, logs, has_core)),
        section("faults", "Faults", tables.faults(recording)) if recording.faults else "",
        section("reading", "How to read this page", html_document.legend(recording, logs, has_core)),
    ]
    return html_document.page(
        title=f"{result.verdict} – {recording.name} – {result.model}",
        brand=f"Linearizability, {recording.name} as {result.model}",
        name=f"format {history.format}",
        main="\n".join(part for part in main if part),
        made_from=f"Made from {escaped(recording.name)} and the verdict of the check.",
        data=pack(recording, [op.index for op in result.core], logs),
    )


def _recording(model: Model[Any], history: History, result: Result) -> Recording:
    """The history with its partitions, if there are several."""
    if len(result.partitions) < 2:
        return Recording(history)
    parts = model.partition(validated(history.operations))
    group_of: dict[int, int] = {}
    for number, projected in enumerate(parts.values()):
        for op in projected:
            group_of.setdefault(op.index, number)
    return Recording(history, [_name(model, label) for label in parts], group_of)


def _name(model: Model[Any], label: Hashable) -> str:
    return shown(model.describe_partition(label))


def _logs(model: Model[Any], history: History, result: Result) -> list[log_length_plot.Stairs]:
    if not result.partitions:
        return []
    try:
        logs: Mapping[str, Claims] = model.logs(validated(history.operations))
    except CheckError:
        return []
    return log_length_plot.chosen(logs, [op.index for op in result.core])


def rows_of(model: Model[Any], result: Result, origin: int = 0) -> list[Row]:
    """The core in the words of the model, in the order of the calls. ``origin`` is subtracted from all instants."""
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


# --- what needs no script -------------------------------------------------------------------------------------


def headline(result: Result, anomaly: str) -> str:
    """The verdict in one sentence. ``anomaly`` is the class of a violation."""
    match result.verdict:
        case Verdict.VALID:
            each = " in each partition" if len(result.partitions) > 1 else ""
            return f"Valid: one order of the operations{each} explains every reply."
        case Verdict.INVALID:
            return f"Violation: {title(anomaly)}."
        case _:
            return "Unknown: the check shows neither that every reply was right, nor that one was wrong."


def banner(recording: Recording, result: Result, violations: Mapping[str, int]) -> str:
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
    told = statements(result)
    if result.core:
        told[0] = split_reason(told[0], result.anomaly)[0]
    if violations:
        told.append(counted(violations))
    if result.core and recording.faults:
        told.append(faults_at(recording.faults, result.core, recording.origin).sentence)
    if recording.origin:
        told.append(f"times on this page count from the first record, which is at {recording.origin:,} ns of its clock")
    return html_document.banner(str(result.verdict), headline(result, next(iter(violations), "")), told, facts, "")


def contradiction(model: Model[Any], recording: Recording, result: Result, command: str) -> str:
    """The operations that cannot all be true, and the history that reproduces it; nothing without a core."""
    if not result.core:
        return ""
    rows = rows_of(model, result, recording.origin)
    rest = ""
    if not result.core_is_minimal:
        rest += '<p class="note">It was not shown that every one of these operations is needed.</p>'
    if len(rows) > ROWS_MAX:
        rest += f'<p class="note">Drawn are the first {ROWS_MAX} of {plural(len(rows), "operation")}.</p>'
    if result.clock_error is not None:
        off = recording.clock.duration(result.clock_error)
        rest += (
            f"<p>Clocks that were off by {escaped(off)} each way would excuse it. If those of the recording hosts "
            "cannot be, the system did it.</p>"
        )
    rest += valid_prefix.listed(model, result)
    made = reproduction(model, recording.history, result)
    drawn = html_document.contradiction(recording, rows, split_reason(result.reason, result.anomaly)[1], rest)
    return drawn + (_reproduction(made, result, command) if made is not None else NO_REPRODUCTION)


def _reproduction(made: Reproduction, result: Result, command: str) -> str:
    is_other = made.shows is result.anomaly is None and not made.is_same
    words = f"A history of {plural(made.operations, 'operation')} with this contradiction."
    if is_other:
        words = (
            f"A history of {plural(made.operations, 'operation')} from this contradiction. What came before is not in "
            f"it, so its check says something else: {html_document.sentence(made.reason)} "
            "For the reason above, check the "
            "whole history."
        )
    others = made.operations - len(result.core)
    if others > 0:
        words += f" {plural(others, 'operation is', 'operations are')} there for the others to be possible at all."
    if made.shows != result.anomaly:
        shows = f"as “{term(made.shows)}”" if made.shows else "without a class"
        words += f" By itself it is found {shows}, because what the others depend on is not in it."
    if made.is_renumbered:
        words += " Its records are numbered anew; “was” is the number in the whole history."
    run = f"{command} {REPRODUCTION_FILE} --model {result.model} --explain"
    return section(
        "reproduction",
        "Reproduce it",
        f'<p class="note">{escaped(words)} Save it as {REPRODUCTION_FILE}:</p>'
        f'<div class="copyable"><pre id="history">{html_document.block(made.lines.rstrip())}\n</pre>'
        f"{html_document.copy_button('history')}</div>{copyable('then', 'command', run)}",
    )


def partitions(model: Model[Any], result: Result) -> str:
    """The verdict on each partition; empty if there is only one."""
    if len(result.partitions) < 2:
        return ""
    worst = {Verdict.INVALID: 0, Verdict.UNKNOWN: 1, Verdict.VALID: 2}
    ordered = sorted(result.partitions, key=lambda part: (worst[part.verdict], -part.operations))
    rows = "".join(_partition_row(part, _name(model, part.label)) for part in ordered[:PARTITIONS_LISTED])
    more = len(ordered) - PARTITIONS_LISTED
    note = f'<p class="note">and {count(more)} more</p>' if more > 0 else ""
    return section(
        "partitions",
        "Partitions",
        '<div class="scroll"><table><thead><tr><th scope="col">partition</th><th scope="col">verdict</th>'
        '<th class="n" scope="col">operations</th><th class="n" scope="col">returns explained</th>'
        '<th scope="col">decided by</th><th class="n" scope="col">configurations</th></tr></thead>'
        f"<tbody>{rows}</tbody></table></div>{note}",
    )


def _partition_row(part: PartitionResult, name: str) -> str:
    looked = count(part.configurations) if part.configurations else "–"
    explained = f"{count(part.explained)} of {count(part.events)}" if part.events else "–"
    begun = part.verdict is not Verdict.UNKNOWN or part.configurations > 0
    return (
        f'<tr><th scope="row" class="words">{escaped(name)}</th><td class="verdict {part.verdict}">{part.verdict}</td>'
        f'<td class="n">{count(part.operations)}</td>'
        f'<td class="n">{explained}</td>'
        f'<td>{escaped(part.method) if begun else "not decided"}</td><td class="n">{looked}</td></tr>'
    )
