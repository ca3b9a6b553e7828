"""Disrupts links between clients and nodes, so that clients retry operations that may have been applied.

*lose-replies* forwards requests, drops the responses and then resets the connections. *silence* blocks both directions.
*reset* repeatedly resets all connections. None of them takes a node out of the quorum.
"""

from __future__ import annotations

import random

import trio

from harness.cluster.network.proxy import BOTH, Direction
from harness.faults.family import Draw, FaultPlan, LinkFamily, Target, Track, format_nodes, require_traffic

KINDS = ("lose-replies", "silence", "reset")

RESETS = 3
"""Resets per *reset* fault: enough to hit in-flight requests at 25 operations per second per client."""

RESET_INTERVAL_S = 0.07


class ClientLink(LinkFamily):
    name = "client-link"
    by_default = True
    variants = KINDS
    # Shorter than a client's timeout: most retries succeed, and only some outcomes stay unknown.
    track = Track("clients", window_s=6.0, fault_s=(0.2, 1.2))

    def draw(self, rng: random.Random, nodes: int) -> Draw:
        kind = rng.choice(KINDS)
        count = rng.randint(1, nodes)
        return Draw(kind, "leader", count, reset=kind == "lose-replies" or rng.random() < 0.5)

    def describe(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        who = format_nodes(hit, target)
        return {
            "lose-replies": f"responses from {who} to clients are dropped",
            "silence": f"traffic between clients and {who} is blocked",
            "reset": f"client connections to {who} are reset",
        }[plan.kind]

    async def start(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        require_traffic(target, clients=True)
        links = target.cluster.links
        if plan.kind == "reset":
            for _ in range(RESETS):
                links.reset_clients(hit, target.ports)
                await trio.sleep(RESET_INTERVAL_S)
        else:
            directions = (Direction.BACKWARD,) if plan.kind == "lose-replies" else BOTH
            links.cut_clients(self.holder(plan), hit, directions, target.ports)
