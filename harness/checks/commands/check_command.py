"""Runs a file's ``check``, which passes if it exits with 0 and prints nothing.

Before the workload, a failure is a mistake in the set-up. After the faults, the same complaint must stay until the end
of ``patience_s``, on nodes that have recovered. With ``check_always``, any output of a successful call is a violation.

Some calls may show a violation, but may also have an innocent cause, and so make the run unknown: one that prints only
new empty lines, one that writes to stderr and exits with 0, and one that fails under load without a fault.

The command reaches all nodes at their direct addresses. No link fault affects it there, and its traffic cannot pass for
that of the load, or for the application's use of a tier.
"""

import math
from collections.abc import Awaitable, Callable, Collection, Iterator
from contextlib import suppress
from functools import partial
from itertools import cycle
from pathlib import Path
from typing import NamedTuple

import trio

from linearizability.report.headline import FaultContext, faults_during, listed_faults
from linearizability.shared_output.formatting import NS_PER_S, plural
from telegraft.harness.checks.check import Explained, Found
from telegraft.harness.checks.commands.check_calls import CheckCall, FaultExcuses
from telegraft.harness.checks.history_calls import recorded_faults
from telegraft.harness.checks.run_view import EarlyEnd
from telegraft.harness.checks.system_check import ServiceCheck, SystemView
from telegraft.harness.faults.family import Target
from telegraft.harness.message import Text, joined
from telegraft.harness.systems.adapter_calls import AdaptiveLimit
from telegraft.harness.systems.service.commands import Call
from telegraft.harness.systems.system import NotDone, System
from telegraft.harness.verdict import doubts
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.findings import Covered, Findings, NotChecked
from telegraft.harness.verdict.result_keys import CheckOutcome, SystemKeys, VerdictName
from telegraft.harness.verdict.violations import FAILED_CHECK, FailedCheck
from telegraft.harness.workloads.add_backlog import has_recent_gain
from telegraft.harness.workloads.recorded_calls import SetUpFailed

PAUSE_S = 0.5
"""Between two calls."""

SET_UP_S = 15.0
"""How long it may fail before the workload, unless ``patience_s`` is shorter. A tier may still be starting."""

CALM_S = 3.0
"""With ``check_always``, the workload runs this long before the faults, which may excuse every later failure."""

ONLY_STDERR = (
    "It printed nothing to stdout, so make sure that this is not a mistake in the command itself, or a backlog that "
    "was still shrinking."
)


class Complaint(NamedTuple):
    """The first and the last failure of a wait in which ``check`` never passed."""

    first: CheckCall
    last: CheckCall
    is_steady: bool

    @property
    def doubt(self) -> Text:
        """Why it proves nothing, or ""."""
        if self.last.status is None:
            return "it timed out; make it faster, or raise `patience_s`"
        if self.last.is_silent:
            return joined(f"it {self.last.complaint}", self.last.advice)
        if not self.last.has_answered:
            return f"it could not examine the data, and {self.last.complaint}"
        if not self.is_steady:
            advice = "raise `patience_s` if workers are catching up, and print no times"
            return joined(f"its output was still changing; {advice}", f"At last it {self.last.complaint}")
        return ""


