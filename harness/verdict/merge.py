"""Merges the findings of all checks, whatever their order."""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from telegraft.harness.message import joined
from telegraft.harness.verdict import doubts
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.findings import (
    Comment,
    Covered,
    Excuse,
    FaultNote,
    Finding,
    Findings,
    NotChecked,
    Outlined,
    SanityRow,
    Stall,
    StallNote,
)
from telegraft.harness.verdict.remarks import KINDS, Doubt, Hint, PossibleCause, Problem, Suspicion
from telegraft.harness.verdict.result_keys import Keys
from telegraft.harness.verdict.violations import CrashImage, Loss, Violation

RANKS: Sequence[type[Doubt]] = (
    doubts.ReplyBeyondLimit,
    doubts.ExtraAnswer,
    doubts.ErrorTakenForNull,
    doubts.ValueWrapped,
    doubts.KeyIgnored,
    doubts.AmountIgnored,
    doubts.NewKeyHasValue,
    doubts.HostIgnored,
    doubts.HealthCheckDeletes,
    doubts.DataFileOfOtherRun,
    doubts.DataFileShared,
    doubts.OldDataPossible,
    doubts.SocketShared,
    doubts.NodeCrashed,
    doubts.ReadsPaged,
    Problem,  # stands for the others of the run's own phases, which keep the order in which they occurred
    doubts.DataRemoved,
    doubts.NotCaughtUp,
    doubts.ActionNeverSucceeded,
    doubts.OnlyErrorResponses,  # such a load may never make the application use a tier
    doubts.TiersUnused,
    doubts.AllNodesLead,
    doubts.ProxiesBypassed,
    doubts.FilesUnwatched,
    doubts.NeverSucceeded,
    doubts.MostCallsFailed,
    doubts.NothingDoubled,
    doubts.RequestsNotCopied,
    doubts.CheckUndecided,
    doubts.DigestUndecided,
    doubts.DigestUnchanged,
    doubts.StepsUndecided,
    doubts.ImagesUndecided,
    doubts.ImagesLeft,
    doubts.StartErrorsLeft,
    doubts.DiskNotTracked,  # if the node's directory has no data, the doubts above say why
    doubts.StillCatchingUp,
    doubts.ViolationNotConfirmed,
)
"""The doubts of checks. One doubt often causes others, and the first is the verdict's reason, so causes come first."""


def of_kind[T](kind: type[T], found: Iterable[object]) -> list[T]:
    return [finding for finding in found if isinstance(finding, kind)]


def merge(findings: Findings, found: Sequence[Finding]) -> Findings:
    """Return what the run has measured, with what its checks have ``found``."""
    excuses = of_kind(Excuse, found)
    history, used = _without_excused(findings.history_check, excuses)
    if not used:
        for comment in sorted(of_kind(Comment, found), key=lambda comment: (comment.remark, comment)):
            history = history.amended(*comment)

    remarks = [*found, *(excuse.doubt for excuse in used)]
    if findings.history_check.verdict != "invalid" or any(not excuse.reason for excuse in used):
        remarks = [remark for remark in remarks if not isinstance(remark, PossibleCause)]

    violations: list[Violation] = []
    for violation in of_kind(Violation, found):
        if any(excuse.only and excuse.covers(violation.anomaly, violation.follows_fault) for excuse in excuses):
            remarks.append(violation.undecided())
        elif not isinstance(violation, Loss) and not _repeats_image(violation, violations):
            violations.append(violation)

    distinct_doubts: list[Doubt] = []
    for doubt in of_kind(Doubt, remarks):
        if doubt not in distinct_doubts:
            distinct_doubts.append(doubt)

    judged = replace(
        findings,
        history_check=history,
        violations=violations,
        doubts=sorted(distinct_doubts, key=_rank),
        liveness=joined(*(stall.text for stall in of_kind(Stall, found)), separator="; "),
        workload_rows=of_kind(SanityRow, found),
        warnings=sorted(of_kind(Suspicion, remarks), key=lambda warning: list(KINDS).index(warning.code)),
    )
    return explained(judged, found)


def explained(findings: Findings, found: Sequence[Finding]) -> Findings:
    """Add each ``Explanation`` among the ``found``. The verdict stays the same."""
    losses = of_kind(Loss, found) if findings.history_check.verdict == "invalid" else []
    sentences = [note.sentence for note in of_kind(StallNote, found)]
    return replace(
        findings,
        violations=[*findings.violations, *losses],
        liveness=joined(findings.liveness, *sentences) if findings.liveness else "",
        hints=[*findings.hints, *of_kind(Hint, found)],
        keys=[*findings.keys, *of_kind(Keys, found)],
        also_covered=[*findings.also_covered, *(covered.clause for covered in of_kind(Covered, found))],
        not_checked=[*findings.not_checked, *(gap.subject for gap in of_kind(NotChecked, found))],
        fault_notes=[*findings.fault_notes, *(note.text for note in of_kind(FaultNote, found))],
        outlined=[*findings.outlined, *(outlined.text for outlined in of_kind(Outlined, found))],
    )


def _repeats_image(violation: Violation, earlier: Iterable[Violation]) -> bool:
    """The key ``crash_images`` lists all their findings, so the first of each anomaly suffices."""
    anomalies = {image.anomaly for image in of_kind(CrashImage, earlier)}
    return isinstance(violation, CrashImage) and violation.anomaly in anomalies


def _without_excused(check: HistoryCheck, excuses: Sequence[Excuse]) -> tuple[HistoryCheck, list[Excuse]]:
    """Return the check with only its unexplained violations. If it has none left, also return what explains them."""
    if check.verdict != "invalid":
        return check, []

    def remains(candidate: HistoryCheck, anomaly: object = "") -> bool:
        return not any(excuse.explains(candidate, str(anomaly)) for excuse in excuses)

    candidates = [check, *check.others]
    shown = next((candidate for candidate in candidates if remains(candidate)), check)
    examples = [example for example in shown.examples if remains(shown, example["anomaly"])]
    if remains(shown):
        violations = {anomaly: count for anomaly, count in shown.violations.items() if remains(shown, anomaly)}
        return replace(shown, violations=violations, examples=examples), []

    used = [excuse for excuse in excuses if any(excuse.explains(candidate) for candidate in candidates)]
    if all(excuse.reason for excuse in used):
        reason = min(excuse.reason for excuse in used)
        undecided = replace(check, verdict="unknown", reason=reason, summary="", details="")
        return replace(undecided, core=[], sources=[], violations={}, examples=examples), used

    reason = f"the history has a violation, which the set-up may have caused: {check.reason}"
    return HistoryCheck("unknown", reason, check.check_s, check.operations), used


def _rank(doubt: Doubt) -> int:
    kind = type(doubt)
    return RANKS.index(kind if kind in RANKS else Problem)
