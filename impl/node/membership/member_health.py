"""Tracks the health of each member on the leader, and logs when a peer becomes unreachable or returns.

Reachability comes from Raft's heartbeats, so it is known even in an idle cluster. A
member is *reachable* if it has answered this leader within the quorum check's timeout, and no message to it has been
lost since. Once per timeout, the leader also asks for a ``Report`` from each member whose last one may be outdated.

A reachable member is *lagging* if it is catching up, or has not stored and applied the log that the leader had one
check earlier. Unlike a limit on the number of entries, this holds for any write rate.
A member whose reads time out is also lagging.
"""

import math
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import NamedTuple

import msgspec
import structlog
import trio

from telegraft.impl.node import reasons
from telegraft.impl.node.replication.driver import Driver
from telegraft.impl.node.service import LastComparison, MemberHealth, NotDone, SafetyCopy
from telegraft.impl.raft.leader import Leader
from telegraft.impl.raft.messages import NOBODY, NodeId
from telegraft.impl.raft.progress import Progress
from telegraft.impl.runtime import log_events
from telegraft.impl.runtime.config import NodeConfig
from telegraft.impl.runtime.event_loop import current_time

REPORT_REQUEST_KIND = 103
REPORT_KIND = 104
"""Kinds of messages between nodes. The numbers are part of the wire format."""

MIN_WAIT_S = 1.0
"""How long members have to answer, unless the election timeout is longer."""

POLL_S = 0.01

log = structlog.get_logger()


def answer_timeout_s(config: NodeConfig) -> float:
    """Return how long a member may take to answer a heartbeat before it counts as unreachable."""
    return max(MIN_WAIT_S, config.election_ticks * config.tick_ms / 1000)


class Report(msgspec.Struct, frozen=True):
    """What a member knows about itself and Raft's messages do not carry."""

    applied_index: int
    version: str
    disk_full: bool
    alarms: dict[str, str] = {}
    comparison: LastComparison | None = None
    is_out_of_service: bool = False
    reads_time_out: bool = False
    safety_copies: tuple[SafetyCopy, ...] = ()


class _Received(NamedTuple):
    report: Report
    due_index: int  # the member should have applied the log up to here by then


def _with_report(health: MemberHealth, report: Report, due_index: int, age_s: float) -> MemberHealth:
    """Add a member's own report to what heartbeats show. It should have applied the log up to ``due_index``."""
    state = health.state
    if health.reachable:
        if report.disk_full:
            state = "disk-full"
        elif report.applied_index < due_index or report.reads_time_out:
            state = "lagging"

    return msgspec.structs.replace(
        health,
        state=state,
        applied_index=report.applied_index,
        version=report.version or None,
        alarms=report.alarms,
        comparison=report.comparison.after(age_s) if report.comparison else None,
        is_out_of_service=report.is_out_of_service,
        safety_copies=report.safety_copies,
    )