class CheckCommand(ServiceCheck):
    def __init__(self, run: SystemView, system: System) -> None:
        super().__init__(run, system)
        self.verdict: VerdictName = "unknown"
        self._reason: Text = "`check` did not run after the workload"
        self._doubt: doubts.CheckUndecided | None = None
        self._complaint: Complaint | None = None
        self._last_pass: CheckCall | None = None
        self._usual_empty_lines = math.inf
        self._excuses = FaultExcuses(self.system.patience_s, self.run.time_scale)
        self._unexplained: CheckCall | None = None
        self._pass_before_unexplained: CheckCall | None = None
        self._passes_under_load = 0
        self._failures_under_load = 0
        self._failure_under_load = "had not finished"
        self._is_under_load = trio.Event()
        self._watching = trio.CancelScope()

    # --- calls ---

    async def _call(self, node: int) -> CheckCall:
        call = CheckCall(node=node, began_ns=self.run.recorder.now_ns(), usual_empty_lines=self._usual_empty_lines)
        try:
            with self.run.machine.move_on_after(self.system.patience_s):
                await self.system.run_check(call, self.cluster.sites[node])
        finally:
            call.ended_ns = self.run.recorder.now_ns()
            has_result = call.status is not None or call.stdout or call.stderr
            if has_result and not call.has_passed:
                call.log("check", f"node {node} at {call.began_ns / NS_PER_S:.1f} s:")
        return call

    async def _call_under_load(self, number: int) -> CheckCall:
        """Also keep the first failure that nothing explains. It may be the only sight of a violation."""
        node = self.cluster.nodes[number]
        starts = node.starts
        self._excuses.note_faults(self.run.nemesis, self.run.recorder.now_ns())
        call = await self._call(number)
        self._excuses.note_faults(self.run.nemesis, call.ended_ns)
        has_stayed_up = node.state == "up" and node.starts == starts

        if call.has_passed:
            self._excuses.note_pass(call)
        elif not self._unexplained and has_stayed_up and self._is_suspicious(call):
            self._unexplained = call
            self._pass_before_unexplained = self._last_pass
        return call

    def _is_suspicious(self, call: CheckCall) -> bool:
        # After an error, a script may print a result that it never got.
        if call.has_empty_rows and not call.stderr.has_own_text:
            return True
        if call.has_rows or not call.has_answered:
            return False
        return not self._excuses.explain(call)

    async def wait_for_pass(self, node: int, limit_s: float) -> CheckCall | Complaint:
        """Repeat the command through a node until it passes."""
        return await self._repeat(partial(self._call, node), limit_s)

    async def passes_in_time(self, nodes: Collection[int]) -> bool:
        """Return whether the command, if there is one, passes in time through each of these nodes."""
        for node in nodes if self.system.description.check else ():
            if isinstance(await self.wait_for_pass(node, self.system.patience_s), Complaint):
                return False
        return True

    async def _repeat(
        self, make_call: Callable[[], Awaitable[CheckCall]], limit_s: float, *, is_strict: bool = False
    ) -> CheckCall | Complaint:
        """With ``is_strict``, the first call that prints rows and exits with 0 decides."""
        first = last = await make_call()
        began_s = called_s = trio.current_time()
        changes_s: list[float] = []
        while not last.has_passed:
            if is_strict and last.has_rows:
                return Complaint(last, last, is_steady=True)
            if last.status is None or called_s - began_s >= limit_s:
                return Complaint(first, last, is_steady=not has_recent_gain(changes_s, began_s, called_s))

            await trio.sleep(min(PAUSE_S, limit_s))
            previous = last
            called_s = trio.current_time()
            last = await make_call()
            if (last.status, last.stdout.digest) != (previous.status, previous.stdout.digest):
                changes_s.append(called_s)
        return last

    async def _ask_all_nodes(self, limit_s: float, *, is_strict: bool = False) -> list[CheckCall]:
        """Return the calls that pass, up to a complaint. Each instance may have data of its own, so each is a HOST."""
        make_call = self._call_under_load if is_strict else self._call
        passed: list[CheckCall] = []
        for node in self.cluster.sites:
            result = await self._repeat(partial(make_call, node), limit_s, is_strict=is_strict)
            if isinstance(result, Complaint):
                self._complaint = result
                return passed
            passed.append(result)
        self._last_pass = passed[-1]
        return passed

    # --- the phases ---

    async def before_workload(self) -> None:
        if not self.system.description.check:
            return
        self.run.progress.enter("running `check` before the workload")
        limit_s = min(SET_UP_S, self.system.patience_s) * self.run.time_scale
        calls = await self._ask_all_nodes(limit_s)
        if self._complaint:
            rule = "`check` must exit with 0 and print nothing before the workload"
            last = self._complaint.last
            self._reason = joined(f"{rule}, but it {last.complaint}", last.advice if last.is_silent else "")
            raise SetUpFailed(self._reason)
        self._usual_empty_lines = max(call.stdout.line_count for call in calls)

    async def before_faults(self, target: Target) -> None:
        self._is_under_load.set()
        has_real_faults = self.params.faults and (self.params.nodes > 1 or not self.params.crash_states)
        if self.system.description.check_always and has_real_faults:
            await trio.sleep(CALM_S)

    async def during_workload(self) -> EarlyEnd | None:
        if not self.system.description.check_always:
            return None
        limit = AdaptiveLimit()  # a call to a node that has lost power may never return
        with self._watching:
            await self._is_under_load.wait()
            for node in cycle(self.cluster.sites):
                with limit.attempt(self.params.operation_timeout_s):
                    await self._sample(node)
                if self.verdict == "invalid":
                    self.run.progress.enter("`check` has failed")
                    return "failed-check"
                await trio.sleep(PAUSE_S)
        return None

    async def _sample(self, number: int) -> None:
        nodes = self.cluster.nodes
        if nodes[number].state != "up":
            number = next((other for other in self.cluster.sites if nodes[other].state == "up"), number)
        starts = nodes[number].starts
        call = await self._call_under_load(number)
        if self.params.loses_power and (nodes[number].state == "down" or nodes[number].starts != starts):
            return  # it may have read NODE_DIR while the harness was rolling that back
        if call.has_passed:
            self._last_pass = call
            self._passes_under_load += 1
        elif call.has_rows:
            self._complaint = Complaint(call, call, is_steady=True)
            self._conclude("invalid", f"during the workload, `check` {call.complaint}")
        else:
            self._failures_under_load += 1
            self._failure_under_load = call.complaint

    async def after_final_reads(self) -> None:
        self._watching.cancel()
        description = self.system.description
        if not description.check or self.verdict == "invalid" or self.run.course.liveness:  # the last has its own doubt
            return

        patience_s = self.system.patience_s
        self.run.progress.enter(f"running `check` until it passes, for up to {patience_s:g} s")
        self.run.progress.expect_delay(patience_s)
        await self._ask_all_nodes(patience_s, is_strict=description.check_always)
        if self._complaint:
            await self._judge_complaint(self._complaint)
        elif self._unexplained:
            self._judge_unexplained(self._unexplained)
        elif description.check_always and not self._passes_under_load:
            self._conclude(
                "unknown", joined("no call succeeded during the workload", f"The last {self._failure_under_load}")
            )
        else:
            self._conclude("valid", self._coverage())

    async def _judge_complaint(self, complaint: Complaint) -> None:
        said = complaint.last.complaint
        if obstacle := await why_not_recovered(self):
            self._conclude("unknown", f"{obstacle}, which may be why it {said}")
        elif complaint.doubt:
            self._conclude("unknown", complaint.doubt)
        elif complaint.first is complaint.last:
            self._conclude("invalid", f"after the workload, `check` {said}")
        else:
            self._conclude("invalid", f"{self.system.patience_s:g} s after the workload, `check` still {said}")

    def _judge_unexplained(self, call: CheckCall) -> None:
        self._complaint = Complaint(call, call, is_steady=False)
        self._last_pass = self._pass_before_unexplained
        moment = f"at {call.ended_ns / NS_PER_S:.1f} s"
        if not call.has_empty_rows:
            moment += ", while no fault was active"
        self._conclude("unknown", joined(f"{moment}, it {call.complaint}", call.advice))

    def _conclude(self, verdict: VerdictName, reason: Text) -> None:
        self.verdict = verdict
        self._reason = reason
        if verdict == "unknown":
            self._doubt = doubts.CheckUndecided(detail=reason)

    def _coverage(self) -> str:
        text = "`check` passed before and after the workload"
        if self._passes_under_load:
            text += f", and {plural(self._passes_under_load, 'time')} during it"
        if self._failures_under_load:
            text += f"; {plural(self._failures_under_load, 'call')} failed harmlessly, and client.log has the output"
        return f"{text} (not checked: {'; '.join(self._gaps)})" if self._gaps else text

    @property
    def _gaps(self) -> list[str]:
        gaps = []
        if self.params.has_load:
            gaps += ["whether `load` changed any data", "whether all that was acknowledged was kept"]
        if not self.system.description.check_always:
            gaps.append("whether `check` holds under load, which needs `check_always`")
        return gaps

    # --- the result ---

    def judge(self, history: HistoryCheck) -> Found:
        if self._doubt:
            yield self._doubt
        if self.verdict == "invalid":
            yield self._violation()
        if self.verdict == "valid":
            yield Covered(str(self._reason))
            yield from map(NotChecked, self._gaps)

    def _violation(self) -> FailedCheck:
        assert self._complaint is not None
        assert self._last_pass is not None
        passed_ns = self._last_pass.began_ns
        failed_ns = self._complaint.first.ended_ns
        history = self.run.folder.history
        active, context = faults_between(history, passed_ns, failed_ns)
        times = f"`check` last passed at {passed_ns / NS_PER_S:.1f} s, and failed at {failed_ns / NS_PER_S:.1f} s."
        if not self._complaint.last.stdout:
            context += f" {ONLY_STDERR}"
        return FailedCheck(
            detail=str(self._reason),
            node=self._complaint.last.node,
            since_s=passed_ns / NS_PER_S,
            at_s=failed_ns / NS_PER_S,
            evidence=list(evidence_of(self._complaint.last)),
            faults=active,
            fault_context=f"{times} {context}",
            follows_fault=any(fault.start <= passed_ns for fault in recorded_faults(history)),
        )

    def explain(self, findings: Findings) -> Explained:
        if self.system.description.check:
            yield SystemKeys(check=self.outcome(findings))

    def outcome(self, findings: Findings) -> CheckOutcome:
        is_excused = self.verdict == "invalid" and not findings.has_anomaly(FAILED_CHECK)
        complaint = self._complaint
        return CheckOutcome(
            verdict="unknown" if is_excused else self.verdict,
            reason=self._violation().excused if is_excused else str(self._reason),
            not_checked=self._gaps,
            passes_under_load=self._passes_under_load,
            passed_ns=self._last_pass.began_ns if self._last_pass else None,
            failed_ns=complaint.first.ended_ns if complaint else None,
            node=complaint.last.node if complaint else None,
            status=complaint.last.status if complaint else None,
            stdout=complaint.last.stdout.first_lines() if complaint else [],
            stderr=complaint.last.stderr.last_lines() if complaint else [],
        )


