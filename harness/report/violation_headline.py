"""Builds the headline of an invalid run, for the terminal summary and the report."""

from __future__ import annotations

import re

from harness.report.crash_findings import (
    POWER_LOSS_NOT_TRIED,
    crash_moment,
    crash_place,
    extent,
    finding_title,
    findings_of,
    lost_files,
)
from harness.report.hints import FilesLost, JobsNotArrived, ProcessingStopped, StartupNamesLost, SyncSuspected
from harness.report.remarks import Command
from harness.report.result import FAILED_CHECK, FAILED_RESTART, Result
from linearizability.report import headline
from linearizability.report.formatting import NS_PER_S
from linearizability.report.headline import NO_FAULT_YET, counts_sentence, split_reason

OPERATIONS_NAMED = 4

_KEY_OF_CALL = re.compile(r" of key (.+?), from [\d.]+ ")
"""Finds the key in a line of ``contradiction``."""


def first_sentence(text: str) -> tuple[str, str]:
    """Split a text after its first sentence. The clause that introduces a quoted log goes with that log."""
    line, newline, quoted = text.partition("\n")
    first, rest = split_reason(line, None)
    if quoted and not rest and first.endswith(":") and "; " in first:
        first, _, rest = first.rpartition("; ")
    return first.removesuffix(":"), f"{rest}{newline}{quoted}" if rest else quoted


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


def name(result: Result) -> str:
    """Return ``title`` without any remark on it."""
    return first_sentence(title(result))[0]


def names_operations(result: Result) -> bool:
    """Return whether ``place`` lists all operations that prove the violation."""
    return 0 < len(result.core) <= OPERATIONS_NAMED and not _leads_with_loss(result)


def place(result: Result) -> str:
    """Return where the violation is, as in "in operations #3 and #7 of key a", or "" if only its reason says so."""
    if _leads_with_crash_image(result) or _leads_with_loss(result) or not result.core:
        return ""

    *others, last = (f"#{index}" for index in result.core)
    if not others:
        operations = f"operation {last}"
    elif names_operations(result):
        operations = f"operations {', '.join(others)} and {last}"
    else:
        operations = f"{len(result.core):,} operations from #{min(result.core)} to #{max(result.core)}"
    keys = {found[1] if (found := _KEY_OF_CALL.search(line)) else "" for line in result.contradiction}
    key = keys.pop() if len(keys) == 1 else ""
    return f"in {operations} of key {key}" if key else f"in {operations}"


def opening(result: Result, command: Command) -> list[str]:
    """Return one sentence that names the violation and says where it is, and then the rest of ``statements``."""
    name, remark = first_sentence(title(result))
    reason, *others = statements(result, command) or [""]
    if _leads_with_crash_image(result):
        finding = findings_of(result)[0]
        lead = f"{name}: {lost_files(finding)}" if finding.lost else f"{name} {crash_place(finding)}"
        damage = reason.removeprefix(f"after {crash_moment(finding)}, ")
        return [lead, damage, *(text.removesuffix(f" {POWER_LOSS_NOT_TRIED}") for text in others)]  # as the scope says

    if where := place(result):
        if name == headline.title(headline.UNCLASSIFIED):  # which would not say what happened
            first, rest = first_sentence(reason)
            return list(filter(None, [f"{first} ({where})", rest, remark, *others]))
        return list(filter(None, [f"{name} {where}", reason, remark, *others]))

    first, rest = first_sentence(reason)
    if result.anomaly == FAILED_CHECK and result.check and result.check.failed_ns is not None:
        name += f" at {result.check.failed_ns / NS_PER_S:.1f} s"
    if first.startswith(name) or reason in result.failed_restarts:  # it names the violation itself
        lead = first
    elif first.startswith("The "):  # a hint, which is a sentence by itself elsewhere
        lead = f"{name}: the {first.removeprefix('The ')}"
    elif first.startswith("in "):
        lead = f"{name} {first}"
    else:
        lead = f"{name}: {first}" if first else name
    return list(filter(None, [lead, rest, remark, *others]))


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
        is_single = sum(result.violations.values()) == 1  # the title says as much
        counts = "" if is_only_jobs or is_single else counts_sentence(result.violations)
        sentences += [counts, faults, result.lost]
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
