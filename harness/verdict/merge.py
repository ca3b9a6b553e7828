"""Defines what a check may find, and merges the findings of all checks, whatever their order."""

from collections.abc import Collection, Sequence
from typing import NamedTuple, TypeAlias

from msgspec.structs import replace

from telegraft.harness.verdict import doubts
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.decide import Findings
from telegraft.harness.verdict.remarks import KINDS, Doubt, PossibleCause, Problem, Suspicion
from telegraft.harness.verdict.violations import Violation, ranked

NEVER_LOSSES = ("phantom", "duplicate-element", "duplicate-delivery", "overcount")
"""The anomalies that a lost write cannot cause. A stale read may be its first sign."""

UNSETTLED = ("lost-write", "undercount", "impossible-sum")
"""The anomalies that a correct, eventually consistent system shows until it has settled."""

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


class Excuse(NamedTuple):
    """A doubt that explains violations, and counts only if none remains. If it stands anyway, yield it alone too."""

    doubt: Doubt | None
    only: Collection[str] = ()  # the anomalies that it explains, if not all of the history
    never: Collection[str] = ()
    from_start: bool = False  # it would show at once, so it explains nothing that begins only after a fault
    reason: str = ""  # why the history is undecided, unless that is a mistake in the set-up

    def explains(self, check: HistoryCheck, anomaly: str = "") -> bool:
        """Return whether it explains this anomaly of an invalid ``check``, by default the one that it reports."""
        return self.covers(anomaly or check.anomaly or next(iter(check.violations), ""), check.follows_fault)

    def covers(self, anomaly: str, follows_fault: bool) -> bool:
        if self.from_start and follows_fault:
            return False
        return anomaly in self.only if self.only else anomaly not in self.never


class Comment(NamedTuple):
    """Words around the checker's reason, unless its violations are excused. See ``HistoryCheck.amended``."""

    before: str = ""
    after: str = ""
    remark: str = ""


Finding: TypeAlias = Violation | Doubt | Excuse | Suspicion | Comment


def merge(findings: Findings, found: Sequence[Finding]) -> Findings:
    """Return the run's own ``findings`` with what its checks have ``found``."""
    excuses = [excuse for excuse in found if isinstance(excuse, Excuse)]
    history, used = _without_excused(findings.history_check, excuses)
    if not used:
        comments = [comment for comment in found if isinstance(comment, Comment)]
        for comment in sorted(comments, key=lambda comment: (comment.remark, comment)):
            history = history.amended(*comment)

    remarks = [*found, *findings.warnings, *(excuse.doubt for excuse in used)]
    if findings.history_check.verdict != "invalid" or any(not excuse.reason for excuse in used):
        remarks = [remark for remark in remarks if not isinstance(remark, PossibleCause)]

    violations: dict[str, Violation] = {}  # the first of each anomaly
    for violation in ranked(violation for violation in found if isinstance(violation, Violation)):
        if any(excuse.only and excuse.covers(violation.anomaly, violation.follows_fault) for excuse in excuses):
            remarks.append(violation.undecided())
        else:
            violations.setdefault(violation.anomaly, violation)

    new_doubts: list[Doubt] = []
    for remark in remarks:
        if isinstance(remark, Doubt) and remark not in new_doubts:
            new_doubts.append(remark)
    return replace(
        findings,
        history_check=history,
        violations=[*findings.violations, *violations.values()],
        doubts=sorted([*findings.doubts, *new_doubts], key=_rank),
        warnings=sorted((w for w in remarks if isinstance(w, Suspicion)), key=lambda w: list(KINDS).index(w.code)),
    )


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
