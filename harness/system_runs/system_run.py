"""Runs a generic workload against any ``System``, with the checks in ``telegraft.harness.checks``.

The system must be healthy before clients begin, and again after the last fault. If it does not recover, clients still
read what they can, because a lost write is a violation with or without progress.
"""

import json
import math
import shutil
import sys
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager, suppress
from dataclasses import replace
from functools import cached_property, partial
from pathlib import Path
from typing import Any

import trio

from linearizability.explanation.explanation import MAX_CORE_SIZE
from linearizability.models.transactions.levels import SEQUENTIAL
from linearizability.report.contradiction import MAX_ROWS
from linearizability.shared_output.formatting import visible
from telegraft.harness.checks.check import Check, Context
from telegraft.harness.checks.history.non_durable_reads import with_non_durable_reads
from telegraft.harness.checks.history_calls import contradiction_lines, recorded_faults
from telegraft.harness.checks.setup.canary import data_survives
from telegraft.harness.checks.setup.smoke_test import next_command
from telegraft.harness.cluster.log_errors import LINES_READ, LINES_SEARCHED, error_line
from telegraft.harness.cluster.node import NodeState, SupervisedNode
from telegraft.harness.faults import outage
from telegraft.harness.faults.action_schedule import USUAL_STOP_S
from telegraft.harness.faults.families.action import is_alone
from telegraft.harness.faults.families.crash_images import CrashImages
from telegraft.harness.faults.families.double_request import DoubleRequest
from telegraft.harness.faults.family import Family, FaultMissed, Target
from telegraft.harness.message import Message, Text, joined, prefixed, suffixed, with_log
from telegraft.harness.params.base import Params
from telegraft.harness.params.defaults import DEFAULT_CLIENTS
from telegraft.harness.run.damaged_leader import needs_promotion, promote_damaged_node
from telegraft.harness.run.display import CRASH_COLOR
from telegraft.harness.run.node_status import StatusObserver
from telegraft.harness.run.phases import Clients, Run
from telegraft.harness.run.system_cluster import SystemCluster, prepare
from telegraft.harness.run.system_params import SystemParams
from telegraft.harness.system_runs.check_list import checks_of
from telegraft.harness.systems import registry
from telegraft.harness.systems.adapter_calls import (
    FAILOVER_SHARE,
    AdaptiveLimit,
    SystemCaller,
    call_adapter,
    describe_error,
)
from telegraft.harness.systems.client_log import logging_to
from telegraft.harness.systems.service.adapter import DescribedService
from telegraft.harness.systems.system import Site, System
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.decide import Findings
from telegraft.harness.verdict.hints import FurtherSearch, TimeEnded, TryCrashImages, TryDoubleRequest
from telegraft.harness.verdict.merge import Comment, merge
from telegraft.harness.verdict.result_keys import SystemDescription, SystemKeys
from telegraft.harness.verdict.warnings import AboutHistory
from telegraft.harness.workloads.adapter_error import wrong_result
from telegraft.harness.workloads.add_backlog import Backlog
from telegraft.harness.workloads.built_in_workloads import Mix
from telegraft.harness.workloads.job_flow import JobFlow
from telegraft.harness.workloads.keyed_workload import BacklogWait, KeyedWorkload
from telegraft.harness.workloads.recorded_calls import PINNED_WRITERS, Caller, SetUpFailed
from telegraft.harness.workloads.words import Words, words_of
from telegraft.harness.workloads.workload import BuiltInWorkload, Workload
from telegraft.harness.workloads.write_backlog import WriteBacklog

HEALTH_CHECK_TIMEOUTS = 2
"""The operation timeouts that a health check gets at first. It may be slow while the system is unhealthy."""

POLL_S = 0.3


STATUS_INTERVAL_S = 5.0
"""Minimum interval between status lines while waiting for the system to become healthy."""

LEADER_POLL_S = 0.3

CLOSING_S = 20.0
CLUSTER_CLOSING_S = 5.0
"""The time for the recovery, the final reads and the check, with tiers and without."""

CLOSING_PATIENCES = 3
"""A system that does not recover is waited for, restarted, and waited for again."""

BACKLOG_SHARE = 0.2
"""The most of its remaining time that a run sets aside to wait for missing adds."""


