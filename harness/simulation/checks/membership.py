"""Checks that a leader appends no membership change that could leave the cluster without a running quorum.

Unless a change is forced, a majority of both the old and the new voters must have answered a heartbeat that was sent
after the request arrived. ``core.contract.refusals`` checks the causes for which Raft itself refuses a request.
"""

from dataclasses import dataclass

from telegraft.harness.simulation.cluster.machines import NodeProcess, SimulatedCluster
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.impl.node.membership.changes import Change
from telegraft.impl.node.membership.member_health import answer_timeout_s
from telegraft.impl.raft import Core
from telegraft.impl.raft.events import Effects, Event, Receive, Reconfigure, Token, Transfer
from telegraft.impl.raft.leader import Leader
from telegraft.impl.raft.messages import AppendEntriesResponse, InstallSnapshotResponse

_REQUIRED_OUTCOMES = (
    *("done", "lost-leadership", "configuration-changed", "bad-change"),
    *("not-caught-up", "no-quorum", "unknown-member", "transfer-failed"),
)
COVERAGE = tuple(f"change or transfer: {outcome}" for outcome in _REQUIRED_OUTCOMES)


@dataclass(frozen=True)
class _Request:
    """A change, and the state in which it found a node."""

    change: Change
    is_hurried: bool  # its deadline may leave no time for new answers
    leader: Leader | None
    last_round: int  # of the heartbeats
    commit_index: int


def observe_membership(cluster: SimulatedCluster, journal: Journal) -> None:
    """Check the changes on every process of a cluster."""
    journal.observe(cluster.on_start, lambda process: _Changes(process, journal))


class _Changes:
    """The requests that one process executes."""

    def __init__(self, process: NodeProcess, journal: Journal) -> None:
        self._process = process
        self._journal = journal
        self._raft = process.node.raft
        self._requests: list[_Request] = []
        self._answers: dict[tuple[int, int], int] = {}  # the latest round, by term and member
        self._tokens: set[Token] = set()  # of the changes and transfers
        journal.observe(self._raft.membership.on_change_request, self._note_request)
        journal.observe(self._raft.driver.on_step, self._check_step)

    def _note_request(self, change: Change, deadline_s: float) -> None:
        core = self._raft.driver.core
        is_hurried = deadline_s - self._process.clock.now < 2 * answer_timeout_s(self._raft.config)
        last_round = core.leader.round if core.leader else 0
        self._requests.append(_Request(change, is_hurried, core.leader, last_round, core.commit_index))

    def _check_step(self, core: Core, event: Event, effects: Effects) -> None:
        if type(event) is Receive:
            message = event.message
            if self._requests and isinstance(message, AppendEntriesResponse | InstallSnapshotResponse):
                key = (message.term, message.source)
                self._answers[key] = max(message.round, self._answers.get(key, 0))
        elif type(event) is Transfer:
            self._tokens.add(event.token)
        elif type(event) is Reconfigure:
            self._tokens.add(event.token)
            if not effects.refused and not self._process.has_ended:
                self._check_quorum(core, event)

        if effects.completed:
            self._journal.coverage["change or transfer: done"] += 1
        for refused in effects.refused:
            if refused.token in self._tokens:
                self._journal.coverage[f"change or transfer: {refused.reason}"] += 1

    def _check_quorum(self, core: Core, accepted: Reconfigure) -> None:
        """Check a change that was just appended. If it was requested several times, any request may justify it."""
        for request in self._requests:
            change = request.change
            is_same = change.expected_index == accepted.expected_index and change.voters == accepted.voters
            if is_same and self._may_accept(core, request):
                return

        change_text = f"a change of configuration {accepted.expected_index} to the voters {list(accepted.voters)}"
        self._journal.fail("missing-refusal", f"node {core.node_id} accepts {change_text} with no running quorum")

    def _may_accept(self, core: Core, request: _Request) -> bool:
        if request.change.force or request.is_hurried or core.leader is not request.leader:
            return True

        confirmed = {core.node_id}
        for peer, progress in core.progress.items():
            has_answered = self._answers.get((core.term, peer), 0) > request.last_round
            if has_answered and progress.match >= request.commit_index:
                confirmed.add(peer)

        voters = core.configuration.voters
        groups = (voters, core.configuration.outgoing or voters)
        return all(2 * len(confirmed.intersection(group)) > len(group) for group in groups)
