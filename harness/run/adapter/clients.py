"""The clients of a run with ``--system``, which call the adapter with the operations of its workload."""

import json
import math
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Any

import trio

from linearizability.models.transactions.levels import SEQUENTIAL
from telegraft.harness.checks.history.non_durable_reads import with_non_durable_reads
from telegraft.harness.checks.history_calls import recorded_faults
from telegraft.harness.checks.nodes.failed_restarts import Restarts
from telegraft.harness.checks.system_check import check_options
from telegraft.harness.faults.family import Target
from telegraft.harness.message import prefixed
from telegraft.harness.params.defaults import DEFAULT_CLIENTS
from telegraft.harness.run.adapter.check_list import checks_of
from telegraft.harness.run.adapter.final_reads import FinalReads
from telegraft.harness.run.adapter.waits import SystemState, Waits, with_logs
from telegraft.harness.run.system_under_test import Clients
from telegraft.harness.systems.adapter_calls import SystemCaller
from telegraft.harness.systems.clusters.system_cluster import SystemCluster
from telegraft.harness.systems.params import SystemParams
from telegraft.harness.systems.system import System
from telegraft.harness.verdict.checker_process import HistoryCheck, check_in_subprocess
from telegraft.harness.workloads.add_backlog import Backlog
from telegraft.harness.workloads.built_in_workloads import Mix
from telegraft.harness.workloads.job_flow import JobFlow
from telegraft.harness.workloads.keyed_workload import BacklogWait, KeyedWorkload
from telegraft.harness.workloads.recorded_calls import Caller, SetUpFailed
from telegraft.harness.workloads.workload import BuiltInWorkload, Workload
from telegraft.harness.workloads.write_backlog import WriteBacklog

CLOSING_S = 20.0
CLUSTER_CLOSING_S = 5.0
"""The time for the recovery, the final reads and the check, with tiers and without."""

CLOSING_PATIENCES = 3
"""A system that does not recover is waited for, restarted, and waited for again."""

BACKLOG_SHARE = 0.2
"""The most of its remaining time that a run sets aside to wait for missing adds."""


