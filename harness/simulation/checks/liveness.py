"""Checks that a cluster recovers within a bound, and that planned operations disturb no client."""

from __future__ import annotations

import math
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any

import msgspec
import trio

from telegraft.harness.simulation.cluster.machines import NodeProcess, SimulatedCluster
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.runtime.scheduler import POLL_S, wait_out
from telegraft.impl.chat.commands import ListMembers, UseSession
from telegraft.impl.chat.node.node import ChatNode
from telegraft.impl.chat.store.logical_state import NEVER_AN_ID
from telegraft.impl.node.alarms import FENCED
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.raft import Core
from telegraft.impl.raft.events import Effects, Event, Receive
from telegraft.impl.raft.messages import TimeoutNow

RECONNECT_S = 3.0
"""The time for the transport to notice a dead connection and dial again, and for a full disk to be retried."""

ELECTION_TIMEOUTS = 15
"""Enough for a leader with a hung disk to step down, and for several split votes."""

ROUND_TRIPS = 30
"""What slow links add: two round trips for each of as many elections."""


def _follows(node: ChatNode, leader: Core) -> bool:
    known = node.raft.leadership()
    return known.term == leader.term and known.leader_id == leader.node_id


def unsettled(cluster: SimulatedCluster, members: list[int], last_indexes: dict[int, int]) -> str:
    """Describe why the cluster has not settled yet, or return "" if it has.

    It has settled when a leader has no membership change in progress, and all ``members`` follow that leader and have
    applied its log.

    ``last_indexes`` maps a term to the index that the members must reach. The first call in a term stores the leader's
    last index there, so that the target does not move while the caller polls.
    """
    nodes = cluster.nodes
    leader_id = cluster.leader_id()
    if not leader_id:
        return "there is no leader"

    leader = nodes[leader_id].raft.driver.core
    index = last_indexes.setdefault(leader.term, leader.log.last_index)
    is_changing = leader.configuration.joint or leader.configuration_index > leader.commit_index
    if is_changing or nodes[leader_id].raft.membership.statistics().waiting:
        return f"node {leader_id} still has a membership change or a transfer in progress"

    for node_id in members:
        if node_id not in nodes or not _follows(nodes[node_id], leader):
            return f"node {node_id} does not follow the leader, node {leader_id}"
        raft = nodes[node_id].raft
        if FENCED in raft.alarms:
            return f"node {node_id} is still fenced"
        if node_id in cluster.fault_model.impaired():
            return f"node {node_id} is not back from its repair or move, with the alarms {[*raft.alarms.details()]}"
        applied_index = raft.applier.applied_index
        if applied_index < index:
            return f"node {node_id} has applied only {applied_index} of the leader's {index} entries"
    return ""


FAST_S = 0.00001
"""The latency of networks and disks while that of requests is measured."""

PROMPT_S = 0.0009
"""A time for a request that allows many such round trips, but no timer."""

PROBES = (("write", UseSession(NEVER_AN_ID)), ("read", ListMembers(1, 1)))


class Liveness:
    """Waits for nodes to catch up and to serve, and fails the run if that takes longer than ``limit_s``."""

    def __init__(self, cluster: SimulatedCluster, journal: Journal) -> None:
        self._cluster = cluster
        self._journal = journal
        config = cluster.machines[1].config()
        self._local_s = RECONNECT_S + ELECTION_TIMEOUTS * config.election_ticks * config.tick_ms / 1000

    @property
    def limit_s(self) -> float:
        return self._local_s + ROUND_TRIPS * self._cluster.network.longest_round_trip_s()

    async def wait_until_settled(self, members: Callable[[], list[int]]) -> None:
        """Wait until ``members`` have caught up with a leader. Fail the run if that takes longer than ``limit_s``.

        This sends no request, because a request could wake a stuck node and so hide a missing wakeup.
        """
        last_indexes: dict[int, int] = {}  # by term
        if problem := await wait_out(lambda: unsettled(self._cluster, members(), last_indexes), self.limit_s):
            self._journal.fail("liveness", f"{self.limit_s:g} s after the last fault or action, {problem}")
            await trio.lowlevel.checkpoint()  # the failure has canceled the run

    async def check_serving(self, node_ids: list[int], name: str) -> None:
        """Check that each of these nodes completes a write and a linearizable read in time."""
        deadline_s = trio.current_time() + self.limit_s
        for node_id in node_ids:
            for kind, command in PROBES:
                if not await self._serves(node_id, command, deadline_s):
                    nodes = f"nodes {', '.join(map(str, node_ids))} are healthy"
                    self._journal.fail(name, f"{nodes}, but node {node_id} serves no {kind} in {self.limit_s:g} s")

    async def _serves(self, node_id: int, command: UseSession | ListMembers, deadline_s: float) -> bool:
        """Retry a command on a node, and return whether it completes before the deadline."""
        while trio.current_time() < deadline_s:
            await trio.sleep(POLL_S)
            process = self._cluster.machines[node_id].process
            if process is None or process.server is None:
                continue
            with process.entered(), suppress(NotDone, OutcomeUnknown):
                await process.node.execute(command, timeout_s=1.0)
                return True
        return False


