"""Turns the findings of a run into one verdict: ``valid``, ``invalid`` or ``unknown``.

A violation makes the run ``invalid``, whatever else went wrong. Any doubt makes it ``unknown``: an unfinished check, a
crash, a fault that could not be healed, no progress afterwards, a named or scheduled fault family that was not tested,
or a failed *sanity row*. That is an event which the run must have seen a minimum number of times, whatever its length.

One doubt often causes others, so ``reason`` names only the first; ``doubts`` in verdict.json lists them all.
``history_verdict`` is the verdict on the history alone, the same as that of ``telegraft check``.
"""

import math
from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Any

import msgspec

from linearizability.report.headline import during
from telegraft.harness.faults.cluster_schedule import LEADER_FAMILIES
from telegraft.harness.faults.family import group_sizes
from telegraft.harness.faults.outage import is_outage
from telegraft.harness.faults.schedule import draw_schedule
from telegraft.harness.message import as_message
from telegraft.harness.params.base import Params
from telegraft.harness.verdict import doubts
from telegraft.harness.verdict.doubts import NodeCrashed
from telegraft.harness.verdict.findings import Findings, SanityRow, success_row
from telegraft.harness.verdict.found_violations import class_of, counts_of, history_violation, proof_in, reason_of
from telegraft.harness.verdict.hints import FaultsLeftOut, FurtherSearch, RunLonger, TryAgain
from telegraft.harness.verdict.remarks import HARNESS_RUN, Command, Doubt, Remark
from telegraft.harness.verdict.result import Result
from telegraft.harness.verdict.result_keys import (
    CheckedCounts,
    CommonKeys,
    Example,
    Keys,
    Machine,
    OperationCounts,
    Outline,
    Rate,
    Requirement,
    SystemKeys,
    VerdictName,
)
from telegraft.harness.verdict.violations import FailedRestart, Violation, ranked
from telegraft.harness.workloads.recorder import Tally

MIN_SUCCEEDED = 200
"""Enough successful operations for every demo client to have used each operation type."""

MIN_UPDATES = 10
"""The faults wait for this many. No more are required until they have healed, since a system may be unavailable."""

NODE_ERRORS = (NodeCrashed, doubts.NodeUnusable, doubts.FaultNotHealed, doubts.SetUpIncomplete)
"""The doubts that only pass on an error. Several phases may meet the same one, as when a crash prevents a start."""


def sanity_rows(params: Params, findings: Findings) -> list[SanityRow]:
    """Return the events that the run must observe to be ``valid``, each with its required and observed count."""
    tallies = findings.operations
    succeeded = sum(tally.ok for tally in tallies.values()) - sum(findings.uncounted.values())
    advice = RunLonger() if succeeded else ""
    needed = params.needed(MIN_SUCCEEDED)
    rows = [] if params.may_be_short else [SanityRow("operations that succeeded", needed, succeeded, advice)]
    if params.faults:
        name = "updates that succeeded before the last fault healed"
        rows.append(SanityRow(name, params.needed(MIN_UPDATES), findings.updates_until_healed))
    for kind in params.kinds:
        tally = tallies.get(kind, Tally())
        rows.append(success_row(kind, tally.ok - tally.rejected - findings.uncounted.get(kind, 0)))
    rows += findings.workload_rows
    if params.faults:
        tested = sum(findings.count(name, "tested") for name in findings.faults)
        rows.append(SanityRow("faults that were tested", 1, tested, missed_faults(findings) or ""))
    if params.faults and params.lose_unsynced:
        tested = sum(findings.count(name, "tested") for name in params.faults if params.families[name].kills)
        rows.append(SanityRow("power losses that were tested", 1, tested, TryAgain()))
    if params.schedule:
        # A run that ended early has not chosen the victims of its outages, and there may be none.
        certain = [plan for plan in params.schedule if not is_outage(plan) or plan.callers != "all"]
        planned = Counter(plan.family for plan in params.schedule)  # one plan of an action may stand for many calls
        started = sum(min(count, planned[name]) for name, count in findings.faults.items())
        rows.append(SanityRow("scheduled faults that started", len(certain), started))
    only_restarts = bool(params.image_faults)  # their kills make a member catch up, whichever node leads
    if params.expects_leader_changes and not only_restarts and _deposes_leader(params):
        rows.append(SanityRow("leader changes", 1, findings.leader_changes, findings.leader_problem or TryAgain()))
    return rows


def _deposes_leader(params: Params) -> bool:
    """Return whether the schedule has a fault after which another node must lead.

    Faults that the user has made shorter than a failover, or limited to some ports, need not have that effect.
    """
    is_chosen = params.schedule is not None or params.fault_duration_s is not None
    minority = group_sizes(params.nodes)["minority"]
    for plan in draw_schedule(params).faults:
        hits_leader = plan.family in LEADER_FAMILIES and plan.aim == "leader"
        leaves_quorum = plan.count <= minority
        is_too_short = is_chosen and plan.duration_ms < params.quorum_fault_s[0] * 1000
        spares_ports = bool(params.fault_ports) and plan.family == "partition"
        if hits_leader and leaves_quorum and not is_too_short and not spares_ports:
            return True
    return False