class HealthMonitor:
    """Answers the leader's requests for a ``Report`` and, on the leader, tracks the members' health."""

    def __init__(
        self,
        config: NodeConfig,
        driver: Driver,
        own_report: Callable[[], Report],
        notify: Callable[[NodeId, int, bytes], None],
    ) -> None:
        self._config = config
        self._driver = driver
        self._own_report = own_report
        self._notify = notify
        self._timeout_s = answer_timeout_s(config)

        self._reports: dict[NodeId, _Received] = {}
        self._received_s: dict[NodeId, float] = {}  # the time of each member's last report
        self._leader: Leader | None = None  # the leadership that the checks belong to
        self._next_check_s = -math.inf
        self._checked_index = 0  # the end of the log at the latest check
        self._due_index = 0  # and at the one before
        self._suspects: set[NodeId] = set()  # unreachable at the latest check; one lost message is not worth a log line
        self._logged_down: set[NodeId] = set()  # outlasts a term, so that a re-elected leader does not log them again

    def check_invariants(self) -> None:
        assert self._reports.keys() <= self._received_s.keys(), "each report has an age"
        assert self._due_index <= self._checked_index, "entries are due only after a check has seen them"
        assert self._config.node_id not in self._suspects, "a leader does not suspect itself"

    def members(self) -> dict[NodeId, MemberHealth]:
        """Return the health of all members, this node included. Empty unless this node is the leader."""
        core = self._driver.core
        if core.leader is None:
            return {}
        return {member.node_id: self._health(member.node_id) for member in core.configuration.members}

    def _health(self, node_id: NodeId) -> MemberHealth:
        """Return a member's health, from its answers to heartbeats and its latest report."""
        progress = self._driver.core.progress.get(node_id)
        if progress is None:  # this member is the leader, which tracks only its peers' progress
            return self._own_health()

        health = self._health_from_heartbeats(progress)
        received = self._reports.get(node_id)
        if received is None:
            return health
        age_s = current_time() - self._received_s[node_id]
        return _with_report(health, received.report, received.due_index, age_s)

    def _own_health(self) -> MemberHealth:
        state = "lagging" if self._driver.catch_up.backlog else "healthy"
        health = MemberHealth(state=state, reachable=True, last_contact_ms=0)
        return _with_report(health, self._own_report(), self._due_index, age_s=0.0)

    def _health_from_heartbeats(self, progress: Progress) -> MemberHealth:
        is_reachable = self._is_reachable(progress, self._timeout_s)
        if not is_reachable:
            state = "unreachable"
        elif progress.backlog > 0 or progress.has_lost or progress.match < max(self._due_index, 1):
            state = "lagging"
        else:
            state = "healthy"
        return MemberHealth(state=state, reachable=is_reachable, last_contact_ms=self._silent_ms(progress))

    def _silent_ms(self, progress: Progress) -> int | None:
        """Return the time since a member last answered this leader, or None if it never has."""
        if progress.silent_ticks is None:
            return None
        return progress.silent_ticks * self._config.tick_ms

    def _is_reachable(self, progress: Progress, timeout_s: float) -> bool:
        silent_ms = self._silent_ms(progress)
        return progress.reachable and silent_ms is not None and silent_ms < timeout_s * 1000

    async def confirm(self, deadline: float) -> None:
        """Wait until each member has answered a new heartbeat or counts as unreachable, so that one that has just
        failed does not look healthy. Waits at most half the remaining time. Raises ``NotDone`` if leadership is lost.
        """
        core = self._driver.core
        started_s = current_time()
        leader = core.leader
        if leader is None:
            return
        last_round = leader.round
        until = started_s + min(2 * self._timeout_s, (deadline - started_s) / 2)

        def is_awaited(peer: NodeId, progress: Progress) -> bool:
            if progress.silent_ticks is None:  # the leader or the member is new
                return peer not in self._logged_down and current_time() < started_s + self._timeout_s
            return progress.round_acked <= last_round and self._is_reachable(progress, self._timeout_s)

        self._request_reports(leader.progress)  # a member's report precedes its answer to the next heartbeat
        while current_time() < until and any(is_awaited(*item) for item in leader.progress.items()):
            await trio.sleep(POLL_S)
            if core.leader is not leader:
                raise NotDone(reasons.NOT_LEADER, "the leader stepped down while it checked the members")

    def check(self) -> None:
        """On the leader, check the members once per timeout. Call it when time has passed or leadership has changed."""
        core = self._driver.core
        if core.leader is not self._leader:
            self._change_leader()
        leader = core.leader
        if leader is None:
            return
        now_s = current_time()
        if now_s < self._next_check_s:
            return

        self._next_check_s = now_s + self._timeout_s
        self._due_index = self._checked_index
        self._checked_index = core.log.last_index
        self._reports = {peer: received for peer, received in self._reports.items() if peer in leader.progress}

        # A peer is logged only when a second check finds it unreachable.
        down = self._unreachable(leader, self._timeout_s)
        self._log_changes(leader, down & (self._suspects | self._logged_down))
        self._suspects = down
        self._request_reports(filter(self._may_have_news, leader.progress))

    def _change_leader(self) -> None:
        """Reset the checks after this node has gained or lost leadership."""
        former = self._leader
        core = self._driver.core
        if former is not None and core.term == former.term:
            # No newer term deposed it, so it may have lost its quorum. Log which peers were silent.
            election_timeout_s = self._config.election_ticks * self._config.tick_ms / 1000
            down = self._unreachable(former, election_timeout_s)
            self._log_changes(former, down)

        self._leader = core.leader
        self._reports = {}
        self._suspects = set()
        self._due_index = core.commit_index  # or every member would be up to date at first
        self._checked_index = core.commit_index
        self._next_check_s = -math.inf

    def _may_have_news(self, peer: NodeId) -> bool:
        """Return whether to ask a peer for a report: its last one is missing, shows a problem or is outdated."""
        if peer not in self._reports:
            return True
        report = self._reports[peer].report
        if report.disk_full or report.alarms or report.reads_time_out:
            return True
        return report.applied_index < self._checked_index

    def _unreachable(self, leader: Leader, timeout_s: float) -> set[NodeId]:
        return {
            peer
            for peer, progress in leader.progress.items()
            if not progress.leaving and not self._is_reachable(progress, timeout_s)
        }

    def _log_changes(self, leader: Leader, down: set[NodeId]) -> None:
        """Log the peers that have become unreachable or reachable again. ``down`` holds those now unreachable."""
        for peer in sorted(down - self._logged_down):
            log.warning(log_events.PEER_UNREACHABLE, peer=peer, do="check that the node runs, its log, and the network")
        for peer in sorted(self._logged_down - down):
            if peer in leader.progress and not leader.progress[peer].leaving:
                log.info(log_events.PEER_REACHABLE, peer=peer)
        self._logged_down = down

    def _request_reports(self, peers: Iterable[NodeId]) -> None:
        for peer in peers:
            self._notify(peer, REPORT_REQUEST_KIND, b"")

    def report_to_leader(self) -> None:
        """Send the leader a report unasked, because it asks for none while the cluster is idle."""
        core = self._driver.core
        if core.leader_id not in (NOBODY, core.node_id):
            self._send_report(core.leader_id)

    def receive_request(self, source: NodeId, _body: bytes) -> None:
        self._send_report(source)

    def _send_report(self, target: NodeId) -> None:
        self._notify(target, REPORT_KIND, msgspec.msgpack.encode(self._own_report()))

    def receive_report(self, source: NodeId, body: bytes) -> None:
        if source in self._driver.core.progress:
            with suppress(msgspec.MsgspecError, ValueError, RecursionError):
                self._reports[source] = _Received(msgspec.msgpack.decode(body, type=Report), self._due_index)
                self._received_s[source] = current_time()

    def forget(self, peer: NodeId) -> None:
        """Discard the report of a peer that has connected anew: it may run another release now."""
        self._reports.pop(peer, None)
