"""Injects partial partitions: some nodes cannot reach each other, but both reach a third.

*one-link* cuts a single link. *bridge* separates two halves and leaves one node connected to both. In a *ring*, every
node reaches a different majority. With three nodes, each kind cuts a single link.
"""

from __future__ import annotations

import random
from itertools import combinations, product

from harness.faults.family import Aim, Draw, FaultPlan, LinkFamily, Target, words
from harness.faults.partition import LEADER_SHARE, RESET_SHARE

RING_FROM = 5
"""With fewer nodes, a ring cuts no link or only two separate links."""


class PartialPartition(LinkFamily):
    name = "partial-partition"
    min_nodes = 2

    def draw(self, rng: random.Random, nodes: int) -> Draw:
        kind = rng.choice(("one-link", "bridge", "ring") if nodes >= RING_FROM else ("one-link", "bridge"))
        count = {"one-link": 2, "bridge": max(2, nodes - 1), "ring": nodes}[kind]
        aim: Aim = "leader" if rng.random() < LEADER_SHARE else "anyone"
        return Draw(kind, aim, min(count, nodes), reset=rng.random() < RESET_SHARE)

    def on_leader(self) -> Draw:
        return Draw("one-link", "leader", 2)

    def describe(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        if plan.kind == "ring":
            return f"{words(hit, target)} form a ring: each reaches only those next to it"
        one, other = _halves(hit)
        return f"{words(one, target)} cut off from {words(other, target) if other else 'nobody'} alone"

    async def start(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        pairs = _far_apart(hit) if plan.kind == "ring" else list(product(*_halves(hit)))
        target.cluster.links.cut(self.holder(plan), [*pairs, *((j, i) for i, j in pairs)])


def _halves(hit: tuple[int, ...]) -> tuple[tuple[int, ...], tuple[int, ...]]:
    middle = max(1, len(hit) // 2)
    return hit[:middle], hit[middle:]


def _far_apart(ring: tuple[int, ...]) -> list[tuple[int, int]]:
    """Return the pairs to cut so that each node and its remaining neighbors form a majority."""
    size = len(ring)
    reach = (size // 2 + 1) // 2
    return [(ring[i], ring[j]) for i, j in combinations(range(size), 2) if min(j - i, size - j + i) > reach]
