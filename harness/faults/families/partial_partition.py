"""Injects partial partitions: some nodes cannot reach each other, but both reach a third.

*one-link* cuts a single link. *bridge* separates two halves and leaves one node connected to both. In a *ring*, every
node reaches a different majority. With three nodes, each kind cuts a single link.
"""

import random
from itertools import combinations, product

from telegraft.harness.faults.families.partition import LEADER_SHARE, RESET_SHARE
from telegraft.harness.faults.family import (
    Aim,
    Draw,
    FaultMissed,
    FaultPlan,
    LinkFamily,
    Target,
    format_nodes,
    require_traffic,
)

MIN_RING_NODES = 5
"""With fewer nodes, a ring cuts no link or only two separate links."""


class PartialPartition(LinkFamily):
    name = "partial-partition"
    min_nodes = 2
    is_between_nodes = True
    variants = ("one-link", "bridge", "ring")

    def draw(self, rng: random.Random, nodes: int) -> Draw:
        kind = rng.choice(("one-link", "bridge", "ring") if nodes >= MIN_RING_NODES else ("one-link", "bridge"))
        aim: Aim = "leader" if rng.random() < LEADER_SHARE else "anyone"
        return Draw(kind, aim, _count(kind, nodes), reset=rng.random() < RESET_SHARE)

    def aimed(self, kind: str, target: str, nodes: int) -> Draw:
        return Draw(kind, super().aimed(kind, target, nodes).aim, _count(kind, nodes))

    def describe(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        if plan.kind == "ring":
            return f"{format_nodes(hit, target)} form a ring: each reaches only its neighbors"
        one, other = _halves(hit)
        return f"{format_nodes(one, target)} cut off from {format_nodes(other, target) if other else 'no node'} only"

    async def start(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        pairs = _ring_cuts(hit) if plan.kind == "ring" else list(product(*_halves(hit)))
        if not pairs:
            raise FaultMissed("too few nodes to cut a link")
        require_traffic(target)
        target.cluster.links.cut(self.holder(plan), [*pairs, *((j, i) for i, j in pairs)], target.ports)


def _count(kind: str, nodes: int) -> int:
    return min(nodes, {"one-link": 2, "bridge": max(2, nodes - 1)}.get(kind, nodes))


def _halves(hit: tuple[int, ...]) -> tuple[tuple[int, ...], tuple[int, ...]]:
    middle = max(1, len(hit) // 2)
    return hit[:middle], hit[middle:]


def _ring_cuts(ring: tuple[int, ...]) -> list[tuple[int, int]]:
    """Return the pairs of nodes to disconnect so that each node reaches only a majority of its nearest neighbors."""
    size = len(ring)
    reach = (size // 2 + 1) // 2
    return [(ring[i], ring[j]) for i, j in combinations(range(size), 2) if min(j - i, size - j + i) > reach]
