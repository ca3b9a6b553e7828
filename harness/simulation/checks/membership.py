"""Judges each attempt of a leader to change the members, to transfer leadership, or to describe the cluster.

A refusal needs its cause at that moment, and a request that meets an obstacle must be refused. Before a change that is
not forced, a majority of both the old and the new voters must have answered a heartbeat sent after the request arrived.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import trio
from msgspec.structs import force_setattr

from harness.simulation.cluster.machines import NodeProcess, SimulatedCluster
from harness.simulation.cluster.outcome import Journal
from impl.node.futures import LeaderChanged
from impl.node.membership import Change
from impl.node.service import ClusterView, MemberView, NotDone, OutcomeUnknown
from impl.raft import Core
from impl.raft.events import Effects, Event, Receive, Reconfigure, Transfer
from impl.raft.leader import Leader
from impl.raft.messages import AppendEntriesResponse, Configuration, InstallSnapshotResponse, Member

ANSWER_S = 1.0
"""The documented time for which a leader waits for a member, unless the election timeout is longer."""

ROUNDING_S = 1e-6

_REQUIRED_OUTCOMES = (
    *("done", "lost-leadership", "configuration-changed", "bad-change"),
    *("not-caught-up", "no-quorum", "unknown-member", "transfer-failed"),
)
COVERAGE = tuple(f"change or transfer: {outcome}" for outcome in _REQUIRED_OUTCOMES)


@dataclass(eq=False)
class _Attempt:
    """One execution of a request on one node."""

    request: Any  # a ``Change``, the target of a transfer, or whether a view is to be confirmed
    begin_s: float
    deadline_s: float
    leader: Leader | None
    last_round: int  # of the heartbeats that were sent before it
    commit_index: int
    answered: set[int]  # the node itself, and the members that have answered a later heartbeat
    event: Reconfigure | Transfer | None = None  # once it is passed to the core
    obstacles: dict[str, bool] = field(default_factory=dict)  # as of the core's last step; see ``_obstacles``
    accepted_s: float | None = None
    verdict: str | int | None = None  # of the core: the reason of a refusal, or an index

    def __str__(self) -> str:
        if isinstance(self.request, Change):
            return f"a change of configuration {self.request.expected_index} to the voters {list(self.request.voters)}"
        return f"a transfer to node {self.request}" if self.request else "a transfer to any voter"

    def has_waited(self, wait_s: float) -> bool:
        """Return whether ``wait_s`` has passed, or half of the request's time if that is less."""
        half_s = (self.deadline_s - self.begin_s) / 2
        return trio.current_time() >= self.begin_s + min(wait_s, half_s) - ROUNDING_S


def _has_majorities(nodes: set[int], *groups: Collection[int]) -> bool:
    return all(2 * len(nodes.intersection(group)) > len(group) for group in groups)


def _is_valid(change: Change, current: Configuration) -> bool:
    """Return whether ids are distinct, voters are members, and no current voter gets another data directory."""
    incarnations = {member.node_id: member.incarnation for member in change.members}
    if len(incarnations) < len(change.members) or len(set(change.voters)) < len(change.voters):
        return False
    if not change.voters or not incarnations.keys() >= set(change.voters):
        return False
    voters = [member for member in current.members if member.node_id in current.voters]
    return all(incarnations.get(voter.node_id, voter.incarnation) == voter.incarnation for voter in voters)


def _is_responsive(core: Core, node_id: int) -> bool:
    progress = core.progress.get(node_id)
    if progress is None or progress.silent_ticks is None:
        return False
    return progress.silent_ticks < core.settings.election_ticks


def _has_backlog(core: Core, node_id: int) -> bool:
    return node_id in core.progress and core.progress[node_id].backlog > 0


def _may_get_vote(core: Core, member: Member) -> bool:
    if not _is_responsive(core, member.node_id) or _has_backlog(core, member.node_id):
        return False
    progress = core.progress[member.node_id]
    is_near = core.log.last_index - progress.match <= core.settings.max_entries_per_append
    return progress.incarnation == member.incarnation and progress.replicating and is_near


def observe_membership(cluster: SimulatedCluster, journal: Journal) -> None:
    """Judge the requests on every process of a cluster."""
    cluster.on_start.append(lambda process: _Requests(process, journal).install())


