"""Recovers what earlier releases stored only inside sentences. No other module may parse a sentence of ours.

The wording of those releases can no longer change, so the patterns here never have to follow today's.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

from telegraft.harness.report.hints import JobsNotArrived, ProcessingStopped
from telegraft.harness.report.remarks import HARNESS_RUN
from telegraft.harness.report.result_keys import CrashFinding, Outline
from telegraft.harness.report.violations import (
    FAILED_RESTART,
    LOST_WRITE,
    NOT_DETERMINISTIC,
    FailedCheck,
    FailedRestart,
    ImpossibleStep,
    InvalidHistory,
    Loss,
    MissingJobs,
    OtherViolation,
    ReplicasDiffer,
    Violation,
    ranked,
)

if TYPE_CHECKING:
    from telegraft.harness.report.result import Result

_QUOTED_OR_PERIOD = re.compile(r"""(?<!\w)'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*"|(?<!\.)(\. )(?=[A-Z]|#\d)""")
_LOG_INTRODUCTION = re.compile(r"(; [^;:]*)?:$")
_ALL_LINEARIZABLE = re.compile(r"all [\d,]+ operations( that did not fail \(of [\d,]+\))? could have run one at a time")
_HISTORY_GAP = re.compile(r"\(not checked: ([^()]+)\)")
_KEY_OF_CALL = re.compile(r" of key (.+?), from [\d.]+ ")
_JOBS_LATE = re.compile(r"(\. )?The missing jobs had not arrived.*")
_REPETITIONS = re.compile(r" \([\d,]+ times\)$")
_SIZES = re.compile(r" \([^()]* before, [^()]* after\)")
_FAILED_RESTART = re.compile(
    r"(?P<name>.+?) cannot (?P<cannot>.+?) after (kill -9|a power loss: (?P<lost>.+?))\. Its error: (?P<error>.*)"
)
_NUMBER = re.compile(r"(?<!status )(?<!code )\b\d+([.,]\d+)*")


def upgrade(result: Result) -> None:
    """Fill in the keys that the release which wrote this result did not have."""
    if "history_reason" not in result.model_fields_set:  # 0.7.0 and earlier
        _recover_loss(result)
    if "not_checked" not in result.model_fields_set:
        result.not_checked = list(_gaps(result))
    result.outlines = list(_outlines(result))


def violations(result: Result) -> list[Violation]:
    """Return the violations of an invalid run of 0.9.0 or earlier, and fill in the keys of its crash findings."""
    findings = result.crash_images.findings if result.crash_images else []
    for finding in findings:
        _recover_finding(finding)

    found = [*_history_violations(result), *_failed_commands(result)]
    found += [finding.violation for finding in findings[:1]]
    found += map(_failed_restart, result.failed_restarts)
    failed_commands = [outcome.reason for outcome in (result.check, result.protocol) if outcome]
    is_known = bool(found) and result.reason in (*failed_commands, *result.failed_restarts)
    if not (is_known or findings or any(isinstance(violation, InvalidHistory) for violation in found)):
        anomaly = result.anomaly or result.violation_class
        kind = ReplicasDiffer if anomaly == NOT_DETERMINISTIC else OtherViolation
        return [kind(anomaly=anomaly, detail=result.reason), *found]
    return ranked(found)


def _history_violations(result: Result) -> Iterator[Violation]:
    if result.history_verdict != "invalid" and not (result.core or result.lost):
        return

    fates = [hint for hint in result.coded_hints if isinstance(hint, ProcessingStopped | JobsNotArrived)]
    is_about_jobs = bool(fates) and result.anomaly in (LOST_WRITE, "undercount")
    is_loss_first = is_about_jobs or (bool(result.lost) and result.anomaly in (LOST_WRITE, ""))
    if is_about_jobs:
        has_stopped = isinstance(fates[0], ProcessingStopped)
        detail = result.lost.partition(" are gone too: ")[2] if has_stopped else _JOBS_LATE.sub("", result.lost)
        yield MissingJobs(anomaly=result.anomaly, fate=fates[0], detail=detail, faults=result.faults_at_loss)
    elif result.lost:
        yield Loss(anomaly=LOST_WRITE, detail=result.lost, faults=result.faults_at_loss, is_first=is_loss_first)

    reason = (result.history_reason if is_loss_first else result.reason).removesuffix(f". {result.failed_control}")
    text = reason
    if not is_loss_first and reason.startswith(f"{result.violation_class} in "):
        text = reason.removeprefix(f"{result.violation_class} ")
    brief, details = _split(text)
    keys = {found[1] if (found := _KEY_OF_CALL.search(line)) else "" for line in result.contradiction}
    yield InvalidHistory(
        anomaly=result.anomaly or result.violation_class,
        operations=result.core,
        key=keys.pop() if len(keys) == 1 else "",
        reason=reason,
        brief=brief,
        details=details,
    )


