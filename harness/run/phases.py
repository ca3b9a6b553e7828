"""Defines ``Run``, which implements the phases that ``telegraft.harness.one_run`` puts in order.

Every phase has a time limit:

    start       the nodes; once more if a port was taken, or if they cannot run traced
    set up      what the workload needs, without faults
    control     with ``--system``, the clients' first updates, then one client alone; its violation skips to the stop
    work        ``duration_s`` of workload and faults, once updates succeed; longer if the machine is busy
    heal        all faults end, and nodes that are down restart
    progress    a write and a read through each node (liveness)
    final reads everything that was written
    stop        the nodes, and examine those that did not restart after a kill or a power loss
    check       the history against the model, in a separate process

If every node exits during the work, the faults stop and the nodes restart, since they may reveal lost data. In any
other phase that ends the run. After a failure, SIGINT, SIGTERM or SIGHUP, the nodes are stopped and the verdict names
the cause; a second signal kills them at once. A signal while the report is written loses only the report.
A full disk ends the run in the same way. The history so far is checked, and the verdict is shown, saved or not.

Subclasses supply the workload and any further checks. They are internal, and ``one_run`` lists them.
"""

import errno
import math
import os
import signal
import traceback
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from contextlib import AbstractAsyncContextManager, ExitStack, asynccontextmanager, contextmanager
from functools import partial
from typing import Any, NamedTuple, Protocol

import trio

from linearizability.shared_output.formatting import NS_PER_S, visible
from telegraft.harness.cluster import log_timestamps
from telegraft.harness.cluster.fault_interface import FaultUnsupported, NodeFailed
from telegraft.harness.cluster.node import CRASH_POLL_S, Failure, NodeState, SupervisedCluster, SupervisedNode
from telegraft.harness.cluster.topology import node_label
from telegraft.harness.cluster.tracer.traced_disk import TracedDisk
from telegraft.harness.faults.action_log import ActionLog
from telegraft.harness.faults.families.adapter_fault import AdapterFamily
from telegraft.harness.faults.families.kill import PowerCut
from telegraft.harness.faults.family import Family, FaultPlan, Target
from telegraft.harness.faults.nemesis import POLL_S, RECOVERED_OPERATIONS, Nemesis
from telegraft.harness.faults.schedule import Schedule
from telegraft.harness.faults.tier_links import calling_nodes
from telegraft.harness.message import Text, as_message
from telegraft.harness.params.base import Params
from telegraft.harness.run import disk_findings
from telegraft.harness.run.display import CRASH_COLOR, FAULT_COLOR, HEALED_COLOR, REFRESH_S, Display, View
from telegraft.harness.run.failed_restarts import RestartCheck, with_stop
from telegraft.harness.run.machine_load import BUSY_SLOWDOWN, LoadMonitor
from telegraft.harness.run.node_status import StatusObserver
from telegraft.harness.run.power_losses import set_up_power_losses
from telegraft.harness.run.rate_monitor import RateMonitor
from telegraft.harness.saved_runs.run_folder import RunFolder, save_schedule, saving_evidence
from telegraft.harness.verdict import doubts
from telegraft.harness.verdict.checker_process import HistoryCheck, check_in_subprocess
from telegraft.harness.verdict.decide import MIN_SUCCEEDED, MIN_UPDATES, Findings, PowerLoss
from telegraft.harness.verdict.doubts import NodeCrashed
from telegraft.harness.verdict.remarks import Doubt
from telegraft.harness.workloads.adapter_error import describe_mistake, summarize
from telegraft.harness.workloads.recorded_calls import SetUpFailed
from telegraft.harness.workloads.recorder import Recorder
from telegraft.harness.workloads.words import ADAPTER, Words
from telegraft.impl.runtime.output import leaf_exceptions
from telegraft.impl.runtime.processes.shutdown import termination_signals

START_ATTEMPTS = 2
"""Another program may take a free port before a node binds it, so the start is retried once."""