async def why_not_recovered(check: ServiceCheck, excused: Collection[int] = ()) -> str:
    """Return what may explain a wrong result of a command after the faults, or ""."""
    for number, node in check.cluster.nodes.items():
        may_exit = node.restart_policy is not None  # like a periodic job; ``CrashLoops`` has seen it work
        if number not in excused and (node.crashed or (node.state != "up" and not may_exit)):
            return f"{node.label} did not keep running"
    if check.run.course.shortfall and check.run.course.shortfall.was_gaining:
        return "updates were still arriving"

    sites = {number: site for number, site in check.cluster.sites.items() if number not in excused}
    with check.run.machine.move_on_after(check.system.patience_s):
        for _ in range(len(sites) + 1):  # the connection or the login of each node may have expired during the wait
            with suppress(NotDone):
                await check.system.is_healthy(sites)
                return ""
    return "the nodes were no longer healthy"


def faults_between(history: Path, passed_ns: int, failed_ns: int) -> FaultContext:
    """Describe the faults between a command's last good result and its first wrong one."""
    active, sentence = faults_during(recorded_faults(history), [(passed_ns, failed_ns)])
    return FaultContext(active, f"In between: {listed_faults(active)}." if active else sentence)


def evidence_of(call: Call) -> Iterator[str]:
    yield f"`check` {call.end}"
    yield from (f"stdout: {line}" for line in call.stdout.first_lines())
    yield from (f"stderr: {line}" for line in call.stderr.last_lines())
