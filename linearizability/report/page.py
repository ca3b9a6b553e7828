"""Renders the HTML report of one check: verdict, contradiction, reproduction, charts, partitions and tables.

The duration of the check is not on the page, so the same history and verdict give the same bytes.
"""

from collections.abc import Hashable, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from linearizability.explanation.explanation import format_state
from linearizability.history import CheckError, History, Operation, Order, Outcome, validated
from linearizability.limits import Exhausted
from linearizability.log.claims import Claims
from linearizability.model import Model
from linearizability.model_wrappers import CopyingModel
from linearizability.report import log_length_plot, sections
from linearizability.report.chart_data import pack
from linearizability.report.check_command import CheckCommand, check_command
from linearizability.report.contradiction import MAX_ROWS, Row, labeled
from linearizability.report.headline import (
    distinct_examples,
    faults_at,
    found_sentences,
    invalid_partition,
    term,
    title,
)
from linearizability.report.history_view import DISPLAY_OUTCOMES, HistoryView, display_text
from linearizability.report.minimal_history import Reproduction, reproduction
from linearizability.report.sections import copyable
from linearizability.report.violation_counts import Parts, count_by_class, examples_by_class
from linearizability.root_causes.failed_writes import MAX_NAMED_WRITES
from linearizability.search.state_table import distinct
from linearizability.shared_output.formatting import count, plural
from linearizability.shared_output.html_document import Column, note, section, sentence, table
from linearizability.shared_output.markup import EMPTY, Html, block, html
from linearizability.values import describe_request, is_initial, shorten
from linearizability.verdict import PartitionResult, Result, Verdict
from linearizability.wording import reason_lines

MAX_PARTITION_ROWS = 40
"""Rows in the table of partitions: invalid and unknown ones first, then the largest."""

MAX_STEPS = 200
"""Only the last steps of the valid prefix are listed."""

EXPANDED_STEPS = 10
"""The steps that are expanded at first, so that the impossible one is visible."""

MAX_STATES = 3
"""The maximum number of states in a row, for nondeterministic models."""

MAX_REPLAYED_STATES = 1_000
"""Once more states than this are possible, the later rows show none."""

INITIAL_VALUE = "initial value"

REPRODUCTION_FILE = "contradiction.jsonl"

NO_REPRODUCTION = "No short history was found that shows this violation. To reproduce it, check the full history."


def render(
    model: Model[Any],
    history: History,
    result: Result,
    command: str = "telegraft check",
    *,
    notes: Sequence[str] = (),
    folder: Path | None = None,
) -> str:
    """Return the report as an HTML document. ``folder`` will hold it; the rest is as in ``write_report``."""
    parts = model.partition(validated(history.operations)) if len(result.partitions) > 1 else None
    view = _view(model, history, parts)
    logs = _logs(model, history, result)
    has_core = bool(result.core)
    is_invalid = result.verdict is Verdict.INVALID
    violations = count_by_class(model, history.operations, result, parts=parts) if is_invalid else {}
    main = [
        banner(view, result, violations, notes, _where(model, result)),
        contradiction(model, view, result, check_command(command, REPRODUCTION_FILE, model, folder)),
        suspect(model, result),
        examples(model, view, result, violations, parts),
        section("timeline", "Timeline", sections.timeline(view, logs, has_core, has_suspect=bool(result.suspect))),
        partitions(model, result, parts),
        section("operations", "Operations", sections.operations_table(view)),
        section("faults", "Faults", sections.faults_table(view)) if view.faults else EMPTY,
        section("reading", "Legend", sections.legend(view, logs, has_core)),
    ]
    name = view.name
    data = pack(view, [op.index for op in ([result.suspect] if result.suspect else result.core)], logs)
    if result.suspect is not None:
        data["mark"] = "suspect"
    page_title = f"{result.verdict} – {name} – {result.model}"
    brand = ((result.guarantee or "linearizability").capitalize(), f"{name} as {result.model}")
    footer = f"Generated from {name} and its verdict."
    return sections.page(page_title, brand, f"format {history.format}", main, footer, data)


def _view(model: Model[Any], history: History, parts: Parts | None) -> HistoryView:
    """Prepare the history for display, grouped by partition if there are several."""
    if parts is None:
        return HistoryView(history)
    group_of: dict[int, int] = {}
    for number, projected in enumerate(parts.values()):
        for op in projected:
            group_of.setdefault(op.index, number)
    return HistoryView(history, [_partition_name(model, label) for label in parts], group_of)


