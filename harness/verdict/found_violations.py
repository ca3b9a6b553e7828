"""Derives the keys of a result from the run's violations: the reason, the class, the proof and the counts."""

from collections.abc import Sequence

from linearizability.report.headline import UNCLASSIFIED
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.remarks import HARNESS_RUN
from telegraft.harness.verdict.violations import (
    InvalidHistory,
    Loss,
    OtherViolation,
    TwoLeaders,
    Violation,
)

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


def class_of(proof: Violation, check: HistoryCheck) -> str:
    if isinstance(proof, InvalidHistory):
        return check.anomaly or UNCLASSIFIED
    return proof.violation_class


def reason_of(violations: Sequence[Violation]) -> str:
    first = violations[0]
    if isinstance(first, Loss):  # it describes the history's violation, whose proof follows it
        return f"{first.sentence(HARNESS_RUN)}: {violations[1].sentence(HARNESS_RUN)}"
    if isinstance(first, TwoLeaders):
        terms = [violation.sentence(HARNESS_RUN) for violation in violations if isinstance(violation, TwoLeaders)]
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
