"""Runs a generic workload against any ``System``, and checks that its traffic went through the proxies.

The system must be healthy before clients begin, and again after the last fault. If it does not recover, clients still
read what they can, because a lost write is a violation with or without progress.
"""

from __future__ import annotations

import json
import math
import shutil
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import replace
from functools import cached_property, partial
from pathlib import Path
from typing import Any, cast

import msgspec
import trio

from harness.cluster.node import NodeState, SupervisedNode
from harness.cluster.restart_policy import RestartPolicy
from harness.cluster.step_log import StepLog
from harness.faults.activity import wait_until
from harness.faults.family import Family, FaultMissed, Target
from harness.faults.tier_links import TierLink, used_links
from harness.report.doubts import ProxiesBypassed, StillCatchingUp, TiersUnused
from harness.report.hints import TierFaultsLeftOut
from harness.report.remarks import DoubtText
from harness.report.result_keys import Example, SystemDescription, SystemKeys
from harness.run.adapter_error import call_method, describe_method, wrong_result
from harness.run.backlog import Backlog, Shortfall
from harness.run.bank_workload import Transfers
from harness.run.built_in_workloads import DigitCounter, ListAppend, Mix
from harness.run.checker_process import HistoryCheck
from harness.run.client_log import logging_to
from harness.run.failed_restarts import LINES_SEARCHED, error_line
from harness.run.keyed_workload import BacklogWait, KeyedWorkload
from harness.run.node_status import StatusObserver
from harness.run.params import DEFAULT_CLIENTS, Params
from harness.run.recorded_calls import PINNED_WRITERS, Caller, SetUpFailed
from harness.run.runner import Run
from harness.run.verdict import Findings
from harness.run.workload import Workload
from harness.systems import registry, step_check, tier_findings
from harness.systems.adapter_calls import (
    FAILOVER_SHARE,
    TIMEOUT_ADVICE,
    AdaptiveLimit,
    SystemCaller,
    call_adapter,
    describe_error,
)
from harness.systems.adapter_check import (
    data_survives,
    describe_failures,
    evaluate_smoke_test,
    never_succeeded,
)
from harness.systems.bypass_detection import udp_socket
from harness.systems.cluster import SystemCluster, prepare
from harness.systems.counter_digits import describe_miscount
from harness.systems.crash_loops import CrashLoopCheck
from harness.systems.damaged_leader import needs_promotion, promote_damaged_node
from harness.systems.late_updates import UNSETTLED, without_late_updates
from harness.systems.params import SystemParams
from harness.systems.paused_calls import PausedCalls
from harness.systems.service.adapter import DescribedService, file_warnings
from harness.systems.service.description import HEALTHY
from harness.systems.service.node_program import steps_file
from harness.systems.set_up_check import Conclusion, SetUpCheck
from harness.systems.shared_proxies import SharedProxies
from harness.systems.signal_reach import ReachCheck
from harness.systems.system import Site, System
from harness.systems.violation_text import LostWrites, can_lose_writes, contradiction_lines, lost_writes
from linearizability.explaining.explanation import MAX_CORE_SIZE
from linearizability.report.contradiction import MAX_ROWS

HEALTH_CHECK_TIMEOUTS = 2
"""The operation timeouts that a health check gets at first. It may be slow while the system is unhealthy."""

POLL_S = 0.3

PATIENCE_ADVICE = "if it needs longer, raise `patience_s` of the adapter"

STATUS_INTERVAL_S = 5.0
"""Minimum interval between status lines while waiting for the system to become healthy."""

LEADER_POLL_S = 0.3
LEADER_TIMED_OUT = f"`leader` of the adapter timed out; {TIMEOUT_ADVICE}"

CLOSING_S = 20.0
"""The time that a run needs after its faults: for the recovery, the final reads and the check."""

BACKLOG_SHARE = 0.2
"""The most of its remaining time that a run sets aside to wait for missing adds."""

BYPASSES_SHOWN = 6