async def check_latency(cluster: SimulatedCluster, journal: Journal) -> None:
    """Check that the leader and one follower serve requests almost instantly when networks and disks are fast.

    A slower request must have waited for a timer, which means that a wakeup was lost.
    """
    cluster.network.conditions = replace(cluster.network.conditions, latency_s=(FAST_S, FAST_S))
    slow_s = cluster.network.longest_round_trip_s()
    cluster.set_links(None)
    cluster.disk_latency_s = FAST_S
    await trio.sleep(POLL_S + slow_s)  # let messages and disk operations that began at the old latency finish

    leader = cluster.leader()
    if leader is None:
        return
    followers = list(leader.raft.driver.core.progress)
    for node_id in (leader.raft.config.node_id, *followers[:1]):
        process = cluster.machines[node_id].process
        assert process is not None
        best_s = await _best_latency_s(process)
        if best_s > PROMPT_S:
            detail = f"a write and a read on node {node_id} take {best_s * 1000:.1f} ms"
            journal.fail("latency", f"{detail}, although networks and disks take only {FAST_S * 1000:g} ms")


async def _best_latency_s(process: NodeProcess) -> float:
    """Return the shortest time that a node takes for a write and a read, or infinity if they always fail.

    Background work can delay a single attempt, so up to three are made.
    """
    best_s = math.inf
    for _ in range(3):
        started_s = trio.current_time()
        with process.entered(), suppress(NotDone, OutcomeUnknown):
            for _, command in PROBES:
                await process.node.execute(command, timeout_s=1.0)
            best_s = min(best_s, trio.current_time() - started_s)
        if best_s <= PROMPT_S:
            break
    return best_s


def _ended_with_session(record: dict[str, Any], revoked_transactions: Collection[str]) -> bool:
    """Return whether an operation in the history failed, or has an unknown outcome, because its session ended.

    When a session ends, the node closes its WebSocket and rejects retries, so the client cannot learn the outcome. A
    batch that arrives later is rejected, and the workload does not repeat it in the next session.
    """
    value = record["value"]
    fits_an_end = record["type"] == "info" or value["error"] == "session-ended"
    return fits_an_end and value.get("request", {}).get("txn_id") in revoked_transactions


class CalmChecks:
    """Checks a run in which only planned operations happen."""

    def __init__(self, cluster: SimulatedCluster, journal: Journal) -> None:
        self._journal = journal
        self.has_begun = False
        self.may_hand_over = False
        """Whether the current action may move leadership."""
        journal.observe(cluster.on_start, self._observe)

    def _observe(self, process: NodeProcess) -> None:
        self._journal.observe(process.node.raft.driver.on_step, partial(self._step, process))

    def _step(self, process: NodeProcess, core: Core, event: Event, effects: Effects) -> None:
        """Fail the run if a node starts an election that is not part of a planned leadership transfer."""
        starts_election = core.role == "candidate" and effects.persist and effects.persist.hard_state
        if not self.has_begun or not starts_election:
            return

        is_transfer = type(event) is Receive and type(event.message) is TimeoutNow
        if not (is_transfer and self.may_hand_over):
            detail = f"node {process.node_id} starts an election in term {core.term} that no operation asked for"
            self._journal.fail("needless-election", detail)

    def check_history(self, history: bytes, revoked_transactions: Collection[str]) -> None:
        """Check that every client operation got a response, unless its session ended while it waited."""
        for record in map(msgspec.json.decode, history.splitlines()):
            has_failed = record["type"] in ("fail", "info") and "error" in record["value"]
            if has_failed and not _ended_with_session(record, revoked_transactions):
                detail = f"a {record['f']} fails although there is no fault: {record['value']['detail']}"
                self._journal.fail("calm-request-failed", detail)
