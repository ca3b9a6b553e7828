"""Has the leader put a fenced node's new incarnation in the place of its old one.

That takes three ordinary membership changes: the old incarnation loses its vote, the new one takes its place as a
learner, and that gets the vote once it has caught up. The node asks for them as an operator would, so the leader checks
each as usual, and may run the previous release. It stays a member throughout; one that an operator removes stays out.
"""

import trio
from msgspec.structs import replace

from telegraft.impl.node import reasons
from telegraft.impl.node.integrity.log_guard import LogGuard
from telegraft.impl.node.membership.changes import Change, Membership
from telegraft.impl.node.replication.driver import Driver
from telegraft.impl.node.replication.futures import LeaderChanged
from telegraft.impl.node.requests.request_routing import RequestRouter
from telegraft.impl.node.service import ClusterView, NotDone, OutcomeUnknown
from telegraft.impl.raft.messages import NOBODY, Member
from telegraft.impl.storage.incarnation_file import is_same_directory

RETRY_S = 0.1
STEP_TIMEOUT_S = 3.0

NO_LEADER = "It has found no leader that can repair it"
NOT_LISTED = "The leader does not list it, and repairs only members"
IN_PROGRESS = "Its repair has begun, and goes on while it runs"


class Rejoiner:
    """Requests the membership changes that end a fence."""

    def __init__(self, guard: LogGuard, driver: Driver, membership: Membership, requests: RequestRouter) -> None:
        self._guard = guard
        self._driver = driver
        self._core = driver.core
        self._membership = membership
        self._requests = requests

    async def run(self) -> None:
        """Background task: take the next step whenever the node is fenced."""
        while True:
            await self._guard.until_may_rejoin()
            if self._has_rejoined():
                self._guard.lift_fence()
            elif self._guard.leader_id == NOBODY:
                self._guard.report(NO_LEADER)
            else:
                await self._try_next_change()
            await trio.sleep(RETRY_S)

    def _has_rejoined(self) -> bool:
        """Return whether the node has caught up, and has its old role in a committed configuration."""
        core = self._core
        _, configuration = core.log.committed_configuration(core.commit_index)
        member = configuration.member(core.node_id)
        if member is None or member.incarnation != core.incarnation:
            return False
        if configuration.joint or self._driver.catch_up.backlog:
            return False
        return core.node_id in configuration.voters or not self._guard.incarnations.reclaims_vote

    async def _try_next_change(self) -> None:
        deadline = trio.current_time() + STEP_TIMEOUT_S
        leader_id = self._guard.leader_id
        try:
            view = await self._requests.ask(self._membership.views, False, deadline, leader_id)
            change = self._next_change(view)
            if change is not None:
                await self._requests.ask(self._membership.changes, change, deadline, leader_id)
        except NotDone as error:
            if error.reason in (reasons.NO_QUORUM, reasons.NO_LEADER, reasons.NOT_LEADER):
                self._guard.report(NO_LEADER)
        except OutcomeUnknown, LeaderChanged:
            pass  # the next view shows the outcome

    def _next_change(self, view: ClusterView) -> Change | None:
        """Return the change that brings the leader's configuration closer to the goal, or None to wait."""
        guard = self._guard
        node_id = self._core.node_id
        incarnation = guard.incarnations.current
        members = {row.node_id: Member(row.node_id, row.incarnation, row.peer, row.url) for row in view.members}
        voters = {member.node_id for member in view.members if member.role == "voter"}

        listed = members.get(node_id)
        if listed is None or not is_same_directory(listed.incarnation, incarnation):
            guard.report(NOT_LISTED)
            return None
        guard.report(IN_PROGRESS)
        guard.note_listed(listed.incarnation)
        if view.changing:
            return None

        if listed.incarnation == incarnation:
            if node_id in voters or not guard.incarnations.reclaims_vote or self._driver.catch_up.backlog:
                return None
            voters.add(node_id)
        elif node_id in voters:
            if not guard.reclaim_vote():
                return None
            voters.remove(node_id)
        else:
            members[node_id] = replace(listed, incarnation=incarnation)

        if not guard.may_rejoin:
            return None  # a crash must not undo the incarnation
        return Change(
            view.configuration_index,
            tuple(members.values()),
            tuple(sorted(voters)),
            view.configuration_term,
            keeps_urls=True,
        )