class _Requests:
    """The requests that one process executes."""

    def __init__(self, process: NodeProcess, journal: Journal) -> None:
        self._process = process
        self._journal = journal
        self._raft = process.node.raft
        self._core = self._raft.driver.core
        self._tick_s = self._raft.config.tick_ms / 1000
        self._answer_s = max(ANSWER_S, self._raft.config.election_ticks * self._tick_s)
        self._attempts: dict[trio.lowlevel.Task, _Attempt] = {}
        self._shown: set[tuple[int, int]] = set()  # index and term of the committed configurations in its views
        self._outcomes: Counter[str] = Counter()  # by the statistic that counts them; "open" if there is none yet

    def install(self) -> None:
        membership: Any = self._raft.membership
        membership.transfer = partial(self._execute, membership.transfer)  # a shutdown calls it directly
        for kind in (membership.changes, membership.transfers):
            force_setattr(kind, "execute", partial(self._execute, kind.execute))
        force_setattr(membership.views, "execute", partial(self._view, membership.views.execute))

        driver: Any = self._raft.driver
        driver.post = partial(self._post, driver.post)
        driver.on_step.append(self._step)

    def _fail(self, name: str, detail: str) -> None:
        if not self._process.has_ended:
            self._journal.fail(name, f"node {self._process.node_id} {detail}")

    def _begin(self, request: Any, deadline_s: float) -> _Attempt:
        core = self._core
        attempt = _Attempt(
            request=request,
            begin_s=trio.current_time(),
            deadline_s=deadline_s,
            leader=core.leader,
            last_round=core.leader.round if core.leader else 0,
            commit_index=core.commit_index,
            answered={core.node_id},
        )
        self._attempts[trio.lowlevel.current_task()] = attempt
        return attempt

    # --- outcomes ----------------------------------------------------------------------------------------------------

    async def _execute(self, execute: Callable[[Any, float], Awaitable[int]], request: Any, deadline_s: float) -> int:
        """Run one attempt of a change or a transfer, and judge how it ends."""
        attempt = self._begin(request, deadline_s)
        self._outcomes["open"] += 1
        try:
            index = await execute(request, deadline_s)
        except NotDone as refusal:
            if attempt.event is None:
                self._check_early_refusal(attempt, refusal.reason)
                attempt.verdict = refusal.reason
            if attempt.accepted_s is not None and isinstance(request, Change):
                self._fail("operator-response", f"reports {attempt} as refused, but has appended it to its log")
            self._end(attempt, refusal.reason, "refused")
            raise
        except LeaderChanged:
            self._end(attempt, "lost-leadership", "overtaken")
            raise
        except OutcomeUnknown:
            if trio.current_time() < deadline_s:
                self._fail("operator-response", f"gives up {attempt} before its deadline")
            raise
        finally:
            del self._attempts[trio.lowlevel.current_task()]

        self._end(attempt, index, "completed")
        return index

    def _end(self, attempt: _Attempt, outcome: str | int, statistic: str) -> None:
        """Check that the caller gets the verdict on its request, and that the statistics count it."""
        self._journal.coverage[f"change or transfer: {outcome if isinstance(outcome, str) else 'done'}"] += 1
        if outcome is None or outcome != attempt.verdict:
            self._fail("operator-response", f"ends {attempt} with {outcome}, but Raft ended it with {attempt.verdict}")

        self._outcomes["open"] -= 1
        self._outcomes[statistic] += 1
        reported = self._raft.membership.statistics()
        for name in ("completed", "refused", "overtaken"):
            count = self._outcomes[name]
            if not count <= getattr(reported, name) <= count + self._outcomes["open"]:
                self._fail("wrong-metric", f"counts {getattr(reported, name)} changes as {name}, but {count} were")

    # --- before the core ---------------------------------------------------------------------------------------------

    def _confirmed(self, attempt: _Attempt) -> set[int]:
        """Return the members that have answered since a request arrived, and hold all that was committed by then."""
        confirmed = {self._core.node_id}
        for peer, progress in self._core.progress.items():
            if peer in attempt.answered and progress.match >= attempt.commit_index:
                confirmed.add(peer)
        return confirmed

    def _check_early_refusal(self, attempt: _Attempt, reason: str) -> None:
        """Check the cause of a refusal for which the core was not asked."""
        core = self._core
        change = attempt.request
        causes = {"not-leader": core.leader is not attempt.leader}
        if isinstance(change, Change):
            lost = {peer for peer, progress in core.progress.items() if progress.has_lost or not progress.reachable}
            confirmed = self._confirmed(attempt) - lost
            has_quorum = _has_majorities(confirmed, core.configuration.voters, change.voters)
            lacks_quorum = not change.force and not has_quorum and attempt.has_waited(self._answer_s)
            joining = set(change.voters).difference(core.configuration.voters)
            is_busy = any(_has_backlog(core, peer) for peer in joining) and attempt.has_waited(ANSWER_S)

            # If a competing change has come first, this one fails in any case.
            is_outdated = change.expected_index != core.configuration_index and attempt.has_waited(ANSWER_S)
            causes["no-quorum"] = is_outdated or lacks_quorum
            causes["not-caught-up"] = is_outdated or is_busy or (lacks_quorum and not joining <= confirmed)
        else:
            causes["transfer-failed"] = _has_backlog(core, attempt.request) and attempt.has_waited(ANSWER_S)

        if not causes.get(reason):
            waited_s = trio.current_time() - attempt.begin_s
            truth = f"after {waited_s:.2f} s, in which the nodes {sorted(attempt.answered)} have answered"
            self._fail("needless-refusal", f"refuses {attempt} as {reason} {truth}")

    def _post(self, post: Callable[[Event], None], event: Event) -> None:
        if isinstance(event, Reconfigure | Transfer) and (attempt := self._attempts.get(trio.lowlevel.current_task())):
            attempt.event = event
            attempt.obstacles = self._obstacles(attempt.request)
            if isinstance(event, Transfer) and _has_backlog(self._core, attempt.request):
                self._fail("missing-refusal", f"begins {attempt}, which has not applied the log")
        post(event)

    # --- in the core -------------------------------------------------------------------------------------------------

    def _obstacles(self, request: Change | int) -> dict[str, bool]:
        """Return the reasons for which the core may refuse a request now, each with whether it must."""
        core = self._core
        if core.leader is None:
            return {"not-leader": True}

        current = core.configuration
        is_changing = current.joint or core.configuration_index > core.commit_index
        must = {"transferring": bool(core.leader.transferring_to)}
        if isinstance(request, Change):
            # A snapshot makes the log forget the term. The node must still recognize one that it has shown.
            expected = (request.expected_index, request.expected_term)
            has_other_term = request.expected_term not in (0, core.log.configuration_term)
            is_unrecognized = has_other_term and expected not in self._shown
            joining = set(request.voters).difference(current.voters)
            new_voters = [member for member in request.members if member.node_id in joining]
            must |= {
                "configuration-changed": request.expected_index != core.configuration_index or is_unrecognized,
                "change-in-progress": is_changing,
                "not-ready": core.log.term_at(core.commit_index) != core.term,
                "disk-full": core.durability.disk_full,
                "bad-change": not _is_valid(request, current),
                "not-caught-up": not all(_may_get_vote(core, member) for member in new_voters),
            }
        else:
            others = set(current.voters) - {core.node_id}
            must |= {
                "change-in-progress": current.joint,
                "unknown-member": not others or request not in (0, *others),
                "transfer-failed": not request and not any(_is_responsive(core, voter) for voter in others),
            }

        optional = {"change-in-progress": False} if is_changing else {}
        return optional | {reason: True for reason, is_present in must.items() if is_present}

    def _step(self, core: Core, event: Event, effects: Effects) -> None:
        for attempt in self._attempts.values():
            if type(event) is Receive and isinstance(event.message, AppendEntriesResponse | InstallSnapshotResponse):
                response = event.message
                if response.term == core.term and response.round > attempt.last_round:
                    attempt.answered.add(response.source)
            if attempt.event is None or attempt.verdict is not None:
                continue

            for refused in effects.refused:
                if refused.token == attempt.event.token:
                    attempt.verdict = refused.reason
            for completed in effects.completed:
                if completed.token == attempt.event.token:
                    attempt.verdict = completed.index

            if event is attempt.event:
                self._check_decision(attempt)
            elif attempt.accepted_s is None:
                attempt.obstacles = self._obstacles(attempt.request)
            else:
                self._check_progress(attempt)

    def _check_decision(self, attempt: _Attempt) -> None:
        """Judge the step in which the core has accepted or refused a request."""
        if isinstance(attempt.verdict, str):
            if attempt.verdict not in attempt.obstacles:
                self._fail("needless-refusal", f"refuses {attempt} as {attempt.verdict}, which is not the case")
            return

        for reason, must_refuse in attempt.obstacles.items():
            if must_refuse:
                self._fail("missing-refusal", f"accepts {attempt}, but must refuse it as {reason}")
        if isinstance(attempt.request, Change):
            self._check_quorum(attempt)
        attempt.accepted_s = trio.current_time()
        attempt.leader = self._core.leader

    def _check_quorum(self, attempt: _Attempt) -> None:
        """Check that a change that was just appended leaves a quorum that is known to be reachable."""
        core = self._core
        is_cut_short = attempt.deadline_s - attempt.begin_s < 2 * self._answer_s  # earlier answers count then
        if attempt.request.force or is_cut_short or core.leader is not attempt.leader:
            return

        confirmed = self._confirmed(attempt)
        voters = core.configuration.voters
        if not _has_majorities(confirmed, voters, core.configuration.outgoing or voters):
            detail = f"accepts {attempt} with no running quorum: only the nodes {sorted(confirmed)} have answered"
            self._fail("missing-refusal", detail)

    def _check_progress(self, attempt: _Attempt) -> None:
        """Judge a later step: an accepted request ends with its leader's term, and fails only for a cause."""
        assert attempt.accepted_s is not None
        core = self._core
        has_stepped_down = core.leader is not attempt.leader
        if attempt.verdict is None and has_stepped_down:
            self._fail("operator-response", f"has stepped down, but leaves {attempt} waiting")
        if not isinstance(attempt.verdict, str) or has_stepped_down:
            return

        waited_s = trio.current_time() - attempt.accepted_s
        has_timed_out = waited_s >= (core.settings.election_ticks - 2) * self._tick_s
        if attempt.verdict != "transfer-failed" or not has_timed_out:
            self._fail("needless-refusal", f"still leads, but ends {attempt} as {attempt.verdict} in {waited_s:.2f} s")

    # --- views -------------------------------------------------------------------------------------------------------

    async def _view(
        self, execute: Callable[[bool, float], Awaitable[ClusterView]], confirm: bool, deadline_s: float
    ) -> ClusterView:
        """Run one attempt to describe the cluster. With ``confirm``, a member that has just failed must show."""
        core = self._core
        attempt = self._begin(confirm, deadline_s)
        try:
            view = await execute(confirm, deadline_s)
        except NotDone as refusal:
            has_led_throughout = core.leader is not None and core.leader is attempt.leader
            if refusal.reason != "not-leader" or has_led_throughout:
                self._fail("needless-refusal", f"refuses to list the members as {refusal.reason}")
            raise
        finally:
            del self._attempts[trio.lowlevel.current_task()]

        index = view.configuration_index
        if core.leader is None:
            self._fail("missing-refusal", "lists the members although it does not lead")
        if index > core.log.base.index and view.configuration_term != core.log.term_at(index):
            self._fail("operator-response", f"shows configuration {index} with the term {view.configuration_term}")
        if index <= core.commit_index:
            self._shown.add((index, view.configuration_term))

        if view.changing != (core.configuration.joint or index > core.commit_index):
            self._fail("operator-response", f"shows configuration {index} with changing = {view.changing}")

        for member in view.members:
            self._check_member(attempt, member)
        return view

    def _check_member(self, attempt: _Attempt, member: MemberView) -> None:
        must_have_answered = attempt.request and not attempt.has_waited(2 * self._answer_s)
        if member.health.reachable and must_have_answered and member.node_id not in attempt.answered:
            self._fail("wrong-health", f"shows node {member.node_id} as reachable without a new answer from it")

        is_catching_up = _has_backlog(self._core, member.node_id) or not member.match_index
        if member.health.state == "healthy" and is_catching_up:
            self._fail("wrong-health", f"shows node {member.node_id} as healthy while it is catching up")
