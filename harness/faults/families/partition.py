"""Injects network partitions between nodes. Clients can still reach every node.

*isolate-one* isolates one node, and *halves* separates the first ``count`` nodes from the rest. *one-way-out* blocks a
node's outgoing messages, which produces a stale leader. *one-way-in* blocks its incoming messages, which produces a
follower that keeps starting elections. A partition of all nodes cuts every link.

If a tier is a cluster, *halves* splits only that tier. The other tiers are its clients, and still reach both sides.
"""

import random

from telegraft.harness.faults.family import Aim, Draw, FaultPlan, LinkFamily, Target, format_nodes, require_traffic

KINDS = ("isolate-one", "halves", "one-way-out", "one-way-in")

LEADER_SHARE = 0.6
"""The share of randomly drawn partitions that aim at the leader."""

RESET_SHARE = 0.5
"""The share of partitions after which held connections are reset, instead of delivering the bytes that they held."""


class Partition(LinkFamily):
    name = "partition"
    by_default = True
    min_nodes = 2
    is_between_nodes = True
    variants = KINDS

    def draw(self, rng: random.Random, nodes: int) -> Draw:
        kind = rng.choice(KINDS)
        count = rng.choice((nodes // 2, nodes - nodes // 2)) if kind == "halves" else 1
        aim: Aim = "leader" if rng.random() < LEADER_SHARE else "anyone"
        return Draw(kind, aim, max(1, count), reset=rng.random() < RESET_SHARE)

    def on_leader(self) -> Draw:
        return Draw("isolate-one", "leader", 1)

    def describe(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        rest = others(plan, hit, target)
        if not rest and len(hit) > 1:
            return "all nodes cut off from each other"
        who = format_nodes(hit, target)
        whom = format_nodes(rest, target) if rest else "no node"
        return {
            "isolate-one": f"{who} cut off from all others",
            "halves": f"{who} cut off from {whom}",
            "one-way-out": f"outgoing traffic of {who} is blocked",
            "one-way-in": f"incoming traffic of {who} is blocked",
        }[plan.kind]

    async def start(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        require_traffic(target)
        far_side = others(plan, hit, target) or hit  # if all nodes are hit, each is cut off from the rest
        outward = [(near, far) for near in hit for far in far_side if near != far]
        inward = [(far, near) for near, far in outward]
        pairs = {"one-way-out": outward, "one-way-in": inward}.get(plan.kind, outward + inward)
        target.cluster.links.cut(self.holder(plan), pairs, target.ports)


def others(plan: FaultPlan, hit: tuple[int, ...], target: Target) -> tuple[int, ...]:
    """Return the nodes on the other side of the partition."""
    if plan.tier and plan.kind == "halves":
        peers = tuple(node for node in sorted(plan.order) if node not in hit)
        within_tier = (link for pair, link in target.cluster.links.between_nodes() if set(pair) <= set(plan.order))
        if peers and any(link.counts.forward_bytes for link in within_tier):
            return peers
    return tuple(node for node in sorted(target.cluster.nodes) if node not in hit)
