"""Defines ``Run``, which takes the steps of ``telegraft.harness.run.one_run`` that need the nodes.

Every phase has a time limit:

    start       the nodes; once more if a port was taken, or if they cannot run traced
    set up      what the workload needs, without faults
    control     with ``--system``, the clients' first updates, then one client alone; its violation skips to the stop
    work        ``duration_s`` of workload and faults, once updates succeed; longer if the machine is busy
    heal        all faults end, and nodes that are down restart
    final reads a write and a read through each node, and then everything that was written
    stop        the nodes, and examine those that did not restart after a kill or a power loss
    check       the history against the model, in a separate process

If every node exits during the work, the faults stop and the nodes restart, since they may reveal lost data. In any
other phase that ends the run. After a failure, SIGINT, SIGTERM or SIGHUP, the nodes are stopped and the verdict names
the cause; a second signal kills them at once. A signal while the report is written loses only the report.
A full disk ends the run in the same way. The history so far is checked, and the verdict is shown, saved or not.
"""

import os
import signal
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager
from dataclasses import replace
from functools import partial
from pkgutil import resolve_name
from typing import Any, final

import trio

from linearizability.shared_output.formatting import NS_PER_S
from telegraft.harness.checks.check import Check
from telegraft.harness.checks.nodes.disks import Disks
from telegraft.harness.checks.nodes.failed_restarts import Restarts
from telegraft.harness.checks.nodes.healing import Healing
from telegraft.harness.cluster import log_timestamps
from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.harness.cluster.machine_load import BUSY_SLOWDOWN, LoadMonitor
from telegraft.harness.cluster.node import CRASH_POLL_S, Failure, NodeState, SupervisedCluster, SupervisedNode
from telegraft.harness.faults.action_log import ActionLog
from telegraft.harness.faults.families.kill import PowerCut
from telegraft.harness.faults.schedule import Schedule
from telegraft.harness.message import as_message
from telegraft.harness.params.base import KINDS, Params
from telegraft.harness.run import tracing
from telegraft.harness.run.conclusion import collect
from telegraft.harness.run.display import Display, View
from telegraft.harness.run.fault_phase import FaultPhase, schedule_scale
from telegraft.harness.run.progress import RunProgress
from telegraft.harness.run.rate_monitor import RateMonitor
from telegraft.harness.run.state import NO_LIMITS, RunState, TimeLimits
from telegraft.harness.run.supervisor import NoNodeLeft, Supervisor
from telegraft.harness.run.system_under_test import SystemUnderTest
from telegraft.harness.saved_runs.run_folder import RunFolder
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.doubts import NodeCrashed, NodeUnusable
from telegraft.harness.verdict.findings import Findings
from telegraft.harness.workloads.recorded_calls import SetUpFailed
from telegraft.harness.workloads.recorder import Recorder
from telegraft.impl.runtime.output import leaf_exceptions

START_ATTEMPTS = 2
"""Another program may take a free port before a node binds it, so the start is retried once."""

MAX_TIME_SCALE = 4.0
"""Maximum factor for heartbeats, timeouts and the fault schedule if the machine is busy at the start. They are scaled
together, so a fault spans as many election timeouts as on an idle machine."""

STOP_GRACE_S = 1.0
"""Grace period beyond the operation timeout before stopping clients are canceled."""