def _failed_commands(result: Result) -> Iterator[Violation]:
    if (check := result.check) and check.verdict == "invalid":
        yield FailedCheck(detail=check.reason, at_s=None if check.failed_ns is None else check.failed_ns / 1e9)
    if (protocol := result.protocol) and protocol.verdict == "invalid":
        at_s = max((step.span_ns[1] / 1e9 for step in protocol.last_steps if step.span_ns), default=0)
        yield ImpossibleStep(detail=protocol.reason, at_s=at_s)


def _failed_restart(text: str) -> Violation:
    if found := _FAILED_RESTART.fullmatch(text):
        return FailedRestart.model_validate(found.groupdict(""))
    return OtherViolation(anomaly=FAILED_RESTART, detail=text)


def _recover_finding(finding: CrashFinding) -> None:
    finding.last_call = _REPETITIONS.sub("", finding.calls[-1]) if finding.calls else ""
    finding.lost_files = finding.lost.split("; ") if finding.lost else []
    finding.lost_summary = _SIZES.sub("", finding.lost)
    finding.error = finding.reason.partition(". Its error: ")[2]


def missed_faults(notes: Iterable[str]) -> int:
    """Count the missed faults of a run without ``fault_outcomes``."""
    return sum("(missed: " in note for note in notes)


def kind_of_reason(reason: str) -> str:
    """Return what the reasons of a campaign's unknown seeds have in common, if they have the same cause."""
    return _NUMBER.sub("0", reason)


def _split(text: str) -> tuple[str, str]:
    """Split a text at the first period that ends a sentence outside quotes."""
    stop = next((found for found in _QUOTED_OR_PERIOD.finditer(text) if found[1]), None)
    return (text, "") if stop is None else (text[: stop.start()], text[stop.end() :])


def first_sentence(text: str) -> tuple[str, str]:
    """Split a text after its first sentence. The clause that introduces a quoted log goes with that log."""
    line, newline, quoted = text.partition("\n")
    first, rest = _split(line)
    if quoted and not rest and first.endswith(":") and "; " in first:
        first, _, rest = first.rpartition("; ")
    return first.removesuffix(":"), f"{rest}{newline}{quoted}" if rest else quoted


def _recover_loss(result: Result) -> None:
    if result.lost:
        result.history_reason = result.reason.removeprefix(f"{result.lost}: ")
        clauses = (result.lost.partition(clause)[2] for clause in (", during: ", ", before: "))
        result.faults_at_loss = list(filter(None, clauses))


def _gaps(result: Result) -> Iterator[str]:
    if result.history_verdict == "valid":
        yield from _HISTORY_GAP.findall(result.history_reason or result.reason)
    if result.check and result.check.verdict == "valid":
        yield from result.check.not_checked


def _outlines(result: Result) -> Iterator[Outline]:
    if result.verdict == "valid" and result.reason.startswith(result.history_reason):
        reason = result.history_reason or result.reason
        usual = (f"{result.guarantee} holds", f"no violation of {result.guarantee}")
        is_usual = _ALL_LINEARIZABLE.match(reason) or (result.guarantee and reason.startswith(usual))
        yield Outline(text=result.reason, details="" if is_usual else reason)

    # A doubt without free text knows its parts from its code.
    doubts = [doubt.sentence(HARNESS_RUN) for doubt in result.coded_doubts if hasattr(doubt, "detail")]
    if result.verdict == "unknown" and not result.coded_doubts:
        doubts = [result.reason, *result.doubts]
    for text in doubts:
        is_in_reason = not result.coded_doubts and result.reason.endswith(text)
        yield _outline(text, is_listed=not is_in_reason)

    others = [*result.crashes, *result.problems] if result.verdict == "invalid" else []
    others += [note for note in result.fault_notes if "\n" in note]
    others += [result.adapter.headline] if result.adapter else []
    yield from map(_outline, others)


def _outline(text: str, *, is_listed: bool = True) -> Outline:
    summary, details = first_sentence(text)
    line, _, quoted = text.partition("\n")
    brief = _LOG_INTRODUCTION.sub("", line) if quoted else line
    return Outline(text=text, summary=summary, details=details, brief=brief if is_listed else "")