class SystemObserver(StatusObserver):
    """Polls the adapter for the leader. Adapters report no terms, so the leaders are only numbered."""

    has_terms = False

    def __init__(self, cluster: SystemCluster, system: System, run: SystemRun) -> None:
        super().__init__(cluster.node_ids, run.recorder)
        self._cluster = cluster
        self._system = system
        self._time_scale = run.time_scale
        self._timeout_s = run.params.operation_timeout_s * run.time_scale
        self.problem = LEADER_TIMED_OUT
        """The outcome of the last ``leader`` call, to explain why no leader was found."""

    async def run(self) -> None:
        limit = AdaptiveLimit()
        while True:
            found = None
            with limit.attempt(FAILOVER_SHARE * self._timeout_s, len(self.views) * self._timeout_s) as asking:
                found, error = await _query(self._system.leader, self._cluster.sites)
            self.problem = LEADER_TIMED_OUT if asking.cancelled_caught else _describe_call("leader", found, error)
            try:
                is_node = found in self.views
            except TypeError:
                raise wrong_result(self._system.leader, found, "a node's number, or None") from None

            for node, view in self.views.items():
                view.responsive = self._cluster.nodes[node].state == "up"
                view.role = "leader" if node == found else ""
            if is_node and found != self.leader():
                self.record_leader(found, max(self.leaders, default=0) + 1)
            await trio.sleep(LEADER_POLL_S * self._time_scale)


async def _query(question: Callable[[Any], Any], where: Site | dict[int, Site]) -> tuple[Any, Exception | None]:
    """Call an adapter function and return (result, None) or (None, error). Errors are normal while nodes are down."""
    try:
        return await call_adapter(question, where), None
    except Exception as error:
        return None, error


def _describe_call(function: str, answer: Any, error: Exception | None) -> str:
    """Return a sentence that says what the adapter's ``function`` returned, or with which error it failed."""
    return f"`{function}` of the adapter {_describe_end(answer, error)}"


def _describe_end(answer: Any, error: Exception | None) -> str:
    return f"returned {answer!r}" if error is None else f"failed: {describe_error(error)}"


def _log_tails(cluster: SystemCluster) -> str:
    tails = "\n".join(f"{node.label}:\n{node.log_tail()}" for node in cluster.nodes.values())
    return f"the nodes' logs end:\n{tails}"


def _copy_data(directory: Path) -> None:
    """Copy a node's directory to a sibling with the suffix ``.before-set-up``, for later inspection."""
    with suppress(OSError):  # sockets and files that vanish are left out; the rest is copied
        shutil.copytree(directory, directory.with_suffix(".before-set-up"), symlinks=True)


async def _close(callers: list[SystemCaller]) -> None:
    async with trio.open_nursery() as nursery:
        for caller in callers:
            nursery.start_soon(caller.aclose)


