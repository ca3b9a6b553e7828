"""Executes the scripted day phase by phase under client load, and records each phase's outcome.

It uses the clients and checks of a chat run, but a script replaces the fault schedule, and extra chats are filled with
data that is audited at the end.

Each phase reports its longest gap between successful writes. Under constant load, a long gap means that the cluster was
unavailable.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path
from typing import Any

import trio

from linearizability import Outcome
from linearizability.formats import jsonl
from telegraft.harness.chat.clients import ChatClients, prepare_for_replay
from telegraft.harness.chat.cluster import Cluster
from telegraft.harness.chat.day.bulk_writer import BulkWriteFailed, BulkWriter
from telegraft.harness.chat.day.operator_tasks import DayCluster, Maintenance, Operator, prepare_day
from telegraft.harness.chat.day.params import DayParams, load_at
from telegraft.harness.chat.day.script import MAX_WRITE_GAP_S, PHASES, Phase
from telegraft.harness.chat.nodes import ChatState, NodesUnderTest
from telegraft.harness.chat.oracle.commands import QUERIES
from telegraft.harness.chat.workloads.client_calls import ServiceCaller
from telegraft.harness.checks.check import Check, Found
from telegraft.harness.checks.nodes.failed_restarts import Restarts
from telegraft.harness.checks.run_view import RunView
from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.harness.run.display import HEALED_COLOR
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.doubts import CheckIncomplete
from telegraft.harness.verdict.findings import Stall
from telegraft.harness.verdict.result_keys import BulkData, PhaseOutcome, ScenarioKeys
from telegraft.harness.verdict.violations import FAILED_AUDIT, OtherViolation
from telegraft.harness.workloads.recorded_calls import RecordedCaller
from telegraft.impl.client.client import Client
from telegraft.impl.client.http.connections import open_http
from telegraft.impl.client.operator import REQUEST_TIMEOUT_S
from telegraft.impl.runtime.output import leaf_exceptions

BULK_PROCESS = 1_000_000
"""Multiplied by the client count, a process number that clients never reach by renumbering after unknown outcomes."""


class DayUnderTest(NodesUnderTest[DayParams]):
    async def prepare(self, instruments: dict[str, Any], resources: ExitStack) -> Cluster:
        options = self.node_options | {"snapshot_entries": self.params.snapshot_entries}
        return prepare_for_replay(prepare_day(self.folder.path, self.params.name, options), self.params, self.folder)

    def clients(self, run: ChatState[DayParams], restarts: Restarts) -> DayClients:
        return DayClients(run)


@dataclass
class DayLog:
    """What the script has done so far."""

    outcomes: list[PhaseOutcome] = field(default_factory=list)
    bulk_writer: BulkWriter | None = None


class DayCheck(Check[DayParams, Cluster]):
    """Audits the bulk messages, and requires that writes went on in each phase."""

    def __init__(self, run: RunView[DayParams, Cluster], log: DayLog) -> None:
        super().__init__(run)
        self._log = log
        self._audit_errors = ""
        self._problem = ""

    async def after_final_reads(self) -> None:
        if not (writer := self._log.bulk_writer):
            return
        self.run.progress.enter("auditing the bulk messages")
        async with Client(self.cluster.client_urls()) as writer.client:
            try:
                self._audit_errors = "; ".join(await writer.audit())
            except BulkWriteFailed as failure:
                self._problem = str(failure)

    def judge(self, history: HistoryCheck) -> Found:
        if self._audit_errors:
            yield OtherViolation(anomaly=FAILED_AUDIT, detail=self._audit_errors)
        if self._problem:
            yield CheckIncomplete(detail=self._problem)

        writes = successful_writes(self.run.folder.history)
        allowed_s = MAX_WRITE_GAP_S * self.run.time_scale
        phases = []
        for outcome in self._log.outcomes:
            gap_s = round(longest_gap_s(writes, outcome.begin_s, outcome.begin_s + outcome.duration_s), 3)
            stall = ""
            if gap_s > allowed_s:
                stall = f"no write succeeded for {gap_s:.1f} s, at most {allowed_s:g} s are allowed"
                yield Stall(f"{outcome.name}: {stall}")
            why = outcome.why or stall
            phases.append(outcome.model_copy(update={"longest_write_gap_s": gap_s, "passed": not why, "why": why}))

        filled = BulkData(bytes=0, messages=0, audited=0)
        if writer := self._log.bulk_writer:
            filled = BulkData(bytes=writer.bytes, messages=writer.messages, audited=writer.audited)
        has_passed = len(phases) == len(PHASES) and all(phase.passed for phase in phases)
        yield ScenarioKeys(phases=phases, filled=filled, day_passed=has_passed)


class DayClients(ChatClients[DayParams]):
    def __init__(self, state: ChatState[DayParams]) -> None:
        self.log = DayLog()
        super().__init__(state, [DayCheck(state, self.log)])
        self.script = self._follow_script
        self.scripted_families = [phase.family for phase in PHASES if phase.family]

    async def _follow_script(self) -> bool:
        state = self.state
        params = state.params
        cluster = state.cluster
        assert isinstance(cluster, DayCluster)
        if self.users.scenarios is not None:
            self.users.scenarios.step_pause_s /= load_at(params.duration_scale)

        async with Client(cluster.client_urls()) as client, open_http(REQUEST_TIMEOUT_S) as http:
            caller = RecordedCaller(ServiceCaller(client, {}), state.recorder, BULK_PROCESS * params.clients)
            writer = self.log.bulk_writer = BulkWriter(client, caller, params.seed)
            if recording := self.requests.recording:
                recording.admit_guests()  # the bulk writer, which audits its own messages
                recording.unread_chats = writer.chats
            maintenance = Maintenance(cluster, Operator(http, cluster.running_urls), writer, params)
            for number, phase in enumerate(PHASES, 1):
                state.progress.enter(f"phase {number} of {len(PHASES)}: {phase.name}")
                if not await self._execute(phase, maintenance):
                    return False
        return True

    async def _execute(self, phase: Phase, maintenance: Maintenance) -> bool:
        """Execute one phase and return whether it passed."""
        state = self.state
        began = trio.current_time()
        begin_s = state.recorder.now_ns() / 1e9
        value = {"kind": phase.name, "nodes": [], "description": phase.name}
        if phase.family:
            entry = state.recorder.ledger.start(phase.family, phase.name)
            state.recorder.nemesis(phase.family, {"phase": "start", **value})

        error = ""
        facts = {}
        try:
            with state.machine.move_on_after(phase.timeout_s * max(1.0, state.params.duration_scale)) as scope:
                facts = await phase.execute(maintenance)
                await maintenance.wait_until_healthy()
            if scope.cancelled_caught:
                error = f"not done within {phase.timeout_s:g} s; last error: {maintenance.operator.last_error}"
        except* (NodeFailed, BulkWriteFailed) as failures:
            error = "; ".join(str(failure) for failure in leaf_exceptions(failures))
        if phase.family:
            state.recorder.nemesis(phase.family, {"phase": "end", **value})
            entry.took_effect = not error
            state.recorder.ledger.healed(entry)

        duration_s = trio.current_time() - began
        self.log.outcomes.append(
            PhaseOutcome(
                name=phase.name,
                begin_s=begin_s,
                duration_s=round(duration_s, 3),
                passed=not error,
                why=error,
                longest_write_gap_s=0.0,
                facts=facts,
            )
        )
        if error:
            state.supervisor.doubts.append(CheckIncomplete(detail=f"{phase.name}: {error}"))
            return False
        state.progress.note(f"done in {duration_s:.1f} s: {phase.name}", HEALED_COLOR)
        return True


def successful_writes(history: Path) -> list[float]:
    """Return the sorted completion times of successful writes, in seconds since the start of the run."""
    times_s = []
    for op in jsonl.read(history).operations:
        if op.outcome is not Outcome.OK or op.ret is None:
            continue
        f, _ = op.input
        if f not in QUERIES and op.output["type"] != "rejected":
            times_s.append(op.ret / 1e9)
    return sorted(times_s)


def longest_gap_s(writes: Sequence[float], begin_s: float, end_s: float) -> float:
    """Return the longest interval without a write between ``begin_s`` and ``end_s``. ``writes`` must be sorted."""
    inside = writes[bisect_left(writes, begin_s) : bisect_right(writes, end_s)]
    return max(after - before for before, after in pairwise([begin_s, *inside, end_s]))