def decide(findings: Findings, rows: Sequence[SanityRow], command: Command = HARNESS_RUN) -> tuple[VerdictName, str]:
    """Return the verdict and its reason."""
    history_check = findings.history_check
    if violations := violations_in(findings):
        return "invalid", reason_of(violations)
    if found := doubts_about(findings, rows):
        return "unknown", found[0].sentence(command)
    gaps = [missed_faults(findings), *(hint for hint in findings.hints if isinstance(hint, FaultsLeftOut))]
    covered = [history_check.reason, *findings.also_covered]
    return "valid", "; ".join(filter(None, [*covered, *(gap.sentence(command) for gap in gaps if gap)]))


def missed_faults(findings: Findings) -> doubts.FaultsMissed | None:
    """Describe the requested fault families of which no fault was tested, if there are any."""
    missed = findings.faults_missed
    if not missed:
        return None
    unreached = {name: causes[0].reason for name in missed if (causes := findings.unreached_of(name))}
    fired = [name for name in missed if findings.faults[name] and name not in unreached]
    return doubts.FaultsMissed(
        not_fired=[name for name in missed if not findings.faults[name]],
        ineffective=[name for name in fired if not findings.count(name, "untested")],
        untested=[name for name in fired if findings.count(name, "untested")],
        unreached=unreached,
        has_workload_begun=bool(findings.operations),
        has_notes=bool(findings.fault_notes),
    )


def doubts_about(findings: Findings, rows: Sequence[SanityRow]) -> list[Doubt]:
    """Return every reason why the run cannot be ``valid``, with likely root causes first."""
    found: list[Doubt] = [doubts.Interrupted(obstacle=findings.obstacle)] if findings.interrupted else []
    unreached = dict.fromkeys(cause.doubt for cause in findings.unreached.values())
    found += [doubts.ServerNotReached(detail=text) for text in unreached if text]
    observed = [*findings.crashes, *findings.doubts]
    observed.sort(key=lambda doubt: not isinstance(doubt, doubts.AllNodesExited))
    for doubt in observed:
        if not any(_repeats(doubt, earlier) for earlier in found):
            found.append(doubt)
    found.sort(key=lambda doubt: not isinstance(doubt, doubts.NotRecorded))  # a full disk also makes nodes crash
    if findings.liveness:
        found.append(doubts.NoProgress(detail=findings.liveness))
    if findings.history_check.verdict == "unknown":
        found.append(doubts.HistoryUndecided(detail=findings.history_check.message))
    if found and findings.has_ended_early:  # which explains all that it has not seen
        return found
    families = {fault.family for fault in findings.unreached}
    excused = {name for name in families if all(cause.is_harmless for cause in findings.unreached_of(name))}
    required = set(findings.faults_required) - excused
    if required.intersection(findings.faults_missed) and (missed := missed_faults(findings)):
        found.append(missed)
    return found + [row.doubt for row in rows if not row.ok]


def _repeats(doubt: Doubt, earlier: Doubt) -> bool:
    if isinstance(doubt, NODE_ERRORS) and isinstance(earlier, NODE_ERRORS):
        return doubt.detail == earlier.detail
    return doubt == earlier


def violations_in(findings: Findings) -> list[Violation]:
    """Return the run's violations, beginning with the one that leads its verdict."""
    if findings.history_check.verdict == "invalid":
        return ranked([history_violation(findings.history_check), *findings.violations])
    return ranked(findings.violations)


def _without_untested(findings: Findings) -> Findings:
    """Count every fault that reached its nodes as tested, since a violation may be why updates could not be read."""
    outcomes = {}
    notes = []
    for family, row in findings.fault_outcomes.items():
        unreached = findings.unreached_of(family)
        outcomes[family] = row | {
            "tested": row["tested"] + row["untested"] - len(unreached),
            "untested": len(unreached),
        }
        notes += [f"{family} (untested: {cause.reason})" for cause in dict.fromkeys(unreached)]
    return msgspec.structs.replace(findings, fault_outcomes=outcomes, untested=notes)


