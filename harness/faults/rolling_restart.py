"""Kills and restarts each node in turn, like a rolling upgrade that does not wait for nodes to catch up.

Each node gets an equal share of the fault's duration and is down for the first third of it.
"""

from __future__ import annotations

import random

import trio

from harness.faults.family import Draw, Family, FaultPlan, Target, describe_kill, format_nodes

DOWN_SHARE = 1 / 3


class RollingRestart(Family):
    name = "rolling-restart"
    kills = True

    def draw(self, rng: random.Random, nodes: int) -> Draw:
        return Draw("all", rng.choice(("leader", "follower")), nodes)  # the leader first, or last

    def aimed(self, kind: str, target: str, nodes: int) -> Draw:
        return Draw("all", super().aimed(kind, target, nodes).aim, nodes)

    def describe(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        return f"{describe_kill(target)} and restart of {format_nodes(hit, target)}, one after the other"

    async def start(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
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
