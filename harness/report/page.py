"""Writes the report of a run: one self-contained HTML file, the same bytes for the same run in the same place.

Each section is a function from ``RecordedRun`` to HTML.
"""

from collections import Counter, defaultdict
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from linearizability.history import Operation
from linearizability.report import outcome_symbols, sections
from linearizability.report.chart_data import pack
from linearizability.report.contradiction import Row, contradiction_lines, labeled
from linearizability.report.cycle import cycle_lines
from linearizability.report.history_view import DISPLAY_OUTCOMES
from linearizability.report.outcome_symbols import DisplayOutcome
from linearizability.shared_output.formatting import count, duration, plural
from linearizability.shared_output.html_document import Column, note, section, sentence, table, write_atomically
from linearizability.shared_output.markup import EMPTY, Html, html
from linearizability.verdict import AnomalyExample
from telegraft.harness.cluster.topology import short_name
from telegraft.harness.params.shape import format_parts
from telegraft.harness.report import violation_headline
from telegraft.harness.report.check_section import check_section
from telegraft.harness.report.configuration import configuration
from telegraft.harness.report.crash_findings import cluster_recovery, method_notes, shown_findings, valid_outcome
from telegraft.harness.report.crash_section import covered_section, crash_section
from telegraft.harness.report.digest_section import digest_section
from telegraft.harness.report.evidence_section import code_list, evidence_section
from telegraft.harness.report.image_history import read_image
from telegraft.harness.report.next_steps import next_steps
from telegraft.harness.report.node_logs import node_logs
from telegraft.harness.report.protocol_steps import protocol_steps
from telegraft.harness.report.recorded_run import RecordedRun, as_text, read_run
from telegraft.harness.report.scope import has_history
from telegraft.harness.saved_runs.saved_verdict import ReportError
from telegraft.harness.verdict.counts import (
    OPERATION_LABELS,
    crash_facts,
    operation_totals,
    real_fault_totals,
    restart_counts,
    survived,
    with_outcomes,
)
from telegraft.harness.verdict.hints import FaultsEndedEarly, FaultsNotTried, MachineBusy, RateLimited, RequestsDoubled
from telegraft.harness.verdict.remarks import NO_COMMAND
from telegraft.harness.verdict.result_keys import OperationCounts

COUNTS_DIFFER = (
    t'<p class="warning">The counts in verdict.json differ from those of history.jsonl, which are shown here. '
    t"One of the files was modified or replaced.</p>"
)


def write_report(run_dir: Path) -> Path:
    """Atomically write ``run_dir/report.html`` and return its path. Raises ``ReportError``."""
    target = run_dir / "report.html"
    text = render(read_run(run_dir))
    try:
        write_atomically(target, text)
    except OSError as error:
        raise ReportError(f"{target} cannot be written: {error.strerror}.") from error
    return target


def contradiction_text(run_dir: Path) -> str:
    """Return the operations that prove a run's violation as plain text, or "" if none. Raises ``ReportError``."""
    return contradiction_as_text(read_run(run_dir))


def render(run: RecordedRun) -> str:
    """Render the report as one HTML document."""
    logs = run.log_lengths()
    findings = [finding.moved(run.relocation) for finding in shown_findings(run.verdict, run.folder)]
    image = read_image(run)
    drawn = image or run
    whose = image.introduction() if image else EMPTY
    has_core = bool(drawn.core)
    main = [
        banner(run),
        contradictions(run),
        crash_section(findings, method_notes(run.verdict, run.params.get("telegraft", ""))),
        covered_section(valid_outcome(run.verdict)),
        examples(run),
        evidence_section(run),
        check_section(run),
        digest_section(run),
        protocol_steps(run),
        node_logs(run),
        next_steps(run),
        section("timeline", "Timeline", whose + sections.timeline(drawn, logs, has_core)),
        section("operations", "Operations", operations(run)),
        EMPTY if _has_only_images(run) else section("faults", "Faults", sections.faults_table(run) + fault_notes(run)),
        configuration(run),
        unjudged_files(run),
        run.own_sections(),
        section("reading", "Legend", sections.legend(drawn, logs, has_core)),
        params(run.params),
    ]
    title = f"{run.verdict.verdict} – {run.name} – Telegraft"
    footer = "Generated from the run’s history.jsonl, verdict.json, params.json and node logs."
    data = pack(drawn, [op.index for op in drawn.pictured], logs, drawn.columns()) | drawn.script_data()
    return sections.page(title, "Telegraft, fault-injection run", run.name, main, footer, data)


