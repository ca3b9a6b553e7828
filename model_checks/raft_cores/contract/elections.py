"""Checks when a core changes its term, stands for election, votes and wins (paper 5.2, dissertation 4.2.3 and 9.6)."""

import math

from telegraft.impl.raft.events import Contact, Effects, Event, Tick
from telegraft.impl.raft.messages import (
    NOBODY,
    AppendEntries,
    AppendEntriesResponse,
    InstallSnapshot,
    InstallSnapshotResponse,
    NodeId,
    RequestVote,
    RequestVoteResponse,
    TimeoutNow,
)
from telegraft.impl.raft.settings import MAX_PRIORITY
from telegraft.model_checks.conformance import refinement_mapping
from telegraft.model_checks.raft_cores.contract.history import History
from telegraft.model_checks.raft_cores.invariants import is_quorum
from telegraft.spec.raft.obligations.elections import check_candidacy, check_timer
from telegraft.spec.raft.obligations.leadership import is_bridged
from telegraft.spec.raft.rules import replaced_members

CARRY_A_TERM = (AppendEntries, AppendEntriesResponse, InstallSnapshot, InstallSnapshotResponse, RequestVoteResponse)
"""The messages whose term a receiver always adopts."""


class ElectionRules:
    def __init__(self, history: History) -> None:
        self._history = history
        self._core = history.core
        self._heard_leader_at = 0 if history.term else -math.inf  # a restarted node must assume that it just has
        self._leader_message_at = -math.inf
        self._timer_reset_at = 0
        self._supporters: set[NodeId] = set()  # in the current pre-vote or election
        self._right_answers: set[tuple[NodeId, int, bool, bool]] = set()  # candidate, term, pre-vote, granted

    def check(self, event: Event, effects: Effects) -> None:
        history = self._history
        core = self._core
        message = history.message
        term = history.term  # the one that the core must now be in
        if isinstance(message, CARRY_A_TERM):
            term = max(term, message.term)

        if effects.configuration is not None:
            old = refinement_mapping.configuration(history.configuration)
            self._supporters -= replaced_members(old, refinement_mapping.configuration(effects.configuration))

        must_stand = False
        if type(event) is Tick:
            must_stand = not history.was_leader and self._check_timer()
        elif type(message) is AppendEntries or type(message) is InstallSnapshot:
            if message.term == term:
                self._leader_message_at = history.ticks
                self._check_following(message.source)
        elif type(event) is Contact:
            self._check_contact(event)
        elif type(message) is RequestVote:
            term = self._check_vote(message)
            if (message.pre_vote or message.term <= term) and not (effects.send or history.unsynced):
                raise history.violation(
                    "wrong-vote", f"does not answer the request of node {message.source} for a vote"
                )
        elif type(message) is RequestVoteResponse:
            must_stand = self._count_vote(message)
        elif type(message) is TimeoutNow:
            is_called = (message.term, message.source) == (term, history.leader_id)
            must_stand = core.term > term
            check_candidacy(is_called=is_called, is_eligible=self._is_eligible(), stands=must_stand)

        if must_stand:
            term += 1
            self._begin_attempt()
        if core.term != term:
            detail = f"was a {history.role} in term {history.term}, and must be in term {term} after {event}"
            raise history.violation("wrong-term", detail)

        if history.was_leader:
            self._timer_reset_at = history.ticks
        elif core.role == "leader":
            self._check_victory()
        for sent in effects.send:
            if type(sent) is RequestVoteResponse:
                self._check_answer(sent)

    def _is_eligible(self) -> bool:
        """Return whether the node can write and replicate, and votes in a configuration that may still be in force."""
        core = self._core
        if self._history.is_disk_full:
            return False
        if core.abstains:  # ``TimingCheck`` checks when it must
            return False
        latest = core.log.configuration.member(core.node_id)
        if latest is not None and latest.incarnation != self._history.incarnation:
            return False  # its place belongs to another incarnation
        for configuration in core.log.configurations_since(core.commit_index):
            member = configuration.member(core.node_id)
            is_listed = member is not None and member.incarnation == self._history.incarnation
            if is_listed and core.node_id in (*configuration.voters, *configuration.outgoing):
                return True
        return False

    def _begin_attempt(self) -> None:
        self._supporters = {self._core.node_id}
        self._heard_leader_at = -math.inf
        self._timer_reset_at = self._history.ticks

    def _check_contact(self, contact: Contact) -> None:
        history = self._history
        is_from_leader = contact.term == history.term and contact.peer == contact.leader_id == history.leader_id
        silent_ticks = history.ticks - self._leader_message_at
        if is_from_leader and is_bridged(silent_ticks, history.timing, is_mid_message=contact.is_mid_message):
            self._check_following(contact.peer)

    def _check_following(self, leader_id: NodeId) -> None:
        self._heard_leader_at = self._history.ticks
        self._timer_reset_at = self._history.ticks
        if self._core.role != "follower" or self._core.leader_id != leader_id:
            raise self._history.violation("wrong-term", f"hears its leader, node {leader_id}, but does not follow it")

    def _check_timer(self) -> bool:
        """Check the election timer after a tick. Return whether the node has won a pre-vote by itself."""
        history = self._history
        core = self._core
        settings = core.settings
        if history.role == "candidate" and history.durable_state.term < history.term:
            self._timer_reset_at = history.ticks  # its requests for votes have not left yet

        waited = history.ticks - self._timer_reset_at
        stands = core.ticks_since_contact != waited
        has_fired = stands or core.leader_id != history.leader_id
        is_eligible = settings.priority > 0 and self._is_eligible()
        has_work = is_eligible or core.leader_id != NOBODY
        rank = MAX_PRIORITY - settings.priority
        check_timer(waited, settings.election_ticks, rank, has_fired=has_fired, has_work=has_work)
        check_candidacy(is_called=has_fired, is_eligible=is_eligible, stands=stands)
        if not stands:
            return False

        self._begin_attempt()
        return is_quorum(history.configuration, self._supporters)

    def _check_vote(self, request: RequestVote) -> int:
        """Record the right answer to a request for a vote, and return the term that the voter must then be in."""
        history = self._history
        core = self._core
        has_leader = history.was_leader or history.ticks - self._heard_leader_at < core.settings.election_ticks
        may_listen = request.transfer or not has_leader
        log_end = (core.log.term_at(history.last_index) or 0, history.last_index)
        is_free = request.term > history.term
        if request.term == history.term and not request.pre_vote:
            is_free = history.voted_for in (NOBODY, request.source)

        deserves_vote = may_listen and is_free and (request.last_log_term, request.last_log_index) >= log_end
        self._right_answers.add((request.source, request.term, request.pre_vote, deserves_vote))
        if request.pre_vote or not may_listen:
            return history.term

        if deserves_vote:
            self._timer_reset_at = history.ticks
            if core.voted_for != request.source or core.role != "follower":
                raise history.violation("wrong-vote", f"has no reason not to support node {request.source}")
        return max(history.term, request.term)

    def _check_answer(self, answer: RequestVoteResponse) -> None:
        if (answer.target, answer.round, answer.pre_vote, answer.granted) not in self._right_answers:
            verb = "grants" if answer.granted else "refuses"
            kind = "pre-vote" if answer.pre_vote else "vote"
            detail = f"{verb} node {answer.target} a {kind}, but their logs, terms and leader demand the opposite"
            raise self._history.violation("wrong-vote", detail)

    def _count_vote(self, vote: RequestVoteResponse) -> bool:
        """Count a response to this node's current attempt. Return whether it completes a pre-vote."""
        history = self._history
        attempt = ("pre-candidate", vote.round - 1) if vote.pre_vote else ("candidate", vote.round)
        if attempt != (history.role, history.term) or vote.term > history.term:
            return False
        if vote.granted:
            self._supporters.add(vote.source)

        has_won = is_quorum(history.configuration, self._supporters)
        if has_won and vote.granted and not vote.pre_vote and self._core.role != "leader":
            raise history.violation("wrong-vote", f"has the votes of {sorted(self._supporters)}, but does not lead")
        return has_won and vote.pre_vote

    def _check_victory(self) -> None:
        history = self._history
        is_durable = history.durable_state.term == self._core.term
        if history.role != "candidate" or not is_durable or not is_quorum(history.configuration, self._supporters):
            raise history.violation("election-safety", "leads without the durable votes of a quorum")
        for voter in self._supporters & history.peers.keys():
            history.peers[voter].answered_at = history.ticks
