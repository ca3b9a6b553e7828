"""Removes from the check of an eventually consistent system's history what updates that are only late would explain."""

from __future__ import annotations

from pathlib import Path

from msgspec.structs import replace

from harness.report.result_keys import Example
from harness.run.checker_process import HistoryCheck
from linearizability.formats import jsonl
from linearizability.report.headline import faults_at
from linearizability.report.history_view import HistoryView

UNSETTLED = ("lost-write", "undercount", "impossible-sum")
"""The anomalies that a correct, eventually consistent system shows until it has settled."""


def without_late_updates(check: HistoryCheck, history: Path, reason: str) -> HistoryCheck:
    """Return the invalid ``check`` with only its other violations or, if it has none, as unknown for ``reason``."""
    violations = {anomaly: count for anomaly, count in check.violations.items() if anomaly not in UNSETTLED}
    examples = [example for example in check.examples if example["anomaly"] not in UNSETTLED]
    if check.anomaly not in UNSETTLED:
        return replace(check, violations=violations, examples=examples)

    others = [example for example in examples if not example["is_allowed"]]
    if not others:
        return replace(check, verdict="unknown", reason=reason, core=[], sources=[], violations={}, examples=examples)

    recorded = jsonl.read(history)
    by_index = {op.index: op for op in (*recorded.operations, *recorded.failed)}
    first = Example.model_validate(others[0])
    recording = HistoryView(recorded)
    context = faults_at(recording.faults, [by_index[index] for index in first.core], recording.origin)
    return replace(
        check,
        reason=f"{check.guarantee} is violated: {first.sentence}",
        anomaly=first.anomaly,
        core=first.core,
        violations={first.anomaly: 1} | violations,
        examples=[example for example in examples if example is not others[0]],
        active_faults=context.active,
        fault_context=context.sentence,
    )
