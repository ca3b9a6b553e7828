"""Has the steps of a run checked against the model that ``protocol`` names, and adds the outcome to the findings."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import msgspec

from harness.cluster.log_timestamps import Growth
from harness.cluster.step_log import FILE, Gap, StepLog
from harness.report.doubts import DataFileOfOtherRun, DataFileShared, StepsUndecided
from harness.report.remarks import Doubt
from harness.report.result import IMPOSSIBLE_STEP
from harness.report.result_keys import ProtocolOutcome, ShownStep
from harness.run.checker_process import HistoryCheck, run_checker
from harness.run.verdict import Findings
from harness.systems.cluster import SystemCluster
from harness.systems.service.node_program import number_in_tier
from harness.systems.system import Site
from impl.runtime.supervisor import TimeLimit

BUFFERED = f"{FILE} grew in blocks, as with a buffer, which delays and loses lines. Flush each line at once"


class StepRequest(msgspec.Struct):
    """What the checker's process is told. ``identities`` has the values by which a log may name each node."""

    model: bytes  # paths need not be UTF-8
    log: bytes
    history: bytes
    lines: Growth
    gaps: list[Gap]
    labels: dict[int, str]
    identities: dict[int, list[int | str]]


class StepCheck(HistoryCheck):
    """Its answer. The further fields are those of ``ProtocolOutcome``."""

    steps: int = 0
    line: int | None = None
    last_steps: list[dict[str, Any]] = msgspec.field(default_factory=list)
    details: list[str] = msgspec.field(default_factory=list)


async def check_steps(
    model: Path, log: StepLog, cluster: SystemCluster, history: Path, deadline_s: float, move_on_after: TimeLimit
) -> StepCheck:
    """Check the log of a cluster that has stopped."""
    if damage := log.finish():
        advice = 'Each node must only append to $steps, as with the mode "a", O_APPEND or >>'
        return StepCheck("unknown", f"{FILE} was {damage}. {advice}")

    labels = {number: node.label for number, node in cluster.nodes.items()}
    identities = identities_of([cluster.all_sites[number] for number, node in cluster.nodes.items() if node.step_log])
    request = StepRequest(bytes(model), bytes(log.path), bytes(history), log.lines, log.gaps, labels, identities)
    arguments = ["harness.systems.step_checker_process"]
    check = await run_checker(arguments, StepCheck, deadline_s, move_on_after, msgspec.json.encode(request))
    if not log.seems_buffered:
        return check
    if check.verdict == "invalid":
        return StepCheck("unknown", f"{BUFFERED}. That may explain the step {check.reason}", steps=check.steps)
    check.warnings = [*check.warnings, BUFFERED]
    return check


def identities_of(writers: Sequence[Site]) -> dict[int, list[int | str]]:
    """Return ``$name``, ``$address`` and ``$id``. Each tier counts from 1, so among several an ``$id`` names nobody."""
    identities: dict[int, list[int | str]] = {site.node: [site.host_name, site.advertise_host] for site in writers}
    if len(set(map(number_in_tier, writers))) == len(writers):
        for site in writers:
            identities[site.node].append(number_in_tier(site))
    return identities


def add_to_findings(check: StepCheck, findings: Findings, set_up_doubts: Sequence[Doubt]) -> ProtocolOutcome:
    """Let the check count toward the run's verdict, and return its key of verdict.json."""
    has_foreign_data = any(isinstance(doubt, DataFileShared | DataFileOfOtherRun) for doubt in set_up_doubts)
    if check.verdict == "invalid" and has_foreign_data:
        check = msgspec.structs.replace(
            check, verdict="unknown", reason=f"the set-up may explain the step {check.reason}"
        )

    if check.verdict == "valid":
        findings.also_covered = check.reason
    elif check.verdict == "unknown":
        findings.add_doubts([StepsUndecided(detail="\n  ".join([check.reason, *check.evidence]))])
    else:
        findings.workload_violations[IMPOSSIBLE_STEP] = check.reason
        if findings.history_check.verdict != "invalid":
            findings.history_check = msgspec.structs.replace(
                findings.history_check,
                evidence=check.evidence,
                active_faults=check.active_faults,
                fault_context=check.fault_context,
            )
    return ProtocolOutcome(
        verdict=check.verdict,
        reason=check.reason,
        steps=check.steps,
        line=check.line,
        last_steps=[ShownStep.model_validate(step) for step in check.last_steps],
        details=check.details,
    )
