"""Compares a core's answers to proposals, membership changes and transfers with the causes for refusing them."""

from telegraft.impl.raft.events import ANY_COMMITTED, Effects, Event, Propose, Reconfigure, Token, Transfer
from telegraft.impl.raft.messages import NOBODY, Member, NodeId, TimeoutNow
from telegraft.model_checks.raft_cores.contract.history import History
from telegraft.spec.raft.obligations import refusals
from telegraft.spec.raft.obligations.flow_control import Bound
from telegraft.spec.raft.obligations.transfers import check_successor


class RequestRules:
    def __init__(self, history: History) -> None:
        self._history = history
        self._core = history.core
        self._change: Token | None = None  # accepted and not answered yet, like the next
        self._transfer: Token | None = None
        self._transfer_at = 0

    def check(self, event: Event, effects: Effects) -> None:
        if type(event) is Propose:
            self._check_writes(event, effects)
        elif type(event) is Reconfigure:
            self._check_change(event, effects)
        elif type(event) is Transfer:
            self._check_transfer(event, effects)

        if effects.refused or effects.completed:
            self._check_outcomes(effects)
        if self._history.was_leader and (successor := self._chosen_successor(event, effects)):
            voters = {voter: self._history.status(voter) for voter in self._core.configuration.voters}
            check_successor(successor, voters, self._history.timing)

    def _situation(self) -> refusals.Situation:
        history = self._history
        return refusals.Situation(
            leads=history.was_leader,
            has_committed=self._core.log.term_at(history.commit_index) == history.term,
            is_transferring=bool(history.transferring_to),
            is_disk_full=history.is_disk_full,
            is_joint=history.configuration.joint,
            is_configuration_committed=history.configuration_index <= history.commit_index,
            owes_change=self._change is not None,
        )

    def _check_writes(self, request: Propose, effects: Effects) -> None:
        """Check the last accepted write and the first refused one. Writes after that are refused to keep the order."""
        core = self._core
        situation = self._situation()
        bound = Bound(core.settings.max_uncommitted_entries, core.settings.max_uncommitted_bytes)
        settled = min(core.commit_index, self._history.durable_index)
        sizes = [0] * (core.log.evicted - settled)  # evicted entries take no memory
        sizes += [len(entry.payload) for entry in core.log.slice(settled + 1, core.log.last_index)]

        if effects.accepted:
            refusals.of_write(situation, fits=bound.admits(sizes)).check((), is_accepted=True)
        if effects.refused:
            sizes.append(len(dict(request.proposals)[effects.refused[0].token]))
            refusals.of_write(situation, fits=bound.admits(sizes)).check(_reasons(effects))

    def _check_change(self, request: Reconfigure, effects: Effects) -> None:
        history = self._history
        core = self._core
        index = history.configuration_index
        expects_term = request.expected_term in (ANY_COMMITTED, core.log.term_at(index))
        joining = set(request.voters) - set(history.configuration.voters)
        causes = refusals.of_change(
            self._situation(),
            expects_current=request.expected_index == index and expects_term,
            is_valid=self._is_valid(request),
            has_lagging_voter=any(self._lags(member) for member in request.members if member.node_id in joining),
            has_unsure_voter=any(not core.progress[voter].replicating for voter in joining & core.progress.keys()),
        )
        causes.check(_reasons(effects), is_accepted=not effects.refused)
        if not effects.refused:
            self._change = request.token

    def _lags(self, member: Member) -> bool:
        settings = self._core.settings
        peer = self._history.peers.get(member.node_id)
        if peer is None or peer.incarnation != member.incarnation:
            return True
        status = self._history.status(member.node_id)
        return refusals.lags(status, settings.election_ticks, settings.max_entries_per_append)

    def _is_valid(self, request: Reconfigure) -> bool:
        """Return whether a change has distinct members, voters among them, and no voter with another data directory."""
        current = self._history.configuration
        incarnations = {member.node_id: member.incarnation for member in request.members if member.node_id > 0}
        voters = incarnations.keys() & request.voters
        if len(incarnations) != len(request.members) or not 0 < len(voters) == len(request.voters):
            return False
        old_voters = [member for member in current.members if member.node_id in current.voters]
        return all(incarnations.get(member.node_id) in (None, member.incarnation) for member in old_voters)

    def _check_transfer(self, request: Transfer, effects: Effects) -> None:
        history = self._history
        others = set(history.configuration.voters) - {self._core.node_id}
        has_successor = any(history.status(voter).silent_ticks < history.timing.election_ticks for voter in others)
        causes = refusals.of_transfer(self._situation(), request.target, others, has_successor=has_successor)
        causes.check(_reasons(effects), is_accepted=not effects.refused)
        if not effects.refused:
            self._transfer = request.token
            self._transfer_at = history.ticks

    def _check_outcomes(self, effects: Effects) -> None:
        """Check how accepted changes and transfers end."""
        history = self._history
        leads = self._core.leader is not None
        has_new_term = self._core.term > history.term
        for refused in effects.refused:
            if refused.token == self._change:
                refusals.of_accepted_change(leads=leads).check([refused.reason])
                self._change = None
            elif refused.token == self._transfer:
                has_ended = not leads or history.ticks - self._transfer_at >= history.timing.election_ticks
                refusals.of_accepted_transfer(has_ended=has_ended, has_new_term=has_new_term).check([refused.reason])
                self._transfer = None

        for completed in effects.completed:
            if completed.token == self._change:
                self._change = None
            elif has_new_term:
                self._transfer = None
            else:
                raise history.violation("wrong-transfer", "reports a transfer as done, although no election has begun")

    def _chosen_successor(self, event: Event, effects: Effects) -> NodeId:
        """Return the successor that the leader itself has picked in this step, if any."""
        leader = self._core.leader
        if leader is None:
            return next((sent.target for sent in effects.send if type(sent) is TimeoutNow), NOBODY)
        is_named = type(event) is Transfer and event.target != NOBODY
        if is_named or leader.transferring_to == self._history.transferring_to:
            return NOBODY
        return leader.transferring_to


def _reasons(effects: Effects) -> set[str]:
    return {refused.reason for refused in effects.refused}