class AdapterClients(Clients[SystemParams, SystemCluster]):
    workload: KeyedWorkload  # from ``begin`` on

    def __init__(self, state: SystemState, system: System, version: Callable[[], str], restarts: Restarts) -> None:
        self._list = checks_of(state, system, version, restarts)
        super().__init__(state, self._list.checks)
        self._system = system
        self._waits = Waits(state, system)
        self._callers: list[SystemCaller] = []
        self._jobs: JobFlow | None = None
        if state.limits.deadline < math.inf:  # a system that hangs needs its verdict most
            self.closing_s = CLOSING_S + CLOSING_PATIENCES * system.patience_s

    # --- before the faults ---

    @asynccontextmanager
    async def connected(self) -> AsyncIterator[None]:
        self.state.progress.enter("waiting for a healthy cluster")
        if self._system.set_up_first:
            await self._waits.set_up(retry=True)
        if why := await self._waits.why_unhealthy(at_start=True):
            await self._end_early()
            raise SetUpFailed(with_logs(prefixed("the cluster did not become healthy", why), self.state.cluster))
        if not self._system.set_up_first:
            await self._waits.set_up()

        try:
            yield
        finally:
            await self._close_for_good()

    async def begin(self) -> bool:
        state = self.state
        self._create_workload()
        for check in self._list.checks:
            has_worked_alone = await check.before_clients(self.workload)
            if has_worked_alone:
                state.recorder.begin_counting()
            elif has_worked_alone is not None:
                state.course = replace(state.course, has_ended_early=True)
        return not state.course.has_ended_early

    def _create_workload(self) -> None:
        state = self.state
        params = state.params
        generator = self._system.workload()
        state.course = replace(state.course, workload=generator)
        if keys := self._list.keys:
            state.course = replace(state.course, first_generation=keys.first_generation, initial=keys.initial)

        def caller_of(lane: int) -> Caller:
            self._callers.append(SystemCaller(self._system, state.cluster.sites, lane, generator.reads))
            caller: Caller = self._callers[-1]
            for check in self._list.checks:
                caller = check.watching(caller, generator.reads)
            return caller

        if params.has_jobs and type(generator) is Mix:
            self._jobs = JobFlow(is_counter=generator.increments, is_paced=params.paces_adds, initial=self._initial)
        self.workload = KeyedWorkload(
            params,
            state.recorder,
            caller_of,
            generator,
            state.machine.move_on_after,
            params.pinned_writers,
            self._backlog_wait(generator),
            state.course.first_generation,
            self._jobs,
            state.time_scale,
        )

    @property
    def _initial(self) -> Any:
        return json.loads(self.state.params.check_options.get("initial", "null"))

    def _backlog_wait(self, generator: Workload) -> BacklogWait | None:
        """Return the wait for missing updates, if reads may be stale and the harness knows what they should show."""
        params = self.state.params
        backlog: Backlog
        if params.allows_stale_reads:
            backlog = WriteBacklog(has_transactions=params.check_options["level"] != SEQUENTIAL.name)
        elif type(generator) is Mix and generator.settle_s:
            backlog = Backlog(is_counter=generator.increments, initial=self._initial)
        else:
            return None
        return BacklogWait(backlog, self._system.patience_s, self.state.progress.expect_delay, self._waits.show_backlog)

    # --- during the faults ---

    async def run(self) -> None:
        await self.workload.run()

    def stop(self) -> None:
        self.workload.stop()

    def fault_target(self) -> Target:
        return replace(
            super().fault_target(),
            call_adapter=self._waits.call_fault_method,
            jobs=self._jobs,
            copier=self._list.copier,
            hurrying=self.workload.hurrying,
            resting=self.workload.resting,
            wait_until_healthy=self._waits.becomes_healthy,
            wait_until_equal=self._wait_until_equal,
            shows_everything=self._shows_everything,
            has_reached=self._list.reach.has_reached,
            patience_s=self._system.patience_s,
            actions=self.state.actions,
        )

    async def _wait_until_equal(self) -> bool:
        having_data = await self._list.digest.wait_until_equal() if self._list.digest else ()
        self.state.actions.without_copy.difference_update(having_data or ())
        return having_data is not None

    async def _shows_everything(self) -> bool:
        cluster = self.state.cluster
        self.workload.nodes = sorted(cluster.serving & cluster.sites.keys())
        if not await self.workload.shows_everything():
            return False
        return self._list.check is None or await self._list.check.passes_in_time(self.workload.nodes)

    def time_for_faults_s(self) -> float:
        """A schedule waits for restarts and for a busy machine, so a campaign cannot foresee its length.

        A run that is canceled has no final reads, and so shows no lost write. It had better leave out some faults.
        """
        params = self.state.params
        limits = self.state.limits
        if params.schedule is not None or params.image_faults:
            return math.inf
        left_s = max(limits.deadline - time.time() - (CLOSING_S if params.tiers else CLUSTER_CLOSING_S), 0)
        backlog_s = min(self._system.patience_s, BACKLOG_SHARE * left_s) if self._system.workload().settle_s else 0
        return min(left_s - backlog_s, math.inf if params.tiers else limits.faults_s)

    # --- after the faults ---

    async def final_reads(self) -> bool:
        state = self.state
        if state.course.has_ended_early:
            await self._end_early()
            return False
        if state.params.is_smoke_test and state.recorder.never_succeeded:
            return False

        # The clients that a campaign has added may hold the last connections that the system allows. In a user's
        # workload they stay connected, because closing may release a lock.
        if isinstance(state.course.workload, BuiltInWorkload):
            await _close(self._callers[DEFAULT_CLIENTS : state.params.clients])
        await FinalReads(state, self._system, self._waits, self.workload).execute(self.fault_target())
        await self._close_for_good()
        return True

    async def _end_early(self) -> None:
        for check in reversed(self._list.checks):
            await check.at_early_end()

    async def _close_for_good(self) -> None:
        callers = self._callers
        self._callers = []
        with trio.CancelScope(shield=True):
            await _close(callers)

    async def check_history(self) -> HistoryCheck:
        if self._list.control and self._list.control.history:
            return self._list.control.history
        state = self.state
        params = state.params
        return await check_in_subprocess(
            state.folder.history,
            params.check_deadline_s,
            params.model_name,
            params.partition_by,
            state.machine.move_on_after,
            check_options(state),
        )

    async def classified(self, history: HistoryCheck) -> HistoryCheck:
        if history.verdict != "invalid":
            return history
        return await trio.to_thread.run_sync(self._with_non_durable_reads, history, abandon_on_cancel=True)

    def _with_non_durable_reads(self, check: HistoryCheck) -> HistoryCheck:
        history = self.state.folder.history
        families = self.state.params.families
        faults = (fault for fault in recorded_faults(history) if fault.family in families)
        kills = [(fault.start, fault.end or math.inf) for fault in faults if families[fault.family].kills]
        return with_non_durable_reads(check, history, kills, self.state, self._system)


async def _close(callers: list[SystemCaller]) -> None:
    async with trio.open_nursery() as nursery:
        for caller in callers:
            nursery.start_soon(caller.aclose)