MAX_TIME_SCALE = 4.0
"""Maximum factor for heartbeats, timeouts and the fault schedule if the machine is busy at the start. They are scaled
together, so a fault spans as many election timeouts as on an idle machine."""

MAX_WAITING = 2.0
"""The total time that the schedule may wait for a cluster that recovers slowly, in units of the run's duration."""

WARM_UP_S = 20.0
"""How long the schedule waits for the first updates. After that, faults may still reveal a violation."""

EXTENSION_S = 120.0
"""The most of its unused waiting time that a short run spends on reaching enough operations."""

FAILURES_SHOWN_AFTER = 10
"""The error of an operation type is shown once this many of its calls have ended, if none has succeeded."""

STOP_GRACE_S = 1.0
"""Grace period beyond the operation timeout before stopping clients are canceled."""

SIGNAL_GRACE_S = 2.0
"""How long a user's command or method may go on after a signal, if it is part of a fault. It may be healing one."""


class NoNodeLeft(NodeFailed):
    """All nodes have exited. Its argument describes the exit of the first."""


EXPECTED_FAILURES: dict[type[Exception], Callable[..., Doubt]] = {
    NoNodeLeft: doubts.AllNodesExited,
    NodeFailed: doubts.NodeUnusable,
    FaultUnsupported: doubts.FaultNotSupported,
    SetUpFailed: doubts.SetUpIncomplete,
}
"""The errors that end a run without a traceback, and the doubt that each raises."""

NO_ROOM = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)


class TimeLimits(NamedTuple):
    """What a campaign allows a run."""

    deadline: float = math.inf  # the Unix time at which it interrupts the run
    faults_s: float = math.inf  # the longest time of its faults, if it has neither tiers nor crash images


NO_LIMITS = TimeLimits()


class Workload(Protocol):
    """The clients that run while faults are injected."""

    async def run(self) -> None:
        """Issue operations until ``stop`` is called, then finish the pending ones."""
        ...

    def stop(self) -> None: ...


class Clients(NamedTuple):
    """The clients of a run, once they are set up."""

    workload: Workload
    final_reads: Callable[[], Awaitable[None]]  # waits for the cluster to recover, and reads what was written