@final
class Run:
    """One fault-injection run. Close ``state.resources`` after its report."""

    def __init__(
        self,
        params: Params,
        schedule: Schedule,
        folder: RunFolder,
        recorder: Recorder,
        display: Display,
        supervisor: Supervisor,
        *,
        limits: TimeLimits = NO_LIMITS,
        is_replay: bool = False,
    ) -> None:
        self._is_replay = is_replay
        self._rate = RateMonitor(params.clients * params.rate_per_client * params.shape.mean_rate_factor)
        self._faults_scope: trio.CancelScope | None = None  # set from the first call until the nodes are restarted

        machine = LoadMonitor(lambda: [os.getpid()])
        time_scale = min(machine.slowdown, MAX_TIME_SCALE)
        scale = schedule_scale(params, schedule, time_scale)
        planned_s = None if params.planned_s is None else (params.planned_s + schedule.overrun_s) * scale
        system_class: type[SystemUnderTest[Any, Any]] = resolve_name(KINDS[params.kind].system)
        self.system = system_class(params, schedule, folder, time_scale)
        cluster = self.system.without_nodes()
        self._assemble(
            RunState(
                params=params,
                folder=folder,
                cluster=cluster,
                schedule=schedule,
                possible_faults=tuple(name for name, family in params.families.items() if self.system.supports(family)),
                limits=limits,
                recorder=recorder,
                actions=ActionLog(lambda: recorder.now_ns() / NS_PER_S),
                observer=self.system.observer(cluster, recorder),
                progress=RunProgress(display, View(params, recorder, planned_s)),
                supervisor=supervisor,
                machine=machine,
                time_scale=time_scale,
                resources=ExitStack(),
            )
        )
        machine.include(lambda: self.state.cluster.processes())

    def _assemble(self, state: RunState) -> None:
        """Create the clients and the checks. Every run has three checks besides those of its clients."""
        self.state = state
        restarts = Restarts(state)
        self.clients = self.system.clients(state, restarts)
        self.checks: list[Check[Any, Any]] = [restarts, Healing(state), Disks(state, self.system.words)]
        self.checks += self.clients.checks
        self.faults = FaultPhase(state, self.clients, self.checks, is_replay=self._is_replay)

    def use(self, cluster: SupervisedCluster[Any]) -> None:
        """Begin again with this cluster, which has not started."""
        state = self.state
        for node in cluster.nodes.values():
            node.move_on_after = state.machine.move_on_after
            node.on_restart = partial(state.progress.note_restart, node)
        tracing.set_up_power_losses(cluster, state.params, state.schedule)
        observer = self.system.observer(cluster, state.recorder)
        state.progress.view.cluster = cluster
        state.progress.view.observer = observer
        self._assemble(replace(state, cluster=cluster, observer=observer, crashes=[]))

    # --- the steps ---

    @asynccontextmanager
    async def supervised(self) -> AsyncIterator[None]:
        """Refresh the display, handle signals and measure the machine's load during the block."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.state.progress.refresh)
            nursery.start_soon(self.state.supervisor.handle_signals, self._note_signal)
            nursery.start_soon(self.state.machine.watch)
            yield
            nursery.cancel_scope.cancel()

    async def test_cluster(self) -> None:
        """Take all steps from the start to the stop. An error becomes a doubt, and no node is left running."""
        supervisor = self.state.supervisor
        try:
            with supervisor.step():
                await self._attempt()
        finally:
            self.state.cluster.kill_now()  # in case an exception skipped the graceful shutdown
            self._take_crashes()

        for check in self.checks:
            with supervisor.step():
                await check.after_stop()

    async def check_history(self) -> HistoryCheck:
        self.state.progress.enter("checking the history")
        history = HistoryCheck("unknown", "the check was interrupted")
        with self.state.supervisor.step():
            history = await self.clients.check_history()
            return await self.clients.classified(history)
        return history

    def findings(self, history: HistoryCheck) -> Findings:
        families = self.clients.scripted_families
        return collect(self.state, self.checks, history, scripted_families=families, rate=self._rate.record())

    # --- start and stop ---

    async def _attempt(self) -> None:
        params = self.state.params
        progress = self.state.progress
        time_scale = self.state.time_scale
        if schedule_scale(params, self.state.schedule, time_scale) >= BUSY_SLOWDOWN:
            progress.note(f"the machine is busy: the run and its faults take {time_scale:.1f} times as long")

        progress.enter("starting the nodes")
        instruments = tracing.instruments(params, self.state.schedule, self.state.folder)
        for attempt in range(1, START_ATTEMPTS + 1):
            self.use(await self.system.prepare(instruments, self.state.resources))
            try:
                async with self._started(), self._watched():
                    await self.use_clients()
                return
            except Exception as error:
                obstacle = tracing.obstacle(self.state.cluster)
                if attempt == START_ATTEMPTS or not (obstacle or self._is_port_conflict(error)):
                    raise

            if obstacle:
                instruments["avoid_tracer"] = True
                progress.note(f"restarting the nodes untraced, so any kills are not aimed: {obstacle}")
            else:
                progress.note("a port is in use; restarting the nodes on other ports")
            self.state.resources.close()
            self.system.discard(self.state.cluster)

    def _is_port_conflict(self, error: Exception) -> bool:
        """Return whether a node failed before the first operation because another program has one of its ports.

        Each system words that error differently. But all nodes have stopped by now, so their ports can be probed.
        """
        is_failed_start = all(isinstance(leaf, NodeFailed | SetUpFailed) for leaf in leaf_exceptions(error))
        if not is_failed_start or self.state.recorder.tallies:
            return False
        cluster = self.state.cluster
        return any(cluster.has_taken_port(node_id) for node_id, node in cluster.nodes.items() if node.crashed)

    @asynccontextmanager
    async def _started(self) -> AsyncIterator[None]:
        """Start the proxies and the nodes, and stop them after the block."""
        state = self.state
        cluster = state.cluster
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cluster.links.serve)
            nursery.start_soon(log_timestamps.note, cluster.nodes, state.folder.path / "nodes", state.recorder.now_ns)
            for check in self.checks:
                nursery.start_soon(check.while_running)
            try:
                await cluster.start()
                yield
            finally:
                await self._stop()
                nursery.cancel_scope.cancel()

    async def _stop(self) -> None:
        try:
            async with AsyncExitStack() as stack:  # in reverse order, and even if one of them fails
                for check in self.checks:
                    stack.push_async_callback(check.before_stop)
                    stack.callback(self._take_crashes)  # a check that starts a node again makes it forget them
            if self.state.course.is_complete:
                self.state.progress.enter("stopping the nodes")
        finally:
            await self.state.cluster.stop()

    @asynccontextmanager
    async def _watched(self) -> AsyncIterator[None]:
        """Track the leader and the nodes' crashes during the block."""
        state = self.state
        async with trio.open_nursery() as watchers:
            watchers.start_soon(state.observer.run)
            watchers.start_soon(state.cluster.watch_for_crashes, self._note_crash)
            watchers.start_soon(self._end_when_all_exited)
            yield
            await state.cluster.check_fault_support()  # again: a node may have started other processes
            watchers.cancel_scope.cancel()
        state.course = replace(state.course, is_complete=True)

    # --- the clients ---

    async def use_clients(self) -> None:
        """Set up the clients, let them work under faults, and read what they have written."""
        async with self.clients.connected():
            for check in self.checks:
                await check.before_workload()

            async with trio.open_nursery() as watching:
                for check in self.checks:
                    watching.start_soon(self._watch_with, check)
                if await self._work():
                    await self._heal()
                if await self.clients.final_reads():
                    for check in self.checks:
                        await check.after_final_reads()
                watching.cancel_scope.cancel()

    async def _watch_with(self, check: Check[Any, Any]) -> None:
        if cause := await check.during_workload():
            self.faults.end(cause)

    async def _work(self) -> bool:
        """Run the workload while injecting the faults. Return False if the run has ended before them."""
        state = self.state
        await state.cluster.check_fault_support()
        for node in state.cluster.nodes.values():
            node.on_state_change = partial(self._node_changed, node)
        await tracing.begin_workload(state.cluster, state.progress.note)

        began_s = trio.current_time()
        try:
            async with trio.open_nursery() as clients:
                with trio.CancelScope() as self._faults_scope:
                    if not await self.clients.begin():
                        return False
                    began_s = state.progress.view.workload_began = trio.current_time()
                    state.progress.enter(self.clients.activity + (" under faults" if state.schedule.faults else ""))
                    clients.start_soon(self.clients.run)
                    await self._inject_faults()
                self.clients.stop()

                # Operations still in flight at this deadline are canceled and stay pending.
                timeout_s = state.params.operation_timeout_s * state.time_scale
                clients.cancel_scope.deadline = trio.current_time() + timeout_s + STOP_GRACE_S
        finally:
            state.course = replace(state.course, duration_s=trio.current_time() - began_s)
        return True

    async def _inject_faults(self) -> None:
        state = self.state

        def node_pids() -> list[int]:
            return [pid for node in state.cluster.nodes.values() for pid in node.all_pids()]

        async with trio.open_nursery() as monitors:
            monitors.start_soon(self._rate.watch, lambda: state.recorder.operations_completed, node_pids)
            monitors.start_soon(state.progress.show_failures)
            await self.faults.execute()
            monitors.cancel_scope.cancel()

    async def _heal(self) -> None:
        state = self.state
        if state.schedule.faults:
            state.progress.enter("healing")
        for node in state.cluster.nodes.values():
            node.resume()
        try:
            await state.cluster.start()
        except NodeFailed as failure:  # the other nodes may still reveal lost writes
            state.supervisor.doubts.append(NodeUnusable(detail=as_message(failure)))
        self._faults_scope = None

    # --- events ---

    async def _end_when_all_exited(self) -> None:
        """Whenever all nodes have exited, cancel the fault injection if it is running, or else raise ``NoNodeLeft``.

        The faults also end once one tier has no node left.
        """
        cluster = self.state.cluster
        topology = self.state.params.topology
        tiers = topology.members.values() if topology.tiers else ()
        while True:
            await trio.sleep(CRASH_POLL_S)
            has_lost_tier = any(all(cluster.nodes[number].crashed for number in tier) for tier in tiers)
            if (cluster.all_exited or has_lost_tier) and self._faults_scope is not None:
                self._faults_scope.cancel()
            elif cluster.all_exited:
                first = cluster.nodes[min(cluster.members)].crashed
                raise NoNodeLeft(first or "")

    def _node_changed(self, node: SupervisedNode, node_state: NodeState) -> None:
        state = self.state
        is_killed = node_state == "down" and not node.has_exited and self._faults_scope  # unlike at the end of the run
        if is_killed and not self._is_in_power_loss(node):
            state.kills_s.append(state.recorder.now_ns() / NS_PER_S)
        if node_state == "down":
            state.observer.record_down(node.node_id)
        state.recorder.ledger.node_changed(node.node_id, node_state)
        for check in self.checks:
            check.node_changed(node)

    def _is_in_power_loss(self, node: SupervisedNode) -> bool:
        """A fault may put a plain kill between two power losses. The verdict names all that as one power loss."""
        families = self.state.recorder.ledger.active_kills(node.node_id)
        return node.is_losing_power or PowerCut.name in families or (bool(families) and node.loses_unsynced)

    def _take_crashes(self) -> None:
        """Note those since the crash watcher has stopped."""
        for failure in self.state.cluster.take_failures():
            self._note_crash(failure)

    def _note_crash(self, crash: Failure) -> None:
        self.state.crashes.append(NodeCrashed(node=crash.node, detail=crash.message))
        self.state.progress.alert(crash.message.summary)

    def _note_signal(self, number: int) -> None:
        if number == signal.SIGHUP:
            self.state.progress.mute()  # the terminal is gone, and writing to it would fail
        if self.state.is_interrupted:  # for the second time
            self.state.cluster.kill_now()
        self.state.progress.note("interrupted: stopping")
