"""Executes the scripted day phase by phase under client load, and records each phase's outcome.

It uses the clients, recorder and oracle of a normal run (``telegraft.harness.run.phases``), but a script replaces the
fault schedule, and extra chats are filled with data that is audited at the end.

Each phase reports its longest gap between successful writes. Under constant load, a long gap means that the cluster was
unavailable.
"""

import functools
from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from itertools import pairwise
from pathlib import Path

import trio

from linearizability import Outcome
from linearizability.formats import jsonl
from telegraft.harness.chat.cluster import Cluster
from telegraft.harness.chat.day.bulk_writer import BulkWriteFailed, BulkWriter
from telegraft.harness.chat.day.operator_tasks import DayCluster, Maintenance, Operator, prepare_day
from telegraft.harness.chat.day.params import DayParams, load_at
from telegraft.harness.chat.day.script import MAX_WRITE_GAP_S, PHASES, Phase
from telegraft.harness.chat.oracle.commands import QUERIES
from telegraft.harness.chat.run import ChatRun
from telegraft.harness.chat.workloads.client_calls import ServiceCaller
from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.harness.run.display import HEALED_COLOR
from telegraft.harness.run.node_status import StatusObserver
from telegraft.harness.run.phases import EXTENSION_S
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.decide import Findings
from telegraft.harness.verdict.doubts import CheckIncomplete
from telegraft.harness.verdict.result_keys import BulkData, PhaseOutcome, ScenarioKeys
from telegraft.harness.verdict.violations import OtherViolation
from telegraft.harness.workloads.recorded_calls import RecordedCaller
from telegraft.impl.client.client import Client
from telegraft.impl.client.http.connections import open_http
from telegraft.impl.client.operator import REQUEST_TIMEOUT_S
from telegraft.impl.runtime.output import leaf_exceptions

BULK_PROCESS = 1_000_000
"""Multiplied by the client count, a process number that clients never reach by renumbering after unknown outcomes."""


class DayRun(ChatRun):
    """A fault-injection run that follows a fixed script of operator tasks instead of a random fault schedule."""

    params: DayParams
    bulk_writer: BulkWriter
    _audit_errors = ""

    @functools.cached_property
    def outcomes(self) -> list[PhaseOutcome]:
        """The outcomes of the phases so far."""
        return []

    # --- Run hooks ---

    async def prepare_cluster(self) -> Cluster:
        options = self.node_options | {"snapshot_entries": self.params.snapshot_entries}
        return self.prepare_for_replay(prepare_day(self.folder.path, self.params.name, options))

    async def inject_faults(self, cluster: Cluster, observer: StatusObserver) -> None:
        assert isinstance(cluster, DayCluster)
        if self.users.scenarios is not None:
            self.users.scenarios.step_pause_s /= load_at(self.params.duration_scale)

        async with Client(cluster.client_urls()) as client, open_http(REQUEST_TIMEOUT_S) as http:
            caller = RecordedCaller(ServiceCaller(client, {}), self.recorder, BULK_PROCESS * self.params.clients)
            self.bulk_writer = BulkWriter(client, caller, self.params.seed)
            if self.recording is not None:
                self.recording.admit_guests()  # the bulk writer, which audits its own messages
                self.recording.unread_chats = self.bulk_writer.chats
            maintenance = Maintenance(cluster, Operator(http, cluster.running_urls), self.bulk_writer, self.params)
            for number, phase in enumerate(PHASES, 1):
                self.enter(f"phase {number} of {len(PHASES)}: {phase.name}")
                if not await self._execute(phase, maintenance):
                    return

        with self.machine.move_on_after(EXTENSION_S):  # a fast machine ends a short day with too few operations
            await self._wait_for_successes()

    async def after_workload(self) -> None:
        self.enter("auditing the bulk messages")
        assert self.cluster is not None
        async with Client(self.cluster.client_urls()) as client:
            self.bulk_writer.client = client
            try:
                self._audit_errors = "; ".join(await self.bulk_writer.audit())
            except BulkWriteFailed as failure:
                self.add_doubt(CheckIncomplete(detail=str(failure)))

    def findings(self, history_check: HistoryCheck) -> Findings:
        """Return the run's findings. A phase that went too long without a successful write is a liveness failure."""
        found = super().findings(history_check)
        if self._audit_errors:
            found.violations.append(OtherViolation(anomaly="failed-audit", detail=self._audit_errors))
        found.faults = {phase.family: 0 for phase in PHASES if phase.family} | found.faults
        writes = successful_writes(self.folder.history)
        allowed_s = MAX_WRITE_GAP_S * self.time_scale
        too_long = []
        for outcome in self.outcomes:
            gap_s = round(longest_gap_s(writes, outcome.begin_s, outcome.begin_s + outcome.duration_s), 3)
            outcome.longest_write_gap_s = gap_s
            if gap_s <= allowed_s:
                continue
            message = f"no write succeeded for {gap_s:.1f} s, at most {allowed_s:g} s are allowed"
            too_long.append(f"{outcome.name}: {message}")
            if outcome.passed:
                outcome.passed = False
                outcome.why = message
        found.liveness = "; ".join(filter(None, [str(found.liveness), *too_long]))
        found.scenario_keys = self._scenario_keys()
        return found

    def _scenario_keys(self) -> ScenarioKeys:
        filled = BulkData(bytes=0, messages=0, audited=0)
        if hasattr(self, "bulk_writer"):
            writer = self.bulk_writer
            filled = BulkData(bytes=writer.bytes, messages=writer.messages, audited=writer.audited)
        complete = len(self.outcomes) == len(PHASES) and all(outcome.passed for outcome in self.outcomes)
        return ScenarioKeys(phases=self.outcomes, filled=filled, day_passed=complete)

    # --- Phases ---

    async def _execute(self, phase: Phase, maintenance: Maintenance) -> bool:
        """Execute one phase and return whether it passed."""
        began = trio.current_time()
        begin_s = self.recorder.now_ns() / 1e9
        value = {"kind": phase.name, "nodes": [], "description": phase.name}
        if phase.family:
            entry = self.recorder.ledger.start(phase.family, phase.name)
            self.recorder.nemesis(phase.family, {"phase": "start", **value})

        error = ""
        facts = {}
        try:
            with self.machine.move_on_after(phase.timeout_s * max(1.0, self.params.duration_scale)) as scope:
                facts = await phase.execute(maintenance)
                await maintenance.wait_until_healthy()
            if scope.cancelled_caught:
                error = f"not done within {phase.timeout_s:g} s; last error: {maintenance.operator.last_error}"
        except* (NodeFailed, BulkWriteFailed) as failures:
            error = "; ".join(str(failure) for failure in leaf_exceptions(failures))
        if phase.family:
            self.recorder.nemesis(phase.family, {"phase": "end", **value})
            entry.took_effect = not error
            self.recorder.ledger.healed(entry)

        duration_s = trio.current_time() - began
        self.outcomes.append(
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
            self.add_doubt(CheckIncomplete(detail=f"{phase.name}: {error}"))
            return False
        self._note(f"done in {duration_s:.1f} s: {phase.name}", HEALED_COLOR)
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
