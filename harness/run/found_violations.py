"""Converts between a run's violations and the texts and counts that its hooks and its result have for them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from harness.report.remarks import HARNESS_RUN
from harness.report.violations import (
    LOST_WRITE,
    TWO_LEADERS,
    InvalidHistory,
    Loss,
    OtherViolation,
    Violation,
    ViolationText,
    ranked,
)
from harness.run.checker_process import HistoryCheck
from linearizability.report.headline import UNCLASSIFIED

NO_VIOLATION = OtherViolation(anomaly="", detail="")


def history_violation(check: HistoryCheck) -> InvalidHistory:
    brief, details = check.parts
    return InvalidHistory(
        anomaly=next(iter(check.violations), check.anomaly or UNCLASSIFIED),
        operations=check.core,
        key=check.key,
        since_s=check.since_s,
        at_s=check.at_s,
        evidence=check.evidence,
        faults=check.active_faults,
        fault_context=check.fault_context,
        reason=check.reason,
        brief=brief,
        details=details,
    )


def loss_of(text: str) -> Violation:
    return text.violation if isinstance(text, ViolationText) else Loss(anomaly=LOST_WRITE, detail=text)


def reason_of(violations: Sequence[Violation]) -> str:
    first = violations[0]
    if isinstance(first, Loss):  # it describes the history's violation, whose proof follows it
        return f"{first.sentence(HARNESS_RUN)}: {violations[1].sentence(HARNESS_RUN)}"
    if first.anomaly == TWO_LEADERS:
        return f"election safety is violated: {first.sentence(HARNESS_RUN)}"
    return first.sentence(HARNESS_RUN)


def proof_in(violations: Sequence[Violation]) -> Violation:
    """Return the violation whose class, evidence and faults the result has as keys of their own."""
    return next((violation for violation in violations if not isinstance(violation, Loss)), NO_VIOLATION)


def counts_of(violations: Sequence[Violation], history_check: HistoryCheck) -> dict[str, int]:
    """Return the minimum number of violations of each anomaly, in the order of their ranks."""
    counts: dict[str, int] = {}
    for violation in violations:
        if isinstance(violation, InvalidHistory):
            counts |= history_check.violations
        elif not isinstance(violation, Loss):
            counts[violation.anomaly] = counts.get(violation.anomaly, 0) + 1
        elif violation.is_first:
            counts[violation.anomaly] = 1
    return counts


def as_edited(violations: list[Violation], keys: Mapping[str, Any], extras: Mapping[str, Any]) -> list[Violation]:
    """Return the violations with what a user's ``verdict_extras`` has replaced among our ``keys``."""
    if extras.get("verdict", keys["verdict"]) != "invalid":
        return []
    edits = {name: text for name, text in extras.items() if isinstance(text, str) and text != keys.get(name)}
    losses = [violation for violation in violations if isinstance(violation, Loss)]
    if losses and "lost" in edits:
        violations = [violation for violation in violations if violation not in losses]
        if edits["lost"]:
            violations = ranked([Loss(anomaly=LOST_WRITE, detail=edits["lost"]), *violations])
    if violations and not edits.keys() & {"reason", "anomaly"}:
        return violations

    reason = edits.get("reason", keys["reason"])
    anomaly = edits.get("anomaly", keys["anomaly"])
    first, *others = [violation for violation in violations if not isinstance(violation, Loss)] or [NO_VIOLATION]
    if isinstance(first, InvalidHistory):
        update = {"anomaly": anomaly, "reason": reason, "brief": reason, "details": ""}
        return [first.model_copy(update=update), *others]
    return [OtherViolation(anomaly=anomaly, detail=reason), *others]
