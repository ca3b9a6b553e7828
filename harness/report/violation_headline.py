"""Builds the headline of an invalid run, for the terminal summary and the report."""

from __future__ import annotations

from harness.report.crash_findings import extent, finding_title, findings_of
from harness.report.hints import FilesLost, JobsNotArrived, ProcessingStopped, StartupNamesLost, SyncSuspected
from harness.report.remarks import Command
from harness.report.result import FAILED_RESTART, Result
from linearizability.report import headline
from linearizability.report.headline import NO_FAULT_YET, counts_sentence, split_reason


def _leads_with_loss(result: Result) -> bool:
    """Return whether writes were lost, and no other violation came first."""
    return bool(result.lost) and (result.anomaly in ("lost-write", "") or bool(fate_of_jobs(result)))


def fate_of_jobs(result: Result) -> ProcessingStopped | JobsNotArrived | None:
    """Return what happened to the missing jobs, if they are the violation that the verdict names."""
    if result.anomaly not in ("lost-write", "undercount"):
        return None
    return next((hint for hint in result.coded_hints if isinstance(hint, ProcessingStopped | JobsNotArrived)), None)


def _leads_with_crash_image(result: Result) -> bool:
    return bool(findings_of(result)) and result.history_verdict != "invalid"


def _without_control(reason: str, result: Result) -> str:
    """Remove what a reason says about a failed control, which gets a statement of its own."""
    return reason.removesuffix(f". {result.failed_control}")


def title(result: Result) -> str:
    """Return the lower-case name of the violation."""
    if _leads_with_crash_image(result):
        return finding_title(findings_of(result)[0])
    if fate := fate_of_jobs(result):
        return fate.title
    if result.anomaly == FAILED_RESTART and not result.unsynced_writes_lost:
        return "a node cannot restart after a kill"
    return headline.title("lost-write" if _leads_with_loss(result) else result.anomaly or result.violation_class)


def statements(result: Result, command: Command) -> list[str]:
    """Return sentences that summarize a violation: the short reason, the count per anomaly, and the active faults."""
    if result.crash_images and _leads_with_crash_image(result):
        return [result.reason, extent(result.crash_images)]

    reason = _without_control(result.reason, result)
    faults = result.fault_context
    if result.core:  # its operations are listed below the headline, with the details
        reason = split_reason(reason, result.violation_class)[0]
    elif not result.evidence:
        fired = ", ".join(f"{family} {times}" for family, times in result.faults.items() if times)
        faults = f"The time of the violation is not known. Faults in this run: {fired}." if fired else NO_FAULT_YET
    if _leads_with_loss(result):
        reason = result.lost
        faults = "" if result.faults_at_loss else faults  # ``lost`` names them itself
    if result.failed_control:
        faults = f"{result.failed_control}."
    sentences = [reason, *result.failed_restarts]
    if result.anomaly != FAILED_RESTART:
        is_only_jobs = fate_of_jobs(result) and len(result.violations) == 1  # the count would call them lost
        sentences += ["" if is_only_jobs else counts_sentence(result.violations), faults, result.lost]
    for outcome in (result.check, result.protocol):
        if outcome and outcome.verdict == "invalid":  # a violation in the history comes first
            sentences.append(outcome.reason)
    sentences += result.hint_sentences(command, SyncSuspected, StartupNamesLost, FilesLost)
    return list(dict.fromkeys(filter(None, sentences)))


def details(result: Result) -> str:
    """Return the detailed part of the verdict's reason, which the summary from ``statements`` leaves out."""
    if _leads_with_loss(result):
        return _without_control(result.history_reason, result)
    return split_reason(_without_control(result.reason, result), result.violation_class)[1] if result.core else ""
