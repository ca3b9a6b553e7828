"""Moves leadership to another voter: for an operator, before a shutdown, and while the leader cannot serve."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import structlog
import trio

from telegraft.impl.node.alarms import Alarms
from telegraft.impl.node.membership.changes import (
    Membership,
)
from telegraft.impl.node.replication.applier import Applier
from telegraft.impl.node.replication.driver import Driver
from telegraft.impl.node.requests.request_routing import RequestRouter
from telegraft.impl.node.service import (
    NotDone,
    OutcomeUnknown,
)
from telegraft.impl.raft.messages import NOBODY, NodeId
from telegraft.impl.runtime import log_events
from telegraft.impl.runtime.config import NodeConfig

ANY_VOTER = 0
"""As the target of a leadership transfer: the leader chooses a responsive voter that is furthest ahead."""

log = structlog.get_logger()


@dataclass(eq=False, repr=False, kw_only=True)
class Handover:
    """Asks for leadership transfers."""

    config: NodeConfig
    driver: Driver
    applier: Applier[Any]
    alarms: Alarms
    membership: Membership
    requests: RequestRouter
    on_leader_change: list[Callable[[], None]]
    start_task: Callable[..., None]

    def __post_init__(self) -> None:
        self._is_resigning = False  # whether ``_resign`` runs

    async def transfer(self, target: NodeId, *, timeout_s: float) -> None:
        """Transfer leadership; see ``telegraft.impl.node.service.ClusterService``."""
        deadline = trio.current_time() + timeout_s
        first_leader = NOBODY
        has_moved = False

        # Another transfer may move leadership back before the next attempt. The two would then undo each other forever.
        def note_leader() -> None:
            nonlocal has_moved
            leader = self.driver.core.leader_id
            if first_leader and leader not in (NOBODY, first_leader) and target in (ANY_VOTER, leader):
                has_moved = True

        async def attempt() -> None:
            nonlocal first_leader
            leader = await self.requests.leader(deadline)
            first_leader = first_leader or leader
            if not has_moved:
                await self.requests.ask(self.membership.transfers, target, deadline)

        self.on_leader_change.append(note_leader)
        try:
            await self.requests.retry(attempt, deadline, has_effect=self.membership.transfers.has_effect)
        finally:
            self.on_leader_change.remove(note_leader)

    async def hand_over(self, timeout_s: float) -> None:
        """Try to transfer leadership if this node leads, and log the outcome."""
        core = self.driver.core
        if core.role != "leader":
            return
        with trio.move_on_after(timeout_s) as scope:
            try:
                await self.membership.transfer(ANY_VOTER, trio.current_time() + timeout_s)
                await self.driver.leader_known.wait()
            except (NotDone, OutcomeUnknown) as error:
                log.info("leadership transfer failed", why=str(error))
            else:
                log.info(log_events.LEADERSHIP_TRANSFERRED, to=core.leader_id, term=core.term)
        if scope.cancelled_caught:
            log.info("leadership transfer failed", why=f"no other node became leader within {timeout_s:g} s")

    @property
    def _leads_without_serving(self) -> bool:
        """Whether this node leads although it is out of service, or far from having applied its log."""
        core = self.driver.core
        is_far_behind = self.applier.applied_index < core.log.evicted
        return core.role == "leader" and (is_far_behind or self.alarms.blocking is not None)

    def resign_unless_serving(self) -> None:
        if self._leads_without_serving and not self._is_resigning:
            self._is_resigning = True
            self.start_task(self._resign)

    async def _resign(self) -> None:
        """Keep trying to transfer leadership to an up-to-date voter while this leader cannot serve requests.

        Such a node cannot simply stay out of elections: it may be the only one whose log is recent enough to win.
        """
        core = self.driver.core
        timeout_s = self.config.election_ticks * self.config.tick_ms / 1000
        await trio.sleep(timeout_s)
        while self._leads_without_serving:
            voters = (progress for peer, progress in core.progress.items() if peer in core.configuration.voters)
            has_successor = any(progress.match >= core.commit_index and not progress.backlog for progress in voters)
            if has_successor:
                await self.hand_over(2 * timeout_s)  # one to catch up, and one to stand
            await trio.sleep(timeout_s)
        self._is_resigning = False
