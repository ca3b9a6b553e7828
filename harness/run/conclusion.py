"""Collects the findings of a run that has ended: what it has measured itself, and what its checks yield."""

from collections.abc import Iterable, Sequence
from typing import Any

from telegraft.harness.checks.check import Check
from telegraft.harness.checks.nodes.disks import power_losses
from telegraft.harness.faults.families.kill import PowerCut
from telegraft.harness.faults.ledger import Causes, Entry
from telegraft.harness.run.fault_phase import required_faults
from telegraft.harness.run.state import RunState
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.findings import Explanation, Finding, Findings, NotReached, Stall
from telegraft.harness.verdict.merge import explained, merge, of_kind
from telegraft.harness.verdict.warnings import AboutHistory


def collect(
    run: RunState,
    checks: Sequence[Check[Any, Any]],
    history: HistoryCheck,
    *,
    scripted_families: Sequence[str],
    rate: dict[str, Any],
) -> Findings:
    found = [*_of_run(run, history), *(finding for check in checks for finding in check.judge(history))]

    ledger = run.recorder.ledger
    unreached = _unreached(ledger.entries, of_kind(NotReached, found))
    outcomes = ledger.outcomes(unreached)
    requested = dict.fromkeys((*scripted_families, *run.params.faults), 0)
    had_time = run.nemesis is not None and run.course.faults_end != "time-limit" and not run.is_interrupted
    measured = Findings(
        history_check=history,
        operations=run.recorder.tallies,
        uncounted=run.recorder.uncounted,
        leader_changes=run.observer.leader_changes,
        leader_problem=run.observer.leader_problem if run.recorder.tallies else "",
        faults=requested | {name: sum(row.values()) for name, row in outcomes.items()},
        fault_outcomes=outcomes,
        untested=ledger.untested(unreached),
        unreached=unreached,
        faults_required=required_faults(run, had_time=had_time),
        faults_not_tried=_faults_not_tried(run),
        updates_until_healed=ledger.updates_until_healed,
        crashes=run.crashes,
        kills_s=run.kills_s,
        power_losses=power_losses(run),
        interrupted=run.is_interrupted,
        obstacle=run.progress.obstacle,
        has_ended_early=run.course.has_ended_early,
        machine=run.machine.record(),
        rate=rate,
    )

    decided = merge(measured, found)
    explanations = [explanation for check in checks for explanation in check.explain(decided)]
    if late := [finding for finding in explanations if not isinstance(finding, Explanation.__value__)]:
        raise TypeError(f"only `judge` may yield {late[0]!r}, since `explain` cannot change the verdict")
    return explained(decided, explanations)


def _of_run(run: RunState, history: HistoryCheck) -> Iterable[Finding]:
    yield from run.supervisor.doubts
    yield from run.observer.split_terms
    if run.course.liveness:
        yield Stall(run.course.liveness)
    yield from (AboutHistory(detail=text) for text in history.warnings)


def _unreached(faults: Iterable[Entry], found: Sequence[NotReached]) -> Causes:
    """Return the worst cause for each fault that took effect, but missed its subject."""
    causes = {}
    for fault in faults:
        candidates = [finding.cause for finding in found if finding.fault is fault]
        if fault.took_effect and candidates:
            causes[fault] = max(candidates, key=lambda cause: (bool(cause.doubt), not cause.is_harmless))
    return causes


def _faults_not_tried(run: RunState) -> list[str]:
    params = run.params
    if params.planned_s is None:  # a scripted scenario has its own faults
        return []
    tried = {*params.faults, *params.actions}
    if params.lose_unsynced and params.kills_nodes:
        tried.add(PowerCut.name)
    return [name for name in run.possible_faults if name not in tried]
