"""Has the steps of a run checked against the model that ``protocol`` names.

A violation in the history decides the verdict, whatever the log has. Each kill, power loss, exit or shutdown of a node
may have lost one line, at that moment. An impossible step is only a doubt if such a line would explain it. An empty,
damaged or overwritten log, one that was written through a buffer, and a mistake in the model are doubts too.
"""

from collections.abc import Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import msgspec

from telegraft.harness.checks.check import Explained, Found
from telegraft.harness.checks.system_check import ServiceCheck, SystemView
from telegraft.harness.cluster.log_timestamps import Growth
from telegraft.harness.cluster.step_log import FILE, MAX_BYTES, Gap, StepLog
from telegraft.harness.message import joined
from telegraft.harness.systems.clusters.system_cluster import SystemCluster
from telegraft.harness.systems.service.node_program import number_in_tier, steps_file
from telegraft.harness.systems.system import Site, System
from telegraft.harness.verdict import doubts, warnings
from telegraft.harness.verdict.checker_process import HistoryCheck, run_checker
from telegraft.harness.verdict.findings import Covered, Findings
from telegraft.harness.verdict.result_keys import ProtocolOutcome, ShownStep, SystemKeys
from telegraft.harness.verdict.violations import IMPOSSIBLE_STEP, ImpossibleStep
from telegraft.impl.runtime.processes.supervisor import TimeLimit

IN_BLOCKS = f"{FILE} grew in blocks, as with a buffer, which delays and loses lines"
FLUSH = "Flush each line at once"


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
    detail_lines: list[str] = msgspec.field(default_factory=list)


async def check_steps(
    model: Path, log: StepLog, cluster: SystemCluster, history: Path, deadline_s: float, move_on_after: TimeLimit
) -> StepCheck:
    """Check the log of a cluster that has stopped."""
    if damage := log.finish():
        advice = 'Each node must only append to $steps, as with the mode "a", O_APPEND or >>'
        return _unknown(f"{FILE} was {damage}", advice)

    labels = {number: node.label for number, node in cluster.nodes.items()}
    identities = identities_of([cluster.all_sites[number] for number, node in cluster.nodes.items() if node.step_log])
    request = StepRequest(bytes(model), bytes(log.path), bytes(history), log.lines, log.gaps, labels, identities)
    arguments = ["telegraft.harness.checks.commands.step_checker_process"]
    check = await run_checker(arguments, StepCheck, deadline_s, move_on_after, msgspec.json.encode(request))
    if log.is_cut and check.verdict != "invalid":
        cause = f"{FILE} grew beyond {MAX_BYTES // 2**20} MiB, and lost its later steps"
        return _unknown(cause, "Log fewer steps, or use a shorter run", check.steps)
    if not log.seems_buffered:
        return check
    if check.verdict == "invalid":
        return _unknown(IN_BLOCKS, f"{FLUSH}. That may explain the step {check.reason}", check.steps)
    if check.verdict == "valid":  # a lost line may be the impossible one
        return _unknown(IN_BLOCKS, FLUSH, check.steps)
    check.warnings = [*check.warnings, f"{IN_BLOCKS}. {FLUSH}"]
    return check


def _unknown(cause: str, advice: str, steps: int = 0) -> StepCheck:
    return StepCheck("unknown", f"{cause}. {advice}", steps=steps, summary=cause, details=advice)


def identities_of(writers: Sequence[Site]) -> dict[int, list[int | str]]:
    """Return ``$name``, ``$address`` and ``$id``. Each tier counts from 1, so among several an ``$id`` names nobody."""
    identities: dict[int, list[int | str]] = {site.node: [site.host_name, site.advertise_host] for site in writers}
    if len(set(map(number_in_tier, writers))) == len(writers):
        for site in writers:
            identities[site.node].append(number_in_tier(site))
    return identities


class Steps(ServiceCheck):
    def __init__(self, run: SystemView, system: System, until_end: ExitStack) -> None:
        super().__init__(run, system)
        self._result = StepCheck("unknown", "the check was interrupted")
        self._log: StepLog | None = None
        if self.system.protocol and self.cluster.nodes:
            sites = [site for site in self.cluster.all_sites.values() if self.system.program_of(site).logs_steps]
            writers = {site.node: self.cluster.nodes[site.node] for site in sites}
            self._log = until_end.enter_context(closing(StepLog(steps_file(sites[0]), writers, run.recorder.now_ns)))

    async def while_running(self) -> None:
        if self._log:
            await self._log.watch()

    async def after_stop(self) -> None:
        if self._log and self.system.protocol:
            run = self.run
            run.progress.enter("checking the steps")
            deadline_s = max(run.params.check_deadline_s, run.course.duration_s)
            self._result = await check_steps(
                self.system.protocol, self._log, self.cluster, run.folder.history, deadline_s, run.machine.move_on_after
            )

    def judge(self, history: HistoryCheck) -> Found:
        check = self._result
        yield from (warnings.AboutSteps(detail=text) for text in check.warnings)
        if check.verdict == "invalid":
            yield _violation(check)
        elif check.verdict == "unknown" and self._log:
            yield _undecided(check)
        elif check.verdict == "valid":
            yield Covered(check.reason)

    def explain(self, findings: Findings) -> Explained:
        if not self._log:
            return
        check = self._result
        is_excused = check.verdict == "invalid" and not findings.has_anomaly(IMPOSSIBLE_STEP)
        outcome = ProtocolOutcome(
            verdict="unknown" if is_excused else check.verdict,
            reason=_violation(check).excused if is_excused else check.reason,
            steps=check.steps,
            line=check.line,
            last_steps=[ShownStep.model_validate(step) for step in check.last_steps],
            details=check.detail_lines,
        )
        yield SystemKeys(protocol=outcome)


def _violation(check: StepCheck) -> ImpossibleStep:
    return ImpossibleStep(
        detail=check.reason,
        at_s=check.at_s,
        evidence=check.evidence,
        faults=check.active_faults,
        fault_context=check.fault_context,
        follows_fault=check.follows_fault,
    )


def _undecided(check: StepCheck) -> doubts.StepsUndecided:
    return doubts.StepsUndecided(
        detail=joined(check.message, *(f"  {line}" for line in check.evidence), separator="\n")
    )