class SystemRun(Run[SystemCluster]):
    """A fault-injection run of the generic workload (``KeyedWorkload``) against a system, through its adapter."""

    params: SystemParams
    _was_set_up_again = _has_read_everything = False
    _shortfall: Shortfall | None = None
    _version = ""
    _has_disk_faults = False
    _shown_obstacle = ""
    _quiet_until_s = 0.0  # no obstacle is shown before then
    _reach: Mapping[int, ReachCheck] = {}
    _set_up_check: SetUpCheck | None = None  # once the cluster is ready for the workload
    _used_links: tuple[TierLink, ...] = ()
    _step_log: StepLog | None = None  # with a ``protocol``
    _step_check: step_check.StepCheck | None = None
    _promotion_note = ""
    _scheduled_leader_changes = 0  # those before the promotion

    @cached_property
    def system(self) -> System:
        system = registry.create(self.params.adapter, self.params.model, self.params.all_options)
        if self.params.shape.value_bytes:
            system.value_bytes = self.params.shape.value_bytes
        return system

    @cached_property
    def _cluster_resources(self) -> ExitStack:
        return self.resources.enter_context(ExitStack())

    @cached_property
    def _keys(self) -> SystemKeys:
        """The keys of verdict.json that ``findings`` sets."""
        return SystemKeys(has_leader=self.params.has_leader, pinned_writers=PINNED_WRITERS)

    @cached_property
    def _paused_calls(self) -> PausedCalls:
        return PausedCalls()

    @cached_property
    def _crash_loops(self) -> CrashLoopCheck:
        return CrashLoopCheck()

    @property
    def _restart_policies(self) -> dict[str, RestartPolicy]:
        """Those of the nodes with ``restart``, by host name."""
        nodes = self.cluster.nodes if self.cluster else {}
        host_name = self.params.topology.host_name
        return {host_name(number): node.restart_policy for number, node in nodes.items() if node.restart_policy}

    @property
    def cluster_options(self) -> dict[str, Any]:
        families = (self.params.families[plan.family] for plan in self.schedule.faults)
        has_peers = self.params.topology.size > 1
        has_faults_between_nodes = has_peers and any(family.is_between_nodes for family in families)
        may_meet_other_run = self.params.in_campaign and bool(self.params.user_file)
        return super().cluster_options | {"watch_files": has_faults_between_nodes or may_meet_other_run}

    async def prepare_cluster(self) -> SystemCluster:
        self._version = str(call_method(self.system.version) or "")  # here, an error still leads to a verdict
        self._has_disk_faults = self.system.capabilities.disk_faults
        if self.cluster is None:  # the adapter has been loaded by now, and has set up its loggers
            self.resources.enter_context(logging_to(self.folder.client_log))
        else:  # a port was taken, and the files of that attempt may hold its addresses
            self._cluster_resources.close()
            (self.folder.path / "nodes").rename(self.folder.path / "nodes-first-attempt")
            for site in self.cluster.sites.values():
                if site.trace is not None:
                    site.trace.unlink(missing_ok=True)
        cluster = await prepare(
            self.system, self.folder.path, self.params.nodes, resources=self._cluster_resources, **self.cluster_options
        )
        for node in cluster.nodes.values():
            node.on_restart = partial(self._note_restart, node)
        if isinstance(self.system, DescribedService) and self.system.protocol:
            sites = [site for site in cluster.all_sites.values() if self.system.program_of(site).logs_steps]
            writers = {site.node: cluster.nodes[site.node] for site in sites}
            self._step_log = StepLog(steps_file(sites[0]), writers, self.recorder.now_ns)
            self._cluster_resources.callback(self._step_log.close)
        return cluster

    async def _watch_logs(self, cluster: SystemCluster) -> None:
        async with trio.open_nursery() as nursery:
            if self._step_log:
                nursery.start_soon(self._step_log.watch)
            await super()._watch_logs(cluster)

    def _note_restart(self, node: SupervisedNode, exit_summary: str) -> None:
        """Show the first, second, fourth restart and so on, so that a crash loop hides no other message."""
        assert node.restart_policy is not None
        exits = node.restart_policy.exits
        if exits.bit_count() == 1:
            log = node.log_tail(LINES_SEARCHED)
            advice = node.machine.advice(log) if node.machine else ""
            cause = ". ".join(filter(None, [error_line(log), advice]))
            self._note(f"{exit_summary}; restart {exits}. Its log: {cause}")

    def create_observer(self, cluster: SystemCluster) -> StatusObserver:
        return SystemObserver(cluster, self.system, self)

    def supports(self, family: Family) -> bool:
        return super().supports(family) and (family.requires != "disk" or self._has_disk_faults)

    def _reach_check(self, cluster: SystemCluster, number: int) -> ReachCheck:
        check = ReachCheck(
            cluster.nodes[number],
            cluster.listen_addresses(number),
            with_udp=bool(self.system.udp_ports),
            own_network=self.system.own_network,
        )
        check.note_healthy(cluster.all_sites[number].directory)
        return check

    def _node_changed(self, node: SupervisedNode, state: NodeState) -> None:
        super()._node_changed(node, state)
        self._paused_calls.node_changed(node.node_id, state)
        check = self._reach.get(node.node_id)
        if check and (unreached := check.state_changed()):
            self.recorder.ledger.not_reached(node.node_id, unreached, is_pause=state == "paused")

    def fault_target(self, cluster: SystemCluster, observer: StatusObserver) -> Target:
        return replace(super().fault_target(cluster, observer), call_adapter=partial(self._call_fault_method, cluster))

    async def inject_faults(self, cluster: SystemCluster, observer: StatusObserver) -> None:
        topology = self.params.topology
        cluster.links.replies_before_workload = cluster.links.reply_bytes()
        if topology.tiers and self.schedule.faults:  # the front may be healthy while a tier is still installing itself
            target = self.fault_target(cluster, observer)
            await wait_until(lambda: not tier_findings.unused_tiers(cluster.links, topology), target)
        with trio.move_on_after(self._time_for_faults_s()) as limit:
            await super().inject_faults(cluster, observer)
        if limit.cancelled_caught:
            self.display.expect_delay(CLOSING_S)  # a busy machine may need longer, and only the verdict is missing
        self._used_links = tuple(used_links(cluster.links, topology))  # before the next health check
        await self._crash_loops.run(cluster)  # the clients go on, because a node may exit only under load

    def _time_for_faults_s(self) -> float:
        """A schedule for tiers waits for their restarts, so a campaign cannot foresee its length.

        A run that is canceled has no final reads, and so shows no lost write. It had better leave out its last faults.
        """
        if not self.params.tiers or self.params.schedule is not None:
            return math.inf
        left_s = max(self.deadline - time.time() - CLOSING_S, 0)
        backlog_s = min(self.system.patience_s, BACKLOG_SHARE * left_s) if self.system.workload().settle_s else 0
        return left_s - backlog_s

    async def _call_fault_method(self, cluster: SystemCluster, method: str, node: int, poll: bool) -> Any:
        """Call a method of an ``AdapterFault``; with ``poll``, until it returns true. Raises ``FaultMissed``."""
        last = f"`{method}` of the adapter did not finish within {self.system.patience_s:g} s; {PATIENCE_ADVICE}"
        with self.machine.move_on_after(self.system.patience_s):
            while True:
                answer, error = await _query(getattr(self.system, method), cluster.sites[node])
                if error is None and (answer or not poll):
                    return answer
                last = _describe_call(method, answer, error)
                if not poll or (cluster.nodes[node].crashed and not cluster.nodes[node].may_exit):
                    break
                await trio.sleep(POLL_S)
        raise FaultMissed(last)

    async def run_clients(self, cluster: SystemCluster, params: Params) -> None:
        self.enter("waiting for a healthy cluster")
        if self.system.set_up_first:
            await self._set_up(cluster, retry=True)
        if why := await self._wait_until_healthy(cluster, at_start=True):
            await self._crash_loops.run(cluster)
            raise SetUpFailed(f"the cluster did not become healthy{why}; {_log_tails(cluster)}")
        if not self.system.set_up_first:
            await self._set_up(cluster)
        self._reach = {number: self._reach_check(cluster, number) for number in cluster.nodes}
        set_up = SetUpCheck(self.system, self.params, cluster, self.recorder, params.operation_timeout_s)
        self._set_up_check = set_up
        with closing(set_up):
            await set_up.before_workload()
            async with trio.open_nursery() as watching:
                watching.start_soon(set_up.watch)
                await self._run_workload(cluster, params, set_up)
                watching.cancel_scope.cancel()

    async def _run_workload(self, cluster: SystemCluster, params: Params, set_up: SetUpCheck) -> None:
        generator = self.system.workload()
        callers: list[SystemCaller] = []

        def caller_of(lane: int) -> Caller:
            callers.append(SystemCaller(self.system, cluster.sites, lane, generator.reads))
            return self._paused_calls.watching(callers[-1], generator.reads)

        first_generation = set_up.initial.first_generation
        workload = KeyedWorkload(
            params,
            self.recorder,
            caller_of,
            generator,
            self.machine.move_on_after,
            PINNED_WRITERS,
            self._backlog_wait(generator),
            first_generation,
        )
        try:
            await self.work(workload, cluster)
            if self.params.is_smoke_test and never_succeeded(self.recorder.tallies):
                return  # the smoke test has already failed

            # The clients that a campaign has added may hold the last connections that the system allows. In a user's
            # workload they stay connected, because closing may release a lock.
            if isinstance(generator, Mix | ListAppend | Transfers):
                await _close(callers[DEFAULT_CLIENTS : params.clients])
            health_check_index = self.recorder.records
            await self._check_recovery(workload, cluster)
            await self._read_under_damaged_leader(workload, cluster)
            await self._crash_loops.run(cluster)
        finally:
            with trio.CancelScope(shield=True):
                await _close(callers)
        if not self.liveness:
            await set_up.after_final_reads(health_check_index, self.machine.move_on_after)

    def _backlog_wait(self, generator: Workload) -> BacklogWait | None:
        """Return the wait for missing adds, if the workload is a built-in one for an eventually consistent system."""
        if type(generator) is not Mix or not generator.settle_s:
            return None

        def show(waited_s: float, missing: str) -> None:
            self.obstacle = ""
            if missing:
                self._note_obstacle(missing, f"waiting, after {waited_s:.0f} of {self.system.patience_s:g} s: ")

        initial = json.loads(self.params.check_options.get("initial", "null"))
        backlog = Backlog(is_counter=generator.increments, initial=initial)
        return BacklogWait(backlog, self.system.patience_s, self.display.expect_delay, show)

    @contextmanager
    def _waiting(self, obstacle: str, *, quiet_s: float) -> Iterator[None]:
        """Limit a wait to the adapter's patience. If the run is interrupted, its verdict names the last obstacle."""
        self.obstacle = obstacle
        self._shown_obstacle = ""
        self._quiet_until_s = trio.current_time() + quiet_s
        try:
            with self.machine.move_on_after(self.system.patience_s):
                yield
        finally:
            if not self.interrupted:
                self.obstacle = ""

    def _note_obstacle(self, obstacle: str, prefix: str) -> None:
        self.obstacle = obstacle
        if obstacle != self._shown_obstacle and trio.current_time() >= self._quiet_until_s:
            self._shown_obstacle = obstacle
            self._quiet_until_s = trio.current_time() + STATUS_INTERVAL_S
            self._note(prefix + obstacle)

    async def _set_up(self, cluster: SystemCluster, *, retry: bool = False) -> None:
        """Call the adapter's ``set_up``; with ``retry``, until it succeeds or a node exits. Raises ``SetUpFailed``."""
        last = f"; {PATIENCE_ADVICE}"
        with self._waiting("`set_up` of the adapter has not returned", quiet_s=0):
            while error := (await _query(self.system.set_up, cluster.sites))[1]:
                self._note_obstacle(_describe_call("set_up", None, error), "trying again: " if retry else "")
                if not retry or any(node.crashed for node in cluster.nodes.values()):
                    raise SetUpFailed(_describe_call("set_up", None, error)) from error
                last = f". Its last attempt failed: {describe_error(error)}; {_log_tails(cluster)}"
                await trio.sleep(POLL_S)
            return
        raise SetUpFailed(f"`set_up` of the adapter did not finish within {self.system.patience_s:g} s{last}")

    async def _check_recovery(self, workload: KeyedWorkload, cluster: SystemCluster) -> None:
        """Wait for the cluster to serve clients again and read every key. If it does not, look for lost data."""
        succeeded = self.recorder.operations_succeeded
        self._has_read_everything = False  # this runs again after a promotion, and its reads are then the last
        self.enter(f"{'healed; ' if self.params.faults else ''}waiting for a healthy cluster")
        if why := await self._wait_until_healthy(cluster):
            self.liveness = f"the cluster did not recover{why}"
        workload.nodes = sorted(cluster.serving & cluster.sites.keys())
        self.liveness = self.liveness or await workload.wait_for_progress()
        self.enter("reading every key through each node")
        if not self.liveness:
            self.liveness = await workload.read_everything()
            self._has_read_everything = not self.liveness
            self._shortfall = workload.shortfall
            return
        await workload.read_remaining_keys()
        all_up = all(node.state == "up" for node in cluster.nodes.values())
        if all_up and self.recorder.operations_succeeded == succeeded and type(self.system).set_up is not System.set_up:
            await self._read_after_set_up(workload, cluster)

    async def _read_under_damaged_leader(self, workload: KeyedWorkload, cluster: SystemCluster) -> None:
        """If a follower has damaged files, try to make it the leader, and read every key again."""
        assert self.observer is not None
        target = self.fault_target(cluster, self.observer)
        if self.liveness or not self.params.has_leader or not needs_promotion(target):
            return

        async def recover() -> bool:
            return not await self._wait_until_healthy(cluster)

        self.enter("restarting the leader until a damaged node leads")
        self._scheduled_leader_changes = self.observer.leader_changes
        election_s = 2 * self.system.fault_s[1]  # allows for a split vote
        self._promotion_note = await promote_damaged_node(target, recover, self.machine.move_on_after, election_s)
        self._note(self._promotion_note)
        await self._check_recovery(workload, cluster)

    async def _read_after_set_up(self, workload: KeyedWorkload, cluster: SystemCluster) -> None:
        """Call the adapter's ``set_up`` again and read every key, to detect data loss when no operation succeeds.

        A system that lost its data has also lost its table, so all reads fail until ``set_up`` recreates the table. The
        reads are skipped if ``set_up`` itself may delete data.
        """
        self.enter("no operation succeeds: running `set_up` again")
        for site in cluster.sites.values():
            await trio.to_thread.run_sync(_copy_data, site.directory, abandon_on_cancel=True)
        try:
            await self._set_up(cluster)
        except SetUpFailed:
            return
        if await data_survives(self.system, self.system.set_up, cluster.sites, self.machine.move_on_after) == "yes":
            self._was_set_up_again = True
            await workload.read_remaining_keys()
        else:
            self.liveness += "; cannot check for data loss: `set_up` may delete data, or did not restore service"

    async def _wait_until_healthy(self, cluster: SystemCluster, *, at_start: bool = False) -> str:
        """Wait until the cluster is healthy and return "", or return why it is not.

        Give up early if a node has crashed, or if ``is_healthy`` raises ``NotImplementedError`` at the start.
        """
        check = f"`{HEALTHY}`" if isinstance(self.system, DescribedService) else "`is_healthy` of the adapter"
        timed_out = f"{check} timed out"
        message = timed_out
        limit = AdaptiveLimit()
        began_s = trio.current_time()
        with self._waiting(f"{check} has not returned", quiet_s=STATUS_INTERVAL_S):
            while True:
                answer = None
                error = None
                sites = {number: site for number, site in cluster.sites.items() if number in cluster.serving}
                with limit.attempt(HEALTH_CHECK_TIMEOUTS * self.params.operation_timeout_s) as asking:
                    answer, error = await _query(self.system.is_healthy, sites)
                if answer:
                    return ""
                message = f"{check} {_describe_end(answer, error)}"
                if asking.cancelled_caught:
                    message = timed_out
                if at_start and isinstance(error, NotImplementedError):
                    return f": {message}"
                serving = (cluster.nodes[number] for number in sorted(cluster.serving))
                if ended := [node.label for node in serving if node.crashed]:
                    return f": {' and '.join(ended)} exited unexpectedly"
                self._note_obstacle(message, f"after {trio.current_time() - began_s:.0f} s: ")
                await trio.sleep(POLL_S)
        advice = f"; {PATIENCE_ADVICE}" if message == timed_out else ""
        return f" within {self.system.patience_s:g} s. {message}{advice}"

    async def check(self) -> HistoryCheck:
        found = self._set_up_check.check_options if self._set_up_check else {}
        history_check = await self._check_with({**self.params.check_options, **found})
        if self._step_log and isinstance(self.system, DescribedService) and self.system.protocol:
            self._step_check = await self._check_steps(self.system.protocol, self._step_log)
        return history_check

    async def _check_steps(self, model: Path, log: StepLog) -> step_check.StepCheck:
        assert self.cluster is not None
        self.enter("checking the steps")
        deadline_s = max(self.check_deadline_s, self.duration_s)
        with trio.CancelScope() as self._scope:
            return await step_check.check_steps(
                model, log, self.cluster, self.folder.history, deadline_s, self.machine.move_on_after
            )
        return step_check.StepCheck("unknown", "the check was interrupted")

    def findings(self, history_check: HistoryCheck) -> Findings:
        set_up = Conclusion(history_check, [], [])
        if self._set_up_check:
            set_up = self._set_up_check.conclude(history_check, self.folder.history)
        history_check = self._with_miscount(set_up.history_check)

        shortfall = self._shortfall if history_check.verdict == "invalid" and self._has_read_everything else None
        unsettled = self._why_unsettled() if history_check.verdict == "invalid" else ""
        after_wait = f" after a wait of {shortfall.waited_s:.0f} s" if shortfall and shortfall.waited_s >= 1 else ""
        if unsettled:
            reason = f"the last reads lack acknowledged writes, but {unsettled}, so they may be stale"
            history_check = without_late_updates(history_check, self.folder.history, reason)
        elif after_wait and history_check.anomaly in UNSETTLED and not can_lose_writes(self.params):
            history_check = msgspec.structs.replace(history_check, reason=f"{history_check.reason},{after_wait}")
        if history_check.is_unreadable:
            reason = f"{history_check.reason}. The replies come from {describe_method(self.system.ask)}"
            history_check = msgspec.structs.replace(history_check, reason=reason)

        for node in self._paused_calls.silenced_nodes():
            self.recorder.ledger.pauses_reached(node)

        findings = super().findings(history_check)
        findings.problems[:0] = map(DoubtText.of, set_up.doubts)  # they may be the cause of the others
        tier_warnings = self._add_tier_findings(findings)
        if self._promotion_note:
            findings.fault_notes.append(self._promotion_note)
            findings.leader_changes = self._scheduled_leader_changes  # later ones do not show that a fault worked
        if self.cluster is not None:
            findings.add_doubts(
                [ProxiesBypassed(detail=text) for text in self._bypass_problems(self.cluster, findings)]
            )
        if ineffective := never_succeeded(findings.operations):
            is_described = isinstance(self.system, DescribedService)
            findings.add_doubts(describe_failures(self.folder.history, ineffective, is_described=is_described))
        findings.leader_problem = self._leader_problem() if findings.operations else ""
        keys = self._keys
        if self._step_check:
            keys.protocol = step_check.add_to_findings(self._step_check, findings, set_up.doubts)
        if self.params.is_smoke_test and not findings.interrupted:
            keys.adapter = evaluate_smoke_test(self.params, self.system, findings, self.folder.root)
        # After the smoke test, since it is no fault of the adapter.
        if shortfall and shortfall.was_gaining and history_check.verdict == "unknown":
            findings.add_doubts([StillCatchingUp(waited_s=round(shortfall.waited_s, 1))])

        if history_check.verdict == "invalid":
            is_certain = can_lose_writes(self.params) and not unsettled
            lost = lost_writes(self.folder.history, self.params, after_wait) if is_certain else LostWrites()
            keys.lost = lost.sentence
            findings.lost = "" if lost.follows(history_check) else lost.sentence
            keys.faults_at_loss = list(lost.faults)
            if self._was_set_up_again:
                note = "after the faults no operation succeeded, so `set_up` was run again before the final reads"
                findings.history_check = msgspec.structs.replace(
                    history_check, reason=f"{history_check.reason} ({note})"
                )
            shown = history_check.core[: MAX_ROWS if history_check.labels else MAX_CORE_SIZE]
            keys.contradiction = contradiction_lines(self.folder.history, shown, history_check.labels)
        if history_check.guarantee or history_check.labels:
            keys.guarantee = history_check.guarantee
            keys.cycle = history_check.cycle
            keys.cases = history_check.cases
            keys.labels = history_check.labels
            keys.examples = [Example.model_validate(example) for example in history_check.examples]
        step_warnings = self._step_check.warnings if self._step_check else []
        if warnings := tier_warnings + set_up.warnings + history_check.warnings + step_warnings:
            keys.warnings = warnings
        return findings

    def _add_tier_findings(self, findings: Findings) -> list[str]:
        """Add what the faults have not tested in a system with tiers, and return any warnings."""
        params = self.params
        if not params.tiers or self.cluster is None or not self.recorder.operations_succeeded:
            return []
        links = self.cluster.links
        if self.nemesis is not None and params.schedule is None:
            outcome = self.recorder.ledger.outcome
            tested = [plan for plan, entry in self.nemesis.started.items() if outcome(entry) == "tested"]
            if faults := list(tier_findings.left_out(params, self._used_links, tested)):
                findings.hints.append(TierFaultsLeftOut(faults=faults))

        unused = TiersUnused(tiers=tier_findings.unused_tiers(links, params.topology))
        is_all_in_vain = any(set(unused.tiers).issuperset(names) for names in (params.tiers, params.targets) if names)
        if params.faults and is_all_in_vain and findings.history_check.verdict != "invalid":
            findings.add_doubts([unused])
            return []
        return [DoubtText.of(unused)] if unused.tiers else []

    def _with_miscount(self, check: HistoryCheck) -> HistoryCheck:
        """Begin the reason for a violation of the built-in counter with the add that was missed or repeated."""
        if check.verdict != "invalid" or type(self.system.workload()) is not DigitCounter:
            return check
        miscount = describe_miscount(self.folder.history, check.core)
        return msgspec.structs.replace(check, reason=f"{miscount}, so {check.reason}") if miscount else check

    def _why_unsettled(self) -> str:
        """Return why the writes that an eventually consistent system lacks at the end may only be late, or ""."""
        if not self._has_read_everything:
            return "the final reads did not finish" if self.system.workload().settle_s else ""
        if self.system.workload().settle_s and (absent := self._absent_workers()):
            return f"{' and '.join(absent)} did not work"
        return "the reads were still gaining" if self._shortfall and self._shortfall.was_gaining else ""

    def _absent_workers(self) -> list[str]:
        """Name the nodes and tiers for which jobs may still be waiting in a queue."""
        if not self.params.tiers or self.cluster is None:
            return []
        topology = self.params.topology
        nodes = self.cluster.nodes
        names = topology.names
        absent = [name for number, name in names.items() if nodes[number].crashed and not nodes[number].may_exit]
        if self._shortfall and self._shortfall.is_total:
            absent += [name for name, policy in self._restart_policies.items() if not policy.is_steady]
            absent += tier_findings.unused_tiers(self.cluster.links, topology)
        return list(dict.fromkeys(absent))

    def _leader_problem(self) -> str:
        """Return why the adapter never named a leader, or "" if it did or need not."""
        if self.params.has_leader and isinstance(self.observer, SystemObserver) and not self.observer.leaders:
            return self.observer.problem
        return ""

    def _bypasses(self, cluster: SystemCluster, links: SharedProxies) -> list[str]:
        """Name each flow outside the proxies, except those to the ports that the adapter declares as ``uncut``."""
        uncut = set(self.system.uncut)
        for site in cluster.sites.values():
            uncut.update(udp_socket(port) for name, port in site.bind.items() if name in self.system.uncut)
        flows = [flow for flow in links.bypasses if flow.socket not in uncut]

        # A flow from an unknown source adds nothing if a known one goes to the same socket.
        attributed = {(flow.target, flow.socket) for flow in flows if flow.source}
        return sorted(str(flow) for flow in flows if flow.source or (flow.target, flow.socket) not in attributed)

    def _bypass_problems(self, cluster: SystemCluster, findings: Findings) -> Iterator[str]:
        """Describe the traffic that bypassed the proxies."""
        links = cluster.links
        advice = "Configure each node with its peers' `advertise` ports, and never publish the `bind` ports"
        named = [] if self.system.own_network else self._bypasses(cluster, cast("SharedProxies", links))
        is_one_cluster = self.params.nodes > 1 and not self.params.tiers  # with tiers, each fault checks its own links
        if named:
            more = f" and {len(named) - BYPASSES_SHOWN} more" if len(named) > BYPASSES_SHOWN else ""
            yield (
                f"traffic bypassed the proxies, so partitions did not affect it: "
                f"{', '.join(named[:BYPASSES_SHOWN])}{more}. Only TCP to the ports in `ports` and UDP to those in "
                f"`udp_ports` can be cut. {advice}. List a port that carries no data in `ports` and in `uncut`"
            )
        elif findings.faults.get("partition") and is_one_cluster and not links.has_blocked_peer_traffic:
            if self.system.own_network:
                yield "no partition blocked any traffic. Check that the nodes form a cluster, and share no files"
            else:
                yield f"no partition blocked any traffic, so the nodes bypass the proxies. {advice}"

        if any(tally.ok for tally in findings.operations.values()) and not links.has_client_traffic:
            yield (
                "clients bypassed the proxies, so client-link faults did not affect them. Make `connect` use the "
                "ports in `advertise`, at `advertise_host`"
            )

    def verdict_extras(self) -> dict[str, Any]:
        keys = self._keys.model_copy()
        keys.system = SystemDescription(
            name=self.system.name or registry.display_name(self.params.adapter),
            version=self._version,
            model=self.params.model,
            options=self.params.all_options,
            uncut=list(self.system.uncut),
        )
        if names := self.params.topology.names:
            keys.node_names = names
        if restarts := {name: policy.exits for name, policy in self._restart_policies.items()}:
            keys.restarts = restarts
        if warnings := file_warnings(type(self.system)):
            keys.warnings = warnings + keys.warnings
        extras = super().verdict_extras()
        if self.params.loses_power:  # which has warnings of its own
            keys.warnings = SystemKeys.model_validate(extras).warnings + keys.warnings
        return extras | keys.record()