def _partition_name(model: Model[Any], label: Hashable) -> str:
    return display_text(model.describe_partition(label))


def _where(model: Model[Any], result: Result) -> str:
    """Return a phrase such as " in key 'x'", or "" unless one of several partitions is invalid."""
    name = invalid_partition(model, result)
    return f" in {shorten(display_text(name))}" if name else ""


def _logs(model: Model[Any], history: History, result: Result) -> list[log_length_plot.LogPlot]:
    if not result.partitions:
        return []
    try:
        logs: Mapping[str, Claims] = model.logs(validated(history.operations))
    except CheckError:
        return []
    return log_length_plot.select_plots(logs, [op.index for op in result.core])


def rows_of(model: Model[Any], result: Result, origin: int = 0) -> list[Row]:
    """Return the rows of the result's core, of its sources, and of the failed writes that would explain it."""
    rows = operation_rows(model, result.core, origin, result.labels)
    if not rows or not (result.sources or result.failed_writes):
        return rows
    rows += [
        replace(row, note="a later operation saw this update") for row in operation_rows(model, result.sources, origin)
    ]
    for op in result.failed_writes[:MAX_NAMED_WRITES]:
        rows.append(replace(_row(op, describe_request(op), origin), note="recorded as failed"))
    return sorted(rows, key=lambda row: (row.call, row.index))


def operation_rows(
    model: Model[Any], operations: Sequence[Operation], origin: int = 0, labels: Mapping[int, str] | None = None
) -> list[Row]:
    """Return a ``Row`` for each of these operations of a result, with times relative to ``origin``."""
    return labeled([_row(op, model.describe_operation(op), origin) for op in operations], labels or {})


def _row(op: Operation, request: str, origin: int) -> Row:
    return Row(
        index=op.index,
        name=INITIAL_VALUE if is_initial(op) else f"process {op.process}",
        heading=_heading(op),
        request=request,
        response="",
        call=op.call - origin,
        end=None if op.ret is None else op.ret - origin,
        outcome=DISPLAY_OUTCOMES[op.outcome],
        has_call=op.known_order is Order.REAL_TIME,
        is_initial=is_initial(op),
    )


def _heading(op: Operation) -> str:
    return INITIAL_VALUE if is_initial(op) else f"#{op.index} · process {op.process}"


def headline(result: Result, anomaly: str, where: str = "") -> str:
    """Return the verdict in one sentence. ``anomaly`` is the class of the violation."""
    match result.verdict:
        case Verdict.VALID if result.guarantee:
            return f"Valid: no violation of {result.guarantee} was found."
        case Verdict.INVALID if result.guarantee:
            return f"Violation of {result.guarantee}: {title(anomaly)}."
        case Verdict.VALID:
            return f"Valid: {'every partition' if len(result.partitions) > 1 else 'the history'} is linearizable."
        case Verdict.INVALID:
            return f"Violation: {title(anomaly)}{where}."
        case _:
            return "Unknown: the check was inconclusive."


def banner(
    view: HistoryView, result: Result, violations: Mapping[str, int], notes: Sequence[str] = (), where: str = ""
) -> Html:
    history = view.history
    facts = [("operations", count(len(view.operations)))]
    for outcome in (Outcome.OK, Outcome.UNKNOWN, Outcome.PENDING):
        number = sum(op.outcome is outcome for op in view.operations)
        if number or outcome is not Outcome.PENDING:
            facts.append((outcome.value, count(number)))
    facts += [("fail", count(len(history.failed))), ("clients", count(len(view.lanes)))]
    if len(result.partitions) > 1:
        facts.append(("partitions", count(len(result.partitions))))
    if view.faults:
        facts.append(("faults", count(len(view.faults))))
    facts += [("duration", view.clock.duration(view.end - view.start)), ("model", result.model)]
    if result.clock_error is not None:
        facts.append(("clock error that would explain it", "± " + view.clock.duration(result.clock_error)))

    sentences = reason_lines(result)
    if result.core:
        sentences[0] = result.message.summary
    if result.core and result.failed_writes:  # the reason's details name them
        writes = plural(len(result.failed_writes), "write")
        sentences.append(f"{writes} recorded as failed would explain it")
    sentences += found_sentences(result, violations)
    if result.core and view.faults:
        sentences.append(faults_at(view.faults, result.core, view.origin).sentence)
    if view.origin:
        sentences.append(f"times on this page are relative to the first record, at {view.origin:,} ns")
    heading = headline(result, next(iter(violations), ""), where)
    return sections.banner(str(result.verdict), heading, [*sentences, *notes], facts, EMPTY, result.warnings)