def _has_only_images(run: RecordedRun) -> bool:
    """The images of a cluster come with real kills."""
    return bool(run.verdict.crash_images) and not run.verdict.real_faults


def headline(run: RecordedRun) -> str:
    """Return the verdict as one sentence."""
    if (smoke_test := run.verdict.adapter) and smoke_test.headline:
        return f"{run.verdict.verdict.capitalize()}: {smoke_test.headline}."
    match run.verdict.verdict:
        case "valid":
            tested = run.verdict.fault_totals["tested"]
            despite = f", despite {plural(tested, 'fault')}" if tested else ""
            if images := run.verdict.crash_images:
                if images.nodes > 1:
                    return f"Valid: {cluster_recovery(images, has_history=has_history(run.verdict))}."
                despite = f", despite {survived(images)}"
            if run.verdict.guarantee:
                return f"Valid: no violation of {run.verdict.guarantee} was found{despite}."
            return f"Valid: the history is linearizable{despite}."
        case "invalid":
            is_linearizable = run.verdict.history_verdict == "valid" and not run.verdict.guarantee
            is_linearizable &= not run.verdict.crash_images  # each image has a history of its own
            history = " The client history is linearizable." if is_linearizable else ""
            return f"Violation: {run.verdict.violation.title}.{history}"
        case _:
            return "Unknown: the run was inconclusive."


def _operation_counts(run: RecordedRun) -> list[OperationCounts]:
    """Return ``operations`` as in verdict.json, but from the history, which prevails if a file was modified."""
    counts: dict[str, Counter[str]] = defaultdict(Counter)
    for op in run.operations:
        counts[op.input[0]].update(map(str, {DISPLAY_OUTCOMES[op.outcome], run.outcome(op)}))
    return list(map(OperationCounts.model_validate, counts.values()))


def banner(run: RecordedRun) -> Html:
    verdict = run.verdict
    totals = operation_totals(_operation_counts(run))
    facts = [("operations", count(totals["all"]))]
    facts += [(label, count(totals[key])) for key, label in OPERATION_LABELS.items()]
    faults = real_fault_totals(verdict) if verdict.crash_images else run.verdict.fault_totals
    clients = {run.lane_of[op.process] for op in run.operations}
    facts.append(("clients", count(len(clients))))
    if verdict.crash_images:
        facts += crash_facts(verdict.crash_images).items()
    if not _has_only_images(run):
        facts.append(("faults", with_outcomes(count(faults["all"]), faults)))

    changes = verdict.leader_changes if verdict.leader_changes is not None else max(len(run.leaders) - 1, 0)
    if verdict.has_leader:
        facts.append(("leader changes", count(changes)))
    if verdict.restarts:
        facts.append(("restarts", restart_counts(verdict.restarts)))
    duration_ns = run.end if verdict.duration_s is None else verdict.duration_s * 1e9
    facts.append(("duration", duration(duration_ns)))
    if verdict.check_s is not None:
        facts.append(("checked in", duration(verdict.check_s * 1e9)))

    if verdict.seed is not None:
        facts.append(("seed", str(verdict.seed)))
    if verdict.system is not None:
        facts.append(("system", str(verdict.system)))
        if verdict.system.uncut:
            facts.append(("ports never cut", ", ".join(verdict.system.uncut)))
    if verdict.shape:
        facts.append(("workload shape", format_parts(verdict.shape)))
    if verdict.bug:
        facts.append(("injected bug", verdict.bug))

    replay = sections.copyable("replay", "replay", run.relocation.command(verdict.replay)) if verdict.replay else EMPTY
    if verdict.adapter and verdict.adapter.go_on:
        go_on = run.relocation.command(verdict.adapter.go_on)
        next_run = sections.copyable("", "go-on", go_on)  # on a phone captions are hidden
        replay = sections.statement("Next, run with the default faults") + next_run + replay
    sentences = [run.with_names(text) for text in statements(run)]
    return sections.banner(verdict.verdict, headline(run), sentences, facts, replay, verdict.warnings)


