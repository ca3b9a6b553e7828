"""Checks a leader's timers: heartbeats, stepping down, leadership transfers and repeated snapshot chunks."""

from __future__ import annotations

from harness.simulation.core.contract.history import History
from impl.raft.events import Effects, Event, Forgot, Tick, Transfer
from impl.raft.leader import DISK_FULL_TRANSFER_TIMEOUTS, STALLED_ELECTION_TIMEOUTS, Leader
from impl.raft.messages import AppendEntries, TimeoutNow

HUNG_DISK = "its disk hangs"
NO_QUORUM = "no quorum answers"


class LeadershipRules:
    def __init__(self, history: History) -> None:
        self._history = history
        self._core = history.core
        self._election_ticks = history.core.settings.election_ticks
        self._ticks_with_successor = 0  # for which a leader with a full disk could have begun a transfer
        self._has_told_target = False
        self.step_downs: list[str] = []
        """The cause of each time that the leader stepped down within its term."""

    def check(self, event: Event, effects: Effects) -> None:
        """Check a step of a core that was the leader before it."""
        history = self._history
        leader = self._core.leader
        if leader is None:
            self._ticks_with_successor = 0
            if self._core.term == history.term:
                self.step_downs.append(self._cause_of_step_down(event))
            return

        for message in effects.send:
            if type(message) is AppendEntries:
                self._check_silence(message.target, history.ticks - 1)
                history.peers[message.target].append_at = history.ticks
        for chunk in effects.chunks:
            history.peers[chunk.target].chunk_at = history.ticks

        if type(event) is Tick:
            self._check_timers(leader)
        if leader.transferring_to:
            self._check_transfer(leader, event, effects)

    def _has_hung_disk(self) -> bool:
        return self._history.stalled_ticks >= STALLED_ELECTION_TIMEOUTS * self._election_ticks

    def _has_heard_quorum(self, ticks: int) -> bool:
        since = self._history.ticks - ticks
        return self._history.has_quorum(lambda peer: peer.answered_at >= since)

    def _cause_of_step_down(self, event: Event) -> str:
        core = self._core
        if type(event) is Forgot:
            return "it is fenced"
        if core.node_id not in core.configuration.voters and core.configuration_index <= core.commit_index:
            return "it is no longer a voter"
        if self._has_hung_disk():
            return HUNG_DISK
        if type(event) is Tick and not self._has_heard_quorum(self._election_ticks):
            return NO_QUORUM
        raise self._history.violation("needless-step-down", "steps down, although its disk works and a quorum answers")

    def _check_silence(self, node_id: int, until: int) -> None:
        silent = until - self._history.peers[node_id].append_at
        if silent >= self._core.settings.heartbeat_ticks:
            raise self._history.violation("leader-timer", f"has sent node {node_id} no heartbeat for {silent} ticks")

    def _check_timers(self, leader: Leader) -> None:
        history = self._history
        if self._has_hung_disk():
            raise history.violation("leader-timer", f"still leads after {history.stalled_ticks} ticks without a sync")

        # The quorum is checked once per election timeout, so its loss can take two to show.
        patience = 2 * self._election_ticks
        if history.ticks - history.configured_at > patience and not self._has_heard_quorum(patience):
            raise history.violation("leader-timer", f"still leads after {patience} ticks without hearing a quorum")

        for node_id, progress in leader.progress.items():
            self._check_silence(node_id, history.ticks)
            if progress.snapshot and history.ticks - history.peers[node_id].chunk_at >= self._election_ticks:
                raise history.violation("leader-timer", f"does not repeat an unanswered chunk to node {node_id}")

        is_stuck = history.is_disk_full and not leader.transferring_to and not history.configuration.joint
        if is_stuck and history.has_responsive_voter():
            self._ticks_with_successor += 1
        else:
            self._ticks_with_successor = 0
        if self._ticks_with_successor > DISK_FULL_TRANSFER_TIMEOUTS * self._election_ticks:
            raise history.violation("leader-timer", "has a full disk, but does not try to hand over its leadership")

    def _check_transfer(self, leader: Leader, event: Event, effects: Effects) -> None:
        """Check that a transfer has a cause, tells its target once that has the whole log, and ends in time."""
        history = self._history
        target = leader.transferring_to
        has_expired = history.ticks - history.transfer_at >= self._election_ticks
        if not history.transferring_to or has_expired:
            if type(event) is not Transfer and not history.is_disk_full:
                raise history.violation("leader-timer", f"has an expired or unrequested transfer to node {target}")
            history.transfer_at = history.ticks
            self._has_told_target = False

        has_whole_log = history.peers[target].acknowledged == self._core.log.last_index
        if any(type(message) is TimeoutNow for message in effects.send):
            self._has_told_target = True
            if not has_whole_log:
                raise history.violation("wrong-transfer", f"hands over to node {target}, which lacks entries")
        if has_whole_log and not self._has_told_target:
            raise history.violation("wrong-transfer", f"does not hand over to node {target}, which has caught up")