def contradiction(model: Model[Any], view: HistoryView, result: Result, command: CheckCommand) -> Html:
    """Return the sections that show the contradicting operations and how to reproduce them, if there are any."""
    if not result.core:
        return EMPTY
    rows = rows_of(model, result, view.origin)
    rest = EMPTY
    if not result.core_is_minimal and not result.core_is_of_state:
        rest += note("This set of operations may not be minimal.")
    if where := _where(model, result):
        rest += note(f"The contradiction is{where}.")
    if len(rows) > MAX_ROWS:
        rest += note(f"Showing the first {MAX_ROWS} of {plural(len(rows), 'operation')}.")
    if result.clock_error is not None:
        rest += html(
            t"<p>A clock error of ± {view.clock.duration(result.clock_error)} would explain this violation. "
            t"If the recording hosts’ clocks are more accurate, the system is at fault.</p>"
        )
    rest += valid_prefix(model, result)
    minimal = reproduction(model, view.history, result)
    drawn = sections.contradiction(
        view, rows, result.message.details, rest, result.cycle, result.cases, result.guarantee
    )
    if result.guarantee and minimal is not None and not minimal.is_same:
        minimal = None  # it shows only that the operations lack the writes that they read
    return drawn + (_reproduction(model, minimal, result, command) if minimal is not None else note(NO_REPRODUCTION))


def examples(
    model: Model[Any], view: HistoryView, result: Result, violations: Mapping[str, int], parts: Parts | None = None
) -> Html:
    """Return the section with an example of each class of anomaly that the contradiction does not show."""
    found = distinct_examples(result)
    if not result.guarantee:
        found = examples_by_class(model, view.history.operations, list(violations)[1:], parts)
    heading = "Other anomalies" if result.verdict is Verdict.INVALID else "Anomalies"
    drawn = [(example, operation_rows(model, example.core, view.origin, example.labels)) for example in found]
    return sections.examples(view, drawn, heading, result.guarantee)


def _reproduction(model: Model[Any], minimal: Reproduction, result: Result, command: CheckCommand) -> Html:
    size = plural(minimal.operations, "operation")
    text = f"A history of {size} with this contradiction."
    if minimal.anomaly is result.anomaly is None and not minimal.is_same:
        text = (
            f"A history of {size} from this contradiction. Without the earlier operations it fails for a different "
            f"reason: {sentence(minimal.reason)} To see the reason above, check the full history."
        )
    others = minimal.operations - len(result.core)
    if others > 0:
        text += f" {plural(others, 'operation is', 'operations are')} included to make the others possible."
    if minimal.anomaly != result.anomaly:
        anomaly = f"as “{term(minimal.anomaly)}”" if minimal.anomaly else "without a class"
        text += f" Alone it is reported {anomaly}, because it lacks operations that these depend on."
    if minimal.is_renumbered:
        text += " Records are renumbered; “was” is the original index."
    run, advice = command
    if advice:
        text += f" {advice}"
    return section(
        "reproduction",
        "Reproduction",
        t'<p class="note">{text} Save the history as {REPRODUCTION_FILE}:</p>'
        t'<div class="copyable"><pre id="history">{block(minimal.lines.rstrip())}\n</pre>'
        t"{sections.copy_button('history')}</div>{copyable('then', 'command', run)}",
    )


def partitions(model: Model[Any], result: Result, parts: Parts | None) -> Html:
    """Return the section with the verdict of each partition; empty if there is only one."""
    if parts is None:
        return EMPTY
    worst = {Verdict.INVALID: 0, Verdict.UNKNOWN: 1, Verdict.VALID: 2}
    ordered = sorted(result.partitions, key=lambda part: (worst[part.verdict], -part.operations))
    columns = [Column("partition", "words"), Column("verdict"), Column("operations", "n")]
    columns += [Column("returns linearized", "n"), Column("decided by"), Column("configurations", "n")]
    rows = [_partition_row(model, part, parts.get(part.label, ())) for part in ordered[:MAX_PARTITION_ROWS]]
    more = len(ordered) - MAX_PARTITION_ROWS
    return section("partitions", "Partitions", table(columns, rows), note(f"and {more:,} more") if more > 0 else EMPTY)