def statements(run: RecordedRun) -> list[str]:
    """Return the explanatory messages of verdict.json, each once."""
    verdict = run.verdict
    # The page does not know which command its reader has run, so its advice names the command.
    is_invalid = verdict.verdict == "invalid"
    texts = violation_headline.statements(verdict, NO_COMMAND) if is_invalid else [str(verdict.reason_for(NO_COMMAND))]
    if not is_invalid:  # a violation's statements have it
        texts.append(verdict.failed_control)
    texts += verdict.hint_sentences(NO_COMMAND, RequestsDoubled, FaultsNotTried)
    texts += verdict.adapter.hints if verdict.adapter else []
    if verdict.verdict == "unknown":
        texts += verdict.hint_sentences(NO_COMMAND, FaultsEndedEarly, MachineBusy)

    # The reason of an unknown run is its first doubt, with the texts in that doubt's fields.
    in_reason = [verdict.reason, *(value for doubt in verdict.coded_doubts[:1] for _, value in doubt)]
    others = [verdict.liveness, *verdict.crashes, *verdict.problems, verdict.progress]
    texts += [text for text in others if text not in in_reason]
    return list(dict.fromkeys(filter(None, texts)))


def contradictions(run: RecordedRun) -> Html:
    """Render the section on the operations that prove the violation, or return ``EMPTY`` if the verdict names none."""
    if run.verdict.failed_control and run.verdict.contradiction and not run.core:
        return section("control", "The calls of the lone client", code_list(run.verdict.contradiction))
    if not run.core:
        return EMPTY
    details = violation_headline.details(run.verdict)
    verdict = run.verdict
    return sections.contradiction(
        run, contradiction_rows(run), run.with_names(details), EMPTY, verdict.cycle, verdict.cases, verdict.guarantee
    )


def examples(run: RecordedRun) -> Html:
    """Render an example of each further class of anomaly, or return ``EMPTY`` if the verdict has none."""
    drawn = []
    for found in run.verdict.examples:
        indices = set(found.core)
        core = tuple(op for op in run.operations if op.index in indices)
        text = run.with_names(found.sentence)
        example = AnomalyExample(found.anomaly, text, core, tuple(found.cycle), found.is_allowed, tuple(found.cases))
        drawn.append((example, labeled([_row(run, op, "") for op in core], found.labels)))
    return sections.examples(run, drawn, "Other anomalies" if run.core else "Anomalies", run.verdict.guarantee)


def unjudged_files(run: RecordedRun) -> Html:
    """Render the written files that a power loss could not roll back, or return ``EMPTY`` if there are none."""
    if not (files := run.verdict.unjudged_files):
        return EMPTY
    columns = [Column("file", "words mono"), Column("node", "n"), Column("could hide a loss"), Column("why", "words")]
    names = run.verdict.node_names
    rows = [
        [file.path, short_name(file.node, names), "yes" if file.could_hide_loss else "no", file.reason]
        for file in files
    ]
    return section("unjudged-files", "Files that were not rolled back", table(columns, rows))


def contradiction_rows(run: RecordedRun) -> list[Row]:
    """Return a display row for each of the operations that prove the violation, and each write that they saw."""
    notes = run.core_notes()
    return labeled([_row(run, op, notes.get(op.index, "")) for op in run.pictured], run.verdict.labels)


def _row(run: RecordedRun, op: Operation, remark: str) -> Row:
    lane = run.lanes[run.lane_of[op.process]]
    node = run.completion_field(op, "node")
    is_open = run.outcome(op) is DisplayOutcome.UNKNOWN  # may take effect even after its client gave up
    heading = f"#{op.index} · {lane} · {op.input[0]}"
    if node is not None:
        heading += f" · node {node}"

    return Row(
        index=op.index,
        name=lane,
        heading=heading,
        request=run.request_text(op),
        response=run.response_text(op),
        call=run.ticks(op.call),
        end=None if is_open or op.ret is None else run.ticks(op.ret),
        outcome=run.outcome(op),
        timeout_at=run.end_time(op) if is_open else None,
        note=remark,
    )


