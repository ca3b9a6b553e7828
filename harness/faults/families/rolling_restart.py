"""Restarts each node in turn.

*kill* is like a rolling upgrade that does not wait for nodes to catch up. Each node gets an equal share of the fault's
duration and is down for the first third of it.

*graceful* is like a deployment. Each node gets its stop signal, and SIGKILL after a grace period. The next follows
once it is at work again, so the nodes set the duration.

A team deploys its application and its workers, but not its database. So a plan with ``callers`` spares the nodes
behind the front that call no other tier.
"""

import random
from collections.abc import Sequence

import trio

from telegraft.harness.faults.activity import ACTIVITY_S, have_resumed, wait_until
from telegraft.harness.faults.family import (
    POWER_LOSS,
    Draw,
    Family,
    FaultPlan,
    Target,
    describe_kill,
    format_nodes,
    group_sizes,
)
from telegraft.harness.faults.tier_links import calling_nodes

DOWN_SHARE = 1 / 3

GRACEFUL = "graceful"

REFILL_S = 1.0
"""Before a stop. The last fault or restart may have emptied queues and buffers, and then nothing is lost."""

GRACE_S = 10.0
"""As for ``docker stop``."""


class RollingRestart(Family):
    name = "rolling-restart"
    kills = True
    variants = ("kill", GRACEFUL)

    @property
    def default_kind(self) -> str:
        """Like a drawn plan, one without a kind names the size of its group, and kills."""
        return "some"

    def has_kind(self, kind: str) -> bool:
        return kind in (*self.variants, *group_sizes(1), self.default_kind)

    def longest_start_s(self, plan: FaultPlan) -> float:
        return plan.count * (REFILL_S + GRACE_S + ACTIVITY_S) if plan.kind == GRACEFUL else 0.0

    def draw(self, rng: random.Random, nodes: int) -> Draw:
        return Draw("all", rng.choice(("leader", "follower")), nodes)  # the leader first, or last

    def aimed(self, kind: str, target: str, nodes: int) -> Draw:
        return Draw("all", super().aimed(kind, target, nodes).aim, nodes)

    def choose(self, plan: FaultPlan, target: Target) -> tuple[int, ...]:
        hit = super().choose(plan, target)
        if not plan.callers:
            return hit
        spared = target.topology.names.keys() - calling_nodes(target.cluster.links, target.topology)
        return tuple(number for number in hit if number not in spared) or hit

    def describe(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        stop = describe_kill(target)
        if plan.kind == GRACEFUL:
            signals = " or ".join(sorted({target.cluster.nodes[number].stop_signal.name for number in hit}))
            stop = f"{signals}, {POWER_LOSS}" if stop == POWER_LOSS else signals
        tiers = set(map(target.topology.tier_of, hit))
        order = "one at a time in each tier" if len(tiers) > 1 else "one after the other"
        return f"{stop} and restart of {format_nodes(hit, target)}, {order}"

    async def start(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str | None:
        if plan.kind == GRACEFUL:
            return await self._deploy(hit, target)
        await self._kill_in_turn(plan, hit, target)
        return None

    async def _deploy(self, hit: tuple[int, ...], target: Target) -> str:
        # A worker has no jobs while the tier that feeds it is down. But a front of several nodes keeps serving.
        front = [number for number in hit if number not in target.topology.names]
        behind = [number for number in hit if number in target.topology.names]
        notes: list[str] = []
        async with trio.open_nursery() as nursery:
            for sequence in (front, behind) if len(front) > 1 else (hit,):
                nursery.start_soon(self._deploy_in_turn, sequence, target, notes)
        return "; ".join(sorted(notes))

    async def _deploy_in_turn(self, hit: Sequence[int], target: Target, notes: list[str]) -> None:
        for number in hit:
            if number == hit[0] or number in target.topology.names:
                await trio.sleep(REFILL_S)
            node = target.cluster.nodes[number]
            if node.awaits_restart:
                await wait_until(have_resumed([number], target), target)
            if node.state != "up":
                notes.append(f"{node.label} was not running")
                continue
            earlier = len(node.shutdowns)
            try:
                if not await node.shut_down(GRACE_S):
                    notes.append(f"kill -9 of {node.label} after {GRACE_S:g} s")
                elif any(node.shutdowns[earlier:]):
                    notes.append(f"kill -9 of the server of {node.label}, whose launcher had exited")
                await node.kill()  # with --lose-unsynced, what a node has not synced by its exit is lost
            finally:
                with trio.CancelScope(shield=True):
                    await target.cluster.start([number])
            await wait_until(have_resumed([number], target), target)

    async def _kill_in_turn(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        turn_s = plan.duration_ms / 1000 / len(hit)
        for number in hit:
            node = target.cluster.nodes[number]
            turn_ends_s = trio.current_time() + turn_s
            if node.state == "up":  # otherwise another fault has killed or paused it
                try:
                    await node.kill()
                    await trio.sleep(turn_s * DOWN_SHARE)
                finally:
                    with trio.CancelScope(shield=True):
                        await target.cluster.start([number])
            await trio.sleep_until(turn_ends_s)  # the start may have used up the turn

    async def heal(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        """Do nothing, because ``start`` has already restarted every node that it killed."""