def _partition_row(model: Model[Any], part: PartitionResult, operations: Sequence[Operation]) -> list[str | Html]:
    initial = sum(map(is_initial, operations))
    was_checked = part.verdict is not Verdict.UNKNOWN or part.configurations > 0
    return [
        _partition_name(model, part.label),
        (html(t'<span class="verdict {part.verdict}">{part.verdict}</span>')),
        count(part.operations - initial),
        f"{count(max(part.explained - initial, 0))} of {count(part.events - initial)}" if part.events else "–",
        part.method if was_checked else "not decided",
        count(part.configurations) if part.configurations else "–",
    ]


def valid_prefix(model: Model[Any], result: Result) -> Html:
    """Return a collapsed HTML table of a legal operation order, with its states, up to the first impossible reply."""
    offending = result.offending
    order = result.explained_order
    if offending is None or not order:
        return EMPTY

    body = _steps(model, order, offending, "impossible here")
    if not body:
        return EMPTY
    if offending.index not in {op.index for op in result.core}:
        body += note(
            f"#{offending.index} is the first reply that cannot be linearized; the contradiction above is simpler."
        )
    return html(
        t"<details><summary>Step by step: a valid order up to #{offending.index} "
        t"({plural(sum(not is_initial(op) for op in order), 'operation')})</summary>{body}</details>"
    )


def suspect(model: Model[Any], result: Result) -> Html:
    """Return the section that shows where the search was stuck when it gave up; ``EMPTY`` if it was not."""
    if result.suspect is None:
        return EMPTY
    text = (
        f"This order got furthest, and does not explain the reply to #{result.suspect.index}. "
        "The search has not tried every order, so that reply is not proven wrong."
    )
    steps = _steps(model, result.explained_order, result.suspect, (html(t"<b>suspect: stuck here</b>")))
    return section("suspect", "Suspect", note(text) + steps)


def _steps(model: Model[Any], order: Sequence[Operation], last: Operation, remark: str | Html) -> Html:
    """Return the tables of an order with its states, followed by ``last`` with ``remark``, if it has states."""

    def row(op: Operation, state: str | Html) -> list[str | Html]:
        return [_heading(op), display_text(model.describe_operation(op)), state]

    copying = CopyingModel(model)
    try:
        steps = list(_replay(model, copying, order))
    except Exhausted:  # the order has an operation that is no single step, such as a drain
        return EMPTY

    rows = [
        row(op, "; ".join(format_state(copying, state) for state in states[:MAX_STATES]) or "one of many")
        for op, states in steps[-MAX_STEPS:]
    ]
    columns = [Column("operation", "nowrap"), Column("request and reply", "words"), Column("resulting state", "words")]

    body = EMPTY
    if len(rows) > EXPANDED_STEPS:
        omitted = len(order) - len(rows)
        more = note(f"{count(omitted)} earlier steps are omitted.") if omitted else EMPTY
        earlier = table(columns, rows[:-EXPANDED_STEPS], "steps-taken")
        summary = plural(len(rows) - EXPANDED_STEPS, "earlier step")
        body = html(t"<details><summary>{summary}</summary>{more}{earlier}</details>")
    return body + table(columns, [*rows[-EXPANDED_STEPS:], row(last, remark)], "steps-taken")


def _replay(
    model: Model[Any], copying: Model[Any], order: Sequence[Operation]
) -> Iterator[tuple[Operation, Sequence[Hashable]]]:
    """Yield each operation with the states that are possible after it."""
    states: list[Hashable] = [copying.init()]
    for op in order:
        # A read changes nothing, but it may rule out some of several states.
        if len(states) > 1 or not model.only_reads(op.input, op.output):
            after = [other for state in states for other in copying.step(state, op.input, op.output)]
            states = distinct(after) or states
        if len(states) > MAX_REPLAYED_STATES:
            states = []
        yield op, states
