"""Runs a file's ``digest``, which must print the same for all members at rest.

Before the workload, a failure or a difference is a mistake in the set-up. After the faults, members that have recovered
must agree. ``telegraft.harness.checks.commands.digest_calls`` has the rules of that wait.

A digest that never changes proves nothing. A queue may be empty both before and after the workload, so one member is
also asked during the workload, until it prints something else.

A member that may exit, such as one with damaged files, is left out. The command reaches the nodes as ``check`` does.
"""

from collections.abc import Collection, Mapping
from itertools import cycle
from typing import Protocol

import trio

from linearizability.shared_output.formatting import NS_PER_S
from telegraft.harness.checks.check import Explained, Found
from telegraft.harness.checks.commands.check_command import SET_UP_S, faults_between, why_not_recovered
from telegraft.harness.checks.commands.digest_calls import Comparison, DigestCall, End, Sample, compare
from telegraft.harness.checks.system_check import ServiceCheck, SystemView
from telegraft.harness.cluster.process_usage import Usage
from telegraft.harness.cluster.topology import list_nodes
from telegraft.harness.message import Text, joined
from telegraft.harness.systems.system import System
from telegraft.harness.verdict import doubts
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.findings import Covered, Findings, NotChecked
from telegraft.harness.verdict.remarks import Doubt
from telegraft.harness.verdict.result_keys import DigestOutcome, SystemKeys, VerdictName
from telegraft.harness.verdict.violations import DIGEST_MISMATCH, DigestMismatch
from telegraft.harness.workloads.recorded_calls import SetUpFailed

RULE = "before the workload, `digest` must exit with 0, write only to stdout, and print the same for all members"

ONLY_SHARED_DATA = "Print only what the members replicate, and no ids, addresses or times"

NEEDS_REST = "Raise `patience_s` if a member is catching up, and leave out what changes while no client writes"

SAVED = "The whole outputs are in nodes/N.digest.txt of the run folder"

CHANGE_POLL_S = 1.0

CATCH_UP_S = 5.0
"""Members usually agree within this time. If a run is interrupted after a longer difference, that is a doubt."""


class Processes(Protocol):
    def all_pids(self) -> list[int]: ...


def _split(comparison: Comparison) -> list[list[int]] | None:
    """Return the groups of members that agree, if the comparison has ended with a lasting difference."""
    return sorted(map(sorted, comparison.sample.camps)) if comparison.end is End.DIFFERENT else None


