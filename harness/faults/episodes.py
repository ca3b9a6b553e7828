"""Times the kills with which ``crash-images`` makes the members of a cluster catch up, unless the run has its own.

1. The leader is down briefly. It misses an election, and catches up from the log.
2. The leader is down for thousands of updates, so that it needs a snapshot. The clients send those without pauses.
3. All members restart.

The cluster must become healthy after each *episode*. In some systems no other member takes over. If the first episode
has stopped the updates, the second therefore hits a follower.
"""

from collections import Counter

import trio
from msgspec.structs import replace

from telegraft.harness.faults.activity import wait_until
from telegraft.harness.faults.effects import reach_updates
from telegraft.harness.faults.family import FaultPlan, Target
from telegraft.harness.faults.ledger import FaultLedger

BRIEF = "brief-episode"
LONG = "long-episode"
RESTART = "restart-episode"
"""The values of ``FaultPlan.kind``."""

BRIEF_UPDATES = 20

UPDATES_PER_S = 200
"""The long outage lasts for this many updates per second of ``--duration``. The default thus gives 6,000, and etcd
keeps 5,000 entries behind a snapshot."""

LONGEST_DURATIONS = 1.5
"""The time limit of the long outage, as a multiple of ``--duration``."""

STALL_FAILOVERS = 3
"""An outage ends if no update succeeds for this many times as long as a failover may take."""

GAP_S = 1.0
"""Between a healthy cluster and the next episode."""

UNDER_LOAD_S = 10.0
"""If the cluster is not healthy after this time, the clients rest. A health check may require all members to have the
same last update, and a member may catch up more slowly than the clients write."""

SERVING_S = 10.0
"""The longest wait for a restarted member of a healthy cluster to answer a client. It may have none."""


def is_episode(plan: FaultPlan) -> bool:
    return plan.kind in (BRIEF, LONG, RESTART)


class Episodes:
    """Times the episodes of one run. ``duration_s`` is that of its schedule."""

    def __init__(self, target: Target, ledger: FaultLedger, duration_s: float) -> None:
        self._target = target
        self._ledger = ledger
        self._duration_s = duration_s
        self._has_stalled = False

    def longest_s(self, plan: FaultPlan) -> float:
        """Return how much longer than planned an episode may take, apart from the wait for a healthy cluster."""
        return self._longest_outage_s(plan) + UNDER_LOAD_S + SERVING_S if is_episode(plan) else 0.0

    def _longest_outage_s(self, plan: FaultPlan) -> float:
        return max(_stall_s(plan), LONGEST_DURATIONS * self._duration_s if plan.kind == LONG else 0.0)

    def aimed(self, plan: FaultPlan) -> FaultPlan:
        return replace(plan, aim="follower") if plan.kind == LONG and self._has_stalled else plan

    async def wait_for_updates(self, plan: FaultPlan) -> None:
        """Return once the victim, which has just been killed, has missed enough."""
        if plan.kind == BRIEF:
            self._has_stalled = not await self._reach(BRIEF_UPDATES, plan)
        elif plan.kind == LONG:
            with self._target.hurrying():
                await self._reach(round(UPDATES_PER_S * self._duration_s), plan)

    async def _reach(self, updates: int, plan: FaultPlan) -> bool:
        """Return whether this many further updates have succeeded in time."""
        return await reach_updates(updates, self._target, self._ledger, self._longest_outage_s(plan), _stall_s(plan))

    async def wait_for_members(self, restarted: tuple[int, ...], replies: Counter[int]) -> bool:
        """Return whether the cluster is healthy. A member may call itself so before it has caught up."""
        before = replies.copy()
        if not await becomes_healthy(self._target):
            return False
        await wait_until(lambda: all(replies[node] > before[node] for node in restarted), self._target, SERVING_S)
        return True


async def becomes_healthy(target: Target) -> bool:
    with trio.move_on_after(UNDER_LOAD_S):
        if await target.wait_until_healthy():
            return True
    with target.resting():
        return await target.wait_until_healthy()


def _stall_s(plan: FaultPlan) -> float:
    return STALL_FAILOVERS * plan.duration_ms / 1000
