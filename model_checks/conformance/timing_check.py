"""Compares the steps of one core with the obligations about time: leases, heartbeats, step-downs and transfers.

It needs only what a trace records, so simulated cores and real nodes are held to the same rules.
"""

import math
from typing import NamedTuple

from telegraft.impl.raft.events import (
    Contact,
    DiskSpace,
    Effects,
    Event,
    Forgot,
    Persisted,
    Read,
    Tick,
    Transfer,
    Unreachable,
)
from telegraft.impl.raft.messages import (
    NO_ROUND,
    AppendEntries,
    AppendEntriesResponse,
    InstallSnapshot,
    InstallSnapshotResponse,
    Message,
    NodeId,
    RequestVote,
    TimeoutNow,
)
from telegraft.impl.raft.observation import HiddenState, Observed
from telegraft.spec.raft.obligations import Timing
from telegraft.spec.raft.obligations.leadership import FORGOT, Leadership, is_bridged
from telegraft.spec.raft.obligations.leases import Lease, VotePromise
from telegraft.spec.raft.obligations.stalls import STALLED, Abstention, ReplicationProgress
from telegraft.spec.raft.obligations.transfers import Transfers, check_departure
from telegraft.spec.raft.rules import all_members, all_voters, replaced_members
from telegraft.spec.raft.state import FOLLOWER, LEADER, Configuration


class TimedStep(NamedTuple):
    """One step of a core, and its state afterward."""

    event: Event
    message: Message | None  # of the event, unless the core must ignore it
    effects: Effects
    after: Observed
    hidden: HiddenState
    configuration: Configuration
    configuration_index: int


class _Term(NamedTuple):
    """The obligations of a leader."""

    first_index: int
    leadership: Leadership
    progress: ReplicationProgress
    lease: Lease
    transfers: Transfers