class Run[C: SupervisedCluster[Any]](ABC):
    """Base class that executes the phases of one fault-injection run, on a cluster of type ``C``."""

    activity = "working"

    def __init_subclass__(cls, **options: Any) -> None:
        """Refuse a user's subclass. The verdict would silently lack whatever it reports through hooks that are gone."""
        if not cls.__module__.startswith("telegraft."):
            raise TypeError(
                f"{cls.__name__} cannot subclass `Run`, which is internal; return a `Workload` with your operations "
                "and model from `workload` of the adapter, or give a TOML file a `check` command. See "
                "`telegraft manual faults/workloads`"
            )
        super().__init_subclass__(**options)

    def __init__(
        self, params: Params, schedule: Schedule, folder: RunFolder, recorder: Recorder, display: Display
    ) -> None:
        self.params = params
        self.schedule = schedule
        self.folder = folder
        self.recorder = recorder
        self.display = display
        self.cluster: C | None = None
        self.observer: StatusObserver | None = None
        self.nemesis: Nemesis | None = None
        self.actions = ActionLog(lambda: recorder.now_ns() / NS_PER_S)
        self.doubts: list[Doubt] = []
        self.crashes: list[NodeCrashed] = []
        self.restarts = RestartCheck(recorder.replies_by_node, self.enter)
        self.liveness: Text = ""
        self.has_run_out_of_time = False  # its faults ended early, to meet ``limits``
        self.interrupted = False
        self.obstacle = ""  # why the run is waiting, if it is
        self.resources = ExitStack()  # closed after the report
        self.duration_s = 0.0
        self.limits = NO_LIMITS
        self.is_replay = False
        self.machine = LoadMonitor(self.processes)
        self.rate = RateMonitor(params.clients * params.rate_per_client * params.shape.mean_rate_factor)
        self.time_scale = min(self.machine.slowdown, MAX_TIME_SCALE)
        planned_s = None if params.planned_s is None else (params.planned_s + schedule.overrun_s) * self._schedule_scale
        self.view = View(params, recorder, planned_s)
        self._avoids_tracer = False
        self._has_begun_faults = False
        self._kills_s: list[float] = []
        self._faults_deadline_s = math.inf  # on trio's clock
        self._scope = trio.CancelScope()  # the phase that a signal cancels
        self._user_calls: set[trio.CancelScope] = set()  # see ``ending_after_signal``
        self._faults_scope: trio.CancelScope | None = None  # set from the first fault until the nodes are restarted

    @property
    def _schedule_scale(self) -> float:
        """On a busy machine, faults must still outlast an election. A schedule for tiers waits for its nodes anyway."""
        subject = self.params.subject
        return 1.0 if subject.tiers and not subject.has_leader else self.time_scale

    def enter(self, phase: str) -> None:
        """Set the name of the run's current phase and show it on the display."""
        self.view.phase = phase
        self.display.phase(self.view)

    def add_doubt(self, doubt: Doubt) -> None:
        """Make the run unknown, unless it finds a violation."""
        self.doubts.append(doubt)

    def stop_recording(self, error: OSError) -> None:
        """End the phases, because the run folder takes no more data."""
        doubt = doubts.NotRecorded(error=error.strerror or str(error))
        if doubt not in self.doubts:
            self.add_doubt(doubt)
        self._scope.cancel()

    # --- hooks for subclasses ---

    @abstractmethod
    async def prepare_cluster(self) -> C:
        """Create the cluster without starting its nodes."""

    @abstractmethod
    def create_observer(self, cluster: C) -> StatusObserver:
        """Create the observer that polls the nodes' status and tracks the leader, without starting it."""

    @abstractmethod
    def clients(self, cluster: C, params: Params) -> AbstractAsyncContextManager[Clients]:
        """Set up the clients, and close them after the block. The timeout in ``params`` allows for machine load."""

    def fault_target(self, cluster: C, observer: StatusObserver) -> Target:
        """Return what the faults act on."""
        return Target(cluster, observer.leader, self.params.fault_ports, topology=self.params.topology)

    async def inject_faults(self, cluster: C, observer: StatusObserver) -> None:
        """Execute the fault schedule. The workload stops when this returns."""
        if self.schedule.faults:
            await self._wait_for_updates()
        target = self.fault_target(cluster, observer)
        limit = partial(self.machine.move_on_after, max(MAX_WAITING * self.params.duration_s, WARM_UP_S))
        self._has_begun_faults = True
        is_exact = self.is_replay or self.params.schedule is not None
        retried = () if is_exact else self._required_faults
        nemesis = Nemesis(
            self.schedule,
            target,
            self.recorder,
            self._announce,
            self._schedule_scale,
            self.params.families,
            limit,
            retried,
        )
        nemesis.recovered_operations = self.params.needed(RECOVERED_OPERATIONS)
        self.nemesis = self.view.nemesis = nemesis
        longest_s = self.params.duration_s * (self.time_scale + MAX_WAITING) + nemesis.longest_stops_s
        with self.machine.move_on_after(longest_s):
            try:
                await nemesis.run(self._faults_deadline_s)
            finally:
                if nemesis.schedule != self.schedule:
                    self.schedule = nemesis.schedule
                    save_schedule(self.folder, self.params, self.schedule)
            if self.params.in_campaign or not self.params.may_be_short:  # a slow system completes few operations
                with self.machine.move_on_after(max(MAX_WAITING * self.params.duration_s, EXTENSION_S)):
                    await self._wait_for_successes()

    @property
    def _required_faults(self) -> tuple[str, ...]:
        """The families that a valid run has tested: the named ones, and the default ones for which it had time."""
        had_time = self._has_begun_faults and not (self.has_run_out_of_time or self.interrupted)
        faults = self.schedule.faults if had_time else self.recorder.ledger.entries
        impossible = {name for name, family in self.params.families.items() if not self.supports(family)}
        scheduled = {fault.family for fault in faults} - impossible
        return tuple(name for name in self.params.faults if name in scheduled or name in self.params.required_faults)

    async def _wait_for_successes(self) -> None:
        """Extend the workload until enough operations have succeeded, unless a fault has stopped them for good."""
        while 0 < (succeeded := self.recorder.counted_successes) < self.params.needed(MIN_SUCCEEDED):
            with trio.move_on_after(WARM_UP_S) as limit:
                while self.recorder.counted_successes == succeeded:  # noqa: ASYNC110
                    await trio.sleep(CRASH_POLL_S)
            if limit.cancelled_caught:
                return

    def supports(self, family: Family) -> bool:
        """Return whether faults of this family could be requested for this cluster."""
        return not self.params.obstacle_to(family)

    @property
    def _traced_disks(self) -> dict[int, TracedDisk]:
        nodes = self.cluster.nodes if self.cluster else {}
        return {number: node.traced_disk for number, node in nodes.items() if node.traced_disk is not None}

    @property
    def _message_words(self) -> Words:
        return ADAPTER

    def _label(self, node: int) -> str:
        return node_label(node, self.params.topology.names)

    @property
    def check_deadline_s(self) -> float:
        return self.params.check_deadline_s

    @property
    def cluster_options(self) -> dict[str, Any]:
        """The arguments for ``prepare`` in ``system_cluster`` that enable this run's faults and tracing."""
        required = {self.params.families[name].requires for name in self.params.faults}
        return {
            "lose_unsynced": self.params.lose_unsynced,
            "lose_power": not required.isdisjoint(("power", "images")),
            "aim_kills": any(plan.is_aimed for plan in self.schedule.faults),
            "avoid_tracer": self._avoids_tracer,
            "delay_syncs": "delayed-syncs" in required,
            "fail_syncs": "failed-syncs" in required,
            "step_clocks": "clock" in required,
            "traces": self.folder.traces if self.params.trace else None,
        }

    # --- phases ---

    async def with_cluster(self, test: Callable[[C], Awaitable[None]]) -> None:
        """Prepare a cluster and call ``test`` with it, again if the start must be retried.

        Failures are recorded, not raised. No node is left running.
        """
        try:
            with trio.CancelScope() as self._scope:
                await self._attempt(test)
        except BaseException as raised:  # also sys.exit() in an adapter, which must not set the exit code
            if any(isinstance(error, trio.Cancelled | KeyboardInterrupt) for error in leaf_exceptions(raised)):
                raise
            for error in leaf_exceptions(raised):
                self._note_failure(error)
        finally:
            if self.cluster is not None:
                self.cluster.kill_now()  # in case an exception skipped the graceful shutdown
                for failure in self.cluster.take_failures():  # those since the crash watcher stopped
                    self._note_crash(failure)

    def _note_failure(self, error: BaseException) -> None:
        if isinstance(error.__cause__, FaultUnsupported):  # a node whose tracer cannot start
            self.add_doubt(doubts.FaultNotSupported(detail=as_message(error)))
            return
        for expected, doubt in EXPECTED_FAILURES.items():
            if isinstance(error, expected):
                self.add_doubt(doubt(detail=as_message(error)))
                return

        if isinstance(error, OSError) and error.errno in NO_ROOM:
            self.stop_recording(error)
            return

        # A bug in the harness or the adapter makes the verdict unknown, but the history is still checked.
        if mistake := describe_mistake(error):
            self.add_doubt(doubts.AdapterMistake(detail=mistake))
        else:
            self.add_doubt(doubts.HarnessFailed(error=summarize(error), file=self.folder.error.name))
        with saving_evidence(self.folder.error), self.folder.error.open("a", errors="backslashreplace") as file:
            file.writelines(traceback.format_exception(error))

    async def check(self) -> HistoryCheck:
        return await self._check_with(self.params.check_options)

    async def _check_with(self, options: Mapping[str, str]) -> HistoryCheck:
        self.enter("checking the history")
        with trio.CancelScope() as self._scope:
            params = self.params
            return await check_in_subprocess(
                self.folder.history,
                self.check_deadline_s,
                params.model_name,
                params.partition_by,
                self.machine.move_on_after,
                options,
            )
        return HistoryCheck("unknown", "the check was interrupted")

    async def _attempt(self, test: Callable[[C], Awaitable[None]]) -> None:
        if self._schedule_scale >= BUSY_SLOWDOWN:
            self._note(f"the machine is busy: the run and its faults take {self.time_scale:.1f} times as long")

        self.enter("starting the nodes")
        for attempt in range(1, START_ATTEMPTS + 1):
            cluster = await self.prepare_cluster()
            self.cluster = self.view.cluster = cluster
            for node in cluster.nodes.values():
                node.move_on_after = self.machine.move_on_after
            for number, disk in self._traced_disks.items():
                set_up_power_losses(disk, number, self.params, self.schedule)

            try:
                await test(cluster)
                return
            except Exception as error:
                obstacle = self._tracing_obstacle()
                if attempt == START_ATTEMPTS or not (obstacle or self._is_port_conflict(error, cluster)):
                    raise
            if obstacle:
                self._avoids_tracer = True
                self._note(f"restarting the nodes untraced, so any kills are not aimed: {obstacle}")
            else:
                self._note("a port is in use; restarting the nodes on other ports")
            self.crashes.clear()
            self.restarts = RestartCheck(self.recorder.replies_by_node, self.enter)

    def _tracing_obstacle(self) -> str:
        """Return why a tracer that only aims kills has ended its node before the workload began, or ""."""
        for number, disk in self._traced_disks.items():
            if not disk.has_workload_begun and disk.has_killed_node():
                return f"{self._label(number)}: {disk.status.problem}"
        return ""

    def _is_port_conflict(self, error: Exception, cluster: C) -> bool:
        """Return whether a node failed before the first operation because another program has one of its ports.

        Each system words that error differently. But all nodes have stopped by now, so their ports can be probed.
        """
        is_failed_start = all(isinstance(leaf, NodeFailed | SetUpFailed) for leaf in leaf_exceptions(error))
        if not is_failed_start or self.recorder.tallies:
            return False
        return any(cluster.has_taken_port(node_id) for node_id, node in cluster.nodes.items() if node.crashed)

    @asynccontextmanager
    async def started(self, cluster: C) -> AsyncIterator[None]:
        """Start the proxies and the nodes, and stop them after the block."""
        async with trio.open_nursery() as links:
            links.start_soon(cluster.links.serve)
            links.start_soon(self._watch_logs, cluster)
            try:
                await cluster.start()
                yield
            finally:
                await self._stop(cluster)
                links.cancel_scope.cancel()

    def excused_from_restarting(self, cluster: C) -> set[int]:
        # An adapter's own fault may have changed the files or the membership of a node that it restarts.
        own = {name for name, family in self.params.families.items() if isinstance(family, AdapterFamily)}
        excused = {node for entry in self.recorder.ledger.entries if entry.family in own for node in entry.kills}
        excused |= self.actions.unsettled
        if self.params.topology.tiers:  # what keeps a node from starting may be in a tier that it calls
            excused |= calling_nodes(cluster.links, self.params.topology)
        return excused

    async def _stop(self, cluster: C) -> None:
        try:
            for failure in cluster.take_failures():
                self._note_crash(failure)
            await self.restarts.start_again(cluster, self.excused_from_restarting(cluster))
        finally:
            await cluster.stop()
        has_adapter = self.params.subject.has_adapter
        control_in = self.folder.path / "nodes" if has_adapter else None
        await self.restarts.conclude(control_in=control_in, names=self.params.topology.names)

    @property
    def client_params(self) -> Params:
        """The parameters with an operation timeout that allows for machine load."""
        return self.params.model_copy(update={"operation_timeout_s": self.params.operation_timeout_s * self.time_scale})

    @asynccontextmanager
    async def watched(self, cluster: C) -> AsyncIterator[None]:
        """Track the leader and the nodes' crashes during the block."""
        self.observer = self.view.observer = self.create_observer(cluster)
        async with trio.open_nursery() as watchers:
            watchers.start_soon(self.observer.run)
            watchers.start_soon(cluster.watch_for_crashes, self._note_crash)
            watchers.start_soon(self._end_when_all_exited, cluster)
            yield
            await cluster.check_fault_support()  # again: a node may have started other processes
            watchers.cancel_scope.cancel()
        await self._after_clients()
        self.enter("stopping the nodes")

    async def _after_clients(self) -> None:  # noqa: B027 - optional
        """Do what needs the nodes to itself."""

    async def _wait_for_updates(self) -> None:
        ledger = self.recorder.ledger
        needed = self.params.needed(MIN_UPDATES)
        with self.machine.move_on_after(WARM_UP_S):
            while ledger.updates < needed:  # noqa: ASYNC110
                await trio.sleep(POLL_S)
            return
        self._note(f"only {ledger.updates} of {needed} updates succeeded in time; starting the faults anyway")

    async def _end_when_all_exited(self, cluster: C) -> None:
        """Whenever all nodes have exited, cancel the fault injection if it is running, or else raise ``NoNodeLeft``.

        The faults also end once one tier has no node left.
        """
        topology = self.params.topology
        tiers = topology.members.values() if topology.tiers else ()
        while True:
            await trio.sleep(CRASH_POLL_S)
            has_lost_tier = any(all(cluster.nodes[number].crashed for number in tier) for tier in tiers)
            if (cluster.all_exited or has_lost_tier) and self._faults_scope is not None:
                self._faults_scope.cancel()
            elif cluster.all_exited:
                first = cluster.nodes[min(cluster.members)].crashed
                raise NoNodeLeft(first or "")

    async def work(self, workload: Workload, cluster: C) -> None:
        """Run the workload while injecting the scheduled faults, then resume or restart all nodes."""
        assert self.observer is not None
        await cluster.check_fault_support()
        self.restarts.startup_s = self.view.now_s
        for node in cluster.nodes.values():
            node.on_state_change = partial(self._node_changed, node)
            self.restarts.node_changed(node)
        if obstacle := self._tracing_obstacle():
            raise NodeFailed(obstacle)
        for number, disk in self._traced_disks.items():
            await trio.to_thread.run_sync(disk.begin_workload)
            if disk.has_withdrawn():
                label = self._label(number)
                self._note(f"{label} cannot be traced, so any kills are not aimed: {disk.status.problem}")

        began = trio.current_time()
        try:
            async with trio.open_nursery() as clients:
                with trio.CancelScope() as self._faults_scope:
                    if not await self._may_start_clients():
                        return
                    began = self.view.workload_began = trio.current_time()
                    self.enter(f"{self.activity} under faults" if self.schedule.faults else self.activity)
                    clients.start_soon(workload.run)
                    async with trio.open_nursery() as monitor:
                        monitor.start_soon(self._watch_rate, cluster)
                        monitor.start_soon(self._show_failures)
                        await self.inject_faults(cluster, self.observer)
                        monitor.cancel_scope.cancel()
                workload.stop()
                # Operations still in flight at this deadline are canceled and stay pending.
                clients.cancel_scope.deadline = (
                    trio.current_time() + self.params.operation_timeout_s * self.time_scale + STOP_GRACE_S
                )
        finally:
            self.duration_s = trio.current_time() - began
        if self.schedule.faults:
            self.enter("healing")
        for node in cluster.nodes.values():
            node.resume()
        try:
            await cluster.start()
        except NodeFailed as failure:  # the other nodes may still reveal lost writes
            self.add_doubt(doubts.NodeUnusable(detail=as_message(failure)))
        self._faults_scope = None

    async def _may_start_clients(self) -> bool:
        """Do what precedes the concurrent clients, and return whether the run goes on."""
        return True

    def findings(self, history_check: HistoryCheck) -> Findings:
        """Collect the evidence for the verdict."""
        ledger = self.recorder.ledger
        outcomes = ledger.outcomes()
        fired = dict.fromkeys(self.params.faults, 0) | {name: sum(row.values()) for name, row in outcomes.items()}
        nemesis_problems = self.nemesis.problems if self.nemesis is not None else []
        names = self.params.topology.names
        disk_problems = disk_findings.problems(
            self._traced_disks, names, has_operations=bool(self.recorder.tallies), words=self._message_words
        )
        nemesis_notes = self.nemesis.notes if self.nemesis is not None else []
        loss_notes = disk_findings.loss_notes(self._traced_disks, self.recorder.started_ns, names)
        split_terms = self.observer.split_terms if self.observer is not None else []
        started = self.nemesis.started if self.nemesis is not None else {}
        failed_restarts = [with_stop(failure, started, self.params.families) for failure in self.restarts.found]
        findings = Findings(
            history_check=history_check,
            operations=self.recorder.tallies,
            uncounted=self.recorder.uncounted,
            faults=fired,
            fault_outcomes=outcomes,
            untested=ledger.untested(),
            unreached=ledger.unreached(),
            faults_not_tried=self._faults_not_tried(),
            updates_until_healed=ledger.updates_until_healed,
            fault_notes=self.restarts.notes + nemesis_notes + loss_notes,
            kills_s=self._kills_s,
            power_losses=[
                PowerLoss((loss.at_ns - self.recorder.started_ns) / 1e9, bool(loss.files))
                for disk in self._traced_disks.values()
                for loss in disk.status.losses
            ],
            faults_required=self._required_faults,
            leader_changes=self.observer.leader_changes if self.observer is not None else 0,
            violations=[*split_terms, *failed_restarts],
            crashes=list(self.crashes),
            doubts=list(self.doubts),
            hints=disk_findings.hints(self._traced_disks, self.params.topology),
            liveness=disk_findings.with_lost_files(self.liveness, self._traced_disks, names),
            interrupted=self.interrupted,
            obstacle=self.obstacle,
            machine=self.machine.record(),
            rate=self.rate.record(),
        )
        findings.doubts += [doubts.FaultNotHealed(detail=text) for text in nemesis_problems]
        findings.doubts += [doubts.DiskNotTracked(detail=text) for text in disk_problems]
        if self.params.loses_power:
            findings.power_loss_keys = disk_findings.power_loss_keys(self._traced_disks)
        return findings

    def _faults_not_tried(self) -> list[str]:
        params = self.params
        if params.planned_s is None:  # a scripted scenario has its own faults
            return []
        tried = {*params.faults, *params.actions}
        if params.lose_unsynced and params.kills_nodes:
            tried.add(PowerCut.name)
        return [name for name, family in params.families.items() if name not in tried and self.supports(family)]

    def command_lines(self) -> dict[str, list[list[str]]]:
        """Return the commands of each node's first start. Bytes that JSON cannot hold are escaped."""
        nodes = self.cluster.nodes if self.cluster is not None else {}
        return {
            str(number): [
                [os.fsencode(word).decode(errors="backslashreplace") for word in line] for line in node.first_commands
            ]
            for number, node in nodes.items()
        }

    def processes(self) -> list[int]:
        """Return the PIDs of the harness, its tracers and the started nodes."""
        nodes = self.cluster.nodes.values() if self.cluster is not None else ()
        tracers = (disk.process.pid for disk in self._traced_disks.values() if disk.process is not None)
        return [os.getpid(), *tracers, *(pid for node in nodes for pid in node.pids)]

    # --- background tasks ---

    @asynccontextmanager
    async def supervised(self) -> AsyncIterator[None]:
        """Refresh the display, handle signals and measure the machine's load during the block."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.refresh_display)
            nursery.start_soon(self.handle_signals)
            nursery.start_soon(self.machine.watch)
            yield
            nursery.cancel_scope.cancel()

    async def _watch_logs(self, cluster: C) -> None:
        await log_timestamps.note(cluster.nodes, self.folder.path / "nodes", self.recorder.now_ns)

    async def _watch_rate(self, cluster: C) -> None:
        def node_pids() -> list[int]:
            return [pid for node in cluster.nodes.values() for pid in node.all_pids()]

        await self.rate.watch(lambda: self.recorder.operations_completed, node_pids)

    async def _show_failures(self) -> None:
        """Show why operations never succeed, which the verdict may say only minutes later."""
        shown: set[str] = set()
        while True:
            await trio.sleep(REFRESH_S)
            for f, tally in self.recorder.tallies.items():
                if not tally.ok and tally.completed >= FAILURES_SHOWN_AFTER and f not in shown:
                    shown.add(f)
                    error = " ".join(self.recorder.last_errors[f].split())  # it may quote a page of HTML
                    text = f"no {f} has succeeded yet: {visible(error)}"
                    self._note(text)
                    self.display.operation_fails(f, text)

    async def refresh_display(self) -> None:
        while True:
            self.view.sample()
            self.display.refresh(self.view)
            await trio.sleep(REFRESH_S)

    async def handle_signals(self) -> None:
        """Cancel the current phase on SIGINT, SIGTERM or SIGHUP. On a second signal, also kill the nodes."""
        with trio.open_signal_receiver(signal.SIGINT, *termination_signals()) as signals:
            async for number in signals:
                if number == signal.SIGHUP:
                    self.display = Display()  # the terminal is gone, and writing to it would fail
                if self.interrupted and self.cluster is not None:
                    self.cluster.kill_now()
                self.interrupted = True
                self._note("interrupted: stopping")
                self._scope.cancel()
                for call in self._user_calls:
                    call.deadline = min(call.deadline, trio.current_time() + SIGNAL_GRACE_S)

    @contextmanager
    def ending_after_signal(self) -> Iterator[trio.CancelScope]:
        """Cancel the block soon after a signal, even if a fault shields it from the end of the phase."""
        with trio.move_on_after(SIGNAL_GRACE_S if self.interrupted else math.inf) as call:
            self._user_calls.add(call)
            try:
                yield call
            finally:
                self._user_calls.remove(call)

    def _announce(self, plan: FaultPlan, description: str, started: bool) -> None:
        text, color = (description, FAULT_COLOR) if started else (f"healed: {description}", HEALED_COLOR)
        self._note(text, color)

    def _node_changed(self, node: SupervisedNode, state: NodeState) -> None:
        is_killed = state == "down" and not node.has_exited and self._faults_scope  # unlike at the end of the run
        if is_killed and not self._is_in_power_loss(node):
            self._kills_s.append(self.view.now_s)
        if state == "down" and self.observer:
            self.observer.record_down(node.node_id)
        self.recorder.ledger.node_changed(node.node_id, state)
        self.restarts.node_changed(node)

    def _is_in_power_loss(self, node: SupervisedNode) -> bool:
        """A fault may put a plain kill between two power losses. The verdict names all that as one power loss."""
        families = self.recorder.ledger.active_kills(node.node_id)
        return node.is_losing_power or PowerCut.name in families or (bool(families) and node.loses_unsynced)

    def _note_crash(self, crash: Failure) -> None:
        self.crashes.append(NodeCrashed(node=crash.node, detail=crash.message))
        self._note(crash.message.summary, CRASH_COLOR)

    def _note(self, text: str, color: str = "") -> None:
        self.view.events.append((self.view.now_s, text, color))
        self.display.event(self.view, text, color)