class SystemObserver(StatusObserver):
    """Polls the adapter for the leader. Adapters report no terms, so the leaders are only numbered."""

    has_terms = False

    def __init__(self, cluster: SystemCluster, system: System, run: SystemRun) -> None:
        super().__init__(cluster.node_ids, run.recorder)
        self._cluster = cluster
        self._system = system
        self._time_scale = run.time_scale
        self._timeout_s = run.params.operation_timeout_s * run.time_scale
        words = words_of(system)
        self.problem = self._timed_out = f"{words.of('leader')} timed out; {words.longer('operation_timeout_s')}"
        """The outcome of the last ``leader`` call, to explain why no leader was found."""

    async def run(self) -> None:
        limit = AdaptiveLimit()
        while True:
            found = None
            with limit.attempt(FAILOVER_SHARE * self._timeout_s, len(self.views) * self._timeout_s) as asking:
                found, error = await _query(self._system.leader, self._cluster.sites)
            self.problem = (
                self._timed_out if asking.cancelled_caught else _describe_call(self._system, "leader", found, error)
            )
            try:
                is_node = found in self.views
            except TypeError:
                raise wrong_result(self._system.leader, found, "a node's number, or None") from None

            for node, view in self.views.items():
                view.responsive = self._cluster.nodes[node].state == "up"
                view.role = "leader" if node == found else ""
            is_back = is_node and self._is_leader_down and self.views[found].responsive
            if is_back or (is_node and found != self.leader()):
                self.record_leader(found, max(self.leaders, default=0) + 1)
            await trio.sleep(LEADER_POLL_S * self._time_scale)


async def _query(question: Callable[[Any], Any], where: Site | dict[int, Site]) -> tuple[Any, Exception | None]:
    """Call an adapter function and return (result, None) or (None, error). Errors are normal while nodes are down."""
    try:
        return await call_adapter(question, where), None
    except Exception as error:
        return None, error


def _describe_call(system: System, method: str, answer: Any, error: Exception | None) -> str:
    """Return a sentence that says what a method of the system returned, or with which error it failed."""
    end = f"returned {answer!r}" if error is None else f"failed: {describe_error(error)}"
    return f"{words_of(system).of(method)} {end}"


def _with_logs(text: Text, cluster: SystemCluster) -> Message:
    tails = "\n".join(f"{node.label}:\n{node.log_tail()}" for node in cluster.nodes.values())
    return with_log(text, "the nodes' logs end", tails)


def _copy_data(directory: Path) -> None:
    """Copy a node's directory to a sibling with the suffix ``.before-set-up``, for later inspection."""
    with suppress(OSError):  # sockets and files that vanish are left out; the rest is copied
        shutil.copytree(directory, directory.with_suffix(".before-set-up"), symlinks=True)


async def _close(callers: list[SystemCaller]) -> None:
    async with trio.open_nursery() as nursery:
        for caller in callers:
            nursery.start_soon(caller.aclose)


async def _close_for_good(callers: list[SystemCaller]) -> None:
    """Close the callers even if the run is canceled, and empty the list."""
    try:
        with trio.CancelScope(shield=True):
            await _close(callers)
    finally:
        callers.clear()


