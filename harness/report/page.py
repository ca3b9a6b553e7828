"""Assembles the report of a run from its sections. Each section is a function from ``RecordedRun`` to HTML."""

from __future__ import annotations

import json
from collections import Counter
from typing import Any

from harness.report import tables, violation
from harness.report.data import RecordedRun
from harness.report.next_steps import next_steps
from harness.report.node_logs import node_logs
from linearizability.history import Operation
from linearizability.report import contradiction as text_format
from linearizability.report import sections
from linearizability.report.contradiction import Row
from linearizability.report.formatting import count, duration, plural
from linearizability.report.headline import faults_at
from linearizability.report.html_document import section
from linearizability.report.outcome_symbols import DisplayOutcome
from linearizability.report.payload import pack


def render(run: RecordedRun) -> str:
    """Render the report as one HTML document."""
    logs, has_core = run.log_lengths(), bool(run.core)
    main = [
        banner(run),
        contradictions(run),
        node_logs(run),
        next_steps(run),
        section("operations", "Operations", tables.operations(run)),
        section("timeline", "Over time", sections.timeline(run, logs, has_core)),
        section("faults", "Faults", sections.faults_table(run)),
        section("reading", "How to read this page", sections.legend(run, logs, has_core)),
        tables.params(run.params),
    ]
    return sections.page(
        title=f"{run.verdict.verdict} – {run.name} – Telegraft",
        brand="Telegraft, fault-injection run",
        name=run.name,
        main="\n".join(main),
        made_from="Made from history.jsonl, verdict.json, params.json and the nodes’ logs of this run.",
        data=pack(run, [op.index for op in run.core], logs, run.columns()) | run.script_data(),
    )


def headline(run: RecordedRun) -> str:
    """Return the verdict as one sentence."""
    if look := run.verdict.adapter.headline:
        return f"{run.verdict.verdict.capitalize()}: {look}."
    match run.verdict.verdict:
        case "valid":
            despite = f", despite {plural(len(run.faults), 'fault')}" if run.faults else ""
            return f"Valid: every reply can be explained by one order of all operations{despite}."
        case "invalid" if run.verdict.history_verdict == "valid":
            return f"Violation: {violation.title(_record(run))}. The replies alone can be explained."
        case "invalid":
            return f"Violation: {violation.title(_record(run))}."
        case _:
            return "Unknown: the run shows neither that every reply was right, nor that one was wrong."


def _record(run: RecordedRun) -> dict[str, Any]:
    """Return verdict.json with the fault context from the history, since earlier releases did not store it."""
    context = faults_at(run.faults, run.core, run.origin).sentence if run.core else ""
    fired = run.verdict.faults or Counter(fault.family for fault in run.faults)
    return run.verdict.model_dump(by_alias=True) | {"fault_context": context, "faults": fired}


def banner(run: RecordedRun) -> str:
    verdict = run.verdict
    endings = Counter(map(run.ending, run.operations))
    facts = [("operations", count(len(run.operations)))]
    facts += [(ending.value, count(endings[ending])) for ending in run.endings]
    clients = {run.lane_of[op.process] for op in run.operations}
    facts += [("clients", count(len(clients))), ("faults", count(len(run.faults)))]
    changes = verdict.leader_changes if verdict.leader_changes is not None else max(len(run.leaders) - 1, 0)
    facts.append(("leader changes", count(changes)))
    lasted_ns = run.end if verdict.duration_s is None else verdict.duration_s * 1e9
    facts.append(("duration", duration(lasted_ns)))
    if verdict.check_s is not None:
        facts.append(("checked in", duration(verdict.check_s * 1e9)))
    if verdict.seed is not None:
        facts.append(("seed", str(verdict.seed)))
    if verdict.system is not None:
        facts.append(("system", str(verdict.system)))
        if verdict.system.uncut:
            facts.append(("ports never cut", ", ".join(verdict.system.uncut)))
    if verdict.bug:
        facts.append(("injected bug", verdict.bug))
    replay = sections.copyable("replay", "replay", verdict.replay) if verdict.replay else ""
    if verdict.adapter.go_on:
        go_on = sections.copyable("", "go-on", verdict.adapter.go_on)  # on a phone captions are hidden
        replay = f"{sections.statement('The next run, with all faults')}{go_on}{replay}"
    told = [run.with_names(words) for words in statements(run)]
    return sections.banner(verdict.verdict, headline(run), told, facts, replay)


def statements(run: RecordedRun) -> list[str]:
    """Return the messages in verdict.json without duplicates; the reason often contains the others."""
    verdict = run.verdict
    kept: list[str] = []
    causes = (said(verdict.liveness), *verdict.crashes, *verdict.problems, said(verdict.progress))
    busy = verdict.machine.busy if verdict.verdict == "unknown" else ""
    reasons = violation.statements(_record(run)) if verdict.verdict == "invalid" else [verdict.reason]
    for words in (*reasons, *verdict.adapter.hints, busy, *causes):
        if words and not any(words in earlier for earlier in kept):
            kept.append(words)
    return kept


def said(value: object) -> str:
    """Return a string unchanged, an empty value as "", and any other value as JSON."""
    if not value:
        return ""
    return value if isinstance(value, str) else json.dumps(value, ensure_ascii=False, sort_keys=True)


def contradictions(run: RecordedRun) -> str:
    """Render the contradicting operations, or return "" if the verdict names none."""
    if not run.core:
        return ""
    details = violation.details(_record(run))
    return sections.contradiction(run, contradiction_rows(run), run.with_names(details))


def contradiction_rows(run: RecordedRun) -> list[Row]:
    """Return a row for each operation in the verdict's core."""
    notes = run.core_notes()
    return [_row(run, op, notes.get(op.index, "")) for op in run.core]


def _row(run: RecordedRun, op: Operation, note: str) -> Row:
    lane, node = run.lanes[run.lane_of[op.process]], run.noted(op, "node")
    is_open = run.ending(op) is DisplayOutcome.UNKNOWN  # may take effect even after its client gave up
    return Row(
        index=op.index,
        name=lane,
        who=f"#{op.index} · {lane} · {op.input[0]}" + (f" · node {node}" if node is not None else ""),
        asked=run.asked(op),
        answered=run.answered(op),
        call=run.ticks(op.call),
        end=None if is_open or op.ret is None else run.ticks(op.ret),
        ending=run.ending(op),
        gave_up=run.until(op) if is_open else None,
        note=note,
    )


def contradiction_as_text(run: RecordedRun) -> str:
    """Return the contradiction as plain text, or "" if the verdict names no operations."""
    if not run.core:
        return ""
    lines = text_format.as_text(contradiction_rows(run))
    if run.verdict.reason:
        lines += ["", run.with_names(run.verdict.reason)]
    return "\n".join(lines) + "\n"
