"""Converts between a run's violations and the texts and counts that its hooks and its result have for them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from linearizability.report.headline import UNCLASSIFIED
from telegraft.harness.report.remarks import HARNESS_RUN
from telegraft.harness.report.violations import (
    FAILED_RESTART,
    LOST_WRITE,
    TWO_LEADERS,
    InvalidHistory,
    Loss,
    OtherViolation,
    Violation,
    ViolationText,
    violation_of,
)
from telegraft.harness.run.checker_process import HistoryCheck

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


def workload_violation(text: str, anomaly: str, check: HistoryCheck) -> Violation:
    """Return the violation behind a text. If the history has none, its ``check`` may hold the evidence of this one."""
    violation = violation_of(text, anomaly)
    if check.verdict == "invalid" or check.anomaly != anomaly:
        return violation
    update = {"evidence": check.evidence, "faults": check.active_faults, "fault_context": check.fault_context}
    return violation.model_copy(update=update)


def class_of(proof: Violation, check: HistoryCheck) -> str:
    if isinstance(proof, InvalidHistory):
        return check.anomaly or UNCLASSIFIED
    return proof.anomaly if proof.anomaly == check.anomaly else proof.violation_class


def reason_of(violations: Sequence[Violation]) -> str:
    first = violations[0]
    if isinstance(first, Loss):  # it describes the history's violation, whose proof follows it
        return f"{first.sentence(HARNESS_RUN)}: {violations[1].sentence(HARNESS_RUN)}"
    if first.anomaly == TWO_LEADERS:
        terms = [violation.sentence(HARNESS_RUN) for violation in violations if violation.anomaly == TWO_LEADERS]
        return f"election safety is violated: {'; '.join(terms)}"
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

    edits = {name: value for name, value in extras.items() if value != keys.get(name)}
    if isinstance(lost := edits.get("lost"), str):
        violations = _with_loss(violations, lost)
    if isinstance(restarts := edits.get("failed_restarts"), list):
        violations = [
            violation for violation in violations if violation.sentence(HARNESS_RUN) not in keys["failed_restarts"]
        ]
        violations += [violation_of(str(text), FAILED_RESTART) for text in restarts]
    if isinstance(core := edits.get("core"), list):
        violations = [
            violation.model_copy(update={"operations": core}) if isinstance(violation, InvalidHistory) else violation
            for violation in violations
        ]

    texts = {name: text for name, text in edits.items() if isinstance(text, str)}
    if violations and not texts.keys() & {"reason", "anomaly"}:
        return violations
    anomaly = texts.get("anomaly", keys["anomaly"]) or texts.get("class", "")
    return _reworded(violations, anomaly, texts.get("reason", keys["reason"]))


def _with_loss(violations: Sequence[Violation], text: str) -> list[Violation]:
    """Replace, remove or add the description of the lost writes. One that is added does not lead the verdict."""
    others = [violation for violation in violations if not isinstance(violation, Loss)]
    if not text:
        return others
    loss = Loss(anomaly=LOST_WRITE, detail=text)
    return [loss, *others] if violations and isinstance(violations[0], Loss) else [*others, loss]


def _reworded(violations: Sequence[Violation], anomaly: str, reason: str) -> list[Violation]:
    """Give the proof another anomaly and reason, and let it lead the verdict."""
    proof = proof_in(violations)
    others = [violation for violation in violations if violation is not proof]
    if isinstance(proof, InvalidHistory):
        update = {"anomaly": anomaly, "reason": reason, "brief": reason, "details": ""}
        return [proof.model_copy(update=update), *others]
    return [OtherViolation(anomaly=anomaly, detail=reason), *others]