def result_of(
    params: Params,
    findings: Findings,
    command: Command = HARNESS_RUN,
    *,
    run_dir: str,
    replay: str,
    duration_s: float,
) -> Result:
    """Return the result of the findings. Its advice is for ``command``."""
    rows = sanity_rows(params, findings)
    word, reason = decide(findings, rows, command)
    if word == "invalid":
        findings = _without_untested(findings)
        rows = sanity_rows(params, findings)
    found = doubts_about(findings, rows) if word == "unknown" else []
    history_check = findings.history_check
    violations = violations_in(findings)
    counts = counts_of(violations, history_check)
    proof = proof_in(violations)
    hints = [hint for hint in findings.hints if word == "valid" or not isinstance(hint, FurtherSearch)]
    missed = missed_faults(findings) if word == "valid" else None
    gaps = history_check.not_checked if history_check.verdict == "valid" else []

    common = CommonKeys(
        verdict=word,
        reason=reason,
        doubts=[doubt.sentence(command) for doubt in found],
        coded_doubts=found,
        coded_hints=[*hints, missed] if missed else hints,
        coded_violations=violations,
        violation_class=class_of(proof, history_check),
        core=history_check.core,
        sources=history_check.sources,
        evidence=proof.evidence,
        anomaly=next(iter(counts), ""),
        violations=counts,
        active_faults=proof.faults if proof.operations or proof.evidence or proof.at_s is not None else None,
        fault_context=proof.fault_context or (during(proof.faults) if proof.faults else ""),
        operations={kind: _operation_counts(tally) for kind, tally in sorted(findings.operations.items())},
        coverage={name: CheckedCounts.model_validate(row) for name, row in history_check.coverage.items()},
        faults=findings.faults,
        fault_outcomes=findings.fault_outcomes,
        faults_missed=findings.faults_missed,
        faults_not_tried=findings.faults_not_tried,
        fault_notes=[*findings.untested, *map(str, findings.fault_notes)],
        leader_changes=findings.leader_changes,
        seed=params.seed,
        shape=params.shape_record,
        bug=params.subject.bug,
        run_dir=run_dir,
        duration_s=round(duration_s, 3),
        check_s=history_check.check_s,
        history_verdict=history_check.verdict,
        history_reason=history_check.reason,
        not_checked=[*gaps, *findings.not_checked],
        progress=history_check.progress,
        liveness=str(findings.liveness),
        failed_restarts=_sentences(violation for violation in violations if isinstance(violation, FailedRestart)),
        crashes=_sentences(findings.crashes),
        problems=_sentences(findings.doubts),
        machine=Machine.model_validate(findings.machine),
        rate=Rate.model_validate(findings.rate),
        sanity=[Requirement(name=r.name, required=r.required, observed=r.observed, ok=r.ok) for r in rows],
        replay=replay,
        outlines=_outlines(word, reason, findings, found),
    )
    groups = [common, *findings.keys]
    if findings.warnings or params.loses_power:
        groups.append(SystemKeys(warnings=_sentences(findings.warnings), coded_warnings=findings.warnings))
    if history_check.guarantee or history_check.labels or (history_check.examples and violations):
        groups.append(SystemKeys(examples=[Example.model_validate(example) for example in history_check.examples]))

    result = _combined(*groups)
    if violations and _follows_power_loss(violations[0], findings):
        result.suspect_syncs()
    return result


def _sentences(remarks: Iterable[Remark]) -> list[str]:
    return [remark.sentence(HARNESS_RUN) for remark in remarks]


def _combined(*groups: Keys) -> Result:
    keys: dict[str, Any] = {}
    for group in groups:
        record = group.record_of_group()
        if repeated := keys.keys() & record.keys():
            raise ValueError(f"the key {min(repeated)!r} of the result is set twice")
        keys |= record
    return Result.model_validate(keys)


def _follows_power_loss(violation: Violation, findings: Findings) -> bool:
    """Return whether a power loss discarded something at the time of a violation, and no other crash can explain it."""
    since_s = violation.since_s or 0.0
    until_s = math.inf if violation.at_s is None else violation.at_s
    losses = [loss for loss in findings.power_losses if since_s <= loss.at_s <= until_s]
    has_other_crash = any(since_s <= at_s <= until_s for at_s in findings.kills_s)
    return any(loss.has_discarded for loss in losses) and not has_other_crash


def _outlines(word: VerdictName, reason: str, findings: Findings, found: Sequence[Doubt]) -> list[Outline]:
    """Return the parts of the texts that the summary takes apart, where the stored keys would not give them back."""
    texts = list(map(as_message, findings.outlined))
    texts += [doubt.message(HARNESS_RUN) for doubt in found if hasattr(doubt, "detail")]
    texts += map(as_message, findings.fault_notes)
    if word == "invalid":
        texts += [doubt.message(HARNESS_RUN) for doubt in (*findings.crashes, *findings.doubts)]
    outlines = [
        Outline(text=text.text, summary=text.summary, details=text.details, brief=text.brief)
        for text in dict.fromkeys(texts)
        if text.details
    ]
    if word == "valid":  # the other checks and the missed faults have their own lines
        history_check = findings.history_check
        outlines.append(Outline(text=reason, details="" if history_check.is_usual else history_check.reason))
    return outlines


def _operation_counts(tally: Tally) -> OperationCounts:
    return OperationCounts(ok=tally.ok, fail=tally.fail, unknown=tally.unknown + tally.pending, rejected=tally.rejected)