class DigestCommand(ServiceCheck):
    def __init__(self, run: SystemView, system: System) -> None:
        super().__init__(run, system)
        self.verdict: VerdictName | None = None
        """It is None unless the members were compared after the workload."""
        self._reason: Text = "`digest` did not run after the workload"
        self._doubt: Doubt | None = None  # unless it is the usual one
        self._gaps: list[str] = []
        self._first: bytes | None = None  # the hash of what all members printed before the workload
        self._has_changed = False
        self._has_workload_ended = False
        self._last: Sample | None = None
        self._agreed_ns = 0
        self._differed_ns = 0
        self._latest: dict[int, bytes] = {}  # the hash of each member's last output
        self._lasting_split: list[list[int]] | None = None  # of the last comparison
        self._unfinished_s = 0.0  # the time of a comparison that was interrupted while the members differed

    async def compare(self, members: Mapping[int, Processes], *, quiet_s: float, patience_s: float) -> Comparison:
        """Both times are longer on a busy machine."""
        usages = {node: Usage() for node in members}

        def is_any_busy() -> bool:
            readings = [usage.is_busy(members[node].all_pids()) for node, usage in usages.items()]
            return any(readings)  # each reading begins the next span, so none may be left out

        async def ask(call: DigestCall, node: int) -> None:
            await self._ask(call, node, patience_s)
            if call.failure:
                call.log("digest", f"node {node}:")

        return await compare(
            ask, members, quiet_s=quiet_s, patience_s=patience_s, slowdown=self.run.time_scale, is_any_busy=is_any_busy
        )

    async def _ask(self, call: DigestCall, node: int, limit_s: float) -> None:
        with self.run.machine.move_on_after(limit_s):
            await self.system.run_digest(call, self.cluster.sites[node])
        self._has_changed |= self._is_new(call)
        if not call.failure:
            self._latest[node] = call.stdout.hash.digest()

    async def _compare_at_rest(self, members: Collection[int]) -> Comparison:
        """If the same members have differed for all of the patience before, that only needs to be confirmed."""
        patience_s = self.system.patience_s
        nodes = self._nodes(members)
        began_s = trio.current_time()
        self._latest.clear()
        try:
            quiet_s = min(CATCH_UP_S, patience_s) if self._lasting_split else patience_s
            comparison = await self.compare(nodes, quiet_s=quiet_s, patience_s=patience_s)
            if quiet_s < patience_s and _split(comparison) not in (None, self._lasting_split):
                comparison = await self.compare(nodes, quiet_s=patience_s, patience_s=patience_s)
        except trio.Cancelled:
            if self.run.is_interrupted and len(set(self._latest.values())) > 1:
                self._unfinished_s = trio.current_time() - began_s
            raise
        self._lasting_split = _split(comparison)
        return comparison

    def _nodes(self, members: Collection[int]) -> dict[int, Processes]:
        return {number: self.cluster.nodes[number] for number in members}

    def _is_new(self, call: DigestCall) -> bool:
        """Return whether it has given another digest than that before the workload."""
        return self._first is not None and not call.failure and call.stdout.hash.digest() != self._first

    def _save(self, sample: Sample) -> None:
        sample.save(self.run.folder.path / "nodes")

    # --- the phases ---

    async def before_workload(self) -> None:
        if not self.system.description.digest:
            return
        if len(self.cluster.sites) == 1:
            self._leave_out_all("one node has no peer")
            return

        self.run.progress.enter("running `digest` before the workload")
        limit_s = min(SET_UP_S, self.system.patience_s)
        comparison = await self.compare(self._nodes(self.cluster.sites), quiet_s=limit_s, patience_s=limit_s)
        sample = comparison.sample
        if comparison.end is End.FAILING:
            self._reason = f"{RULE}, but {sample.failure}"
            raise SetUpFailed(self._reason)
        if comparison.end is not End.EQUAL:
            self._save(sample)
            self._reason = joined(RULE, f"Instead, {sample.difference}", ONLY_SHARED_DATA, SAVED)
            raise SetUpFailed(self._reason)
        [self._first] = {digest for _, digest in sample.digests}
        self._agreed_ns = self.run.recorder.now_ns()

    async def wait_until_equal(self) -> Collection[int] | None:
        """Return None if the members do not come to agree, and else those that have thereby shown to have data."""
        if not self._first:
            return ()
        comparison = await self._compare_at_rest(self._members())
        if comparison.end is not End.EQUAL:
            return None
        calls = comparison.sample.calls
        return calls.keys() if all(map(self._is_new, calls.values())) else ()  # the first output needs no data

    async def during_workload(self) -> None:
        for node in cycle(self.cluster.sites if self._first else ()):
            await trio.sleep(CHANGE_POLL_S)
            if self._has_changed or self._has_workload_ended:
                return
            if self.cluster.nodes[node].state == "up":
                await self._ask(DigestCall(), node, self.system.patience_s)

    async def after_final_reads(self) -> None:
        self._has_workload_ended = True
        course = self.run.course
        has_other_finding = course.liveness or course.faults_end == "fail-fast"
        if not self._first or has_other_finding:
            return
        members = self._members()
        if len(members) < 2:
            self._leave_out_all("faults have excused too many members")
            return
        if excused := sorted(self.cluster.sites.keys() - members):
            self._gaps.append(f"the `digest` of {list_nodes(excused, {})}, which a fault has excused")

        self.run.progress.enter("comparing the members by `digest`")
        self.run.progress.expect_delay(self.system.patience_s)
        self._differed_ns = self.run.recorder.now_ns()
        comparison = await self._compare_at_rest(members)
        self._last = comparison.sample
        if len(self._last.camps) > 1:
            self._save(self._last)
        self.verdict, self._reason = await self._decide(comparison)

    def _members(self) -> list[int]:
        serving = self.cluster.serving
        return [node for node in self.cluster.sites if node in serving and not self.cluster.nodes[node].may_exit]

    def _leave_out_all(self, cause: str) -> None:
        self._reason = f"nothing was compared, since {cause}"
        self._gaps.append(f"`digest`, since {cause}")

    async def _decide(self, comparison: Comparison) -> tuple[VerdictName, Text]:
        if comparison.end is End.EQUAL and not self._has_changed:
            self._doubt = doubts.DigestUnchanged()
            return "unknown", self._doubt.template
        if comparison.end is End.EQUAL:
            return "valid", "`digest` was equal on the members before and after the workload"
        if comparison.end is End.CHANGING:
            return "unknown", joined(comparison.doubt, NEEDS_REST)
        if comparison.end is End.FAILING:
            return "unknown", comparison.doubt

        difference = comparison.sample.difference
        excused = self.cluster.sites.keys() - comparison.sample.calls.keys()
        if obstacle := await why_not_recovered(self, excused):
            return "unknown", f"{obstacle}, which may be why {difference}"
        return "invalid", f"after {self.system.patience_s:g} s without progress, {difference}. {SAVED}"

    # --- the result ---

    def judge(self, history: HistoryCheck) -> Found:
        if self.verdict == "unknown":
            yield self._doubt or doubts.DigestUndecided(detail=self._reason)
        elif self.verdict == "invalid":
            yield self._violation()
        elif self.verdict == "valid":
            yield Covered(str(self._reason))
        elif self._unfinished_s >= CATCH_UP_S * self.run.time_scale:
            yield doubts.DigestUndecided(detail=f"the members still differed after {self._unfinished_s:.0f} s")
        yield from map(NotChecked, self._gaps)

    def _violation(self) -> DigestMismatch:
        assert self._last is not None
        faults = faults_between(self.run.folder.history, self._agreed_ns, self._differed_ns)
        outputs = self._last.outputs
        return DigestMismatch(
            detail=str(self._reason),
            outputs=outputs,
            node=self._last.outlier,
            since_s=self._agreed_ns / NS_PER_S,
            at_s=self._differed_ns / NS_PER_S,
            evidence=[f"node {node}: {line}" for node, lines in outputs.items() for line in lines],
            faults=faults.active,
            fault_context=f"The members agreed before the workload, and differed after it. {faults.sentence}",
        )

    def explain(self, findings: Findings) -> Explained:
        if not self.system.description.digest:
            return
        is_excused = self.verdict == "invalid" and not findings.has_anomaly(DIGEST_MISMATCH)
        outcome = DigestOutcome(
            verdict="unknown" if is_excused else self.verdict,
            reason=self._violation().excused if is_excused else str(self._reason),
            outputs=self._last.outputs if self._last else {},
        )
        yield SystemKeys(digest=outcome)