def contradiction_as_text(run: RecordedRun) -> str:
    """Return the operations that prove the violation, and the reason, as plain text; "" if the verdict names none."""
    if not run.core:
        return ""
    lines = contradiction_lines(contradiction_rows(run))
    if run.verdict.cycle:
        lines = [*cycle_lines(run.verdict.cycle, run.verdict.cases, run.verdict.guarantee), "", *lines]
    elif run.verdict.reason:
        lines += ["", run.with_names(run.verdict.reason)]
    return "\n".join(lines) + "\n"


def operations(run: RecordedRun) -> Html:
    """Render operations by type and outcome with their latencies, and faults by family."""
    warning = COUNTS_DIFFER if differs_from_verdict(run) else EMPTY
    counts = sections.operations_table(run)
    tables = html(t'<div class="side-by-side"><div>{counts}</div><div>{families(run)}</div></div>')
    rate = html(note(sentence(limit)) for limit in run.verdict.hint_sentences(NO_COMMAND, RateLimited))
    busy = run.verdict.hint_sentences(NO_COMMAND, MachineBusy) if run.verdict.verdict != "unknown" else []
    load = html(note(sentence(text)) for text in busy)  # in an unknown run, the banner has it
    return html(warning, tables, rate, load, coverage(run))


def differs_from_verdict(run: RecordedRun) -> bool:
    """Return whether the operation counts in verdict.json disagree with the history."""
    counted = Counter((op.input[0], str(DISPLAY_OUTCOMES[op.outcome])) for op in run.operations)
    claimed = Counter[tuple[str, str]]()
    for kind, row in run.verdict.operations.items():
        claimed.update({(kind, "ok"): row.ok, (kind, "fail"): row.fail, (kind, "unknown"): row.unknown})
    return claimed.total() > 0 and +counted != +claimed


def families(run: RecordedRun) -> Html:
    """Render an HTML table with the number of faults of each type and their total duration."""
    if _has_only_images(run):
        return EMPTY
    counted = run.verdict.real_faults or run.verdict.faults
    present = {fault.family for fault in run.faults} | set(counted)
    if not present:
        return note("No fault was injected.")
    rows: list[list[str | Html]] = []
    for family in sorted(present):
        durations = [fault.end_or(run.end) - fault.start for fault in run.faults if fault.family == family]
        name = html(t"{outcome_symbols.swatch(run.family_colors.get(family, 'none'))}{family}")
        started = with_outcomes(count(len(durations)), run.verdict.fault_outcomes.get(family, {}))
        rows.append([name, started, duration(sum(durations)) if durations else "–"])
    return table([Column("fault family", "nowrap"), Column("count", "n"), Column("total duration", "n")], rows)


def fault_notes(run: RecordedRun) -> Html:
    """Render what individual faults did, or why they were missed; ``EMPTY`` if there are no such notes."""
    notes = html(map(sections.statement, run.verdict.fault_notes))
    return html(t'<h3>Fault notes</h3><div class="reason">{notes}</div>') if notes else EMPTY


def coverage(run: RecordedRun) -> Html:
    """Render a table of the events that a valid run must observe, with counts; collapsed if every minimum is met."""
    if not (required := run.verdict.sanity):
        return EMPTY
    unmet = sum(not row.ok for row in required)
    columns = [Column("event"), Column("required", "n"), Column("observed", "n"), Column("")]
    rows = [[row.name, f"{row.required:,}", f"{row.observed:,}", "✓" if row.ok else "✗ too few"] for row in required]
    summary = t"<summary>Coverage requirements: {f'{unmet} not met' if unmet else 'all met'}</summary>"
    return html(t'<details class="coverage"{" open" if unmet else ""}>{summary}{table(columns, rows)}</details>')


def params(values: Mapping[str, Any]) -> Html:
    """Render the run's parameters as an HTML section that is initially collapsed."""
    if not values:
        return EMPTY
    rows = [[key, as_text(value)] for key, value in values.items()]
    body = table([Column("parameter"), Column("value", "words mono")], rows)
    summary = t"<summary>Parameters (params.json)</summary>"
    return html(t'<section id="parameters"><details>{summary}{body}</details></section>')