class SystemRun(Run[SystemCluster]):
    """A fault-injection run of the generic workload (``KeyedWorkload``) against a system, through its adapter."""

    params: SystemParams
    _was_set_up_again = False
    _version = ""
    _has_disk_faults = False
    _shown_obstacle = ""
    _quiet_until_s = 0.0  # no obstacle is shown before then
    _clients: KeyedWorkload | None = None
    _jobs: JobFlow | None = None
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

    @property
    def _pinned_writers(self) -> int:
        return 0 if self.params.has_load else PINNED_WRITERS  # --clients says how many copies of a script run

    @cached_property
    def _check_context(self) -> Context:
        context = Context(self, self.system, self.params, announce=partial(self._note, color=CRASH_COLOR))
        for kind in checks_of(self.system):
            context.need(kind)
        return context

    @property
    def _run_checks(self) -> list[Check]:
        return list(self._check_context.checks.values())

    @property
    def _message_words(self) -> Words:
        return words_of(self.system)

    @property
    def cluster_options(self) -> dict[str, Any]:
        families = (self.params.families[plan.family] for plan in self.schedule.faults)
        has_peers = self.params.topology.size > 1
        has_faults_between_nodes = has_peers and any(family.is_between_nodes for family in families)
        may_meet_other_run = self.params.in_campaign and bool(self.params.user_file)
        may_share_files = has_faults_between_nodes or may_meet_other_run or bool(self.params.tiers)
        return super().cluster_options | {"watch_files": may_share_files}

    async def prepare_cluster(self) -> SystemCluster:
        self._version = visible(registry.version_of(self.system))  # an error here gets a verdict
        self._has_disk_faults = self.system.capabilities.disk_faults
        if self.cluster is None:  # the adapter has been loaded by now, and has set up its loggers
            self.resources.enter_context(logging_to(self.folder.client_log))
            if isinstance(self.system, DescribedService):
                self.resources.callback(self.system.plain_paths.close)
        else:  # a port was taken, and the files of that attempt may hold its addresses
            self._cluster_resources.close()
            del self._check_context
            (self.folder.path / "nodes").rename(self.folder.path / "nodes-first-attempt")
            for site in self.cluster.sites.values():
                if site.trace is not None:
                    site.trace.unlink(missing_ok=True)
        cluster = await prepare(
            self.system, self.folder.path, self.params.nodes, resources=self._cluster_resources, **self.cluster_options
        )
        for node in cluster.nodes.values():
            node.on_restart = partial(self._note_restart, node)
        for check in self._run_checks:
            check.before_start(cluster, self._cluster_resources)
        return cluster

    async def _watch_logs(self, cluster: SystemCluster) -> None:
        async with trio.open_nursery() as nursery:
            for check in self._run_checks:
                nursery.start_soon(check.while_running)
            await super()._watch_logs(cluster)

    def _note_restart(self, node: SupervisedNode, exit_summary: str) -> None:
        """Show the first, second, fourth restart and so on, so that a crash loop hides no other message."""
        assert node.restart_policy is not None
        exits = node.restart_policy.exits
        if exits.bit_count() == 1:
            log = node.log_tail(LINES_SEARCHED)
            advice = node.machine.advice(log) if node.machine else ""
            cause = ". ".join(filter(None, [error_line(node.log_tail(LINES_READ)), advice]))
            self._note(f"{exit_summary}; restart {exits}. Its log: {cause}")

    def create_observer(self, cluster: SystemCluster) -> StatusObserver:
        return SystemObserver(cluster, self.system, self)

    def supports(self, family: Family) -> bool:
        return super().supports(family) and (family.requires != "disk" or self._has_disk_faults)

    def _node_changed(self, node: SupervisedNode, state: NodeState) -> None:
        super()._node_changed(node, state)
        for check in self._run_checks:
            check.node_changed(node)

    def fault_target(self, cluster: SystemCluster, observer: StatusObserver) -> Target:
        call_adapter = partial(self._call_fault_method, cluster)

        async def wait_until_healthy() -> bool:
            return not await self._wait_until_healthy(cluster)

        target = super().fault_target(cluster, observer)
        if self._clients:
            target = replace(target, hurrying=self._clients.hurrying, resting=self._clients.resting)
        target = replace(target, jobs=self._jobs, copier=self._check_context.copier)
        target = replace(target, wait_until_equal=self._check_context.wait_until_equal)
        target = replace(target, patience_s=self.system.patience_s, actions=self.actions)
        return replace(target, call_adapter=call_adapter, wait_until_healthy=wait_until_healthy)

    async def inject_faults(self, cluster: SystemCluster, observer: StatusObserver) -> None:
        cluster.links.replies_before_workload = cluster.links.reply_bytes()
        self._faults_deadline_s = trio.current_time() + self._time_for_faults_s()
        if self._faults_deadline_s < math.inf:  # healing its last fault may take long too
            self._expect_closing()
        outages_s = outage.usual_time_s(self.schedule.faults, self._schedule_scale)
        if outages_s:
            self.display.expect_delay(outages_s)
        if stops := sum(is_alone(plan, self.params.families[plan.family]) for plan in self.schedule.faults):
            self.display.expect_delay(stops * USUAL_STOP_S)
        with trio.move_on_at(self._faults_deadline_s + outages_s) as limit, self._letting_checks_end(limit):
            for check in self._run_checks:
                await check.before_faults()
            await super().inject_faults(cluster, observer)
        if limit.cancelled_caught:
            self.has_run_out_of_time = not self._check_context.has_ended_faults
        if self._faults_deadline_s == math.inf:
            self._expect_closing()
        for check in self._run_checks:
            await check.after_faults()

    def _expect_closing(self) -> None:
        """Keep a campaign from canceling a run that lacks only its verdict. A system that hangs needs one most."""
        if self.limits.deadline < math.inf:
            self.display.expect_delay(CLOSING_S + CLOSING_PATIENCES * self.system.patience_s)

    @contextmanager
    def _letting_checks_end(self, faults: trio.CancelScope) -> Iterator[None]:
        context = self._check_context

        def end_faults() -> None:
            context.has_ended_faults = True
            faults.cancel()

        context.end_faults = end_faults
        try:
            yield
        finally:
            context.end_faults = lambda: None

    def _time_for_faults_s(self) -> float:
        """A schedule waits for restarts and for a busy machine, so a campaign cannot foresee its length.

        A run that is canceled has no final reads, and so shows no lost write. It had better leave out some faults.
        """
        if self.params.schedule is not None or self.params.image_faults:
            return math.inf
        left_s = max(self.limits.deadline - time.time() - (CLOSING_S if self.params.tiers else CLUSTER_CLOSING_S), 0)
        backlog_s = min(self.system.patience_s, BACKLOG_SHARE * left_s) if self.system.workload().settle_s else 0
        return min(left_s - backlog_s, math.inf if self.params.tiers else self.limits.faults_s)

    async def _call_fault_method(self, cluster: SystemCluster, method: str, node: int, poll: bool) -> Any:
        """Call a method of an ``AdapterFault``; with ``poll``, until it returns true. Raises ``FaultMissed``."""
        words = words_of(self.system)
        last = f"{words.of(method)} did not finish within {self.system.patience_s:g} s; {words.longer('patience_s')}"
        with self.ending_after_signal() as signal_limit, self.machine.move_on_after(self.system.patience_s):
            while True:
                answer, error = await _query(getattr(self.system, method), cluster.sites[node])
                if error is None and (answer or not poll):
                    return answer
                last = _describe_call(self.system, method, answer, error)
                if not poll or (cluster.nodes[node].crashed and not cluster.nodes[node].may_exit):
                    break
                await trio.sleep(POLL_S)
        if signal_limit.cancelled_caught:
            raise FaultMissed(f"{words.of(method)} was ended, because the run was interrupted")
        raise FaultMissed(last)

    @asynccontextmanager
    async def clients(self, cluster: SystemCluster, params: Params) -> AsyncIterator[Clients]:
        self.enter("waiting for a healthy cluster")
        if self.system.set_up_first:
            await self._set_up(cluster, retry=True)
        if why := await self._wait_until_healthy(cluster, at_start=True):
            for check in self._run_checks:
                await check.at_early_end()
            raise SetUpFailed(_with_logs(prefixed("the cluster did not become healthy", why), cluster))
        if not self.system.set_up_first:
            await self._set_up(cluster)

        with ExitStack() as until_final_reads:
            for check in self._run_checks:
                await check.before_workload(params.operation_timeout_s, until_final_reads)
            async with trio.open_nursery() as watching:
                for check in self._run_checks:
                    watching.start_soon(check.during_workload)
                async with self._keyed_clients(cluster, params) as clients:
                    yield clients
                watching.cancel_scope.cancel()

    async def _after_clients(self) -> None:
        for check in self._run_checks:
            await check.before_stop()

    @asynccontextmanager
    async def _keyed_clients(self, cluster: SystemCluster, params: Params) -> AsyncIterator[Clients]:
        generator = self._check_context.workload = self.system.workload()
        callers: list[SystemCaller] = []

        def caller_of(lane: int) -> Caller:
            callers.append(SystemCaller(self.system, cluster.sites, lane, generator.reads))
            caller: Caller = callers[-1]
            for check in self._run_checks:
                caller = check.watching(caller, generator.reads)
            return caller

        if params.has_jobs and type(generator) is Mix:
            self._jobs = JobFlow(is_counter=generator.increments, is_paced=params.paces_adds, initial=self._initial)
        workload = KeyedWorkload(
            params,
            self.recorder,
            caller_of,
            generator,
            self.machine.move_on_after,
            self._pinned_writers,
            self._backlog_wait(generator),
            self._check_context.first_generation,
            self._jobs,
        )
        self._clients = workload
        try:
            yield Clients(workload, partial(self._final_reads, workload, cluster, callers))
        finally:
            await _close_for_good(callers)

    async def _final_reads(self, workload: KeyedWorkload, cluster: SystemCluster, callers: list[SystemCaller]) -> None:
        if self._check_context.ends_early:
            for check in self._run_checks:
                await check.at_early_end()
            return
        if self.params.is_smoke_test and self.recorder.never_succeeded:
            return  # the smoke test has already failed

        # The clients that a campaign has added may hold the last connections that the system allows. In a user's
        # workload they stay connected, because closing may release a lock.
        if isinstance(self._check_context.workload, BuiltInWorkload):
            await _close(callers[DEFAULT_CLIENTS : self.params.clients])
        self._check_context.recovery_index = self.recorder.records
        await self._check_recovery(workload, cluster)
        await self._read_under_damaged_leader(workload, cluster)

        await _close_for_good(callers)
        for check in self._run_checks:
            await check.after_final_reads()

    async def _may_start_clients(self) -> bool:
        assert self._clients is not None
        for check in self._run_checks:
            await check.before_clients(self._clients)
        return not self._check_context.ends_early

    @property
    def _initial(self) -> Any:
        return json.loads(self.params.check_options.get("initial", "null"))

    def _backlog_wait(self, generator: Workload) -> BacklogWait | None:
        """Return the wait for missing updates, if reads may be stale and the harness knows what they should show."""
        backlog: Backlog
        if self.params.allows_stale_reads:
            backlog = WriteBacklog(has_transactions=self.params.check_options["level"] != SEQUENTIAL.name)
        elif type(generator) is Mix and generator.settle_s:
            backlog = Backlog(is_counter=generator.increments, initial=self._initial)
        else:
            return None

        def show(waited_s: float, missing: str) -> None:
            self.obstacle = ""
            if missing:
                self._note_obstacle(missing, f"waiting, after {waited_s:.0f} of {self.system.patience_s:g} s: ")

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
        late = f"`set_up` of the adapter did not finish within {self.system.patience_s:g} s"
        message: Text = f"{late}; {self._message_words.longer('patience_s')}"
        with self._waiting("`set_up` of the adapter has not returned", quiet_s=0):
            while error := (await _query(self.system.set_up, cluster.sites))[1]:
                self._note_obstacle(
                    _describe_call(self.system, "set_up", None, error), "trying again: " if retry else ""
                )
                if not retry or any(node.crashed for node in cluster.nodes.values()):
                    raise SetUpFailed(_describe_call(self.system, "set_up", None, error)) from error
                message = _with_logs(joined(late, f"Its last attempt failed: {describe_error(error)}"), cluster)
                await trio.sleep(POLL_S)
            return
        raise SetUpFailed(message)

    async def _check_recovery(self, workload: KeyedWorkload, cluster: SystemCluster) -> None:
        """Wait for the cluster to serve clients again and read every key. If it does not, look for lost data."""
        succeeded = self.recorder.operations_succeeded
        context = self._check_context
        context.has_read_everything = False  # this runs again after a promotion, and its reads are then the last
        context.shortfall = None
        has_healed = self.params.faults and (self.schedule.faults or not self.params.crash_states)
        self.enter(f"{'healed; ' if has_healed else ''}waiting for a healthy cluster")
        if why := await self._wait_until_healthy(cluster):
            self.liveness = prefixed("the cluster did not recover", why)
        workload.nodes = sorted(cluster.serving & cluster.sites.keys())
        self.liveness = self.liveness or await workload.wait_for_progress()
        if not self.params.has_load:
            self.enter("reading every key through each node")
        if not self.liveness:
            self.liveness = await workload.read_everything()
            context.has_read_everything = not self.liveness
            context.shortfall = None if self.liveness else workload.shortfall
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

        self.enter("restarting the leader until a damaged node leads")
        self._scheduled_leader_changes = self.observer.leader_changes
        election_s = 2 * self.system.fault_s[1]  # allows for a split vote
        recover = target.wait_until_healthy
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
            gap = "; cannot check for data loss: `set_up` may delete data, or did not restore service"
            self.liveness = suffixed(self.liveness, gap)

    async def _wait_until_healthy(self, cluster: SystemCluster, *, at_start: bool = False) -> Text:
        """Wait until the cluster is healthy and return "", or return why it is not.

        Give up early if a node has crashed, or if ``is_healthy`` raises ``NotImplementedError`` at the start.
        """
        check = self._message_words.of("is_healthy")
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
                message = _describe_call(self.system, "is_healthy", answer, error)
                if asking.cancelled_caught:
                    message = timed_out
                if at_start and isinstance(error, NotImplementedError):
                    return f": {message}"
                serving = (cluster.nodes[number] for number in sorted(cluster.serving))
                if ended := [node.label for node in serving if node.crashed]:
                    return f": {' and '.join(ended)} exited unexpectedly"
                self._note_obstacle(message, f"after {trio.current_time() - began_s:.0f} s: ")
                await trio.sleep(POLL_S)
        may_be_slow = at_start or message == timed_out
        advice = f"; {self._message_words.longer('patience_s')}" if may_be_slow else ""
        return joined(f" within {self.system.patience_s:g} s", f"{message}{advice}")

    async def check(self) -> HistoryCheck:
        context = self._check_context
        history = context.history_check or await self._check_with(context.all_check_options)
        if history.verdict == "invalid":
            with trio.CancelScope() as self._scope:
                history = await trio.to_thread.run_sync(self._with_non_durable_reads, history, abandon_on_cancel=True)
        for check in self._run_checks:
            with trio.CancelScope() as self._scope:
                await check.after_stop()
        return history

    def _with_non_durable_reads(self, check: HistoryCheck) -> HistoryCheck:
        families = self.params.families
        faults = (fault for fault in recorded_faults(self.folder.history) if fault.family in families)
        kills = [(fault.start, fault.end or math.inf) for fault in faults if families[fault.family].kills]
        return with_non_durable_reads(check, self.folder.history, kills, self._check_context)

    def findings(self, history_check: HistoryCheck) -> Findings:
        found = [finding for check in self._run_checks for finding in check.judge(history_check)]
        found += [AboutHistory(detail=text) for text in history_check.warnings]
        if self._was_set_up_again and history_check.verdict == "invalid":
            note = "after the faults no operation succeeded, so `set_up` was run again before the final reads"
            found.append(Comment(after=f" ({note})"))
        findings = merge(super().findings(history_check), found)

        if self._promotion_note:
            findings.fault_notes.append(self._promotion_note)
            findings.leader_changes = self._scheduled_leader_changes  # later ones do not show that a fault worked
        findings.hints += self._further_searches()
        if self.has_run_out_of_time:
            findings.hints.append(TimeEnded())
        findings.leader_problem = self._leader_problem() if findings.operations else ""

        findings.system_keys = self._system_keys()
        for check in self._run_checks:
            check.describe(findings, findings.system_keys)
        self._describe_history(findings.history_check, findings.system_keys)
        return findings

    def _further_searches(self) -> Iterator[FurtherSearch]:
        params = self.params
        command = partial(next_command, params, self.system, self.folder.root)
        if params.has_load and not params.doubles_requests:
            yield TryDoubleRequest(command=command(DoubleRequest.name, may_lose_unsynced=False))

        family = params.families[CrashImages.name]  # an adapter's own fault may have that name
        has_ordinary_faults = bool(params.faults) and not params.image_faults
        can_trace = sys.platform == "linux"
        if has_ordinary_faults and can_trace and isinstance(family, CrashImages) and self.supports(family):
            yield TryCrashImages(command=command(family.name))

    def _describe_history(self, history: HistoryCheck, keys: SystemKeys) -> None:
        if history.verdict == "invalid":
            shown = history.core[: MAX_ROWS if history.labels else MAX_CORE_SIZE]
            keys.contradiction = contradiction_lines(self.folder.history, shown, history.labels)
        if history.guarantee or history.labels:
            keys.guarantee = history.guarantee
            keys.cycle = history.cycle
            keys.cases = history.cases
            keys.labels = history.labels

    def _leader_problem(self) -> str:
        """Return why the adapter never named a leader, or "" if it did or need not."""
        if self.params.has_leader and isinstance(self.observer, SystemObserver) and not self.observer.leaders:
            return self.observer.problem
        return ""

    def _system_keys(self) -> SystemKeys:
        keys = SystemKeys(has_leader=self.params.has_leader, pinned_writers=self._pinned_writers)
        keys.system = SystemDescription(
            name=self.system.name or registry.display_name(self.params.adapter),
            version=self._version,
            model=self.params.model,
            options=self.params.all_options,
            uncut=list(self.system.uncut),
        )
        if names := self.params.topology.names:
            keys.node_names = names
        nodes = self.cluster.nodes if self.cluster else {}
        policies = {self.params.topology.host_name(number): node.restart_policy for number, node in nodes.items()}
        if restarts := {name: policy.exits for name, policy in policies.items() if policy}:
            keys.restarts = restarts
        return keys