class TimingCheck:
    """Follows one process from before its first step."""

    def __init__(self, node_id: NodeId, timing: Timing, start: Observed, *, gives_way: bool = True) -> None:
        """``gives_way`` is false for the trace of a release whose stalled leaders stayed in office."""
        self._gives_way = gives_way
        self._node_id = node_id
        self._timing = timing
        self._before = start
        self._configuration = Configuration(())
        self._configuration_index = 0
        self._abstention = Abstention()
        self._promise = VotePromise(timing, has_past=start.current_term > 0)
        self._term: _Term | None = None

        self._ticks = 0
        self._leader_message_at = -math.inf
        self._now_ms = 0
        self._written = 0  # batches
        self._synced = 0
        self._is_disk_full = False
        self._stalled_ticks = 0

    def check(self, step: TimedStep) -> str:
        """Check a step, and return its cause if a leader has stepped down within its term. Raises ``Breach``."""
        self._note_clock_and_disk(step.event, step.effects)
        self._check_promise(step)

        cause = ""
        if step.after.role == LEADER:
            self._term = self._term or self._begin_term(step)
            self._note_contacts(self._term, step)
            self._note_progress(self._term.progress, step)
            self._check_leader(self._term, step)
        elif self._term is not None:
            self._note_contacts(self._term, step)
            self._note_progress(self._term.progress, step)
            cause = self._check_step_down(self._term, step)
            self._term = None
        self._check_abstention(step)

        self._before = step.after
        self._configuration = step.configuration
        self._configuration_index = step.configuration_index
        return cause

    def _note_clock_and_disk(self, event: Event, effects: Effects) -> None:
        if type(event) is Tick:
            self._ticks += event.count
            self._now_ms = max(self._now_ms, event.now_ms)
            is_stalled = self._synced < self._written and not self._is_disk_full
            self._stalled_ticks = self._stalled_ticks + event.count if is_stalled else 0
        elif type(event) is Read:
            self._now_ms = max(self._now_ms, event.now_ms)
        elif type(event) is Persisted and event.sequence > self._synced:
            self._synced = event.sequence
            self._stalled_ticks = 0
        elif type(event) is DiskSpace:
            self._is_disk_full = event.full
        if effects.persist is not None:
            self._written = effects.persist.sequence

    def _check_promise(self, step: TimedStep) -> None:
        message = step.message
        event = step.event
        term = self._before.current_term
        if type(message) is AppendEntries or type(message) is InstallSnapshot:
            if message.term >= term:
                self._promise.renew(self._ticks)
                self._leader_message_at = self._ticks
        elif type(event) is Contact and event.term == term and event.peer == event.leader_id == self._before.leader:
            if is_bridged(self._ticks - self._leader_message_at, self._timing, is_mid_message=event.is_mid_message):
                self._promise.renew(self._ticks)
        elif type(message) is TimeoutNow and step.after.current_term > term:
            self._promise.release()
        self._promise.check(self._ticks, leads=step.after.role == LEADER, withholds_votes=step.hidden.promised)

        for sent in step.effects.send:
            if type(sent) is AppendEntriesResponse and sent.round != NO_ROUND:
                self._promise.check_announced(sent.lease_ms)

    def _begin_term(self, step: TimedStep) -> _Term:
        return _Term(
            first_index=self._before.last_index + 1,
            leadership=Leadership(self._node_id, self._timing, step.configuration, self._ticks),
            progress=ReplicationProgress(self._node_id, self._timing),
            lease=Lease(self._node_id, self._timing),
            transfers=Transfers(self._timing),
        )

    def _note_contacts(self, term: _Term, step: TimedStep) -> None:
        message = step.message
        event = step.event
        after = step.after
        if isinstance(message, AppendEntriesResponse | InstallSnapshotResponse) and message.term == after.current_term:
            term.leadership.answered(message.source, self._ticks)
            if message.round != NO_ROUND:
                lease_ms = message.lease_ms if type(message) is AppendEntriesResponse else None
                term.lease.answered(message.source, message.round, lease_ms)
        elif type(event) is Contact and (event.term, event.leader_id) == (after.current_term, self._node_id):
            term.leadership.contacted(event.peer, self._ticks, is_mid_message=event.is_mid_message)

        if step.configuration_index != self._configuration_index:
            term.leadership.reconfigure(step.configuration, self._ticks)
            term.lease.reconfigure(after.round, known=dict(after.acked))
        for number in range(self._before.round + 1, after.round + 1):
            term.lease.begin_round(number, self._now_ms)

        for sent in step.effects.send:
            if type(sent) is AppendEntries:
                term.leadership.sent_append(sent.target, self._ticks)
            elif type(sent) is TimeoutNow:
                term.lease.give_up()

    def _note_progress(self, progress: ReplicationProgress, step: TimedStep) -> None:
        message = step.message
        event = step.event
        after = step.after
        if self._before.role != LEADER or step.configuration_index != self._configuration_index:
            followers = [j for j in all_members(step.configuration) if j != self._node_id]
            progress.track(followers, replaced_members(self._configuration, step.configuration), self._ticks)

        if isinstance(message, AppendEntriesResponse | InstallSnapshotResponse) and message.term == after.current_term:
            progress.delivered(message.source, self._ticks)
            if isinstance(message, AppendEntriesResponse) and not message.success:
                progress.rejected(message.source)
                return
            match_index = dict(after.match_index).get(message.source, 0)
            snapshot = (message.index, message.offset) if isinstance(message, InstallSnapshotResponse) else (0, 0)
            progress.acknowledged(message.source, self._ticks, match_index, self._before.last_index, snapshot)
        elif type(event) is Contact and (event.term, event.leader_id) == (after.current_term, self._node_id):
            if event.has_moved:
                progress.delivered(event.peer, self._ticks)
        elif type(event) is Unreachable and event.is_link_at_fault:
            progress.lost(event.peer)

    def _check_abstention(self, step: TimedStep) -> None:
        message = step.message
        after = step.after
        abstention = self._abstention
        if type(step.event) is Contact and step.event.is_large:
            abstention.passed_large_message(step.event.peer)
        elif type(message) is RequestVote:
            is_shorter = (message.last_log_term, message.last_log_index) < (after.last_term, after.last_index)
            if message.pre_vote and is_shorter:
                abstention.met_shorter_log(after.commit_index)
        if after.leader:
            abstention.knows_leader()

        abstention.reconsider(step.configuration)
        stands = self._before.role == FOLLOWER and after.role != FOLLOWER
        abstention.check(step.hidden.stalled_links, stands=stands)

    def _check_leader(self, term: _Term, step: TimedStep) -> None:
        event = step.event
        has_committed = step.after.commit_index >= term.first_index
        term.leadership.check_stay(is_removed=self._is_removed(step))
        if type(event) is Tick:
            term.leadership.check_tick(self._ticks, self._stalled_ticks)
            if self._gives_way:
                others_can_elect = term.leadership.others_can_elect(self._ticks)
                term.progress.check_stay(step.configuration, self._ticks, others_can_elect=others_can_elect)
        elif type(event) is Read and event.lease and event.tokens:
            is_served = any(ready.token in event.tokens for ready in step.effects.reads)
            term.lease.check_read(step.configuration, self._now_ms, has_committed=has_committed, is_served=is_served)
        self._check_transfer(term, step)

    def _check_transfer(self, term: _Term, step: TimedStep) -> None:
        event = step.event
        transfers = term.transfers
        target = step.hidden.transferring_to
        last_index = step.after.last_index
        if type(event) is Transfer and not step.effects.refused:
            transfers.begin(event.target or target, step.configuration, last_index, self._ticks)
        elif type(event) is Tick:
            transfers.expire(self._ticks, continues=target == transfers.target)
            if self._is_disk_full and target and not transfers.target:
                transfers.begin(target, step.configuration, last_index, self._ticks)
            is_due = self._is_disk_full and not step.configuration.outgoing
            could_hand_over = is_due and term.leadership.has_successor(self._ticks)
            transfers.check_full_disk(event.count, could_hand_over=could_hand_over)

        match_index = dict(step.after.match_index).get(target, 0)
        transfers.check(target, _told_to_stand(step.effects), last_index, match_index, self._ticks)

    def _check_step_down(self, term: _Term, step: TimedStep) -> str:
        is_same_term = step.after.current_term == self._before.current_term
        is_removed = is_same_term and self._is_removed(step)
        has_successor = term.leadership.has_successor(self._ticks)
        check_departure(_told_to_stand(step.effects), is_removed=is_removed, has_successor=has_successor)
        if not is_same_term:
            return ""
        if type(step.event) is Forgot:
            return FORGOT
        blamed = step.hidden.stalled_links
        if blamed and term.progress.may_give_way(step.configuration, self._ticks, blamed):
            if self._abstention.blamed != set(blamed):  # otherwise it may have kept them from an earlier term
                self._abstention.begin(blamed, step.after.commit_index)
            return STALLED
        return term.leadership.cause_of_step_down(
            self._ticks, self._stalled_ticks, is_removed=is_removed, is_tick=type(step.event) is Tick
        )

    def _is_removed(self, step: TimedStep) -> bool:
        is_committed = step.configuration_index <= step.after.commit_index
        return is_committed and self._node_id not in all_voters(step.configuration)


def _told_to_stand(effects: Effects) -> list[NodeId]:
    return [sent.target for sent in effects.send if type(sent) is TimeoutNow]
